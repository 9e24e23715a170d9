//! Converts between an OTLP span message and named string columns.
//!
//! An attribute's column name is a lowercase type letter followed by its key. Span fields use a single
//! uppercase letter. The fields between the attributes and the status (events, links and dropped counts) are
//! kept as raw bytes, called the remainder.
//!
//! Clients normally write fields in field number order. A message that would not round-trip byte for byte is
//! stored verbatim.

use std::fmt::Write as _;
use std::ops::Range;

use itoa::{Buffer, Integer};

use tricord_model::codec::Writer;
use tricord_model::protobuf::{ProtoFields, WireValue, bytes, number, parse_short_key_value, text};
use tricord_model::{SpanView, TraceId};

use super::SpanHeader;
use column::{BOOL, CODE, FLAGS, FLOAT, INT, KIND, MESSAGE, NAME, OTHER, STATE, TEXT};

/// Column names and attribute type prefixes in a span block.
pub mod column {
    /// `trace_state`
    pub const STATE: &str = "T";
    /// `name`
    pub const NAME: &str = "N";
    /// `kind`, as its number
    pub const KIND: &str = "K";
    /// `status.code`, as its number. Present whenever the span has a status, even an empty one.
    pub const CODE: &str = "C";
    /// `status.message`
    pub const MESSAGE: &str = "M";
    /// `flags`
    pub const FLAGS: &str = "F";
    /// Prefix for string attributes.
    pub const TEXT: u8 = b's';
    /// Prefix for integer attributes.
    pub const INT: u8 = b'i';
    /// Prefix for floating-point attributes.
    pub const FLOAT: u8 = b'd';
    /// Prefix for boolean attributes, stored as 0 or 1.
    pub const BOOL: u8 = b'b';
    /// Prefix for attributes of any other type, stored as the hex-encoded `KeyValue`.
    pub const OTHER: u8 = b'x';
}

/// A column value: a string borrowed from the span, or the range of a formatted value in a scratch buffer.
#[derive(Clone, Debug)]
pub(super) enum FieldText<'a> {
    Borrowed(&'a str),
    Formatted(Range<usize>),
}

/// A column's letter and its attribute key. The key is empty for span fields.
pub(super) type ColumnName<'a> = (u8, &'a str);

/// A span message split into column values and raw bytes.
#[derive(Debug, Default)]
pub(super) struct DecomposedSpan<'a> {
    /// Column names and values, in message order.
    pub(super) pairs: Vec<(ColumnName<'a>, FieldText<'a>)>,
    /// The raw fields between the attributes and the status.
    pub(super) remainder: &'a [u8],
    pub(super) parent: &'a [u8],
    /// Whether [`encode`] reproduces the message exactly. This holds if the fields are in order and their
    /// re-encoded lengths add up to the message length, which rules out overlong encodings and unknown
    /// fields.
    pub(super) round_trips: bool,
}

/// The size of the IDs and times in a message.
pub(super) const HEADER_BYTES: usize = 56;
/// The typical size of the tags and lengths of a column value in a message.
pub(super) const PAIR_OVERHEAD_BYTES: usize = 7;

/// Avoids formatting single digits, which covers most span kinds and status codes.
const DIGITS: [&str; 10] = ["0", "1", "2", "3", "4", "5", "6", "7", "8", "9"];

fn push_number(number: impl Integer, scratch: &mut String) {
    scratch.push_str(Buffer::new().format(number));
}

/// Returns the encoded size of a length-delimited field with a one-byte tag and `len` bytes of content.
fn field_len(len: usize) -> usize {
    1 + Writer::bytes_len(len)
}

/// Splits a span message into `parts`, and appends formatted values to `scratch`.
pub(super) fn decompose<'a>(record: &SpanView<'a>, parts: &mut DecomposedSpan<'a>, scratch: &mut String) {
    parts.pairs.clear();
    (parts.remainder, parts.parent) = (&[], &[]);
    let number_text = |number: u64, scratch: &mut String| {
        if let Some(digit) = DIGITS.get(number as usize) {
            return FieldText::Borrowed(digit);
        }
        let start = scratch.len();
        push_number(number, scratch);
        FieldText::Formatted(start..scratch.len())
    };

    // `last_rank` checks the field order, `seen_fields` is a bit set of ranks, and `len` is the re-encoded
    // length.
    let mut last_rank = 0;
    let mut seen_fields = 0u32;
    let mut len = 0;
    let mut round_trips = true;
    let mut fields = ProtoFields(record.span);
    let encoded = record.span;
    let mut remainder: Option<Range<usize>> = None;

    loop {
        let start = encoded.len() - fields.0.len();
        let Some((field, wire)) = fields.next() else { break };
        let end = encoded.len() - fields.0.len();
        let mut borrowed_text = || {
            let text = std::str::from_utf8(wire.bytes());
            round_trips &= text.is_ok() && matches!(wire, WireValue::Bytes(_));
            FieldText::Borrowed(text.unwrap_or_default())
        };

        len += match field {
            1 | 2 => {
                let id = wire.bytes();
                let expected = [&record.trace_id.0[..], &record.span_id];
                round_trips &= id == expected[field as usize - 1];
                field_len(id.len())
            }
            3 => {
                parts.pairs.push(((STATE.as_bytes()[0], ""), borrowed_text()));
                field_len(wire.bytes().len())
            }
            4 => {
                parts.parent = wire.bytes();
                if parts.parent.is_empty() { 0 } else { field_len(parts.parent.len()) }
            }
            5 => {
                parts.pairs.push(((NAME.as_bytes()[0], ""), borrowed_text()));
                field_len(wire.bytes().len())
            }
            6 => {
                parts.pairs.push(((KIND.as_bytes()[0], ""), number_text(wire.number(), scratch)));
                round_trips &= matches!(wire, WireValue::Varint(_));
                1 + Writer::u64_len(wire.number())
            }
            7 | 8 => {
                let expected = [record.start_ns, record.end_ns][field as usize - 7];
                round_trips &= wire == WireValue::Fixed64(expected) && expected > 0;
                9
            }
            9 => {
                round_trips &= matches!(wire, WireValue::Bytes(_));
                let (pair, value_len) = decompose_attribute(wire.bytes(), scratch);
                parts.pairs.push(pair);
                1 + Writer::bytes_len(value_len)
            }
            10..=14 => {
                remainder = Some(remainder.map_or(start, |range| range.start)..end);
                end - start
            }
            15 => {
                let status = wire.bytes();
                let message = text(wire.bytes(), 2);
                // A fixed-width status code would be re-encoded as a varint.
                let is_code_varint = |(field, wire)| field != 3 || matches!(wire, WireValue::Varint(_));
                round_trips &= matches!(wire, WireValue::Bytes(_)) && ProtoFields(status).all(is_code_varint);

                let mut status_len = 0;
                if !message.is_empty() {
                    parts.pairs.push(((MESSAGE.as_bytes()[0], ""), FieldText::Borrowed(message)));
                    status_len += field_len(message.len());
                    round_trips &= status[0] == 2 << 3 | 2;
                }
                let code = number(status, 3);
                status_len += if code > 0 { 1 + Writer::u64_len(code) } else { 0 };
                parts.pairs.push(((CODE.as_bytes()[0], ""), number_text(code, scratch)));
                field_len(status_len)
            }
            16 => {
                parts.pairs.push(((FLAGS.as_bytes()[0], ""), number_text(wire.number(), scratch)));
                round_trips &= matches!(wire, WireValue::Fixed32(_));
                6
            }
            _ => 0,
        };

        // Attributes may repeat. So may the fields of the remainder, which share rank 10.
        let rank = if (10..=14).contains(&field) { 10 } else { field };
        round_trips &= rank > last_rank || (rank == last_rank && matches!(rank, 9 | 10));
        (last_rank, seen_fields) = (rank, seen_fields | 1 << rank.min(31));
    }

    let required = [(1, true), (2, true), (7, record.start_ns > 0), (8, record.end_ns > 0)];
    round_trips &=
        required.iter().all(|(field, is_required)| (seen_fields >> field & 1 == 1) == *is_required);
    parts.round_trips = round_trips && len == encoded.len();
    parts.remainder = remainder.map_or(&[], |range| &encoded[range]);
}

/// Returns an attribute's column name and value, and its re-encoded length.
fn decompose_attribute<'a>(
    key_value: &'a [u8],
    scratch: &mut String,
) -> ((ColumnName<'a>, FieldText<'a>), usize) {
    let (key, value) = match parse_short_key_value(key_value) {
        Some((key, value)) => (std::str::from_utf8(key).unwrap_or_default(), value),
        None => (text(key_value, 1), bytes(key_value, 2)),
    };

    let start = scratch.len();
    let (kind, value_len) = match ProtoFields(value).next() {
        Some((1, WireValue::Bytes(text))) => match std::str::from_utf8(text) {
            Ok(text) => {
                let len = attribute_len(key_value, key, field_len(text.len()));
                return (((TEXT, key), FieldText::Borrowed(text)), len);
            }
            Err(_) => (OTHER, 0),
        },
        Some((2, WireValue::Varint(flag))) if flag <= i64::MAX as u64 => {
            push_number(flag, scratch);
            (BOOL, 1 + Writer::u64_len(flag))
        }
        Some((3, WireValue::Varint(number))) => {
            push_number(number as i64, scratch);
            (INT, 1 + Writer::u64_len(number))
        }
        Some((4, WireValue::Fixed64(bits))) if f64::from_bits(bits).is_finite() => {
            // Writing to a `String` cannot fail.
            let _ = write!(scratch, "{:?}", f64::from_bits(bits));
            (FLOAT, 9)
        }
        _ => (OTHER, 0),
    };

    let mut len = attribute_len(key_value, key, value_len);
    if kind == OTHER {
        len = key_value.len();
        key_value.iter().for_each(|byte| {
            let _ = write!(scratch, "{byte:02x}");
        });
    }
    (((kind, key), FieldText::Formatted(start..scratch.len())), len)
}

/// Returns an attribute's re-encoded length, or 0 if its value precedes its key, so that the round-trip check
/// fails.
fn attribute_len(key_value: &[u8], key: &str, value_len: usize) -> usize {
    let value_len = field_len(value_len);
    match key.is_empty() {
        true => value_len,
        false if key_value[0] == 1 << 3 | 2 => field_len(key.len()) + value_len,
        false => 0,
    }
}

fn write_tag(field: u64, wire: u64, out: &mut Writer<'_>) {
    out.u64(field << 3 | wire);
}

fn write_length_delimited(field: u64, bytes: &[u8], out: &mut Writer<'_>) {
    write_tag(field, 2, out);
    out.bytes(bytes);
}

/// Encodes a span message from its header, its column names and values, and its remainder. The inverse of
/// [`decompose`].
pub(super) fn encode(
    trace_id: TraceId,
    header: &SpanHeader,
    pairs: &[(&str, &str)],
    remainder: &[u8],
) -> Vec<u8> {
    if pairs.is_empty() && !remainder.is_empty() {
        return remainder.to_vec();
    }

    let text_bytes: usize =
        pairs.iter().map(|(name, text)| name.len() + text.len() + PAIR_OVERHEAD_BYTES).sum();
    let mut message = Vec::with_capacity(HEADER_BYTES + text_bytes + remainder.len());
    let out = &mut Writer::new(&mut message);
    write_length_delimited(1, &trace_id.0, out);
    write_length_delimited(2, &header.id, out);

    let pairs = pairs.iter().map(|(name, text)| ((name.as_bytes()[0], &name[1..]), *text));
    let field = |name: &str| {
        let name = name.as_bytes()[0];
        pairs.clone().find(|((letter, _), _)| *letter == name).map(|(_, text)| text)
    };
    let number = |name: &str| field(name).and_then(|text| text.parse::<u64>().ok());

    if let Some(state) = field(STATE) {
        write_length_delimited(3, state.as_bytes(), out);
    }
    if let Some(parent) = &header.parent {
        write_length_delimited(4, parent, out);
    }
    if let Some(name) = field(NAME) {
        write_length_delimited(5, name.as_bytes(), out);
    }
    if let Some(kind) = number(KIND) {
        write_tag(6, 0, out);
        out.u64(kind);
    }
    for (field, time) in [(7, header.start_ns), (8, header.end_ns)] {
        if time > 0 {
            write_tag(field, 1, out);
            out.raw(&time.to_le_bytes());
        }
    }

    for ((kind, name), text) in pairs.clone().filter(|((letter, _), _)| letter.is_ascii_lowercase()) {
        write_tag(9, 2, out);
        write_attribute(kind, name, text, out);
    }
    out.raw(remainder);

    if let Some(code) = number(CODE) {
        let mut status = Vec::new();
        let inner = &mut Writer::new(&mut status);
        if let Some(message) = field(MESSAGE) {
            write_length_delimited(2, message.as_bytes(), inner);
        }
        if code > 0 {
            write_tag(3, 0, inner);
            inner.u64(code);
        }
        write_length_delimited(15, &status, out);
    }
    if let Some(flags) = number(FLAGS) {
        write_tag(16, 5, out);
        out.raw(&(flags as u32).to_le_bytes());
    }
    message
}

/// Writes a length-prefixed `KeyValue`.
fn write_attribute(kind: u8, name: &str, text: &str, out: &mut Writer<'_>) {
    if kind == OTHER {
        return out.bytes(&decode_hex(text));
    }

    // One tag byte and a varint of at most ten bytes.
    let mut value = [0; 11];
    let value: &[u8] = match kind {
        INT | BOOL => {
            let number = text.parse::<i64>().unwrap_or(0) as u64;
            value[0] = if kind == INT { 3 << 3 } else { 2 << 3 };
            let mut remaining = number;
            let mut index = 1;
            while remaining >= 0x80 {
                value[index] = remaining as u8 | 0x80;
                remaining >>= 7;
                index += 1;
            }
            value[index] = remaining as u8;
            &value[..=index]
        }
        FLOAT => {
            value[0] = 4 << 3 | 1;
            value[1..9].copy_from_slice(&text.parse::<f64>().unwrap_or(0.0).to_le_bytes());
            &value[..9]
        }
        _ => &[],
    };

    let text_len = 1 + Writer::bytes_len(text.len());
    let value_len = if kind == TEXT { text_len } else { value.len() };
    let key_len = if name.is_empty() { 0 } else { 1 + Writer::bytes_len(name.len()) };
    out.u64((key_len + 1 + Writer::bytes_len(value_len)) as u64);

    if !name.is_empty() {
        write_length_delimited(1, name.as_bytes(), out);
    }
    write_tag(2, 2, out);
    if kind == TEXT {
        out.u64(value_len as u64);
        write_length_delimited(1, text.as_bytes(), out);
    } else {
        out.bytes(value);
    }
}

/// Decodes a hex string without validating it.
pub(super) fn decode_hex(text: &str) -> Vec<u8> {
    let digit = |byte: u8| (byte & 0xf) + if byte > b'9' { 9 } else { 0 };
    text.as_bytes().chunks_exact(2).map(|pair| digit(pair[0]) << 4 | digit(pair[1])).collect()
}
