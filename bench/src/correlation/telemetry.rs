//! Seeded telemetry of 100 services. A request passes through one of ten chains of ten services, each of which
//! emits a span and four log lines.

use std::collections::BTreeMap;

use anyhow::Result;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, any_value::Value};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs, SeverityNumber};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status, status::StatusCode};
use prost::Message;
use tricord_testkit::{RemoteSeries, remote_write_body};

use super::LoadSize;
use crate::fleet::mix_bits;
use crate::generate::spans::string_attribute;
use crate::random::SeededRng;

const CHAINS: usize = 10;
const CHAIN_LENGTH: usize = 10;
const PODS_PER_SERVICE: usize = 3;
pub(super) const PODS: usize = CHAINS * CHAIN_LENGTH * PODS_PER_SERVICE;
const NODES: usize = 29;
const REQUESTS_PER_BATCH: usize = 400;
const LINES_PER_SPAN: u64 = 4;
const LINE_BYTES: usize = 250;
/// One in this many spans fails.
const ERROR_ONE_IN: usize = 200;
const TIME_RANGE_MS: i64 = 3_600_000;
/// The series have a sample per minute, for this many minutes around the sample request.
const SAMPLE_MINUTES: i64 = 3;

/// Generates any part of the load independently.
#[derive(Clone, Copy, Debug)]
pub(super) struct FleetTelemetry {
    size: LoadSize,
    end_ms: i64,
}

/// The identifiers of one span of a request.
pub(super) struct RequestIds {
    pub(super) time_s: u64,
    pub(super) service: String,
    pub(super) pod: String,
    pub(super) trace_id: String,
    pub(super) span_id: String,
    pub(super) order_id: String,
}

fn service_name(pod: usize) -> String {
    format!("service-{}", pod / PODS_PER_SERVICE)
}

fn pod_name(pod: usize) -> String {
    format!("{}-{}", service_name(pod), pod % PODS_PER_SERVICE)
}

fn resource_attributes(pod: usize) -> [(&'static str, String); 7] {
    [
        ("service.name", service_name(pod)),
        ("service.instance.id", pod_name(pod)),
        ("service.version", "1.0.0".to_owned()),
        ("deployment.environment.name", "production".to_owned()),
        ("k8s.namespace.name", "shop".to_owned()),
        ("k8s.pod.name", pod_name(pod)),
        ("k8s.node.name", format!("node-{}", pod % NODES)),
    ]
}

fn resource(pod: usize) -> Resource {
    let attributes =
        resource_attributes(pod).into_iter().map(|(key, value)| string_attribute(key, value)).collect();
    Resource { attributes, ..Resource::default() }
}

fn order_id(request: usize) -> String {
    format!("ord-{:016x}", mix_bits(request as u64))
}

fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect::<Vec<_>>().concat()
}

impl FleetTelemetry {
    pub(super) fn new(size: LoadSize, end_ms: i64) -> Self {
        Self { size, end_ms }
    }

    pub(super) fn batches(self) -> usize {
        self.size.spans.div_ceil(CHAIN_LENGTH * REQUESTS_PER_BATCH)
    }

    /// Returns a span in the middle of a chain, a few minutes before the end of the load.
    pub(super) fn sample_request(self) -> RequestIds {
        let request = self.batches() * REQUESTS_PER_BATCH * 19 / 20;
        let (pod, span) = self.build_spans(request).swap_remove(CHAIN_LENGTH / 2);
        RequestIds {
            time_s: span.start_time_unix_nano / 1_000_000_000,
            service: service_name(pod),
            pod: pod_name(pod),
            trace_id: to_hex(&span.trace_id),
            span_id: to_hex(&span.span_id),
            order_id: order_id(request),
        }
    }

    /// Returns the spans of a request with their pods, root first.
    fn build_spans(self, request: usize) -> Vec<(usize, Span)> {
        let mut random = SeededRng::new(mix_bits(request as u64));
        let interval_ns =
            TIME_RANGE_MS.unsigned_abs() * 1_000_000 / (self.batches() * REQUESTS_PER_BATCH) as u64;
        let start_ns =
            (self.end_ms - TIME_RANGE_MS).unsigned_abs() * 1_000_000 + request as u64 * interval_ns;
        let trace_id = [random.next_u64().to_be_bytes(), random.next_u64().to_be_bytes()].concat();
        let (first_service, hop_ns) =
            (random.below(CHAINS) * CHAIN_LENGTH, 1_000_000_u64 << random.below(64).trailing_ones());
        let (mut spans, mut parent_span_id) = (Vec::new(), Vec::new());
        for depth in 0..CHAIN_LENGTH {
            let span_id = random.next_u64().to_be_bytes().to_vec();
            let is_error = random.one_in(ERROR_ONE_IN);
            let route = random.choose(&["/orders", "/items", "/users", "/prices"]);
            let span = Span {
                trace_id: trace_id.clone(),
                parent_span_id: std::mem::replace(&mut parent_span_id, span_id.clone()),
                span_id,
                name: format!("GET {route}"),
                kind: SpanKind::Server.into(),
                start_time_unix_nano: start_ns + depth as u64 * hop_ns,
                end_time_unix_nano: start_ns + (2 * CHAIN_LENGTH - depth) as u64 * hop_ns,
                attributes: vec![
                    string_attribute("http.route", route),
                    string_attribute("order.id", order_id(request)),
                ],
                status: is_error
                    .then(|| Status { code: StatusCode::Error.into(), message: "timeout".to_owned() }),
                ..Span::default()
            };
            spans.push(((first_service + depth) * PODS_PER_SERVICE + random.below(PODS_PER_SERVICE), span));
        }
        spans
    }

    /// Returns the OTLP requests with the spans and the logs of a batch.
    pub(super) fn encode_batch(self, batch: usize) -> (Vec<u8>, Vec<u8>) {
        let mut pods: BTreeMap<usize, (Vec<Span>, Vec<LogRecord>)> = BTreeMap::new();
        for request in batch * REQUESTS_PER_BATCH..(batch + 1) * REQUESTS_PER_BATCH {
            for (pod, span) in self.build_spans(request) {
                let (spans, records) = pods.entry(pod).or_default();
                records.extend((0..LINES_PER_SPAN).map(|step| build_record(&span, request, step)));
                spans.push(span);
            }
        }
        let (mut traces, mut logs) =
            (ExportTraceServiceRequest::default(), ExportLogsServiceRequest::default());
        for (pod, (spans, log_records)) in pods {
            traces.resource_spans.push(ResourceSpans {
                resource: Some(resource(pod)),
                scope_spans: vec![ScopeSpans { spans, ..ScopeSpans::default() }],
                ..ResourceSpans::default()
            });
            logs.resource_logs.push(ResourceLogs {
                resource: Some(resource(pod)),
                scope_logs: vec![ScopeLogs { log_records, ..ScopeLogs::default() }],
                ..ResourceLogs::default()
            });
        }
        (traces.encode_to_vec(), logs.encode_to_vec())
    }

    /// Returns the remote write request with the series of a pod.
    pub(super) fn encode_series(self, pod: usize) -> Result<Vec<u8>> {
        let (job, instance) = (service_name(pod), pod_name(pod));
        let target = [("job", job.as_str()), ("instance", instance.as_str())];
        let attributes = resource_attributes(pod).map(|(name, value)| (name.replace('.', "_"), value));
        let attributes = attributes.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let mut series =
            vec![RemoteSeries::new("target_info", &attributes.chain(target).collect::<Vec<_>>())];
        for index in 1..self.size.series.div_ceil(PODS) {
            let (name, route) = (format!("metric_{}_total", index % 100), format!("/route/{}", index / 100));
            series.push(RemoteSeries::new(&name, &[target[0], target[1], ("route", route.as_str())]));
        }
        let center_ms = self.sample_request().time_s as i64 * 1_000;
        let samples: Vec<(i64, f64)> =
            (-SAMPLE_MINUTES..SAMPLE_MINUTES).map(|minute| (center_ms + minute * 60_000, 1.0)).collect();
        series.iter_mut().for_each(|series| series.samples.clone_from(&samples));
        remote_write_body(&series)
    }
}

fn build_record(span: &Span, request: usize, step: u64) -> LogRecord {
    let is_error = span.status.is_some() && step + 1 == LINES_PER_SPAN;
    let (severity, level) =
        if is_error { (SeverityNumber::Error, "ERROR") } else { (SeverityNumber::Info, "INFO") };
    let noise = mix_bits(span.start_time_unix_nano + step);
    let mut line = format!(
        "level={level} step={step} order_id={} operation=\"{}\" rows={} elapsed_us={} client=10.0.{}.{} msg=",
        order_id(request),
        span.name,
        noise % 100,
        (noise >> 8) % 50_000,
        (noise >> 32) % 256,
        (noise >> 40) % 256,
    );
    let padding = LINE_BYTES.saturating_sub(line.len());
    line.extend("processed_the_request_and_".chars().cycle().take(padding));
    LogRecord {
        time_unix_nano: span.start_time_unix_nano + step * 1_000,
        severity_number: severity.into(),
        severity_text: level.to_owned(),
        body: Some(AnyValue { value: Some(Value::StringValue(line)) }),
        trace_id: span.trace_id.clone(),
        span_id: span.span_id.clone(),
        ..LogRecord::default()
    }
}
