//! Converts OTLP JSON to protobuf while parsing it, so that both encodings share one decoder.
//!
//! As the OTLP specification requires, IDs are case-insensitive hex, 64-bit integers are strings or numbers,
//! enums are integers, and unknown fields are ignored. As in the protobuf JSON mapping, `null` means the
//! default value, and `NaN` and `Infinity` are strings. No JSON tree is built, and the protobuf is never
//! longer than its JSON source.

use std::cell::{Cell, RefCell};
use std::fmt;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use serde::de::{DeserializeSeed, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor};
use tricord_model::protobuf::put;

use super::OtlpSignal;
use super::schema::{FieldKind, FieldSchema, LOG_RECORD, METRIC, MessageSchema, SPAN};
use crate::decode::labels::truncate_for_message;
use crate::error::Error;

/// Converts a JSON request to protobuf.
///
/// # Errors
/// [`Error::Invalid`] with the line and column of the error.
pub fn to_protobuf(signal: OtlpSignal, json: &[u8]) -> Result<Vec<u8>, Error> {
    let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
    let mut out = Vec::with_capacity(json.len() / 2);
    let invalid = |error| Error::Invalid(format!("body is not valid OTLP JSON: {error}"));

    // serde_json limits nesting to 128 levels.
    let mut deserializer = serde_json::Deserializer::from_slice(json);
    let stats = ParseStats::default();
    MessageVisitor { schema: super::request_schema(signal), out: &mut out, stats: &stats }
        .deserialize(&mut deserializer)
        .map_err(invalid)?;
    deserializer.end().map_err(invalid)?;

    match stats.first_unknown_field.take() {
        Some(unknown) if !stats.has_items.get() => {
            let expected = super::request_schema(signal).fields.first().map_or("", |field| field.json_name);
            Err(Error::Invalid(format!(
                "body has unknown field {unknown:?} and nothing to store; expected {expected:?} (send \
                 metrics to /v1/metrics, spans to /v1/traces and logs to /v1/logs)"
            )))
        }
        _ => Ok(out),
    }
}

/// Detects requests that have unknown fields but no data. Unknown fields are normally ignored, because newer
/// clients may send them. If nothing else is present, they probably contain the client's data, and a success
/// response would hide its loss.
#[derive(Default)]
struct ParseStats {
    /// Whether the request has a metric, a span or a log record.
    has_items: Cell<bool>,
    /// The first field that is not in the schema.
    first_unknown_field: RefCell<Option<String>>,
}

/// Converts a JSON object to the fields of a protobuf message.
struct MessageVisitor<'a> {
    schema: &'static MessageSchema,
    out: &'a mut Vec<u8>,
    stats: &'a ParseStats,
}

impl<'de> DeserializeSeed<'de> for MessageVisitor<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for MessageVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an object ({})", self.schema.name.to_lowercase().replace('_', " "))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Self { schema, out, stats } = self;
        if [&METRIC, &SPAN, &LOG_RECORD].iter().any(|item| std::ptr::eq(*item, schema)) {
            stats.has_items.set(true);
        }

        while let Some(name) = map.next_key::<std::borrow::Cow<'de, str>>()? {
            match schema.field_by_json_name(&name) {
                Some(field) => {
                    map.next_value_seed(FieldVisitor { field, out: &mut *out, stats, is_element: false })?
                }
                None => {
                    stats
                        .first_unknown_field
                        .borrow_mut()
                        .get_or_insert_with(|| truncate_for_message(&name).to_owned());
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(())
    }
}

/// Converts the JSON value of one field, or each element of a repeated field.
struct FieldVisitor<'a> {
    field: &'static FieldSchema,
    out: &'a mut Vec<u8>,
    stats: &'a ParseStats,
    /// Whether this value is an element of a repeated field.
    is_element: bool,
}

impl<'de> DeserializeSeed<'de> for FieldVisitor<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl FieldVisitor<'_> {
    fn put_varint(&mut self, value: u64) {
        put::varint(self.field.number, value, self.out);
    }

    fn put_fixed64(&mut self, value: u64) {
        put::fixed64(self.field.number, value, self.out);
    }

    fn type_error<E: serde::de::Error>(&self, found: &str) -> E {
        E::custom(format!("field {:?} does not accept {found}", self.field.json_name))
    }

    /// Writes an integer in the field's encoding, or fails if the field is not an integer. `value` is in
    /// two's complement.
    fn put_integer<E: serde::de::Error>(&mut self, value: u64) -> Result<(), E> {
        match self.field.kind {
            FieldKind::Varint | FieldKind::Enum(_) => self.put_varint(value),
            FieldKind::Zigzag => {
                let value = value as i64;
                self.put_varint(((value << 1) ^ (value >> 63)) as u64);
            }
            FieldKind::Fixed64 => self.put_fixed64(value),
            FieldKind::Fixed32 => {
                let value = u32::try_from(value)
                    .map_err(|_| self.type_error::<E>("a number that exceeds 32 bits"))?;
                put::fixed32(self.field.number, value, self.out);
            }
            _ => return Err(self.type_error("a number")),
        }
        Ok(())
    }
}

impl<'de> Visitor<'de> for FieldVisitor<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a value for {:?}", self.field.json_name)
    }

    fn visit_unit<E: serde::de::Error>(self) -> Result<(), E> {
        if self.is_element { Err(self.type_error("null as an array element")) } else { Ok(()) }
    }

    fn visit_bool<E: serde::de::Error>(mut self, value: bool) -> Result<(), E> {
        match self.field.kind {
            FieldKind::Bool => {
                self.put_varint(u64::from(value));
                Ok(())
            }
            _ => Err(self.type_error("a boolean")),
        }
    }

    fn visit_u64<E: serde::de::Error>(mut self, value: u64) -> Result<(), E> {
        match self.field.kind {
            FieldKind::Double => self.visit_f64(value as f64),
            _ => self.put_integer(value),
        }
    }

    fn visit_i64<E: serde::de::Error>(mut self, value: i64) -> Result<(), E> {
        match self.field.kind {
            FieldKind::Double => self.visit_f64(value as f64),
            _ => self.put_integer(value as u64),
        }
    }

    fn visit_f64<E: serde::de::Error>(mut self, value: f64) -> Result<(), E> {
        match self.field.kind {
            FieldKind::Double => {
                self.put_fixed64(value.to_bits());
                Ok(())
            }
            // Some encoders write integers with an exponent or a zero fraction.
            FieldKind::Varint | FieldKind::Zigzag | FieldKind::Fixed64 | FieldKind::Fixed32
                if value.fract() == 0.0 && value.abs() < 9e15 =>
            {
                self.put_integer(value as i64 as u64)
            }
            _ => Err(self.type_error("a fraction")),
        }
    }

    fn visit_str<E: serde::de::Error>(mut self, text: &str) -> Result<(), E> {
        match self.field.kind {
            FieldKind::Str => put::bytes(self.field.number, text.as_bytes(), self.out),
            FieldKind::Id => {
                let id = hex::decode(text).map_err(|_| self.type_error::<E>("a string that is not hex"))?;
                put::bytes(self.field.number, &id, self.out);
            }
            FieldKind::Bytes => {
                let bytes =
                    decode_base64(text).ok_or_else(|| self.type_error::<E>("a string that is not base64"))?;
                put::bytes(self.field.number, &bytes, self.out);
            }
            FieldKind::Double => {
                let value: f64 =
                    text.parse().map_err(|_| self.type_error::<E>("a string that is not a number"))?;
                self.put_fixed64(value.to_bits());
            }
            FieldKind::Enum(names) => match names.iter().find(|(name, _)| *name == text) {
                Some((_, number)) => self.put_varint(*number),
                None => return self.put_integer_string(text),
            },
            FieldKind::Varint | FieldKind::Zigzag | FieldKind::Fixed64 | FieldKind::Fixed32 => {
                return self.put_integer_string(text);
            }
            FieldKind::Bool | FieldKind::Message(_) => return Err(self.type_error("a string")),
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        let Self { field, out, stats, is_element } = self;
        if is_element || !field.repeated {
            return Err(A::Error::custom(format!("field {:?} does not accept an array", field.json_name)));
        }
        while list
            .next_element_seed(FieldVisitor { field, out: &mut *out, stats, is_element: true })?
            .is_some()
        {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<(), A::Error> {
        let FieldKind::Message(schema) = self.field.kind else { return Err(self.type_error("an object")) };
        if self.field.repeated && !self.is_element {
            return Err(self.type_error("an object; expected an array"));
        }
        let mut message = Vec::new();
        MessageVisitor { schema, out: &mut message, stats: self.stats }.visit_map(map)?;
        put::bytes(self.field.number, &message, self.out);
        Ok(())
    }
}

impl FieldVisitor<'_> {
    /// Writes an integer that was sent as a string.
    fn put_integer_string<E: serde::de::Error>(&mut self, text: &str) -> Result<(), E> {
        let value = text.parse::<u64>().or_else(|_| text.parse::<i64>().map(|value| value as u64));
        self.put_integer(value.map_err(|_| self.type_error::<E>("a string that is not an integer"))?)
    }
}

/// Decodes base64 in the standard or URL-safe alphabet, with any amount of padding.
fn decode_base64(text: &str) -> Option<Vec<u8>> {
    static ENGINE: GeneralPurpose =
        GeneralPurpose::new(&STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));
    let text = text.trim_end_matches('=');
    ENGINE.decode(text).or_else(|_| ENGINE.decode(text.replace('-', "+").replace('_', "/"))).ok()
}

#[cfg(test)]
mod tests {
    use super::decode_base64;

    #[test]
    fn base64_accepts_both_alphabets_and_any_padding() {
        let check = |text: &str, expected: Option<&[u8]>| {
            assert_eq!(decode_base64(text).as_deref(), expected, "{text}")
        };
        for text in ["YQ", "YQ=", "YQ==", "YQ=====", "YR"] {
            check(text, Some(b"a"));
        }
        for text in ["+/+/", "-_-_", "+_-/"] {
            check(text, Some(&[0xfb, 0xff, 0xbf]));
        }
        for text in ["", "=="] {
            check(text, Some(b""));
        }
        for text in ["Y", "YWJjY", "YQ==YQ", "Y=Q", "YQ\n", "Y Q"] {
            check(text, None);
        }
    }
}
