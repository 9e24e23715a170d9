//! Validates a protobuf OTLP request in place: wire types, UTF-8, nesting depth and decoded size.
//!
//! A generated decoder can turn two bytes into a struct of hundreds of bytes, so the size is charged before
//! anything is built. Spans stay encoded, so this validation also keeps malformed
//! spans out of storage.

use tricord_model::protobuf::{ProtoFields, WireError, WireValue, parse_short_key_value};
use tricord_otlp::MAX_DEPTH;

use super::super::DecodeBudget;
use super::OtlpSignal;
use super::schema::{FieldKind, FieldSchema, KEY_VALUE, MessageSchema, SPAN, tag};
use crate::error::Error;

/// Validates a request and charges its decoded size. Spans stay encoded, so each is charged a fixed size for
/// its `SpanRecord` and nothing for its contents.
///
/// # Errors
/// [`Error::Invalid`], naming the malformed message, or [`Error::TooLarge`] if the budget is exhausted.
pub fn validate_request(signal: OtlpSignal, bytes: &[u8], budget: &mut DecodeBudget) -> Result<(), Error> {
    let is_materialized = signal == OtlpSignal::Metrics;
    validate_message(super::request_schema(signal), bytes, MAX_DEPTH, is_materialized, budget)
}

/// Validates a message that is nested `level` levels deep in its request, and charges its decoded size.
///
/// # Errors
/// Same as [`validate_request`].
pub(super) fn validate_submessage(
    schema: &'static MessageSchema,
    level: u32,
    bytes: &[u8],
    budget: &mut DecodeBudget,
) -> Result<(), Error> {
    validate_message(schema, bytes, MAX_DEPTH - level, true, budget)
}

/// Validates a message recursively. `is_materialized` is true if the message will be decoded into structs,
/// in which case their size is charged to the budget.
fn validate_message(
    schema: &'static MessageSchema,
    bytes: &[u8],
    remaining_depth: u32,
    is_materialized: bool,
    budget: &mut DecodeBudget,
) -> Result<(), Error> {
    let invalid = |error: WireError| {
        let name = schema.name.to_lowercase().replace('_', " ");
        Error::Invalid(format!("body is not a valid OTLP request: {name}: {error}"))
    };
    if remaining_depth == 0 {
        return Err(invalid(WireError::TooDeep(MAX_DEPTH)));
    }
    if is_materialized || std::ptr::eq(schema, &SPAN) {
        budget.charge(schema.decoded_bytes)?;
    }

    let mut fields = ProtoFields(bytes);
    while let Some((number, value)) = fields.try_next().map_err(invalid)? {
        // Unknown fields are valid, because clients may use a newer OTLP version.
        let Some(field) = schema.field_by_number(number) else { continue };
        match field.kind {
            FieldKind::Message(inner) => {
                let bytes = value.try_bytes(number).map_err(invalid)?;
                if is_materialized || !std::ptr::eq(inner, &KEY_VALUE) || !is_simple_attribute(bytes) {
                    validate_message(inner, bytes, remaining_depth - 1, is_materialized, budget)?;
                }
            }
            _ => {
                let size = validate_scalar(field, value).map_err(invalid)?;
                budget.charge(if is_materialized { size } else { 0 })?;
            }
        }
    }
    Ok(())
}

/// Fast path for the most common attributes: a short ASCII key with a short ASCII string, a number or a
/// boolean. They need no further validation, and are charged only if they are decoded into structs.
fn is_simple_attribute(bytes: &[u8]) -> bool {
    let Some((key, value)) = parse_short_key_value(bytes) else { return false };
    key.is_ascii() && is_simple_value(value)
}

fn is_simple_value(value: &[u8]) -> bool {
    match value {
        [tag::STRING, len, text @ ..] => text.len() == usize::from(*len) && text.is_ascii(),
        // A varint ends at its first byte below 128. A ten-byte varint may overflow, so it takes the slow
        // path.
        [tag::BOOL | tag::INT, number @ .., last] => {
            *last < 0x80 && number.len() < 9 && number.iter().all(|byte| *byte >= 0x80)
        }
        [tag::DOUBLE, number @ ..] => number.len() == 8,
        _ => false,
    }
}

/// Validates a non-message field and returns its decoded heap size.
fn validate_scalar(field: &FieldSchema, value: WireValue<'_>) -> Result<usize, WireError> {
    let number = field.number;
    let packed = |width: usize| match value {
        WireValue::Bytes(bytes) if field.repeated && bytes.len() % width == 0 => Ok(bytes.len()),
        _ => Err(WireError::WrongType(number)),
    };

    match (field.kind, value) {
        (FieldKind::Str, value) => Ok(value.try_str(number)?.len() + if field.repeated { 24 } else { 0 }),
        (FieldKind::Bytes | FieldKind::Id, value) => Ok(value.try_bytes(number)?.len()),
        (FieldKind::Fixed64 | FieldKind::Double, WireValue::Fixed64(_)) => Ok(8),
        (FieldKind::Fixed64 | FieldKind::Double, _) => packed(8),
        (FieldKind::Fixed32, WireValue::Fixed32(_)) => Ok(4),
        (FieldKind::Fixed32, _) => packed(4),
        (_, WireValue::Varint(_)) => Ok(8),
        (_, WireValue::Bytes(bytes)) if field.repeated => {
            let mut elements = ProtoFields(bytes);
            while !elements.is_empty() {
                elements.varint()?;
            }
            Ok(8 * bytes.len())
        }
        _ => Err(WireError::WrongType(number)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tricord_model::protobuf::put;

    use super::*;

    fn encode_attribute(key: &[u8], value: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        put::bytes(1, key, &mut bytes);
        put::bytes(2, value, &mut bytes);
        bytes
    }

    #[test]
    fn common_attributes_take_fast_path() {
        let text = |text: &[u8]| [&[tag::STRING, text.len() as u8][..], text].concat();
        for value in [
            &text(b"GET")[..],
            &[tag::INT, 7],
            &[tag::INT, 200, 1],
            &[tag::BOOL, 1],
            &[tag::DOUBLE, 0, 0, 0, 0, 0, 0, 0, 0],
        ] {
            assert!(is_simple_attribute(&encode_attribute(b"a.b", value)), "{value:?}");
        }
        for value in [
            &text(b"\xff")[..],
            &text("\u{e9}".as_bytes()),
            &[tag::INT],
            &[tag::INT, 200],
            &[tag::INT, 1, 1],
            &[tag::DOUBLE, 1],
            &[],
        ] {
            assert!(!is_simple_attribute(&encode_attribute(b"a", value)), "{value:?}");
        }
        assert!(!is_simple_attribute(&encode_attribute(b"\xff", &text(b"a"))));
    }

    proptest! {
        #[test]
        fn fast_path_accepts_only_valid_attributes(
            key in proptest::collection::vec(any::<u8>(), 0..3),
            value in proptest::collection::vec(
                prop_oneof![Just(tag::STRING), Just(tag::BOOL), Just(tag::INT), Just(tag::DOUBLE), 0u8..12, any::<u8>()], 0..12,
            ),
            cut in 0usize..3,
        ) {
            let bytes = encode_attribute(&key, &value);
            let bytes = &bytes[..bytes.len() - cut.min(bytes.len())];
            let budget = &mut DecodeBudget::new(1 << 20);
            if is_simple_attribute(bytes) {
                prop_assert!(validate_message(&KEY_VALUE, bytes, MAX_DEPTH, false, budget).is_ok());
            }
        }
    }
}
