//! Converts `tracing` events to OTLP log records and holds them in a bounded buffer.
//!
//! The filter is the same as for stderr. Events inside [`without_self_logging`] and events for the
//! self-monitoring tenant are skipped. Audit records are always collected.

use std::collections::VecDeque;
use std::fmt::{self, Write as _};
use std::sync::Arc;

use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, SeverityNumber};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::filter::{EnvFilter, FilterExt, FilterFn, Filtered, combinator, filter_fn};
use tracing_subscriber::layer::{Context, Layer};
use tracing_subscriber::registry::LookupSpan;
use tricord_runtime::Metrics;

use super::span::is_request;
use super::span::{TraceContext, now_ns};
use super::{TENANT, string_attribute};

/// The memory limit for buffered lines. It applies in addition to the limit on their number.
const MAX_BUFFER_BYTES: usize = 8 << 20;
/// The approximate sizes of a record and of an attribute, without their strings.
const RECORD_BYTES: usize = 256;
const ATTRIBUTE_BYTES: usize = 96;

tokio::task_local! {
    /// Set while self-monitoring data is being written.
    static SUPPRESS_COLLECTION: ();
}

/// Runs `work` so that its log lines go only to stderr.
pub(super) async fn without_self_logging<T>(work: impl Future<Output = T>) -> T {
    SUPPRESS_COLLECTION.scope((), work).await
}

/// Buffer of log lines for the sink. When it is full, new lines are dropped and counted, so logging never
/// blocks.
#[derive(Clone)]
pub struct LineBuffer(Arc<LineBufferInner>);

struct LineBufferInner {
    pending: Mutex<PendingLines>,
    capacity: usize,
    dropped: Counter,
    collected: Counter,
}

#[derive(Default)]
struct PendingLines {
    /// The records, each with its approximate size in bytes.
    lines: VecDeque<(LogRecord, usize)>,
    bytes: usize,
    /// The number of oldest lines that are being written.
    in_flight: usize,
}

impl LineBuffer {
    /// Creates a buffer for `capacity` lines.
    #[must_use]
    pub fn new(capacity: usize, metrics: &Metrics) -> Self {
        let dropped = metrics.counter(
            "tricord_own_log_lines_dropped_total",
            "Self-monitoring log lines dropped because the buffer was full",
        );
        let collected =
            metrics.counter("tricord_own_log_lines_total", "Log lines collected for self-monitoring");
        Self(Arc::new(LineBufferInner { pending: Mutex::default(), capacity, dropped, collected }))
    }

    /// Returns copies of the oldest lines. It returns the same lines until [`Self::mark_written`] is called,
    /// because data nodes recognize a retry only if the request is identical.
    pub(super) fn oldest(&self, limit: usize) -> Vec<LogRecord> {
        let mut pending = self.0.pending.lock();
        if pending.in_flight == 0 {
            pending.in_flight = limit.min(pending.lines.len());
        }
        pending.lines.iter().take(pending.in_flight).map(|(line, _)| line.clone()).collect()
    }

    /// Removes the lines that [`Self::oldest`] returned.
    pub(super) fn mark_written(&self) {
        let mut pending = self.0.pending.lock();
        let count = std::mem::take(&mut pending.in_flight);
        let freed: usize = pending.lines.drain(..count).map(|(_, bytes)| bytes).sum();
        pending.bytes -= freed;
    }

    pub(super) fn push(&self, line: LogRecord, bytes: usize) {
        let mut pending = self.0.pending.lock();
        if pending.lines.len() >= self.0.capacity || pending.bytes + bytes > MAX_BUFFER_BYTES {
            self.0.dropped.inc();
        } else {
            pending.bytes += bytes;
            pending.lines.push_back((line, bytes));
            self.0.collected.inc();
        }
    }
}

/// The `tracing` layer that collects log lines.
pub(crate) struct LineLayer(LineBuffer);

/// The log filter, extended to always enable request spans, because they identify the tenant of a line.
type LogFilter<S> = combinator::Or<EnvFilter, FilterFn, S>;

impl LineLayer {
    /// Creates the layer. `log_filter` is the same filter as for stderr.
    pub(crate) fn filtered<S>(buffer: LineBuffer, log_filter: EnvFilter) -> Filtered<Self, LogFilter<S>, S>
    where
        S: Subscriber + for<'a> LookupSpan<'a>,
    {
        let is_required: fn(&Metadata<'_>) -> bool =
            |metadata| is_request(metadata) || is_audit_record(metadata);
        Self(buffer).with_filter(log_filter.or(filter_fn(is_required)))
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for LineLayer {
    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        if SUPPRESS_COLLECTION.try_with(|()| ()).is_ok() {
            return;
        }
        let mut spans = context.event_scope(event).into_iter().flatten();
        let trace_context = spans.find_map(|span| span.extensions().get::<TraceContext>().copied());
        let is_in_request = match trace_context {
            Some(trace_context) if trace_context.muted => return,
            trace_context => trace_context.is_some(),
        };
        // At debug and trace level, connections and background tasks log every network message without naming
        // a tenant. That message may itself have carried self-monitoring lines, so collecting the event could
        // cause a feedback loop.
        if *event.metadata().level() > Level::INFO && !is_in_request {
            return;
        }
        let mut fields = EventFields::default();
        event.record(&mut fields);
        if !fields.is_self_monitoring_tenant || is_audit_record(event.metadata()) {
            let bytes = fields.estimated_bytes();
            self.0.push(fields.into_record(event.metadata(), trace_context), bytes);
        }
    }
}

fn is_audit_record(metadata: &Metadata<'_>) -> bool {
    metadata.target() == "audit"
}

/// The recorded fields of an event.
#[derive(Default)]
struct EventFields {
    message: String,
    /// The fields after the message, formatted as on stderr so that the same search finds the line in both.
    formatted: String,
    /// The original target of an event from the `log` crate.
    target: Option<String>,
    is_self_monitoring_tenant: bool,
    attributes: Vec<KeyValue>,
}

impl EventFields {
    fn into_record(mut self, metadata: &Metadata<'_>, trace_context: Option<TraceContext>) -> LogRecord {
        let (number, name) = severity(*metadata.level());
        self.message.push_str(&self.formatted);
        let target = self.target.as_deref().unwrap_or(metadata.target());
        self.attributes.push(string_attribute("target", target));
        let time = now_ns();
        LogRecord {
            time_unix_nano: time,
            observed_time_unix_nano: time,
            severity_number: number as i32,
            severity_text: name.to_owned(),
            body: Some(AnyValue { value: Some(any_value::Value::StringValue(self.message)) }),
            attributes: self.attributes,
            trace_id: trace_context.map(|trace_context| trace_context.trace_id.to_vec()).unwrap_or_default(),
            span_id: trace_context.map(|trace_context| trace_context.span_id.to_vec()).unwrap_or_default(),
            ..LogRecord::default()
        }
    }

    fn add_string(&mut self, field: &Field, value: String) {
        match field.name() {
            "message" => self.message = value,
            "log.target" => self.target = Some(value),
            // Skips the source location fields of events from the `log` crate.
            name if name.starts_with("log.") => {}
            name => {
                self.is_self_monitoring_tenant |= name == "tenant" && value == TENANT;
                self.add_attribute(field, any_value::Value::StringValue(value));
            }
        }
    }

    fn append_formatted(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() != "message" && !field.name().starts_with("log.") {
            // Writing to a `String` cannot fail.
            let _ = write!(self.formatted, " {}={value:?}", field.name());
        }
    }

    fn add_attribute(&mut self, field: &Field, value: any_value::Value) {
        let value = Some(AnyValue { value: Some(value) });
        self.attributes.push(KeyValue { key: field.name().to_owned(), value, ..KeyValue::default() });
    }

    /// Returns the approximate size of the record in bytes.
    fn estimated_bytes(&self) -> usize {
        // The attributes repeat the strings in `formatted`, so its length is counted twice.
        RECORD_BYTES + self.message.len() + 2 * self.formatted.len() + self.attributes.len() * ATTRIBUTE_BYTES
    }
}

fn severity(level: Level) -> (SeverityNumber, &'static str) {
    match level {
        Level::ERROR => (SeverityNumber::Error, "ERROR"),
        Level::WARN => (SeverityNumber::Warn, "WARN"),
        Level::INFO => (SeverityNumber::Info, "INFO"),
        Level::DEBUG => (SeverityNumber::Debug, "DEBUG"),
        Level::TRACE => (SeverityNumber::Trace, "TRACE"),
    }
}

impl Visit for EventFields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.append_formatted(field, &value);
        self.add_string(field, value.to_owned());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = format!("{value:?}");
        self.append_formatted(field, &format_args!("{text}"));
        self.add_string(field, text);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.append_formatted(field, &value);
        self.add_attribute(field, any_value::Value::IntValue(value));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.append_formatted(field, &value);
        match i64::try_from(value) {
            Ok(value) => self.add_attribute(field, any_value::Value::IntValue(value)),
            Err(_) => self.add_string(field, value.to_string()),
        }
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.append_formatted(field, &value);
        self.add_attribute(field, any_value::Value::DoubleValue(value));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.append_formatted(field, &value);
        self.add_attribute(field, any_value::Value::BoolValue(value));
    }
}

#[cfg(test)]
mod tests {
    use tracing::{debug, error, info, info_span, warn};
    use tracing_subscriber::layer::SubscriberExt;

    use super::super::SpanBuffer;
    use super::super::TARGET;
    use super::super::span::SpanLayer;
    use super::*;

    fn collect(filter: &str, capacity: usize, work: impl FnOnce()) -> (Vec<LogRecord>, String) {
        let metrics = Metrics::new();
        let (spans, lines) = (SpanBuffer::new(10, &metrics), LineBuffer::new(capacity, &metrics));
        let subscriber = tracing_subscriber::registry()
            .with(SpanLayer::filtered(spans))
            .with(LineLayer::filtered(lines.clone(), filter.parse().unwrap()));
        tracing::subscriber::with_default(subscriber, work);
        (lines.oldest(usize::MAX), metrics.encode())
    }

    fn text(value: Option<&AnyValue>) -> String {
        match value.and_then(|value| value.value.as_ref()) {
            Some(any_value::Value::StringValue(text)) => text.clone(),
            other => format!("{other:?}"),
        }
    }

    fn messages(lines: &[LogRecord]) -> Vec<String> {
        lines.iter().map(|line| text(line.body.as_ref())).collect()
    }

    #[test]
    fn record_has_fields_and_trace_context() {
        let (lines, _) = collect("warn", 10, || {
            // The log filter excludes the span, but the line is still associated with it.
            let _span = info_span!(target: TARGET, "http", tenant = "shop").entered();
            warn!(target: "tricord_proxy", error = %"no answer", shards = 3, "{} is slow", "it");
            info!("not in the log, so not here");
        });
        let [line] = lines.as_slice() else { panic!("{lines:?}") };
        assert_eq!(
            (text(line.body.as_ref()).as_str(), line.severity_text.as_str()),
            ("it is slow error=no answer shards=3", "WARN")
        );
        let attribute =
            |key: &str| text(line.attributes.iter().find(|pair| pair.key == key).unwrap().value.as_ref());
        assert_eq!(
            (attribute("error").as_str(), attribute("target").as_str()),
            ("no answer", "tricord_proxy")
        );
        assert_eq!(attribute("shards"), "Some(IntValue(3))");
        assert_eq!((line.trace_id.len(), line.span_id.len()), (16, 8));
        assert!(line.time_unix_nano > 0);
    }

    #[test]
    fn skips_lines_caused_by_self_monitoring() {
        let (lines, _) = collect("trace", 10, || {
            info_span!(target: TARGET, "write", tenant = TENANT).in_scope(|| {
                error!("inside a request of the self-monitoring tenant");
                info_span!("within").in_scope(|| error!("deeper"));
            });
            warn!(tenant = %TENANT, "about the own tenant");
            debug!("per-message connection event");
            let quiet = without_self_logging(async { error!("own lines were not written") });
            tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(quiet);
            info_span!(target: TARGET, "query", tenant = "shop").in_scope(|| debug!("planned"));
            info!("started");
        });
        assert_eq!(messages(&lines), ["planned", "started"]);
    }

    #[test]
    fn full_buffer_drops_newest_lines() {
        let (lines, metrics) = collect("info", 2, || (0..5).for_each(|number| info!("{number}")));
        assert_eq!(messages(&lines), ["0", "1"]);
        assert!(metrics.contains("tricord_own_log_lines_dropped_total 3"), "{metrics}");
        let (lines, _) = collect("info", 10, || {
            info!("{}", "x".repeat(MAX_BUFFER_BYTES));
            info!("short");
        });
        assert_eq!(messages(&lines), ["short"]);
    }

    #[test]
    fn keeps_lines_until_marked_written() {
        let buffer = LineBuffer::new(5, &Metrics::new());
        (0..4).for_each(|_| buffer.push(LogRecord::default(), 10));
        assert_eq!(buffer.oldest(3).len(), 3);
        buffer.push(LogRecord::default(), 10);
        assert_eq!(buffer.oldest(9).len(), 3, "a retry must return the same lines");
        buffer.mark_written();
        assert_eq!((buffer.oldest(9).len(), buffer.0.pending.lock().bytes), (2, 20));
        buffer.mark_written();
        buffer.mark_written();
        assert!(buffer.oldest(9).is_empty());
    }
}
