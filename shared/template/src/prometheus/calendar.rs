//! The time functions `now`, `toTime`, `toDuration` and `parseDuration`.

use std::rc::Rc;

use super::Function;
use super::humanize::number;
use super::time::{from_seconds, to_int64};
use crate::dialect::Kind;
use crate::escape::quote;
use crate::text::characters;
use crate::value::Value;

pub(super) static TABLE: &[Function] = &[
    Function::new("now", &[], |env, _| Ok(Value::Float(env.context.now_ms as f64 / 1000.0))),
    Function::new("toTime", &[Kind::Any], |_, args| {
        Ok(Value::TimePointer(Rc::new(from_seconds(number(args.get(0))?)?)))
    }),
    Function::new("toDuration", &[Kind::Any], |_, args| {
        Ok(Value::DurationPointer(Rc::new(to_int64(number(args.get(0))? * 1e9))))
    }),
    Function::new("parseDuration", &[Kind::Text], |_, args| {
        let text = characters(args.text(0));
        let ns = match text.strip_prefix('-') {
            Some(positive) => -parse(positive)?,
            None => parse(&text)?,
        };
        Ok(Value::Float(ns as f64 / 1e9))
    }),
];

/// Duration units in the required order, from largest to smallest.
const UNITS: [(&str, u64); 7] = [
    ("y", 365 * 86_400_000_000_000),
    ("w", 7 * 86_400_000_000_000),
    ("d", 86_400_000_000_000),
    ("h", 3_600_000_000_000),
    ("m", 60_000_000_000),
    ("s", 1_000_000_000),
    ("ms", 1_000_000),
];

/// Parses a duration in the syntax of rule files.
fn parse(text: &str) -> Result<i64, String> {
    match text {
        "0" => return Ok(0),
        "" => return Err("empty duration string".into()),
        _ => {}
    }
    let written = quote(text.as_bytes(), '"', false);
    let invalid = || format!("not a valid duration string: {written}");
    let too_long = || "duration out of range".to_owned();
    let mut total = 0u64;
    let mut next_unit = 0;
    let mut rest = text;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        let count: u64 = rest[..digits].parse().map_err(|_| invalid())?;
        rest = &rest[digits..];
        let (name, after) = rest.split_at(rest.find(|c: char| c.is_ascii_digit()).unwrap_or(rest.len()));
        if name.is_empty() {
            return Err(invalid());
        }
        let Some(unit) = UNITS.iter().position(|(known, _)| *known == name) else {
            return Err(format!("unknown unit {} in duration {written}", quote(name.as_bytes(), '"', false)));
        };
        if unit < next_unit {
            return Err(invalid());
        }
        next_unit = unit + 1;
        let length = count.checked_mul(UNITS[unit].1).ok_or_else(too_long)?;
        total = total.checked_add(length).filter(|&total| total <= i64::MAX as u64).ok_or_else(too_long)?;
        rest = after;
    }
    i64::try_from(total).map_err(|_| too_long())
}
