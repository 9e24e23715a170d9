//! Rule group metrics, named as in Prometheus so that its dashboards and alerts work.

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use crate::group_status::GroupStatus;
use crate::groups::GroupKey;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct GroupLabels {
    rule_group: String,
    tenant: String,
}

type CounterFamily = Family<GroupLabels, Counter>;
type GaugeFamily = Family<GroupLabels, Gauge<f64, AtomicU64>>;

/// The metric families for all rule groups.
pub(crate) struct RulerMetrics {
    evaluations: CounterFamily,
    failures: CounterFamily,
    iterations: CounterFamily,
    missed: CounterFamily,
    caught_up: CounterFamily,
    overdue: GaugeFamily,
    duration: GaugeFamily,
    interval: GaugeFamily,
    rules: GaugeFamily,
    samples: GaugeFamily,
    last_evaluation_time: GaugeFamily,
    failing_rules: GaugeFamily,
    last_ignored_time: GaugeFamily,
}

/// The metrics of one rule group. The default value is not registered, so it exports nothing.
#[derive(Clone, Default)]
pub(crate) struct GroupMetrics {
    /// Evaluations of individual rules. `failures` counts the subset that failed.
    pub(crate) evaluations: Counter,
    pub(crate) failures: Counter,
    /// Completed evaluations of the group. `missed` counts the skipped evaluations.
    pub(crate) iterations: Counter,
    pub(crate) missed: Counter,
    /// Group evaluations that were completed while catching up.
    pub(crate) caught_up: Counter,
    pub(crate) overdue: Gauge<f64, AtomicU64>,
    pub(crate) duration: Gauge<f64, AtomicU64>,
    pub(crate) interval: Gauge<f64, AtomicU64>,
    pub(crate) rules: Gauge<f64, AtomicU64>,
    pub(crate) samples: Gauge<f64, AtomicU64>,
    pub(crate) last_evaluation_time: Gauge<f64, AtomicU64>,
    failing_rules: Gauge<f64, AtomicU64>,
    last_ignored_time: Gauge<f64, AtomicU64>,
}

impl GroupMetrics {
    /// Sets the gauges about the health of the rules.
    pub(crate) fn observe_status(&self, status: &GroupStatus) {
        self.failing_rules.set(status.count_failing_rules() as f64);
        self.last_ignored_time.set(status.last_ignored_ms() as f64 / 1000.0);
    }
}

impl RulerMetrics {
    pub(crate) fn new(metrics: &tricord_runtime::Metrics) -> Self {
        let counter = |name: &str, help: &str| metrics.family(name, help);
        let gauge = |name: &str, help: &str| metrics.family(name, help);
        Self {
            evaluations: counter("prometheus_rule_evaluations_total", "Rule evaluations"),
            failures: counter("prometheus_rule_evaluation_failures_total", "Rule evaluations that failed"),
            iterations: counter("prometheus_rule_group_iterations_total", "Completed rule group evaluations"),
            missed: counter(
                "prometheus_rule_group_iterations_missed_total",
                "Rule group evaluations that were skipped because they were too old or the group was \
                 too slow to catch up",
            ),
            caught_up: counter(
                "tricord_rule_group_late_rounds_total",
                "Rule group evaluations that were completed late, while catching up",
            ),
            overdue: gauge(
                "tricord_rule_group_rounds_behind",
                "Rule group evaluations that are due but not yet complete",
            ),
            duration: gauge(
                "prometheus_rule_group_last_duration_seconds",
                "Duration of the last rule group evaluation",
            ),
            interval: gauge("prometheus_rule_group_interval_seconds", "Evaluation interval of a rule group"),
            rules: gauge("prometheus_rule_group_rules", "Number of rules in a rule group"),
            samples: gauge(
                "prometheus_rule_group_last_evaluation_samples",
                "Samples written by the last rule group evaluation",
            ),
            last_evaluation_time: gauge(
                "prometheus_rule_group_last_evaluation_timestamp_seconds",
                "Start time of the last rule group evaluation",
            ),
            failing_rules: gauge("tricord_rule_group_failing_rules", "Rules whose last evaluation failed"),
            last_ignored_time: gauge(
                "tricord_rule_group_last_ignored_input_timestamp_seconds",
                "Time at which a rule last noticed input that was too late or invalid",
            ),
        }
    }

    /// Returns the metrics of a group, creating them if needed.
    pub(crate) fn for_group(&self, key: &GroupKey) -> GroupMetrics {
        let labels = group_labels(key);
        GroupMetrics {
            evaluations: self.evaluations.get_or_create_owned(&labels),
            failures: self.failures.get_or_create_owned(&labels),
            iterations: self.iterations.get_or_create_owned(&labels),
            missed: self.missed.get_or_create_owned(&labels),
            caught_up: self.caught_up.get_or_create_owned(&labels),
            overdue: self.overdue.get_or_create_owned(&labels),
            duration: self.duration.get_or_create_owned(&labels),
            interval: self.interval.get_or_create_owned(&labels),
            rules: self.rules.get_or_create_owned(&labels),
            samples: self.samples.get_or_create_owned(&labels),
            last_evaluation_time: self.last_evaluation_time.get_or_create_owned(&labels),
            failing_rules: self.failing_rules.get_or_create_owned(&labels),
            last_ignored_time: self.last_ignored_time.get_or_create_owned(&labels),
        }
    }

    /// Removes the metrics of a group that this process no longer evaluates.
    pub(crate) fn remove_group(&self, key: &GroupKey) {
        let labels = group_labels(key);
        for family in [&self.evaluations, &self.failures, &self.iterations, &self.missed, &self.caught_up] {
            family.remove(&labels);
        }
        let gauges = [
            &self.overdue,
            &self.duration,
            &self.interval,
            &self.rules,
            &self.samples,
            &self.last_evaluation_time,
            &self.failing_rules,
            &self.last_ignored_time,
        ];
        for family in gauges {
            family.remove(&labels);
        }
    }
}

fn group_labels(key: &GroupKey) -> GroupLabels {
    GroupLabels { rule_group: key.to_string(), tenant: key.tenant.to_string() }
}
