//! Addition, subtraction and scaling of native histograms.

use tricord_model::{CounterResetHint, FloatHistogram};

use super::buckets::{coarser_index, exponential_bound, negative_bucket, positive_bucket};
use super::{IndexedBuckets, build_spans, compact, expand_spans};
use crate::summation::KahanSum;

/// The error for combining a histogram that has exponential buckets with one that has custom buckets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IncompatibleSchemas;

/// Conditions found while adding or subtracting histograms, which the caller reports as annotations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CombineFlags {
    /// One histogram had a `Reset` hint and the other a `NotReset` hint.
    pub reset_collision: bool,
    /// The histograms had different custom bounds, which were reduced to their intersection.
    pub bounds_reconciled: bool,
}

/// Multiplies the sum and all counts by `factor`.
#[inline]
pub fn scale(histogram: &mut FloatHistogram, factor: f64) {
    histogram.zero_count *= factor;
    histogram.count *= factor;
    histogram.sum *= factor;
    histogram.positive_buckets.iter_mut().for_each(|bucket_count| *bucket_count *= factor);
    histogram.negative_buckets.iter_mut().for_each(|bucket_count| *bucket_count *= factor);
    if factor < 0.0 {
        histogram.counter_reset_hint = CounterResetHint::Gauge;
    }
}

/// Divides the sum and all counts by `divisor`. Division by zero removes all buckets.
pub fn divide(histogram: &mut FloatHistogram, divisor: f64) {
    histogram.zero_count /= divisor;
    histogram.count /= divisor;
    histogram.sum /= divisor;
    if divisor == 0.0 {
        histogram.positive_buckets.clear();
        histogram.negative_buckets.clear();
        histogram.positive_spans.clear();
        histogram.negative_spans.clear();
        return;
    }
    histogram.positive_buckets.iter_mut().for_each(|bucket_count| *bucket_count /= divisor);
    histogram.negative_buckets.iter_mut().for_each(|bucket_count| *bucket_count /= divisor);
    if divisor < 0.0 {
        histogram.counter_reset_hint = CounterResetHint::Gauge;
    }
}

/// Converts buckets from schema `from` to the lower-resolution schema `to`.
fn reduce_resolution(buckets: IndexedBuckets, from: i32, to: i32) -> IndexedBuckets {
    if from == to {
        return buckets;
    }
    let mut out: IndexedBuckets = Vec::with_capacity(buckets.len());
    for (index, bucket_count) in buckets {
        let index = coarser_index(index, from, to);
        match out.last_mut() {
            Some((last, sum)) if *last == index => *sum += bucket_count,
            _ => out.push((index, bucket_count)),
        }
    }
    out
}

/// Returns a copy converted to `schema`, which must not have a higher resolution than the histogram.
pub fn to_schema(histogram: &FloatHistogram, schema: i32) -> FloatHistogram {
    let mut copy = histogram.clone();
    if schema == histogram.schema || histogram.uses_custom_buckets() {
        return copy;
    }
    let reduced = |spans: &[_], buckets: &[f64]| {
        build_spans(&reduce_resolution(expand_spans(spans, buckets), histogram.schema, schema))
    };
    (copy.positive_spans, copy.positive_buckets) =
        reduced(&histogram.positive_spans, &histogram.positive_buckets);
    (copy.negative_spans, copy.negative_buckets) =
        reduced(&histogram.negative_spans, &histogram.negative_buckets);
    copy.schema = schema;
    copy.counter_reset_hint = CounterResetHint::Unknown;
    copy
}

/// Adds `other` to `sum`.
///
/// # Errors
/// [`IncompatibleSchemas`] if only one of them has custom buckets. `sum` is left unchanged.
#[inline]
pub fn add(sum: &mut FloatHistogram, other: &FloatHistogram) -> Result<CombineFlags, IncompatibleSchemas> {
    combine(sum, other, 1.0)
}

/// Subtracts `other` from `difference`.
///
/// # Errors
/// [`IncompatibleSchemas`] if only one of them has custom buckets. `difference` is left unchanged.
#[inline]
pub fn subtract(
    difference: &mut FloatHistogram,
    other: &FloatHistogram,
) -> Result<CombineFlags, IncompatibleSchemas> {
    combine(difference, other, -1.0)
}

fn combine(
    target: &mut FloatHistogram,
    other: &FloatHistogram,
    sign: f64,
) -> Result<CombineFlags, IncompatibleSchemas> {
    if target.uses_custom_buckets() != other.uses_custom_buckets() {
        return Err(IncompatibleSchemas);
    }
    let (hint, reset_collision) = combine_hints(target.counter_reset_hint, other.counter_reset_hint);
    target.counter_reset_hint = hint;
    if !target.uses_custom_buckets() {
        let other_zero = reconcile_zero_buckets(target, other);
        target.zero_count += sign * other_zero;
    }
    target.count += sign * other.count;
    target.sum += sign * other.sum;
    if target.uses_custom_buckets() {
        let bounds_reconciled = combine_custom(target, other, sign);
        return Ok(CombineFlags { reset_collision, bounds_reconciled });
    }
    let schema = target.schema.min(other.schema);
    let combine_side = |left: IndexedBuckets, right: IndexedBuckets| {
        let left = reduce_resolution(left, target.schema, schema);
        let mut right = reduce_resolution(right, other.schema, schema);
        // Skip the buckets that have already been counted in the zero bucket.
        let in_zero_bucket =
            right.iter().take_while(|(i, _)| exponential_bound(*i, schema) <= target.zero_threshold).count();
        right.drain(..in_zero_bucket);
        build_spans(&merge_buckets(left, right, sign))
    };
    let positive = combine_side(
        expand_spans(&target.positive_spans, &target.positive_buckets),
        expand_spans(&other.positive_spans, &other.positive_buckets),
    );
    let negative = combine_side(
        expand_spans(&target.negative_spans, &target.negative_buckets),
        expand_spans(&other.negative_spans, &other.negative_buckets),
    );
    (target.positive_spans, target.positive_buckets) = positive;
    (target.negative_spans, target.negative_buckets) = negative;
    target.schema = schema;
    Ok(CombineFlags { reset_collision, bounds_reconciled: false })
}

/// Returns the counter reset hint of the result, and whether the hints conflict (`Reset` and `NotReset`).
pub(crate) fn combine_hints(a: CounterResetHint, b: CounterResetHint) -> (CounterResetHint, bool) {
    use CounterResetHint as H;
    match (a, b) {
        (a, b) if a == b => (a, false),
        (H::Gauge, _) | (_, H::Gauge) => (H::Gauge, false),
        (H::Unknown, _) | (_, H::Unknown) => (H::Unknown, false),
        _ => (H::Unknown, true),
    }
}

fn merge_buckets(left: IndexedBuckets, right: IndexedBuckets, sign: f64) -> IndexedBuckets {
    let mut out: IndexedBuckets = Vec::with_capacity(left.len() + right.len());
    let (mut left, mut right) = (left.into_iter().peekable(), right.into_iter().peekable());
    loop {
        match (left.peek().copied(), right.peek().copied()) {
            (Some((i, a)), Some((j, b))) if i == j => {
                out.push((i, a + sign * b));
                left.next();
                right.next();
            }
            (Some((i, a)), other) if other.is_none_or(|(j, _)| i < j) => {
                out.push((i, a));
                left.next();
            }
            (_, Some((j, b))) => {
                out.push((j, sign * b));
                right.next();
            }
            (_, None) => return out,
        }
    }
}

/// Returns the count and threshold of the zero bucket when it is widened to `threshold`. If that would split
/// a populated bucket, the threshold is raised to that bucket's boundary.
pub(crate) fn zero_count_within(histogram: &FloatHistogram, mut threshold: f64) -> (f64, f64) {
    if threshold == histogram.zero_threshold {
        return (histogram.zero_count, threshold);
    }
    let positive = expand_spans(&histogram.positive_spans, &histogram.positive_buckets);
    let negative = expand_spans(&histogram.negative_spans, &histogram.negative_buckets);
    'wider: loop {
        let mut count = KahanSum { sum: histogram.zero_count, error: 0.0 };
        for (index, bucket_count) in &positive {
            let bucket = positive_bucket(*index, *bucket_count, histogram);
            if bucket.lower >= threshold {
                break;
            }
            count.add(*bucket_count);
            if bucket.upper > threshold {
                if *bucket_count != 0.0 {
                    threshold = bucket.upper;
                }
                break;
            }
        }
        for (index, bucket_count) in &negative {
            let bucket = negative_bucket(*index, *bucket_count, histogram);
            if bucket.upper <= -threshold {
                break;
            }
            count.add(*bucket_count);
            if bucket.lower < -threshold {
                if *bucket_count != 0.0 {
                    threshold = -bucket.lower;
                    continue 'wider;
                }
                break;
            }
        }
        return (count.sum, threshold);
    }
}

/// Removes the buckets that are covered by the zero bucket.
fn remove_buckets_below_zero_threshold(histogram: &mut FloatHistogram) {
    let mut positive = expand_spans(&histogram.positive_spans, &histogram.positive_buckets);
    positive.retain(|(index, _)| positive_bucket(*index, 0.0, histogram).lower >= histogram.zero_threshold);
    let mut negative = expand_spans(&histogram.negative_spans, &histogram.negative_buckets);
    negative.retain(|(index, _)| negative_bucket(*index, 0.0, histogram).upper <= -histogram.zero_threshold);
    (histogram.positive_spans, histogram.positive_buckets) = build_spans(&positive);
    (histogram.negative_spans, histogram.negative_buckets) = build_spans(&negative);
    compact(histogram);
}

/// Widens the zero bucket of `target` until both histograms can use the same threshold. Returns the zero
/// count of `other` at that threshold.
fn reconcile_zero_buckets(target: &mut FloatHistogram, other: &FloatHistogram) -> f64 {
    let (mut other_count, mut other_threshold) = (other.zero_count, other.zero_threshold);
    while other_threshold != target.zero_threshold {
        if target.zero_threshold > other_threshold {
            (other_count, other_threshold) = zero_count_within(other, target.zero_threshold);
        }
        if other_threshold > target.zero_threshold {
            (target.zero_count, target.zero_threshold) = zero_count_within(target, other_threshold);
            remove_buckets_below_zero_threshold(target);
        }
        if other_threshold.is_nan() || target.zero_threshold.is_nan() {
            break;
        }
    }
    other_count
}

/// Adds or subtracts custom buckets. Returns whether the bounds differed and were reduced to their
/// intersection.
fn combine_custom(target: &mut FloatHistogram, other: &FloatHistogram, sign: f64) -> bool {
    let left = expand_spans(&target.positive_spans, &target.positive_buckets);
    let right = expand_spans(&other.positive_spans, &other.positive_buckets);
    if target.custom_values == other.custom_values {
        (target.positive_spans, target.positive_buckets) = build_spans(&merge_buckets(left, right, sign));
        return false;
    }
    let common: Vec<f64> =
        target.custom_values.iter().filter(|bound| other.custom_values.contains(bound)).copied().collect();
    let mut totals = vec![KahanSum::default(); common.len() + 1];
    for (buckets, bounds, sign) in [(left, &target.custom_values, 1.0), (right, &other.custom_values, sign)] {
        for (index, bucket_count) in buckets {
            let bound = usize::try_from(index).ok().and_then(|position| bounds.get(position));
            let position = bound.map_or(common.len(), |bound| common.partition_point(|c| c < bound));
            totals[position].add(sign * bucket_count);
        }
    }
    let nonempty: IndexedBuckets = totals
        .iter()
        .enumerate()
        .filter(|(_, total)| total.sum != 0.0 || total.error != 0.0)
        .map(|(position, total)| (position as i32, total.sum))
        .collect();
    (target.positive_spans, target.positive_buckets) = build_spans(&nonempty);
    target.custom_values = common;
    true
}

#[cfg(test)]
mod tests {
    use tricord_model::{BucketSpan, CUSTOM_BUCKETS_SCHEMA};

    use super::*;

    fn exponential(schema: i32, offset: i32, buckets: &[f64]) -> FloatHistogram {
        let total = buckets.iter().sum();
        FloatHistogram {
            schema,
            count: total,
            sum: total,
            positive_spans: vec![BucketSpan { offset, length: buckets.len() as u32 }],
            positive_buckets: buckets.to_vec(),
            ..FloatHistogram::default()
        }
    }

    #[test]
    fn add_uses_lower_resolution() {
        let mut sum = exponential(1, 1, &[1.0, 2.0, 3.0]);
        assert_eq!(add(&mut sum, &exponential(0, 1, &[10.0])), Ok(CombineFlags::default()));
        assert_eq!((sum.schema, sum.positive_buckets), (0, vec![13.0, 3.0]));
    }

    #[test]
    fn wider_zero_bucket_absorbs_buckets() {
        let mut sum = exponential(0, 0, &[1.0, 2.0, 4.0]);
        let wide =
            FloatHistogram { zero_threshold: 1.5, zero_count: 5.0, count: 5.0, ..FloatHistogram::default() };
        add(&mut sum, &wide).unwrap();
        assert_eq!((sum.zero_threshold, sum.zero_count), (2.0, 8.0));
        assert_eq!(sum.positive_buckets, [4.0]);
        assert_eq!(sum.positive_spans, [BucketSpan { offset: 2, length: 1 }]);
    }

    #[test]
    fn add_intersects_custom_bounds() {
        let custom = |bounds: &[f64], buckets: &[f64]| FloatHistogram {
            schema: CUSTOM_BUCKETS_SCHEMA,
            custom_values: bounds.to_vec(),
            ..exponential(0, 0, buckets)
        };
        let mut sum = custom(&[1.0, 2.0, 3.0], &[1.0, 2.0, 3.0, 4.0]);
        let flags = add(&mut sum, &custom(&[1.0, 3.0], &[10.0, 20.0, 30.0])).unwrap();
        assert!(flags.bounds_reconciled);
        assert_eq!(
            (sum.custom_values.clone(), sum.positive_buckets.clone()),
            (vec![1.0, 3.0], vec![11.0, 25.0, 34.0])
        );
        assert_eq!(add(&mut sum, &exponential(0, 0, &[1.0])), Err(IncompatibleSchemas));
    }
}
