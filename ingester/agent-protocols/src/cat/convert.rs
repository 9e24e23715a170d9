//! Converts the transactions of a message tree to spans, and its events to span events or log records.

use std::collections::HashSet;

use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, SeverityNumber};
use opentelemetry_proto::tonic::trace::v1::span::{Event, SpanKind};
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use tricord_ingest_types::Error;
use tricord_model::agent_ids::{self, NATIVE_TRACE_ID_ATTRIBUTE};

use super::tree::{CatRecord, MessageTree};
use crate::otlp_builder::{OtlpBuilder, string_attribute};

const REMOTE_CALL: &str = "RemoteCall";
/// The name of the `RemoteCall` event with which a client continues a long tree in another message.
const CONTINUATION: &str = "Next";

/// Decodes one message tree, without its length prefix.
///
/// # Errors
/// [`Error::Invalid`] if the tree is malformed, [`Error::Unsupported`] if its encoding is not NT1, or
/// [`Error::TooLarge`] if the budget is exhausted.
pub fn decode_tree(message: &[u8], out: &mut OtlpBuilder) -> Result<(), Error> {
    let tree = MessageTree::parse(message, &mut out.budget)?;
    let resource = attributes(&[
        ("service.name", &tree.domain),
        ("host.name", &tree.host),
        ("host.ip", &tree.ip),
        ("telemetry.sdk.name", "cat"),
    ]);
    // Clients send their own status and their aggregated counts in trees of type `System`.
    let is_trace = tree.transactions.first().is_some_and(|root| root.record_type != "System");
    let logged =
        tree.events.iter().filter(|event| event.parent.is_none() || (!is_trace && event.is_exception()));
    let log_records: Vec<LogRecord> = logged.map(to_log_record).collect();
    if !log_records.is_empty() {
        out.add_logs(resource.clone(), log_records)?;
    }
    if is_trace { out.add_spans(resource, "cat", to_spans(&tree)) } else { Ok(()) }
}

/// Returns the ID of the span that calls the tree with a message ID.
fn call_span_id(message_id: &str) -> Vec<u8> {
    agent_ids::span_id(&[b"call", message_id.as_bytes()]).to_vec()
}

/// Returns a span for each transaction, followed by the spans of the calls that have no transaction of their own.
fn to_spans(tree: &MessageTree<'_>) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::with_capacity(tree.transactions.len());
    let mut events: Vec<Vec<&CatRecord<'_>>> = vec![Vec::new(); tree.transactions.len()];
    for event in &tree.events {
        if let Some(parent) = event.parent {
            events[parent].push(event);
        }
    }

    // A callee ID is used only once, because span IDs must be unique.
    let mut callees = HashSet::from(["", &*tree.id]);
    let mut call_spans = Vec::new();
    for (index, (transaction, mut events)) in (0u64..).zip(tree.transactions.iter().zip(events)) {
        let mut span = to_span(tree, transaction, &events);
        // The time distinguishes the trees of a retried call, which have the same message ID.
        let position = index.to_be_bytes();
        let time = transaction.time_ns.to_be_bytes();
        span.span_id = agent_ids::span_id(&[tree.id.as_bytes(), &position, &time]).to_vec();
        span.parent_span_id = match transaction.parent {
            Some(parent) => spans[parent].span_id.clone(),
            None if tree.parent_id.is_empty() => Vec::new(),
            None => call_span_id(&tree.id),
        };

        events.retain(|&event| event.record_type == REMOTE_CALL && callees.insert(&*event.data));
        match events.as_slice() {
            [call] if call.name != CONTINUATION && span.kind() != SpanKind::Server => {
                span.span_id = call_span_id(&call.data);
                span.set_kind(SpanKind::Client);
            }
            calls => call_spans.extend(calls.iter().map(|call| to_call_span(tree, call, &span))),
        }
        spans.push(span);
    }

    spans.extend(call_spans);
    spans
}

/// Converts a transaction, except for its span ID and its parent.
fn to_span(tree: &MessageTree<'_>, transaction: &CatRecord<'_>, events: &[&CatRecord<'_>]) -> Span {
    let (database, data_key) = match &*transaction.record_type {
        "SQL" => ("other_sql", "db.query.text"),
        other => (other.strip_prefix("Cache.").unwrap_or_default(), "cat.data"),
    };
    let is_client = !database.is_empty() || matches!(&*transaction.record_type, "Call" | "PigeonCall");
    let kind = match transaction.parent {
        _ if is_client => SpanKind::Client,
        None => SpanKind::Server,
        Some(_) => SpanKind::Internal,
    };

    let peer = events.iter().find(|event| matches!(&*event.record_type, "Call.app" | "PigeonCall.app"));
    let mut span_attributes = attributes(&[
        (NATIVE_TRACE_ID_ATTRIBUTE, tree.native_trace_id()),
        ("cat.type", &transaction.record_type),
        (data_key, &transaction.data),
        ("db.system.name", database),
        ("peer.service", peer.map_or("", |event| &event.name)),
    ]);
    if transaction.parent.is_none() {
        span_attributes.extend(attributes(&[("cat.message_id", &tree.id), ("thread.name", &tree.thread)]));
    }

    let error = || Status { code: StatusCode::Error.into(), message: transaction.status.to_string() };
    Span {
        trace_id: agent_ids::trace_id(tree.native_trace_id()).0.to_vec(),
        name: transaction.name.to_string(),
        kind: kind.into(),
        start_time_unix_nano: transaction.time_ns,
        end_time_unix_nano: transaction.time_ns.saturating_add(transaction.duration_ns),
        attributes: span_attributes,
        events: events.iter().copied().map(to_span_event).collect(),
        status: transaction.is_failure().then(error),
        ..Span::default()
    }
}

/// Returns a span without duration that connects a callee to the span `parent`.
fn to_call_span(tree: &MessageTree<'_>, call: &CatRecord<'_>, parent: &Span) -> Span {
    let kind = if call.name == CONTINUATION { SpanKind::Internal } else { SpanKind::Client };
    Span {
        span_id: call_span_id(&call.data),
        parent_span_id: parent.span_id.clone(),
        name: REMOTE_CALL.to_owned(),
        kind: kind.into(),
        ..to_span(tree, call, &[])
    }
}

fn to_span_event(event: &CatRecord<'_>) -> Event {
    let (name, attributes) = if event.is_exception() {
        ("exception", attributes(&[("exception.type", &event.name), ("exception.stacktrace", &event.data)]))
    } else {
        let status = if event.is_failure() { &*event.status } else { "" };
        (
            &*event.record_type,
            attributes(&[("cat.name", &event.name), ("cat.status", status), ("cat.data", &event.data)]),
        )
    };
    Event { time_unix_nano: event.time_ns, name: name.to_owned(), attributes, ..Event::default() }
}

fn to_log_record(event: &CatRecord<'_>) -> LogRecord {
    let (severity, text) =
        if event.is_failure() { (SeverityNumber::Error, "ERROR") } else { (SeverityNumber::Info, "INFO") };
    let name_key = if event.is_exception() { "exception.type" } else { "cat.name" };
    let line = if event.data.is_empty() {
        event.name.to_string()
    } else {
        format!("{}: {}", event.name, event.data)
    };
    LogRecord {
        time_unix_nano: event.time_ns,
        severity_number: severity.into(),
        severity_text: text.to_owned(),
        body: Some(AnyValue { value: Some(Value::StringValue(line)) }),
        attributes: attributes(&[("cat.type", &event.record_type), (name_key, &event.name)]),
        ..LogRecord::default()
    }
}

/// Returns the attributes that have a value.
fn attributes(pairs: &[(&str, &str)]) -> Vec<KeyValue> {
    pairs.iter().filter_map(|(key, value)| string_attribute(key, value)).collect()
}
