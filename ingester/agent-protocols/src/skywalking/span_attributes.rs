//! Maps the type, tags and logs of a span to OpenTelemetry's semantic conventions.

use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::span::{Event, SpanKind};
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use tricord_ingest_types::{DecodeBudget, Error};

use super::ITEM_BYTES;
use super::tags::TagList;
use crate::agent_message::{Message, add_server_address, to_nanos};
use crate::otlp_builder::attribute;

const ENTRY_SPAN: i32 = 0;
const EXIT_SPAN: i32 = 1;
/// The names of the layers, by number.
const LAYERS: [&str; 7] = ["", "database", "rpc", "http", "messaging", "cache", "faas"];

const HTTP_STATUS: &str = "http.response.status_code";
const DB_SYSTEM: &str = "db.system.name";

/// Returns the tags to rename in a layer. Outside it, a key such as `status_code` can have another meaning.
fn tag_renames(layer: &str) -> &'static [(&'static str, &'static str)] {
    match layer {
        "http" => &[
            ("http.method", "http.request.method"),
            ("http.status_code", HTTP_STATUS),
            ("status_code", HTTP_STATUS),
            ("http.url", "url.full"),
            ("url", "url.full"),
        ],
        "database" | "cache" => &[
            ("db.type", DB_SYSTEM),
            ("cache.type", DB_SYSTEM),
            ("db.instance", "db.namespace"),
            ("db.statement", "db.query.text"),
            ("cache.cmd", "db.operation.name"),
        ],
        _ => &[],
    }
}

/// Converts a `SpanObject`, except for its IDs and references.
pub(super) fn describe_span(message: &Message<'_>, budget: &mut DecodeBudget) -> Result<Span, Error> {
    let layer = LAYERS.get(message.int32(9) as usize).copied().unwrap_or_default();
    let kind = match (message.int32(8), layer) {
        (ENTRY_SPAN, "messaging") => SpanKind::Consumer,
        (ENTRY_SPAN, _) => SpanKind::Server,
        (EXIT_SPAN, "messaging") => SpanKind::Producer,
        (EXIT_SPAN, _) => SpanKind::Client,
        _ => SpanKind::Internal,
    };

    let mut tags = TagList::read(message, 12, tag_renames(layer), budget)?;
    tags.insert_missing("skywalking.layer", layer);
    let peer = message.text(7);
    if kind == SpanKind::Server {
        // The client's port changes with every connection.
        let has_port = peer.parse::<std::net::Ipv6Addr>().is_err();
        let host = peer.rsplit_once(':').filter(|_| has_port).map_or(&*peer, |(host, _)| host);
        tags.insert_missing("client.address", host.trim_matches(['[', ']']));
    }

    let start_ns = to_nanos(message.int64(3));
    let end_ns = to_nanos(message.int64(4)).max(start_ns);
    let is_error = message.int64(11) != 0;
    let mut span = Span {
        name: message.text(6).into_owned(),
        kind: kind.into(),
        start_time_unix_nano: start_ns,
        end_time_unix_nano: end_ns,
        attributes: convert_tags(tags),
        status: is_error.then(|| Status { code: StatusCode::Error.into(), message: String::new() }),
        ..Span::default()
    };

    if kind != SpanKind::Server {
        add_server_address(&mut span, &peer);
    }
    if let component @ 1.. = message.int64(10) {
        span.attributes.push(attribute("skywalking.component.id", Value::IntValue(component)));
    }

    for log in message.repeated(13) {
        let log = log?;
        budget.charge(ITEM_BYTES)?;
        let event = convert_log(TagList::read(&log, 2, &[], budget)?);
        // The Python agent sends the start time of the process for every log.
        span.events.push(Event { time_unix_nano: to_nanos(log.int64(1)).clamp(start_ns, end_ns), ..event });
    }
    Ok(span)
}

fn convert_tags(mut tags: TagList) -> Vec<KeyValue> {
    if let Some(system) = tags.take(DB_SYSTEM) {
        tags.insert_missing(DB_SYSTEM, &system.to_ascii_lowercase());
    }
    if let Some(destination) = tags.take("mq.topic").or_else(|| tags.take("mq.queue")) {
        tags.insert_missing("messaging.destination.name", &destination);
    }
    let status = tags.take(HTTP_STATUS).map(|text| match text.parse() {
        Ok(code) => Value::IntValue(code),
        Err(_) => Value::StringValue(text),
    });
    let mut attributes = tags.into_attributes();
    attributes.extend(status.map(|status| attribute(HTTP_STATUS, status)));
    attributes
}

fn convert_log(mut fields: TagList) -> Event {
    let mut name = fields.take("event").unwrap_or_else(|| "log".to_owned());
    if let Some([kind, message, stack_trace]) = take_exception(&mut fields) {
        name = "exception".to_owned();
        fields.insert_missing("exception.type", &kind);
        fields.insert_missing("exception.message", &message);
        fields.insert_missing("exception.stacktrace", &stack_trace);
    }
    Event { name, attributes: fields.into_attributes(), ..Event::default() }
}

/// Removes an exception from the fields of a log, and returns its type, message and stack trace. The Java agent
/// sends all three. The Python and Node.js agents send only a stack trace, which has a line `TYPE: MESSAGE`.
fn take_exception(fields: &mut TagList) -> Option<[String; 3]> {
    if let Some(kind) = fields.take("error.kind") {
        return Some([
            kind,
            fields.take("message").unwrap_or_default(),
            fields.take("stack").unwrap_or_default(),
        ]);
    }
    let stack_trace = fields.take("Traceback").or_else(|| fields.take("Stack"))?;
    // In Python, the line follows the indented frames of the last exception in a chain.
    let last_exception =
        stack_trace.rsplit("Traceback (most recent call last):\n").next().unwrap_or_default();
    let summary = last_exception.lines().find(|line| !line.starts_with(' ')).unwrap_or_default();
    let (kind, message) = summary.split_once(": ").unwrap_or((summary, ""));
    Some([kind.to_owned(), message.to_owned(), stack_trace])
}
