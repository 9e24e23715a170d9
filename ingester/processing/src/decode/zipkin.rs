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
use opentelemetry_proto::tonic::common::v1::{InstrumentationScope, KeyValue, any_value::Value as Any};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::{Event, SpanKind};
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use prost::Message;
use tricord_model::{SpanRecord, TraceId};

use super::labels::truncate_for_message;
use super::otlp_builder::{attribute, string_attribute};
use super::{DecodeBudget, DecodedRequest};
use crate::error::Error;

pub use json::decode as decode_json;
pub use protobuf::decode as decode_protobuf;

/// A Zipkin span, independent of its encoding. Times are in microseconds, and zero means absent.
#[derive(Debug, Default)]
struct ZipkinSpan {
    trace_id: [u8; 16],
    id: [u8; 8],
    parent: [u8; 8],
    kind: SpanKind,
    name: String,
    start_us: u64,
    duration_us: u64,
    local: ZipkinEndpoint,
    remote: ZipkinEndpoint,
    annotations: Vec<(u64, String)>,
    tags: Vec<(String, Any)>,
}

/// The local or remote side of a call.
#[derive(Debug, Default)]
struct ZipkinEndpoint {
    service: String,
    address: Option<IpAddr>,
    port: u16,
}

/// The origin of a span: its service, and the name and version of its instrumentation scope.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
struct SpanSource {
    service: String,
    scope: (String, String),
}

/// Validates and converts spans, and collects them into a request.
struct SpanCollector<'a> {
    budget: &'a mut DecodeBudget,
    decoded: DecodedRequest,
    /// Spans without a timestamp, which [`SpanCollector::finish`] adds to `decoded`.
    fragments: Vec<SpanRecord>,
    /// The encoded resource and scope of each source, so that they are encoded only once.
    sources: HashMap<SpanSource, (Bytes, Bytes)>,
}

impl<'a> SpanCollector<'a> {
    fn new(budget: &'a mut DecodeBudget) -> Self {
        Self { budget, decoded: DecodedRequest::default(), fragments: Vec::new(), sources: HashMap::new() }
    }

    /// Adds a span, or counts it as rejected if it is invalid.
    fn push(&mut self, span: Result<ZipkinSpan, String>) -> Result<(), Error> {
        match span.and_then(validate_ids) {
            Ok(span) => self.push_valid(span),
            Err(reason) => {
                self.decoded.rejected.spans += 1;
                self.decoded.rejected.add_reason(reason);
                Ok(())
            }
        }
    }

    fn push_valid(&mut self, zipkin_span: ZipkinSpan) -> Result<(), Error> {
        let trace_id = TraceId(zipkin_span.trace_id);
        let span_id = zipkin_span.id;
        let (source, span) = to_otlp(zipkin_span);
        let start_ns = span.start_time_unix_nano;
        let end_ns = span.end_time_unix_nano;
        let span = span.encode_to_vec();
        self.budget.charge(size_of::<SpanRecord>() + span.len())?;

        let (resource, scope) = match self.sources.get(&source) {
            Some(cached) => cached.clone(),
            None => {
                let encoded = encode_source(&source);
                self.budget.charge(2 * size_of::<SpanSource>() + 2 * (encoded.0.len() + encoded.1.len()))?;
                self.sources.insert(source, encoded.clone());
                encoded
            }
        };

        let records = if start_ns == 0 { &mut self.fragments } else { &mut self.decoded.batch.spans };
        records.push(SpanRecord {
            trace_id,
            span_id,
            start_ns,
            end_ns,
            resource,
            scope,
            span: span.into(),
            ..SpanRecord::default()
        });
        Ok(())
    }

    /// Returns the spans of a request that arrived at `arrival_ns`.
    fn finish(mut self, arrival_ns: u64) -> Result<DecodedRequest, Error> {
        if !self.fragments.is_empty() {
            fragments::merge(self.fragments, &mut self.decoded.batch.spans, arrival_ns)
                .map_err(|error| Error::Internal(format!("cannot merge span fragments: {error}")))?;
        }
        Ok(self.decoded)
    }
}

/// Rejects a span whose trace ID or span ID is missing or all zeros.
fn validate_ids(span: ZipkinSpan) -> Result<ZipkinSpan, String> {
    let reject = |reason: &str| Err(format!("span {:?} {reason}", truncate_for_message(&span.name)));
    if span.trace_id == [0; 16] {
        return reject("has an invalid trace ID; expected 16 or 32 hex digits, not all zero");
    }
    if span.id == [0; 8] {
        return reject("has an invalid span ID; expected 16 hex digits, not all zero");
    }
    Ok(span)
}

/// Returns the `network.<side>.address` and `network.<side>.port` attributes of an endpoint.
fn network_attributes(side: &str, endpoint: &ZipkinEndpoint) -> impl Iterator<Item = KeyValue> {
    let address = endpoint
        .address
        .map(|address| attribute(&format!("network.{side}.address"), Any::StringValue(address.to_string())));
    let port = (endpoint.port > 0)
        .then(|| attribute(&format!("network.{side}.port"), Any::IntValue(endpoint.port.into())));
    address.into_iter().chain(port)
}

/// Returns the encoded resource and scope of a source.
fn encode_source(source: &SpanSource) -> (Bytes, Bytes) {
    let attributes = string_attribute("service.name", &source.service).into_iter().collect();
    let resource = Resource { attributes, ..Resource::default() };
    let (name, version) = source.scope.clone();
    let scope = InstrumentationScope { name, version, ..InstrumentationScope::default() };
    (resource.encode_to_vec().into(), scope.encode_to_vec().into())
}

fn tag_to_string(value: &Any) -> Cow<'_, str> {
    match value {
        Any::StringValue(text) => text.into(),
        Any::BoolValue(flag) => flag.to_string().into(),
        Any::IntValue(number) => number.to_string().into(),
        Any::DoubleValue(number) => number.to_string().into(),
        _ => "".into(),
    }
}

fn to_otlp(zipkin_span: ZipkinSpan) -> (SpanSource, Span) {
    let nanos = |us: u64| us.saturating_mul(1000);
    let mut source = SpanSource { service: zipkin_span.local.service.clone(), ..SpanSource::default() };
    let mut status = Status::default();
    let mut attributes = Vec::with_capacity(zipkin_span.tags.len() + 4);
    for (key, value) in zipkin_span.tags {
        let tag_text = tag_to_string(&value);
        match (key.as_str(), tag_text.as_ref()) {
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
                drop(tag_text);
                attributes.push(attribute(&key, value));
            }
        }
    }

    attributes.extend(network_attributes("local", &zipkin_span.local));
    attributes.extend(string_attribute("peer.service", &zipkin_span.remote.service));
    attributes.extend(network_attributes("peer", &zipkin_span.remote));

    let event =
        |(time_us, name): (u64, String)| Event { time_unix_nano: nanos(time_us), name, ..Event::default() };
    let is_root = zipkin_span.parent == [0; 8] || zipkin_span.parent == zipkin_span.id;
    let span = Span {
        trace_id: zipkin_span.trace_id.to_vec(),
        span_id: zipkin_span.id.to_vec(),
        parent_span_id: if is_root { vec![] } else { zipkin_span.parent.to_vec() },
        name: zipkin_span.name,
        kind: zipkin_span.kind.into(),
        start_time_unix_nano: nanos(zipkin_span.start_us),
        end_time_unix_nano: nanos(zipkin_span.start_us.saturating_add(zipkin_span.duration_us)),
        attributes,
        events: zipkin_span.annotations.into_iter().map(event).collect(),
        status: (status != Status::default()).then_some(status),
        ..Span::default()
    };
    (source, span)
}
