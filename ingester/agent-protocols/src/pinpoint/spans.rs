//! Converts Pinpoint spans, span chunks and their events to a tree of OTLP spans.

use std::collections::BTreeSet;

use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use tricord_ingest_types::Error;
use tricord_model::agent_ids::{NATIVE_TRACE_ID_ATTRIBUTE, pinpoint_call_span_id, span_id};
use tricord_model::protobuf::for_each_message;

use super::attributes::CallFields;
use super::event_tree::{EventParent, find_parents};
use super::metadata::{Agent, MAX_NAME_BYTES, MetadataKey};
use super::service_type::ServiceCategory;
use super::transaction::{RequestIds, is_span_id};
use crate::agent_message::{Message, add_server_address, skip_invalid, to_nanos};
use crate::otlp_builder::{OtlpBuilder, attribute, string_attribute};

/// Estimated memory of a span with its fixed attributes, and of each further attribute.
const SPAN_BYTES: usize = 3 << 10;
const ATTRIBUTE_BYTES: usize = 256;
/// Maximum number of metadata entries that are looked up for one batch of messages.
const MAX_KEYS: usize = 8192;

/// The span or chunk in a `PSpanMessage`.
struct SpanOrChunk<'a> {
    message: Message<'a>,
    is_span: bool,
}

/// A span event with its absolute depth and start time.
struct SpanEvent<'a> {
    message: Message<'a>,
    sequence: i32,
    depth: i32,
    start_ms: i64,
}

impl<'a> SpanOrChunk<'a> {
    fn parse(encoded: &'a [u8]) -> Result<Self, Error> {
        let envelope = Message::parse(encoded)?;
        let is_span = envelope.has(1);
        Ok(Self { message: envelope.nested(if is_span { 1 } else { 2 })?, is_span })
    }

    fn events_field(&self) -> u32 {
        if self.is_span { 13 } else { 5 }
    }

    /// Calls `visit` for the span, unless this is a chunk, and for each event.
    fn visit_calls(&self, mut visit: impl FnMut(&CallFields<'_>) -> Result<(), Error>) -> Result<(), Error> {
        if self.is_span {
            visit(&CallFields::from_span(&self.message))?;
        }
        self.message
            .repeated(self.events_field())
            .try_for_each(|event| visit(&CallFields::from_event(&event?)))
    }

    /// Returns the events in start order. On the wire, a start time is relative to the previous event, and a
    /// depth of 0 repeats the previous depth.
    fn events(&self) -> Result<Vec<SpanEvent<'a>>, Error> {
        let mut depth = 1;
        let mut start_ms = self.message.int64(if self.is_span { 5 } else { 7 });
        let mut events = Vec::new();
        for message in self.message.repeated(self.events_field()) {
            let message = message?;
            if message.int32(2) > 0 {
                depth = message.int32(2);
            }
            start_ms = start_ms.saturating_add(message.int32(3).into());
            events.push(SpanEvent { sequence: message.int32(1), depth, start_ms, message });
        }
        events.sort_by_key(|event| event.sequence);
        Ok(events)
    }

    /// Returns the parent of the top-level events, and a key for the scope of their sequence numbers, which
    /// restart in each asynchronous invocation.
    fn root(&self, ids: &RequestIds) -> Result<([u8; 8], String), Error> {
        if self.is_span || !self.message.has(8) {
            return Ok((ids.server_span, hex::encode(ids.server_span)));
        }
        let invocation = self.message.nested(8)?;
        let root = ids.async_parent(invocation.int32(1));
        Ok((root, format!("{}.{}", hex::encode(root), invocation.int32(2))))
    }
}

/// Adds the metadata that a `PSpanMessage` refers to, until `keys` reaches a limit.
pub fn collect_keys(encoded: &[u8], keys: &mut BTreeSet<MetadataKey>) {
    let mut add = |key: MetadataKey| {
        if keys.len() < MAX_KEYS {
            keys.insert(key);
        }
    };
    // A malformed message is reported when it is decoded.
    let _ = SpanOrChunk::parse(encoded).and_then(|span| span.visit_calls(|call| call.visit_keys(&mut add)));
}

/// Decodes a `PSpanMessageBatch`. Each malformed message counts as a rejected span.
///
/// # Errors
/// [`Error::Invalid`] if the list itself is malformed, or [`Error::TooLarge`] if it exceeds the budget.
pub fn decode_span_batch(encoded: &[u8], agent: &Agent, out: &mut OtlpBuilder) -> Result<(), Error> {
    for_each_message(encoded, 1, |message| {
        // The messages share one budget, which also bounds the time that the batch takes.
        out.budget.charge(ATTRIBUTE_BYTES)?;
        if skip_invalid(decode_span_message(message, agent, out), &mut out.rejected)?.is_none() {
            out.rejected.spans += 1;
        }
        Ok(())
    })
}

/// Decodes a `PSpanMessage`.
///
/// # Errors
/// [`Error::Invalid`] if the message is malformed, or [`Error::TooLarge`] if it exceeds the budget.
pub fn decode_span_message(encoded: &[u8], agent: &Agent, out: &mut OtlpBuilder) -> Result<(), Error> {
    let source = SpanOrChunk::parse(encoded)?;
    let ids = RequestIds::from_message(&source.message, agent)?;
    out.budget.charge(2 * encoded.len())?;
    source.visit_calls(|call| {
        let mut bytes = SPAN_BYTES + call.item_count() * ATTRIBUTE_BYTES;
        call.visit_keys(|key| bytes += agent.resolve(key).map_or(0, str::len))?;
        out.budget.charge(bytes)
    })?;
    let mut spans = convert_events(&source, &ids, agent)?;
    if source.is_span {
        spans.push(convert_span(&source.message, &ids, agent)?);
    }
    out.add_spans(agent.resource.clone(), "pinpoint", spans)
}

fn new_span(ids: &RequestIds, id: [u8; 8], start_ms: i64, elapsed_ms: i32) -> Span {
    Span {
        trace_id: ids.trace.0.to_vec(),
        span_id: id.to_vec(),
        kind: SpanKind::Internal.into(),
        start_time_unix_nano: to_nanos(start_ms),
        end_time_unix_nano: to_nanos(start_ms.saturating_add(elapsed_ms.max(0).into())),
        ..Span::default()
    }
}

fn convert_span(message: &Message<'_>, ids: &RequestIds, agent: &Agent) -> Result<Span, Error> {
    let call = CallFields::from_span(message);
    let request = message.nested(9)?;
    let mut span = new_span(ids, ids.server_span, message.int64(5), message.int32(6));
    if is_span_id(message.int64(4)) {
        span.parent_span_id = pinpoint_call_span_id(message.int64(3)).to_vec();
    }

    let path = request.text(1);
    span.name = route_name(&path);
    span.set_kind(SpanKind::Server);
    if let ServiceCategory::Broker(system) = ServiceCategory::from_code(call.service_type) {
        span.set_kind(SpanKind::Consumer);
        add_text(&mut span, "messaging.system", system);
    }

    add_text(&mut span, NATIVE_TRACE_ID_ATTRIBUTE, &ids.transaction);
    add_text(&mut span, if path.starts_with('/') { "url.path" } else { "pinpoint.rpc" }, &path);
    add_server_address(&mut span, &request.text(2));
    add_text(&mut span, "client.address", &request.text(3));
    call.apply(agent, &mut span)?;
    Ok(span)
}

fn convert_events(source: &SpanOrChunk<'_>, ids: &RequestIds, agent: &Agent) -> Result<Vec<Span>, Error> {
    let events = source.events()?;
    let (root, group) = source.root(ids)?;
    let parents = find_parents(events.iter().map(|event| (event.sequence, event.depth)));

    let mut spans = Vec::<Span>::new();
    let mut async_parents = Vec::new();
    let mut used_ids = BTreeSet::new();
    for (event, parent) in events.iter().zip(parents) {
        let call = CallFields::from_event(&event.message);
        let target = event.message.nested(12)?.nested(1)?;

        // A callee and an asynchronous chunk each compute the ID of their parent.
        let callee = target.int64(1);
        let async_id = event.message.int32(13);
        let call_id =
            is_span_id(callee).then(|| pinpoint_call_span_id(callee)).filter(|id| used_ids.insert(*id));
        let async_id = (async_id != 0).then(|| ids.async_parent(async_id)).filter(|id| used_ids.insert(*id));
        let id = call_id
            .or(async_id)
            .unwrap_or_else(|| span_id(&[group.as_bytes(), &event.sequence.to_be_bytes()]));

        // An event cannot have both IDs, so an empty child takes the second one.
        if let Some(async_id) = call_id.and(async_id) {
            let child = new_span(ids, async_id, event.start_ms, 0);
            async_parents.push(Span { parent_span_id: id.to_vec(), name: "async".to_owned(), ..child });
        }

        let mut span = new_span(ids, id, event.start_ms, event.message.int32(4));
        span.parent_span_id = match parent {
            EventParent::Event(index) => spans[index].span_id.clone(),
            EventParent::Root | EventParent::Unknown => root.to_vec(),
        };

        add_text(&mut span, "pinpoint.event.root", &group);
        span.attributes.push(attribute("pinpoint.event.sequence", Value::IntValue(event.sequence.into())));
        span.attributes.push(attribute("pinpoint.event.depth", Value::IntValue(event.depth.into())));
        if parent == EventParent::Unknown {
            span.attributes.push(attribute("pinpoint.event.parent_unknown", Value::BoolValue(true)));
        }

        add_target(&mut span, ServiceCategory::from_code(call.service_type), &target);
        call.apply(agent, &mut span)?;
        spans.push(span);
    }

    spans.append(&mut async_parents);
    Ok(spans)
}

/// Sets the kind and the peer of an event's span from its `PMessageEvent`.
fn add_target(span: &mut Span, category: ServiceCategory, target: &Message<'_>) {
    let endpoint = target.text(2);
    let destination = target.text(3);
    span.set_kind(category.event_kind(is_span_id(target.int64(1)), !destination.is_empty()));

    match category {
        _ if span.kind() == SpanKind::Internal => return,
        ServiceCategory::Database(system) => {
            add_text(span, "db.system.name", system);
            add_text(span, "db.namespace", &destination);
        }
        ServiceCategory::Store(system) => add_text(span, "db.system.name", system),
        ServiceCategory::Broker(system) => {
            add_text(span, "messaging.system", system);
            add_text(span, "messaging.destination.name", &destination);
        }
        ServiceCategory::Other => add_text(span, "peer.service", &destination),
    }

    // For an HTTP call, the Node.js agent sends the caller's own address as the endpoint.
    add_server_address(span, if category == ServiceCategory::Other { &destination } else { &endpoint });
}

fn add_text(span: &mut Span, key: &str, text: &str) {
    span.attributes.extend(string_attribute(key, text));
}

/// Removes the query and the IDs from a path, because each span name creates span metrics.
fn route_name(path: &str) -> String {
    const MIN_HEX_ID_BYTES: usize = 16;
    let is_id = |segment: &str| match segment.len() {
        0 => false,
        1..MIN_HEX_ID_BYTES => segment.bytes().all(|byte| byte.is_ascii_digit()),
        _ => segment.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-'),
    };
    let path = path[..path.floor_char_boundary(MAX_NAME_BYTES)].split(['?', ';']).next().unwrap_or_default();
    path.split('/').map(|segment| if is_id(segment) { "{id}" } else { segment }).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use tricord_model::protobuf::put;

    use super::super::metadata::MetadataKind;
    use super::*;

    #[test]
    fn route_names_have_no_ids() {
        for (path, expected) in [
            ("/v2/orders/42/items;jsessionid=7", "/v2/orders/{id}/items"),
            ("/feed/00112233-4455-6677-8899-aabbccddeeff/", "/feed/{id}/"),
            ("kafka://topic=orders?partition=1&offset=9", "kafka://topic=orders"),
        ] {
            assert_eq!(route_name(path), expected);
        }
    }

    #[test]
    fn calls_to_data_stores_are_client_spans_with_a_peer() {
        let mut target = Vec::new();
        put::bytes(2, b"store", &mut target);
        put::bytes(3, b"destination", &mut target);
        let convert = |code: i32| {
            let mut span = Span::default();
            add_target(&mut span, ServiceCategory::from_code(code), &Message::parse(&target).unwrap());
            span
        };

        let address = string_attribute("server.address", "store").unwrap();
        for (code, system) in [
            (2503, "postgresql"),
            (2603, "cassandra"),
            (2810, "aws.s3"),
            (8800, "hbase"),
            (9204, "elasticsearch"),
            (9206, "elasticsearch"),
        ] {
            let span = convert(code);
            let system = string_attribute("db.system.name", system).unwrap();
            assert_eq!(span.kind(), SpanKind::Client, "{code}");
            assert!(span.attributes.contains(&system) && span.attributes.contains(&address), "{span:?}");
        }
        for code in [2502, 2750, 2811, 9203] {
            assert_eq!(convert(code).kind(), SpanKind::Internal, "{code}");
        }
    }

    #[test]
    fn repeated_references_to_a_long_text_are_charged_before_they_expand() {
        let key = MetadataKey::numbered(MetadataKind::Api, 1).unwrap();
        let metadata = BTreeMap::from([(key, "x".repeat(60_000).into())]);
        let agent = Agent::from_headers(|_| "1").unwrap().with_metadata(metadata);
        let (mut event, mut chunk, mut message) = (Vec::new(), Vec::new(), Vec::new());
        put::varint(10, 2, &mut event);
        put::bytes(2, &[], &mut chunk);
        (0..100).for_each(|_| put::bytes(5, &event, &mut chunk));
        put::bytes(2, &chunk, &mut message);
        let mut out = OtlpBuilder::new(1 << 20);
        assert!(matches!(decode_span_message(&message, &agent, &mut out), Err(Error::TooLarge(_))));
        assert!(out.resource_spans().is_empty());

        // One message fits in this budget, but the messages of a batch do not each get a new one.
        let mut batch = Vec::new();
        put::bytes(1, &message, &mut batch);
        let decode =
            |count: usize| decode_span_batch(&batch.repeat(count), &agent, &mut OtlpBuilder::new(16 << 20));
        decode(1).unwrap();
        assert!(matches!(decode(2), Err(Error::TooLarge(_))));
    }
}
