//! Finds the metrics whose current value is a problem, whatever their baseline is.

use std::collections::BTreeSet;

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_api::types::entities::{EntityId, EntityKind, MetricRole};
use tricord_api::types::inspection::{Finding, FindingKind, Severity};
use tricord_correlation::QueryLanguage;
use tricord_correlation::causes::SystemAnalysis;
use tricord_correlation::period::{DAY_MS, MINUTE_MS, Period};
use tricord_correlation::reader::{MetricSeries, host_entity, split_address};
use tricord_correlation::wording::{
    describe_entity, format_date_and_time, format_time_of_day, format_value, new_finding,
};

/// A state must last this long, which is longer than a restart or a deployment.
const MIN_DURATION_MS: i64 = 2 * MINUTE_MS;
/// A restart metric stays above zero for 3 minutes, so a loop keeps it there for most of a longer period.
const RESTART_PERIOD_MS: i64 = 15 * MINUTE_MS;
const MIN_RESTARTING_MS: i64 = 7 * MINUTE_MS;
const RECENT_RESTART_MS: i64 = 4 * MINUTE_MS;
/// The shares of a limit at which a resource is nearly exhausted, and exhausted.
pub(super) const SATURATED_SHARE: f64 = 0.95;
const EXHAUSTED_SHARE: f64 = 0.995;
const EXPIRY_WARNING_MS: i64 = 14 * DAY_MS;
const EXPIRY_CRITICAL_MS: i64 = 3 * DAY_MS;

/// Returns a finding that has a series as its evidence.
pub(super) fn series_finding(
    kind: FindingKind,
    series: &MetricSeries,
    description: String,
    period: Period,
) -> Finding {
    let evidence = CauseEvidence {
        kind: EvidenceKind::ResourceUsage,
        description,
        language: QueryLanguage::Promql,
        query: series.query(),
        period,
        count: None,
    };
    let next_step = series.definition.next_step.replace("$name", &series.entity.name);

    let details = series.detail_labels();
    let symptom = format!("{} {details}", series.definition.title).trim_end_matches(" {}").to_owned();
    let instance = named_instance(series).cloned();
    Finding { instance, symptom, ..new_finding(kind, series.entity.clone(), evidence, &next_step) }
}

/// Returns the instance, if the series belongs to a process of a service.
fn named_instance(series: &MetricSeries) -> Option<&String> {
    let instance = &series.process.instance;
    (series.entity.kind == EntityKind::Service && !instance.is_empty()).then_some(instance)
}

/// Returns ` on INSTANCE` for the series of a service's process, or else an empty string.
pub(super) fn describe_instance(series: &MetricSeries) -> String {
    named_instance(series).map(|instance| format!(" on {instance}")).unwrap_or_default()
}

/// The series of an analysis, with their steps.
struct StateChecker<'a> {
    steps: &'a [Period],
    end_ms: i64,
    /// The entities that have an available process, with the title of the metric that shows it.
    available: BTreeSet<(&'a EntityId, &'a str)>,
}

impl StateChecker<'_> {
    fn period_since(&self, start_ms: i64) -> Period {
        Period { start_ms, end_ms: self.end_ms }.widen(RESTART_PERIOD_MS, 0)
    }

    /// Returns the start of the steps at the end whose values all satisfy a condition, if they last long enough.
    fn lasting_since(&self, series: &MetricSeries, condition: impl Fn(f64) -> bool) -> Option<i64> {
        let values = self.steps.iter().zip(&series.values).rev();
        let (first, _) = values.take_while(|(_, value)| condition(**value)).last()?;
        (self.end_ms - first.start_ms >= MIN_DURATION_MS).then_some(first.start_ms)
    }

    fn check_availability(&self, series: &MetricSeries) -> Option<Finding> {
        let since_ms = self.lasting_since(series, |value| value == 0.0)?;
        let was_available = series.values.iter().any(|value| *value > 0.0);
        let has_replicas = self.available.contains(&(&series.entity, series.definition.title.as_str()));

        let description = format!(
            "since {}{}, {}{} is down ({} is 0){}",
            format_time_of_day(since_ms),
            if was_available { "" } else { " or earlier" },
            describe_entity(&series.entity),
            describe_instance(series),
            series.metric,
            if has_replicas { "; other instances are up" } else { "" }
        );
        let finding =
            series_finding(FindingKind::Unavailable, series, description, self.period_since(since_ms));

        // The targets on one host fail together.
        let address =
            series.process.instance.contains(':').then(|| split_address(&series.process.instance).0);
        let host = Some(series.process.node.as_str()).filter(|node| !node.is_empty()).or(address);
        let path =
            host.map(|host| vec![host_entity(&series.entity.environment, host), series.entity.clone()]);

        let severity = if was_available && !has_replicas { Severity::Critical } else { Severity::Warning };
        Some(Finding { severity, onset_s: Some(since_ms / 1000), path: path.unwrap_or_default(), ..finding })
    }

    fn check_restarts(&self, series: &MetricSeries) -> Option<Finding> {
        let values = self.steps.iter().zip(&series.values);
        let recent =
            values.filter(|(step, value)| step.start_ms >= self.end_ms - RESTART_PERIOD_MS && **value > 0.0);
        let restarting: Vec<&Period> = recent.map(|(step, _)| step).collect();

        let duration_ms: i64 = restarting.iter().map(|step| step.duration_ms()).sum();
        if duration_ms < MIN_RESTARTING_MS || restarting.last()?.end_ms < self.end_ms - RECENT_RESTART_MS {
            return None;
        }

        let since_ms = restarting.first()?.start_ms;
        let description = format!(
            "{}{} has been above zero for {} of the last {} minutes",
            series.describe(),
            describe_instance(series),
            duration_ms / MINUTE_MS,
            RESTART_PERIOD_MS / MINUTE_MS
        );
        let finding =
            series_finding(FindingKind::RestartLoop, series, description, self.period_since(since_ms));
        Some(Finding { severity: Severity::Critical, onset_s: Some(since_ms / 1000), ..finding })
    }

    fn check_saturation(&self, series: &MetricSeries, limit: f64) -> Option<Finding> {
        let since_ms = self.lasting_since(series, |value| value >= SATURATED_SHARE * limit)?;
        let value = *series.values.last()?;
        let is_exhausted = |value: &f64| *value >= EXHAUSTED_SHARE * limit;
        // A resource that has always been full may be meant to be.
        let has_filled = series.values.iter().any(|value| !value.is_nan() && !is_exhausted(value));

        let value_text = format_value(value, series.definition.unit);
        let description = format!("{}{} is {value_text}", series.describe(), describe_instance(series));
        let finding =
            series_finding(FindingKind::Saturation, series, description, self.period_since(since_ms));
        let severity =
            if is_exhausted(&value) && has_filled { Severity::Critical } else { Severity::Warning };
        Some(Finding { severity, onset_s: Some(since_ms / 1000), ..finding })
    }

    fn check_expiry(&self, series: &MetricSeries) -> Option<Finding> {
        let seconds = series.values.last().filter(|value| !value.is_nan())?;
        let remaining_ms = (seconds.round() as i64).saturating_mul(1000);
        let expiry_ms = self.end_ms.saturating_add(remaining_ms);
        // Exporters report the time 0 for a certificate that has not been issued.
        if remaining_ms > EXPIRY_WARNING_MS || expiry_ms < DAY_MS {
            return None;
        }

        let (kind, verb) = match remaining_ms {
            ..=0 => (FindingKind::Saturation, "expired"),
            _ => (FindingKind::Forecast, "expires"),
        };
        let instance = describe_instance(series);
        let description =
            format!("{}{instance} {verb} at {}", series.describe(), format_date_and_time(expiry_ms));
        let finding = series_finding(kind, series, description, self.period_since(self.end_ms));

        Some(Finding {
            severity: if remaining_ms <= EXPIRY_CRITICAL_MS { Severity::Critical } else { Severity::Warning },
            symptom: format!("{}{instance}", finding.symptom),
            predicted_s: Some(expiry_ms / 1000),
            ..finding
        })
    }
}

pub(super) fn detect(analysis: &SystemAnalysis) -> Vec<Finding> {
    let up = analysis.states.iter().filter(|series| series.definition.role == MetricRole::Up);
    let available = up.filter(|series| series.values.last().is_some_and(|value| *value > 0.0));
    let checker = StateChecker {
        steps: &analysis.timeline.steps,
        end_ms: analysis.report.window.period.end_ms,
        available: available.map(|series| (&series.entity, series.definition.title.as_str())).collect(),
    };

    let findings = analysis.states.iter().filter_map(|series| match series.definition.role {
        MetricRole::Up => checker.check_availability(series),
        MetricRole::Restarts => checker.check_restarts(series),
        MetricRole::Expiry => checker.check_expiry(series),
        _ => checker.check_saturation(series, series.definition.limit?),
    });
    findings.collect()
}
