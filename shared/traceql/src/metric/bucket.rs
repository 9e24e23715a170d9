//! The buckets of histograms and quantiles.

use tricord_model::duration_buckets::{bucket_index, midpoint_ns};

use crate::value::Value;

/// The number of precise buckets in one power-of-two bucket.
const PRECISE_PER_DOUBLING: u32 = 16;
/// Added to the index of a precise bucket. The numbers below it are exponents.
const PRECISE_OFFSET: u32 = 64;

/// A range of values. Its number is the last element of a series key.
///
/// Tempo members of a federation ignore the hint `precise`, so a merged result can have both
/// power-of-two and precise buckets. Their numbers are therefore disjoint:
///
/// | Number | Values |
/// |---|---|
/// | 0 | Below 2, with the hint `zero_bucket` |
/// | 1 to 63 | Up to 2 to the power of the number |
/// | From 64 | Those whose [`bucket_index`] is the number minus 64 |
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Bucket(pub(super) u32);

impl Bucket {
    /// The bucket of the values that have no other bucket.
    pub const ZERO: Self = Self(0);
    /// All bucket numbers are below this limit.
    pub(super) const COUNT: usize = 1104;

    /// Returns the bucket that contains `value`, or `None` for values below 2 and for non-integers.
    #[inline]
    #[must_use]
    pub fn from_value(value: &Value<'_>, is_precise: bool) -> Option<Self> {
        let integer = match value {
            Value::Int(integer) | Value::Duration(integer) if *integer >= 2 => integer.unsigned_abs(),
            _ => return None,
        };
        if is_precise {
            return Some(Self(PRECISE_OFFSET + u32::from(bucket_index(integer))));
        }
        Some(Self((integer - 1).ilog2() + 1))
    }

    /// Returns the bucket at the end of the series key of a histogram or quantile.
    #[must_use]
    pub fn from_key(key: &[Value<'_>]) -> Option<Self> {
        match key.last()? {
            Value::Int(number) => u32::try_from(*number).ok().map(Self),
            _ => None,
        }
    }

    /// Returns the last element of the bucket's series key.
    #[must_use]
    pub fn to_key(self) -> Value<'static> {
        Value::Int(i64::from(self.0))
    }

    /// Returns whether the bucket comes from the hint `precise`.
    #[must_use]
    pub fn is_precise(self) -> bool {
        self.0 >= PRECISE_OFFSET
    }

    /// Returns the power-of-two bucket that contains this bucket.
    #[must_use]
    pub fn to_power_of_two(self) -> Self {
        self.0.checked_sub(PRECISE_OFFSET).map_or(self, |index| Self(index.div_ceil(PRECISE_PER_DOUBLING)))
    }

    /// Returns the inclusive upper bound.
    #[must_use]
    pub fn upper_bound(self) -> f64 {
        match self.0.checked_sub(PRECISE_OFFSET) {
            Some(index) => (f64::from(index) / f64::from(PRECISE_PER_DOUBLING)).exp2(),
            None => 2f64.powi(self.0 as i32),
        }
    }

    /// Estimates the value that is greater than or equal to `fraction` of the bucket's values.
    fn estimate(self, fraction: f64) -> f64 {
        match self.0.checked_sub(PRECISE_OFFSET) {
            Some(index) => midpoint_ns(index as u16),
            None => (f64::from(self.0) - 1.0 + fraction).exp2(),
        }
    }
}

/// Estimates a quantile from the counts of distinct buckets in ascending order, or returns `None` if all counts
/// are 0. A precise bucket gives its geometric midpoint. In a power-of-two bucket, the estimate is interpolated
/// linearly between the exponents of the bounds, as in Tempo.
pub fn estimate_quantile(quantile: f64, counts: impl Iterator<Item = (Bucket, u64)> + Clone) -> Option<f64> {
    let total = counts.clone().map(|(_, count)| count).fold(0, u64::saturating_add);
    let mut rank = ((quantile * total as f64).ceil() as u64).max(1);
    for (bucket, count) in counts {
        if rank <= count {
            return Some(bucket.estimate(rank as f64 / count as f64));
        }
        rank -= count;
    }
    None
}
