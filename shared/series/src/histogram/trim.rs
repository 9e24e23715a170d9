//! The trim operators `</` and `>/`, which keep the observations of a histogram below or above a bound.

use tricord_model::FloatHistogram;

use super::buckets::{Bucket, negative_bucket, positive_bucket, zero_bucket};
use super::{compact, expand_spans};

/// The side of the bound on which observations are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeepSide {
    Below,
    Above,
}

/// The count and estimated sum of the remaining observations.
struct TrimmedTotals {
    count: f64,
    sum: f64,
    changed: bool,
}

/// Keeps the observations below `bound` if `trim_upper` is set, and those above it otherwise. A bucket that
/// contains the bound is interpolated, and the sum is estimated from the midpoints of the remaining buckets.
pub fn trim(histogram: &mut FloatHistogram, bound: f64, trim_upper: bool) {
    let keep = if trim_upper { KeepSide::Below } else { KeepSide::Above };
    let custom = histogram.uses_custom_buckets();
    let mut totals = TrimmedTotals { count: 0.0, sum: 0.0, changed: false };
    let positive = expand_spans(&histogram.positive_spans, &histogram.positive_buckets);
    let negative = expand_spans(&histogram.negative_spans, &histogram.negative_buckets);
    let is_populated = |side: &[(i32, f64)]| side.iter().any(|(_, count)| *count != 0.0);
    let (has_positive, has_negative) = (is_populated(&positive), is_populated(&negative));
    for (position, (index, count)) in positive.iter().enumerate() {
        let bucket = positive_bucket(*index, *count, histogram);
        histogram.positive_buckets[position] = trim_bucket(&bucket, bound, keep, true, custom, &mut totals);
    }
    for (position, (index, count)) in negative.iter().enumerate() {
        let bucket = negative_bucket(*index, *count, histogram);
        histogram.negative_buckets[position] = trim_bucket(&bucket, bound, keep, false, custom, &mut totals);
    }
    if histogram.zero_count > 0.0 {
        let (count, midpoint) =
            trim_zero_bucket(&zero_bucket(histogram), bound, has_negative, has_positive, keep);
        totals.changed |= histogram.zero_count != count;
        histogram.zero_count = count;
        totals.sum += midpoint * count;
        totals.count += count;
    }
    if totals.changed {
        histogram.count = totals.count;
        histogram.sum = totals.sum;
        compact(histogram);
    }
}

/// Returns the remaining count of a bucket and adds it to `totals`.
fn trim_bucket(
    bucket: &Bucket,
    bound: f64,
    keep: KeepSide,
    positive: bool,
    custom: bool,
    totals: &mut TrimmedTotals,
) -> f64 {
    if bucket.count == 0.0 {
        return bucket.count;
    }
    let (keeps_all, keeps_some) = match keep {
        KeepSide::Below => (bucket.upper <= bound, bucket.lower < bound),
        KeepSide::Above => (bucket.lower >= bound, bucket.upper > bound),
    };
    if keeps_all {
        totals.count += bucket.count;
        totals.sum += bucket_midpoint(bucket.lower, bucket.upper, positive, custom) * bucket.count;
        return bucket.count;
    }
    if !keeps_some {
        totals.changed = true;
        return 0.0;
    }
    let (count, midpoint) = split_bucket(bucket, bound, keep, positive, custom);
    totals.count += count;
    totals.sum += midpoint * count;
    totals.changed |= count != bucket.count;
    count
}

/// Returns the remaining count and the midpoint of a bucket that contains `bound`.
fn split_bucket(bucket: &Bucket, bound: f64, keep: KeepSide, positive: bool, custom: bool) -> (f64, f64) {
    if bucket.lower == f64::NEG_INFINITY || bucket.upper == f64::INFINITY {
        return split_infinite_bucket(bucket, bound, keep);
    }
    let below = if bound <= bucket.lower {
        0.0
    } else if bound >= bucket.upper {
        bucket.count
    } else {
        bucket.count * bucket.fraction_below(bound, custom)
    };
    match keep {
        KeepSide::Below => (below, bucket_midpoint(bucket.lower, bound, positive, custom)),
        KeepSide::Above => (bucket.count - below, bucket_midpoint(bound, bucket.upper, positive, custom)),
    }
}

fn finite_or_zero(value: f64) -> f64 {
    if value.is_infinite() { 0.0 } else { value }
}

/// Splits a bucket with an infinite boundary. It cannot be interpolated in general, so the estimate is based
/// on its finite boundary.
fn split_infinite_bucket(bucket: &Bucket, bound: f64, keep: KeepSide) -> (f64, f64) {
    let Bucket { lower, upper, count, .. } = *bucket;
    if lower != f64::NEG_INFINITY {
        return match keep {
            KeepSide::Above if bound >= lower => (count, bound),
            _ => (0.0, finite_or_zero(lower)),
        };
    }
    let finite_upper = upper != f64::INFINITY;
    match keep {
        KeepSide::Below if bound >= upper => (count, 0.0),
        // The lowest bucket is assumed to start at zero if its upper bound is positive.
        KeepSide::Below if bound > 0.0 && upper > 0.0 && finite_upper => (count * bound / upper, bound / 2.0),
        KeepSide::Below if upper <= 0.0 => (count, bound),
        KeepSide::Above if bound <= lower => (count, 0.0),
        KeepSide::Above if bound >= 0.0 && upper > bound && finite_upper => {
            (count * (1.0 - bound / upper), (bound + upper) / 2.0)
        }
        _ => (0.0, finite_or_zero(upper)),
    }
}

/// Returns the remaining count and the midpoint of the zero bucket.
fn trim_zero_bucket(
    bucket: &Bucket,
    bound: f64,
    has_negative: bool,
    has_positive: bool,
    keep: KeepSide,
) -> (f64, f64) {
    let upper = if has_negative && !has_positive { 0.0 } else { bucket.upper };
    let lower = if has_positive && !has_negative { 0.0 } else { bucket.lower };
    let entire_bucket = (bucket.count, (lower + upper) / 2.0);
    match keep {
        KeepSide::Below if bound <= lower => (0.0, 0.0),
        KeepSide::Below if bound >= upper => entire_bucket,
        KeepSide::Below => (bucket.count * (bound - lower) / (upper - lower), (lower + bound) / 2.0),
        KeepSide::Above if bound <= lower => entire_bucket,
        KeepSide::Above if bound >= upper => (0.0, 0.0),
        KeepSide::Above => (bucket.count * (upper - bound) / (upper - lower), (bound + upper) / 2.0),
    }
}

/// Returns the midpoint of an interval: the arithmetic mean if `linear` is set, and the geometric mean
/// otherwise.
fn bucket_midpoint(lower: f64, upper: f64, positive: bool, linear: bool) -> f64 {
    if lower.is_infinite() {
        return match upper {
            upper if upper.is_infinite() => 0.0,
            upper if upper > 0.0 => upper / 2.0,
            upper => upper,
        };
    }
    if upper.is_infinite() {
        return lower;
    }
    if linear {
        return (lower + upper) / 2.0;
    }
    let midpoint = (lower * upper).abs().sqrt();
    if positive { midpoint } else { -midpoint }
}

#[cfg(test)]
mod tests {
    use tricord_model::BucketSpan;

    use super::*;

    #[test]
    fn drops_buckets_beyond_bound() {
        let mut histogram = FloatHistogram {
            count: 7.0,
            sum: 20.0,
            positive_spans: vec![BucketSpan { offset: 1, length: 3 }],
            positive_buckets: vec![1.0, 2.0, 4.0],
            ..FloatHistogram::default()
        };
        trim(&mut histogram, 4.0, true);
        assert_eq!((histogram.count, histogram.positive_buckets.clone()), (3.0, vec![1.0, 2.0]));
        trim(&mut histogram, 2.0, false);
        assert_eq!(histogram.positive_spans, [BucketSpan { offset: 2, length: 1 }]);
    }
}
