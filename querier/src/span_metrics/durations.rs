//! Duration histograms with exact integer counts, in classic and native form.

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_model::{BucketSpan, CounterResetHint, FloatHistogram, TraceId, Value};

use super::settings::Histograms;

/// The resolution of native histograms: eight buckets for each doubling.
const SCHEMA: i32 = 3;
const NS_PER_S: f64 = 1e9;

/// Upper bounds of classic buckets, in nanoseconds.
#[derive(Clone, Debug)]
pub(super) struct Bounds {
    pub(super) ns: Vec<u64>,
    pub(super) histograms: Histograms,
}

/// A span's duration and weight, with the trace ID and time for an exemplar. Ordered by duration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Example {
    pub(super) ns: u64,
    pub(super) trace: TraceId,
    pub(super) at_ms: i64,
    /// The number of spans that this span represents after head sampling.
    pub(super) weight: u64,
}

/// The distribution of span durations for one label set.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Durations {
    pub(super) count: u64,
    sum_ns: u128,
    /// Non-cumulative count of each classic bucket, without `+Inf`. Empty until the first span is added.
    buckets: Vec<u64>,
    native: BTreeMap<i32, u64>,
    zeros: u64,
    /// The longest span.
    pub(super) example: Option<Example>,
}

impl Durations {
    pub(super) fn add(&mut self, example: Example, bounds: &Bounds) {
        let weight = example.weight;
        self.count = self.count.saturating_add(weight);
        self.sum_ns = self.sum_ns.saturating_add(u128::from(example.ns) * u128::from(weight));
        self.example = self.example.max(Some(example));
        if bounds.histograms.has_classic() {
            self.buckets.resize(bounds.ns.len(), 0);
            let at = bounds.ns.partition_point(|bound| *bound < example.ns);
            if let Some(bucket) = self.buckets.get_mut(at) {
                *bucket = bucket.saturating_add(weight);
            }
        }
        if bounds.histograms.has_native() {
            let bucket = match example.ns {
                0 => &mut self.zeros,
                ns => self.native.entry(native_bucket(ns)).or_default(),
            };
            *bucket = bucket.saturating_add(weight);
        }
    }

    /// Returns the sum of the durations in seconds.
    pub(super) fn sum(&self) -> f64 {
        self.sum_ns as f64 / NS_PER_S
    }

    /// Returns the number of durations at or below the upper bound of a classic bucket.
    pub(super) fn up_to(&self, bound: usize) -> u64 {
        self.buckets.iter().take(bound + 1).fold(0, |sum, bucket| sum.saturating_add(*bucket))
    }

    pub(super) fn native(&self) -> Value {
        let (mut spans, mut populations) = (Vec::<BucketSpan>::new(), Vec::new());
        let mut next = 0;
        for (at, count) in &self.native {
            match spans.last_mut().filter(|_| *at == next) {
                Some(run) => run.length += 1,
                None => spans.push(BucketSpan { offset: *at - next, length: 1 }),
            }
            populations.push(*count as f64);
            next = *at + 1;
        }
        Value::Histogram(Arc::new(FloatHistogram {
            counter_reset_hint: CounterResetHint::Unknown,
            schema: SCHEMA,
            zero_threshold: 1e-128,
            zero_count: self.zeros as f64,
            count: self.count as f64,
            sum: self.sum(),
            positive_spans: spans,
            positive_buckets: populations,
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

    fn counted(histograms: Histograms, all: &[u64]) -> Durations {
        let bounds = Bounds { ns: vec![2_000_000, 4_000_000], histograms };
        let mut durations = Durations::default();
        let example = |ns| Example { ns, trace: TraceId::default(), at_ms: 0, weight: 1 };
        all.iter().for_each(|ns| durations.add(example(*ns), &bounds));
        durations
    }

    #[test]
    fn a_bound_belongs_to_its_bucket() {
        let all = counted(Histograms::Classic, &[2_000_000, 2_000_001, 4_000_000, 4_000_001]);
        assert_eq!((all.up_to(0), all.up_to(1), all.count), (1, 3, 4));
        assert_eq!(all.sum(), 0.012_000_002);
    }

    #[test]
    fn native_buckets_hold_what_they_say() {
        let all = counted(Histograms::Native, &[0, 1_000_000_000, 1_000_000_001, 2_000_000_000, 500_000_000]);
        let Value::Histogram(native) = all.native() else { panic!("no histogram") };
        assert_eq!(native.validate(), Ok(()));
        let run = |offset, length| BucketSpan { offset, length };
        assert_eq!(native.positive_spans, [run(-8, 1), run(7, 2), run(6, 1)]);
        assert_eq!((native.zero_count, native.count, &native.positive_buckets), (1.0, 5.0, &vec![1.0; 4]));
    }
}
