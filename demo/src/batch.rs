//! Collects the telemetry of each pod and converts it to OTLP export requests.

use std::collections::BTreeMap;

use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs, SeverityNumber};
use opentelemetry_proto::tonic::metrics::v1::{Metric, ResourceMetrics, ScopeMetrics};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use prost::Message;

use crate::scenario::Scenario;
use crate::topology::{LogFormat, NAMESPACE, Pod};

/// The telemetry of a time range.
#[derive(Clone, Debug, Default)]
pub struct Telemetry {
    /// The body for `/v1/traces`.
    pub traces: ExportTraceServiceRequest,
    /// The body for `/v1/logs`.
    pub logs: ExportLogsServiceRequest,
    /// The body for `/v1/metrics`.
    pub metrics: ExportMetricsServiceRequest,
}

impl Telemetry {
    /// Returns the Protobuf bodies of the traces, the logs and the metrics, in that order.
    #[must_use]
    pub fn encode(&self) -> [Vec<u8>; 3] {
        [self.traces.encode_to_vec(), self.logs.encode_to_vec(), self.metrics.encode_to_vec()]
    }
}

/// Identifies a span.
pub(crate) struct SpanContext {
    pub(crate) trace_id: Vec<u8>,
    pub(crate) span_id: Vec<u8>,
}

/// Builder for [`Telemetry`].
pub(crate) struct TelemetryBatch<'a> {
    scenario: &'a Scenario,
    spans: BTreeMap<Pod, Vec<Span>>,
    logs: BTreeMap<Pod, Vec<LogRecord>>,
    metrics: BTreeMap<Pod, Vec<Metric>>,
}

impl<'a> TelemetryBatch<'a> {
    pub(crate) fn new(scenario: &'a Scenario) -> Self {
        Self { scenario, spans: BTreeMap::new(), logs: BTreeMap::new(), metrics: BTreeMap::new() }
    }

    /// Converts a time since the start of the incident to Unix nanoseconds.
    pub(crate) fn unix_ns(&self, time_ms: f64) -> u64 {
        (self.scenario.incident_start_ms * 1_000_000 + (time_ms * 1e6) as i64) as u64
    }

    /// Returns the spans that were added so far, each with its pod.
    pub(crate) fn spans(&self) -> impl Iterator<Item = (Pod, &Span)> {
        self.spans.iter().flat_map(|(pod, spans)| spans.iter().map(move |span| (*pod, span)))
    }

    pub(crate) fn add_span(&mut self, pod: Pod, span: Span) {
        self.spans.entry(pod).or_default().push(span);
    }

    pub(crate) fn add_metric(&mut self, pod: Pod, metric: Metric) {
        self.metrics.entry(pod).or_default().push(metric);
    }

    /// Adds a log record in the format of the pod's service. `message` must be ASCII.
    pub(crate) fn add_log(
        &mut self,
        pod: Pod,
        time_ms: f64,
        severity: SeverityNumber,
        message: &str,
        context: Option<&SpanContext>,
    ) {
        let format = pod.service.log_format;
        let upper_level = severity.as_str_name().trim_start_matches("SEVERITY_NUMBER_");
        let level = upper_level.to_ascii_lowercase();
        let line = match (format, context) {
            (LogFormat::Otlp, _) => message.to_owned(),
            (LogFormat::Json, Some(SpanContext { trace_id, .. })) => {
                let trace_id = trace_id.iter().fold(0_u128, |id, byte| (id << 8) | u128::from(*byte));
                format!(r#"{{"level":"{level}","msg":{message:?},"trace_id":"{trace_id:032x}"}}"#)
            }
            (LogFormat::Json, None) => format!(r#"{{"level":"{level}","msg":{message:?}}}"#),
            (LogFormat::Logfmt, _) => format!("level={level} component=server msg={message:?}"),
            (LogFormat::Text, _) => format!("{upper_level:5} [com.shop.{}] {message}", pod.service.name),
        };
        let mut record = LogRecord {
            time_unix_nano: self.unix_ns(time_ms),
            body: Some(AnyValue { value: Some(any_value::Value::StringValue(line)) }),
            ..LogRecord::default()
        };
        if matches!(format, LogFormat::Otlp | LogFormat::Text) {
            record.severity_number = severity.into();
            record.severity_text = upper_level.to_owned();
        }
        if let (LogFormat::Otlp, Some(context)) = (format, context) {
            record.trace_id.clone_from(&context.trace_id);
            record.span_id.clone_from(&context.span_id);
        }
        self.logs.entry(pod).or_default().push(record);
    }

    pub(crate) fn finish(self) -> Telemetry {
        let scenario = self.scenario;
        let spans = self.spans.into_iter().map(|(pod, spans)| ResourceSpans {
            resource: Some(span_resource(scenario, pod)),
            scope_spans: vec![ScopeSpans { spans, ..ScopeSpans::default() }],
            ..ResourceSpans::default()
        });
        let logs = self.logs.into_iter().map(|(pod, log_records)| ResourceLogs {
            resource: Some(resource(scenario, pod)),
            scope_logs: vec![ScopeLogs { log_records, ..ScopeLogs::default() }],
            ..ResourceLogs::default()
        });
        let metrics = self.metrics.into_iter().map(|(pod, metrics)| ResourceMetrics {
            resource: Some(resource(scenario, pod)),
            scope_metrics: vec![ScopeMetrics { metrics, ..ScopeMetrics::default() }],
            ..ResourceMetrics::default()
        });
        Telemetry {
            traces: ExportTraceServiceRequest { resource_spans: spans.collect() },
            logs: ExportLogsServiceRequest { resource_logs: logs.collect() },
            metrics: ExportMetricsServiceRequest { resource_metrics: metrics.collect() },
        }
    }
}

fn span_resource(scenario: &Scenario, pod: Pod) -> Resource {
    let mut resource = resource(scenario, pod);
    if scenario.is_showcase {
        // The showcase writes its own span metrics. The server would count the history at its arrival time.
        resource.attributes.push(attribute("tricord.span_metrics", any_value::Value::BoolValue(false)));
    }
    resource
}

fn resource(scenario: &Scenario, pod: Pod) -> Resource {
    let attributes = resource_attributes(scenario, pod).map(|(key, value)| text_attribute(key, &value));
    Resource { attributes: attributes.into(), ..Resource::default() }
}

/// Returns the names and values of the attributes that identify a pod.
pub(crate) fn resource_attributes(scenario: &Scenario, pod: Pod) -> [(&'static str, String); 8] {
    let pod_name = scenario.pod_name(pod);
    [
        ("service.name", pod.service.name.to_owned()),
        ("service.namespace", NAMESPACE.to_owned()),
        ("service.version", scenario.version(pod)),
        ("service.instance.id", pod_name.clone()),
        ("deployment.environment.name", scenario.environment.clone()),
        ("k8s.namespace.name", NAMESPACE.to_owned()),
        ("k8s.pod.name", pod_name),
        ("k8s.node.name", pod.node().to_owned()),
    ]
}

pub(crate) fn text_attribute(key: &str, value: &str) -> KeyValue {
    attribute(key, any_value::Value::StringValue(value.to_owned()))
}

pub(crate) fn integer_attribute(key: &str, value: i64) -> KeyValue {
    attribute(key, any_value::Value::IntValue(value))
}

fn attribute(key: &str, value: any_value::Value) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }), ..KeyValue::default() }
}
