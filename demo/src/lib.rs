//! A simulated online shop that emits traces, logs and metrics, and can have an incident with a known cause.
//!
//! A [`Scenario`] derives the fault's target and severity from a seed. [`generate`] returns the telemetry of
//! any time range as OTLP export requests. It uses no clock, no I/O and no state: every request and every
//! metric sample has its own random numbers, so the way a range is split does not affect the data.
//!
//! Every incident has two decoys. A service is deployed without harm at about the time of the incident, and
//! the `ads` service is always slow, erratic and failing. A scenario can instead have a single deployment, with
//! or without a [`Regression`], and any scenario can have a daily traffic pattern.
//!
//! [`Showcase`] is the shop of `tricord demo`. It has a fixed [`Incident`], a queue and more attributes, and
//! derives counters, histograms and CPU profiles from its requests, which requires state.
//!
//! Inside the crate, times are `f64` milliseconds since the start of the incident. A seed therefore produces
//! the same incident at any time of day.
//!
//! `tricord demo` sends the generated data, and tests compare their results with its ground truth.

mod background;
mod batch;
mod counters;
mod fault;
mod incident;
mod profiler;
mod random;
mod request;
mod request_metrics;
mod scenario;
mod showcase;
mod topology;
mod traffic;

use std::ops::Range;

pub use batch::Telemetry;
pub use counters::{Exemplar, MetricFamily, MetricType, Series};
pub use fault::{Culprit, FaultKind, Regression};
pub use incident::Incident;
pub use profiler::{CpuProfile, CpuSample, StackFrame};
pub use scenario::{Rollout, SHOWCASE_ENVIRONMENT, Scenario};
pub use showcase::{Change, Showcase, ShowcaseBatch};

/// The service that receives all user requests.
pub const ENTRY_SERVICE: &str = topology::FRONTEND.name;
/// The `service.namespace` of all services.
pub const NAMESPACE: &str = topology::NAMESPACE;

/// Returns the telemetry of a time range in Unix milliseconds. A request's spans and log records all belong
/// to the range in which the request starts.
#[must_use]
pub fn generate(scenario: &Scenario, range_ms: Range<i64>) -> Telemetry {
    let relative = |time_ms: i64| (time_ms - scenario.incident_start_ms) as f64;
    let range_ms = relative(range_ms.start)..relative(range_ms.end);
    let mut batch = batch::TelemetryBatch::new(scenario);
    request::simulate(scenario, &range_ms, &mut batch);
    background::simulate(scenario, &range_ms, &mut batch);
    batch.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: i64 = 1_800_000_000_000;

    /// Returns all spans, log records and metrics of a range, each with its resource, as text.
    fn records(fault: Option<FaultKind>, range_ms: Range<i64>) -> Vec<String> {
        let scenario = Scenario::new(7, "production", START_MS, fault);
        let telemetry = generate(&scenario, START_MS + range_ms.start..START_MS + range_ms.end);
        let mut records = Vec::new();
        for pod in &telemetry.traces.resource_spans {
            records
                .extend(pod.scope_spans[0].spans.iter().map(|span| format!("{:?}", (&pod.resource, span))));
        }
        for pod in &telemetry.logs.resource_logs {
            let logs = &pod.scope_logs[0].log_records;
            records.extend(logs.iter().map(|log| format!("{:?}", (&pod.resource, log))));
        }
        for pod in &telemetry.metrics.resource_metrics {
            let metrics = &pod.scope_metrics[0].metrics;
            records.extend(metrics.iter().map(|metric| format!("{:?}", (&pod.resource, metric))));
        }
        records
    }

    #[test]
    fn splitting_a_range_does_not_change_the_data() {
        let fault = Some(FaultKind::BadDeployment);
        let mut whole = records(fault, -60_000..60_000);
        let ranges = [-60_000..-7_777, -7_777..0, 0..20_001, 20_001..60_000];
        let mut slices = ranges.map(|range| records(fault, range)).concat();
        whole.sort();
        slices.sort();
        assert!(!whole.is_empty() && whole == slices);
    }

    #[test]
    fn faults_change_only_the_data_after_their_start() {
        let (before, after) = (-60_000..-15_000, 0..300_000);
        let (healthy_before, healthy_after) = (records(None, before.clone()), records(None, after.clone()));
        for kind in FaultKind::ALL {
            assert!(records(Some(kind), before.clone()) == healthy_before, "{kind:?}");
            assert!(records(Some(kind), after.clone()) != healthy_after, "{kind:?}");
        }
    }
}
