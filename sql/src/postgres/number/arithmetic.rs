//! The arithmetic operators.

use std::sync::Arc;

use datafusion::arrow::array::{AsArray, Float64Array};
use datafusion::arrow::compute::binary;
use datafusion::arrow::compute::kernels::numeric;
use datafusion::arrow::datatypes::Float64Type;
use datafusion::common::{Result, ScalarValue, exec_datafusion_err, exec_err};
use datafusion::logical_expr::ColumnarValue;
use datafusion::physical_expr_common::datum::apply;

use super::math::checked;

/// The powers of ten that a float represents exactly.
const POWERS_OF_TEN: [f64; 23] = [
    1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16, 1e17, 1e18,
    1e19, 1e20, 1e21, 1e22,
];

/// Up to this value, scaling a float by a power of ten recovers its decimal digits. It includes Unix microseconds.
const MAX_EXACT_DIGITS: f64 = (1_u64 << 51) as f64;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Add,
    Subtract,
    Multiply,
    Divide,
    Modulo,
}

impl Operation {
    pub(super) fn integer(self, a: i64, b: i64) -> Result<i64> {
        self.check_divisor(b == 0)?;
        let result = match self {
            Self::Add => a.checked_add(b),
            Self::Subtract => a.checked_sub(b),
            Self::Multiply => a.checked_mul(b),
            Self::Divide => a.checked_div(b),
            Self::Modulo => a.checked_rem(b),
        };
        result.ok_or_else(|| exec_datafusion_err!("bigint out of range; cast to numeric or double precision"))
    }

    /// Computes a batch. If a row fails, the batch is left to [`Self::integer`], which reports the error.
    pub(super) fn integers(self, args: &[ColumnarValue]) -> Result<Option<ColumnarValue>> {
        Ok(match (self, args) {
            (Self::Add, [a, b]) => apply(a, b, numeric::add).ok(),
            (Self::Subtract, [a, b]) => apply(a, b, numeric::sub).ok(),
            (Self::Multiply, [a, b]) => apply(a, b, numeric::mul).ok(),
            _ => None,
        })
    }

    pub(super) fn float(self, a: f64, b: f64) -> Result<f64> {
        self.check_divisor(b == 0.0 && !a.is_nan())?;
        checked(self.binary(a, b), &[a, b])
    }

    pub(super) fn numeric(self, a: f64, b: f64) -> Result<f64> {
        self.check_divisor(b == 0.0)?;
        if self == Self::Modulo && a.abs() > 2.0 / f64::EPSILON {
            return exec_err!("{a:e} has too many digits for a remainder; cast the operands to numeric");
        }
        checked(self.decimal(a, b), &[a, b])
    }

    fn check_divisor(self, is_zero: bool) -> Result<()> {
        if is_zero && matches!(self, Self::Divide | Self::Modulo) {
            exec_err!("division by zero")
        } else {
            Ok(())
        }
    }

    #[inline]
    fn binary(self, a: f64, b: f64) -> f64 {
        match self {
            Self::Add => a + b,
            Self::Subtract => a - b,
            Self::Multiply => a * b,
            Self::Divide => a / b,
            Self::Modulo => a % b,
        }
    }

    /// Computes with the decimal digits of the operands, unless one has too many to be an exact decimal number.
    #[inline]
    pub(super) fn decimal(self, a: f64, b: f64) -> f64 {
        let exact = if is_integral(a) && is_integral(b) { None } else { self.exact(a, b) };
        // Adding zero turns negative zero into zero.
        exact.unwrap_or_else(|| self.binary(a, b)) + 0.0
    }

    fn exact(self, a: f64, b: f64) -> Option<f64> {
        let (a, a_scale) = decimal_digits(a)?;
        let (b, b_scale) = decimal_digits(b)?;
        let scale = a_scale.max(b_scale);
        let aligned =
            |digits: i64, from: usize| digits.checked_mul(10_i64.checked_pow((scale - from) as u32)?);

        let (digits, scale) = match self {
            Self::Add => (aligned(a, a_scale)?.checked_add(aligned(b, b_scale)?)?, scale),
            Self::Subtract => (aligned(a, a_scale)?.checked_sub(aligned(b, b_scale)?)?, scale),
            Self::Multiply => (a.checked_mul(b)?, a_scale + b_scale),
            Self::Divide => return Some(aligned(a, a_scale)? as f64 / aligned(b, b_scale)? as f64),
            Self::Modulo => (aligned(a, a_scale)?.checked_rem(aligned(b, b_scale)?)?, scale),
        };
        Some(digits as f64 / POWERS_OF_TEN.get(scale)?)
    }
}

#[inline]
fn is_integral(value: f64) -> bool {
    value as i64 as f64 == value
}

/// Returns as many digits of a value as stay below `limit`, and how many of them follow the decimal point.
fn leading_digits(value: f64, limit: f64) -> Option<(f64, usize)> {
    let scale = POWERS_OF_TEN.partition_point(|power| value.abs() * power < limit).checked_sub(1)?;
    Some(((value * POWERS_OF_TEN[scale]).round(), scale))
}

/// Returns the digits and the scale of the short decimal number that a float represents, if there is one.
fn decimal_digits(value: f64) -> Option<(i64, usize)> {
    if is_integral(value) {
        return Some((value as i64, 0));
    }
    let (digits, mut scale) = leading_digits(value, MAX_EXACT_DIGITS)?;
    if digits / POWERS_OF_TEN[scale] != value {
        return None;
    }

    let mut digits = digits as i64;
    for (zeros, power) in [(8, 100_000_000), (4, 10_000), (2, 100), (1, 10)] {
        if scale >= zeros && digits % power == 0 {
            digits /= power;
            scale -= zeros;
        }
    }
    Some((digits, scale))
}

/// Removes the rounding error from a result that is almost a decimal number with at most 15 digits.
pub(crate) fn nearest_numeric(value: f64) -> f64 {
    let nearest = leading_digits(value, 1e15).map(|(digits, scale)| digits / POWERS_OF_TEN[scale]);
    nearest.filter(|nearest| (nearest - value).abs() <= value.abs() * f64::EPSILON).unwrap_or(value) + 0.0
}

/// Applies an operator to a batch. Returns `None` if a result is not finite, because that can be an error.
pub(super) fn map_floats(
    args: &[ColumnarValue],
    operator: impl Fn(f64, f64) -> f64,
) -> Result<Option<ColumnarValue>> {
    use ColumnarValue::{Array, Scalar};
    let results: Float64Array = match args {
        [Array(a), Array(b)] => {
            binary(a.as_primitive::<Float64Type>(), b.as_primitive::<Float64Type>(), operator)?
        }
        [Array(a), Scalar(ScalarValue::Float64(Some(b)))] => {
            a.as_primitive::<Float64Type>().unary(|a| operator(a, *b))
        }
        [Scalar(ScalarValue::Float64(Some(a))), Array(b)] => {
            b.as_primitive::<Float64Type>().unary(|b| operator(*a, b))
        }
        _ => return Ok(None),
    };
    Ok(are_finite(&results).then(|| Array(Arc::new(results))))
}

pub(super) fn are_finite(values: &Float64Array) -> bool {
    // The first test is faster, but also sees the arbitrary values of NULL rows.
    values.values().iter().all(|value| value.is_finite()) || values.iter().flatten().all(f64::is_finite)
}
