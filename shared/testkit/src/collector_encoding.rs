//! Encodes OTLP requests as the OpenTelemetry Collector does.

use std::cmp::Reverse;
use std::ptr;

use tricord_model::protobuf::{ProtoFields, WireValue, put};
use tricord_otlp::schema::{FieldKind, MessageSchema, SPAN};

/// Field numbers of `Span.parent_span_id` and `Span.status`, which the Collector writes even if they are empty.
const EXPLICIT_SPAN_FIELDS: [u32; 2] = [4, 15];

/// Encodes a valid protobuf message again, with its fields in descending order of their numbers at every depth. The
/// elements of a repeated field keep their order.
#[must_use]
pub fn encode_like_collector(schema: &MessageSchema, message: &[u8]) -> Vec<u8> {
    let mut fields = Vec::from_iter(ProtoFields(message));
    if ptr::eq(schema, &SPAN) {
        for number in EXPLICIT_SPAN_FIELDS {
            if fields.iter().all(|(present, _)| *present != number) {
                fields.push((number, WireValue::Bytes(&[])));
            }
        }
    }
    fields.sort_by_key(|(number, _)| Reverse(*number));

    let mut out = Vec::with_capacity(message.len());
    for (number, value) in fields {
        match schema.field_by_number(number).map(|field| field.kind) {
            Some(FieldKind::Message(inner)) => {
                put::bytes(number, &encode_like_collector(inner, value.bytes()), &mut out);
            }
            _ => put::field(number, value, &mut out),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RawMessage;

    #[test]
    fn reverses_fields_but_not_elements() {
        let message = RawMessage::default;
        let value = || message().int(3, 1);
        let attribute = |key: &str| message().text(1, key).nested(2, value());
        let span = message().text(5, "name").nested(9, attribute("a")).nested(9, attribute("b"));

        let reversed = |key: &str| message().nested(2, value()).text(1, key);
        let expected = message().text(15, "").nested(9, reversed("a")).nested(9, reversed("b"));
        assert_eq!(encode_like_collector(&SPAN, &span.0), expected.text(5, "name").text(4, "").0);
    }
}
