//! Converts between an OTLP span message and named string columns.
//!
//! An attribute's column name is a lowercase type letter followed by its key. Span fields use a single
//! uppercase letter. The other fields (events, links, dropped counts and unknown fields) stay encoded, and are
//! called the remainder.
//!
//! The columns depend only on the content of a message, and converting them back gives its canonical encoding.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::ops::Range;

use itoa::{Buffer, Integer};

use tricord_model::codec::Writer;
use tricord_model::protobuf::{ProtoFields, WireError, WireValue, parse_short_key_value, put, text};
use tricord_model::{SpanView, TraceId};
use tricord_otlp::schema::{KEY_VALUE, SPAN};
use tricord_otlp::{canonical_bytes, canonicalize};

use super::SpanHeader;
use column::{BOOL, CODE, FLAGS, FLOAT, INT, KIND, MESSAGE, NAME, OTHER, STATE, TEXT};

/// Column names and attribute type prefixes in a span block. A field with its default value is omitted.
pub(super) mod column {
    /// `trace_state`
    pub(in super::super) const STATE: &str = "T";
    /// `name`
    pub(in super::super) const NAME: &str = "N";
    /// `kind`, as its number
    pub(in super::super) const KIND: &str = "K";
    /// `status.code`, as its number. Present whenever the status has a message.
    pub(in super::super) const CODE: &str = "C";
    /// `status.message`
    pub(in super::super) const MESSAGE: &str = "M";
    /// `flags`
    pub(in super::super) const FLAGS: &str = "F";
    /// Prefix for string attributes.
    pub(in super::super) const TEXT: u8 = b's';
    /// Prefix for integer attributes.
    pub(in super::super) const INT: u8 = b'i';
    /// Prefix for floating-point attributes.
    pub(in super::super) const FLOAT: u8 = b'd';
    /// Prefix for boolean attributes, stored as 0 or 1.
    pub(in super::super) const BOOL: u8 = b'b';
    /// Prefix for attributes of any other type, stored as the hex-encoded `KeyValue`.
    pub(in super::super) const OTHER: u8 = b'x';
}

/// A column's letter and its attribute key. The key is empty for span fields.
pub(super) type ColumnName<'a> = (u8, &'a str);

/// A column's name, and the range of its value in a text buffer.
type ColumnPair<'a> = (ColumnName<'a>, Range<usize>);

/// The size of the IDs and times in a message.
pub(super) const HEADER_BYTES: usize = 56;
/// The typical size of the tags and lengths of a column value in a message.
pub(super) const PAIR_OVERHEAD_BYTES: usize = 7;

/// A span message split into column values and its remainder. The buffers are reused for the next span.
#[derive(Debug, Default)]
pub(super) struct DecomposedSpan<'a> {
    /// The values in the order of their field numbers.
    pub(super) pairs: Vec<ColumnPair<'a>>,
    pub(super) remainder: Vec<u8>,
    pub(super) parent: Option<[u8; 8]>,
    attributes: Vec<ColumnPair<'a>>,
    /// The fields of the remainder before they get their canonical encoding.
    other_fields: Vec<u8>,
}

/// The fields of a span that occur once.
#[derive(Default)]
struct SingleFields<'a> {
    trace_id: &'a [u8],
    span_id: &'a [u8],
    state: &'a str,
    parent: &'a [u8],
    name: &'a str,
    kind: u64,
    start_ns: u64,
    end_ns: u64,
    status_message: &'a str,
    status_code: u64,
    flags: u32,
}

impl<'a> DecomposedSpan<'a> {
    /// Splits a message in any encoding, and appends its values to `text`.
    ///
    /// # Errors
    /// Fails if the message is malformed, or has other IDs or times than `span`. Ingestion stores no such span.
    pub(super) fn load(&mut self, span: &SpanView<'a>, text: &mut String) -> Result<(), WireError> {
        self.pairs.clear();
        self.remainder.clear();
        self.parent = None;

        let fields = self.read_fields(span.span, text)?;
        self.parent = fields.parent.try_into().ok();
        let has_same_ids = fields.trace_id == span.trace_id.0 && fields.span_id == span.span_id;
        if !has_same_ids || (fields.start_ns, fields.end_ns) != (span.start_ns, span.end_ns) {
            return Err(WireError::Malformed);
        }

        if self.parent.is_none() && !fields.parent.is_empty() {
            put::bytes(4, fields.parent, &mut self.other_fields);
        }
        if !self.other_fields.is_empty() {
            canonicalize(&SPAN, &self.other_fields, &mut self.remainder)?;
        }

        self.push_pairs(&fields, text);
        Ok(())
    }

    /// Collects the attributes and the fields of the remainder, and returns the other fields.
    fn read_fields(&mut self, message: &'a [u8], text: &mut String) -> Result<SingleFields<'a>, WireError> {
        self.attributes.clear();
        self.other_fields.clear();

        let mut single = SingleFields::default();
        let mut fields = ProtoFields(message);
        while let Some((number, value)) = fields.try_next()? {
            match (number, value) {
                (1, _) => single.trace_id = value.try_bytes(number)?,
                (2, _) => single.span_id = value.try_bytes(number)?,
                (3, _) => single.state = value.try_str(number)?,
                (4, _) => single.parent = value.try_bytes(number)?,
                (5, _) => single.name = value.try_str(number)?,
                (6, _) => single.kind = value.try_varint(number)?,
                (7, _) => single.start_ns = value.try_fixed64(number)?,
                (8, _) => single.end_ns = value.try_fixed64(number)?,
                (9, _) => self.attributes.push(decompose_attribute(value.try_bytes(number)?, text)?),
                (15, _) => self.read_status(value.try_bytes(number)?, &mut single)?,
                (16, WireValue::Fixed32(flags)) => single.flags = flags,
                _ => put::field(number, value, &mut self.other_fields),
            }
        }
        Ok(single)
    }

    fn read_status(&mut self, status: &'a [u8], single: &mut SingleFields<'a>) -> Result<(), WireError> {
        let mut fields = ProtoFields(status);
        while let Some((number, value)) = fields.try_next()? {
            match number {
                2 => single.status_message = value.try_str(number)?,
                3 => single.status_code = value.try_varint(number)?,
                // Protobuf merges this second status with the one in the columns.
                _ => {
                    let mut unknown = Vec::new();
                    put::field(number, value, &mut unknown);
                    put::bytes(15, &unknown, &mut self.other_fields);
                }
            }
        }
        Ok(())
    }

    fn push_pairs(&mut self, fields: &SingleFields<'a>, text: &mut String) {
        let name = |name: &str| (name.as_bytes()[0], "");
        let pairs = &mut self.pairs;

        for (column, value) in [(STATE, fields.state), (NAME, fields.name)] {
            if !value.is_empty() {
                pairs.push((name(column), push_text(value, text)));
            }
        }
        // A row without any value would be read as a verbatim message.
        if fields.kind != 0 || fields.name.is_empty() {
            pairs.push((name(KIND), push_number(fields.kind, text)));
        }

        pairs.append(&mut self.attributes);

        if !fields.status_message.is_empty() {
            pairs.push((name(MESSAGE), push_text(fields.status_message, text)));
        }
        if fields.status_code != 0 || !fields.status_message.is_empty() {
            pairs.push((name(CODE), push_number(fields.status_code, text)));
        }
        if fields.flags != 0 {
            pairs.push((name(FLAGS), push_number(fields.flags, text)));
        }
    }
}

fn push_text(value: &str, text: &mut String) -> Range<usize> {
    text.push_str(value);
    text.len() - value.len()..text.len()
}

fn push_number(number: impl Integer, text: &mut String) -> Range<usize> {
    push_text(Buffer::new().format(number), text)
}

/// Returns an attribute's column name, and appends its value to `buffer`.
#[inline]
fn decompose_attribute<'a>(key_value: &'a [u8], buffer: &mut String) -> Result<ColumnPair<'a>, WireError> {
    let start = buffer.len();
    if let Some((key, value)) = split_attribute(key_value)
        && let Ok(key) = std::str::from_utf8(key)
        && let Some(letter) = push_scalar(value, buffer)
    {
        return Ok(((letter, key), start..buffer.len()));
    }

    let mut canonical = Vec::with_capacity(key_value.len());
    canonicalize(&KEY_VALUE, key_value, &mut canonical)?;
    let scalar = split_attribute(&canonical).filter(|(key, _)| std::str::from_utf8(key).is_ok());

    let letter = scalar.and_then(|(_, value)| push_scalar(value, buffer)).unwrap_or_else(|| {
        let digits = canonical.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
        buffer.extend(digits.filter_map(|digit| char::from_digit(digit.into(), 16)));
        OTHER
    });
    Ok(((letter, text(key_value, 1)), start..buffer.len()))
}

/// Returns the key and the encoded value of a `KeyValue`, unless it has other fields or several values.
#[inline]
fn split_attribute(key_value: &[u8]) -> Option<(&[u8], &[u8])> {
    parse_short_key_value(key_value).or_else(|| {
        let (mut key, mut value) = (&[][..], None);
        let mut fields = ProtoFields(key_value);
        while let Some(field) = fields.try_next().ok()? {
            match field {
                (1, WireValue::Bytes(bytes)) => key = bytes,
                (2, WireValue::Bytes(bytes)) if value.is_none() => value = Some(bytes),
                _ => return None,
            }
        }
        Some((key, value?))
    })
}

/// Appends an `AnyValue` to `text` and returns its type letter, if it has only a string, a boolean or a finite number.
#[inline]
fn push_scalar(any_value: &[u8], text: &mut String) -> Option<u8> {
    let mut fields = ProtoFields(any_value);
    let field = fields.next().filter(|_| fields.is_empty())?;

    Some(match field {
        (1, WireValue::Bytes(value)) => {
            text.push_str(std::str::from_utf8(value).ok()?);
            TEXT
        }
        (2, WireValue::Varint(flag)) => {
            text.push(if flag == 0 { '0' } else { '1' });
            BOOL
        }
        (3, WireValue::Varint(number)) => {
            push_number(number as i64, text);
            INT
        }
        (4, WireValue::Fixed64(bits)) if f64::from_bits(bits).is_finite() => {
            write!(text, "{:?}", f64::from_bits(bits)).ok()?;
            FLOAT
        }
        _ => return None,
    })
}

/// Encodes a span message from its header, its column names and values, and its remainder. The inverse of
/// [`DecomposedSpan::load`]. A row without values has the entire message as its remainder.
pub(super) fn encode(
    trace_id: TraceId,
    header: &SpanHeader,
    pairs: &[(&str, &str)],
    remainder: &[u8],
) -> Vec<u8> {
    if pairs.is_empty() && !remainder.is_empty() {
        return canonical_bytes(&SPAN, remainder).into_owned();
    }

    let text_bytes: usize =
        pairs.iter().map(|(name, text)| name.len() + text.len() + PAIR_OVERHEAD_BYTES).sum();
    let mut message = Vec::with_capacity(HEADER_BYTES + text_bytes + remainder.len());
    let out = &mut message;

    // Blocks of older releases also have the default values that a client wrote.
    let field = |name: &str| {
        let found = pairs.iter().find(|(other, _)| other.as_bytes()[0] == name.as_bytes()[0]);
        found.map(|(_, text)| *text).filter(|text| !text.is_empty())
    };
    let number = |name: &str| field(name)?.parse::<u64>().ok().filter(|number| *number != 0);

    put::bytes(1, &trace_id.0, out);
    put::bytes(2, &header.id, out);
    field(STATE).inspect(|state| put::bytes(3, state.as_bytes(), out));
    header.parent.inspect(|parent| put::bytes(4, parent, out));
    field(NAME).inspect(|name| put::bytes(5, name.as_bytes(), out));
    number(KIND).inspect(|kind| put::varint(6, *kind, out));
    for (field, time) in [(7, header.start_ns), (8, header.end_ns)] {
        if time > 0 {
            put::fixed64(field, time, out);
        }
    }

    let mut has_encoded_fields = !remainder.is_empty();
    for (name, text) in pairs.iter().filter(|(name, _)| name.as_bytes()[0].is_ascii_lowercase()) {
        let letter = name.as_bytes()[0];
        has_encoded_fields |= letter == OTHER;
        write_attribute((letter, &name[1..]), text, out);
    }
    out.extend_from_slice(remainder);

    let mut status = Vec::new();
    field(MESSAGE).inspect(|message| put::bytes(2, message.as_bytes(), &mut status));
    number(CODE).inspect(|code| put::varint(3, *code, &mut status));
    if !status.is_empty() {
        put::bytes(15, &status, out);
    }
    number(FLAGS).inspect(|flags| put::fixed32(16, *flags as u32, out));

    // The remainder can have fields that belong elsewhere, and older releases kept the client's encoding.
    if has_encoded_fields && let Cow::Owned(canonical) = canonical_bytes(&SPAN, &message) {
        return canonical;
    }
    message
}

/// Writes a `KeyValue` as an attribute of a span.
fn write_attribute((letter, key): ColumnName<'_>, text: &str, out: &mut Vec<u8>) {
    let (number, value) = match letter {
        TEXT => (1, WireValue::Bytes(text.as_bytes())),
        BOOL => (2, WireValue::Varint(u64::from(text != "0"))),
        INT => (3, WireValue::Varint(text.parse::<i64>().unwrap_or(0) as u64)),
        FLOAT => (4, WireValue::Fixed64(text.parse::<f64>().unwrap_or(0.0).to_bits())),
        _ => return put::bytes(9, &decode_hex(text), out),
    };

    // Each tag takes one byte.
    let value_len = 1 + match value {
        WireValue::Bytes(text) => Writer::bytes_len(text.len()),
        WireValue::Varint(number) => Writer::u64_len(number),
        _ => size_of::<f64>(),
    };
    let key_len = if key.is_empty() { 0 } else { 1 + Writer::bytes_len(key.len()) };

    put::tag(9, 2, out);
    put::raw_varint((key_len + 1 + Writer::bytes_len(value_len)) as u64, out);
    if !key.is_empty() {
        put::bytes(1, key.as_bytes(), out);
    }
    put::tag(2, 2, out);
    put::raw_varint(value_len as u64, out);
    put::field(number, value, out);
}

/// Decodes a hex string without validating it.
pub(super) fn decode_hex(text: &str) -> Vec<u8> {
    let digit = |byte: u8| (byte & 0xf) + if byte > b'9' { 9 } else { 0 };
    text.as_bytes().chunks_exact(2).map(|pair| digit(pair[0]) << 4 | digit(pair[1])).collect()
}
