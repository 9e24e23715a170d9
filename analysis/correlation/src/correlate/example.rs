//! Example metrics, log lines and spans.

use tricord_api::types::correlate::{ExampleRecord, RelatedExample};
use tricord_engine::catalog::{ResourceIdentity, resolve_labels};
use tricord_fragment::log::{LineLabels, LogLine};
use tricord_model::logs::DETECTED_LEVEL;
use tricord_model::text::truncate_chars;
use tricord_model::{Labels, Signal, SpanRecord, protobuf};
use tricord_trace_analysis::source_links::CodeLocations;

use super::trace_reference::find_trace_reference;
use crate::log_fields::LogFields;
use crate::period::NANOS_PER_MS;
use crate::resource::resource_labels;

/// Log lines and status messages are truncated to this many characters.
const MAX_TEXT_CHARS: usize = 2_000;

/// Protobuf field numbers in OTLP messages.
const SPAN_NAME: u32 = 5;
const SPAN_STATUS: u32 = 15;
const STATUS_MESSAGE: u32 = 2;
const STATUS_CODE: u32 = 3;
const STATUS_CODE_ERROR: u64 = 2;

/// An example, with the data from which its source links are built.
#[derive(Debug)]
pub(super) struct Example {
    pub(super) reported: RelatedExample,
    /// The identity that the record itself specifies.
    pub(super) resource: ResourceIdentity,
    pub(super) locations: CodeLocations,
}

impl Example {
    fn new(record: ExampleRecord, resource: ResourceIdentity, locations: CodeLocations) -> Self {
        Self { reported: RelatedExample { record, source_links: Vec::new() }, resource, locations }
    }

    pub(super) fn from_metric(name: &str) -> Self {
        let record = ExampleRecord::Metric { name: name.to_owned() };
        Self::new(record, ResourceIdentity::default(), CodeLocations::default())
    }

    pub(super) fn from_line(labels: &LineLabels, line: &LogLine) -> Self {
        let labels = flatten_labels(labels);
        let (fields, resource) =
            (LogFields::new(labels.iter(), &line.text), resolve_labels(Signal::Logs, &labels));
        let record = ExampleRecord::Line {
            time: (line.time_ns / NANOS_PER_MS) as f64 / 1e3,
            service: resource.service.clone(),
            level: labels.get(DETECTED_LEVEL).unwrap_or_default().to_owned(),
            trace_id: find_trace_reference(&fields, &line.text)
                .map(|reference| reference.trace_id.to_string()),
            line: truncate_chars(&line.text, MAX_TEXT_CHARS).to_owned(),
        };
        Self::new(record, resource, fields.code_locations(&line.text))
    }

    pub(super) fn from_span(span: &SpanRecord) -> Self {
        let resource = resolve_labels(Signal::Traces, &resource_labels(span));
        let message = protobuf::text(protobuf::bytes(&span.span, SPAN_STATUS), STATUS_MESSAGE);
        let record = ExampleRecord::Span {
            time: span.start_ms() as f64 / 1e3,
            service: resource.service.clone(),
            name: truncate_chars(protobuf::text(&span.span, SPAN_NAME), MAX_TEXT_CHARS).to_owned(),
            trace_id: span.trace_id.to_string(),
            span_id: hex::encode(span.span_id),
            duration_ms: span.end_ns.saturating_sub(span.start_ns) as f64 / 1e6,
            error: is_failed(span).then(|| truncate_chars(message, MAX_TEXT_CHARS).to_owned()),
        };
        let locations =
            if is_failed(span) { CodeLocations::from_span(&span.span) } else { CodeLocations::default() };
        Self::new(record, resource, locations)
    }
}

pub(super) fn is_failed(span: &SpanRecord) -> bool {
    protobuf::number(protobuf::bytes(&span.span, SPAN_STATUS), STATUS_CODE) == STATUS_CODE_ERROR
}

/// Combines the metadata and the stream labels of a log record. Stream labels take precedence.
pub(super) fn flatten_labels(labels: &LineLabels) -> Labels {
    let pairs = labels.metadata.iter().chain(&labels.stream);
    Labels::from_pairs(pairs.map(|(name, value)| (name.as_str(), value.as_str())))
}
