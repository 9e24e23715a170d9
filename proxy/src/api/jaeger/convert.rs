//! Converts OTLP spans to Jaeger's JSON model.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use foldhash::fast::RandomState;
use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link};
use serde_json::{Value, json};
use tricord_engine::Error;
use tricord_engine::traceql::decode;
use tricord_model::{SpanRecord, TraceId};
use tricord_traceql::spans::SERVICE_NAME;

use super::json_model::{HexId, JsonLog, JsonProcess, JsonReference, JsonSpan, JsonTag, TagValue};
use super::service_name::to_jaeger_service;
use crate::response_body::{BodyWriter, bytes_writer, chain};

/// A trace in Jaeger's model. Spans are decoded and rendered one at a time while the response is sent.
pub(super) struct JaegerTrace {
    id: TraceId,
    /// The encoded spans in start order, each with its indexes into `processes` and `scopes`.
    spans: Vec<(Bytes, usize, usize)>,
    /// The JSON of one Jaeger process per distinct resource, regardless of how often the resource was sent.
    processes: Vec<String>,
    scopes: Vec<InstrumentationScope>,
    /// A warning that is shown to the user with the trace.
    warning: Option<String>,
}

impl JaegerTrace {
    /// Creates a trace from `records`, which must be sorted by start time.
    pub(super) fn new(id: TraceId, records: &[SpanRecord]) -> Result<Self, Error> {
        let (mut processes, mut scopes) = (Vec::new(), Vec::new());
        let mut by_process_json: HashMap<String, usize, RandomState> = HashMap::default();
        let mut by_resource: HashMap<&Bytes, usize, RandomState> = HashMap::default();
        let mut by_scope: HashMap<&Bytes, usize, RandomState> = HashMap::default();
        let mut spans = Vec::with_capacity(records.len());
        for record in records {
            let process = match by_resource.get(&record.resource) {
                Some(index) => *index,
                None => {
                    let resource = decode::<Resource>(&record.resource)?;
                    let process = serde_json::to_string(&convert_process(&resource)).map_err(render_error)?;
                    let index = *by_process_json.entry(process.clone()).or_insert_with(|| {
                        processes.push(process);
                        processes.len() - 1
                    });
                    by_resource.insert(&record.resource, index);
                    index
                }
            };
            let scope = match by_scope.get(&record.scope) {
                Some(index) => *index,
                None => {
                    scopes.push(decode::<InstrumentationScope>(&record.scope)?);
                    by_scope.insert(&record.scope, scopes.len() - 1);
                    scopes.len() - 1
                }
            };
            spans.push((record.span.clone(), process, scope));
        }
        Ok(Self { id, spans, processes, scopes, warning: None })
    }

    pub(super) fn with_warning(self, warning: Option<String>) -> Self {
        Self { warning, ..self }
    }

    /// Renders the trace as JSON, incrementally.
    pub(super) fn into_writer(self) -> BodyWriter {
        let Self { id, spans, processes, scopes, warning } = self;
        let warnings = warning.map_or(Value::Null, |warning| json!([warning]));
        let prefix = format!("{{\"traceID\":\"{id}\",\"spans\":[");
        let process_ids: Vec<String> = (1..=processes.len()).map(|number| format!("p{number}")).collect();
        let by_id: BTreeMap<&String, String> = process_ids.iter().zip(processes).collect();
        let members: Vec<String> =
            by_id.into_iter().map(|(key, process)| format!("\"{key}\":{process}")).collect();
        let suffix = format!("],\"processes\":{{{}}},\"warnings\":{warnings}}}", members.join(","));
        let (mut spans, mut is_first) = (spans.into_iter(), true);
        let write_span = move |out: &mut Vec<u8>| {
            let Some((bytes, process, scope)) = spans.next() else { return Ok(false) };
            if !std::mem::take(&mut is_first) {
                out.push(b',');
            }
            let decoded = decode::<Span>(&bytes)?;
            let span = convert_span(HexId(&id.0), &decoded, scopes.get(scope), &process_ids[process]);
            serde_json::to_writer(out, &span).map_err(render_error)?;
            Ok(true)
        };
        chain(
            bytes_writer(prefix.into_bytes()),
            chain(Box::new(write_span), bytes_writer(suffix.into_bytes())),
        )
    }
}

fn render_error(error: serde_json::Error) -> Error {
    Error::Internal(error.to_string())
}

/// Returns a resource's service name, or an empty string if it has none.
fn resource_service_name(resource: &Resource) -> &str {
    let mut matching = resource.attributes.iter().filter(|attribute| attribute.key == SERVICE_NAME);
    match matching.next().and_then(|attribute| attribute.value.as_ref()?.value.as_ref()) {
        Some(Any::StringValue(name)) => name,
        _ => "",
    }
}

fn convert_process(resource: &Resource) -> JsonProcess<'_> {
    let attributes = resource.attributes.iter();
    let mut tags: Vec<JsonTag<'_>> =
        attributes.filter(|attribute| attribute.key != SERVICE_NAME).map(convert_attribute).collect();
    // Sort the tags so that resources that differ only in attribute order share a process.
    tags.sort_by_key(|tag| tag.key);
    JsonProcess { service_name: to_jaeger_service(resource_service_name(resource)), tags }
}

fn convert_span<'a>(
    trace_id: HexId<'a>,
    span: &'a Span,
    scope: Option<&'a InstrumentationScope>,
    process_id: &'a str,
) -> JsonSpan<'a> {
    JsonSpan {
        duration: span.end_time_unix_nano.saturating_sub(span.start_time_unix_nano) / 1000,
        // The low byte holds the W3C trace flags, which clients with older OTLP versions do not set.
        flags: Some(span.flags & 0xff).filter(|flags| *flags != 0),
        logs: span.events.iter().map(convert_event).collect(),
        operation_name: &span.name,
        process_id,
        references: convert_references(trace_id, span),
        span_id: HexId(&span.span_id),
        start_time: span.start_time_unix_nano / 1000,
        tags: convert_tags(span, scope),
        trace_id,
        warnings: (),
    }
}

fn convert_references<'a>(trace_id: HexId<'a>, span: &'a Span) -> Vec<JsonReference<'a>> {
    let mut references = Vec::new();
    if span.parent_span_id.iter().any(|byte| *byte != 0) {
        references.push(JsonReference { kind: "CHILD_OF", span_id: HexId(&span.parent_span_id), trace_id });
    }
    for link in &span.links {
        let reference = JsonReference {
            kind: reference_type(link),
            span_id: HexId(&link.span_id),
            trace_id: HexId(&link.trace_id),
        };
        if !references.contains(&reference) {
            references.push(reference);
        }
    }
    references
}

/// Returns `FOLLOWS_FROM`, unless an OpenTracing bridge marked the link as `child_of`.
fn reference_type(link: &Link) -> &'static str {
    let is_child = link.attributes.iter().any(|attribute| {
        let value = attribute.value.as_ref().and_then(|value| value.value.as_ref());
        attribute.key == "opentracing.ref_type"
            && matches!(value, Some(Any::StringValue(text)) if text == "child_of")
    });
    if is_child { "CHILD_OF" } else { "FOLLOWS_FROM" }
}

fn convert_tags<'a>(span: &'a Span, scope: Option<&'a InstrumentationScope>) -> Vec<JsonTag<'a>> {
    let mut tags: Vec<JsonTag<'a>> = span.attributes.iter().map(convert_attribute).collect();
    let mut push_tag = |key: &'a str, value: &'a str| {
        if !value.is_empty() {
            tags.push(JsonTag::from_text(key, value));
        }
    };
    if let Some(scope) = scope {
        push_tag("otel.scope.name", &scope.name);
        push_tag("otel.scope.version", &scope.version);
    }
    let kinds = ["", "internal", "server", "client", "producer", "consumer"];
    push_tag(
        "span.kind",
        usize::try_from(span.kind).ok().and_then(|kind| kinds.get(kind).copied()).unwrap_or(""),
    );
    push_tag("w3c.tracestate", &span.trace_state);
    let status = span.status.as_ref();
    let code = status.map_or(0, |status| status.code);
    let code_names = ["", "OK", "ERROR"];
    push_tag("otel.status_code", code_names.get(usize::try_from(code).unwrap_or(0)).copied().unwrap_or(""));
    push_tag("otel.status_description", status.map_or("", |status| status.message.as_str()));
    let attributes = scope.into_iter().flat_map(|scope| &scope.attributes).map(convert_attribute);
    tags.extend(attributes);
    let has_error = span.attributes.iter().any(|attribute| attribute.key == "error");
    if code == 2 && !has_error {
        tags.push(JsonTag { key: "error", kind: "bool", value: TagValue::Bool(true) });
    }
    tags
}

fn convert_event(event: &Event) -> JsonLog<'_> {
    let mut fields = Vec::new();
    let has_event_attribute = event.attributes.iter().any(|attribute| attribute.key == "event");
    if !event.name.is_empty() && !has_event_attribute {
        fields.push(JsonTag::from_text("event", &event.name));
    }
    fields.extend(event.attributes.iter().map(convert_attribute));
    JsonLog { fields, timestamp: event.time_unix_nano / 1000 }
}

fn convert_attribute(attribute: &KeyValue) -> JsonTag<'_> {
    let any = attribute.value.as_ref().and_then(|value| value.value.as_ref());
    let (kind, value) = match any {
        None => ("string", TagValue::Text(Cow::Borrowed(""))),
        Some(Any::StringValue(text)) => ("string", TagValue::Text(Cow::Borrowed(text.as_str()))),
        Some(Any::BoolValue(flag)) => ("bool", TagValue::Bool(*flag)),
        Some(Any::IntValue(number)) => ("int64", TagValue::Int(*number)),
        Some(Any::DoubleValue(number)) if number.is_finite() => ("float64", TagValue::Float(*number)),
        // JSON cannot represent NaN or infinity.
        Some(Any::DoubleValue(number)) => ("string", TagValue::Text(number.to_string().into())),
        Some(Any::BytesValue(bytes)) => ("binary", TagValue::Text(BASE64_STANDARD.encode(bytes).into())),
        Some(other) => ("string", TagValue::Text(to_plain_json(Some(other)).to_string().into())),
    };
    JsonTag { key: &attribute.key, kind, value }
}

/// Converts an attribute value, including nested arrays and maps, to JSON without type tags.
fn to_plain_json(value: Option<&Any>) -> Value {
    let convert = |value: &AnyValue| to_plain_json(value.value.as_ref());
    match value {
        None => Value::Null,
        Some(Any::StringValue(text)) => json!(text),
        Some(Any::BoolValue(flag)) => json!(flag),
        Some(Any::IntValue(number)) => json!(number),
        Some(Any::DoubleValue(number)) => json!(number),
        Some(Any::ArrayValue(array)) => array.values.iter().map(convert).collect(),
        Some(Any::KvlistValue(list)) => {
            let pairs = list
                .values
                .iter()
                .map(|pair| (pair.key.clone(), pair.value.as_ref().map_or(Value::Null, convert)));
            Value::Object(pairs.collect())
        }
        Some(Any::BytesValue(bytes)) => json!(BASE64_STANDARD.encode(bytes)),
        // An index into a string table, which only OTLP profiles have.
        Some(Any::StringValueStrindex(_)) => Value::Null,
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::common::v1::{ArrayValue, KeyValueList};
    use opentelemetry_proto::tonic::trace::v1::Status;
    use prost::Message;

    use super::*;

    fn pair(key: &str, value: Any) -> KeyValue {
        KeyValue { key: key.into(), value: Some(AnyValue { value: Some(value) }), ..KeyValue::default() }
    }

    fn text(value: &str) -> Any {
        Any::StringValue(value.into())
    }

    fn record(attributes: &[KeyValue], span: &Span) -> SpanRecord {
        let resource = Resource { attributes: attributes.to_vec(), ..Resource::default() };
        let scope = InstrumentationScope { name: "lib".into(), version: "1.2".into(), ..Default::default() };
        SpanRecord {
            trace_id: TraceId([0xab; 16]),
            span_id: [0; 8],
            start_ns: span.start_time_unix_nano,
            end_ns: span.end_time_unix_nano,
            resource: resource.encode_to_vec().into(),
            scope: scope.encode_to_vec().into(),
            span: span.encode_to_vec().into(),
            ..SpanRecord::default()
        }
    }

    fn render_trace(id: TraceId, records: &[SpanRecord]) -> Value {
        let (mut writer, mut out) = (JaegerTrace::new(id, records).unwrap().into_writer(), Vec::new());
        while writer(&mut out).unwrap() {}
        serde_json::from_slice(&out).unwrap()
    }

    #[test]
    fn converts_span_to_jaeger_json() {
        let span = Span {
            trace_id: vec![0xab; 16],
            span_id: vec![2; 8],
            parent_span_id: vec![1; 8],
            flags: 0x101,
            name: "GET /".into(),
            kind: 2,
            start_time_unix_nano: 1_700_000_000_123_456_789,
            end_time_unix_nano: 1_700_000_000_223_456_789,
            trace_state: "a=b".into(),
            attributes: vec![
                pair("http.status_code", Any::IntValue(500)),
                pair("ratio", Any::DoubleValue(0.5)),
                pair("blob", Any::BytesValue(vec![0, 0, 0x30, 0x39])),
            ],
            events: vec![Event {
                time_unix_nano: 1_700_000_000_123_999_000,
                name: "exception".into(),
                attributes: vec![pair("retried", Any::BoolValue(false))],
                ..Event::default()
            }],
            links: vec![Link { trace_id: vec![3; 16], span_id: vec![4; 8], ..Link::default() }],
            status: Some(Status { message: "it broke".into(), code: 2 }),
            ..Span::default()
        };
        let resource = vec![pair("service.name", text("shop")), pair("host", text("h1"))];
        let id = "ab".repeat(16);
        let expected = json!({
            "traceID": id,
            "warnings": null,
            "processes": {
                "p1": { "serviceName": "shop", "tags": [{ "key": "host", "type": "string", "value": "h1" }] },
            },
            "spans": [{
                "traceID": id,
                "spanID": "0202020202020202",
                "flags": 1,
                "operationName": "GET /",
                "references": [
                    { "refType": "CHILD_OF", "traceID": id, "spanID": "0101010101010101" },
                    { "refType": "FOLLOWS_FROM", "traceID": "03".repeat(16), "spanID": "0404040404040404" },
                ],
                "startTime": 1_700_000_000_123_456u64,
                "duration": 100_000,
                "tags": [
                    { "key": "http.status_code", "type": "int64", "value": 500 },
                    { "key": "ratio", "type": "float64", "value": 0.5 },
                    { "key": "blob", "type": "binary", "value": "AAAwOQ==" },
                    { "key": "otel.scope.name", "type": "string", "value": "lib" },
                    { "key": "otel.scope.version", "type": "string", "value": "1.2" },
                    { "key": "span.kind", "type": "string", "value": "server" },
                    { "key": "w3c.tracestate", "type": "string", "value": "a=b" },
                    { "key": "otel.status_code", "type": "string", "value": "ERROR" },
                    { "key": "otel.status_description", "type": "string", "value": "it broke" },
                    { "key": "error", "type": "bool", "value": true },
                ],
                "logs": [{
                    "timestamp": 1_700_000_000_123_999u64,
                    "fields": [
                        { "key": "event", "type": "string", "value": "exception" },
                        { "key": "retried", "type": "bool", "value": false },
                    ],
                }],
                "processID": "p1",
                "warnings": null,
            }],
        });
        assert_eq!(render_trace(TraceId([0xab; 16]), &[record(&resource, &span)]), expected);
    }

    #[test]
    fn equal_resources_share_a_process() {
        let span = |id: u8| Span { span_id: vec![id; 8], ..Span::default() };
        let (a, b) = (pair("service.name", text("a")), pair("zone", text("eu")));
        let records =
            [record(&[a.clone(), b.clone()], &span(1)), record(&[b, a], &span(2)), record(&[], &span(3))];
        let trace = render_trace(TraceId([1; 16]), &records);
        let process_ids: Vec<_> =
            trace["spans"].as_array().unwrap().iter().map(|span| &span["processID"]).collect();
        assert_eq!(process_ids, ["p1", "p1", "p2"]);
        assert_eq!(trace["processes"]["p2"]["serviceName"], crate::api::traces::MISSING_SERVICE_NAME);
    }

    #[test]
    fn converts_arrays_and_maps_to_strings() {
        let element = |value| AnyValue { value: Some(value) };
        let array =
            Any::ArrayValue(ArrayValue { values: vec![element(text("x")), element(Any::IntValue(1))] });
        let map = Any::KvlistValue(KeyValueList { values: vec![pair("k", Any::BoolValue(true))] });
        let convert = |value: Any| serde_json::to_value(convert_attribute(&pair("k", value))).unwrap();
        assert_eq!(convert(array)["value"], r#"["x",1]"#);
        assert_eq!(convert(map)["value"], r#"{"k":true}"#);
        assert_eq!(convert(Any::DoubleValue(f64::NAN))["type"], "string");
    }

    #[test]
    fn writes_link_ids_of_any_length_once() {
        let link = Link { trace_id: vec![3; 17], ..Link::default() };
        let span = Span { links: vec![link.clone(), link], ..Span::default() };
        let trace = render_trace(TraceId([1; 16]), &[record(&[], &span)]);
        let expected = json!([{ "refType": "FOLLOWS_FROM", "traceID": "03".repeat(17), "spanID": "" }]);
        assert_eq!(trace["spans"][0]["references"], expected);
    }
}
