//! Template functions that parse byte sizes and durations.

use tricord_template::dialect::Kind;
use tricord_template::text::characters;
use tricord_template::value::Value;

use super::Function;
use crate::numbers;

const ONE: &[Kind] = &[Kind::Text];

pub(super) static TABLE: &[Function] = &[
    Function::new("bytes", ONE, |_, args| {
        let size = numbers::bytes(&characters(args.text(0)))?;
        Ok(Value::Float(size as f64))
    }),
    Function::new("duration", ONE, |_, args| seconds(&characters(args.text(0))).map(Value::Float)),
    Function::new("duration_seconds", ONE, |_, args| seconds(&characters(args.text(0))).map(Value::Float)),
];

/// Parses a duration such as `1h15m30.918s` into seconds. As in Go, days are not supported.
fn seconds(text: &str) -> Result<f64, String> {
    let ns = numbers::duration(text)?;
    Ok((ns / 1_000_000_000) as f64 + (ns % 1_000_000_000) as f64 / 1e9)
}
