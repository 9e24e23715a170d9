//! Replaces invalid UTF-8 in OTLP requests. C and C++ programs often copy raw bytes, such as HTTP headers
//! from bots, into attributes. One such attribute must not fail the thousands of spans or data points that a
//! collector batches with it.

use std::borrow::Cow;

use tricord_model::protobuf::{ProtoFields, WireValue, put};
use tricord_otlp::MAX_DEPTH;

use super::super::json::replace_lone_surrogates;
use super::OtlpSignal;
use super::schema::{FieldKind, MessageSchema};

/// Returns a protobuf request with `U+FFFD` in place of invalid UTF-8. Returns `None` if all strings are
/// valid or the request is otherwise malformed.
#[must_use]
pub fn repair_protobuf_utf8(signal: OtlpSignal, bytes: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(bytes.len() + 64);
    repair_message(super::request_schema(signal), bytes, MAX_DEPTH, &mut out)?.then_some(out)
}

/// Returns a JSON request with `U+FFFD` in place of invalid UTF-8 and lone surrogates, or `None` if it has
/// neither.
pub fn repair_json_utf8(bytes: &[u8]) -> Option<Vec<u8>> {
    match replace_lone_surrogates(String::from_utf8_lossy(bytes)) {
        Cow::Borrowed(_) => None,
        Cow::Owned(json) => Some(json.into_bytes()),
    }
}

/// Writes the repaired message to `out` and returns whether it changed, or `None` if it is malformed.
fn repair_message(
    schema: &'static MessageSchema,
    bytes: &[u8],
    depth: u32,
    out: &mut Vec<u8>,
) -> Option<bool> {
    let depth = depth.checked_sub(1)?;

    let mut fields = ProtoFields(bytes);
    let mut is_changed = false;
    while let Some((number, value)) = fields.try_next().ok()? {
        match (schema.field_by_number(number).map(|field| field.kind), value) {
            (Some(FieldKind::Message(inner)), WireValue::Bytes(bytes)) => {
                let mut nested = Vec::with_capacity(bytes.len());
                is_changed |= repair_message(inner, bytes, depth, &mut nested)?;
                put::bytes(number, &nested, out);
            }
            (Some(FieldKind::Str), WireValue::Bytes(bytes)) => {
                let text = String::from_utf8_lossy(bytes);
                is_changed |= matches!(text, Cow::Owned(_));
                put::bytes(number, text.as_bytes(), out);
            }
            _ => put::field(number, value, out),
        }
    }

    Some(is_changed)
}
