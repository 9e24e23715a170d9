//! Builds a native histogram from the values of gauges.

use std::collections::BTreeMap;

use tricord_model::{BucketSpan, CounterResetHint, FloatHistogram};
use tricord_series::ExactSum;
use tricord_series::histogram::compact;

/// The count of each nonempty bucket, by bucket index.
type BucketCounts = BTreeMap<i32, u64>;

/// The distribution of the values in one period.
#[derive(Debug, Default)]
pub(super) struct GaugeDistribution {
    schema: i32,
    positive: BucketCounts,
    negative: BucketCounts,
    zero_count: u64,
    count: u64,
    sum: ExactSum,
}

impl GaugeDistribution {
    pub(super) fn new(schema: i32) -> Self {
        Self { schema, ..Self::default() }
    }

    /// Adds a finite value.
    pub(super) fn observe(&mut self, value: f64) {
        self.count += 1;
        self.sum.add(value);
        if value == 0.0 {
            self.zero_count += 1;
            return;
        }
        // Bucket `i` ends at `2^(i / 2^schema)`, inclusive.
        let index = (value.abs().log2() * 2f64.powi(self.schema)).ceil() as i32;
        let buckets = if value > 0.0 { &mut self.positive } else { &mut self.negative };
        *buckets.entry(index).or_default() += 1;
    }

    pub(super) fn bucket_count(&self) -> usize {
        self.positive.len() + self.negative.len()
    }

    /// Returns a gauge histogram. Unlike a running total, it has only the few buckets that the period used,
    /// so it is small on disk.
    pub(super) fn finish(self) -> FloatHistogram {
        let (positive_spans, positive_buckets) = to_spans(&self.positive);
        let (negative_spans, negative_buckets) = to_spans(&self.negative);
        let mut histogram = FloatHistogram {
            counter_reset_hint: CounterResetHint::Gauge,
            schema: self.schema,
            zero_count: self.zero_count as f64,
            count: self.count as f64,
            sum: round_to_15_digits(self.sum.value()),
            positive_spans,
            positive_buckets,
            negative_spans,
            negative_buckets,
            ..FloatHistogram::default()
        };
        // Joins adjacent spans.
        compact(&mut histogram);
        histogram
    }
}

/// Returns one span per bucket, and the counts.
fn to_spans(buckets: &BucketCounts) -> (Vec<BucketSpan>, Vec<f64>) {
    let mut next_index = 0;
    let to_span = |(index, count): (&i32, &u64)| {
        let offset = index - next_index;
        next_index = index + 1;
        (BucketSpan { offset, length: 1 }, *count as f64)
    };
    buckets.iter().map(to_span).unzip()
}

/// Removes the binary rounding error from a sum of decimals, because it would make the sum compress badly.
fn round_to_15_digits(sum: f64) -> f64 {
    format!("{sum:.14e}").parse().unwrap_or(sum)
}
