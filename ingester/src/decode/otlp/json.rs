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

use super::Signal;
use super::schema::{Field, Kind, LOG_RECORD, METRIC, Message, SPAN};
use crate::decode::labels::short;
use crate::error::Error;

/// Converts a JSON request to protobuf.
///
/// # Errors
/// [`Error::Invalid`] with the line and column of the error.
pub fn to_protobuf(signal: Signal, json: &[u8]) -> Result<Vec<u8>, Error> {
    let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
    let mut out = Vec::with_capacity(json.len() / 2);
    let invalid = |error| Error::Invalid(format!("body is not valid OTLP JSON: {error}"));
    // serde_json limits nesting to 128 levels.
    let mut deserializer = serde_json::Deserializer::from_slice(json);
    let seen = Seen::default();
    Object { schema: signal.request(), out: &mut out, seen: &seen }
        .deserialize(&mut deserializer)
        .map_err(invalid)?;
    deserializer.end().map_err(invalid)?;
    match seen.unknown.take() {
        Some(unknown) if !seen.items.get() => {
            let expected = signal.request().fields.first().map_or("", |field| field.json);
            Err(Error::Invalid(format!(
                "body has {unknown:?}, which is not known, and nothing to store: {expected:?} is expected here (metrics go \
                 to /v1/metrics, spans to /v1/traces, log records to /v1/logs)"
            )))
        }
        _ => Ok(out),
    }
}

/// Detects requests that have unknown fields but no data. Unknown fields are normally ignored, because newer
/// clients may send them. If nothing else is present, they probably contain the client's data, and a success
/// response would hide its loss.
#[derive(Default)]
struct Seen {
    /// Whether the request has a metric, a span or a log record.
    items: Cell<bool>,
    /// The first field that is not in the schema.
    unknown: RefCell<Option<String>>,
}

/// Converts a JSON object to the fields of a protobuf message.
struct Object<'a> {
    schema: &'static Message,
    out: &'a mut Vec<u8>,
    seen: &'a Seen,
}

impl<'de> DeserializeSeed<'de> for Object<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Object<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an object ({})", self.schema.name.to_lowercase().replace('_', " "))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Self { schema, out, seen } = self;
        if [&METRIC, &SPAN, &LOG_RECORD].iter().any(|item| std::ptr::eq(*item, schema)) {
            seen.items.set(true);
        }
        while let Some(name) = map.next_key::<std::borrow::Cow<'de, str>>()? {
            match schema.named(&name) {
                Some(field) => map.next_value_seed(Value { field, out: &mut *out, seen, inside: false })?,
                None => {
                    seen.unknown.borrow_mut().get_or_insert_with(|| short(&name).to_owned());
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(())
    }
}

/// Converts the JSON value of one field, or each element of a repeated field.
struct Value<'a> {
    field: &'static Field,
    out: &'a mut Vec<u8>,
    seen: &'a Seen,
    /// Whether this value is an element of a repeated field.
    inside: bool,
}

impl<'de> DeserializeSeed<'de> for Value<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl Value<'_> {
    fn varint(&mut self, value: u64) {
        put::varint(self.field.number, value, self.out);
    }

    fn fixed64(&mut self, value: u64) {
        put::fixed64(self.field.number, value, self.out);
    }

    fn unexpected<E: serde::de::Error>(&self, what: &str) -> E {
        E::custom(format!("field {:?} does not take {what}", self.field.json))
    }

    /// Writes an integer in the field's encoding, or fails if the field is not an integer. `value` is in
    /// two's complement.
    fn integer<E: serde::de::Error>(&mut self, value: u64) -> Result<(), E> {
        match self.field.kind {
            Kind::Varint | Kind::Enum(_) => self.varint(value),
            Kind::Zigzag => {
                let value = value as i64;
                self.varint(((value << 1) ^ (value >> 63)) as u64);
            }
            Kind::Fixed64 => self.fixed64(value),
            Kind::Fixed32 => {
                let value =
                    u32::try_from(value).map_err(|_| self.unexpected::<E>("numbers beyond 32 bits"))?;
                put::fixed32(self.field.number, value, self.out);
            }
            _ => return Err(self.unexpected("a number")),
        }
        Ok(())
    }
}

impl<'de> Visitor<'de> for Value<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a value for {:?}", self.field.json)
    }

    fn visit_unit<E: serde::de::Error>(self) -> Result<(), E> {
        if self.inside { Err(self.unexpected("null inside its list")) } else { Ok(()) }
    }

    fn visit_bool<E: serde::de::Error>(mut self, value: bool) -> Result<(), E> {
        match self.field.kind {
            Kind::Bool => {
                self.varint(u64::from(value));
                Ok(())
            }
            _ => Err(self.unexpected("true or false")),
        }
    }

    fn visit_u64<E: serde::de::Error>(mut self, value: u64) -> Result<(), E> {
        match self.field.kind {
            Kind::Double => self.visit_f64(value as f64),
            _ => self.integer(value),
        }
    }

    fn visit_i64<E: serde::de::Error>(mut self, value: i64) -> Result<(), E> {
        match self.field.kind {
            Kind::Double => self.visit_f64(value as f64),
            _ => self.integer(value as u64),
        }
    }

    fn visit_f64<E: serde::de::Error>(mut self, value: f64) -> Result<(), E> {
        match self.field.kind {
            Kind::Double => {
                self.fixed64(value.to_bits());
                Ok(())
            }
            // Some encoders write integers with an exponent or a zero fraction.
            Kind::Varint | Kind::Zigzag | Kind::Fixed64 | Kind::Fixed32
                if value.fract() == 0.0 && value.abs() < 9e15 =>
            {
                self.integer(value as i64 as u64)
            }
            _ => Err(self.unexpected("a fraction")),
        }
    }

    fn visit_str<E: serde::de::Error>(mut self, text: &str) -> Result<(), E> {
        match self.field.kind {
            Kind::Str => put::bytes(self.field.number, text.as_bytes(), self.out),
            Kind::Id => {
                let id = hex::decode(text).map_err(|_| self.unexpected::<E>("text that is not hex"))?;
                put::bytes(self.field.number, &id, self.out);
            }
            Kind::Bytes => {
                let bytes =
                    decode_base64(text).ok_or_else(|| self.unexpected::<E>("text that is not base64"))?;
                put::bytes(self.field.number, &bytes, self.out);
            }
            Kind::Double => {
                let value: f64 =
                    text.parse().map_err(|_| self.unexpected::<E>("text that is not a number"))?;
                self.fixed64(value.to_bits());
            }
            Kind::Enum(names) => match names.iter().find(|(name, _)| *name == text) {
                Some((_, number)) => self.varint(*number),
                None => return self.whole(text),
            },
            Kind::Varint | Kind::Zigzag | Kind::Fixed64 | Kind::Fixed32 => return self.whole(text),
            Kind::Bool | Kind::Message(_) => return Err(self.unexpected("text")),
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        let Self { field, out, seen, inside } = self;
        if inside || !field.repeated {
            return Err(A::Error::custom(format!("field {:?} does not take a list", field.json)));
        }
        while list.next_element_seed(Value { field, out: &mut *out, seen, inside: true })?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<(), A::Error> {
        let Kind::Message(schema) = self.field.kind else { return Err(self.unexpected("an object")) };
        if self.field.repeated && !self.inside {
            return Err(self.unexpected("an object: it is a list"));
        }
        let mut message = Vec::new();
        Object { schema, out: &mut message, seen: self.seen }.visit_map(map)?;
        put::bytes(self.field.number, &message, self.out);
        Ok(())
    }
}

impl Value<'_> {
    /// Writes an integer that was sent as a string.
    fn whole<E: serde::de::Error>(&mut self, text: &str) -> Result<(), E> {
        let value = text.parse::<u64>().or_else(|_| text.parse::<i64>().map(|value| value as u64));
        self.integer(value.map_err(|_| self.unexpected::<E>("text that is not a whole number"))?)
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
