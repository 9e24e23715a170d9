//! Bounds the size of a histogram's running total, and decides when it restarts to recover its resolution.
//!
//! A sum has the coarsest layout of its terms, so a total can only lose resolution. A restart is an ordinary
//! counter reset, across which `rate` and `increase` are exact.

use std::sync::Arc;

use tricord_model::time_units::MINUTE_MS;
use tricord_model::{FloatHistogram, SampleValue};
use tricord_series::histogram::{compact, to_schema};

const MIN_SCHEMA: i32 = -4;
const MAX_SCHEMA: i32 = 8;
/// An increment without buckets restarts a total with a lower schema. Otherwise an idle series would stay coarse,
/// and so would every aggregation that includes it.
const MIN_IDLE_SCHEMA: i32 = 3;
/// The number of buckets per sign that a total may always have. It is the default of the OpenTelemetry SDKs.
const MAX_BUCKETS: usize = 160;
/// The minimum age at which a total restarts for a higher schema. SDKs choose a scale for each period, and
/// downsampling keeps both sides of every reset.
const MIN_RESTART_AGE_MS: i64 = 5 * MINUTE_MS;

/// Gives an increment without exponential buckets the highest resolution. SDKs send scale 0 for a period that has
/// only zeros, which would make the total coarser.
pub(super) fn normalize(increment: &SampleValue) -> SampleValue {
    match increment {
        SampleValue::Histogram(histogram) if is_idle(histogram) => {
            let mut histogram = FloatHistogram { schema: MAX_SCHEMA, ..FloatHistogram::clone(histogram) };
            compact(&mut histogram);
            SampleValue::Histogram(Arc::new(histogram))
        }
        _ => increment.clone(),
    }
}

/// Returns whether a histogram is exponential and has no observations outside its zero bucket.
fn is_idle(histogram: &FloatHistogram) -> bool {
    let mut counts = histogram.positive_buckets.iter().chain(&histogram.negative_buckets);
    !histogram.uses_custom_buckets() && counts.all(|count| *count == 0.0)
}

/// Returns whether `increment` should start a new total, because `sum`, which includes it, is too large or has a
/// coarser layout. `age_ms` is the time since the start of the old total. Pass the increment as it was sent, or
/// every idle period would cause a restart.
pub(super) fn should_restart(sum: &SampleValue, increment: &SampleValue, age_ms: i64) -> bool {
    let (SampleValue::Histogram(sum), SampleValue::Histogram(increment)) = (sum, increment) else {
        return false;
    };

    // Unless the count decreases, a query can miss the reset and subtract the old total.
    let old_count = sum.count - increment.count;
    let is_safe = increment.count < old_count || old_count == 0.0;

    let schema = if is_idle(increment) { increment.schema.max(MIN_IDLE_SCHEMA) } else { increment.schema };
    let is_coarser = sum.schema < schema || sum.zero_threshold > increment.zero_threshold;
    let has_lost_bounds = sum.custom_values != increment.custom_values;
    let is_due = is_coarser && age_ms >= MIN_RESTART_AGE_MS;

    is_safe && (is_due || has_lost_bounds || is_too_large(sum, increment))
}

/// Lowers the resolution of a `sum` that is too large but cannot restart.
pub(super) fn limit_buckets(mut sum: SampleValue, increment: &SampleValue) -> SampleValue {
    if let (SampleValue::Histogram(total), SampleValue::Histogram(increment)) = (&mut sum, increment) {
        while is_too_large(total, increment) && total.schema > MIN_SCHEMA {
            *total = Arc::new(to_schema(total, total.schema - 1));
        }
    }
    sum
}

/// Returns whether an exponential `sum` has more than [`MAX_BUCKETS`] buckets per sign, and more than twice as many
/// as `increment`. Custom buckets are limited by the bounds of `increment`.
fn is_too_large(sum: &FloatHistogram, increment: &FloatHistogram) -> bool {
    !sum.uses_custom_buckets() && bucket_count(sum) > MAX_BUCKETS.max(2 * bucket_count(increment))
}

fn bucket_count(histogram: &FloatHistogram) -> usize {
    histogram.positive_buckets.len().max(histogram.negative_buckets.len())
}
