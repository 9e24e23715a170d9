//! Exact per-step sums of many series, in a columnar layout.
//!
//! Each step has three cascaded accumulators, each of which receives the rounding error of the previous one.
//! The error of the third is usually zero; otherwise it goes to an [`ExactSum`] for that step. No precision
//! is lost, and the loop over the steps is branch-free.

use std::collections::BTreeMap;

use tricord_model::allocation;
use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_series::{ExactSum, two_sum};

use crate::value::is_absent;

/// An exact sum and a count for each step.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ColumnSums {
    /// The three accumulators. The exact sum at a step is `high + middle + low` plus its entry in
    /// `residuals`. `middle` and `low` are empty until they are needed.
    high: Vec<f64>,
    middle: Vec<f64>,
    low: Vec<f64>,
    /// The [`ExactSum`] flags for the values in the accumulators.
    flags: Vec<u8>,
    /// The number of floats and histograms added at each step.
    pub(crate) counts: Vec<u64>,
    /// Special values and rounding errors that the accumulators cannot hold, by step.
    residuals: BTreeMap<u32, ExactSum>,
}

/// The number of steps processed per chunk, so that their rounding errors fit in a stack buffer.
const CHUNK_STEPS: usize = 64;
/// Smaller counts are encoded as one byte, so they can be converted in bulk.
const MIN_TWO_BYTE_VARINT: u64 = 128;

impl ColumnSums {
    /// The size of the state of one step.
    pub(crate) const STEP_BYTES: usize = 3 * size_of::<f64>() + size_of::<u8>() + size_of::<u64>();

    pub(crate) fn new(steps: usize) -> Self {
        allocation::charge(steps * Self::STEP_BYTES);
        Self {
            high: vec![0.0; steps],
            middle: Vec::new(),
            low: Vec::new(),
            flags: vec![0; steps],
            counts: vec![0; steps],
            residuals: BTreeMap::new(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.counts.len()
    }

    /// Adds a series that has one float or [`crate::value::ABSENT`] per step.
    pub(crate) fn add_column(&mut self, floats: &[f64]) {
        let is_ordinary = |value: f64| ExactSum::is_ordinary(value) | is_absent(value);
        if !floats.iter().fold(true, |all, value| all & is_ordinary(*value)) || floats.len() != self.len() {
            for (step, value) in floats.iter().enumerate().filter(|(_, value)| !is_absent(**value)) {
                self.add(step, *value);
            }
            return;
        }
        self.add_ordinary(floats);
        for ((flags, count), value) in self.flags.iter_mut().zip(&mut self.counts).zip(floats) {
            let present = !is_absent(*value);
            *flags |= ExactSum::ORDINARY_FLAGS * u8::from(present);
            *count += u64::from(present);
        }
    }

    /// Adds a float at a step.
    pub(crate) fn add(&mut self, step: usize, value: f64) {
        self.counts[step] += 1;
        if ExactSum::is_ordinary(value) {
            self.flags[step] |= ExactSum::ORDINARY_FLAGS;
            let steps = self.len();
            let mut error = value;
            for sums in [&mut self.high, &mut self.middle, &mut self.low] {
                if error != 0.0 {
                    sums.resize(steps, 0.0);
                    (sums[step], error) = two_sum(sums[step], error);
                }
            }
            if error != 0.0 {
                self.residual_at(step).add(error);
            }
        } else {
            self.residual_at(step).add(value);
        }
    }

    fn residual_at(&mut self, step: usize) -> &mut ExactSum {
        self.residuals.entry(step as u32).or_default()
    }

    /// Adds one float per step to the accumulators. Each must be absent, an ordinary value, or a sum or
    /// rounding error of ordinary values.
    fn add_ordinary(&mut self, floats: &[f64]) {
        let steps = self.len();
        let mut errors = [0.0; CHUNK_STEPS];

        for (first, floats) in (0..).step_by(CHUNK_STEPS).zip(floats.chunks(CHUNK_STEPS)) {
            let errors = &mut errors[..floats.len()];
            for ((high, error), value) in self.high[first..].iter_mut().zip(&mut *errors).zip(floats) {
                (*high, *error) = two_sum(*high, if is_absent(*value) { 0.0 } else { *value });
            }

            // Sums of integers need one accumulator, and two are usually enough for values of similar magnitude.
            let has_error = |errors: &[f64]| errors.iter().fold(false, |any, error| any | (*error != 0.0));
            for sums in [&mut self.middle, &mut self.low] {
                if !has_error(errors) {
                    break;
                }
                sums.resize(steps, 0.0);
                for (sum, error) in sums[first..].iter_mut().zip(&mut *errors) {
                    (*sum, *error) = two_sum(*sum, *error);
                }
            }

            if !self.low.is_empty() {
                let nonzero = (first..).zip(errors).filter(|(_, error)| **error != 0.0);
                nonzero.for_each(|(step, error)| self.residual_at(step).add_part(*error));
            }
        }
    }

    /// Returns the low, middle and high accumulator at `step`.
    #[inline]
    fn parts(&self, step: usize) -> [f64; 3] {
        [&self.low, &self.middle, &self.high].map(|sums| sums.get(step).copied().unwrap_or(0.0))
    }

    /// Merges sums that were computed on the same grid.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.add_ordinary(&other.high);
        self.add_ordinary(&other.middle);
        self.add_ordinary(&other.low);
        self.flags.iter_mut().zip(&other.flags).for_each(|(target, source)| *target |= source);
        self.counts.iter_mut().zip(&other.counts).for_each(|(target, source)| *target += source);
        other.residuals.iter().for_each(|(step, sum)| self.residual_at(*step as usize).merge(sum));
    }

    /// Returns the exact sum of the floats at `step`.
    pub(crate) fn sum(&self, step: usize) -> ExactSum {
        let mut sum = ExactSum::from_parts(self.flags[step], self.parts(step));
        if let Some(residual) = self.residuals.get(&(step as u32)) {
            sum.merge(residual);
        }
        sum
    }

    /// Returns [`ColumnSums::sum`], rounded. The sum usually consists of only two floats, so a single
    /// addition rounds it correctly.
    #[inline]
    pub(crate) fn value(&self, step: usize) -> f64 {
        let [low, middle, high] = self.parts(step);
        let is_two_floats =
            low == 0.0 && self.residuals.is_empty() && self.flags[step] == ExactSum::ORDINARY_FLAGS;
        // Adding 0.0 turns a negative zero into a positive zero.
        if is_two_floats { high + middle + 0.0 } else { self.sum(step).value() }
    }

    /// Returns whether no float has been added at `step`.
    pub(crate) fn is_empty_at(&self, step: usize) -> bool {
        self.flags[step] == 0 && !self.residuals.contains_key(&(step as u32))
    }

    /// Appends the encoded sums to `out`.
    pub(crate) fn encode(&self, out: &mut Writer<'_>) {
        out.u64(self.len() as u64);
        if self.counts.iter().fold(0, |bits, count| bits | count) < MIN_TWO_BYTE_VARINT {
            out.raw(&Vec::from_iter(self.counts.iter().map(|count| *count as u8)));
        } else {
            self.counts.iter().for_each(|count| out.u64(*count));
        }
        out.raw(&self.flags);
        out.f64s(&self.high);
        // Omit the accumulators that were never needed. Sums of integers use only `high`.
        for sums in [&self.middle, &self.low] {
            let is_used = !sums.is_empty();
            out.u8(u8::from(is_used));
            if is_used {
                out.f64s(sums);
            }
        }
        out.u64(self.residuals.len() as u64);
        for (step, sum) in &self.residuals {
            out.u64(u64::from(*step));
            sum.encode(out);
        }
    }

    /// Decodes sums that were written by [`ColumnSums::encode`].
    ///
    /// # Errors
    /// [`CodecError`] if the input is truncated or invalid.
    pub(crate) fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let steps = input.count(10)?;
        let counts = if input.rest()[..steps].iter().fold(0, |bits, byte| bits | u64::from(*byte))
            < MIN_TWO_BYTE_VARINT
        {
            input.raw(steps)?.iter().map(|count| u64::from(*count)).collect()
        } else {
            (0..steps).map(|_| input.u64()).collect::<Result<_, _>>()?
        };
        let flags = input.raw(steps)?.to_vec();
        let high = decode_sums(input, steps)?;
        let decode_optional = |input: &mut Reader<'_>| match input.u8()? {
            0 => Ok(Vec::new()),
            _ => decode_sums(input, steps),
        };
        let (middle, low) = (decode_optional(input)?, decode_optional(input)?);
        let mut residuals = BTreeMap::new();
        for _ in 0..input.count(2)? {
            let step = input.u32()?;
            if step as usize >= steps {
                return Err(CodecError::Invalid("step index of a sum is out of range"));
            }
            residuals.insert(step, ExactSum::decode(input)?);
        }
        if flags.iter().any(|flags| *flags & !ExactSum::ORDINARY_FLAGS != 0) {
            return Err(CodecError::Invalid("sum has unknown flags"));
        }
        Ok(Self { high, middle, low, flags, counts, residuals })
    }
}

fn decode_sums(input: &mut Reader<'_>, steps: usize) -> Result<Vec<f64>, CodecError> {
    let sums = input.f64s(steps)?;
    if sums.iter().all(|sum| ExactSum::is_valid_part(*sum)) {
        Ok(sums)
    } else {
        Err(CodecError::Invalid("exact sum has a component that is out of range"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::value::ABSENT;

    fn any_float() -> impl Strategy<Value = f64> {
        prop_oneof![
            6 => any::<f64>(),
            12 => -1e6..1e6,
            6 => (-1000i32..1000).prop_map(f64::from),
            2 => Just(ABSENT),
            1 => Just(f64::MAX),
            1 => Just(-f64::MAX),
            1 => Just(f64::MIN_POSITIVE / 8.0),
            1 => Just(-0.0),
            1 => Just(f64::NEG_INFINITY),
        ]
    }

    fn bits(sum: &ExactSum, count: u64) -> (u64, u64) {
        let bits = |value: f64| if value.is_nan() { 1 } else { value.to_bits() };
        (bits(sum.value()), bits(sum.mean(count)))
    }

    proptest! {
        #[test]
        fn column_sums_match_exact_sums(
            series in prop::collection::vec((prop::collection::vec(any_float(), 70), 0usize..3), 1..12),
        ) {
            let mut expected = vec![ExactSum::default(); 70];
            let mut parts = vec![ColumnSums::new(70); 3];
            for (floats, part) in &series {
                parts[*part].add_column(floats);
                for (sum, value) in expected.iter_mut().zip(floats).filter(|(_, value)| !is_absent(**value)) {
                    sum.add(*value);
                }
            }
            let mut merged = ColumnSums::new(70);
            for part in parts.iter().rev() {
                let mut bytes = Vec::new();
                part.encode(&mut Writer::new(&mut bytes));
                let decoded = ColumnSums::decode(&mut Reader::new(&bytes)).unwrap();
                prop_assert_eq!(part, &decoded);
                merged.merge(&decoded);
            }
            for (step, sum) in expected.iter().enumerate() {
                prop_assert_eq!(merged.is_empty_at(step), sum.is_empty());
                prop_assert_eq!(bits(&merged.sum(step), 3), bits(sum, 3));
                prop_assert_eq!(merged.value(step).to_bits(), sum.value().to_bits());
                let present = series.iter().filter(|(floats, _)| !is_absent(floats[step])).count();
                prop_assert_eq!(merged.counts[step], present as u64);
            }
        }

        #[test]
        fn decoding_random_bytes_does_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
            if let Ok(sums) = ColumnSums::decode(&mut Reader::new(&bytes)) {
                prop_assert!((0..sums.len()).all(|step| sums.sum(step).mean(1).to_bits() < u64::MAX));
            }
        }
    }
}
