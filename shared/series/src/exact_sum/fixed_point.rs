//! A fixed-point accumulator that can hold any sum of floats. This is the slow path for sums that could
//! overflow an `f64`.

use super::HUGE_SHIFT;

/// The exponent of bit 0. `2^-1074` is the smallest positive `f64`.
const MIN_EXPONENT: i32 = -1074;
/// The number of 64-bit limbs. Covers magnitudes above `2^1200`, far more than any sum of floats can reach.
const LIMB_COUNT: usize = (1074 + 1200 + HUGE_SHIFT as usize).div_ceil(64) + 1;

/// An exact fixed-point sum. Positive and negative terms are accumulated separately, as unsigned magnitudes.
pub(super) struct FixedPointSum {
    positive: [u64; LIMB_COUNT],
    negative: [u64; LIMB_COUNT],
}

impl FixedPointSum {
    /// Sums `parts` and `huge`. The values in `huge` have been scaled by `2^-HUGE_SHIFT`.
    pub(super) fn from_parts(parts: &[f64], huge: &[f64]) -> Self {
        let mut sum = Self { positive: [0; LIMB_COUNT], negative: [0; LIMB_COUNT] };
        parts.iter().for_each(|part| sum.add(*part, 0));
        huge.iter().for_each(|part| sum.add(*part, HUGE_SHIFT));
        sum
    }

    /// Adds `value * 2^shift`. `value` must be finite.
    fn add(&mut self, value: f64, shift: i32) {
        let bits = value.to_bits();
        let biased = ((bits >> 52) & 0x7ff) as i32;
        let fraction = bits & ((1 << 52) - 1);
        let (mantissa, exponent) =
            if biased == 0 { (fraction, -1074) } else { (fraction | 1 << 52, biased - 1075) };
        let bit_index = (exponent + shift - MIN_EXPONENT).max(0) as usize;
        let limbs = if value < 0.0 { &mut self.negative } else { &mut self.positive };
        let wide = u128::from(mantissa) << (bit_index % 64);
        let mut carry = add_limb(limbs, bit_index / 64, wide as u64, false);
        carry = add_limb(limbs, bit_index / 64 + 1, (wide >> 64) as u64, carry);
        let mut limb_index = bit_index / 64 + 2;
        while carry {
            carry = add_limb(limbs, limb_index, 0, true);
            limb_index += 1;
        }
    }

    /// Returns the sum times `2^shift`, rounded to the nearest float with ties to even.
    pub(super) fn to_float(&self, shift: i32) -> f64 {
        let is_negative = self.negative.iter().rev().gt(self.positive.iter().rev());
        let (larger, smaller) =
            if is_negative { (&self.negative, &self.positive) } else { (&self.positive, &self.negative) };
        let mut limbs = *larger;
        let mut borrow = false;
        for (limb, subtrahend) in limbs.iter_mut().zip(smaller) {
            let (first, borrow_1) = limb.overflowing_sub(*subtrahend);
            let (second, borrow_2) = first.overflowing_sub(u64::from(borrow));
            *limb = second;
            borrow = borrow_1 || borrow_2;
        }
        let magnitude = round_magnitude(&limbs, shift);
        if is_negative { -magnitude } else { magnitude }
    }
}

fn add_limb(limbs: &mut [u64; LIMB_COUNT], index: usize, value: u64, carry: bool) -> bool {
    let Some(limb) = limbs.get_mut(index) else { return false };
    let (first, carry_1) = limb.overflowing_add(value);
    let (second, carry_2) = first.overflowing_add(u64::from(carry));
    *limb = second;
    carry_1 || carry_2
}

fn is_bit_set(limbs: &[u64; LIMB_COUNT], bit_index: usize) -> bool {
    limbs[bit_index / 64] >> (bit_index % 64) & 1 == 1
}

fn round_magnitude(limbs: &[u64; LIMB_COUNT], shift: i32) -> f64 {
    let Some(top_limb) = limbs.iter().rposition(|limb| *limb != 0) else { return 0.0 };
    let top = top_limb * 64 + 63 - limbs[top_limb].leading_zeros() as usize;
    let low = top.saturating_sub(52);
    let mut mantissa = 0u64;
    for bit_index in (low..=top).rev() {
        mantissa = mantissa << 1 | u64::from(is_bit_set(limbs, bit_index));
    }
    if low > 0 && is_bit_set(limbs, low - 1) {
        let sticky = (0..low - 1).any(|bit_index| is_bit_set(limbs, bit_index));
        mantissa += u64::from(sticky || mantissa & 1 == 1);
    }
    // Scale in two steps, because `2^exponent` may be out of range. The product is exact unless it overflows
    // to infinity.
    let exponent = low as i32 + MIN_EXPONENT + shift;
    let half = exponent / 2;
    mantissa as f64 * 2f64.powi(half) * 2f64.powi(exponent - half)
}
