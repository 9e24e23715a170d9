//! Converts Zipkin v2 spans to OTLP spans. An invalid span is rejected without failing the request.
//!
//! In Zipkin, the client and server side of a call may share a span ID. They are stored as two spans with the
//! same ID, and queries use the span kind to determine which is the parent.

mod fragments;
mod json;
mod protobuf;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::HashMap;
use std::net::IpAddr;

use bytes::Bytes;
use opentelemetry_proto::tonic::common::v1::{
    AnyValue, InstrumentationScope, KeyValue, any_value::Value as Any,
};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::{Event, SpanKind};
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use prost::Message;
use tricord_model::{SpanRecord, TraceId};

use super::labels::short;
use super::{Allowance, Decoded};
use crate::error::Error;

pub use json::decode as decode_json;
pub use protobuf::decode as decode_protobuf;

/// A Zipkin span, independent of its encoding. Times are in microseconds, and zero means absent.
#[derive(Debug, Default)]
struct Sent {
    trace_id: [u8; 16],
    id: [u8; 8],
    parent: [u8; 8],
    kind: SpanKind,
    name: String,
    start_us: u64,
    duration_us: u64,
    local: Endpoint,
    remote: Endpoint,
    annotations: Vec<(u64, String)>,
    tags: Vec<(String, Any)>,
}

/// The local or remote side of a call.
#[derive(Debug, Default)]
struct Endpoint {
    service: String,
    address: Option<IpAddr>,
    port: u16,
}

/// The origin of a span: its service, and the name and version of its instrumentation scope.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
struct Source {
    service: String,
    scope: (String, String),
}

/// Validates and converts spans, and collects them into a request.
struct Spans<'a> {
    allowance: &'a mut Allowance,
    decoded: Decoded,
    /// Spans without a timestamp, which [`Spans::finish`] adds to `decoded`.
    fragments: Vec<SpanRecord>,
    /// The encoded resource and scope of each source, so that they are encoded only once.
    sources: HashMap<Source, (Bytes, Bytes)>,
}

impl<'a> Spans<'a> {
    fn new(allowance: &'a mut Allowance) -> Self {
        Self { allowance, decoded: Decoded::default(), fragments: Vec::new(), sources: HashMap::new() }
    }

    /// Adds a span, or counts it as rejected if it is invalid.
    fn take(&mut self, span: Result<Sent, String>) -> Result<(), Error> {
        match span.and_then(checked) {
            Ok(span) => self.keep(span),
            Err(reason) => {
                self.decoded.rejected.spans += 1;
                self.decoded.rejected.reason(reason);
                Ok(())
            }
        }
    }

    fn keep(&mut self, sent: Sent) -> Result<(), Error> {
        let (trace_id, span_id) = (TraceId(sent.trace_id), sent.id);
        let (source, span) = translated(sent);
        let (start_ns, end_ns) = (span.start_time_unix_nano, span.end_time_unix_nano);
        let span = span.encode_to_vec();
        self.allowance.charge(size_of::<SpanRecord>() + span.len())?;
        let (resource, scope) = match self.sources.get(&source) {
            Some(known) => known.clone(),
            None => {
                let new = encoded(&source);
                self.allowance.charge(2 * size_of::<Source>() + 2 * (new.0.len() + new.1.len()))?;
                self.sources.insert(source, new.clone());
                new
            }
        };
        let records = if start_ns == 0 { &mut self.fragments } else { &mut self.decoded.batch.spans };
        records.push(SpanRecord {
            trace_id,
            span_id,
            start_ns,
            end_ns,
            resource,
            resource_schema_url: String::new(),
            scope,
            scope_schema_url: String::new(),
            span: span.into(),
        });
        Ok(())
    }

    /// Returns the spans of a request that arrived at `arrival_ns`.
    fn finish(mut self, arrival_ns: u64) -> Result<Decoded, Error> {
        if !self.fragments.is_empty() {
            fragments::merge(self.fragments, &mut self.decoded.batch.spans, arrival_ns)
                .map_err(|error| Error::Internal(format!("cannot merge span fragments: {error}")))?;
        }
        Ok(self.decoded)
    }
}

/// Rejects a span whose trace ID or span ID is missing or all zeros.
fn checked(span: Sent) -> Result<Sent, String> {
    let refused = |why: &str| Err(format!("span {:?} {why}", short(&span.name)));
    if span.trace_id == [0; 16] {
        return refused("has no trace id of 16 or 32 hex digits that are not all zero");
    }
    if span.id == [0; 8] {
        return refused("has no id of 16 hex digits that are not all zero");
    }
    Ok(span)
}

fn attribute(key: &str, value: Any) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }), ..KeyValue::default() }
}

fn text(key: &str, value: &str) -> Option<KeyValue> {
    (!value.is_empty()).then(|| attribute(key, Any::StringValue(value.to_owned())))
}

/// Returns the `network.<side>.address` and `network.<side>.port` attributes of an endpoint.
fn network(side: &str, endpoint: &Endpoint) -> impl Iterator<Item = KeyValue> {
    let address = endpoint
        .address
        .map(|address| attribute(&format!("network.{side}.address"), Any::StringValue(address.to_string())));
    let port = (endpoint.port > 0)
        .then(|| attribute(&format!("network.{side}.port"), Any::IntValue(endpoint.port.into())));
    address.into_iter().chain(port)
}

/// Returns the encoded resource and scope of a source.
fn encoded(source: &Source) -> (Bytes, Bytes) {
    let attributes = text("service.name", &source.service).into_iter().collect();
    let resource = Resource { attributes, ..Resource::default() };
    let (name, version) = source.scope.clone();
    let scope = InstrumentationScope { name, version, ..InstrumentationScope::default() };
    (resource.encode_to_vec().into(), scope.encode_to_vec().into())
}

fn shown(value: &Any) -> Cow<'_, str> {
    match value {
        Any::StringValue(text) => text.into(),
        Any::BoolValue(truth) => truth.to_string().into(),
        Any::IntValue(number) => number.to_string().into(),
        Any::DoubleValue(number) => number.to_string().into(),
        _ => "".into(),
    }
}

fn translated(sent: Sent) -> (Source, Span) {
    let nanos = |us: u64| us.saturating_mul(1000);
    let mut source = Source { service: sent.local.service.clone(), ..Source::default() };
    let (mut status, mut attributes) = (Status::default(), Vec::with_capacity(sent.tags.len() + 4));
    for (key, value) in sent.tags {
        let shown = shown(&value);
        match (key.as_str(), shown.as_ref()) {
            ("error", text) if text != "false" => {
                status.code = StatusCode::Error.into();
                status.message = if text == "true" { String::new() } else { text.to_owned() };
            }
            // OpenTelemetry exporters use these tags for fields that Zipkin does not have.
            ("otel.status_code", "OK") => status.code = StatusCode::Ok.into(),
            ("otel.status_code", "ERROR") => status.code = StatusCode::Error.into(),
            ("otel.scope.name" | "otel.library.name", text) => source.scope.0 = text.to_owned(),
            ("otel.scope.version" | "otel.library.version", text) => source.scope.1 = text.to_owned(),
            _ => {
                drop(shown);
                attributes.push(attribute(&key, value));
            }
        }
    }
    attributes.extend(network("local", &sent.local));
    attributes.extend(text("peer.service", &sent.remote.service));
    attributes.extend(network("peer", &sent.remote));
    let event =
        |(time_us, name): (u64, String)| Event { time_unix_nano: nanos(time_us), name, ..Event::default() };
    let is_root = sent.parent == [0; 8] || sent.parent == sent.id;
    let span = Span {
        trace_id: sent.trace_id.to_vec(),
        span_id: sent.id.to_vec(),
        parent_span_id: if is_root { vec![] } else { sent.parent.to_vec() },
        name: sent.name,
        kind: sent.kind.into(),
        start_time_unix_nano: nanos(sent.start_us),
        end_time_unix_nano: nanos(sent.start_us.saturating_add(sent.duration_us)),
        attributes,
        events: sent.annotations.into_iter().map(event).collect(),
        status: (status != Status::default()).then_some(status),
        ..Span::default()
    };
    (source, span)
}
