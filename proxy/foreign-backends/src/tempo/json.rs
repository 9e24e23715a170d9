//! The parts of Tempo's JSON responses that several endpoints share. They follow the JSON mapping of
//! protobuf, which omits default values and writes 64-bit integers as strings.

use opentelemetry_proto::tonic::common::v1::any_value::Value as OtlpValue;
use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, KeyValue};
use prost::Message;
use serde::{Deserialize, Deserializer};
use serde_json::Value as Json;

use crate::error::Error;
use crate::session::BackendSession;

/// Parses a number that may be in a string.
pub(super) fn parse_number<'de, D: Deserializer<'de>, T: std::str::FromStr>(
    deserializer: D,
) -> Result<T, D::Error> {
    from_json_number(&Json::deserialize(deserializer)?)
        .ok_or_else(|| serde::de::Error::custom("invalid number"))
}

fn from_json_number<T: std::str::FromStr>(number: &Json) -> Option<T> {
    match number {
        Json::String(text) => text.parse().ok(),
        Json::Number(number) => number.to_string().parse().ok(),
        _ => None,
    }
}

/// Parses a hexadecimal ID, whose leading zeros Tempo may omit.
pub(super) fn parse_id<const BYTES: usize>(text: &str) -> Result<[u8; BYTES], Error> {
    let id = u128::from_str_radix(text, 16).ok().filter(|_| text.len() <= 2 * BYTES);
    let id = id.and_then(|id| id.to_be_bytes().last_chunk::<BYTES>().copied());
    id.ok_or_else(|| Error::malformed("invalid trace or span ID"))
}

/// An attribute or a series label.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct JsonAttribute {
    pub(super) key: String,
    value: Json,
}

impl JsonAttribute {
    pub(super) fn value(&self) -> Option<OtlpValue> {
        to_otlp_value(&self.value)
    }

    /// Returns the attribute as an encoded `KeyValue` message.
    pub(super) fn encode(&self) -> Vec<u8> {
        let value = Some(AnyValue { value: self.value() });
        KeyValue { key: self.key.clone(), value, ..KeyValue::default() }.encode_to_vec()
    }
}

/// Converts the types that TraceQL has. The recursion is bounded by the nesting limit of the JSON parser.
fn to_otlp_value(value: &Json) -> Option<OtlpValue> {
    value.as_object()?.iter().find_map(|(kind, content)| match kind.as_str() {
        "stringValue" => content.as_str().map(|text| OtlpValue::StringValue(text.to_owned())),
        "boolValue" => content.as_bool().map(OtlpValue::BoolValue),
        "intValue" => from_json_number(content).map(OtlpValue::IntValue),
        "doubleValue" => from_json_number(content).map(OtlpValue::DoubleValue),
        "arrayValue" => {
            let items = content.get("values").and_then(Json::as_array).into_iter().flatten();
            let values = items.map(|item| AnyValue { value: to_otlp_value(item) }).collect();
            Some(OtlpValue::ArrayValue(ArrayValue { values }))
        }
        _ => None,
    })
}

/// The progress of a query that Tempo has split into jobs.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct JobMetrics {
    completed_jobs: u64,
    total_jobs: u64,
}

impl JobMetrics {
    pub(super) fn has_unfinished_jobs(&self) -> bool {
        self.completed_jobs < self.total_jobs
    }
}

/// Records that Tempo has set the status `PARTIAL`, with the message that explains it.
pub(super) fn mark_partial(session: &mut BackendSession<'_>, message: &str) {
    session.mark_incomplete(if message.is_empty() { "the response is partial" } else { message });
}
