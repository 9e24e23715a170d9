//! Decodes Zipkin JSON. Each span in the array is parsed separately, so an invalid span does not affect the
//! others.

use std::collections::BTreeMap;

use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value as Json};

use super::super::json::{JsonReader, JsonToken, replace_lone_surrogates};
use super::super::labels::truncate_for_message;
use super::super::{DecodeBudget, DecodedRequest};
use super::{SpanCollector, ZipkinEndpoint, ZipkinSpan};
use crate::error::Error;

/// Decodes an array of spans. Invalid spans are counted in `rejected`; the others are kept. `arrival_ns` is
/// the fallback for spans without a timestamp.
///
/// # Errors
/// [`Error::Invalid`] if the body is not a JSON array, [`Error::TooLarge`] if the budget is exhausted.
pub fn decode(text: &str, arrival_ns: u64, budget: &mut DecodeBudget) -> Result<DecodedRequest, Error> {
    let mut spans = SpanCollector::new(budget);
    let mut list = JsonReader::new(text);
    let mut is_first = true;
    if list.next_token()? != JsonToken::Array {
        return Err(Error::Invalid("body is not a JSON array of Zipkin spans".to_owned()));
    }
    while list.next_element(&mut is_first)? {
        let json = list.skip_value()?;
        spans.budget.charge_items(json.len(), || json.matches([',', '{', '[']).count())?;
        let span = serde_json::from_str::<JsonSpan>(json).or_else(|_| parse_irregular_span(json));
        spans.push(span.and_then(JsonSpan::into_zipkin_span))?;
    }
    list.expect_end()?;
    spans.finish(arrival_ns)
}

/// Parses a span that has unpaired surrogates, or an empty collection of the wrong type: PHP and Lua cannot
/// distinguish `[]` from `{}`. If the span is invalid for another reason, the error names the field.
fn parse_irregular_span(json: &str) -> Result<JsonSpan, String> {
    let json = replace_lone_surrogates(json.into());
    let mut fields: Map<String, Json> =
        serde_json::from_str(&json).map_err(|error| format!("malformed span: {error}"))?;
    fields.retain(|_, value| match value {
        Json::Array(elements) => !elements.is_empty(),
        Json::Object(members) => !members.is_empty(),
        _ => true,
    });

    let span = Json::Object(fields);
    JsonSpan::deserialize(&span).map_err(|error| {
        let mut fields = span.as_object().into_iter().flatten();
        fields
            .find_map(|(name, value)| field_error(name, value))
            .unwrap_or_else(|| format!("malformed span: {error}"))
    })
}

/// Returns the rejection reason for a field of a span, or `None` if its type is valid.
fn field_error(name: &str, value: &Json) -> Option<String> {
    let span = Json::Object(Map::from_iter([(name.to_owned(), value.clone())]));
    let error = JsonSpan::deserialize(&span).err()?;
    Some(format!("malformed span: field {name}: {error}"))
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct JsonSpan {
    trace_id: Option<String>,
    id: Option<String>,
    parent_id: Option<String>,
    kind: Option<String>,
    name: Option<String>,
    timestamp: Json,
    duration: Json,
    local_endpoint: Option<JsonEndpoint>,
    remote_endpoint: Option<JsonEndpoint>,
    annotations: Option<Vec<JsonAnnotation>>,
    tags: Option<BTreeMap<String, Json>>,
    /// The tags of a v1 span.
    binary_annotations: Option<Vec<IgnoredAny>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct JsonEndpoint {
    service_name: Option<String>,
    ipv4: Option<String>,
    ipv6: Option<String>,
    port: Option<u16>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct JsonAnnotation {
    timestamp: Json,
    value: Option<String>,
    /// The service of a v1 span.
    endpoint: Option<IgnoredAny>,
}

impl JsonEndpoint {
    fn into_endpoint(self) -> ZipkinEndpoint {
        let address = [self.ipv4, self.ipv6].into_iter().flatten().find_map(|address| address.parse().ok());
        let service = self.service_name.unwrap_or_default();
        let port = self.port.unwrap_or_default();
        ZipkinEndpoint { service, address, port }
    }
}

/// Parses a hex ID of up to `N` bytes. Some clients omit leading zeros.
fn parse_id<const N: usize>(field_name: &str, text: Option<String>) -> Result<[u8; N], String> {
    let text = text.unwrap_or_default();
    let mut id = [0; N];
    let is_valid =
        text.len() <= 2 * N && hex::decode_to_slice(format!("{text:0>0$}", 2 * N), &mut id).is_ok();
    if is_valid {
        Ok(id)
    } else {
        Err(format!(
            "invalid {field_name} {:?}; expected up to {} hex digits",
            truncate_for_message(&text),
            2 * N
        ))
    }
}

/// Parses a number of microseconds, which some clients send as a string or with a fraction. Returns 0 if the
/// value is absent.
fn parse_micros(field_name: &str, value: &Json) -> Result<u64, String> {
    let number = match value {
        Json::Null => Some(0),
        Json::Number(number) => number.as_u64().or_else(|| {
            number.as_f64().filter(|number| (0.0..1.8e19).contains(number)).map(|number| number as u64)
        }),
        Json::String(text) => text.parse().ok(),
        _ => None,
    };
    number.ok_or_else(|| format!("invalid {field_name} {value}; expected a number of microseconds"))
}

fn convert_tag(value: Json) -> Any {
    match value {
        Json::String(text) => Any::StringValue(text),
        Json::Bool(flag) => Any::BoolValue(flag),
        Json::Number(number) => match number.as_i64() {
            Some(number) => Any::IntValue(number),
            None => Any::DoubleValue(number.as_f64().unwrap_or(f64::NAN)),
        },
        value => Any::StringValue(value.to_string()),
    }
}

impl JsonSpan {
    /// Returns whether the span has its tags or its service in v1 fields, which would be lost.
    fn is_v1(&self) -> bool {
        let has_v1_service =
            self.annotations.iter().flatten().any(|annotation| annotation.endpoint.is_some());
        let has_v1_tags = self.binary_annotations.as_ref().is_some_and(|tags| !tags.is_empty());
        has_v1_tags || (has_v1_service && self.local_endpoint.is_none())
    }

    fn into_zipkin_span(self) -> Result<ZipkinSpan, String> {
        if self.is_v1() {
            return Err(
                "Zipkin v1 spans are not supported; configure the tracer to send v2 JSON or protobuf"
                    .to_owned(),
            );
        }

        let name = self.name.unwrap_or_default();
        let with_span_name = |reason: String| format!("span {:?}: {reason}", truncate_for_message(&name));
        let kind = match self.kind.as_deref() {
            // A span without a kind is local to one process.
            None | Some("") => SpanKind::Internal,
            Some("CLIENT") => SpanKind::Client,
            Some("SERVER") => SpanKind::Server,
            Some("PRODUCER") => SpanKind::Producer,
            Some("CONSUMER") => SpanKind::Consumer,
            Some(unknown) => {
                return Err(with_span_name(format!("unknown kind {:?}", truncate_for_message(unknown))));
            }
        };

        let annotation = |annotation: JsonAnnotation| {
            Ok((parse_micros("timestamp", &annotation.timestamp)?, annotation.value.unwrap_or_default()))
        };
        let annotations = self.annotations.into_iter().flatten().map(annotation);
        Ok(ZipkinSpan {
            trace_id: parse_id("trace ID", self.trace_id).map_err(with_span_name)?,
            id: parse_id("span ID", self.id).map_err(with_span_name)?,
            parent: parse_id("parent ID", self.parent_id).map_err(with_span_name)?,
            kind,
            start_us: parse_micros("timestamp", &self.timestamp).map_err(with_span_name)?,
            duration_us: parse_micros("duration", &self.duration).map_err(with_span_name)?,
            local: self.local_endpoint.unwrap_or_default().into_endpoint(),
            remote: self.remote_endpoint.unwrap_or_default().into_endpoint(),
            annotations: annotations.collect::<Result<_, String>>().map_err(with_span_name)?,
            tags: self.tags.into_iter().flatten().map(|(key, value)| (key, convert_tag(value))).collect(),
            name,
        })
    }
}
