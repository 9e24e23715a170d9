//! The states of `sum` and `avg`.

use datafusion::arrow::datatypes::{DataType, Decimal128Type, Float64Type, Int64Type, i256};
use datafusion::common::{Result, ScalarValue, exec_err};
use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_series::ExactSum;

use super::state::{AggregateState, ResultSpec, Statistic};
use crate::postgres::number::nearest_numeric;

/// A sum that is wide enough for any number of rows, so only the final result can overflow.
#[derive(Debug, Default)]
pub(super) struct IntegerSum {
    pub(super) sum: i128,
    pub(super) count: i64,
}

impl AggregateState for IntegerSum {
    type Input = Int64Type;

    #[inline]
    fn update(&mut self, value: i64, sign: i64) {
        self.sum = self.sum.wrapping_add(i128::from(value) * i128::from(sign));
        self.count = self.count.wrapping_add(sign);
    }

    fn encode(&self, out: &mut Writer<'_>) {
        out.i64(self.count);
        out.u128(self.sum as u128);
    }

    fn merge(&mut self, input: &mut Reader<'_>) -> Result<(), CodecError> {
        self.count = self.count.wrapping_add(input.i64()?);
        self.sum = self.sum.wrapping_add(input.u128()? as i128);
        Ok(())
    }

    fn finish(&self, spec: &ResultSpec) -> Result<ScalarValue> {
        let has_result = self.count > 0 || spec.statistic == Statistic::RowCount;
        if matches!(spec.statistic, Statistic::Mean | Statistic::NumericMean) {
            return Ok(ScalarValue::Float64(has_result.then(|| self.sum as f64 / self.count as f64)));
        }
        match i64::try_from(self.sum) {
            Ok(sum) => Ok(ScalarValue::Int64(has_result.then_some(sum))),
            Err(_) => {
                exec_err!("integer overflow in sum(); cast the argument to double precision or numeric")
            }
        }
    }
}

pub(super) fn encode_i256(value: i256, out: &mut Writer<'_>) {
    let (low, high) = value.to_parts();
    out.u128(low);
    out.u128(high as u128);
}

pub(super) fn decode_i256(input: &mut Reader<'_>) -> Result<i256, CodecError> {
    Ok(i256::from_parts(input.u128()?, input.u128()? as i128))
}

/// A sum of decimals that all have the scale of the result.
#[derive(Debug, Default)]
pub(super) struct DecimalSum {
    sum: i256,
    count: i64,
}

impl AggregateState for DecimalSum {
    type Input = Decimal128Type;

    fn update(&mut self, value: i128, sign: i64) {
        let value = i256::from_i128(value);
        self.sum = if sign > 0 { self.sum.wrapping_add(value) } else { self.sum.wrapping_sub(value) };
        self.count = self.count.wrapping_add(sign);
    }

    fn encode(&self, out: &mut Writer<'_>) {
        out.i64(self.count);
        encode_i256(self.sum, out);
    }

    fn merge(&mut self, input: &mut Reader<'_>) -> Result<(), CodecError> {
        self.count = self.count.wrapping_add(input.i64()?);
        self.sum = self.sum.wrapping_add(decode_i256(input)?);
        Ok(())
    }

    fn finish(&self, spec: &ResultSpec) -> Result<ScalarValue> {
        match (self.sum.to_i128(), &spec.data_type) {
            (Some(sum), &DataType::Decimal128(precision, scale))
                if sum.unsigned_abs() < 10_u128.pow(u32::from(precision)) =>
            {
                Ok(ScalarValue::Decimal128((self.count > 0).then_some(sum), precision, scale))
            }
            _ => exec_err!("decimal overflow in sum(); cast the argument to double precision"),
        }
    }
}

/// An exact sum of floats. Non-finite values are counted separately, so that they can be removed again.
#[derive(Debug, Default)]
pub(super) struct FloatSum {
    finite: ExactSum,
    pub(super) count: i64,
    /// A NaN counts as both a positive and a negative infinity, whose sum is also NaN.
    positive_infinities: i64,
    negative_infinities: i64,
}

impl FloatSum {
    fn non_finite_value(&self) -> Option<f64> {
        match (self.positive_infinities > 0, self.negative_infinities > 0) {
            (false, false) => None,
            (true, false) => Some(f64::INFINITY),
            (false, true) => Some(f64::NEG_INFINITY),
            (true, true) => Some(f64::NAN),
        }
    }

    fn total(&self) -> f64 {
        self.non_finite_value().unwrap_or_else(|| self.finite.value())
    }

    pub(super) fn mean(&self) -> f64 {
        self.non_finite_value().unwrap_or_else(|| self.finite.mean(self.count as u64))
    }

    /// Returns floats that add up to exactly the sum and depend only on its value, or `None` if the sum is not
    /// finite.
    pub(super) fn terms(&self) -> Option<Vec<f64>> {
        let mut rest = self.non_finite_value().is_none().then(|| self.finite.clone())?;
        let mut terms = Vec::new();
        loop {
            let term = rest.value();
            if term == 0.0 || !term.is_finite() {
                return term.is_finite().then_some(terms);
            }
            terms.push(term);
            rest.add(-term);
        }
    }
}

impl AggregateState for FloatSum {
    type Input = Float64Type;

    #[inline]
    fn update(&mut self, value: f64, sign: i64) {
        self.count = self.count.wrapping_add(sign);
        if value.is_finite() {
            self.finite.add(value * sign as f64);
            return;
        }
        if value != f64::NEG_INFINITY {
            self.positive_infinities = self.positive_infinities.wrapping_add(sign);
        }
        if value != f64::INFINITY {
            self.negative_infinities = self.negative_infinities.wrapping_add(sign);
        }
    }

    fn encode(&self, out: &mut Writer<'_>) {
        for counter in [self.count, self.positive_infinities, self.negative_infinities] {
            out.i64(counter);
        }
        self.finite.encode(out);
    }

    fn merge(&mut self, input: &mut Reader<'_>) -> Result<(), CodecError> {
        for counter in [&mut self.count, &mut self.positive_infinities, &mut self.negative_infinities] {
            *counter = counter.wrapping_add(input.i64()?);
        }
        self.finite.merge(&ExactSum::decode(input)?);
        Ok(())
    }

    fn finish(&self, spec: &ResultSpec) -> Result<ScalarValue> {
        let value = match spec.statistic {
            Statistic::Mean => self.mean(),
            Statistic::NumericMean => nearest_numeric(self.mean()),
            Statistic::NumericSum => nearest_numeric(self.total()),
            _ => self.total(),
        };
        // Adding zero turns negative zero into zero. Otherwise the sign would depend on removed values.
        Ok(ScalarValue::Float64((self.count > 0).then_some(value + 0.0)))
    }

    #[inline]
    fn heap_bytes(&self) -> usize {
        self.finite.heap_bytes()
    }
}
