//! `humanize` and the related functions that format numbers for display.

use tricord_model::text::quote_bytes;

use super::time::{from_seconds, to_int64};
use crate::dialect::{Dialect, ParameterType, TemplateFunction};
use crate::float::format;
use crate::literal::{NumberError, parse_float};
use crate::text::to_str_lossy;
use crate::value::{IntKind, Value};

const LARGE_SI_PREFIXES: [&str; 8] = ["k", "M", "G", "T", "P", "E", "Z", "Y"];
const BINARY_PREFIXES: [&str; 8] = ["ki", "Mi", "Gi", "Ti", "Pi", "Ei", "Zi", "Yi"];
const SMALL_SI_PREFIXES: [&str; 8] = ["m", "u", "n", "p", "f", "a", "z", "y"];

impl<D: Dialect> TemplateFunction<D> {
    /// `humanize` and the other functions whose names start with it.
    pub const HUMANIZE_FUNCTIONS: &'static [Self] = &[
        Self::new("humanize", &[ParameterType::Any], |env, args| {
            let value = to_float(args.get(0))?;
            env.text_result(if value.abs() >= 1.0 {
                format_large(value, 1000.0, LARGE_SI_PREFIXES)
            } else {
                format_small(value)
            })
        }),
        Self::new("humanize1024", &[ParameterType::Any], |env, args| {
            let value = to_float(args.get(0))?;
            env.text_result(if value.abs() > 1.0 {
                format_large(value, 1024.0, BINARY_PREFIXES)
            } else {
                format_short(value)
            })
        }),
        Self::new("humanizeDuration", &[ParameterType::Any], |env, args| {
            env.text_result(format_duration(to_float(args.get(0))?))
        }),
        Self::new("humanizePercentage", &[ParameterType::Any], |env, args| {
            env.text_result(format_short(to_float(args.get(0))? * 100.0) + "%")
        }),
        Self::new("humanizeTimestamp", &[ParameterType::Any], |env, args| {
            let value = to_float(args.get(0))?;
            if !value.is_finite() {
                return env.text_result(format_short(value));
            }
            env.text_result(from_seconds(value)?.to_string())
        }),
    ];
}

/// Converts the argument of a numeric function. Accepts most numeric types and strings.
pub(crate) fn to_float(value: &Value<'_>) -> Result<f64, String> {
    match value {
        Value::Float(value) => Ok(*value),
        Value::Int(value, IntKind::Int | IntKind::Int64) => Ok(*value as f64),
        Value::Int(ns, IntKind::Duration) => Ok(crate::duration::to_seconds(*ns)),
        Value::Text(text) => parse_float(&to_str_lossy(text)).map_err(|error| {
            let reason = if error == NumberError::Range { "value out of range" } else { "invalid syntax" };
            format!("strconv.ParseFloat: parsing {}: {reason}", quote_bytes(text))
        }),
        Value::Nil | Value::Missing => Err("can't convert <nil> to float".into()),
        other => Err(format!("can't convert {} to float", other.type_name())),
    }
}

/// Formats a number with four significant digits.
fn format_short(value: f64) -> String {
    format(value, 'g', Some(4))
}

fn format_large(mut value: f64, base: f64, prefixes: [&str; 8]) -> String {
    let mut prefix = "";
    for next in prefixes {
        if !value.is_finite() || value.abs() < base {
            break;
        }
        prefix = next;
        value /= base;
    }
    format_short(value) + prefix
}

fn format_small(mut value: f64) -> String {
    let mut prefix = "";
    for next in SMALL_SI_PREFIXES {
        if value == 0.0 || value.is_nan() || value.abs() >= 1.0 {
            break;
        }
        prefix = next;
        value *= 1000.0;
    }
    format_short(value) + prefix
}

fn format_duration(value: f64) -> String {
    if !value.is_finite() {
        return format_short(value);
    }
    if value.abs() < 1.0 {
        return format_small(value) + "s";
    }
    let sign = if value < 0.0 { "-" } else { "" };
    let total_seconds = to_int64(value.abs());
    let (days, hours, minutes, seconds) =
        (total_seconds / 86_400, total_seconds / 3600 % 24, total_seconds / 60 % 60, total_seconds % 60);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{sign}{}s", format_short(value.abs())),
        (0, 0, _) => format!("{sign}{minutes}m {seconds}s"),
        (0, ..) => format!("{sign}{hours}h {minutes}m {seconds}s"),
        _ => format!("{sign}{days}d {hours}h {minutes}m {seconds}s"),
    }
}
