//! Converts `tracing` spans to OTLP spans, propagates the W3C trace context and holds finished spans in a
//! bounded buffer.

use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Metadata, Subscriber};
use tracing_subscriber::filter::{FilterFn, Filtered, filter_fn};
use tracing_subscriber::layer::{Context, Layer};
use tracing_subscriber::registry::{LookupSpan, Registry};
use tricord_runtime::{Metrics, since_epoch};

use super::{TARGET, TENANT};

/// Buffer of finished spans for the sink. When it is full, new spans are dropped and counted.
#[derive(Clone)]
pub struct SpanBuffer(Arc<SpanBufferInner>);

struct SpanBufferInner {
    spans: Mutex<VecDeque<Span>>,
    capacity: usize,
    dropped: Counter,
    collected: Counter,
}

impl SpanBuffer {
    /// Creates a buffer for `capacity` spans.
    #[must_use]
    pub fn new(capacity: usize, metrics: &Metrics) -> Self {
        let dropped = metrics.counter(
            "tricord_own_spans_dropped_total",
            "Self-monitoring spans dropped because the buffer was full",
        );
        let collected = metrics.counter("tricord_own_spans_total", "Spans collected for self-monitoring");
        Self(Arc::new(SpanBufferInner { spans: Mutex::default(), capacity, dropped, collected }))
    }

    /// Removes and returns up to `limit` spans, oldest first.
    #[must_use]
    pub fn drain(&self, limit: usize) -> Vec<Span> {
        let mut spans = self.0.spans.lock();
        let count = limit.min(spans.len());
        spans.drain(..count).collect()
    }

    pub(super) fn push(&self, span: Span) {
        let mut spans = self.0.spans.lock();
        if spans.len() >= self.0.capacity {
            self.0.dropped.inc();
        } else {
            spans.push_back(span);
            self.0.collected.inc();
        }
    }
}

/// The IDs of a span and its trace, stored in the span's extensions.
#[derive(Clone, Copy)]
pub(super) struct TraceContext {
    pub(super) trace_id: [u8; 16],
    pub(super) span_id: [u8; 8],
    /// Whether this span and its descendants are excluded from collection.
    pub(super) muted: bool,
}

impl TraceContext {
    fn traceparent(self) -> String {
        let flags = if self.muted { "00" } else { "01" };
        format!("00-{}-{}-{flags}", hex::encode(self.trace_id), hex::encode(self.span_id))
    }
}

/// Parses a trace or span ID. An ID of all zeros is invalid.
fn parse_id<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    hex::decode_to_slice(text, &mut bytes).ok()?;
    (bytes != [0; N]).then_some(bytes)
}

/// Parses a W3C `traceparent` into the trace ID, the parent span ID and the sampled flag.
fn parse_traceparent(text: &str) -> Option<([u8; 16], [u8; 8], bool)> {
    let mut parts = text.trim().split('-');
    let (version, trace, span, flags) = (parts.next()?, parts.next()?, parts.next()?, parts.next()?);
    let flags = u8::from_str_radix(flags, 16).ok()?;
    (version.len() == 2 && version != "ff").then_some(())?;
    Some((parse_id(trace)?, parse_id(span)?, flags & 1 == 1))
}

static IS_COLLECTING: AtomicBool = AtomicBool::new(false);

/// Returns whether this process collects spans for self-monitoring.
#[must_use]
pub fn is_collecting_spans() -> bool {
    IS_COLLECTING.load(Ordering::Relaxed)
}

fn current_context() -> Option<TraceContext> {
    is_collecting_spans().then_some(())?;
    let mut found = None;
    tracing::Span::current().with_subscriber(|(id, dispatch)| {
        let Some(registry) = dispatch.downcast_ref::<Registry>() else { return };
        let mut span = registry.span(id);
        while let Some(inner) = span {
            found = inner.extensions().get::<TraceContext>().copied();
            if found.is_some() {
                return;
            }
            span = inner.parent();
        }
    });
    found
}

/// Returns the W3C `traceparent` for an outgoing call, or an empty string outside a collected span.
#[must_use]
pub fn current_traceparent() -> String {
    current_context().map(TraceContext::traceparent).unwrap_or_default()
}

pub(super) fn now_ns() -> u64 {
    since_epoch().as_nanos() as u64
}

/// Returns whether a span belongs to a request.
pub(super) fn is_request(metadata: &Metadata<'_>) -> bool {
    metadata.is_span() && metadata.target() == TARGET
}

/// The `tracing` layer that collects finished spans of the target [`TARGET`].
pub(crate) struct SpanLayer(SpanBuffer);

impl SpanLayer {
    /// Creates the layer with a filter, so that other targets add no overhead.
    pub(crate) fn filtered<S>(buffer: SpanBuffer) -> Filtered<Self, FilterFn, S>
    where
        S: Subscriber + for<'a> LookupSpan<'a>,
    {
        IS_COLLECTING.store(true, Ordering::Relaxed);
        Self(buffer).with_filter(filter_fn(is_request as fn(&Metadata<'_>) -> bool))
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for SpanLayer {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let Some(span) = context.span(id) else { return };
        let mut fields = SpanFields::default();
        attributes.record(&mut fields);
        let ancestor = span.parent().and_then(|parent| {
            parent.scope().find_map(|span| span.extensions().get::<TraceContext>().copied())
        });
        let remote = parse_traceparent(&fields.traceparent);
        let (trace_id, parent_id, is_parent_muted) = match (ancestor, remote) {
            (Some(ancestor), _) => (ancestor.trace_id, ancestor.span_id.to_vec(), ancestor.muted),
            (None, Some((trace_id, parent_id, _))) => (trace_id, parent_id.to_vec(), false),
            (None, None) => (rand::random(), Vec::new(), false),
        };
        let muted = is_parent_muted || fields.is_self_monitoring_tenant;
        let trace_context = TraceContext { trace_id, span_id: rand::random(), muted };
        let mut extensions = span.extensions_mut();
        extensions.insert(trace_context);
        if !muted {
            let started = Span {
                trace_id: trace_id.to_vec(),
                span_id: trace_context.span_id.to_vec(),
                parent_span_id: parent_id,
                name: span.name().to_owned(),
                kind: SpanKind::Internal as i32,
                start_time_unix_nano: now_ns(),
                ..Span::default()
            };
            extensions.insert(fields.apply(started));
        }
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        let Some(span) = context.span(id) else { return };
        let mut extensions = span.extensions_mut();
        let Some(started) = extensions.remove::<Span>() else { return };
        let mut fields = SpanFields::default();
        values.record(&mut fields);
        if fields.is_self_monitoring_tenant {
            // The tenant was recorded after the span started. Discard the span and mute its descendants.
            if let Some(trace_context) = extensions.get_mut::<TraceContext>() {
                trace_context.muted = true;
            }
            return;
        }
        extensions.insert(fields.apply(started));
    }

    fn on_close(&self, id: Id, context: Context<'_, S>) {
        let Some(span) = context.span(&id) else { return };
        let finished = span.extensions_mut().remove::<Span>();
        if let Some(finished) = finished {
            self.0.push(Span { end_time_unix_nano: now_ns(), ..finished });
        }
    }
}

/// The recorded fields of a span.
#[derive(Default)]
struct SpanFields {
    traceparent: String,
    is_self_monitoring_tenant: bool,
    name: Option<String>,
    kind: Option<SpanKind>,
    failed: bool,
    status_message: String,
    attributes: Vec<KeyValue>,
}

impl SpanFields {
    fn apply(self, mut span: Span) -> Span {
        span.name = self.name.unwrap_or(span.name);
        span.kind = self.kind.map_or(span.kind, |kind| kind as i32);
        if self.failed || !self.status_message.is_empty() {
            let code = StatusCode::Error as i32;
            span.status = Some(Status { code, message: self.status_message });
        }
        span.attributes.extend(self.attributes);
        span
    }

    fn add_attribute(&mut self, field: &Field, value: any_value::Value) {
        let value = Some(AnyValue { value: Some(value) });
        self.attributes.push(KeyValue { key: field.name().to_owned(), value, ..KeyValue::default() });
    }

    fn add_string(&mut self, field: &Field, value: &str) {
        match field.name() {
            "traceparent" => value.clone_into(&mut self.traceparent),
            "otel.name" => self.name = Some(value.to_owned()),
            "otel.status" => self.failed = value.eq_ignore_ascii_case("error"),
            "otel.status_message" => value.clone_into(&mut self.status_message),
            "otel.kind" => {
                self.kind = match value {
                    "server" => Some(SpanKind::Server),
                    "client" => Some(SpanKind::Client),
                    "producer" => Some(SpanKind::Producer),
                    "consumer" => Some(SpanKind::Consumer),
                    _ => None,
                }
            }
            "tenant" => {
                self.is_self_monitoring_tenant = value == TENANT;
                self.add_attribute(field, any_value::Value::StringValue(value.to_owned()));
            }
            _ => self.add_attribute(field, any_value::Value::StringValue(value.to_owned())),
        }
    }
}

impl Visit for SpanFields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.add_string(field, value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add_string(field, &format!("{value:?}"));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add_attribute(field, any_value::Value::IntValue(value));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add_attribute(field, any_value::Value::IntValue(i64::try_from(value).unwrap_or(i64::MAX)));
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add_attribute(field, any_value::Value::DoubleValue(value));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add_attribute(field, any_value::Value::BoolValue(value));
    }
}

#[cfg(test)]
mod tests {
    use tracing::info_span;
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    fn collect(work: impl FnOnce()) -> Vec<Span> {
        let buffer = SpanBuffer::new(100, &Metrics::new());
        let subscriber = tracing_subscriber::registry().with(SpanLayer::filtered(buffer.clone()));
        tracing::subscriber::with_default(subscriber, work);
        buffer.drain(100)
    }

    #[test]
    fn continues_remote_trace_and_nests_spans() {
        let caller = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        let mut propagated = String::new();
        let spans = collect(|| {
            let outer = info_span!(target: TARGET, "http", traceparent = caller, otel.kind = "server", otel.name = "GET /x",
                status = tracing::field::Empty, otel.status = tracing::field::Empty);
            outer.in_scope(|| {
                info_span!("of another target").in_scope(|| {
                    let _inner = info_span!(target: TARGET, "plan", series = 3_u64).entered();
                    propagated = current_traceparent();
                });
            });
            outer.record("status", 503_u64);
            outer.record("otel.status", "error");
        });
        assert_eq!(spans.len(), 2);
        let (inner, outer) = (&spans[0], &spans[1]);
        assert_eq!(hex::encode(&outer.trace_id), "0af7651916cd43dd8448eb211c80319c");
        assert_eq!(hex::encode(&outer.parent_span_id), "b7ad6b7169203331");
        assert_eq!((outer.name.as_str(), outer.kind), ("GET /x", SpanKind::Server as i32));
        assert_eq!(outer.status.as_ref().unwrap().code, StatusCode::Error as i32);
        assert_eq!(inner.parent_span_id, outer.span_id);
        assert_eq!(inner.trace_id, outer.trace_id);
        assert_eq!(
            propagated,
            format!("00-{}-{}-01", hex::encode(&inner.trace_id), hex::encode(&inner.span_id))
        );
        assert!(outer.end_time_unix_nano >= inner.end_time_unix_nano);
    }

    #[test]
    fn skips_spans_of_self_monitoring_tenant() {
        let spans = collect(|| {
            let outer = info_span!(target: TARGET, "write", tenant = TENANT).entered();
            let _inner = info_span!(target: TARGET, "forward").entered();
            assert!(current_traceparent().ends_with("-00"));
            drop(outer);
            let late = info_span!(target: TARGET, "query", tenant = tracing::field::Empty);
            late.record("tenant", TENANT);
        });
        assert!(spans.is_empty(), "{spans:?}");
    }

    #[test]
    fn rejects_malformed_traceparent() {
        for text in
            ["", "00-0-0-01", "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", "00-ü", "-", "00---"]
        {
            assert!(parse_traceparent(text).is_none(), "{text}");
        }
        let zero = "00-00000000000000000000000000000000-b7ad6b7169203331-01";
        assert!(parse_traceparent(zero).is_none());
    }
}
