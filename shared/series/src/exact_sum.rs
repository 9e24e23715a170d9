//! Exact floating-point summation.
//!
//! A sum is stored as an expansion, a list of nonoverlapping floats (Shewchuk 1997), and is rounded only once
//! at the end. The result is therefore bit-identical for any distribution of series over shards and nodes,
//! and for any merge order.

mod fixed_point;

use smallvec::SmallVec;
use tricord_model::codec::{CodecError, Reader, Writer};

use self::fixed_point::FixedPointSum;

/// Terms of at least this magnitude (`2^900`) are scaled down and summed separately, so that no partial sum
/// overflows.
const HUGE_THRESHOLD: f64 = f64::from_bits((1023 + 900) << 52);
/// Huge terms are scaled by `2^-HUGE_SHIFT`.
const HUGE_SHIFT: i32 = 200;
const HUGE_SCALE_FACTOR: f64 = f64::from_bits((1023 - 200) << 52);

/// An upper bound (`2^1010`) that no part of a valid sum reaches. Used to validate decoded sums.
const MAX_PART_MAGNITUDE: f64 = f64::from_bits((1023 + 1010) << 52);

const FLAG_NAN: u8 = 1;
const FLAG_POSITIVE_INFINITY: u8 = 2;
const FLAG_NEGATIVE_INFINITY: u8 = 4;
/// A negative zero was added.
const FLAG_NEGATIVE_ZERO: u8 = 8;
/// A finite value other than negative zero was added.
const FLAG_FINITE: u8 = 16;

/// An exact sum of floats.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExactSum {
    /// The nonoverlapping parts of the sum, in order of increasing magnitude.
    parts: SmallVec<[f64; 2]>,
    /// A second expansion for huge terms, which are scaled by `2^-HUGE_SHIFT`.
    #[expect(clippy::box_collection, reason = "one sum is stored per step, and huge terms are rare")]
    huge: Option<Box<Vec<f64>>>,
    flags: u8,
}

/// Returns the rounded sum `a + b` and its rounding error.
#[inline]
pub fn two_sum(a: f64, b: f64) -> (f64, f64) {
    let sum = a + b;
    let b_part = sum - a;
    let a_part = sum - b_part;
    (sum, (a - a_part) + (b - b_part))
}

/// Returns the rounded product `a * b` and its rounding error.
#[inline]
pub(super) fn two_product(a: f64, b: f64) -> (f64, f64) {
    let product = a * b;
    (product, a.mul_add(b, -product))
}

/// Storage for the parts of an expansion.
trait FloatExpansion {
    fn parts(&mut self) -> &mut [f64];
    fn replace_tail(&mut self, len: usize, last: f64);
}

impl FloatExpansion for SmallVec<[f64; 2]> {
    #[inline]
    fn parts(&mut self) -> &mut [f64] {
        self
    }

    #[inline]
    fn replace_tail(&mut self, len: usize, last: f64) {
        self.truncate(len);
        if last != 0.0 {
            self.push(last);
        }
    }
}

impl FloatExpansion for Vec<f64> {
    #[inline]
    fn parts(&mut self) -> &mut [f64] {
        self
    }

    #[inline]
    fn replace_tail(&mut self, len: usize, last: f64) {
        self.truncate(len);
        if last != 0.0 {
            self.push(last);
        }
    }
}

#[inline]
fn grow_expansion(expansion: &mut impl FloatExpansion, mut value: f64) {
    let parts = expansion.parts();
    let mut len = 0;
    for i in 0..parts.len() {
        let (sum, error) = two_sum(value, parts[i]);
        if error != 0.0 {
            parts[len] = error;
            len += 1;
        }
        value = sum;
    }
    expansion.replace_tail(len, value);
}

/// Rounds an expansion to the nearest float, with ties to even.
fn round_expansion(parts: &[f64]) -> f64 {
    let Some((last, rest)) = parts.split_last() else { return 0.0 };
    let mut sum = *last;
    let mut rest = rest.iter().rev();
    while let Some(part) = rest.next() {
        let (rounded, error) = two_sum(sum, *part);
        sum = rounded;
        if error != 0.0 {
            // If the error is exactly half an ulp, the sign of the next smaller part breaks the tie.
            if rest.next().is_some_and(|next| (*next < 0.0) == (error < 0.0)) {
                let twice = error * 2.0;
                let adjusted = sum + twice;
                if adjusted - sum == twice {
                    sum = adjusted;
                }
            }
            break;
        }
    }
    sum
}

impl ExactSum {
    /// The flags of a sum that contains only ordinary values. See [`ExactSum::is_ordinary`].
    pub const ORDINARY_FLAGS: u8 = FLAG_FINITE;

    /// Returns whether `value` needs no special handling: it is finite, far from overflow, and not negative
    /// zero.
    #[inline]
    pub fn is_ordinary(value: f64) -> bool {
        (value.abs() < HUGE_THRESHOLD) & (value.to_bits() != 1 << 63)
    }

    /// Returns whether `value` is within the valid range for a part of a sum.
    #[inline]
    pub fn is_valid_part(value: f64) -> bool {
        value.abs() < MAX_PART_MAGNITUDE
    }

    /// Creates the sum of `parts`, with its flags set to `initial_flags`.
    pub fn from_parts<const N: usize>(initial_flags: u8, parts: [f64; N]) -> Self {
        let mut sum = Self { flags: initial_flags, ..Self::default() };
        parts.into_iter().filter(|part| *part != 0.0).for_each(|part| grow_expansion(&mut sum.parts, part));
        sum
    }

    /// Adds a float.
    #[inline]
    pub fn add(&mut self, value: f64) {
        if !value.is_finite() {
            self.flags |= if value.is_nan() {
                FLAG_NAN
            } else if value > 0.0 {
                FLAG_POSITIVE_INFINITY
            } else {
                FLAG_NEGATIVE_INFINITY
            };
            return;
        }
        self.flags |= if value == 0.0 && value.is_sign_negative() { FLAG_NEGATIVE_ZERO } else { FLAG_FINITE };
        if value.abs() >= HUGE_THRESHOLD {
            grow_expansion(self.huge.get_or_insert_default().as_mut(), value * HUGE_SCALE_FACTOR);
        } else {
            self.add_part(value);
        }
    }

    /// Adds a float that the caller knows to be far from overflow.
    #[inline]
    pub fn add_part(&mut self, value: f64) {
        self.flags |= FLAG_FINITE * u8::from(value != 0.0);
        grow_expansion(&mut self.parts, value);
    }

    #[inline]
    pub(super) fn parts(&self) -> &[f64] {
        &self.parts
    }

    /// Adds another sum.
    #[inline]
    pub fn merge(&mut self, other: &Self) {
        self.flags |= other.flags;
        other.parts.iter().for_each(|part| grow_expansion(&mut self.parts, *part));
        if let Some(huge) = &other.huge {
            let huge_parts = self.huge.get_or_insert_default();
            huge.iter().for_each(|part| grow_expansion(huge_parts.as_mut(), *part));
        }
    }

    /// Returns whether no value has been added.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.flags == 0
    }

    /// Returns the number of bytes that the sum has allocated.
    #[inline]
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        let parts = if self.parts.spilled() { self.parts.capacity() } else { 0 };
        (parts + self.huge.as_ref().map_or(0, |huge| huge.capacity())) * size_of::<f64>()
    }

    /// Returns whether NaN or an infinity has been added.
    pub(super) fn has_non_finite(&self) -> bool {
        self.flags & (FLAG_NAN | FLAG_POSITIVE_INFINITY | FLAG_NEGATIVE_INFINITY) != 0
    }

    fn non_finite_value(&self) -> Option<f64> {
        match self.flags & (FLAG_NAN | FLAG_POSITIVE_INFINITY | FLAG_NEGATIVE_INFINITY) {
            0 => None,
            FLAG_POSITIVE_INFINITY => Some(f64::INFINITY),
            FLAG_NEGATIVE_INFINITY => Some(f64::NEG_INFINITY),
            _ => Some(f64::NAN),
        }
    }

    /// Returns the sum, rounded to the nearest float.
    #[must_use]
    #[inline]
    pub fn value(&self) -> f64 {
        if let Some(non_finite) = self.non_finite_value() {
            return non_finite;
        }
        let value = match &self.huge {
            None => round_expansion(&self.parts),
            Some(huge) => FixedPointSum::from_parts(&self.parts, huge).to_float(0),
        };
        // As in IEEE 754, the sum is negative zero only if every term was negative zero.
        if value == 0.0 { if self.flags == FLAG_NEGATIVE_ZERO { -0.0 } else { 0.0 } } else { value }
    }

    /// Returns the sum divided by `count`. The result is correct even if the sum itself overflows an `f64`.
    #[must_use]
    pub fn mean(&self, count: u64) -> f64 {
        let value = self.value();
        if value.is_finite() || self.has_non_finite() {
            return value / count as f64;
        }
        let huge = self.huge.as_ref().map_or(&[][..], |huge| huge.as_slice());
        let scaled = FixedPointSum::from_parts(&self.parts, huge).to_float(-64);
        scaled / count as f64 * 2f64.powi(64)
    }

    /// Appends the encoded sum to `out`.
    pub fn encode(&self, out: &mut Writer<'_>) {
        out.u8(self.flags | (u8::from(self.huge.is_some()) << 7));
        out.u64(self.parts.len() as u64);
        self.parts.iter().for_each(|part| out.f64(*part));
        if let Some(huge) = &self.huge {
            out.u64(huge.len() as u64);
            huge.iter().for_each(|part| out.f64(*part));
        }
    }

    /// Decodes a sum that was written by [`ExactSum::encode`].
    ///
    /// # Errors
    /// [`CodecError`] if the input is truncated or invalid.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let header = input.u8()?;
        let mut sum = Self { flags: header & 0x7f, ..Self::default() };
        let read_part = |input: &mut Reader<'_>| match input.f64()? {
            part if Self::is_valid_part(part) => Ok(part),
            _ => Err(CodecError::Invalid("exact sum has a component that is out of range")),
        };
        for _ in 0..input.count(8)? {
            sum.parts.push(read_part(input)?);
        }
        if header & 0x80 != 0 {
            let huge = sum.huge.get_or_insert_default();
            for _ in 0..input.count(8)? {
                huge.push(read_part(input)?);
            }
        }
        Ok(sum)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sum(values: &[f64]) -> ExactSum {
        let mut sum = ExactSum::default();
        values.iter().for_each(|value| sum.add(*value));
        sum
    }

    #[test]
    fn handles_cancellation_overflow_and_special_values() {
        assert_eq!(sum(&[1e100, 1.0, -1e100]).value(), 1.0);
        assert_eq!(sum(&[0.1; 10]).value(), 1.0);
        assert_eq!(sum(&[1e308, 1e308, -1e308, 3.0, -1e308]).value(), 3.0);
        assert_eq!(sum(&[f64::MAX, f64::MAX]).value(), f64::INFINITY);
        assert_eq!(sum(&[f64::MAX, f64::MAX]).mean(2), f64::MAX);
        assert_eq!(sum(&[-0.0, -0.0]).value().to_bits(), (-0.0f64).to_bits());
        assert_eq!(sum(&[-0.0, 0.0]).value().to_bits(), 0);
        assert!(sum(&[f64::INFINITY, f64::NEG_INFINITY]).value().is_nan());
        assert_eq!(sum(&[f64::INFINITY, 1.0]).value(), f64::INFINITY);
    }

    #[test]
    fn smaller_terms_break_rounding_ties() {
        let ulp = f64::EPSILON;
        assert_eq!(sum(&[1.0, ulp / 2.0]).value(), 1.0);
        assert_eq!(sum(&[1.0, ulp / 2.0, 1e-300]).value(), 1.0 + ulp);
        assert_eq!(sum(&[1.0 + ulp, ulp / 2.0, -1e-300]).value(), 1.0 + ulp);
    }

    /// Generates finite floats of any magnitude and sign, including edge cases.
    fn any_float() -> impl Strategy<Value = f64> {
        prop_oneof![
            6 => any::<f64>().prop_filter("finite", |value| value.is_finite()),
            6 => -1e6..1e6,
            1 => Just(f64::MAX),
            1 => Just(-f64::MAX),
            1 => Just(f64::MIN_POSITIVE / 8.0),
            1 => Just(-0.0),
        ]
    }

    proptest! {
        #[test]
        fn sum_is_independent_of_order_and_sharding(
            values in prop::collection::vec(any_float(), 1..40),
            shard_indexes in prop::collection::vec(0usize..5, 40),
        ) {
            let unsharded = sum(&values);
            let mut shards = vec![ExactSum::default(); 5];
            for (value, shard) in values.iter().zip(&shard_indexes).rev() {
                shards[*shard].add(*value);
            }
            let mut merged = ExactSum::default();
            for shard in shards.iter().rev() {
                let mut bytes = Vec::new();
                shard.encode(&mut Writer::new(&mut bytes));
                merged.merge(&ExactSum::decode(&mut Reader::new(&bytes)).unwrap());
            }
            prop_assert_eq!(unsharded.value().to_bits(), merged.value().to_bits());
            prop_assert_eq!(unsharded.mean(7).to_bits(), merged.mean(7).to_bits());
        }

        #[test]
        fn fixed_point_sum_matches_expansion(values in prop::collection::vec(-1e200f64..1e200, 1..20)) {
            let sum = sum(&values);
            prop_assert_eq!(sum.value().to_bits(), FixedPointSum::from_parts(&sum.parts, &[]).to_float(0).to_bits());
        }
    }
}
