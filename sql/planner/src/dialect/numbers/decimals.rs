//! Chooses the Arrow types of explicit `numeric` values, whose scale PostgreSQL stores with each value.

use datafusion::arrow::datatypes::DataType::{self, Decimal128, Decimal256, Float64};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::{Cast, TryCast};
use datafusion::logical_expr::{Expr, ExprSchemable, Operator, binary_expr, cast, lit, try_cast};

use crate::dialect::{RewriteContext, call};

/// The type that DataFusion plans for `numeric` without a precision.
pub(super) const UNCONSTRAINED: DataType = Decimal128(38, 10);
pub(super) const MAX_PRECISION: u8 = 38;
/// The scale of a value whose digits are unknown. It is also the least scale to which a result is rounded.
pub(super) const DEFAULT_SCALE: i8 = 16;
/// The scale to which a dividend is extended. Arrow's quotient has four more digits.
const DIVIDEND_SCALE: i8 = 20;

/// Returns the precision and the scale of a number such as `1.50` or `2e3`, if a decimal can store it.
pub(super) fn literal_digits(text: &str) -> Option<(u8, i8)> {
    let (mantissa, exponent) = text.trim().split_once(['e', 'E']).unwrap_or((text.trim(), "0"));
    let exponent = i64::from(exponent.parse::<i32>().ok()?);
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));

    let scale = (fraction.len() as i64 - exponent).max(0);
    let precision = (whole.trim_start_matches(['+', '-', '0']).len() as i64 + exponent).max(1) + scale;
    (precision <= i64::from(MAX_PRECISION)).then_some((precision as u8, scale as i8))
}

/// Returns the precision and the scale of a literal that is a number or the text of one.
pub(super) fn constant_digits(expr: &Expr) -> Option<(u8, i8)> {
    match expr.as_literal().filter(|value| !value.is_null())? {
        ScalarValue::Decimal128(_, precision, scale) => Some((*precision, *scale)),
        value => literal_digits(&value.to_string()),
    }
}

/// Returns the precision and the scale that keep all digits of a value, as far as they are known.
pub(super) fn required_digits(value: &Expr, data_type: &DataType) -> (u8, i8) {
    constant_digits(value).unwrap_or(match data_type {
        Decimal128(precision, scale) | Decimal256(precision, scale) => (*precision, *scale),
        _ if data_type.is_integer() || data_type.is_null() => (20, 0),
        _ => (MAX_PRECISION, DEFAULT_SCALE),
    })
}

/// Computes with 256 bits, and rounds the result if it has too many digits.
pub(super) fn arithmetic(left: Expr, op: Operator, right: Expr, schema: &DFSchema) -> Result<Expr> {
    let widen = |value: Expr, min_scale: i8| -> Result<Expr> {
        let (precision, scale) = required_digits(&value, &value.get_type(schema)?);
        let added = min_scale.saturating_sub(scale).max(0);
        Ok(cast(value, Decimal256((precision + added as u8).min(2 * MAX_PRECISION), scale + added)))
    };
    let left = widen(left, if op == Operator::Divide { DIVIDEND_SCALE } else { 0 })?;
    let result = binary_expr(left, op, widen(right, 0)?);

    let (precision, scale) = required_digits(&result, &result.get_type(schema)?);
    let whole_digits = i16::from(precision) - i16::from(scale);
    let scale = i16::from(scale).min((i16::from(MAX_PRECISION) - whole_digits).max(i16::from(DEFAULT_SCALE)));
    let precision = (whole_digits + scale).clamp(1, i16::from(MAX_PRECISION));
    Ok(cast(result, Decimal128(precision as u8, scale as i8)))
}

/// Replaces the casts between floats and decimals, in which Arrow's rounding errors become visible digits.
pub(in crate::dialect) fn replace_float_cast(
    expr: &Expr,
    context: &RewriteContext<'_>,
) -> Result<Option<Expr>> {
    let (Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field })) = expr
    else {
        return Ok(None);
    };
    let target = field.data_type();
    if !target.is_decimal() && *target != Float64 {
        return Ok(None);
    }

    Ok(match value.get_type(context.schema)? {
        source if source.is_floating() && target.is_decimal() => {
            let text = call("numeric_text", vec![(**value).clone(), lit(0_i64)])?;
            Some(if matches!(expr, Expr::Cast(_)) {
                cast(text, target.clone())
            } else {
                try_cast(text, target.clone())
            })
        }
        Decimal128(16.., 1..) if *target == Float64 => Some(call("nearest_numeric", vec![expr.clone()])?),
        _ => None,
    })
}
