//! Reads individual fields of an encoded span without decoding all of it. A scan needs only one or two fields
//! of most spans.

use serde_json::Value;
use smallvec::SmallVec;
pub(super) use tricord_model::protobuf::{ProtoFields, bytes, messages, number, text};
use tricord_storage::traces::AttributeScope;

/// Field numbers of `opentelemetry.proto.trace.v1.Span`.
pub(super) mod span {
    use super::{AttributeScope, bytes, number, text};

    pub(in super::super) const ATTRIBUTES: u32 = AttributeScope::Span.field_number();
    pub(in super::super) const EVENTS: u32 = 11;
    pub(in super::super) const LINKS: u32 = 13;
    const STATE: u32 = 3;
    const PARENT: u32 = 4;
    const NAME: u32 = 5;
    const KIND: u32 = 6;
    const STATUS: u32 = 15;

    pub(in super::super) fn name(span: &[u8]) -> &str {
        text(span, NAME)
    }

    pub(in super::super) fn trace_state(span: &[u8]) -> &str {
        text(span, STATE)
    }

    pub(in super::super) fn kind_number(span: &[u8]) -> u64 {
        number(span, KIND)
    }

    pub(in super::super) fn status_number(span: &[u8]) -> u64 {
        number(bytes(span, STATUS), 3)
    }

    /// Returns Jaeger's name for an OTLP span kind, or an empty string if it is unspecified.
    pub(in super::super) fn kind_name(number: u64) -> &'static str {
        match number {
            1 => "internal",
            2 => "server",
            3 => "client",
            4 => "producer",
            5 => "consumer",
            _ => "",
        }
    }

    pub(in super::super) fn status_message(span: &[u8]) -> &str {
        text(bytes(span, STATUS), 2)
    }

    /// Returns the parent span ID, or `None` for a root span.
    pub(in super::super) fn parent(span: &[u8]) -> Option<&[u8]> {
        Some(bytes(span, PARENT)).filter(|id| id.iter().any(|byte| *byte != 0))
    }
}

pub(super) const RESOURCE_ATTRIBUTES: u32 = AttributeScope::Resource.field_number();
pub(super) const SCOPE_ATTRIBUTES: u32 = AttributeScope::Instrumentation.field_number();
pub(super) const EVENT_ATTRIBUTES: u32 = AttributeScope::Event.field_number();
pub(super) const LINK_ATTRIBUTES: u32 = AttributeScope::Link.field_number();

/// An encoded `KeyValue` with its key and its encoded value.
#[derive(Clone, Copy, Debug)]
pub(super) struct RawAttribute<'a> {
    pub(super) key_value: &'a [u8],
    pub(super) key: &'a str,
    pub(super) value: &'a [u8],
}

/// Iterates over the attributes in the given field of a protobuf message.
pub(super) fn attributes(message: &[u8], field_number: u32) -> impl Iterator<Item = RawAttribute<'_>> {
    messages(message, field_number).map(|key_value| RawAttribute {
        key_value,
        key: text(key_value, 1),
        value: bytes(key_value, 2),
    })
}

/// Like [`attributes`], but yields only the attributes named `key`.
pub(super) fn attributes_with_key<'a>(
    message: &'a [u8],
    field_number: u32,
    key: &'a str,
) -> impl Iterator<Item = RawAttribute<'a>> {
    attributes(message, field_number).filter(move |attribute| attribute.key == key)
}

/// Returns the `service.name` of a resource, or an empty string if it has none.
pub(super) fn service(resource: &[u8]) -> &str {
    attributes_with_key(resource, RESOURCE_ATTRIBUTES, "service.name")
        .next()
        .map_or("", |found| text(found.value, 1))
}

/// A value that can be compared.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ScalarValue<'a> {
    Text(&'a str),
    Int(i64),
    Float(f64),
    Bool(bool),
    /// An encoded `AnyValue` that holds a map, bytes or an entire array. It counts as present, but equals
    /// only its JSON representation.
    Other(&'a [u8]),
}

impl std::fmt::Display for ScalarValue<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::Int(number) => number.fmt(f),
            Self::Float(number) => number.fmt(f),
            Self::Bool(flag) => flag.fmt(f),
            Self::Other(_) => Ok(()),
        }
    }
}

/// The values of a field in one span.
pub(super) type ScalarValues<'a> = SmallVec<[ScalarValue<'a>; 2]>;

/// Returns whether an `AnyValue` is an array.
pub(super) fn is_list(any_value: &[u8]) -> bool {
    ProtoFields(any_value).last().is_some_and(|(field_number, _)| field_number == 5)
}

/// Returns whether an `AnyValue` equals a JSON value.
pub(super) fn equals_json(any_value: &[u8], json: &Value) -> bool {
    let Some((field_number, field_value)) = ProtoFields(any_value).last() else {
        return json.is_null();
    };

    match (field_number, json) {
        (1, Value::String(text)) => field_value.bytes() == text.as_bytes(),
        (2, Value::Bool(flag)) => (field_value.number() != 0) == *flag,
        (3, Value::Number(number)) => number.as_i64() == Some(field_value.number() as i64),
        (4, Value::Number(number)) => number.as_f64() == Some(f64::from_bits(field_value.number())),
        (5, Value::Array(list)) => {
            let mut elements = messages(field_value.bytes(), 1);
            list.iter().all(|json| elements.next().is_some_and(|element| equals_json(element, json)))
                && elements.next().is_none()
        }
        (6, Value::Object(map)) => {
            let mut pairs = messages(field_value.bytes(), 1);
            let is_same =
                |pair: &[u8]| map.get(text(pair, 1)).is_some_and(|json| equals_json(bytes(pair, 2), json));
            messages(field_value.bytes(), 1).count() == map.len() && pairs.all(is_same)
        }
        _ => false,
    }
}

/// Appends an `AnyValue` to `out`. For an array, appends its elements.
pub(super) fn push_scalars<'a>(any_value: &'a [u8], out: &mut ScalarValues<'a>) {
    let Some((field_number, field_value)) = ProtoFields(any_value).last() else {
        return;
    };

    out.push(match field_number {
        1 => ScalarValue::Text(std::str::from_utf8(field_value.bytes()).unwrap_or_default()),
        2 => ScalarValue::Bool(field_value.number() != 0),
        3 => ScalarValue::Int(field_value.number() as i64),
        4 => ScalarValue::Float(f64::from_bits(field_value.number())),
        5 => {
            // Flatten only one level. Nested arrays stay opaque.
            for element in messages(field_value.bytes(), 1) {
                let mut inner = ScalarValues::new();
                if ProtoFields(element).last().is_some_and(|(field_number, _)| field_number < 5) {
                    push_scalars(element, &mut inner);
                } else {
                    inner.push(ScalarValue::Other(element));
                }
                out.extend(inner);
            }
            return;
        }
        _ => ScalarValue::Other(any_value),
    });
}
