//! Converts a message to its canonical encoding:
//!
//! - Fields are in ascending order of their numbers. The elements of a repeated field keep their order.
//! - A field that is not repeated occurs once. As protobuf defines, the last scalar wins and messages are merged.
//! - Fields with their default value are omitted, and so is an empty status. An attribute always has its `value`,
//!   whose variant is written even if it is zero or empty.
//! - Varints have their shortest form, and `true` is 1.
//! - Unknown fields keep their values. In an `AnyValue` they come first, because readers take its last field.

use std::borrow::Cow;
use std::ptr;

use tricord_model::protobuf::{ProtoFields, WireError, WireValue, parse_short_key_value, put};

use crate::MAX_DEPTH;
use crate::schema::{ANY_VALUE, FieldKind, FieldSchema, KEY_VALUE, MessageSchema, tag};

/// No OTLP message has a known field with this number or a higher one.
const FIRST_UNKNOWN_NUMBER: u32 = 17;
/// A bit for the field number of each variant of `AnyValue`.
const VARIANT_NUMBERS: u32 = 0b1111_1110;
/// Field number of `KeyValue.value`.
const VALUE_FIELD: u32 = 2;

/// Appends the canonical encoding of `message` to `out`. Packed fields, which only metrics have, stay as they are.
///
/// # Errors
/// [`WireError`] if the message is malformed. `out` may then have a part of it.
pub fn canonicalize(schema: &MessageSchema, message: &[u8], out: &mut Vec<u8>) -> Result<(), WireError> {
    write_fields(schema, message, MAX_DEPTH, out)
}

/// Returns the canonical encoding of `message`, or `message` itself if it is canonical or malformed.
#[must_use]
pub fn canonical_bytes<'a>(schema: &MessageSchema, message: &'a [u8]) -> Cow<'a, [u8]> {
    let mut canonical = Vec::with_capacity(message.len());
    match canonicalize(schema, message, &mut canonical) {
        Ok(()) if canonical != message => Cow::Owned(canonical),
        _ => Cow::Borrowed(message),
    }
}

/// Locates the fields of a message by number, so that they can be read in ascending order without sorting them.
#[derive(Default)]
struct FieldExtents {
    /// A bit for each field number that occurs. The highest stands for all numbers from [`FIRST_UNKNOWN_NUMBER`].
    numbers: u32,
    /// For each number, the start of its first occurrence and the end of its last.
    extents: [(usize, usize); FIRST_UNKNOWN_NUMBER as usize + 1],
}

impl FieldExtents {
    fn locate(&mut self, message: &[u8]) -> Result<(), WireError> {
        let mut fields = ProtoFields(message);
        let mut start = 0;
        while let Some((number, _)) = fields.try_next()? {
            let number = number.min(FIRST_UNKNOWN_NUMBER);
            let extent = &mut self.extents[number as usize];
            if self.numbers & 1 << number == 0 {
                extent.0 = start;
            }

            start = message.len() - fields.0.len();
            extent.1 = start;
            self.numbers |= 1 << number;
        }
        Ok(())
    }

    /// Removes all known fields except the last, which is the variant of a `oneof`.
    fn retain_last_variant(&mut self, schema: &MessageSchema) {
        let variants = schema.fields.iter().map(|field| field.number);
        let present = variants.clone().filter(|number| self.numbers & 1 << number != 0);
        let last = present.max_by_key(|number| self.extents[*number as usize].1);

        variants.filter(|number| Some(*number) != last).for_each(|number| self.numbers &= !(1 << number));
    }
}

fn write_fields(
    schema: &MessageSchema,
    message: &[u8],
    depth: u32,
    out: &mut Vec<u8>,
) -> Result<(), WireError> {
    let depth = depth.checked_sub(1).ok_or(WireError::TooDeep(MAX_DEPTH))?;
    let is_oneof = ptr::eq(schema, &ANY_VALUE);
    let is_attribute = ptr::eq(schema, &KEY_VALUE);

    let mut located = FieldExtents::default();
    located.locate(message)?;
    if is_oneof && !located.numbers.is_power_of_two() {
        located.retain_last_variant(schema);
    }
    if is_attribute {
        located.numbers |= 1 << VALUE_FIELD;
    }

    let deferred = if is_oneof { VARIANT_NUMBERS } else { 0 };
    while located.numbers != 0 {
        let leading = located.numbers & !deferred;
        let number = if leading == 0 { located.numbers } else { leading }.trailing_zeros();
        located.numbers &= !(1 << number);
        let (start, end) = located.extents[number as usize];
        let fields = ProtoFields(&message[start..end]);

        match schema.field_by_number(number) {
            Some(field) => {
                let keeps_default = is_oneof || (is_attribute && number == VALUE_FIELD);
                write_field(field, fields, keeps_default, depth, out)?;
            }
            None => {
                let unknown = fields.filter(|(other, _)| (*other).min(FIRST_UNKNOWN_NUMBER) == number);
                let mut unknown = Vec::from_iter(unknown);
                unknown.sort_by_key(|(number, _)| *number);
                unknown.into_iter().for_each(|(number, value)| put::field(number, value, out));
            }
        }
    }
    Ok(())
}

/// Writes the occurrences of a known field among `fields`.
fn write_field(
    field: &FieldSchema,
    fields: ProtoFields<'_>,
    keeps_default: bool,
    depth: u32,
    out: &mut Vec<u8>,
) -> Result<(), WireError> {
    let number = field.number;
    let mut values = fields.filter(|(other, _)| *other == number).map(|(_, value)| value);

    match field.kind {
        FieldKind::Message(inner) if field.repeated => {
            for value in values {
                write_message(number, inner, value.try_bytes(number)?, depth, out)?;
            }
        }
        FieldKind::Message(inner) => {
            let first = values.next().map_or(Ok(&[][..]), |value| value.try_bytes(number))?;
            let mut merged = Cow::Borrowed(first);
            for value in values {
                merged.to_mut().extend_from_slice(value.try_bytes(number)?);
            }

            let start = out.len();
            if write_message(number, inner, &merged, depth, out)? == 0 && !keeps_default {
                out.truncate(start);
            }
        }
        _ if field.repeated => values.for_each(|value| put::field(number, value, out)),
        kind => match values.last() {
            Some(
                WireValue::Bytes([]) | WireValue::Varint(0) | WireValue::Fixed32(0) | WireValue::Fixed64(0),
            ) if !keeps_default => {}
            Some(WireValue::Varint(2..)) if matches!(kind, FieldKind::Bool) => put::varint(number, 1, out),
            Some(value) => put::field(number, value, out),
            None => {}
        },
    }
    Ok(())
}

/// Writes a message as a field, and returns the length of its content.
#[inline]
fn write_message(
    number: u32,
    schema: &MessageSchema,
    message: &[u8],
    depth: u32,
    out: &mut Vec<u8>,
) -> Result<usize, WireError> {
    put::tag(number, 2, out);

    // Most fields of a span are short attributes, whose key and value at most have to be swapped.
    if ptr::eq(schema, &KEY_VALUE)
        && let Some((key @ [_, ..], value)) = parse_short_key_value(message)
        && is_canonical_scalar(value)
    {
        put::raw_varint(message.len() as u64, out);
        out.extend_from_slice(&[1 << 3 | 2, key.len() as u8]);
        out.extend_from_slice(key);
        out.extend_from_slice(&[2 << 3 | 2, value.len() as u8]);
        out.extend_from_slice(value);
        return Ok(message.len());
    }

    // The length is not known yet, and usually takes one byte.
    out.push(0);
    let start = out.len();
    write_fields(schema, message, depth, out)?;

    let len = out.len() - start;
    if len < 0x80 {
        out[start - 1] = len as u8;
    } else {
        let mut prefix = Vec::new();
        put::raw_varint(len as u64, &mut prefix);
        out.splice(start - 1..start, prefix);
    }
    Ok(len)
}

/// Returns whether an `AnyValue` of less than 128 bytes is a string, boolean or number in its canonical encoding.
#[inline]
fn is_canonical_scalar(value: &[u8]) -> bool {
    match value {
        [tag::STRING, len, text @ ..] => text.len() == usize::from(*len),
        [tag::BOOL, 0 | 1] | [tag::INT, 0] => true,
        [tag::INT, leading @ .., 1..0x80] => leading.len() < 9 && leading.iter().all(|byte| *byte >= 0x80),
        [tag::DOUBLE, number @ ..] => number.len() == 8,
        _ => false,
    }
}
