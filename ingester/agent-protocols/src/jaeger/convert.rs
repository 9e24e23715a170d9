//! Interprets the tags, logs and references of Jaeger spans. The Jaeger query API reverses this conversion.

use std::collections::BTreeMap;

use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::trace::v1::span::{Event, Link, SpanKind};
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{ScopeSpans, Span, Status};
use tricord_ingest_types::Error;

use crate::otlp_builder::{OtlpBuilder, string_attribute};

/// A list element is charged this multiple of its size, to cover its allocations and spare vector capacity.
pub(super) const STRUCT_COST_FACTOR: usize = 4;
/// Jaeger's other flags have different meanings in W3C trace flags.
const SAMPLED_FLAG: u32 = 1;
const REFERENCE_TYPE_ATTRIBUTE: &str = "opentracing.ref_type";
const CHILD_OF: &str = "child_of";

/// OpenTracing tags, each with the OpenTelemetry attribute that gets a copy of its value. The tag is kept, so
/// that existing Jaeger searches still match.
type TagAliases = &'static [(&'static str, &'static str)];
const PROCESS_ALIASES: TagAliases = &[("hostname", "host.name")];
const SPAN_ALIASES: TagAliases = &[("db.type", "db.system"), ("db.instance", "db.name")];
const ERROR_LOG_ALIASES: TagAliases = &[
    ("error.kind", "exception.type"),
    ("message", "exception.message"),
    ("error.object", "exception.message"),
    ("stack", "exception.stacktrace"),
];

/// The process that produced a batch.
#[derive(Default)]
pub(super) struct JaegerProcess {
    pub(super) service: String,
    pub(super) tags: Vec<KeyValue>,
}

pub(super) fn micros_to_nanos(micros: i64) -> u64 {
    micros.max(0).saturating_mul(1000) as u64
}

/// Returns the link for a reference. Both encodings use the type 0 for `CHILD_OF`.
pub(super) fn reference_link(reference_type: i32, trace_id: &[u8], span_id: &[u8]) -> Link {
    let name = if reference_type == 0 { CHILD_OF } else { "follows_from" };
    let attributes = Vec::from_iter(string_attribute(REFERENCE_TYPE_ATTRIBUTE, name));
    Link { trace_id: trace_id.to_vec(), span_id: span_id.to_vec(), attributes, ..Link::default() }
}

/// Converts and adds the spans of one process.
pub(super) fn add_batch(
    process: JaegerProcess,
    spans: Vec<Span>,
    out: &mut OtlpBuilder,
) -> Result<(), Error> {
    let mut resource = process.tags;
    if let Some(service) = string_attribute("service.name", &process.service) {
        resource.retain(|tag| tag.key != service.key);
        resource.insert(0, service);
    }
    add_aliases(&mut resource, PROCESS_ALIASES);

    let mut by_scope: BTreeMap<(String, String), Vec<Span>> = BTreeMap::new();
    for mut span in spans {
        span.flags &= SAMPLED_FLAG;
        resolve_parent(&mut span);
        let scope = convert_tags(&mut span);
        span.events.iter_mut().for_each(|event| convert_log(event, !scope.name.is_empty()));
        by_scope.entry((scope.name, scope.version)).or_default().push(span);
    }

    let scope_spans = by_scope.into_iter().map(|((name, version), spans)| {
        let scope = InstrumentationScope { name, version, ..InstrumentationScope::default() };
        ScopeSpans { scope: Some(scope), spans, ..ScopeSpans::default() }
    });
    // Jaeger's trace IDs are random, and OpenTelemetry SDKs may add spans to the same trace, so the spans get no
    // explicit sampling randomness.
    out.add_scope_spans(resource, scope_spans.collect())
}

/// Takes a missing parent from the references within the trace, preferring `CHILD_OF`, and removes the links
/// that only repeat the parent.
fn resolve_parent(span: &mut Span) {
    let is_unset = |id: &[u8]| id.iter().all(|byte| *byte == 0);
    let is_child = |link: &Link| find_text(&link.attributes, REFERENCE_TYPE_ATTRIBUTE) == Some(CHILD_OF);
    span.links.retain(|link| !is_unset(&link.span_id));
    if is_unset(&span.parent_span_id) {
        let candidates = span.links.iter().filter(|link| link.trace_id == span.trace_id);
        let parent = candidates.min_by_key(|link| !is_child(link));
        span.parent_span_id = parent.map(|link| link.span_id.clone()).unwrap_or_default();
    }
    span.links.retain(|link| {
        !(is_child(link) && link.trace_id == span.trace_id && link.span_id == span.parent_span_id)
    });
}

/// Moves the tags that stand for OTLP fields into these fields, and returns the span's scope.
fn convert_tags(span: &mut Span) -> InstrumentationScope {
    let mut scope = InstrumentationScope::default();
    let mut status = Status::default();
    span.attributes.retain(|tag| {
        match (tag.key.as_str(), tag_text(tag)) {
            ("span.kind", Some("internal")) => span.kind = SpanKind::Internal.into(),
            ("span.kind", Some("server")) => span.kind = SpanKind::Server.into(),
            ("span.kind", Some("client")) => span.kind = SpanKind::Client.into(),
            ("span.kind", Some("producer")) => span.kind = SpanKind::Producer.into(),
            ("span.kind", Some("consumer")) => span.kind = SpanKind::Consumer.into(),
            ("error", Some("true")) | ("otel.status_code", Some("ERROR")) => {
                status.code = StatusCode::Error.into()
            }
            // An error has the highest code, so it wins regardless of the tag order.
            ("otel.status_code", Some("OK")) => status.code = status.code.max(StatusCode::Ok.into()),
            ("otel.status_description", Some(text)) => status.message = text.to_owned(),
            ("otel.scope.name" | "otel.library.name", Some(text)) => scope.name = text.to_owned(),
            ("otel.scope.version" | "otel.library.version", Some(text)) => scope.version = text.to_owned(),
            ("w3c.tracestate", Some(text)) => span.trace_state = text.to_owned(),
            _ => return true,
        }
        false
    });

    span.status = (status != Status::default()).then_some(status);
    add_aliases(&mut span.attributes, SPAN_ALIASES);
    scope
}

/// Names an event after its `event` field. Some OpenTelemetry exporters append the name as `message` instead.
fn convert_log(event: &mut Event, is_from_opentelemetry: bool) {
    if find_text(&event.attributes, "event") == Some("error") {
        event.name = "exception".to_owned();
        return add_aliases(&mut event.attributes, ERROR_LOG_ALIASES);
    }
    let position =
        |key: &str| event.attributes.iter().rposition(|tag| tag.key == key && tag_text(tag).is_some());
    if let Some(index) = position("event").or_else(|| position("message").filter(|_| is_from_opentelemetry)) {
        event.name = tag_text(&event.attributes.remove(index)).unwrap_or_default().to_owned();
    }
}

fn add_aliases(tags: &mut Vec<KeyValue>, aliases: TagAliases) {
    for (key, alias) in aliases {
        if let Some(text) = find_text(tags, key)
            && tags.iter().all(|tag| tag.key != *alias)
        {
            let copy = string_attribute(alias, text);
            tags.extend(copy);
        }
    }
}

fn find_text<'a>(tags: &'a [KeyValue], key: &str) -> Option<&'a str> {
    tags.iter().find(|tag| tag.key == key).and_then(tag_text)
}

/// Returns the value of a string or boolean tag.
fn tag_text(tag: &KeyValue) -> Option<&str> {
    match tag.value.as_ref()?.value.as_ref()? {
        Value::StringValue(text) => Some(text),
        Value::BoolValue(flag) => Some(if *flag { "true" } else { "false" }),
        _ => None,
    }
}
