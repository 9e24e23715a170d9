//! The requests and calls of a cohort, by minute.

use std::collections::BTreeMap;

use tricord_api::types::verdict::{MeasurementKind, RegressionAssessment};
use tricord_model::duration_buckets::bucket_index;

use super::latency::RequestDurations;
use super::statistics::{Comparison, MIN_TRIALS, assess_usage, total};
use crate::reader::{CallTarget, Operation, OperationSource};
use crate::significance::Proportion;

/// A new feature often adds a call or two. A loop adds more.
const MIN_ADDED_CALLS: f64 = 3.0;

/// Each list has one element per minute, or is empty if the cohort has no requests.
#[derive(Clone, Default)]
pub(super) struct RequestData {
    /// The failed requests among all requests.
    pub(super) errors: Vec<Proportion>,
    /// The durations of successful requests.
    pub(super) durations: Vec<RequestDurations>,
    /// The calls and the requests of each endpoint.
    calls: BTreeMap<String, Vec<Proportion>>,
    /// If the data comes from metrics, the query for the busiest series of each kind.
    metric_queries: Vec<(MeasurementKind, String)>,
}

impl RequestData {
    /// A cohort that `has_spans` at other times has measured zero requests even if there are no operations.
    pub(super) fn new(operations: &[Operation], minutes: usize, has_spans: bool) -> Self {
        let mut data = Self::default();
        if has_spans || operations.iter().any(|operation| operation.role.is_inbound()) {
            data.errors = vec![Proportion::default(); minutes];
            data.durations = vec![RequestDurations::default(); minutes];
            operations.iter().for_each(|operation| data.add(operation));
        }

        let count = |operation: &Operation| operation.cells.iter().map(|cell| cell.count).sum::<f64>();
        let mut ranked: Vec<&Operation> = operations.iter().collect();
        ranked.sort_by(|a, b| b.is_failed().cmp(&a.is_failed()).then(count(b).total_cmp(&count(a))));
        ranked.into_iter().for_each(|operation| data.add_queries(operation));
        data
    }

    fn add(&mut self, operation: &Operation) {
        let minutes = self.errors.len();
        let calls = self
            .calls
            .entry(operation.endpoint.to_string())
            .or_insert_with(|| vec![Proportion::default(); minutes]);
        let name = if operation.endpoint.is_empty() { &operation.name } else { &operation.endpoint };

        for cell in &operation.cells {
            let minute = usize::from(cell.step);
            if !operation.role.is_inbound() {
                // Taking a connection is part of a call.
                calls[minute].hits +=
                    if matches!(operation.target, CallTarget::Connection(_)) { 0.0 } else { cell.count };
                continue;
            }

            calls[minute].total += cell.count;
            self.errors[minute].add(cell.count, operation.is_failed());
            if !operation.is_failed() && cell.count > 0.0 {
                let mean_bucket = || bucket_index((cell.seconds / cell.count * 1e9) as u64);
                let bucket = if operation.span_key().is_some() { cell.bucket } else { mean_bucket() };
                self.durations[minute].add_requests(name, bucket, cell.count);
                self.durations[minute].add_seconds(name, cell.seconds);
            }
        }
    }

    fn add_queries(&mut self, operation: &Operation) {
        let OperationSource::Metrics { rate_query, duration_query } = &operation.source else { return };
        let queries: &[_] = match (operation.role.is_inbound(), operation.is_failed()) {
            (true, true) => &[(MeasurementKind::Errors, rate_query)],
            (true, false) => &[
                (MeasurementKind::Errors, rate_query),
                (MeasurementKind::Requests, rate_query),
                (
                    MeasurementKind::Latency,
                    if duration_query.is_empty() { rate_query } else { duration_query },
                ),
            ],
            (false, _) => &[(MeasurementKind::Calls, rate_query)],
        };
        self.metric_queries.extend(queries.iter().map(|(kind, query)| (*kind, (*query).clone())));
    }

    /// Returns the PromQL query of a measurement, if it comes from metrics.
    pub(super) fn metric_query(&self, kind: MeasurementKind) -> Option<String> {
        self.metric_queries.iter().find(|(other, _)| *other == kind).map(|(_, query)| query.clone())
    }

    /// Returns whether the durations are those of single requests. Metrics have only their means.
    pub(super) fn has_single_durations(&self) -> bool {
        self.metric_queries.is_empty()
    }

    /// Returns the calls per request of an endpoint in each minute, if it has enough requests.
    fn calls_per_request(&self, endpoint: &str) -> Option<Vec<f64>> {
        let minutes = self.calls.get(endpoint).filter(|minutes| total(minutes).total >= MIN_TRIALS)?;
        Some(
            minutes.iter().map(|minute| if minute.total > 0.0 { minute.share() } else { f64::NAN }).collect(),
        )
    }
}

/// Tests for more calls per request, and returns the endpoint that gained the most.
pub(super) fn assess_calls<'a>(
    observed: Comparison<&'a RequestData>,
    controls: &[Comparison<&RequestData>],
) -> Option<(&'a str, RegressionAssessment)> {
    let assessments = observed.candidate.calls.keys().filter_map(|endpoint| {
        let select = |data: &Comparison<&RequestData>| {
            let candidate = data.candidate.calls_per_request(endpoint)?;
            Some(Comparison { candidate, baseline: data.baseline.calls_per_request(endpoint)? })
        };
        let controls: Vec<_> = controls.iter().filter_map(select).collect();
        Some((endpoint.as_str(), assess_usage(&select(&observed)?, &controls, MIN_ADDED_CALLS)?))
    });

    let gain = |assessment: &RegressionAssessment| assessment.value - assessment.expected;
    let with_calls = assessments.filter(|(_, assessment)| assessment.value > 0.0);
    with_calls
        .max_by(|(_, a), (_, b)| a.is_regression.cmp(&b.is_regression).then(gain(a).total_cmp(&gain(b))))
}
