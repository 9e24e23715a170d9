//! Converts query results to Tempo's protobuf messages. The JSON responses are also rendered from these
//! messages.

use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value as Any};
use prost::Message;
use tricord_fragment::trace::{MatchedSpan, TraceSummary};
use tricord_model::duration::format_go_duration;
use tricord_series::StepGrid;
use tricord_traceql::metric::{Exemplar, TimeSeries};
use tricord_traceql::value::Value;

/// The messages and the service that prost and tonic generate from `proto/`.
#[allow(missing_docs, unreachable_pub, dead_code, clippy::all, clippy::pedantic)]
pub(super) mod pb {
    tonic::include_proto!("tempopb");
}

/// Tempo's placeholder for the root service of a trace whose root span has not arrived.
pub(super) const MISSING_ROOT_PLACEHOLDER: &str = "<root span not yet received>";

/// Converts a search result.
pub(super) fn to_trace(summary: &TraceSummary) -> pb::Trace {
    let span_sets = match summary.sets.as_slice() {
        [] => vec![to_span_set(&summary.matched, summary.matched_total, &[])],
        sets => sets.iter().map(|set| to_span_set(&set.spans, set.total, &set.attributes)).collect(),
    };
    let service_stats = summary
        .services
        .iter()
        .map(|(name, spans, errors)| {
            (name.clone(), pb::ServiceStats { span_count: *spans, error_count: *errors })
        })
        .collect();
    pb::Trace {
        trace_id: hex::encode(summary.trace_id),
        root_service_name: match summary.root_service.as_str() {
            "" => MISSING_ROOT_PLACEHOLDER.to_owned(),
            name => name.to_owned(),
        },
        root_trace_name: summary.root_name.clone(),
        start_time_unix_nano: summary.start_ns,
        duration_ms: u32::try_from(summary.duration_ns / 1_000_000).unwrap_or(u32::MAX),
        span_sets,
        service_stats,
    }
}

fn to_span_set(spans: &[MatchedSpan], matched: u32, attributes: &[Vec<u8>]) -> pb::SpanSet {
    pb::SpanSet {
        spans: spans.iter().map(to_span).collect(),
        matched,
        attributes: decode_attributes(attributes),
    }
}

fn to_span(span: &MatchedSpan) -> pb::Span {
    pb::Span {
        span_id: hex::encode(span.span_id),
        name: span.name.clone(),
        start_time_unix_nano: span.start_ns,
        duration_nanos: span.duration_ns,
        attributes: decode_attributes(&span.attributes),
    }
}

fn decode_attributes(encoded: &[Vec<u8>]) -> Vec<KeyValue> {
    encoded.iter().filter_map(|bytes| KeyValue::decode(bytes.as_slice()).ok()).collect()
}

fn to_any_value(value: &Value<'_>) -> Any {
    match value {
        Value::Bool(value) => Any::BoolValue(*value),
        Value::Int(number) => Any::IntValue(*number),
        Value::Float(number) => Any::DoubleValue(*number),
        Value::Text(text) => Any::StringValue(text.clone().into_owned()),
        Value::Duration(nanos) => Any::StringValue(format_go_duration(*nanos)),
        Value::Status(status) => Any::StringValue(status.as_str().to_owned()),
        Value::Kind(kind) => Any::StringValue(kind.as_str().to_owned()),
        Value::Nil => Any::StringValue("nil".to_owned()),
    }
}

pub(super) fn to_labels(labels: &[(String, Value<'static>)]) -> Vec<KeyValue> {
    let label = |(name, value): &(String, Value<'static>)| {
        let value = match value {
            // TraceQL evaluates trace IDs without leading zeros. Pad them, because logs contain all 32
            // digits.
            Value::Text(id) if name == "trace:id" => Any::StringValue(format!("{id:0>32}")),
            value => to_any_value(value),
        };
        KeyValue { key: name.clone(), value: Some(AnyValue { value: Some(value) }), ..KeyValue::default() }
    };
    labels.iter().map(label).collect()
}

/// Converts a series of a range query. Steps whose value is NaN are omitted.
pub(super) fn to_series(grid: &StepGrid, series: &TimeSeries) -> pb::Series {
    let points = series.points.iter().enumerate().filter(|(_, value)| !value.is_nan());
    pb::Series {
        labels: to_labels(&series.labels),
        samples: points
            .map(|(step, value)| pb::Sample { value: *value, timestamp_ms: step_timestamp_ms(grid, step) })
            .collect(),
        exemplars: series.exemplars.iter().map(to_exemplar).collect(),
    }
}

/// Returns the timestamp of the samples at `step`.
pub(super) fn step_timestamp_ms(grid: &StepGrid, step: usize) -> i64 {
    grid.time(step) / 1_000_000
}

/// Converts an exemplar of a range query.
pub(super) fn to_exemplar(exemplar: &Exemplar) -> pb::Exemplar {
    pb::Exemplar {
        labels: to_labels(&exemplar.labels),
        value: exemplar.value.unwrap_or(f64::NAN),
        timestamp_ms: exemplar.time_ns / 1_000_000,
    }
}

/// Converts a series of an instant query.
pub(super) fn to_instant_series(series: &TimeSeries) -> pb::InstantSeries {
    let value = series.points.first().copied().unwrap_or(f64::NAN);
    pb::InstantSeries { labels: to_labels(&series.labels), value }
}
