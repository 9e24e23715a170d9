//! `humanize` and the related functions that format numbers for display.

use super::Function;
use super::time::{from_seconds, to_int64};
use crate::dialect::Kind;
use crate::escape::quote;
use crate::float::format;
use crate::literal::{NumberError, float};
use crate::text::characters;
use crate::value::{IntKind, Value};

const LARGE: [&str; 8] = ["k", "M", "G", "T", "P", "E", "Z", "Y"];
const BINARY_PREFIXES: [&str; 8] = ["ki", "Mi", "Gi", "Ti", "Pi", "Ei", "Zi", "Yi"];
const SMALL: [&str; 8] = ["m", "u", "n", "p", "f", "a", "z", "y"];

pub(super) static TABLE: &[Function] = &[
    Function::new("humanize", &[Kind::Any], |env, args| {
        let value = number(args.get(0))?;
        env.text(if value.abs() >= 1.0 { larger(value, 1000.0, LARGE) } else { smaller(value) })
    }),
    Function::new("humanize1024", &[Kind::Any], |env, args| {
        let value = number(args.get(0))?;
        env.text(if value.abs() > 1.0 { larger(value, 1024.0, BINARY_PREFIXES) } else { short(value) })
    }),
    Function::new("humanizeDuration", &[Kind::Any], |env, args| env.text(duration(number(args.get(0))?))),
    Function::new("humanizePercentage", &[Kind::Any], |env, args| {
        env.text(short(number(args.get(0))? * 100.0) + "%")
    }),
    Function::new("humanizeTimestamp", &[Kind::Any], |env, args| {
        let value = number(args.get(0))?;
        if !value.is_finite() {
            return env.text(short(value));
        }
        env.text(from_seconds(value)?.to_string())
    }),
];

/// Converts the argument of a numeric function. Accepts most numeric types and strings.
pub(super) fn number(value: &Value<'_>) -> Result<f64, String> {
    match value {
        Value::Float(value) => Ok(*value),
        Value::Int(value, IntKind::Int | IntKind::Int64) => Ok(*value as f64),
        Value::Int(ns, IntKind::Duration) => Ok(crate::duration::seconds(*ns)),
        Value::Text(text) => float(&characters(text)).map_err(|wrong| {
            let reason = if wrong == NumberError::Range { "value out of range" } else { "invalid syntax" };
            format!("strconv.ParseFloat: parsing {}: {reason}", quote(text, '"', false))
        }),
        Value::Nil | Value::Missing => Err("can't convert <nil> to float".into()),
        other => Err(format!("can't convert {} to float", other.type_name())),
    }
}

/// Formats a number with four significant digits.
fn short(value: f64) -> String {
    format(value, 'g', Some(4))
}

fn larger(mut value: f64, step: f64, prefixes: [&str; 8]) -> String {
    let mut prefix = "";
    for next in prefixes {
        if !value.is_finite() || value.abs() < step {
            break;
        }
        prefix = next;
        value /= step;
    }
    short(value) + prefix
}

fn smaller(mut value: f64) -> String {
    let mut prefix = "";
    for next in SMALL {
        if value == 0.0 || value.is_nan() || value.abs() >= 1.0 {
            break;
        }
        prefix = next;
        value *= 1000.0;
    }
    short(value) + prefix
}

fn duration(value: f64) -> String {
    if !value.is_finite() {
        return short(value);
    }
    if value.abs() < 1.0 {
        return smaller(value) + "s";
    }
    let sign = if value < 0.0 { "-" } else { "" };
    let whole = to_int64(value.abs());
    let (days, hours, minutes, seconds) = (whole / 86_400, whole / 3600 % 24, whole / 60 % 60, whole % 60);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{sign}{}s", short(value.abs())),
        (0, 0, _) => format!("{sign}{minutes}m {seconds}s"),
        (0, ..) => format!("{sign}{hours}h {minutes}m {seconds}s"),
        _ => format!("{sign}{days}d {hours}h {minutes}m {seconds}s"),
    }
}
