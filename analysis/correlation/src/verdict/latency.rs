//! Tests whether requests are slower after a deployment.
//!
//! Each operation is compared with itself, so that a different mix of operations is not a regression. The test
//! uses the logarithms of the durations, which histograms provide and which outliers barely affect.

use std::collections::BTreeMap;

use tricord_api::types::verdict::RegressionAssessment;
use tricord_model::duration_buckets::BUCKETS_PER_DOUBLING;

use super::statistics::{Comparison, MIN_TRIALS, SLICE_MINUTES, is_sustained, median};
use crate::significance::{Proportion, bucket_quantile};

/// The typical duration must exceed its expected value by this factor.
const MIN_TYPICAL_FACTOR: f64 = 1.25;
/// The mean must rise too, because the typical request may be a small part of the total time.
const MIN_MEAN_FACTOR: f64 = 1.1;
const MIN_STANDARD_ERRORS: f64 = 3.0;
/// The smallest variance of the logarithms that is assumed.
const MIN_VARIANCE: f64 = 1.0 / 12.0;
/// Operations with fewer requests in the baseline are not compared.
const MIN_BASELINE_REQUESTS: f64 = 5.0;
/// A request is slow if it takes more than twice this quantile of its operation's baseline.
const NORMAL_QUANTILE: f64 = 0.95;

#[derive(Clone, Default)]
struct DurationHistogram {
    /// Request counts by [bucket](tricord_model::duration_buckets).
    buckets: BTreeMap<u16, f64>,
    seconds: f64,
}

impl DurationHistogram {
    fn count(&self) -> f64 {
        self.buckets.values().sum()
    }

    /// Returns the mean and the variance of the logarithms.
    fn moments(&self) -> (f64, f64) {
        let moment = |exponent: i32| {
            let terms = self.buckets.iter().map(|(bucket, count)| {
                (f64::from(*bucket) / f64::from(BUCKETS_PER_DOUBLING)).powi(exponent) * count
            });
            terms.sum::<f64>() / self.count()
        };
        (moment(1), moment(2) - moment(1).powi(2))
    }
}

/// The durations of requests, by operation.
#[derive(Clone, Default)]
pub(super) struct RequestDurations(BTreeMap<String, DurationHistogram>);

/// The difference between two sets of durations, weighted by the operations of the later set.
struct LatencyShift {
    /// The base-2 logarithm of the ratio of the geometric means, and the variance of this estimate.
    log_ratio: f64,
    variance: f64,
    requests: f64,
    mean_seconds: f64,
    baseline_mean_seconds: f64,
}

impl RequestDurations {
    pub(super) fn add_requests(&mut self, operation: &str, bucket: u16, count: f64) {
        *self.0.entry(operation.to_owned()).or_default().buckets.entry(bucket).or_default() += count;
    }

    pub(super) fn add_seconds(&mut self, operation: &str, seconds: f64) {
        self.0.entry(operation.to_owned()).or_default().seconds += seconds;
    }

    fn merge(minutes: &[Self]) -> Self {
        let mut merged = Self::default();
        for (operation, histogram) in minutes.iter().flat_map(|minute| &minute.0) {
            merged.add_seconds(operation, histogram.seconds);
            for (bucket, count) in &histogram.buckets {
                merged.add_requests(operation, *bucket, *count);
            }
        }
        merged
    }

    /// Returns the histograms of each operation that both sets have.
    fn pairs<'a>(&'a self, baseline: &'a Self) -> impl Iterator<Item = [&'a DurationHistogram; 2]> {
        let pairs = self.0.iter().filter_map(move |(name, after)| Some([after, baseline.0.get(name)?]));
        pairs.filter(|[after, before]| after.count() > 0.0 && before.count() >= MIN_BASELINE_REQUESTS)
    }

    fn shift_from(&self, baseline: &Self) -> Option<LatencyShift> {
        let requests: f64 = self.pairs(baseline).map(|[after, _]| after.count()).sum();
        let mut shift = LatencyShift {
            log_ratio: 0.0,
            variance: 0.0,
            requests,
            mean_seconds: 0.0,
            baseline_mean_seconds: 0.0,
        };
        for [after, before] in self.pairs(baseline) {
            let weight = after.count() / requests;
            let ((after_mean, after_variance), (before_mean, before_variance)) =
                (after.moments(), before.moments());
            let variance = after_variance.max(before_variance).max(MIN_VARIANCE);
            shift.log_ratio += weight * (after_mean - before_mean);
            shift.variance += weight.powi(2) * variance * (1.0 / after.count() + 1.0 / before.count());
            shift.mean_seconds += after.seconds / requests;
            shift.baseline_mean_seconds += weight * before.seconds / before.count();
        }
        (requests > 0.0).then_some(shift)
    }

    fn count_slow(&self, baseline: &Self) -> Proportion {
        let mut slow = Proportion::new(0, 0);
        for [after, before] in self.pairs(baseline) {
            let first_slow =
                bucket_quantile(&before.buckets, NORMAL_QUANTILE).unwrap_or(0) + BUCKETS_PER_DOUBLING + 1;
            slow.hits += after.buckets.range(first_slow..).map(|(_, count)| count).sum::<f64>();
            slow.total += after.count();
        }
        slow
    }
}

/// Returns the slow requests among all requests, by minute. They reveal a regression of a few requests.
pub(super) fn count_slow(data: Comparison<&[RequestDurations]>) -> Comparison<Vec<Proportion>> {
    let normal = RequestDurations::merge(data.baseline);
    let count =
        |minutes: &[RequestDurations]| minutes.iter().map(|minute| minute.count_slow(&normal)).collect();
    Comparison { candidate: count(data.candidate), baseline: count(data.baseline) }
}

fn overall_shift(data: Comparison<&[RequestDurations]>) -> Option<LatencyShift> {
    let shift = RequestDurations::merge(data.candidate).shift_from(&RequestDurations::merge(data.baseline));
    shift.filter(|shift| shift.requests >= MIN_TRIALS)
}

/// Tests for a higher typical duration. The values of the result are mean durations in seconds.
pub(super) fn assess_latency(
    observed: Comparison<&[RequestDurations]>,
    controls: &[Comparison<&[RequestDurations]>],
) -> Option<RegressionAssessment> {
    let shift = overall_shift(observed)?;
    let controls: Vec<LatencyShift> = controls.iter().copied().filter_map(overall_shift).collect();
    let drift = median(controls.iter().map(|control| control.log_ratio)).unwrap_or(0.0).max(0.0);
    let drift_variance = median(controls.iter().map(|control| control.variance)).unwrap_or(0.0);
    let (excess, expected) = (shift.log_ratio - drift, shift.baseline_mean_seconds * drift.exp2());

    let normal = RequestDurations::merge(observed.baseline);
    let slices = observed.baseline.rchunks(SLICE_MINUTES);
    let mut slices = slices.filter_map(|slice| overall_shift(Comparison { candidate: slice, ..observed }));
    let minutes = observed.candidate.iter().filter_map(|minute| minute.shift_from(&normal));
    let is_regression = excess >= MIN_TYPICAL_FACTOR.log2()
        && excess >= MIN_STANDARD_ERRORS * (shift.variance + drift_variance).sqrt()
        && shift.mean_seconds >= expected * MIN_MEAN_FACTOR
        && slices.all(|slice| shift.log_ratio > slice.log_ratio)
        && is_sustained(minutes.map(|minute| minute.log_ratio - drift > MIN_TYPICAL_FACTOR.log2() / 2.0));
    Some(RegressionAssessment {
        value: shift.mean_seconds,
        baseline: shift.baseline_mean_seconds,
        expected,
        is_regression,
    })
}

#[cfg(test)]
mod tests {
    use tricord_model::duration_buckets::bucket_index;

    use super::*;

    /// Returns five equal minutes. Each operation has a duration in seconds and a number of requests.
    fn minutes(operations: &[(&str, f64, f64)]) -> Vec<RequestDurations> {
        let mut minute = RequestDurations::default();
        for (name, seconds, count) in operations {
            minute.add_requests(name, bucket_index((seconds * 1e9) as u64), *count);
            minute.add_seconds(name, seconds * count);
        }
        vec![minute; 5]
    }

    fn check(after: &[(&str, f64, f64)], control: Option<f64>, expected: bool) {
        let before = minutes(&[("read", 0.99, 90.0), ("write", 7.0, 10.0)]);
        let (after, control) = (minutes(after), control.map(|seconds| minutes(&[("read", seconds, 90.0)])));
        let controls: Vec<_> = control
            .iter()
            .map(|control| Comparison { candidate: control.as_slice(), baseline: before.as_slice() })
            .collect();
        let observed = Comparison { candidate: after.as_slice(), baseline: before.as_slice() };
        assert_eq!(assess_latency(observed, &controls).unwrap().is_regression, expected);
    }

    #[test]
    fn slower_requests_are_a_regression_unless_the_control_is_slower_too() {
        check(&[("read", 3.0, 90.0)], None, true);
        check(&[("read", 3.0, 90.0)], Some(3.0), false);
    }

    #[test]
    fn bucket_boundaries_and_the_mix_of_operations_do_not_matter() {
        check(&[("read", 1.01, 90.0)], None, false);
        check(&[("read", 0.99, 10.0), ("write", 7.0, 90.0)], None, false);
    }
}
