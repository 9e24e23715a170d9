//! The requests and calls of a cohort, by minute.

use std::collections::BTreeMap;

use tricord_api::types::verdict::{MeasurementKind, RegressionAssessment};
use tricord_model::duration_buckets::bucket_index;

use super::latency::{RequestDurations, assess_latency, count_slow};
use super::statistics::{Comparison, MIN_TRIALS, assess_share, assess_usage, recovery_factor, total};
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
    durations: Vec<RequestDurations>,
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
        let OperationSource::Metrics { rate_query, duration_query, .. } = &operation.source else { return };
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
    fn has_single_durations(&self) -> bool {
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

fn durations(data: Comparison<&RequestData>) -> Comparison<&[RequestDurations]> {
    Comparison {
        candidate: data.candidate.durations.as_slice(),
        baseline: data.baseline.durations.as_slice(),
    }
}

/// Tests for a higher latency and for more slow requests, and returns the results in this order.
///
/// Requests that stop failing add load, and may be the expensive ones. After a recovery, neither result is a
/// regression unless the mean latency has grown more than the share of successful requests.
pub(super) fn assess_durations(
    observed: Comparison<&RequestData>,
    controls: &[Comparison<&RequestData>],
) -> [Option<RegressionAssessment>; 2] {
    let controls: Vec<_> = controls.iter().copied().map(durations).collect();
    let latency = assess_latency(durations(observed), &controls);

    let slow_controls: Vec<_> = controls.iter().copied().map(count_slow).collect();
    let slow_requests = assess_share(&count_slow(durations(observed)), &slow_controls)
        .filter(|_| observed.candidate.has_single_durations());

    let factor = recovery_factor(Comparison {
        candidate: observed.candidate.errors.as_slice(),
        baseline: observed.baseline.errors.as_slice(),
    });
    let is_explained =
        latency.zip(factor).is_some_and(|(latency, factor)| latency.value <= latency.expected * factor);
    let discount = |assessment: RegressionAssessment| RegressionAssessment {
        is_regression: assessment.is_regression && !is_explained,
        ..assessment
    };
    [latency.map(discount), slow_requests.map(discount)]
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns minutes of 100 requests each, given their failures and the duration of the other requests.
    fn requests(failures: &[usize], seconds: f64) -> RequestData {
        let mut data = RequestData::default();
        for failed in failures {
            let successes = (100 - *failed) as f64;
            let mut minute = RequestDurations::default();
            if successes > 0.0 {
                minute.add_requests("read", bucket_index((seconds * 1e9) as u64), successes);
                minute.add_seconds("read", seconds * successes);
            }

            data.errors.push(Proportion::new(*failed, 100));
            data.durations.push(minute);
        }
        data
    }

    /// Checks for a regression after a baseline of 40 ms, whose last minutes have `final_failures`.
    #[track_caller]
    fn check(final_failures: &[usize], failures: usize, seconds: f64, expected: bool) {
        let baseline = requests(&[[1; 28].as_slice(), final_failures].concat(), 0.04);
        let candidate = requests(&[failures; 5], seconds);

        let results = assess_durations(Comparison { candidate: &candidate, baseline: &baseline }, &[]);
        assert_eq!(results.iter().any(|result| result.unwrap().is_regression), expected);
    }

    #[test]
    fn a_recovery_excuses_only_a_proportional_latency() {
        check(&[60, 60], 1, 0.064, false);
        check(&[100, 100], 1, 0.11, false);
        check(&[60, 60], 1, 0.4, true);
        check(&[100, 100], 1, 0.4, true);
    }

    #[test]
    fn slower_requests_are_a_regression_without_a_recovery() {
        check(&[1, 1], 1, 0.064, true);
        check(&[60, 60], 60, 0.064, true);
        // A restart can fail the requests of one minute.
        check(&[1, 90], 1, 0.064, true);
    }
}
