//! Builds OTLP spans and log records in the JSON encoding, and sends them.
//!
//! Times are Unix nanoseconds. JSON carries them as decimal strings, so any integer type or a string of digits is accepted.

use std::fmt::Display;

use anyhow::Result;
use serde::Serialize;
use serde_json::{Value, json};

use crate::client::TestClient;

const TRACE_ID_DIGITS: usize = 32;
const SPAN_ID_DIGITS: usize = 16;

/// A trace or span ID: either a number, or hexadecimal text that is sent unchanged.
pub trait OtlpId {
    /// Returns the ID in hexadecimal. A number is padded with zeros to `digits`.
    fn to_hex(&self, digits: usize) -> String;
}

impl OtlpId for &str {
    fn to_hex(&self, _digits: usize) -> String {
        (*self).to_owned()
    }
}

impl OtlpId for String {
    fn to_hex(&self, _digits: usize) -> String {
        self.clone()
    }
}

macro_rules! impl_numeric_id {
    ($($number:ty),*) => {$(
        impl OtlpId for $number {
            fn to_hex(&self, digits: usize) -> String {
                format!("{:0digits$x}", *self)
            }
        }
    )*};
}

impl_numeric_id!(i32, i64, u8, u32, u64, u128, usize);

/// The kind of a span, with OTLP's numbers.
#[derive(Clone, Copy, Debug)]
pub enum SpanKind {
    /// An operation inside a process.
    Internal = 1,
    /// The handling of a request.
    Server = 2,
    /// An outgoing request.
    Client = 3,
    /// The sending of a message.
    Producer = 4,
    /// The processing of a message.
    Consumer = 5,
}

/// Builder for a span. It serializes as an OTLP span with only the fields that were set.
#[derive(Clone, Debug, Serialize)]
pub struct TestSpan(Value);

impl TestSpan {
    /// Creates a root span without a kind, a status or attributes.
    #[must_use]
    pub fn new(
        trace_id: impl OtlpId,
        span_id: impl OtlpId,
        name: &str,
        start_ns: impl Display,
        end_ns: impl Display,
    ) -> Self {
        Self(json!({
            "traceId": trace_id.to_hex(TRACE_ID_DIGITS),
            "spanId": span_id.to_hex(SPAN_ID_DIGITS),
            "name": name,
            "startTimeUnixNano": start_ns.to_string(),
            "endTimeUnixNano": end_ns.to_string(),
        }))
    }

    /// Sets the parent. With 0 or an empty string, the span remains a root.
    #[must_use]
    pub fn with_parent(self, parent_id: impl OtlpId) -> Self {
        let parent_id = parent_id.to_hex(SPAN_ID_DIGITS);
        let is_root = parent_id.bytes().all(|digit| digit == b'0');
        self.with_field("parentSpanId", json!(if is_root { "" } else { parent_id.as_str() }))
    }

    /// Sets the kind.
    #[must_use]
    pub fn with_kind(self, kind: SpanKind) -> Self {
        self.with_field("kind", json!(kind as u8))
    }

    /// Sets the status to error if `is_failed`, and to unset otherwise.
    #[must_use]
    pub fn with_error(self, is_failed: bool) -> Self {
        self.with_field("status", json!({ "code": if is_failed { 2 } else { 0 } }))
    }

    /// Sets the attributes, which all have string values.
    #[must_use]
    pub fn with_attributes(self, attributes: &[(&str, &str)]) -> Self {
        self.with_field("attributes", otlp_attributes(attributes))
    }

    /// Sets any field by its JSON name, such as `events`, `links` or `traceState`.
    #[must_use]
    pub fn with_field(mut self, name: &str, value: Value) -> Self {
        self.0[name] = value;
        self
    }
}

/// Returns an OTLP attribute list with string values.
#[must_use]
pub fn otlp_attributes(attributes: &[(&str, &str)]) -> Value {
    attributes.iter().map(|(key, value)| json!({ "key": key, "value": { "stringValue": value } })).collect()
}

/// Returns an element of `resourceSpans`. If `resource` has no attributes, the resource is omitted.
#[must_use]
pub fn resource_spans(resource: &[(&str, &str)], spans: &[TestSpan]) -> Value {
    with_resource(json!({ "scopeSpans": [{ "spans": spans }] }), resource)
}

/// Returns an OTLP log record. If `attributes` is empty, the field is omitted.
#[must_use]
pub fn log_record(time_ns: impl Display, line: &str, attributes: &[(&str, &str)]) -> Value {
    let mut record = json!({ "timeUnixNano": time_ns.to_string(), "body": { "stringValue": line } });
    if !attributes.is_empty() {
        record["attributes"] = otlp_attributes(attributes);
    }
    record
}

/// Returns an element of `resourceLogs`. If `resource` has no attributes, the resource is omitted.
#[must_use]
pub fn resource_logs(resource: &[(&str, &str)], records: &[Value]) -> Value {
    with_resource(json!({ "scopeLogs": [{ "logRecords": records }] }), resource)
}

fn with_resource(mut element: Value, attributes: &[(&str, &str)]) -> Value {
    if !attributes.is_empty() {
        element["resource"] = json!({ "attributes": otlp_attributes(attributes) });
    }
    element
}

/// Encodes an OTLP trace export request as JSON, from the results of [`resource_spans`].
#[must_use]
pub fn trace_export_body(resources: &[Value]) -> String {
    json!({ "resourceSpans": resources }).to_string()
}

impl TestClient {
    /// Sends the results of [`resource_spans`] in one OTLP/JSON request, and waits for the acknowledgement.
    ///
    /// # Errors
    /// Fails if the write is not acknowledged.
    pub async fn export_traces(&self, resources: &[Value]) -> Result<()> {
        self.write_json("/v1/traces", trace_export_body(resources)).await
    }

    /// Sends the spans of one resource.
    ///
    /// # Errors
    /// Same as [`TestClient::export_traces`].
    pub async fn export_spans(&self, resource: &[(&str, &str)], spans: &[TestSpan]) -> Result<()> {
        self.export_traces(&[resource_spans(resource, spans)]).await
    }

    /// Sends the results of [`resource_logs`] in one OTLP/JSON request, and waits for the acknowledgement.
    ///
    /// # Errors
    /// Fails if the write is not acknowledged.
    pub async fn export_logs(&self, resources: &[Value]) -> Result<()> {
        self.write_json("/v1/logs", json!({ "resourceLogs": resources }).to_string()).await
    }
}
