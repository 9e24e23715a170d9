//! Quantiles and fractions of classic histograms.

use crate::value::almost_equal;

/// A bucket of a classic histogram.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct ClassicBucket {
    pub(crate) upper: f64,
    /// The cumulative number of observations that are less than or equal to `upper`.
    pub(crate) count: f64,
}

/// Summarizes the corrections that made the bucket counts monotonic.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct MonotonicityFix {
    pub(crate) min_bucket: f64,
    pub(crate) max_bucket: f64,
    pub(crate) max_diff: f64,
}

/// The relative difference below which two counts are treated as equal. Such differences come from rounding
/// errors in float sums.
const SMALL_DELTA_TOLERANCE: f64 = 1e-12;

/// Sorts the buckets by upper bound, and returns whether there is a `+Inf` bucket.
fn sort_buckets(buckets: &mut [ClassicBucket]) -> bool {
    buckets.sort_by(|a, b| a.upper.partial_cmp(&b.upper).unwrap_or(std::cmp::Ordering::Equal));
    buckets.last().is_some_and(|bucket| bucket.upper == f64::INFINITY)
}

/// Merges adjacent buckets that have the same upper bound.
fn coalesce_buckets(buckets: &mut Vec<ClassicBucket>) {
    buckets.dedup_by(|bucket, previous| {
        let same = bucket.upper == previous.upper;
        if same {
            previous.count += bucket.count;
        }
        same
    });
}

fn make_monotonic(buckets: &mut [ClassicBucket]) -> Option<MonotonicityFix> {
    let mut fix: Option<MonotonicityFix> = None;
    let mut previous = buckets[0].count;
    for bucket in &mut buckets[1..] {
        let count = bucket.count;
        if count == previous {
            continue;
        }
        if almost_equal(previous, count, SMALL_DELTA_TOLERANCE) {
            bucket.count = previous;
            continue;
        }
        if count < previous {
            bucket.count = previous;
            let current = fix.unwrap_or(MonotonicityFix {
                min_bucket: f64::INFINITY,
                max_bucket: f64::NEG_INFINITY,
                max_diff: 0.0,
            });
            fix = Some(MonotonicityFix {
                min_bucket: current.min_bucket.min(bucket.upper),
                max_bucket: current.max_bucket.max(bucket.upper),
                max_diff: current.max_diff.max(previous - count),
            });
            continue;
        }
        previous = count;
    }
    fix
}

/// Returns the `q`-quantile of a classic histogram, interpolated linearly within a bucket, and any
/// corrections that were needed to make its counts monotonic.
pub(crate) fn bucket_quantile(q: f64, buckets: &mut Vec<ClassicBucket>) -> (f64, Option<MonotonicityFix>) {
    if q.is_nan() {
        return (f64::NAN, None);
    }
    if q < 0.0 {
        return (f64::NEG_INFINITY, None);
    }
    if q > 1.0 {
        return (f64::INFINITY, None);
    }
    if !sort_buckets(buckets) {
        return (f64::NAN, None);
    }
    coalesce_buckets(buckets);
    let fix = make_monotonic(buckets);
    (monotonic_quantile(q, buckets), fix)
}

fn monotonic_quantile(q: f64, buckets: &[ClassicBucket]) -> f64 {
    let last = buckets.len() - 1;
    let observations = buckets[last].count;
    if buckets.len() < 2 || observations == 0.0 {
        return f64::NAN;
    }
    let mut rank = q * observations;
    // The binary search treats a NaN count as below the rank.
    let index = find_rank_bucket(&buckets[..last], rank);
    if index == last {
        return buckets[last - 1].upper;
    }
    if index == 0 && buckets[0].upper <= 0.0 {
        return buckets[0].upper;
    }
    let mut start = 0.0;
    let mut count = buckets[index].count;
    if index > 0 {
        start = buckets[index - 1].upper;
        count -= buckets[index - 1].count;
        rank -= buckets[index - 1].count;
    }
    start + (buckets[index].upper - start) * (rank / count)
}

fn find_rank_bucket(buckets: &[ClassicBucket], rank: f64) -> usize {
    let reaches = |bucket: &ClassicBucket| bucket.count >= rank;
    buckets.partition_point(|bucket| !reaches(bucket))
}

/// Returns the fraction of a classic histogram's observations between `lower` and `upper`.
pub(crate) fn bucket_fraction(lower: f64, upper: f64, buckets: &mut Vec<ClassicBucket>) -> f64 {
    if !sort_buckets(buckets) {
        return f64::NAN;
    }
    coalesce_buckets(buckets);
    let count = buckets[buckets.len() - 1].count;
    if count == 0.0 || lower.is_nan() || upper.is_nan() {
        return f64::NAN;
    }
    if lower >= upper {
        return 0.0;
    }
    let rank_at = |value: f64| {
        let mut rank = 0.0;
        let mut lower_bound = if buckets[0].upper <= 0.0 { f64::NEG_INFINITY } else { 0.0 };
        for bucket in buckets.iter() {
            if lower_bound >= value {
                return rank;
            }
            if bucket.upper > value {
                if lower_bound == f64::NEG_INFINITY {
                    return f64::min(bucket.count, count);
                }
                let fraction = (value - lower_bound) / (bucket.upper - lower_bound);
                return f64::min(rank + (bucket.count - rank) * fraction, count);
            }
            rank = bucket.count;
            lower_bound = bucket.upper;
        }
        count
    };
    (rank_at(upper) - rank_at(lower)) / count
}

#[cfg(test)]
mod tests {
    use super::*;

    fn buckets(pairs: &[(f64, f64)]) -> Vec<ClassicBucket> {
        pairs.iter().map(|(upper, count)| ClassicBucket { upper: *upper, count: *count }).collect()
    }

    #[test]
    fn interpolates_quantile_within_bucket() {
        let mut classic = buckets(&[(f64::INFINITY, 4.0), (1.0, 2.0), (2.0, 4.0)]);
        assert_eq!(bucket_quantile(0.75, &mut classic), (1.5, None));
        assert!(bucket_quantile(0.5, &mut buckets(&[(1.0, 2.0)])).0.is_nan());
    }

    #[test]
    fn fixes_non_monotonic_counts() {
        let mut classic = buckets(&[(1.0, 10.0), (2.0, 8.0), (f64::INFINITY, 20.0)]);
        let (_, fix) = bucket_quantile(0.9, &mut classic);
        assert_eq!(fix, Some(MonotonicityFix { min_bucket: 2.0, max_bucket: 2.0, max_diff: 2.0 }));
        assert_eq!(classic[1].count, 10.0);
    }

    #[test]
    fn computes_fraction_of_total_count() {
        let classic = [(1.0, 2.0), (2.0, 4.0), (f64::INFINITY, 8.0)];
        assert_eq!(bucket_fraction(1.0, 2.0, &mut buckets(&classic)), 0.25);
        assert_eq!(bucket_fraction(f64::NEG_INFINITY, f64::INFINITY, &mut buckets(&classic)), 1.0);
    }
}
