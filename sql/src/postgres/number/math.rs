//! Rounding, and the mathematical functions that PostgreSQL checks for errors.

use datafusion::arrow::array::{AsArray, Float64Array};
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{DataType, Float64Type};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::arithmetic::Operation::{self, Divide, Multiply, Subtract};

/// Rejects an infinite result of finite operands. Gives all NaNs the same bits, so that they compare as equal.
pub(super) fn checked(result: f64, operands: &[f64]) -> Result<f64> {
    if result.is_infinite() && operands.iter().all(|operand| operand.is_finite()) {
        return exec_err!("value out of range: overflow");
    }
    Ok(if result.is_nan() { f64::NAN } else { result })
}

pub(super) fn within_domain(value: f64, function: fn(f64) -> f64) -> Result<f64> {
    match function(value) {
        result if !result.is_nan() => Ok(result),
        _ if value.is_nan() => Ok(f64::NAN),
        _ => exec_err!("input is out of range: {value}"),
    }
}

pub(super) fn logarithm(value: f64, function: fn(f64) -> f64) -> Result<f64> {
    if value <= 0.0 {
        return exec_err!(
            "cannot take logarithm of {}",
            if value < 0.0 { "a negative number" } else { "zero" }
        );
    }
    Ok(function(value))
}

pub(super) fn power(base: f64, exponent: f64) -> Result<f64> {
    if base == 0.0 && exponent < 0.0 {
        return exec_err!("zero raised to a negative power is undefined");
    }
    if base < 0.0 && exponent.fract().abs() > 0.0 {
        return exec_err!("a negative number raised to a non-integer power yields a complex result");
    }
    checked(base.powf(exponent), &[base, exponent])
}

/// Rounds half to even, and checks that the result fits in a signed integer with that many bits.
pub(super) fn round_to_integer(value: f64, bits: u32) -> Result<i64> {
    let limit = (1_u64 << (bits - 1)) as f64;
    match value.round_ties_even() {
        rounded if (-limit..limit).contains(&rounded) => Ok(rounded as i64),
        _ => exec_err!("integer out of range: {value:e} does not fit in {bits} bits"),
    }
}

/// Casts a batch of floats to an integer type, or returns `None` if a row fails.
pub(super) fn round_all(args: &[ColumnarValue], target: &DataType) -> Result<Option<ColumnarValue>> {
    let [ColumnarValue::Array(values)] = args else { return Ok(None) };
    let rounded: Float64Array = values.as_primitive::<Float64Type>().unary(f64::round_ties_even);
    let options = CastOptions { safe: false, ..CastOptions::default() };
    Ok(cast_with_options(&rounded, target, &options).ok().map(ColumnarValue::Array))
}

/// Rounds the decimal digits of a value to a position, which is left of the decimal point if it is negative.
pub(super) fn round_digits(value: f64, digits: i64, round: fn(f64) -> f64) -> f64 {
    let factor = 10_f64.powf(digits.unsigned_abs().min(308) as f64);
    let (shift, shift_back) = if digits < 0 { (Divide, Multiply) } else { (Multiply, Divide) };

    let shifted = shift.decimal(value, factor);
    let has_fraction = shifted.abs() < 1.0 / f64::EPSILON;
    if has_fraction { shift_back.decimal(round(shifted), factor) } else { value }
}

/// Returns the number of the bucket that contains a value: 0 before the first bucket, and `count + 1` after the last.
pub(super) fn width_bucket(
    [value, low, high]: [f64; 3],
    count: i64,
    compute: fn(Operation, f64, f64) -> Result<f64>,
) -> Result<i64> {
    if count <= 0 || value.is_nan() || !low.is_finite() || !high.is_finite() || low == high {
        return exec_err!("width_bucket() needs a number, two different finite bounds and a positive count");
    }
    let direction = (high - low).signum();
    if value * direction < low * direction {
        return Ok(0);
    }
    if value * direction >= high * direction {
        return Ok(count.saturating_add(1));
    }

    let offset = compute(Multiply, count as f64, compute(Subtract, value, low)?)?;
    let position = compute(Divide, offset, compute(Subtract, high, low)?)?;
    Ok((position as i64).min(count - 1) + 1)
}
