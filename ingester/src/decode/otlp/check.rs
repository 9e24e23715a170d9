//! Validates a protobuf OTLP request in place: wire types, UTF-8, nesting depth and decoded size.
//!
//! A generated decoder can turn two bytes into a struct of hundreds of bytes, so the size is charged before
//! anything is built. Spans are stored in their original encoding, so this validation also keeps malformed
//! spans out of storage.

use tricord_model::protobuf::{Fields, Wire, WireError, short_pair};

use super::super::Allowance;
use super::Signal;
use super::schema::{Field, KEY_VALUE, Kind, Message, SPAN};
use crate::error::Error;

/// Tag bytes of the `AnyValue` fields.
const TEXT: u8 = 1 << 3 | 2;
const BOOL: u8 = 2 << 3;
const INT: u8 = 3 << 3;
const DOUBLE: u8 = 4 << 3 | 1;

/// Maximum message nesting depth. Each list or map in an attribute value uses up to three levels.
pub(super) const MAX_DEPTH: u32 = 96;

/// Validates a request and charges its decoded size. Spans are only sliced out of the body and never built,
/// so each is charged only for its record.
///
/// # Errors
/// [`Error::Invalid`], naming the malformed message, or [`Error::TooLarge`] if the budget is exhausted.
pub fn check(signal: Signal, bytes: &[u8], allowance: &mut Allowance) -> Result<(), Error> {
    let built = signal == Signal::Metrics;
    message(signal.request(), bytes, MAX_DEPTH, built, allowance)
}

/// Validates a message that is nested `level` levels deep in its request, and charges its decoded size.
///
/// # Errors
/// Same as [`validate_request`].
pub(super) fn check_piece(
    schema: &'static Message,
    level: u32,
    bytes: &[u8],
    allowance: &mut Allowance,
) -> Result<(), Error> {
    message(schema, bytes, MAX_DEPTH - level, true, allowance)
}

fn message(
    schema: &'static Message,
    bytes: &[u8],
    depth: u32,
    built: bool,
    allowance: &mut Allowance,
) -> Result<(), Error> {
    let wrong = |error: WireError| {
        let name = schema.name.to_lowercase().replace('_', " ");
        Error::Invalid(format!("body is not a valid OTLP request: {name}: {error}"))
    };
    if depth == 0 {
        return Err(wrong(WireError::TooDeep(MAX_DEPTH)));
    }
    if built || std::ptr::eq(schema, &SPAN) {
        schema.pay(allowance)?;
    }
    let mut walk = Fields(bytes);
    while let Some((number, value)) = walk.try_next().map_err(wrong)? {
        // Unknown fields are valid, because clients may use a newer OTLP version.
        let Some(field) = schema.field(number) else { continue };
        match field.kind {
            Kind::Message(inner) => {
                let bytes = value.try_bytes(number).map_err(wrong)?;
                if built || !std::ptr::eq(inner, &KEY_VALUE) || !is_plain_attribute(bytes) {
                    message(inner, bytes, depth - 1, built, allowance)?;
                }
            }
            _ => {
                let size = scalar(field, value).map_err(wrong)?;
                allowance.charge(if built { size } else { 0 })?;
            }
        }
    }
    Ok(())
}

/// Fast path for the most common attributes: a short ASCII key with a short ASCII string, a number or a
/// boolean. They need no further validation, and cost nothing unless they are built.
fn is_plain_attribute(bytes: &[u8]) -> bool {
    let Some((key, value)) = short_pair(bytes) else { return false };
    key.is_ascii() && is_plain_value(value)
}

fn is_plain_value(value: &[u8]) -> bool {
    match value {
        [TEXT, len, text @ ..] => text.len() == usize::from(*len) && text.is_ascii(),
        // A varint ends at its first byte below 128. A ten-byte varint may overflow, so it takes the slow
        // path.
        [BOOL | INT, number @ .., last] => {
            *last < 0x80 && number.len() < 9 && number.iter().all(|byte| *byte >= 0x80)
        }
        [DOUBLE, number @ ..] => number.len() == 8,
        _ => false,
    }
}

/// Validates a non-message field and returns its decoded heap size.
fn scalar(field: &Field, value: Wire<'_>) -> Result<usize, WireError> {
    let number = field.number;
    let packed = |width: usize| match value {
        Wire::Bytes(bytes) if field.repeated && bytes.len() % width == 0 => Ok(bytes.len()),
        _ => Err(WireError::WrongType(number)),
    };
    match (field.kind, value) {
        (Kind::Str, value) => Ok(value.try_str(number)?.len() + if field.repeated { 24 } else { 0 }),
        (Kind::Bytes | Kind::Id, value) => Ok(value.try_bytes(number)?.len()),
        (Kind::Fixed64 | Kind::Double, Wire::Fixed64(_)) => Ok(8),
        (Kind::Fixed64 | Kind::Double, _) => packed(8),
        (Kind::Fixed32, Wire::Fixed32(_)) => Ok(4),
        (Kind::Fixed32, _) => packed(4),
        (_, Wire::Varint(_)) => Ok(8),
        (_, Wire::Bytes(bytes)) if field.repeated => {
            let mut inside = Fields(bytes);
            while !inside.is_empty() {
                inside.varint()?;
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

    fn attribute(key: &[u8], value: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::new();
        put::bytes(1, key, &mut bytes);
        put::bytes(2, value, &mut bytes);
        bytes
    }

    #[test]
    fn most_attributes_are_plain() {
        let text = |text: &[u8]| [&[TEXT, text.len() as u8][..], text].concat();
        for value in
            [&text(b"GET")[..], &[INT, 7], &[INT, 200, 1], &[BOOL, 1], &[DOUBLE, 0, 0, 0, 0, 0, 0, 0, 0]]
        {
            assert!(is_plain_attribute(&attribute(b"a.b", value)), "{value:?}");
        }
        for value in [
            &text(b"\xff")[..],
            &text("\u{e9}".as_bytes()),
            &[INT],
            &[INT, 200],
            &[INT, 1, 1],
            &[DOUBLE, 1],
            &[],
        ] {
            assert!(!is_plain_attribute(&attribute(b"a", value)), "{value:?}");
        }
        assert!(!is_plain_attribute(&attribute(b"\xff", &text(b"a"))));
    }

    proptest! {
        #[test]
        fn what_is_plain_would_pass(
            key in proptest::collection::vec(any::<u8>(), 0..3),
            value in proptest::collection::vec(
                prop_oneof![Just(TEXT), Just(BOOL), Just(INT), Just(DOUBLE), 0u8..12, any::<u8>()], 0..12,
            ),
            cut in 0usize..3,
        ) {
            let bytes = attribute(&key, &value);
            let bytes = &bytes[..bytes.len() - cut.min(bytes.len())];
            let allowance = &mut Allowance::new(1 << 20);
            if is_plain_attribute(bytes) {
                prop_assert!(message(&KEY_VALUE, bytes, MAX_DEPTH, false, allowance).is_ok());
            }
        }
    }
}
