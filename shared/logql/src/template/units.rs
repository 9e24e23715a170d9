//! Template functions that parse byte sizes and durations.

use tricord_template::dialect::ParameterType;
use tricord_template::text::to_str_lossy;
use tricord_template::value::Value;

use super::Function;
use crate::numbers;

const ONE_STRING: &[ParameterType] = &[ParameterType::Text];

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new("bytes", ONE_STRING, |_, args| {
        let size = numbers::parse_bytes(&to_str_lossy(args.text(0)))?;
        Ok(Value::Float(size as f64))
    }),
    Function::new("duration", ONE_STRING, |_, args| {
        parse_seconds(&to_str_lossy(args.text(0))).map(Value::Float)
    }),
    Function::new("duration_seconds", ONE_STRING, |_, args| {
        parse_seconds(&to_str_lossy(args.text(0))).map(Value::Float)
    }),
];

/// Parses a duration such as `1h15m30.918s` into seconds. As in Go, days are not supported.
fn parse_seconds(text: &str) -> Result<f64, String> {
    let ns = numbers::parse_duration(text)?;
    Ok((ns / 1_000_000_000) as f64 + (ns % 1_000_000_000) as f64 / 1e9)
}
