//! Zero-copy protobuf reader.
//!
//! Generated decoders build a struct for every nested message before a request can be validated, so two bytes
//! of input can take hundreds of bytes of memory. [`ProtoFields`] reads fields in place, allocates nothing
//! and checks every length.
//!
//! Use the `try_` methods for untrusted input: they report malformed bytes as a [`WireError`]. The iterator
//! and the lookup functions are for messages that ingestion has already validated: they stop at malformed
//! bytes and return defaults.

use std::borrow::Cow;

use crate::codec::{CodecError, split_varint};

/// An error in a protobuf message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The input ends inside a field.
    #[error("message ends inside a field")]
    Truncated,
    /// A tag or varint is invalid.
    #[error("malformed field")]
    Malformed,
    /// The field with this number has a different wire type than its definition.
    #[error("field {0} has the wrong wire type")]
    WrongType(u32),
    /// The string field with this number is not UTF-8.
    #[error("field {0} is not valid UTF-8")]
    NotUtf8(u32),
    /// Messages are nested deeper than this limit.
    #[error("messages are nested deeper than {0} levels")]
    TooDeep(u32),
}

/// A field's value, borrowed from its message.
///
/// The `try_` methods fail with [`WireError::WrongType`] for any other wire type. Their `number` is the field
/// number to report.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum WireValue<'a> {
    /// Wire type 0.
    Varint(u64),
    /// Wire type 1.
    Fixed64(u64),
    /// Wire type 2.
    Bytes(&'a [u8]),
    /// Wire type 5.
    Fixed32(u32),
}

impl<'a> WireValue<'a> {
    /// Returns the bytes of a length-delimited field, or an empty slice for other wire types.
    #[must_use]
    #[inline]
    pub fn bytes(self) -> &'a [u8] {
        if let Self::Bytes(bytes) = self { bytes } else { &[] }
    }

    /// Returns the value of a numeric field, or 0 for a length-delimited field.
    #[must_use]
    #[inline]
    pub fn number(self) -> u64 {
        match self {
            Self::Varint(number) | Self::Fixed64(number) => number,
            Self::Fixed32(number) => u64::from(number),
            Self::Bytes(_) => 0,
        }
    }

    /// Returns the bytes of a length-delimited field.
    #[inline]
    pub fn try_bytes(self, number: u32) -> Result<&'a [u8], WireError> {
        if let Self::Bytes(value) = self { Ok(value) } else { Err(WireError::WrongType(number)) }
    }

    /// Returns the text of a string field, or [`WireError::NotUtf8`].
    #[inline]
    pub fn try_str(self, number: u32) -> Result<&'a str, WireError> {
        std::str::from_utf8(self.try_bytes(number)?).map_err(|_| WireError::NotUtf8(number))
    }

    /// Returns an unsigned or two's complement varint.
    #[inline]
    pub fn try_varint(self, number: u32) -> Result<u64, WireError> {
        if let Self::Varint(value) = self { Ok(value) } else { Err(WireError::WrongType(number)) }
    }

    /// Returns a zigzag-encoded varint.
    #[inline]
    pub fn try_zigzag(self, number: u32) -> Result<i64, WireError> {
        Ok(unzigzag(self.try_varint(number)?))
    }

    /// Returns a fixed64 value.
    #[inline]
    pub fn try_fixed64(self, number: u32) -> Result<u64, WireError> {
        if let Self::Fixed64(value) = self { Ok(value) } else { Err(WireError::WrongType(number)) }
    }

    /// Returns a double with its exact bits.
    #[inline]
    pub fn try_double(self, number: u32) -> Result<f64, WireError> {
        Ok(f64::from_bits(self.try_fixed64(number)?))
    }
}

/// Decodes a zigzag-encoded integer.
#[must_use]
#[inline]
pub fn unzigzag(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

/// A cursor over the fields of a message, in encoded order.
#[derive(Clone, Copy, Debug)]
pub struct ProtoFields<'a>(
    /// The unread bytes.
    pub &'a [u8],
);

impl<'a> ProtoFields<'a> {
    /// Returns the next field with its number, or `None` at the end of the message.
    ///
    /// # Errors
    /// [`WireError::Truncated`] or [`WireError::Malformed`]. Unlike the iterator, it also rejects field
    /// numbers outside protobuf's range.
    #[inline(always)]
    pub fn try_next(&mut self) -> Result<Option<(u32, WireValue<'a>)>, WireError> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let tag = self.varint()?;
        let number = u32::try_from(tag >> 3).map_err(|_| WireError::Malformed)?;
        if number == 0 || number >= 1 << 29 {
            return Err(WireError::Malformed);
        }
        Ok(Some((number, self.value(tag)?)))
    }

    /// Returns whether all bytes have been read.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads a varint without a tag, as in a packed field.
    ///
    /// # Errors
    /// [`WireError::Truncated`], or [`WireError::Malformed`] if the value exceeds 64 bits.
    #[inline]
    pub fn varint(&mut self) -> Result<u64, WireError> {
        let (value, rest) = split_varint(self.0).map_err(|error| match error {
            CodecError::Truncated => WireError::Truncated,
            CodecError::Invalid(_) => WireError::Malformed,
        })?;
        self.0 = rest;
        Ok(value)
    }

    /// Reads a fixed64 value without a tag, as in a packed field.
    ///
    /// # Errors
    /// [`WireError::Truncated`] if fewer than eight bytes remain.
    #[inline]
    pub fn fixed64(&mut self) -> Result<u64, WireError> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    /// Reads the value that follows `tag`. Like `next` and `try_next`, it is always inlined, so that the cursor
    /// and the value stay in registers.
    #[inline(always)]
    fn value(&mut self, tag: u64) -> Result<WireValue<'a>, WireError> {
        Ok(match tag & 7 {
            0 => WireValue::Varint(self.varint()?),
            1 => WireValue::Fixed64(self.fixed64()?),
            2 => {
                let len = usize::try_from(self.varint()?).map_err(|_| WireError::Truncated)?;
                let (bytes, rest) = self.0.split_at_checked(len).ok_or(WireError::Truncated)?;
                self.0 = rest;
                WireValue::Bytes(bytes)
            }
            5 => WireValue::Fixed32(u32::from_le_bytes(self.array()?)),
            // Groups were never part of proto3.
            _ => return Err(WireError::Malformed),
        })
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], WireError> {
        let (bytes, rest) = self.0.split_first_chunk::<N>().ok_or(WireError::Truncated)?;
        self.0 = rest;
        Ok(*bytes)
    }
}

impl<'a> Iterator for ProtoFields<'a> {
    type Item = (u32, WireValue<'a>);

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let tag = self.varint().ok()?;
        let value = self.value(tag).ok()?;
        Some((u32::try_from(tag >> 3).ok()?, value))
    }
}

/// Iterates over the bytes of every occurrence of field `number`, such as a repeated message.
pub fn messages(message: &[u8], number: u32) -> impl Iterator<Item = &[u8]> {
    ProtoFields(message)
        .filter(move |(field_number, _)| *field_number == number)
        .map(|(_, value)| value.bytes())
}

/// Calls `visit` with the bytes of every occurrence of field `number`.
///
/// # Errors
/// The first error of `visit`, or a [`WireError`] if the message is malformed, which [`messages`] ignores.
pub fn for_each_message<'a, E: From<WireError>>(
    message: &'a [u8],
    number: u32,
    mut visit: impl FnMut(&'a [u8]) -> Result<(), E>,
) -> Result<(), E> {
    let mut fields = ProtoFields(message);
    while let Some((field_number, value)) = fields.try_next()? {
        if field_number == number {
            visit(value.try_bytes(number)?)?;
        }
    }
    Ok(())
}

/// Returns string field `number`, or an empty string if it is missing or not valid UTF-8.
#[must_use]
pub fn text(message: &[u8], number: u32) -> &str {
    std::str::from_utf8(bytes(message, number)).unwrap_or_default()
}

/// Returns length-delimited field `number`, or an empty slice if it is missing.
#[must_use]
pub fn bytes(message: &[u8], number: u32) -> &[u8] {
    // As in protobuf, the last occurrence of a field wins.
    messages(message, number).last().unwrap_or_default()
}

/// Returns numeric field `number`, or 0 if it is missing.
#[must_use]
pub fn number(message: &[u8], number: u32) -> u64 {
    ProtoFields(message)
        .filter(|(field_number, _)| *field_number == number)
        .last()
        .map_or(0, |(_, value)| value.number())
}

/// Returns the OTLP attribute `key` as a string, or `None` if it is missing, empty or not a scalar. `number`
/// is the field number of the message's attribute list.
#[must_use]
pub fn attribute_text<'a>(message: &'a [u8], number: u32, key: &str) -> Option<Cow<'a, str>> {
    value_text(messages(message, number).find(|pair| key_and_value(pair).0 == key.as_bytes())?)
}

/// Fast path that splits an OTLP `KeyValue` into its key and encoded value. It returns `None` unless the
/// message has exactly these two fields, each shorter than 128 bytes, which is nearly always the case. SDKs
/// write the key first, and the Collector writes it last.
#[must_use]
#[inline]
pub fn parse_short_key_value(pair: &[u8]) -> Option<(&[u8], &[u8])> {
    const KEY: u8 = 1 << 3 | 2;
    const VALUE: u8 = 2 << 3 | 2;
    let [first_tag, first_len @ 0..0x80, rest @ ..] = pair else { return None };
    let (first, rest) = rest.split_at_checked(usize::from(*first_len))?;
    let [second_tag, second_len @ 0..0x80, second @ ..] = rest else { return None };

    match (*first_tag, *second_tag) {
        _ if second.len() != usize::from(*second_len) => None,
        (KEY, VALUE) => Some((first, second)),
        (VALUE, KEY) => Some((second, first)),
        _ => None,
    }
}

/// Returns the key and the encoded value of an OTLP `KeyValue` in any encoding.
#[must_use]
#[inline]
pub fn key_and_value(pair: &[u8]) -> (&[u8], &[u8]) {
    parse_short_key_value(pair).unwrap_or_else(|| (bytes(pair, 1), bytes(pair, 2)))
}

/// Returns the value of an OTLP `KeyValue` as a string, or `None` if it is empty or not a string, boolean or
/// number.
#[must_use]
pub fn value_text(pair: &[u8]) -> Option<Cow<'_, str>> {
    let (number, value) = ProtoFields(messages(pair, 2).last()?).last()?;
    let text: Cow<'_, str> = match (number, value) {
        (1, WireValue::Bytes(text)) => std::str::from_utf8(text).ok()?.into(),
        (2, value) => if value.number() != 0 { "true" } else { "false" }.into(),
        (3, value) => (value.number() as i64).to_string().into(),
        (4, value) => f64::from_bits(value.number()).to_string().into(),
        _ => return None,
    };
    Some(text).filter(|text| !text.is_empty())
}

/// Encoders for the few messages that are written without prost.
pub mod put {
    use super::WireValue;
    use crate::codec::Writer;

    /// Appends a bare varint, as inside a packed field.
    #[inline]
    pub fn raw_varint(value: u64, out: &mut Vec<u8>) {
        Writer::new(out).u64(value);
    }

    /// Appends a tag.
    #[inline]
    pub fn tag(number: u32, wire_type: u8, out: &mut Vec<u8>) {
        raw_varint(u64::from(number) << 3 | u64::from(wire_type), out);
    }

    /// Appends a varint field.
    #[inline]
    pub fn varint(number: u32, value: u64, out: &mut Vec<u8>) {
        tag(number, 0, out);
        raw_varint(value, out);
    }

    /// Appends a fixed64 or double field.
    #[inline]
    pub fn fixed64(number: u32, value: u64, out: &mut Vec<u8>) {
        tag(number, 1, out);
        out.extend_from_slice(&value.to_le_bytes());
    }

    /// Appends a fixed32 field.
    #[inline]
    pub fn fixed32(number: u32, value: u32, out: &mut Vec<u8>) {
        tag(number, 5, out);
        out.extend_from_slice(&value.to_le_bytes());
    }

    /// Appends a length-delimited field.
    #[inline]
    pub fn bytes(number: u32, bytes: &[u8], out: &mut Vec<u8>) {
        tag(number, 2, out);
        raw_varint(bytes.len() as u64, out);
        out.extend_from_slice(bytes);
    }

    /// Appends a field of any wire type.
    #[inline]
    pub fn field(number: u32, value: WireValue<'_>, out: &mut Vec<u8>) {
        match value {
            WireValue::Varint(value) => varint(number, value, out),
            WireValue::Fixed64(value) => fixed64(number, value, out),
            WireValue::Bytes(value) => bytes(number, value, out),
            WireValue::Fixed32(value) => fixed32(number, value, out),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_fields_in_order() {
        let mut bytes = Vec::new();
        put::varint(1, u64::MAX, &mut bytes);
        put::bytes(2, b"text", &mut bytes);
        put::fixed64(300, 7, &mut bytes);
        let mut message = ProtoFields(&bytes);
        assert_eq!(message.try_next(), Ok(Some((1, WireValue::Varint(u64::MAX)))));
        assert_eq!(message.try_next(), Ok(Some((2, WireValue::Bytes(b"text")))));
        assert_eq!(message.try_next(), Ok(Some((300, WireValue::Fixed64(7)))));
        assert_eq!(message.try_next(), Ok(None));
    }

    #[test]
    fn reports_truncated_and_malformed_fields() {
        let check =
            |bytes: &[u8], expected| assert_eq!(ProtoFields(bytes).try_next(), Err(expected), "{bytes:?}");
        check(&[0x08], WireError::Truncated);
        check(&[0x0a, 5, 1], WireError::Truncated);
        check(&[0x0a, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1], WireError::Truncated);
        check(&[0x08, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2], WireError::Malformed);
        check(&[0x0b], WireError::Malformed);
        check(&[0x00, 0], WireError::Malformed);
    }

    #[test]
    fn iteration_accepts_field_zero_and_ends_at_an_error() {
        let fields: Vec<_> = ProtoFields(&[0x00, 7, 0x08, 1, 0x0a, 5, 1]).collect();
        assert_eq!(fields, [(0, WireValue::Varint(7)), (1, WireValue::Varint(1))]);
    }

    #[test]
    fn decodes_zigzag_integers() {
        let decoded: Vec<i64> = [0, 1, 2, 3, u64::MAX].into_iter().map(unzigzag).collect();
        assert_eq!(decoded, [0, -1, 1, -2, i64::MIN]);
    }
}
