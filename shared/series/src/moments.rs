//! Order-independent variance, computed from the count, the exact sum and the exact sum of squares.

use tricord_model::codec::{CodecError, Reader, Writer};

use super::exact_sum::{ExactSum, two_product};

/// Values of at least this magnitude (`2^450`) are stored individually, because their squares could overflow.
const EXTREME_THRESHOLD: f64 = f64::from_bits((1023 + 450) << 52);
/// Scales extreme values down so that their squares fit in an `f64`.
const EXTREME_SCALE_FACTOR: f64 = f64::from_bits((1023 - 600) << 52);

/// The mergeable state for the variance and standard deviation of one group at one step.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Moments {
    count: u64,
    sum: ExactSum,
    squares: ExactSum,
    /// Values whose squares could overflow. These are rare.
    #[expect(clippy::box_collection, reason = "one state is stored per step, and extreme values are rare")]
    extremes: Option<Box<Vec<f64>>>,
}

impl Moments {
    /// Returns whether no value has been added.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Adds a value.
    #[inline]
    pub fn add(&mut self, value: f64) {
        self.count += 1;
        if value.is_finite() && value.abs() >= EXTREME_THRESHOLD {
            self.extremes.get_or_insert_default().push(value);
            return;
        }
        self.sum.add(value);
        if value.is_finite() {
            let (square, error) = two_product(value, value);
            self.squares.add_part(square);
            self.squares.add_part(error);
        }
    }

    /// Merges another state into this one.
    pub fn merge(&mut self, other: &Self) {
        self.count += other.count;
        self.sum.merge(&other.sum);
        self.squares.merge(&other.squares);
        if let Some(extremes) = &other.extremes {
            self.extremes.get_or_insert_default().extend_from_slice(extremes);
        }
    }

    /// Returns `(value, factor)` such that the population variance is `value * factor^2`.
    fn scaled_variance(&self) -> (f64, f64) {
        if self.sum.has_non_finite() {
            return (f64::NAN, 1.0);
        }
        if let Some(extremes) = &self.extremes {
            return (self.extreme_variance(extremes), 1.0 / EXTREME_SCALE_FACTOR);
        }
        // Compute `count * squares - sum^2` exactly, and round only the result.
        let count = self.count as f64;
        let mut numerator = ExactSum::default();
        for square in self.squares.parts() {
            let (product, error) = two_product(*square, count);
            numerator.add_part(product);
            numerator.add_part(error);
        }
        for a in self.sum.parts() {
            for b in self.sum.parts() {
                let (product, error) = two_product(-a, *b);
                numerator.add_part(product);
                numerator.add_part(error);
            }
        }
        (numerator.value().max(0.0) / count / count, 1.0)
    }

    fn extreme_variance(&self, extremes: &[f64]) -> f64 {
        let mut sorted: Vec<f64> = extremes.iter().map(|value| value * EXTREME_SCALE_FACTOR).collect();
        sorted.sort_by(f64::total_cmp);
        let mut total = ExactSum::default();
        sorted.iter().for_each(|value| total.add_part(*value));
        let ordinary_sum = self.sum.value() * EXTREME_SCALE_FACTOR;
        total.add_part(ordinary_sum);
        let count = self.count as f64;
        let mean = total.value() / count;
        let mut squares = ExactSum::default();
        sorted.iter().for_each(|value| squares.add_part((value - mean) * (value - mean)));
        let ordinary_count = (self.count - sorted.len() as u64) as f64;
        squares.add_part(
            self.squares.value() * EXTREME_SCALE_FACTOR * EXTREME_SCALE_FACTOR - 2.0 * mean * ordinary_sum
                + ordinary_count * mean * mean,
        );
        squares.value().max(0.0) / count
    }

    /// Returns the population variance.
    #[must_use]
    pub fn variance(&self) -> f64 {
        let (variance, factor) = self.scaled_variance();
        variance * factor * factor
    }

    /// Returns the population standard deviation.
    #[must_use]
    pub fn std_dev(&self) -> f64 {
        let (variance, factor) = self.scaled_variance();
        variance.sqrt() * factor
    }

    /// Appends the encoded state to `out`.
    pub fn encode(&self, out: &mut Writer<'_>) {
        out.u64(self.count);
        self.sum.encode(out);
        self.squares.encode(out);
        let extremes = self.extremes.as_ref().map_or(&[][..], |extremes| extremes.as_slice());
        out.u64(extremes.len() as u64);
        extremes.iter().for_each(|value| out.f64(*value));
    }

    /// Decodes a state that was written by [`Moments::encode`].
    ///
    /// # Errors
    /// [`CodecError`] if the input is truncated or invalid.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut moments = Self {
            count: input.u64()?,
            sum: ExactSum::decode(input)?,
            squares: ExactSum::decode(input)?,
            extremes: None,
        };
        let extreme_count = input.count(8)?;
        if extreme_count as u64 > moments.count {
            return Err(CodecError::Invalid("variance state has more extreme values than its total count"));
        }
        for _ in 0..extreme_count {
            moments.extremes.get_or_insert_default().push(input.f64()?);
        }
        Ok(moments)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn moments_from(values: &[f64]) -> Moments {
        let mut moments = Moments::default();
        values.iter().for_each(|value| moments.add(*value));
        moments
    }

    #[test]
    fn variance_is_accurate_for_large_values() {
        assert_eq!(moments_from(&[2.0, 4.0, 4.0, 4.0, 5.0, 5.0, 7.0, 9.0]).std_dev(), 2.0);
        assert_eq!(moments_from(&[1e9 + 1.0, 1e9 + 3.0]).variance(), 1.0);
        assert_eq!(moments_from(&[0.1, 0.1, 0.1]).variance(), 0.0);
        assert_eq!(moments_from(&[1e300, 1e300]).variance(), 0.0);
        assert!((moments_from(&[1e300, 3e300]).std_dev() / 1e300 - 1.0).abs() < 1e-12);
        assert!(moments_from(&[1.0, f64::INFINITY]).variance().is_nan());
    }

    proptest! {
        #[test]
        fn variance_is_independent_of_merge_order(values in prop::collection::vec(any::<f64>(), 1..30), split_index in 0usize..30) {
            let unsplit = moments_from(&values);
            let (left, right) = values.split_at(split_index.min(values.len()));
            let mut merged = moments_from(right);
            merged.merge(&moments_from(left));
            prop_assert_eq!(unsplit.variance().to_bits(), merged.variance().to_bits());
            prop_assert_eq!(unsplit.std_dev().to_bits(), merged.std_dev().to_bits());
        }
    }
}
