//! Duration histograms with exact integer counts, in classic and native form.

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_model::{BucketSpan, CounterResetHint, FloatHistogram, SampleValue, TraceId};

use super::settings::Histograms;

/// The resolution of native histograms: eight buckets for each doubling.
const SCHEMA: i32 = 3;
const NS_PER_S: f64 = 1e9;

/// Upper bounds of classic buckets, in nanoseconds.
#[derive(Clone, Debug)]
pub(super) struct BucketBounds {
    pub(super) upper_bounds_ns: Vec<u64>,
    pub(super) histograms: Histograms,
}

/// A span's duration and weight, with the trace ID and time for an exemplar. Ordered by duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ExemplarSpan {
    pub(super) duration_ns: u64,
    pub(super) trace: TraceId,
    pub(super) end_ms: i64,
    /// The number of spans that this span represents after head sampling.
    pub(super) weight: u64,
}

/// The distribution of span durations for one label set.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct DurationHistogram {
    pub(super) count: u64,
    sum_ns: u128,
    /// Non-cumulative count of each classic bucket, without `+Inf`. Empty until the first span is added.
    classic_buckets: Vec<u64>,
    native_buckets: BTreeMap<i32, u64>,
    zero_count: u64,
    /// The longest span.
    pub(super) exemplar: Option<ExemplarSpan>,
}

impl DurationHistogram {
    pub(super) fn add(&mut self, exemplar: ExemplarSpan, bounds: &BucketBounds) {
        let weight = exemplar.weight;
        self.count = self.count.saturating_add(weight);
        self.sum_ns = self.sum_ns.saturating_add(u128::from(exemplar.duration_ns) * u128::from(weight));
        self.exemplar = self.exemplar.max(Some(exemplar));

        if bounds.histograms.has_classic() {
            self.classic_buckets.resize(bounds.upper_bounds_ns.len(), 0);
            let index = bounds.upper_bounds_ns.partition_point(|bound| *bound < exemplar.duration_ns);
            if let Some(bucket) = self.classic_buckets.get_mut(index) {
                *bucket = bucket.saturating_add(weight);
            }
        }

        if bounds.histograms.has_native() {
            let bucket = match exemplar.duration_ns {
                0 => &mut self.zero_count,
                ns => self.native_buckets.entry(native_bucket(ns)).or_default(),
            };
            *bucket = bucket.saturating_add(weight);
        }
    }

    /// Adds the durations of a histogram with the same bucket bounds.
    pub(super) fn merge(&mut self, other: Self) {
        self.count = self.count.saturating_add(other.count);
        self.sum_ns = self.sum_ns.saturating_add(other.sum_ns);
        self.zero_count = self.zero_count.saturating_add(other.zero_count);
        self.exemplar = self.exemplar.max(other.exemplar);
        self.classic_buckets.resize(self.classic_buckets.len().max(other.classic_buckets.len()), 0);
        for (bucket, count) in self.classic_buckets.iter_mut().zip(other.classic_buckets) {
            *bucket = bucket.saturating_add(count);
        }
        for (index, count) in other.native_buckets {
            let bucket = self.native_buckets.entry(index).or_default();
            *bucket = bucket.saturating_add(count);
        }
    }

    /// Returns the sum of the durations in seconds.
    pub(super) fn sum(&self) -> f64 {
        self.sum_ns as f64 / NS_PER_S
    }

    /// Returns the number of durations at or below the upper bound of a classic bucket.
    pub(super) fn cumulative_count(&self, bucket_index: usize) -> u64 {
        self.classic_buckets.iter().take(bucket_index + 1).fold(0, |sum, bucket| sum.saturating_add(*bucket))
    }

    pub(super) fn to_native(&self) -> SampleValue {
        let mut spans = Vec::<BucketSpan>::new();
        let mut bucket_counts = Vec::new();
        let mut next = 0;
        for (index, count) in &self.native_buckets {
            match spans.last_mut().filter(|_| *index == next) {
                Some(run) => run.length += 1,
                None => spans.push(BucketSpan { offset: *index - next, length: 1 }),
            }
            bucket_counts.push(*count as f64);
            next = *index + 1;
        }

        SampleValue::Histogram(Arc::new(FloatHistogram {
            counter_reset_hint: CounterResetHint::Unknown,
            schema: SCHEMA,
            zero_threshold: 1e-128,
            zero_count: self.zero_count as f64,
            count: self.count as f64,
            sum: self.sum(),
            positive_spans: spans,
            positive_buckets: bucket_counts,
            ..FloatHistogram::default()
        }))
    }
}

/// Returns the native bucket of a nonzero duration: the smallest index `i` for which the duration is at most
/// `2^(i / 8)` seconds.
fn native_bucket(ns: u64) -> i32 {
    ((ns as f64 / NS_PER_S).log2() * f64::from(1 << SCHEMA)).ceil() as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build_histogram(histograms: Histograms, durations_ns: &[u64]) -> DurationHistogram {
        let bounds = BucketBounds { upper_bounds_ns: vec![2_000_000, 4_000_000], histograms };
        let mut durations = DurationHistogram::default();
        let exemplar = |ns| ExemplarSpan { duration_ns: ns, trace: TraceId::default(), end_ms: 0, weight: 1 };
        durations_ns.iter().for_each(|ns| durations.add(exemplar(*ns), &bounds));
        durations
    }

    #[test]
    fn upper_bounds_are_inclusive() {
        let histogram = build_histogram(Histograms::Classic, &[2_000_000, 2_000_001, 4_000_000, 4_000_001]);
        assert_eq!(
            (histogram.cumulative_count(0), histogram.cumulative_count(1), histogram.count),
            (1, 3, 4)
        );
        assert_eq!(histogram.sum(), 0.012_000_002);
    }

    #[test]
    fn builds_native_histogram_buckets() {
        let histogram = build_histogram(
            Histograms::Native,
            &[0, 1_000_000_000, 1_000_000_001, 2_000_000_000, 500_000_000],
        );
        let SampleValue::Histogram(native) = histogram.to_native() else { panic!("no histogram") };
        assert_eq!(native.validate(), Ok(()));
        let run = |offset, length| BucketSpan { offset, length };
        assert_eq!(native.positive_spans, [run(-8, 1), run(7, 2), run(6, 1)]);
        assert_eq!((native.zero_count, native.count, &native.positive_buckets), (1.0, 5.0, &vec![1.0; 4]));
    }
}
