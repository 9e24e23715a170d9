//! Reads the integers and strings of a JFR recording in place.

use std::borrow::Cow;

use tricord_profile::MAX_SYMBOL_BYTES;

use crate::error::Error;

/// Returns the error for a malformed recording.
pub(super) fn malformed(reason: &str) -> Error {
    Error::Invalid(format!("body is not a valid JFR recording: {reason}"))
}

/// A string in one of JFR's encodings.
#[derive(Clone, Copy, Debug)]
pub(super) enum EncodedString<'a> {
    Utf8(&'a [u8]),
    Latin1(&'a [u8]),
    /// One varint per UTF-16 code unit.
    Utf16(&'a [u8]),
    /// A key in the constant pool of `java.lang.String`.
    Pooled(u64),
}

impl<'a> EncodedString<'a> {
    /// Decodes at most [`MAX_SYMBOL_BYTES`] of the string, and replaces invalid characters. A pooled string
    /// is empty, so the caller must resolve it first.
    pub(super) fn decode(self) -> Cow<'a, str> {
        let truncate = |bytes: &'a [u8]| &bytes[..bytes.len().min(MAX_SYMBOL_BYTES)];
        match self {
            Self::Utf8(bytes) => String::from_utf8_lossy(truncate(bytes)),
            Self::Latin1(bytes) => Cow::Owned(truncate(bytes).iter().copied().map(char::from).collect()),
            Self::Utf16(bytes) => {
                let mut input = Cursor(truncate(bytes));
                let units = std::iter::from_fn(|| input.varint().ok().map(|unit| unit as u16));
                let chars = char::decode_utf16(units).map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER));
                Cow::Owned(chars.collect())
            }
            Self::Pooled(_) => Cow::Borrowed(""),
        }
    }
}

/// The unread bytes of a chunk, event or value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cursor<'a>(pub(super) &'a [u8]);

impl<'a> Cursor<'a> {
    pub(super) fn bytes(&mut self, length: u64) -> Result<&'a [u8], Error> {
        let split = usize::try_from(length).ok().and_then(|length| self.0.split_at_checked(length));
        let (bytes, rest) = split.ok_or_else(|| malformed("data is truncated"))?;
        self.0 = rest;
        Ok(bytes)
    }

    /// Reads a big-endian integer of at most eight bytes.
    pub(super) fn fixed(&mut self, length: u64) -> Result<u64, Error> {
        Ok(self.bytes(length)?.iter().fold(0, |value, byte| (value << 8) | u64::from(*byte)))
    }

    /// Reads a varint. Unlike in protobuf, the ninth byte is the last and contributes eight bits.
    pub(super) fn varint(&mut self) -> Result<u64, Error> {
        let mut value = 0;
        for index in 0..8 {
            let byte = self.fixed(1)?;
            value |= (byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Ok(value | (self.fixed(1)? << 56))
    }

    pub(super) fn skip_varints(&mut self, count: u64) -> Result<(), Error> {
        (0..count).try_for_each(|_| self.varint().map(|_| ()))
    }

    pub(super) fn string(&mut self) -> Result<EncodedString<'a>, Error> {
        let encoding = self.fixed(1)?;
        // Null and the empty string.
        if encoding <= 1 {
            return Ok(EncodedString::Utf8(&[]));
        }
        let number = self.varint()?;
        match encoding {
            2 => Ok(EncodedString::Pooled(number)),
            3 => Ok(EncodedString::Utf8(self.bytes(number)?)),
            4 => {
                let start = self.0;
                self.skip_varints(number)?;
                Ok(EncodedString::Utf16(&start[..start.len() - self.0.len()]))
            }
            5 => Ok(EncodedString::Latin1(self.bytes(number)?)),
            _ => Err(malformed("unknown string encoding")),
        }
    }

    /// Reads an event, and returns its class ID and its fields. The size prefix includes itself.
    pub(super) fn event(&mut self) -> Result<(u64, Self), Error> {
        let mut prefix = *self;
        let size = prefix.varint()?;
        let mut event = Self(self.bytes(size)?);
        event.varint()?;
        let class_id = event.varint()?;
        Ok((class_id, event))
    }
}
