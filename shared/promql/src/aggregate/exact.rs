//! Exact floating-point summation.
//!
//! A sum is stored as an expansion, a list of nonoverlapping floats (Shewchuk 1997), and is rounded only once
//! at the end. The result is therefore bit-identical for any distribution of series over shards and nodes,
//! and for any merge order.

use smallvec::SmallVec;
use tricord_model::codec::{CodecError, Reader, Writer};

use super::big::BigSum;

/// Terms of at least this magnitude (`2^900`) are scaled down and summed separately, so that no partial sum
/// overflows.
const HUGE: f64 = f64::from_bits((1023 + 900) << 52);
/// Huge terms are scaled by `2^-HUGE_SHIFT`.
pub(super) const HUGE_SHIFT: i32 = 200;
const SCALE_DOWN: f64 = f64::from_bits((1023 - 200) << 52);

/// An upper bound (`2^1010`) that no part of a valid sum reaches. Used to validate decoded sums.
const LARGEST_PART: f64 = f64::from_bits((1023 + 1010) << 52);

const NAN: u8 = 1;
const POSITIVE_INFINITY: u8 = 2;
const NEGATIVE_INFINITY: u8 = 4;
/// A negative zero was added.
const NEGATIVE_ZERO: u8 = 8;
/// A finite value other than negative zero was added.
const OTHER: u8 = 16;

/// An exact sum of floats.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ExactSum {
    /// The nonoverlapping parts of the sum, in order of increasing magnitude.
    parts: SmallVec<[f64; 2]>,
    /// A second expansion for huge terms, which are scaled by `2^-HUGE_SHIFT`.
    #[expect(clippy::box_collection, reason = "there is a sum per step, and nearly none has huge summands")]
    huge: Option<Box<Vec<f64>>>,
    flags: u8,
}

/// Returns the rounded sum `a + b` and its rounding error.
#[inline]
pub(super) fn two_sum(a: f64, b: f64) -> (f64, f64) {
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
trait Expansion {
    fn parts(&mut self) -> &mut [f64];
    fn replace_tail(&mut self, kept: usize, last: f64);
}

impl Expansion for SmallVec<[f64; 2]> {
    #[inline]
    fn parts(&mut self) -> &mut [f64] {
        self
    }

    #[inline]
    fn replace_tail(&mut self, kept: usize, last: f64) {
        self.truncate(kept);
        if last != 0.0 {
            self.push(last);
        }
    }
}

impl Expansion for Vec<f64> {
    #[inline]
    fn parts(&mut self) -> &mut [f64] {
        self
    }

    #[inline]
    fn replace_tail(&mut self, kept: usize, last: f64) {
        self.truncate(kept);
        if last != 0.0 {
            self.push(last);
        }
    }
}

#[inline]
fn grow(expansion: &mut impl Expansion, mut value: f64) {
    let parts = expansion.parts();
    let mut kept = 0;
    for i in 0..parts.len() {
        let (sum, error) = two_sum(value, parts[i]);
        if error != 0.0 {
            parts[kept] = error;
            kept += 1;
        }
        value = sum;
    }
    expansion.replace_tail(kept, value);
}

/// Rounds an expansion to the nearest float, with ties to even.
fn round(parts: &[f64]) -> f64 {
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
                let moved = sum + twice;
                if moved - sum == twice {
                    sum = moved;
                }
            }
            break;
        }
    }
    sum
}

impl ExactSum {
    /// The flags of a sum that contains only ordinary values. See [`ExactSum::is_ordinary`].
    pub(super) const ORDINARY: u8 = OTHER;

    /// Returns whether `value` needs no special handling: it is finite, far from overflow, and not negative
    /// zero.
    #[inline]
    pub(super) fn is_ordinary(value: f64) -> bool {
        (value.abs() < HUGE) & (value.to_bits() != 1 << 63)
    }

    /// Returns whether `value` is within the valid range for a part of a sum.
    #[inline]
    pub(super) fn is_part(value: f64) -> bool {
        value.abs() < LARGEST_PART
    }

    /// Creates the sum of `parts`, with its flags set to `initial_flags`.
    pub(super) fn of_parts<const N: usize>(kinds: u8, parts: [f64; N]) -> Self {
        let mut sum = Self { flags: kinds, ..Self::default() };
        parts.into_iter().filter(|part| *part != 0.0).for_each(|part| grow(&mut sum.parts, part));
        sum
    }

    /// Adds a float.
    #[inline]
    pub fn add(&mut self, value: f64) {
        if !value.is_finite() {
            self.flags |= if value.is_nan() {
                NAN
            } else if value > 0.0 {
                POSITIVE_INFINITY
            } else {
                NEGATIVE_INFINITY
            };
            return;
        }
        self.flags |= if value == 0.0 && value.is_sign_negative() { NEGATIVE_ZERO } else { OTHER };
        if value.abs() >= HUGE {
            grow(self.huge.get_or_insert_default().as_mut(), value * SCALE_DOWN);
        } else {
            self.add_part(value);
        }
    }

    /// Adds a float that the caller knows to be far from overflow.
    #[inline]
    pub(super) fn add_part(&mut self, value: f64) {
        self.flags |= OTHER * u8::from(value != 0.0);
        grow(&mut self.parts, value);
    }

    #[inline]
    pub(super) fn parts(&self) -> &[f64] {
        &self.parts
    }

    /// Adds another sum.
    pub fn merge(&mut self, other: &Self) {
        self.flags |= other.flags;
        other.parts.iter().for_each(|part| grow(&mut self.parts, *part));
        if let Some(huge) = &other.huge {
            let own = self.huge.get_or_insert_default();
            huge.iter().for_each(|part| grow(own.as_mut(), *part));
        }
    }

    /// Returns whether no value has been added.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.flags == 0
    }

    /// Returns whether NaN or an infinity has been added.
    pub(super) fn is_special(&self) -> bool {
        self.flags & (NAN | POSITIVE_INFINITY | NEGATIVE_INFINITY) != 0
    }

    fn special(&self) -> Option<f64> {
        match self.flags & (NAN | POSITIVE_INFINITY | NEGATIVE_INFINITY) {
            0 => None,
            POSITIVE_INFINITY => Some(f64::INFINITY),
            NEGATIVE_INFINITY => Some(f64::NEG_INFINITY),
            _ => Some(f64::NAN),
        }
    }

    /// Returns the sum, rounded to the nearest float.
    #[must_use]
    pub fn value(&self) -> f64 {
        if let Some(special) = self.special() {
            return special;
        }
        let value = match &self.huge {
            None => round(&self.parts),
            Some(huge) => BigSum::of(&self.parts, huge).to_float(0),
        };
        // As in IEEE 754, the sum is negative zero only if every term was negative zero.
        if value == 0.0 { if self.flags == NEGATIVE_ZERO { -0.0 } else { 0.0 } } else { value }
    }

    /// Returns the sum divided by `count`. The result is correct even if the sum itself overflows an `f64`.
    #[must_use]
    pub fn mean(&self, count: u64) -> f64 {
        let value = self.value();
        if value.is_finite() || self.is_special() {
            return value / count as f64;
        }
        let huge = self.huge.as_ref().map_or(&[][..], |huge| huge.as_slice());
        let scaled = BigSum::of(&self.parts, huge).to_float(-64);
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
        let head = input.u8()?;
        let mut sum = Self { flags: head & 0x7f, ..Self::default() };
        let part = |input: &mut Reader<'_>| match input.f64()? {
            part if Self::is_part(part) => Ok(part),
            _ => Err(CodecError::Invalid("part of a sum is out of range")),
        };
        for _ in 0..input.count(8)? {
            sum.parts.push(part(input)?);
        }
        if head & 0x80 != 0 {
            let huge = sum.huge.get_or_insert_default();
            for _ in 0..input.count(8)? {
                huge.push(part(input)?);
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
    fn cancellation_is_exact() {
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
    fn halves_are_rounded_by_what_follows() {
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
        fn any_order_and_split_give_the_same_bits(
            values in prop::collection::vec(any_float(), 1..40),
            seed in prop::collection::vec(0usize..5, 40),
        ) {
            let whole = sum(&values);
            let mut shards = vec![ExactSum::default(); 5];
            for (value, shard) in values.iter().zip(&seed).rev() {
                shards[*shard].add(*value);
            }
            let mut merged = ExactSum::default();
            for shard in shards.iter().rev() {
                let mut bytes = Vec::new();
                shard.encode(&mut Writer::new(&mut bytes));
                merged.merge(&ExactSum::decode(&mut Reader::new(&bytes)).unwrap());
            }
            prop_assert_eq!(whole.value().to_bits(), merged.value().to_bits());
            prop_assert_eq!(whole.mean(7).to_bits(), merged.mean(7).to_bits());
        }

        #[test]
        fn the_big_sum_agrees_with_the_expansion(values in prop::collection::vec(-1e200f64..1e200, 1..20)) {
            let sum = sum(&values);
            prop_assert_eq!(sum.value().to_bits(), BigSum::of(&sum.parts, &[]).to_float(0).to_bits());
        }
    }
}
