//! Order-independent sums of native histograms.
//!
//! Histograms with the same bucket layout are summed exactly, bucket by bucket. Each layout has its own sum.
//! The sums are combined at the end in sorted layout order, because widening the zero bucket and reducing the
//! resolution do not commute.

use std::collections::BTreeMap;

use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::{CounterResetHint, FloatHistogram};
use tricord_series::ExactSum;
use tricord_series::histogram::{self, build_spans, expand_spans};

/// The bucket layout of a histogram. Histograms with equal layouts can be added bucket by bucket.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct BucketLayout {
    schema: i32,
    zero_threshold_bits: u64,
    custom_bits: Vec<u64>,
}

#[derive(Clone, Debug, Default)]
struct LayoutSum {
    count: ExactSum,
    sum: ExactSum,
    zero: ExactSum,
    positive: BTreeMap<i32, ExactSum>,
    negative: BTreeMap<i32, ExactSum>,
}

/// An order-independent sum of native histograms.
#[derive(Clone, Debug, Default)]
pub struct HistogramSum {
    layouts: BTreeMap<BucketLayout, LayoutSum>,
    /// A bit set of the counter reset hints of all added histograms.
    hints: u8,
}

/// Conditions found while summing histograms, which the caller reports as annotations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SumWarnings {
    /// The inputs had both `Reset` and `NotReset` hints.
    pub(crate) reset_collision: bool,
    /// The inputs had different custom bounds, which were reduced to their intersection.
    pub(crate) bounds_reconciled: bool,
}

fn hint_bit(hint: CounterResetHint) -> u8 {
    1 << hint as u8
}

impl HistogramSum {
    pub(crate) fn add(&mut self, histogram: &FloatHistogram) {
        self.hints |= hint_bit(histogram.counter_reset_hint);
        let layout = BucketLayout {
            schema: histogram.schema,
            zero_threshold_bits: histogram.zero_threshold.to_bits(),
            custom_bits: histogram.custom_values.iter().map(|bound| bound.to_bits()).collect(),
        };
        let sum = self.layouts.entry(layout).or_default();
        sum.count.add(histogram.count);
        sum.sum.add(histogram.sum);
        sum.zero.add(histogram.zero_count);
        for (index, bucket_count) in expand_spans(&histogram.positive_spans, &histogram.positive_buckets) {
            sum.positive.entry(index).or_default().add(bucket_count);
        }
        for (index, bucket_count) in expand_spans(&histogram.negative_spans, &histogram.negative_buckets) {
            sum.negative.entry(index).or_default().add(bucket_count);
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.hints |= other.hints;
        for (layout, source) in &other.layouts {
            let target = self.layouts.entry(layout.clone()).or_default();
            target.count.merge(&source.count);
            target.sum.merge(&source.sum);
            target.zero.merge(&source.zero);
            for (index, bucket_count) in &source.positive {
                target.positive.entry(*index).or_default().merge(bucket_count);
            }
            for (index, bucket_count) in &source.negative {
                target.negative.entry(*index).or_default().merge(bucket_count);
            }
        }
    }

    fn hint(&self) -> CounterResetHint {
        if self.hints & hint_bit(CounterResetHint::Gauge) != 0 {
            return CounterResetHint::Gauge;
        }
        [CounterResetHint::Reset, CounterResetHint::NotReset]
            .into_iter()
            .find(|hint| self.hints == hint_bit(*hint))
            .unwrap_or_default()
    }

    /// Returns the sum divided by `count`; pass 1 for the plain sum. The histogram is `None` if the inputs
    /// mix exponential and custom buckets.
    pub(crate) fn finish(&self, count: u64) -> (Option<FloatHistogram>, SumWarnings) {
        let conflicting_hints = hint_bit(CounterResetHint::Reset) | hint_bit(CounterResetHint::NotReset);
        let mut warnings = SumWarnings {
            reset_collision: self.hints & conflicting_hints == conflicting_hints,
            bounds_reconciled: false,
        };
        let mut total: Option<FloatHistogram> = None;
        for (layout, sum) in &self.layouts {
            let next = build_histogram(layout, sum, count);
            match &mut total {
                None => total = Some(next),
                Some(total) => match histogram::add(total, &next) {
                    Ok(flags) => warnings.bounds_reconciled |= flags.bounds_reconciled,
                    Err(histogram::IncompatibleSchemas) => return (None, warnings),
                },
            }
        }
        if let Some(total) = &mut total {
            total.counter_reset_hint = self.hint();
            histogram::compact(total);
        }
        (total, warnings)
    }

    pub(super) fn encode(&self, out: &mut Writer<'_>) {
        out.u8(self.hints);
        out.u64(self.layouts.len() as u64);
        for (layout, sum) in &self.layouts {
            out.i64(i64::from(layout.schema));
            out.f64(f64::from_bits(layout.zero_threshold_bits));
            out.u64(layout.custom_bits.len() as u64);
            layout.custom_bits.iter().for_each(|bits| out.f64(f64::from_bits(*bits)));
            sum.count.encode(out);
            sum.sum.encode(out);
            sum.zero.encode(out);
            for side in [&sum.positive, &sum.negative] {
                out.u64(side.len() as u64);
                for (index, bucket_count) in side {
                    out.i64(i64::from(*index));
                    bucket_count.encode(out);
                }
            }
        }
    }

    pub(super) fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let to_i32 = |value: i64| {
            i32::try_from(value)
                .map_err(|_| CodecError::Invalid("histogram schema or bucket index does not fit in 32 bits"))
        };
        let mut out = Self { hints: input.u8()?, ..Self::default() };
        for _ in 0..input.count(17)? {
            let schema = to_i32(input.i64()?)?;
            if schema != tricord_model::CUSTOM_BUCKETS_SCHEMA && !(-4..=8).contains(&schema) {
                return Err(CodecError::Invalid("unknown histogram schema"));
            }
            let zero_threshold_bits = input.f64()?.to_bits();
            let mut custom_bits = Vec::new();
            for _ in 0..input.count(8)? {
                custom_bits.push(input.f64()?.to_bits());
            }
            let mut sum = LayoutSum {
                count: ExactSum::decode(input)?,
                sum: ExactSum::decode(input)?,
                zero: ExactSum::decode(input)?,
                ..LayoutSum::default()
            };
            for side in [&mut sum.positive, &mut sum.negative] {
                for _ in 0..input.count(3)? {
                    let index = to_i32(input.i64()?)?;
                    side.insert(index, ExactSum::decode(input)?);
                }
            }
            out.layouts.insert(BucketLayout { schema, zero_threshold_bits, custom_bits }, sum);
        }
        Ok(out)
    }
}

fn build_histogram(layout: &BucketLayout, sum: &LayoutSum, count: u64) -> FloatHistogram {
    let finish_buckets = |sums: &BTreeMap<i32, ExactSum>| {
        let values: Vec<(i32, f64)> = sums.iter().map(|(index, sum)| (*index, sum.mean(count))).collect();
        build_spans(&values)
    };
    let (positive_spans, positive_buckets) = finish_buckets(&sum.positive);
    let (negative_spans, negative_buckets) = finish_buckets(&sum.negative);
    FloatHistogram {
        counter_reset_hint: CounterResetHint::Unknown,
        schema: layout.schema,
        zero_threshold: f64::from_bits(layout.zero_threshold_bits),
        zero_count: sum.zero.mean(count),
        count: sum.count.mean(count),
        sum: sum.sum.mean(count),
        positive_spans,
        negative_spans,
        positive_buckets,
        negative_buckets,
        custom_values: layout.custom_bits.iter().map(|bits| f64::from_bits(*bits)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tricord_model::BucketSpan;

    use super::*;

    fn any_histogram() -> impl Strategy<Value = FloatHistogram> {
        (0i32..3, 0usize..3, prop::collection::vec(0.0f64..10.0, 1..6), -4i32..4).prop_map(
            |(schema, zero, buckets, offset)| FloatHistogram {
                schema,
                zero_threshold: [0.0, 0.001, 0.5][zero],
                zero_count: zero as f64,
                count: buckets.iter().sum::<f64>() + zero as f64,
                sum: buckets.iter().sum(),
                positive_spans: vec![BucketSpan { offset, length: buckets.len() as u32 }],
                positive_buckets: buckets,
                ..FloatHistogram::default()
            },
        )
    }

    proptest! {
        #[test]
        fn sum_is_independent_of_merge_order(
            histograms in prop::collection::vec(any_histogram(), 1..12),
            split_index in 0usize..12,
        ) {
            let sum_all = |histograms: &[FloatHistogram]| {
                let mut sum = HistogramSum::default();
                histograms.iter().for_each(|histogram| sum.add(histogram));
                sum
            };
            let unsplit = sum_all(&histograms);
            let (left, right) = histograms.split_at(split_index.min(histograms.len()));
            let mut merged = sum_all(right);
            let mut bytes = Vec::new();
            sum_all(left).encode(&mut Writer::new(&mut bytes));
            merged.merge(&HistogramSum::decode(&mut Reader::new(&bytes)).unwrap());
            prop_assert_eq!(unsplit.finish(1).0, merged.finish(1).0);
            prop_assert_eq!(unsplit.finish(3).0, merged.finish(3).0);
        }
    }
}
