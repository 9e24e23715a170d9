//! Renders a trace as OTLP JSON or protobuf, in the envelopes of Tempo and Jaeger. Spans are written one at a
//! time while the response is sent, because decoding and buffering a trace of 100,000 spans would use
//! gigabytes.

use bytes::Bytes;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link};
use prost::Message;
use prost::encoding::{encode_varint, encoded_len_varint};
use serde::Serialize;
use serde_json::Value;
use tricord_engine::Error;
use tricord_engine::traceql::decode;
use tricord_model::protobuf::messages;
use tricord_traceql::spans::SERVICE_NAME;

use super::traces::MISSING_SERVICE_NAME;
use crate::response_body::BodyWriter;
use crate::stored_spans::{ResourceGroup, ScopeGroup};

/// The envelope around a trace in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TraceEnvelope {
    /// No envelope, as in version 1 of Tempo's API.
    Bare,
    /// The envelope of version 2 of Tempo's API, which can report a partial trace.
    TempoV2,
    /// The envelope of version 3 of Jaeger's API. Supported only in JSON.
    Jaeger,
}

/// Field number of `Resource.attributes`.
const RESOURCE_ATTRIBUTES: u32 = 1;
/// Field number of `Span.status`.
const SPAN_STATUS: u32 = 15;
/// An encoded `Span.status` field with default values.
const UNSET_STATUS: &[u8] = &[0x7a, 0];

/// Adds a placeholder `service.name` to a resource without attributes, because Grafana drops the spans of
/// such a resource.
pub(super) fn fill_empty_resource(group: &mut ResourceGroup) {
    if messages(&group.resource, RESOURCE_ATTRIBUTES).next().is_some() {
        return;
    }
    let value =
        Some(AnyValue { value: Some(any_value::Value::StringValue(MISSING_SERVICE_NAME.to_owned())) });
    let attributes = vec![KeyValue { key: SERVICE_NAME.to_owned(), value, ..KeyValue::default() }];
    // Concatenated protobuf messages decode as one merged message.
    let mut resource = Resource { attributes, ..Resource::default() }.encode_to_vec();
    resource.extend_from_slice(&group.resource);
    group.resource = resource.into();
}

/// Returns the bytes to append to an encoded span so that it has a status. OTLP allows spans without one, but
/// Grafana dereferences the field unchecked.
fn status_suffix(span: &[u8]) -> &'static [u8] {
    if messages(span, SPAN_STATUS).next().is_some() { &[] } else { UNSET_STATUS }
}

/// The next item of a streamed trace.
enum OutputItem {
    /// Bytes that are ready to be written.
    Encoded(Vec<u8>),
    /// A stored span, and whether it is the first in its scope.
    Span(Bytes, bool),
}

/// Lazily yields the spans of `groups`, surrounded by the bytes that open and close each resource and scope.
/// The `begin` callbacks also receive whether the group is the first in its list, and `end` receives the
/// group's schema URL.
fn output_items(
    groups: Vec<ResourceGroup>,
    begin_resource: impl Fn(&ResourceGroup, bool) -> Result<Vec<u8>, Error> + Send + 'static,
    begin_scope: impl Fn(&ScopeGroup, bool) -> Result<Vec<u8>, Error> + Send + 'static,
    end: impl Fn(&str) -> Result<Vec<u8>, Error> + Send + 'static,
) -> impl Iterator<Item = Result<OutputItem, Error>> + Send {
    let (mut groups, mut scopes, mut spans) =
        (groups.into_iter(), Vec::new().into_iter(), Vec::new().into_iter());
    let (mut resource_url, mut scope_url): (Option<String>, Option<String>) = (None, None);
    let (mut first_resource, mut first_scope, mut first_span) = (true, true, true);
    std::iter::from_fn(move || {
        let text = |text: Result<Vec<u8>, Error>| Some(text.map(OutputItem::Encoded));
        if let Some(span) = spans.next() {
            return Some(Ok(OutputItem::Span(span, std::mem::take(&mut first_span))));
        }
        if let Some(url) = scope_url.take() {
            return text(end(&url));
        }
        if let Some(scope) = scopes.next() {
            let begin = begin_scope(&scope, std::mem::take(&mut first_scope));
            (spans, scope_url, first_span) = (scope.spans.into_iter(), Some(scope.schema_url), true);
            return text(begin);
        }
        if let Some(url) = resource_url.take() {
            return text(end(&url));
        }
        let group: ResourceGroup = groups.next()?;
        let begin = begin_resource(&group, std::mem::take(&mut first_resource));
        (scopes, resource_url, first_scope) = (group.scopes.into_iter(), Some(group.schema_url), true);
        text(begin)
    })
}

/// A span as in OTLP JSON, except that Tempo writes the kind and the status code as names.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TempoSpan {
    trace_id: String,
    span_id: String,
    trace_state: String,
    parent_span_id: String,
    flags: u32,
    name: String,
    kind: &'static str,
    start_time_unix_nano: String,
    end_time_unix_nano: String,
    attributes: Vec<KeyValue>,
    dropped_attributes_count: u32,
    events: Vec<Event>,
    dropped_events_count: u32,
    links: Vec<Link>,
    dropped_links_count: u32,
    status: TempoStatus,
}

#[derive(Serialize)]
struct TempoStatus {
    message: String,
    code: &'static str,
}

impl From<Span> for TempoSpan {
    fn from(span: Span) -> Self {
        let kind = span.kind().as_str_name();
        let status = span.status.unwrap_or_default();
        Self {
            trace_id: hex::encode(span.trace_id),
            span_id: hex::encode(span.span_id),
            trace_state: span.trace_state,
            parent_span_id: hex::encode(span.parent_span_id),
            flags: span.flags,
            name: span.name,
            kind,
            start_time_unix_nano: span.start_time_unix_nano.to_string(),
            end_time_unix_nano: span.end_time_unix_nano.to_string(),
            attributes: span.attributes,
            dropped_attributes_count: span.dropped_attributes_count,
            events: span.events,
            dropped_events_count: span.dropped_events_count,
            links: span.links,
            dropped_links_count: span.dropped_links_count,
            status: TempoStatus { code: status.code().as_str_name(), message: status.message },
        }
    }
}

fn write_json<T: Serialize>(out: &mut Vec<u8>, value: &T) -> Result<(), Error> {
    serde_json::to_writer(out, value).map_err(|error| Error::Internal(error.to_string()))
}

/// Renders a trace as OTLP JSON. `partial_message` describes what is missing from the trace, and is reported
/// only in Tempo's envelope.
pub(super) fn render_json(
    groups: Vec<ResourceGroup>,
    envelope: TraceEnvelope,
    partial_message: Option<String>,
) -> BodyWriter {
    let (begin, end) = match (envelope, partial_message) {
        (TraceEnvelope::Bare, _) => ("{\"batches\":[", "]}".to_owned()),
        (TraceEnvelope::TempoV2, partial_message) => {
            let status = partial_message.map(|partial_message| {
                format!(",\"status\":\"PARTIAL\",\"message\":{}", Value::from(partial_message))
            });
            ("{\"trace\":{\"resourceSpans\":[", format!("]}}{}}}", status.unwrap_or_default()))
        }
        (TraceEnvelope::Jaeger, _) => ("{\"result\":{\"resourceSpans\":[", "]}}".to_owned()),
    };
    let open_object = |is_first: bool, field: &str| {
        let separator = if is_first { "" } else { "," };
        format!("{separator}{{\"{field}\":").into_bytes()
    };
    let begin_resource = move |group: &ResourceGroup, is_first: bool| {
        let mut out = open_object(is_first, "resource");
        write_json(&mut out, &decode::<Resource>(&group.resource)?)?;
        out.extend_from_slice(b",\"scopeSpans\":[");
        Ok(out)
    };
    let begin_scope = move |group: &ScopeGroup, is_first: bool| {
        let mut out = open_object(is_first, "scope");
        write_json(&mut out, &decode::<InstrumentationScope>(&group.scope)?)?;
        out.extend_from_slice(b",\"spans\":[");
        Ok(out)
    };
    let end_group = |url: &str| {
        let mut out = b"],\"schemaUrl\":".to_vec();
        write_json(&mut out, &url)?;
        out.push(b'}');
        Ok(out)
    };
    let text = |text: &str| std::iter::once(Ok(OutputItem::Encoded(text.as_bytes().to_vec())));
    let mut items =
        text(begin).chain(output_items(groups, begin_resource, begin_scope, end_group)).chain(text(&end));
    Box::new(move |out| {
        match items.next().transpose()? {
            Some(OutputItem::Encoded(text)) => out.extend_from_slice(&text),
            Some(OutputItem::Span(span, is_first)) => {
                if !is_first {
                    out.push(b',');
                }
                let mut span = decode::<Span>(&span)?;
                span.status.get_or_insert_default();
                match envelope {
                    TraceEnvelope::Jaeger => write_json(out, &span)?,
                    _ => write_json(out, &TempoSpan::from(span))?,
                }
            }
            None => return Ok(false),
        }
        Ok(true)
    })
}

/// Protobuf tags of the length-delimited fields 1 to 3.
const FIELD_1_TAG: u8 = 0x0a;
const FIELD_2_TAG: u8 = 0x12;
const FIELD_3_TAG: u8 = 0x1a;
/// Protobuf tags of `status` (field 3, varint) and `message` (field 4, string) in
/// `tempopb.TraceByIDResponse`.
const STATUS_TAG: u8 = 0x18;
const MESSAGE_TAG: u8 = 0x22;
/// `tempopb.PartialStatus`
const STATUS_PARTIAL: u8 = 1;

/// Returns the encoded size of a length-delimited field with `len` bytes of content.
fn field_len(len: usize) -> usize {
    1 + encoded_len_varint(len as u64) + len
}

/// Returns the encoded size of a `schema_url` field, which is omitted if it is empty.
fn url_len(url: &str) -> usize {
    if url.is_empty() { 0 } else { field_len(url.len()) }
}

fn scope_len(group: &ScopeGroup) -> usize {
    let spans =
        group.spans.iter().map(|span| field_len(span.len() + status_suffix(span).len())).sum::<usize>();
    field_len(group.scope.len()) + spans + url_len(&group.schema_url)
}

fn resource_len(group: &ResourceGroup) -> usize {
    let scopes = group.scopes.iter().map(|scope| field_len(scope_len(scope))).sum::<usize>();
    field_len(group.resource.len()) + scopes + url_len(&group.schema_url)
}

fn begin_field(tag: u8, len: usize, out: &mut Vec<u8>) {
    out.push(tag);
    encode_varint(len as u64, out);
}

/// Renders a trace as protobuf, without re-encoding its spans. A bare trace is a `tempopb.Trace`, with the
/// `ResourceSpans` in field 1. In Tempo's envelope, it is field 1 of a `tempopb.TraceByIDResponse`, whose
/// status and message are set only if there is a `partial_message`.
pub(super) fn render_protobuf(
    groups: Vec<ResourceGroup>,
    envelope: TraceEnvelope,
    partial_message: Option<String>,
) -> BodyWriter {
    let (mut begin, mut trailer) = (Vec::new(), Vec::new());
    if let (TraceEnvelope::TempoV2, Some(partial_message)) = (envelope, partial_message) {
        trailer.extend([STATUS_TAG, STATUS_PARTIAL]);
        begin_field(MESSAGE_TAG, partial_message.len(), &mut trailer);
        trailer.extend_from_slice(partial_message.as_bytes());
    }
    if envelope == TraceEnvelope::TempoV2 {
        begin_field(FIELD_1_TAG, groups.iter().map(|group| field_len(resource_len(group))).sum(), &mut begin);
    }
    let begin_message = |tag: u8, len: usize, first_field: &Bytes| {
        let mut out = Vec::with_capacity(first_field.len() + 24);
        begin_field(tag, len, &mut out);
        begin_field(FIELD_1_TAG, first_field.len(), &mut out);
        out.extend_from_slice(first_field);
        out
    };
    let begin_resource =
        move |group: &ResourceGroup, _| Ok(begin_message(FIELD_1_TAG, resource_len(group), &group.resource));
    let begin_scope =
        move |group: &ScopeGroup, _| Ok(begin_message(FIELD_2_TAG, scope_len(group), &group.scope));
    let end = |url: &str| {
        let mut out = Vec::new();
        if !url.is_empty() {
            begin_field(FIELD_3_TAG, url.len(), &mut out);
            out.extend_from_slice(url.as_bytes());
        }
        Ok(out)
    };
    let [begin, trailer] = [begin, trailer].map(|text| std::iter::once(Ok(OutputItem::Encoded(text))));
    let mut items = begin.chain(output_items(groups, begin_resource, begin_scope, end)).chain(trailer);
    Box::new(move |out| {
        match items.next().transpose()? {
            Some(OutputItem::Encoded(text)) => out.extend_from_slice(&text),
            Some(OutputItem::Span(span, _)) => {
                let status = status_suffix(&span);
                begin_field(FIELD_2_TAG, span.len() + status.len(), out);
                out.extend_from_slice(&span);
                out.extend_from_slice(status);
            }
            None => return Ok(false),
        }
        Ok(true)
    })
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, Status, TracesData};
    use serde_json::json;
    use tricord_model::{SpanRecord, TraceId};

    use super::*;
    use crate::stored_spans::{group_spans, resource_spans};

    /// Returns spans of several resources and scopes, with and without schema URLs.
    fn records() -> Vec<SpanRecord> {
        let record = |id: u8, resource: u32, scope: &str| {
            let resource = Resource { dropped_attributes_count: resource, ..Resource::default() };
            let scope = InstrumentationScope { name: scope.into(), ..InstrumentationScope::default() };
            let name = "a\"b".repeat(usize::from(id));
            let status = (id == 3).then(|| Status { code: 2, message: "failed".into() });
            let span = Span { span_id: vec![id; 8], trace_id: vec![2; 16], name, status, ..Span::default() };
            SpanRecord {
                trace_id: TraceId([2; 16]),
                span_id: [id; 8],
                start_ns: u64::from(id),
                end_ns: 0,
                resource: resource.encode_to_vec().into(),
                resource_schema_url: if id == 9 { String::new() } else { "https://r".into() },
                scope: scope.encode_to_vec().into(),
                scope_schema_url: if id == 3 { "https://s".into() } else { String::new() },
                span: span.encode_to_vec().into(),
            }
        };
        vec![record(1, 0, "x"), record(2, 7, ""), record(3, 0, "y"), record(90, 0, "x"), record(9, 7, "z")]
    }

    fn collect_bytes(mut writer: BodyWriter) -> Vec<u8> {
        let mut out = Vec::new();
        while writer(&mut out).unwrap() {}
        out
    }

    #[test]
    fn streamed_trace_equals_fully_encoded_trace() {
        for records in [records(), records()[..1].to_vec(), vec![]] {
            let mut expected: Vec<ResourceSpans> = resource_spans(&records).unwrap();
            // Every span is returned with a status.
            let scopes = expected.iter_mut().flat_map(|group| &mut group.scope_spans);
            for span in scopes.flat_map(|scope| &mut scope.spans) {
                span.status.get_or_insert_default();
            }
            let bare = collect_bytes(render_protobuf(group_spans(&records), TraceEnvelope::Bare, None));
            assert_eq!(TracesData::decode(bare.as_slice()).unwrap().resource_spans, expected);
            let enveloped =
                collect_bytes(render_protobuf(group_spans(&records), TraceEnvelope::TempoV2, None));
            let mut rest = &enveloped[1..];
            let len = prost::encoding::decode_varint(&mut rest).unwrap();
            assert_eq!((enveloped[0], len as usize, rest), (0x0a, bare.len(), bare.as_slice()));
            let partial = collect_bytes(render_protobuf(
                group_spans(&records),
                TraceEnvelope::TempoV2,
                Some("why".to_owned()),
            ));
            let (complete, rest) = partial.split_at(enveloped.len());
            assert_eq!((complete, rest), (enveloped.as_slice(), &b"\x18\x01\x22\x03why"[..]));
            let to_json = |envelope, partial_message: Option<&str>| -> Value {
                let writer =
                    super::render_json(group_spans(&records), envelope, partial_message.map(str::to_owned));
                serde_json::from_slice(&collect_bytes(writer)).unwrap()
            };
            assert_eq!(
                to_json(TraceEnvelope::Jaeger, None),
                json!({ "result": { "resourceSpans": expected } })
            );

            let with_names = json!(expected)
                .to_string()
                .replace(r#""kind":0"#, r#""kind":"SPAN_KIND_UNSPECIFIED""#)
                .replace(r#""code":0"#, r#""code":"STATUS_CODE_UNSET""#)
                .replace(r#""code":2"#, r#""code":"STATUS_CODE_ERROR""#);
            let expected: Value = serde_json::from_str(&with_names).unwrap();
            assert_eq!(to_json(TraceEnvelope::Bare, None), json!({ "batches": expected }));
            assert_eq!(to_json(TraceEnvelope::Bare, Some("why")), json!({ "batches": expected }));
            let trace = json!({ "resourceSpans": expected });
            assert_eq!(to_json(TraceEnvelope::TempoV2, None), json!({ "trace": trace }));
            let expected = json!({ "trace": trace, "status": "PARTIAL", "message": "why" });
            assert_eq!(to_json(TraceEnvelope::TempoV2, Some("why")), expected);
        }
    }

    #[test]
    fn only_resources_without_attributes_get_a_service_name() {
        let resource = Resource { dropped_attributes_count: 7, ..Resource::default() };
        let mut group =
            ResourceGroup { resource: resource.encode_to_vec().into(), ..ResourceGroup::default() };
        for _ in 0..2 {
            fill_empty_resource(&mut group);
            let filled = decode::<Resource>(&group.resource).unwrap();
            let keys: Vec<&str> = filled.attributes.iter().map(|pair| pair.key.as_str()).collect();
            assert_eq!((keys, filled.dropped_attributes_count), (vec![SERVICE_NAME], 7));
        }
    }
}
