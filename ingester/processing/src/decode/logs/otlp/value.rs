//! Converts OTLP attributes and log bodies to strings, borrowing from the request if possible.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use tricord_model::protobuf::{self, WireError, for_each_message};

use super::super::super::json::{format_float, push_quoted};
use super::super::{FieldText, RecordFields};

/// Maximum nesting depth of lists and maps.
const MAX_DEPTH: u32 = 32;

/// Returns the key and the encoded value of a `KeyValue`.
fn decode_key_value(bytes: &[u8]) -> Result<(&str, &[u8]), WireError> {
    let mut key = "";
    let mut value = &[][..];
    let mut message = protobuf::ProtoFields(bytes);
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
enum AnyValueRef<'a> {
    Empty,
    Text(&'a str),
    Bool(bool),
    Int(i64),
    Double(f64),
    List(&'a [u8]),
    Map(&'a [u8]),
    Bytes(&'a [u8]),
}

fn decode_any_value(bytes: &[u8]) -> Result<AnyValueRef<'_>, WireError> {
    let mut value = AnyValueRef::Empty;
    let mut message = protobuf::ProtoFields(bytes);
    while let Some((number, field)) = message.try_next()? {
        value = match number {
            1 => AnyValueRef::Text(field.try_str(number)?),
            2 => AnyValueRef::Bool(field.try_varint(number)? != 0),
            3 => AnyValueRef::Int(field.try_varint(number)? as i64),
            4 => AnyValueRef::Double(field.try_double(number)?),
            5 => AnyValueRef::List(field.try_bytes(number)?),
            6 => AnyValueRef::Map(field.try_bytes(number)?),
            7 => AnyValueRef::Bytes(field.try_bytes(number)?),
            _ => continue,
        };
    }
    Ok(value)
}

/// Adds an attribute to `fields`. A map is flattened into one field per member.
pub(super) fn push_attribute<'a>(bytes: &'a [u8], fields: &mut RecordFields<'a>) -> Result<(), WireError> {
    let (key, value) = decode_key_value(bytes)?;
    fields.begin_key(key);
    let name = fields.sanitize_name(key);
    push_flattened(name, value, MAX_DEPTH, fields)
}

fn push_flattened<'a>(
    name: FieldText<'a>,
    value: &'a [u8],
    max_depth: u32,
    fields: &mut RecordFields<'a>,
) -> Result<(), WireError> {
    let value = decode_any_value(value)?;
    let AnyValueRef::Map(members) = value else {
        let value = value_to_text(value, fields)?;
        fields.push(name, value);
        return Ok(());
    };

    let remaining_depth = max_depth.checked_sub(1).ok_or(WireError::TooDeep(MAX_DEPTH))?;
    for_each_message(members, 1, |member| {
        let (key, value) = decode_key_value(member)?;
        let name = fields.nested_name(name, key);
        push_flattened(name, value, remaining_depth, fields)
    })
}

/// Converts an encoded `AnyValue` to a string. Lists and maps become JSON.
pub(super) fn decode_as_text<'a>(
    bytes: &'a [u8],
    fields: &mut RecordFields<'a>,
) -> Result<FieldText<'a>, WireError> {
    value_to_text(decode_any_value(bytes)?, fields)
}

fn value_to_text<'a>(
    value: AnyValueRef<'a>,
    fields: &mut RecordFields<'a>,
) -> Result<FieldText<'a>, WireError> {
    // These values take several times their encoded size as text.
    if let AnyValueRef::Bytes(encoded) | AnyValueRef::List(encoded) | AnyValueRef::Map(encoded) = value
        && !fields.try_reserve(encoded.len())
    {
        return Ok(FieldText::Borrowed(""));
    }

    Ok(match value {
        AnyValueRef::Empty => FieldText::Borrowed(""),
        AnyValueRef::Text(text) => FieldText::Borrowed(text),
        AnyValueRef::Bool(value) => FieldText::Borrowed(if value { "true" } else { "false" }),
        AnyValueRef::Int(value) => fields.write_display(value),
        AnyValueRef::Double(value) => fields.write_text(|out| out.push_str(&format_float(value))),
        AnyValueRef::Bytes(bytes) => {
            let mut base64 = std::mem::take(&mut fields.base64);
            let text = fields.write_text(|out| write_base64(bytes, out, &mut base64));
            fields.base64 = base64;
            text
        }
        AnyValueRef::List(_) | AnyValueRef::Map(_) => {
            let mut result = Ok(());
            let mut base64 = std::mem::take(&mut fields.base64);
            let text = fields.write_text(|out| result = write_json(value, MAX_DEPTH, out, &mut base64));
            fields.base64 = base64;
            result?;
            text
        }
    })
}

/// Appends `bytes` to `out`, the buffer of the record's fields, and adds their text to `base64`.
fn write_base64(bytes: &[u8], out: &mut String, base64: &mut Vec<FieldText<'_>>) {
    let start = out.len();
    BASE64_STANDARD.encode_string(bytes, out);
    base64.extend((!bytes.is_empty()).then_some(FieldText::Buffered(start, out.len())));
}

/// Appends a value as JSON, with map keys sorted.
fn write_json(
    value: AnyValueRef<'_>,
    max_depth: u32,
    out: &mut String,
    base64: &mut Vec<FieldText<'_>>,
) -> Result<(), WireError> {
    let remaining_depth = || max_depth.checked_sub(1).ok_or(WireError::TooDeep(MAX_DEPTH));
    match value {
        AnyValueRef::Text(text) => push_quoted(text, out),
        AnyValueRef::Bool(value) => out.push_str(if value { "true" } else { "false" }),
        AnyValueRef::Int(value) => out.push_str(&value.to_string()),
        AnyValueRef::Double(value) if value.is_finite() => out.push_str(&format_float(value)),
        // JSON has no infinity and no NaN.
        AnyValueRef::Empty | AnyValueRef::Double(_) => out.push_str("null"),
        AnyValueRef::Bytes(bytes) => {
            out.push('"');
            write_base64(bytes, out, base64);
            out.push('"');
        }
        AnyValueRef::List(values) => {
            let remaining_depth = remaining_depth()?;

            out.push('[');
            let start = out.len();
            for_each_message(values, 1, |value| {
                out.push_str(if out.len() > start { "," } else { "" });
                write_json(decode_any_value(value)?, remaining_depth, out, base64)
            })?;
            out.push(']');
        }
        AnyValueRef::Map(members) => {
            let remaining_depth = remaining_depth()?;
            // If a key is repeated, the last value wins.
            let mut sorted: BTreeMap<&str, &[u8]> = BTreeMap::new();
            for_each_message::<WireError>(members, 1, |member| {
                let (key, value) = decode_key_value(member)?;
                sorted.insert(key, value);
                Ok(())
            })?;

            out.push('{');
            for (index, (key, value)) in sorted.into_iter().enumerate() {
                out.push_str(if index > 0 { "," } else { "" });
                push_quoted(key, out);
                out.push(':');
                write_json(decode_any_value(value)?, remaining_depth, out, base64)?;
            }
            out.push('}');
        }
    }
    Ok(())
}
