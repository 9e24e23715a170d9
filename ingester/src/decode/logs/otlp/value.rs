//! Converts OTLP attributes and log bodies to strings, borrowing from the request if possible.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use tricord_model::protobuf::{self, WireError};

use super::super::super::json::{format_float, quote};
use super::super::{Fields, Text};

/// Maximum nesting depth of lists and maps.
const MAX_DEPTH: u32 = 32;

/// Returns the key and the encoded value of a `KeyValue`.
fn key_value(bytes: &[u8]) -> Result<(&str, &[u8]), WireError> {
    let (mut key, mut value) = ("", &[][..]);
    let mut message = protobuf::Fields(bytes);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => key = field.try_str(number)?,
            2 => value = field.try_bytes(number)?,
            _ => {}
        }
    }
    Ok((key, value))
}

/// A borrowed `AnyValue`. Lists and maps are still encoded.
enum Any<'a> {
    Nothing,
    Text(&'a str),
    Bool(bool),
    Int(i64),
    Double(f64),
    List(&'a [u8]),
    Map(&'a [u8]),
    Bytes(&'a [u8]),
}

fn any(bytes: &[u8]) -> Result<Any<'_>, WireError> {
    let mut value = Any::Nothing;
    let mut message = protobuf::Fields(bytes);
    while let Some((number, field)) = message.try_next()? {
        value = match number {
            1 => Any::Text(field.try_str(number)?),
            2 => Any::Bool(field.try_varint(number)? != 0),
            3 => Any::Int(field.try_varint(number)? as i64),
            4 => Any::Double(field.try_double(number)?),
            5 => Any::List(field.try_bytes(number)?),
            6 => Any::Map(field.try_bytes(number)?),
            7 => Any::Bytes(field.try_bytes(number)?),
            _ => continue,
        };
    }
    Ok(value)
}

/// Adds an attribute to `fields`. A map is flattened into one field per member.
pub(super) fn attribute<'a>(bytes: &'a [u8], fields: &mut Fields<'a>) -> Result<(), WireError> {
    let (key, value) = key_value(bytes)?;
    fields.begin_key(key);
    let name = fields.name(key);
    member(name, value, MAX_DEPTH, fields)
}

fn member<'a>(name: Text<'a>, value: &'a [u8], depth: u32, fields: &mut Fields<'a>) -> Result<(), WireError> {
    let value = any(value)?;
    let Any::Map(members) = value else {
        let value = shown(value, fields)?;
        fields.push(name, value);
        return Ok(());
    };
    let deeper = depth.checked_sub(1).ok_or(WireError::TooDeep(MAX_DEPTH))?;
    let mut message = protobuf::Fields(members);
    while let Some((number, field)) = message.try_next()? {
        if number == 1 {
            let (key, value) = key_value(field.try_bytes(number)?)?;
            let name = fields.inner_name(name, key);
            member(name, value, deeper, fields)?;
        }
    }
    Ok(())
}

/// Converts an encoded `AnyValue` to a string. Lists and maps become JSON.
pub(super) fn text<'a>(bytes: &'a [u8], fields: &mut Fields<'a>) -> Result<Text<'a>, WireError> {
    shown(any(bytes)?, fields)
}

fn shown<'a>(value: Any<'a>, fields: &mut Fields<'a>) -> Result<Text<'a>, WireError> {
    // These values take several times their encoded size as text.
    if let Any::Bytes(encoded) | Any::List(encoded) | Any::Map(encoded) = value
        && !fields.try_reserve(encoded.len())
    {
        return Ok(Text::Sent(""));
    }
    Ok(match value {
        Any::Nothing => Text::Sent(""),
        Any::Text(text) => Text::Sent(text),
        Any::Bool(value) => Text::Sent(if value { "true" } else { "false" }),
        Any::Int(value) => fields.show(value),
        Any::Double(value) => fields.make(|out| out.push_str(&format_float(value))),
        Any::Bytes(bytes) => fields.make(|out| BASE64_STANDARD.encode_string(bytes, out)),
        Any::List(_) | Any::Map(_) => {
            let mut result = Ok(());
            let text = fields.make(|out| result = json(value, MAX_DEPTH, out));
            result?;
            text
        }
    })
}

/// Appends a value as JSON, with map keys sorted.
fn json(value: Any<'_>, depth: u32, out: &mut String) -> Result<(), WireError> {
    let deeper = || depth.checked_sub(1).ok_or(WireError::TooDeep(MAX_DEPTH));
    match value {
        Any::Text(text) => quote(text, out),
        Any::Bool(value) => out.push_str(if value { "true" } else { "false" }),
        Any::Int(value) => out.push_str(&value.to_string()),
        Any::Double(value) if value.is_finite() => out.push_str(&format_float(value)),
        // JSON has no infinity and no NaN.
        Any::Nothing | Any::Double(_) => out.push_str("null"),
        Any::Bytes(bytes) => quote(&BASE64_STANDARD.encode(bytes), out),
        Any::List(values) => {
            let (mut message, deeper) = (protobuf::Fields(values), deeper()?);
            out.push('[');
            let start = out.len();
            while let Some((number, field)) = message.try_next()? {
                if number == 1 {
                    out.push_str(if out.len() > start { "," } else { "" });
                    json(any(field.try_bytes(number)?)?, deeper, out)?;
                }
            }
            out.push(']');
        }
        Any::Map(members) => {
            let (mut message, deeper) = (protobuf::Fields(members), deeper()?);
            // If a key is repeated, the last value wins.
            let mut sorted = BTreeMap::new();
            while let Some((number, field)) = message.try_next()? {
                if number == 1 {
                    let (key, value) = key_value(field.try_bytes(number)?)?;
                    sorted.insert(key, value);
                }
            }
            out.push('{');
            for (at, (key, value)) in sorted.into_iter().enumerate() {
                out.push_str(if at > 0 { "," } else { "" });
                quote(key, out);
                out.push(':');
                json(any(value)?, deeper, out)?;
            }
            out.push('}');
        }
    }
    Ok(())
}
