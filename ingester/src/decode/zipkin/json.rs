//! Decodes Zipkin JSON. Each span in the array is parsed separately, so an invalid span does not affect the
//! others.

use std::collections::BTreeMap;

use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value as Json;

use super::super::json::{Json as Reader, Value, replace_lone_surrogates};
use super::super::labels::short;
use super::super::{Allowance, Decoded};
use super::{Endpoint, Sent, Spans};
use crate::error::Error;

/// Decodes an array of spans. Invalid spans are counted in `rejected`; the others are kept. `arrival_ns` is
/// the fallback for spans without a timestamp.
///
/// # Errors
/// [`Error::Invalid`] if the body is not a JSON array, [`Error::TooLarge`] if the budget is exhausted.
pub fn decode(text: &str, arrival_ns: u64, allowance: &mut Allowance) -> Result<Decoded, Error> {
    let (mut spans, mut list, mut is_first) = (Spans::new(allowance), Reader::new(text), true);
    if list.value()? != Value::List {
        return Err(Error::Invalid("body is no list of Zipkin's spans".to_owned()));
    }
    while list.element(&mut is_first)? {
        let json = list.skip()?;
        spans.allowance.charge_items(json.len(), || json.matches([',', '{', '[']).count())?;
        let span = serde_json::from_str::<Span>(json)
            .or_else(|_| serde_json::from_str::<Span>(&replace_lone_surrogates(json.into())));
        spans.take(span.map_err(|error| format!("a span is malformed: {error}")).and_then(Span::read))?;
    }
    list.end()?;
    spans.finish(arrival_ns)
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Span {
    trace_id: Option<String>,
    id: Option<String>,
    parent_id: Option<String>,
    kind: Option<String>,
    name: Option<String>,
    timestamp: Json,
    duration: Json,
    local_endpoint: Option<Address>,
    remote_endpoint: Option<Address>,
    annotations: Option<Vec<Annotation>>,
    tags: Option<BTreeMap<String, Json>>,
    /// The tags of a v1 span.
    binary_annotations: Option<Vec<IgnoredAny>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Address {
    service_name: Option<String>,
    ipv4: Option<String>,
    ipv6: Option<String>,
    port: Option<u16>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Annotation {
    timestamp: Json,
    value: Option<String>,
    /// The service of a v1 span.
    endpoint: Option<IgnoredAny>,
}

impl Address {
    fn read(self) -> Endpoint {
        let address = [self.ipv4, self.ipv6].into_iter().flatten().find_map(|address| address.parse().ok());
        let (service, port) = (self.service_name.unwrap_or_default(), self.port.unwrap_or_default());
        Endpoint { service, address, port }
    }
}

/// Parses a hex ID of up to `N` bytes. Some clients omit leading zeros.
fn id<const N: usize>(what: &str, text: Option<String>) -> Result<[u8; N], String> {
    let text = text.unwrap_or_default();
    let mut id = [0; N];
    let fits = text.len() <= 2 * N && hex::decode_to_slice(format!("{text:0>0$}", 2 * N), &mut id).is_ok();
    if fits {
        Ok(id)
    } else {
        Err(format!("{what} {:?} is not made of up to {} hex digits", short(&text), 2 * N))
    }
}

/// Parses a number of microseconds, which some clients send as a string or with a fraction. Returns 0 if the
/// value is absent.
fn micros(what: &str, value: &Json) -> Result<u64, String> {
    let number = match value {
        Json::Null => Some(0),
        Json::Number(number) => number.as_u64().or_else(|| {
            number.as_f64().filter(|number| (0.0..1.8e19).contains(number)).map(|number| number as u64)
        }),
        Json::String(text) => text.parse().ok(),
        _ => None,
    };
    number.ok_or_else(|| format!("{what} {value} is no number of microseconds"))
}

fn tag(value: Json) -> Any {
    match value {
        Json::String(text) => Any::StringValue(text),
        Json::Bool(truth) => Any::BoolValue(truth),
        Json::Number(number) => match number.as_i64() {
            Some(number) => Any::IntValue(number),
            None => Any::DoubleValue(number.as_f64().unwrap_or(f64::NAN)),
        },
        value => Any::StringValue(value.to_string()),
    }
}

impl Span {
    /// Returns whether the span has its tags or its service in v1 fields, which would be lost.
    fn is_v1(&self) -> bool {
        let has_v1_service =
            self.annotations.iter().flatten().any(|annotation| annotation.endpoint.is_some());
        let has_v1_tags = self.binary_annotations.as_ref().is_some_and(|tags| !tags.is_empty());
        has_v1_tags || (has_v1_service && self.local_endpoint.is_none())
    }

    fn read(self) -> Result<Sent, String> {
        if self.is_v1() {
            return Err(
                "Zipkin v1 spans are not supported; configure the tracer to send v2 JSON or protobuf"
                    .to_owned(),
            );
        }
        let name = self.name.unwrap_or_default();
        let of_span = |why: String| format!("span {:?}: {why}", short(&name));
        let kind = match self.kind.as_deref() {
            // A span without a kind is local to one process.
            None | Some("") => SpanKind::Internal,
            Some("CLIENT") => SpanKind::Client,
            Some("SERVER") => SpanKind::Server,
            Some("PRODUCER") => SpanKind::Producer,
            Some("CONSUMER") => SpanKind::Consumer,
            Some(other) => return Err(of_span(format!("there is no kind {:?}", short(other)))),
        };
        let annotation = |annotation: Annotation| {
            Ok((micros("timestamp", &annotation.timestamp)?, annotation.value.unwrap_or_default()))
        };
        let annotations = self.annotations.into_iter().flatten().map(annotation);
        Ok(Sent {
            trace_id: id("trace id", self.trace_id).map_err(of_span)?,
            id: id("id", self.id).map_err(of_span)?,
            parent: id("parent id", self.parent_id).map_err(of_span)?,
            kind,
            start_us: micros("timestamp", &self.timestamp).map_err(of_span)?,
            duration_us: micros("duration", &self.duration).map_err(of_span)?,
            local: self.local_endpoint.unwrap_or_default().read(),
            remote: self.remote_endpoint.unwrap_or_default().read(),
            annotations: annotations.collect::<Result<_, String>>().map_err(of_span)?,
            tags: self.tags.into_iter().flatten().map(|(key, value)| (key, tag(value))).collect(),
            name,
        })
    }
}
