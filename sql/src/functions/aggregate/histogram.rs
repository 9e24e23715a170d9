//! The state of `approx_percentile`.

use datafusion::arrow::datatypes::Float64Type;
use datafusion::common::{HashMap, Result, ScalarValue};
use tricord_model::codec::{CodecError, Reader, Writer};

use super::state::{AggregateState, ResultSpec};

/// Keeping 6 of the 52 mantissa bits gives a relative error of at most 1/128.
const DROPPED_BITS: u32 = 46;
const INFINITY_BUCKET: i64 = (f64::INFINITY.to_bits() >> DROPPED_BITS) as i64;
/// NaN sorts above all numbers, as in PostgreSQL.
const NAN_BUCKET: i64 = INFINITY_BUCKET + 1;

/// Counts values after rounding their mantissa, which gives 64 buckets per power of two. Bucket boundaries do
/// not depend on the data or on the platform's logarithm.
#[derive(Debug, Default)]
pub(super) struct ExponentialHistogram {
    /// Bucket numbers have the same order as their values.
    counts: HashMap<i64, i64>,
}

#[inline]
fn bucket_number(value: f64) -> i64 {
    if value.is_nan() {
        return NAN_BUCKET;
    }
    let rounded = ((value.abs().to_bits() + (1 << (DROPPED_BITS - 1))) >> DROPPED_BITS) as i64;
    let magnitude = if value.is_finite() { rounded.min(INFINITY_BUCKET - 1) } else { rounded };
    if value < 0.0 { -magnitude } else { magnitude }
}

fn bucket_value(bucket: i64) -> f64 {
    if bucket == NAN_BUCKET {
        return f64::NAN;
    }
    f64::from_bits(bucket.unsigned_abs() << DROPPED_BITS).copysign(bucket as f64)
}

impl ExponentialHistogram {
    #[inline]
    fn add(&mut self, bucket: i64, change: i64) {
        let count = self.counts.entry(bucket).or_insert(0);
        *count = count.wrapping_add(change);
        if *count == 0 {
            self.counts.remove(&bucket);
        }
    }

    /// Interpolates between the two nearest ranks, like `percentile_cont`.
    fn quantile(&self, quantile: f64) -> Option<f64> {
        let mut buckets: Vec<(i64, f64)> =
            self.counts.iter().map(|(bucket, count)| (*bucket, *count as f64)).collect();
        buckets.sort_unstable_by_key(|(bucket, _)| *bucket);
        let mut total = 0.0_f64;
        for (_, count) in &mut buckets {
            total += *count;
            *count = total;
        }
        let value_at = |rank: f64| {
            let index = buckets.partition_point(|(_, cumulative)| *cumulative <= rank);
            buckets.get(index).map(|(bucket, _)| bucket_value(*bucket))
        };
        let rank = quantile * (total - 1.0);
        let (lower, upper) = (value_at(rank.floor())?, value_at(rank.ceil())?);
        let value = if lower == upper { lower } else { lower * (1.0 - rank.fract()) + upper * rank.fract() };
        // The sign of a computed NaN depends on the platform.
        Some(if value.is_nan() { f64::NAN } else { value })
    }
}

impl AggregateState for ExponentialHistogram {
    type Input = Float64Type;

    #[inline]
    fn update(&mut self, value: f64, sign: i64) {
        self.add(bucket_number(value), sign);
    }

    fn encode(&self, out: &mut Writer<'_>) {
        out.u64(self.counts.len() as u64);
        for (bucket, count) in &self.counts {
            out.i64(*bucket);
            out.i64(*count);
        }
    }

    fn merge(&mut self, input: &mut Reader<'_>) -> Result<(), CodecError> {
        for _ in 0..input.count(2)? {
            self.add(input.i64()?, input.i64()?);
        }
        Ok(())
    }

    fn finish(&self, spec: &ResultSpec) -> Result<ScalarValue> {
        Ok(ScalarValue::Float64(self.quantile(spec.quantile)))
    }

    #[inline]
    fn heap_bytes(&self) -> usize {
        self.counts.allocation_size()
    }
}
