//! Converts numbers from and to text. Arrow's casts already agree with PostgreSQL for integers and booleans.

use std::fmt::{Display, LowerExp};
use std::str::FromStr;

use datafusion::arrow::array::AsArray;
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::ColumnarValue;

use super::arithmetic::are_finite;
use crate::postgres::Input;

/// The maximum number of digits after the decimal point to which a number is padded.
const MAX_SCALE: i64 = 400;

/// Returns PostgreSQL's text for a `double precision` value, such as `1`, `0.25` or `1e+20`.
#[must_use]
pub fn float_text(value: f64) -> String {
    shortest_text(value, 15)
}

/// Returns PostgreSQL's text for a `real` value.
#[must_use]
pub fn real_text(value: f32) -> String {
    shortest_text(value, 6)
}

/// Returns the shortest digits that identify a float. They have an exponent if it is below -4 or at least `limit`.
fn shortest_text<F: Copy + Display + LowerExp + Into<f64>>(value: F, limit: i32) -> String {
    if value.into().is_infinite() {
        return if value.into() > 0.0 { "Infinity" } else { "-Infinity" }.to_owned();
    }

    let scientific = format!("{value:e}");
    match scientific.split_once('e').map(|(digits, exponent)| (digits, exponent.parse::<i32>())) {
        Some((digits, Ok(exponent))) if !(-4..limit).contains(&exponent) => {
            format!("{digits}e{exponent:+03}")
        }
        _ => value.to_string(),
    }
}

/// Returns the digits of an integer, float or decimal. It has trailing zeros only to reach `min_scale`.
pub(super) fn numeric_text(value: Input<'_>, min_scale: i64) -> Option<String> {
    let text = match value {
        Input::Int(value) => value.to_string(),
        Input::Float(value) if value.is_finite() => (value + 0.0).to_string(),
        Input::Float(value) => return Some(float_text(value)),
        Input::Text(text) => text.to_owned(),
        _ => return None,
    };

    let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
    let width = min_scale.clamp(0, MAX_SCALE) as usize;
    Some(match fraction.trim_end_matches('0') {
        "" if width == 0 => whole.to_owned(),
        fraction => format!("{whole}.{fraction:0<width$}"),
    })
}

/// Returns a value in scientific notation, rounded to `count` digits.
pub(super) fn significant_digits(value: f64, count: i64) -> String {
    format!("{value:.*e}", count.clamp(1, 17) as usize - 1)
}

pub(super) fn parse_float<F: FromStr + Into<f64>>(text: &str) -> Result<f64> {
    let has_digits = text.contains(|character: char| character.is_ascii_digit());
    match text.trim_ascii().parse::<F>().map(Into::<f64>::into) {
        Ok(value) if value.is_infinite() && has_digits => exec_err!("\"{text}\" is out of range for a float"),
        Ok(value) => Ok(if value.is_nan() { f64::NAN } else { value }),
        Err(_) => exec_err!("cannot cast \"{text}\" to a float: invalid input syntax"),
    }
}

/// Parses a batch of floats, or returns `None` if it has anything but finite numbers.
pub(super) fn parse_all(args: &[ColumnarValue]) -> Result<Option<ColumnarValue>> {
    let [ColumnarValue::Array(texts)] = args else { return Ok(None) };
    let options = CastOptions { safe: false, ..CastOptions::default() };
    let values = cast_with_options(texts, &DataType::Float64, &options).ok();
    Ok(values.filter(|values| are_finite(values.as_primitive())).map(ColumnarValue::Array))
}
