//! Applies the statistical tests to the data of a deployment, and describes each result.

use tricord_api::types::verdict::{MeasurementKind, RegressionAssessment, VerdictMeasurement};

use super::cohort::{Cohort, CohortData, UsageMetrics};
use super::requests::{RequestData, assess_calls, assess_durations};
use super::statistics::{Comparison, assess_share, assess_traffic, assess_usage, total};
use crate::QueryLanguage;
use crate::significance::Proportion;

const MIB: f64 = 1_048_576.0;
/// Smaller increases per process are harmless, although they can multiply the usage of an idle service.
const MIN_CPU_INCREASE_CORES: f64 = 0.05;
const MIN_MEMORY_INCREASE_BYTES: f64 = 32.0 * MIB;

fn describe_kind(kind: MeasurementKind) -> &'static str {
    match kind {
        MeasurementKind::Errors => "the share of failed requests",
        MeasurementKind::Latency => "the mean latency",
        MeasurementKind::SlowRequests => "the share of slow requests",
        MeasurementKind::Requests => "the request rate at the end of the window",
        MeasurementKind::ErrorLogs => "the share of error lines",
        MeasurementKind::Cpu => "the CPU usage per process",
        MeasurementKind::Memory => "the memory usage per process",
        MeasurementKind::Calls => "the number of calls per request",
    }
}

fn format_value(kind: MeasurementKind, value: f64) -> String {
    match kind {
        MeasurementKind::Errors | MeasurementKind::SlowRequests | MeasurementKind::ErrorLogs => {
            format!("{:.1}%", value * 100.0)
        }
        MeasurementKind::Latency => format!("{:.1} ms", value * 1_000.0),
        MeasurementKind::Requests => format!("{value:.0} per minute"),
        MeasurementKind::Cpu => format!("{value:.2} cores"),
        MeasurementKind::Memory => format!("{:.0} MiB", value / MIB),
        MeasurementKind::Calls => format!("{value:.1}"),
    }
}

fn build_query(
    kind: MeasurementKind,
    cohort: &Cohort,
    data: &CohortData,
    metrics: UsageMetrics,
) -> (QueryLanguage, String) {
    if let Some(query) = data.requests.metric_query(kind) {
        return (QueryLanguage::Promql, query);
    }

    let usage = |name: Option<&str>| (QueryLanguage::Promql, cohort.usage_query(name.unwrap_or_default()));
    let traceql = match kind {
        MeasurementKind::Errors => cohort.requests_query("count_over_time() by (status)"),
        MeasurementKind::Latency => cohort.successes_query("avg_over_time(duration) by (name)"),
        MeasurementKind::SlowRequests => cohort.successes_query("histogram_over_time(duration)"),
        MeasurementKind::Requests => cohort.requests_query("count_over_time()"),
        MeasurementKind::Calls => cohort.calls_query(),
        MeasurementKind::ErrorLogs => return (QueryLanguage::Logql, cohort.levels_query()),
        MeasurementKind::Cpu => return usage(metrics.cpu),
        MeasurementKind::Memory => return usage(metrics.memory),
    };
    (QueryLanguage::Traceql, traceql)
}

fn project<T>(data: &Comparison<CohortData>, field: fn(&CohortData) -> T) -> Comparison<T> {
    Comparison { candidate: field(&data.candidate), baseline: field(&data.baseline) }
}

fn requests_of(data: &Comparison<CohortData>) -> Comparison<&RequestData> {
    Comparison { candidate: &data.candidate.requests, baseline: &data.baseline.requests }
}

/// Returns whether there are more error lines per minute. Their share also rises if fewer other lines are logged.
fn has_more_error_lines(data: &Comparison<CohortData>) -> bool {
    let rate = |minutes: &[Proportion]| {
        total(minutes).hits / minutes.iter().filter(|minute| minute.total > 0.0).count().max(1) as f64
    };
    rate(&data.candidate.error_logs) > 1.5 * rate(&data.baseline.error_logs)
}

/// Returns the measurements that have enough data, with regressions first. `has_all_traffic` is false if the
/// candidate shares its traffic with the old version, so that only its shares and means are comparable.
pub(super) fn measure(
    cohorts: &Comparison<Cohort>,
    metrics: UsageMetrics,
    observed: &Comparison<CohortData>,
    controls: &[Comparison<CohortData>],
    has_all_traffic: bool,
) -> Vec<VerdictMeasurement> {
    let share = |field: fn(&CohortData) -> Vec<Proportion>| {
        let controls: Vec<_> = controls.iter().map(|control| project(control, field)).collect();
        assess_share(&project(observed, field), &controls)
    };
    let levels = |field: fn(&CohortData) -> Vec<f64>| {
        let controls: Vec<_> = controls.iter().map(|control| project(control, field)).collect();
        (project(observed, field), controls)
    };
    let requests = levels(|data| data.requests.errors.iter().map(|minute| minute.total).collect());
    let (cpu, memory) = (levels(|data| data.cpu.clone()), levels(|data| data.memory.clone()));
    let error_logs = share(|data| data.error_logs.clone()).map(|assessment| RegressionAssessment {
        is_regression: assessment.is_regression && (!has_all_traffic || has_more_error_lines(observed)),
        ..assessment
    });
    let request_controls: Vec<_> = controls.iter().map(requests_of).collect();
    let (endpoint, calls) = assess_calls(requests_of(observed), &request_controls).unzip();
    let [latency, slow_requests] = assess_durations(requests_of(observed), &request_controls);
    let assessments = [
        (MeasurementKind::Errors, share(|data| data.requests.errors.clone())),
        (MeasurementKind::Latency, latency),
        (MeasurementKind::SlowRequests, slow_requests),
        (MeasurementKind::Calls, calls),
        (MeasurementKind::Requests, assess_traffic(&requests.0, &requests.1).filter(|_| has_all_traffic)),
        (MeasurementKind::ErrorLogs, error_logs),
        (MeasurementKind::Cpu, assess_usage(&cpu.0, &cpu.1, MIN_CPU_INCREASE_CORES)),
        (MeasurementKind::Memory, assess_usage(&memory.0, &memory.1, MIN_MEMORY_INCREASE_BYTES)),
    ];
    let mut measurements = Vec::new();
    for (kind, assessment) in assessments {
        let Some(assessment) = assessment else { continue };
        let [value, baseline, expected] = [assessment.value, assessment.baseline, assessment.expected]
            .map(|value| format_value(kind, value));
        let mut description = format!("{} is {value}, compared with {baseline} before", describe_kind(kind));
        if let Some(endpoint) = endpoint.filter(|name| kind == MeasurementKind::Calls && !name.is_empty()) {
            description = format!("for {endpoint}, {description}");
        }
        if expected != baseline {
            description.push_str(&format!(" and {expected} expected from the control"));
        }
        let (language, query) = build_query(kind, &cohorts.candidate, &observed.candidate, metrics);
        let (_, baseline_query) = build_query(kind, &cohorts.baseline, &observed.baseline, metrics);
        measurements.push(VerdictMeasurement {
            kind,
            assessment,
            description,
            language,
            query,
            baseline_query,
        });
    }
    measurements.sort_by_key(|measurement| !measurement.is_regression());
    measurements
}
