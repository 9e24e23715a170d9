//! Buffers the process's request spans and log lines, and periodically writes them and a snapshot of the
//! metrics to a sink.
//!
//! Only spans with the target [`TARGET`] are collected. Work for the self-monitoring tenant is excluded, so
//! that storing telemetry does not produce more of it.

mod line;
mod span;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use tricord_runtime::{Metrics, Shutdown, next_aligned_instant};

pub use line::LineBuffer;
pub(crate) use line::LineLayer;
pub(crate) use span::SpanLayer;
pub use span::{SpanBuffer, current_traceparent, is_collecting_spans};

/// The target of spans that are collected: `info_span!(target: "tricord::request", …)`.
///
/// These fields are special: `traceparent` (W3C; continues the caller's trace), `tenant` (spans of the tenant
/// `tricord` are not collected), `otel.name` (the span's name), `otel.kind` (`server`, `client`),
/// `otel.status` (`error`) and `otel.status_message`. All other fields become attributes.
pub const TARGET: &str = "tricord::request";

/// The tenant that stores the self-monitoring data.
pub const TENANT: &str = tricord_model::Tenant::SELF_MONITORING;

/// The buffers for the spans and log lines of this process.
#[derive(Clone)]
pub struct TelemetryBuffers {
    /// Finished spans.
    pub spans: SpanBuffer,
    /// Log lines.
    pub lines: LineBuffer,
}

impl TelemetryBuffers {
    /// Creates buffers for `capacity` spans and `capacity` log lines.
    #[must_use]
    pub fn new(capacity: usize, metrics: &Metrics) -> Self {
        Self { spans: SpanBuffer::new(capacity, metrics), lines: LineBuffer::new(capacity, metrics) }
    }
}

/// The destination of self-monitoring data. The sink logs its own failures, and collection continues after
/// them.
#[async_trait::async_trait]
pub trait SelfMonitoringSink: Send + Sync + 'static {
    /// Writes a current snapshot of the metrics, in the text exposition format without timestamps.
    async fn write_metrics(&self, exposition: String);
    /// Writes finished spans.
    async fn write_spans(&self, request: ExportTraceServiceRequest);
    /// Writes log lines. Returns `false` if the same lines should be retried.
    async fn write_lines(&self, request: ExportLogsServiceRequest) -> bool;
}

/// The identity of the monitored process.
#[derive(Clone, Debug)]
pub struct ProcessIdentity {
    /// The `job` label and `service.name` attribute: `tricord-<role>`, or `tricord` if the process runs all
    /// roles.
    pub service: String,
    /// The role of the process, or `all` if it runs all roles.
    pub role: String,
    /// The `instance` label and `service.instance.id` attribute, usually the HTTP address.
    pub instance: String,
}

/// The maximum number of spans or log lines in one request to the sink.
const MAX_ITEMS_PER_REQUEST: usize = 1_000;
/// The maximum flush interval for log lines. Users tail them, so they do not wait for the next metrics
/// snapshot.
const LINE_FLUSH_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout for the last writes at shutdown.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Writes metrics and spans to the sink every `interval`, and log lines at least every second. Writes
/// everything once more at shutdown.
pub async fn run_self_monitoring(
    metrics: Metrics,
    buffers: TelemetryBuffers,
    process: ProcessIdentity,
    sink: Arc<dyn SelfMonitoringSink>,
    interval: Duration,
    shutdown: Shutdown,
) {
    let TelemetryBuffers { spans, lines } = buffers;
    let snapshots =
        run_periodically(interval, &shutdown, || flush_metrics_and_spans(&metrics, &spans, &process, &*sink));
    let line_flushes = run_periodically(interval.min(LINE_FLUSH_INTERVAL), &shutdown, || {
        flush_lines(&lines, &process, &*sink)
    });
    line::without_self_logging(async { tokio::join!(snapshots, line_flushes) }).await;
}

/// Runs `work` every `interval` and once more at shutdown. A run that is in progress at shutdown is completed
/// rather than restarted, because the sink may have written part of it.
async fn run_periodically<F: Future<Output = ()>>(
    interval: Duration,
    shutdown: &Shutdown,
    work: impl Fn() -> F,
) {
    let mut next_run = tokio::time::Instant::now();
    let mut in_flight = pin!(None);
    // The first run starts immediately, so it covers only the process's startup.
    loop {
        tokio::select! {
            () = tokio::time::sleep_until(next_run) => in_flight.set(Some(work())),
            () = shutdown.cancelled() => break,
        }
        next_run = next_aligned_instant(interval);
        let Some(current_run) = in_flight.as_mut().as_pin_mut() else { continue };
        tokio::select! {
            () = current_run => in_flight.set(None),
            () = shutdown.cancelled() => break,
        }
    }
    let final_flush = async {
        if let Some(current_run) = in_flight.as_mut().as_pin_mut() {
            current_run.await;
        }
        work().await;
    };
    // If the whole cluster is stopping, no node accepts the last write. It must not delay the shutdown.
    if tokio::time::timeout(FINAL_FLUSH_TIMEOUT, final_flush).await.is_err() {
        tracing::debug!("timeout writing the final self-monitoring data");
    }
}

async fn flush_metrics_and_spans(
    metrics: &Metrics,
    spans: &SpanBuffer,
    process: &ProcessIdentity,
    sink: &dyn SelfMonitoringSink,
) {
    let labels = [("job", process.service.as_str()), ("instance", process.instance.as_str())];
    sink.write_metrics(with_labels(&metrics.encode(), &labels)).await;
    loop {
        let finished = spans.drain(MAX_ITEMS_PER_REQUEST);
        if finished.is_empty() {
            return;
        }
        sink.write_spans(spans_request(finished, process)).await;
    }
}

async fn flush_lines(lines: &LineBuffer, process: &ProcessIdentity, sink: &dyn SelfMonitoringSink) {
    loop {
        let oldest = lines.oldest(MAX_ITEMS_PER_REQUEST);
        if oldest.is_empty() || !sink.write_lines(lines_request(oldest, process)).await {
            return;
        }
        lines.mark_written();
    }
}

fn string_attribute(key: &str, value: &str) -> KeyValue {
    let value = AnyValue { value: Some(any_value::Value::StringValue(value.to_owned())) };
    KeyValue { key: key.to_owned(), value: Some(value), ..Default::default() }
}

/// Returns the OTLP resource that describes the process.
fn resource(process: &ProcessIdentity) -> Resource {
    let attributes = vec![
        string_attribute("service.name", &process.service),
        string_attribute("service.instance.id", &process.instance),
        string_attribute("service.version", env!("CARGO_PKG_VERSION")),
        string_attribute("role", &process.role),
    ];
    Resource { attributes, ..Resource::default() }
}

fn spans_request(spans: Vec<Span>, process: &ProcessIdentity) -> ExportTraceServiceRequest {
    let scope = InstrumentationScope {
        name: "tricord".to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    };
    let scope_spans = vec![ScopeSpans { scope: Some(scope), spans, ..Default::default() }];
    let resource = Some(resource(process));
    ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans { resource, scope_spans, ..Default::default() }],
    }
}

fn lines_request(log_records: Vec<LogRecord>, process: &ProcessIdentity) -> ExportLogsServiceRequest {
    let scope_logs = vec![ScopeLogs { log_records, ..Default::default() }];
    let resource = Some(resource(process));
    ExportLogsServiceRequest {
        resource_logs: vec![ResourceLogs { resource, scope_logs, ..Default::default() }],
    }
}

/// Prepends `labels` to the labels of every sample in an exposition.
fn with_labels(exposition: &str, labels: &[(&str, &str)]) -> String {
    let escape = |value: &str| value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', "\\n");
    let added = labels
        .iter()
        .map(|(name, value)| format!("{name}=\"{}\"", escape(value)))
        .collect::<Vec<_>>()
        .join(",");
    let mut out = String::with_capacity(exposition.len() * 3 / 2);
    for line in exposition.lines() {
        let name_end = line.find(['{', ' ']).filter(|_| !line.starts_with('#'));
        match name_end {
            None => out.push_str(line),
            Some(end) => {
                let (name, rest) = line.split_at(end);
                out.push_str(name);
                out.push('{');
                out.push_str(&added);
                match rest.strip_prefix('{') {
                    Some(rest) if rest.starts_with('}') => out.push_str(rest),
                    Some(rest) => {
                        out.push(',');
                        out.push_str(rest);
                    }
                    None => {
                        out.push('}');
                        out.push_str(rest);
                    }
                }
            }
        }
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use parking_lot::Mutex;

    use super::*;

    #[test]
    fn adds_labels_to_every_sample() {
        let text = "# HELP a b c.\n# TYPE a counter\na_total 1\nb{x=\"}\"} 2\nc{} 3\n# EOF\n";
        let want = "# HELP a b c.\n# TYPE a counter\na_total{job=\"t\",instance=\"h:1\"} 1\n\
                    b{job=\"t\",instance=\"h:1\",x=\"}\"} 2\nc{job=\"t\",instance=\"h:1\"} 3\n# EOF\n";
        assert_eq!(with_labels(text, &[("job", "t"), ("instance", "h:1")]), want);
    }

    #[derive(Default)]
    struct RecordingSink {
        metrics: Mutex<Vec<String>>,
        spans: Mutex<usize>,
        /// The number of lines in each request.
        lines: Mutex<Vec<usize>>,
        rejects_lines: AtomicBool,
    }

    #[async_trait::async_trait]
    impl SelfMonitoringSink for RecordingSink {
        async fn write_metrics(&self, exposition: String) {
            self.metrics.lock().push(exposition);
        }
        async fn write_spans(&self, request: ExportTraceServiceRequest) {
            *self.spans.lock() += request.resource_spans[0].scope_spans[0].spans.len();
        }
        async fn write_lines(&self, request: ExportLogsServiceRequest) -> bool {
            self.lines.lock().push(request.resource_logs[0].scope_logs[0].log_records.len());
            !self.rejects_lines.swap(false, Ordering::Relaxed)
        }
    }

    fn test_process() -> ProcessIdentity {
        ProcessIdentity { service: "tricord".into(), role: "all".into(), instance: "host:1".into() }
    }

    #[tokio::test]
    async fn flushes_everything_at_shutdown() {
        let metrics = Metrics::new();
        metrics.counter("tricord_things", "Things").inc();
        let (buffers, sink, shutdown) =
            (TelemetryBuffers::new(10, &metrics), Arc::new(RecordingSink::default()), Shutdown::new());
        for _ in 0..12 {
            buffers.spans.push(Span::default());
            buffers.lines.push(LogRecord::default(), 1);
        }
        shutdown.trigger();
        run_self_monitoring(
            metrics,
            buffers,
            test_process(),
            sink.clone(),
            Duration::from_secs(3600),
            shutdown,
        )
        .await;
        let last = sink.metrics.lock().last().unwrap().clone();
        for (name, value) in
            [("things", 1), ("own_spans_dropped", 2), ("own_log_lines_dropped", 2), ("own_log_lines", 10)]
        {
            let line = format!("tricord_{name}_total{{job=\"tricord\",instance=\"host:1\"}} {value}");
            assert!(last.contains(&line), "no {line} in {last}");
        }
        assert_eq!((*sink.spans.lock(), sink.lines.lock().as_slice()), (10, &[10][..]));
    }

    #[tokio::test]
    async fn retries_rejected_lines() {
        let (lines, sink) = (LineBuffer::new(10, &Metrics::new()), RecordingSink::default());
        lines.push(LogRecord::default(), 1);
        sink.rejects_lines.store(true, Ordering::Relaxed);
        flush_lines(&lines, &test_process(), &sink).await;
        lines.push(LogRecord::default(), 1);
        flush_lines(&lines, &test_process(), &sink).await;
        flush_lines(&lines, &test_process(), &sink).await;
        assert_eq!(*sink.lines.lock(), [1, 1, 1], "expected an identical retry, then the remaining line");
    }
}
