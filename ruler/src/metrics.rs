//! Rule group metrics, named as in Prometheus so that its dashboards and alerts work.

use std::sync::atomic::AtomicU64;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use crate::groups::GroupKey;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Label {
    rule_group: String,
    tenant: String,
}

type Counters = Family<Label, Counter>;
type Gauges = Family<Label, Gauge<f64, AtomicU64>>;

/// The metric families for all rule groups.
pub(crate) struct Metrics {
    evaluations: Counters,
    failures: Counters,
    iterations: Counters,
    missed: Counters,
    late: Counters,
    behind: Gauges,
    duration: Gauges,
    interval: Gauges,
    rules: Gauges,
    samples: Gauges,
    time: Gauges,
}

/// The metrics of one rule group. The default value is not registered, so it exports nothing.
#[derive(Clone, Default)]
pub(crate) struct Meter {
    /// Evaluations of individual rules. `failures` counts the subset that failed.
    pub(crate) evaluations: Counter,
    pub(crate) failures: Counter,
    /// Completed evaluations of the group. `missed` counts the skipped evaluations.
    pub(crate) iterations: Counter,
    pub(crate) missed: Counter,
    /// Group evaluations that were completed while catching up.
    pub(crate) late: Counter,
    pub(crate) behind: Gauge<f64, AtomicU64>,
    pub(crate) duration: Gauge<f64, AtomicU64>,
    pub(crate) interval: Gauge<f64, AtomicU64>,
    pub(crate) rules: Gauge<f64, AtomicU64>,
    pub(crate) samples: Gauge<f64, AtomicU64>,
    pub(crate) time: Gauge<f64, AtomicU64>,
}

impl Metrics {
    pub(crate) fn new(metrics: &tricord_runtime::Metrics) -> Self {
        let counter = |name: &str, help: &str| metrics.family(name, help);
        let gauge = |name: &str, help: &str| metrics.family(name, help);
        Self {
            evaluations: counter("prometheus_rule_evaluations_total", "Rules that were evaluated"),
            failures: counter(
                "prometheus_rule_evaluation_failures_total",
                "Evaluations of rules that failed",
            ),
            iterations: counter(
                "prometheus_rule_group_iterations_total",
                "Rounds of a group that are complete",
            ),
            missed: counter(
                "prometheus_rule_group_iterations_missed_total",
                "Rounds of a group that were missed and are too old to be made up for",
            ),
            late: counter("tricord_rule_group_late_rounds_total", "Rounds of a group that were made up for"),
            behind: gauge(
                "tricord_rule_group_rounds_behind",
                "Rounds of a group that are due and not complete",
            ),
            duration: gauge(
                "prometheus_rule_group_last_duration_seconds",
                "How long the last round of a group took",
            ),
            interval: gauge(
                "prometheus_rule_group_interval_seconds",
                "The time between two rounds of a group",
            ),
            rules: gauge("prometheus_rule_group_rules", "The rules of a group"),
            samples: gauge(
                "prometheus_rule_group_last_evaluation_samples",
                "Samples that the last round of a group wrote",
            ),
            time: gauge(
                "prometheus_rule_group_last_evaluation_timestamp_seconds",
                "When the last round of a group was evaluated",
            ),
        }
    }

    /// Returns the metrics of a group, creating them if needed.
    pub(crate) fn of(&self, key: &GroupKey) -> Meter {
        let label = label(key);
        Meter {
            evaluations: self.evaluations.get_or_create_owned(&label),
            failures: self.failures.get_or_create_owned(&label),
            iterations: self.iterations.get_or_create_owned(&label),
            missed: self.missed.get_or_create_owned(&label),
            late: self.late.get_or_create_owned(&label),
            behind: self.behind.get_or_create_owned(&label),
            duration: self.duration.get_or_create_owned(&label),
            interval: self.interval.get_or_create_owned(&label),
            rules: self.rules.get_or_create_owned(&label),
            samples: self.samples.get_or_create_owned(&label),
            time: self.time.get_or_create_owned(&label),
        }
    }

    /// Removes the metrics of a group that this process no longer evaluates.
    pub(crate) fn forget(&self, key: &GroupKey) {
        let label = label(key);
        for counters in [&self.evaluations, &self.failures, &self.iterations, &self.missed, &self.late] {
            counters.remove(&label);
        }
        let gauges = [&self.behind, &self.duration, &self.interval, &self.rules, &self.samples, &self.time];
        for gauges in gauges {
            gauges.remove(&label);
        }
    }
}

fn label(key: &GroupKey) -> Label {
    Label { rule_group: key.to_string(), tenant: key.tenant.to_string() }
}
