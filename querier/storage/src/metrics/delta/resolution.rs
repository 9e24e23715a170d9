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
/// The number of buckets per sign that a total may always have. It is the default of the OpenTelemetry SDKs.
const MAX_BUCKETS: usize = 160;
/// The minimum age at which an exponential total restarts. SDKs choose a scale for each period, and downsampling
/// keeps both sides of every reset.
const MIN_RESTART_AGE_MS: i64 = 5 * MINUTE_MS;

/// Gives an increment without exponential buckets the highest resolution. SDKs send scale 0 for a period that has
/// only zeros, which would make the total coarser.
pub(super) fn normalize(increment: &SampleValue) -> SampleValue {
    match increment {
        SampleValue::Histogram(histogram)
            if !histogram.uses_custom_buckets()
                && histogram
                    .positive_buckets
                    .iter()
                    .chain(&histogram.negative_buckets)
                    .all(|n| *n == 0.0) =>
        {
            let mut histogram = FloatHistogram { schema: MAX_SCHEMA, ..FloatHistogram::clone(histogram) };
            compact(&mut histogram);
            SampleValue::Histogram(Arc::new(histogram))
        }
        _ => increment.clone(),
    }
}

/// Lowers the resolution of `sum` until it has at most [`MAX_BUCKETS`] buckets per sign, or twice as many as
/// `increment` if that is more.
pub(super) fn limit_buckets(mut sum: SampleValue, increment: &SampleValue) -> SampleValue {
    if let (SampleValue::Histogram(total), SampleValue::Histogram(increment)) = (&mut sum, increment) {
        let max_buckets = MAX_BUCKETS.max(2 * bucket_count(increment));
        if bucket_count(total) > max_buckets {
            compact(Arc::make_mut(total));
        }
        while bucket_count(total) > max_buckets && total.schema > MIN_SCHEMA {
            *total = Arc::new(to_schema(total, total.schema - 1));
        }
    }
    sum
}

fn bucket_count(histogram: &FloatHistogram) -> usize {
    histogram.positive_buckets.len().max(histogram.negative_buckets.len())
}

/// Returns whether `increment` should start a new total, because `sum`, which includes it, has a coarser layout.
/// `age_ms` is the time since the start of the old total. Pass the increment as it was sent, or every idle period
/// would cause a restart.
pub(super) fn should_restart(sum: &SampleValue, increment: &SampleValue, age_ms: i64) -> bool {
    let (SampleValue::Histogram(sum), SampleValue::Histogram(increment)) = (sum, increment) else {
        return false;
    };

    let has_lost_bounds = sum.custom_values != increment.custom_values;
    let is_coarser = sum.schema < increment.schema || sum.zero_threshold > increment.zero_threshold;
    // Unless the count decreases, a query can miss the reset and subtract the old total.
    let old_count = sum.count - increment.count;
    let is_safe = increment.count < old_count || old_count == 0.0;

    is_safe && (has_lost_bounds || (is_coarser && age_ms >= MIN_RESTART_AGE_MS))
}
