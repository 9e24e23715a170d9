//! The states of the variance and the standard deviation.
//!
//! Both compute `n·Σx² − (Σx)²` without rounding, so a large mean causes no cancellation error.

use datafusion::arrow::datatypes::{Float64Type, Int64Type, i256};
use datafusion::common::{Result, ScalarValue};
use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_series::ExactSum;

use super::state::{AggregateState, ResultSpec, Statistic};
use super::sum::{FloatSum, IntegerSum, decode_i256, encode_i256};

/// Returns the statistic, given `numerator = n·Σx² − (Σx)²`.
fn dispersion(numerator: f64, count: i64, statistic: Statistic) -> ScalarValue {
    let is_sample = matches!(
        statistic,
        Statistic::Variance { is_sample: true } | Statistic::Deviation { is_sample: true }
    );
    let degrees_of_freedom = count as f64 - f64::from(u8::from(is_sample));
    let variance = numerator / (count as f64 * degrees_of_freedom);
    let is_root = matches!(statistic, Statistic::Deviation { .. }) && !variance.is_nan();
    ScalarValue::Float64((degrees_of_freedom > 0.0).then_some(if is_root {
        variance.sqrt()
    } else {
        variance
    }))
}

#[derive(Debug, Default)]
pub(super) struct IntegerMoments {
    values: IntegerSum,
    squares: i256,
}

impl AggregateState for IntegerMoments {
    type Input = Int64Type;

    #[inline]
    fn update(&mut self, value: i64, sign: i64) {
        self.values.update(value, sign);
        let square = i128::from(value) * i128::from(value);
        self.squares = self.squares.wrapping_add(i256::from_i128(if sign > 0 { square } else { -square }));
    }

    fn encode(&self, out: &mut Writer<'_>) {
        self.values.encode(out);
        encode_i256(self.squares, out);
    }

    fn merge(&mut self, input: &mut Reader<'_>) -> Result<(), CodecError> {
        self.values.merge(input)?;
        self.squares = self.squares.wrapping_add(decode_i256(input)?);
        Ok(())
    }

    fn finish(&self, spec: &ResultSpec) -> Result<ScalarValue> {
        let (count, sum) = (i256::from_i128(i128::from(self.values.count)), i256::from_i128(self.values.sum));
        // Both products are below 2^252.
        let (low, high) = count.wrapping_mul(self.squares).wrapping_sub(sum.wrapping_mul(sum)).to_parts();
        Ok(dispersion(high as f64 * 2_f64.powi(128) + low as f64, self.values.count, spec.statistic))
    }
}

#[derive(Debug, Default)]
pub(super) struct FloatMoments {
    pub(super) values: FloatSum,
    squares: FloatSum,
}

/// Returns the rounded product and its rounding error.
#[inline]
pub(super) fn exact_product(a: f64, b: f64) -> [f64; 2] {
    let product = a * b;
    [product, a.mul_add(b, -product)]
}

/// Returns `n·Σxy − Σx·Σy`, or `None` if a value is not finite or a product overflows.
pub(super) fn comoment(x: &FloatSum, y: &FloatSum, products: &FloatSum) -> Option<f64> {
    let (x_terms, y_terms, products) = (x.terms()?, y.terms()?, products.terms()?);
    let positive = products.iter().flat_map(|product| exact_product(x.count as f64, *product));
    let negative = x_terms.iter().flat_map(|a| y_terms.iter().flat_map(move |b| exact_product(-*a, *b)));

    let mut sum = ExactSum::default();
    positive.chain(negative).for_each(|term| sum.add(term));
    Some(sum.value()).filter(|value| value.is_finite())
}

impl FloatMoments {
    /// Returns `n·Σx² − (Σx)²`, or `None` if a value is not finite or a product overflows.
    pub(super) fn numerator(&self) -> Option<f64> {
        let numerator = comoment(&self.values, &self.values, &self.squares)?;
        // Squares that underflow can make the difference negative.
        Some(if numerator > 0.0 { numerator } else { 0.0 })
    }
}

impl AggregateState for FloatMoments {
    type Input = Float64Type;

    #[inline]
    fn update(&mut self, value: f64, sign: i64) {
        self.values.update(value, sign);
        for term in exact_product(value, value) {
            self.squares.update(term, sign);
        }
    }

    fn encode(&self, out: &mut Writer<'_>) {
        self.values.encode(out);
        self.squares.encode(out);
    }

    fn merge(&mut self, input: &mut Reader<'_>) -> Result<(), CodecError> {
        self.values.merge(input)?;
        self.squares.merge(input)
    }

    fn finish(&self, spec: &ResultSpec) -> Result<ScalarValue> {
        Ok(dispersion(self.numerator().unwrap_or(f64::NAN), self.values.count, spec.statistic))
    }

    #[inline]
    fn heap_bytes(&self) -> usize {
        self.values.heap_bytes() + self.squares.heap_bytes()
    }
}
