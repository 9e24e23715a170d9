//! Replaces invalid UTF-8 in OTLP requests. C and C++ programs often copy raw bytes, such as HTTP headers
//! from bots, into attributes. One such attribute must not fail the thousands of spans or data points that a
//! collector batches with it.

use std::borrow::Cow;

use tricord_model::protobuf::{Fields, Wire, put};

use super::super::json::replace_lone_surrogates;
use super::Signal;
use super::check::MAX_DEPTH;
use super::schema::{Kind, Message};

/// Returns a protobuf request with `U+FFFD` in place of invalid UTF-8. Returns `None` if all strings are
/// valid or the request is otherwise malformed.
#[must_use]
pub fn with_valid_text(signal: Signal, bytes: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(bytes.len() + 64);
    message(signal.request(), bytes, MAX_DEPTH, &mut out)?.then_some(out)
}

/// Returns a JSON request with `U+FFFD` in place of invalid UTF-8 and lone surrogates, or `None` if it has
/// neither.
pub(crate) fn json_with_valid_text(bytes: &[u8]) -> Option<Vec<u8>> {
    match replace_lone_surrogates(String::from_utf8_lossy(bytes)) {
        Cow::Borrowed(_) => None,
        Cow::Owned(json) => Some(json.into_bytes()),
    }
}

/// Writes the repaired message to `out` and returns whether it changed, or `None` if it is malformed.
fn message(schema: &'static Message, bytes: &[u8], depth: u32, out: &mut Vec<u8>) -> Option<bool> {
    let depth = depth.checked_sub(1)?;
    let (mut walk, mut is_changed) = (Fields(bytes), false);
    while let Some((number, value)) = walk.try_next().ok()? {
        match (schema.field(number).map(|field| field.kind), value) {
            (Some(Kind::Message(inner)), Wire::Bytes(bytes)) => {
                let mut part = Vec::with_capacity(bytes.len());
                is_changed |= message(inner, bytes, depth, &mut part)?;
                put::bytes(number, &part, out);
            }
            (Some(Kind::Str), Wire::Bytes(bytes)) => {
                let text = String::from_utf8_lossy(bytes);
                is_changed |= matches!(text, Cow::Owned(_));
                put::bytes(number, text.as_bytes(), out);
            }
            (_, Wire::Bytes(bytes)) => put::bytes(number, bytes, out),
            (_, Wire::Varint(value)) => put::varint(number, value, out),
            (_, Wire::Fixed64(value)) => put::fixed64(number, value, out),
            (_, Wire::Fixed32(value)) => put::fixed32(number, value, out),
        }
    }
    Some(is_changed)
}
