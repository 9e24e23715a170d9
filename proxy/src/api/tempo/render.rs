//! Renders Tempo's protobuf messages as JSON. Do not add fields, because clients reject unknown ones.

use opentelemetry_proto::tonic::common::v1::KeyValue;
use serde_json::{Map, Value, json};
use tricord_fragment::trace::TraceSummary;

use super::messages::{self, pb};
use crate::response_body::{BodyWriter, array_writer, bytes_writer, chain};

/// Returns a writer that renders search results one trace at a time.
pub(super) fn search_response(traces: Vec<TraceSummary>) -> BodyWriter {
    let write = |out: &mut Vec<u8>, summary: TraceSummary| {
        // Writing a value to memory cannot fail.
        let _ = serde_json::to_writer(out, &trace_json(&messages::to_trace(&summary)));
    };
    let end = b",\"metrics\":{}}".to_vec();
    chain(bytes_writer(b"{\"traces\":".to_vec()), chain(array_writer(traces, write), bytes_writer(end)))
}

fn trace_json(trace: &pb::Trace) -> Value {
    let sets: Vec<Value> = trace.span_sets.iter().map(span_set_json).collect();
    let stats = trace.service_stats.iter().map(|(name, stats)| {
        (name.clone(), json!({ "spanCount": stats.span_count, "errorCount": stats.error_count }))
    });
    let mut object = json!({
        "traceID": trace.trace_id,
        "rootServiceName": trace.root_service_name,
        "rootTraceName": trace.root_trace_name,
        "startTimeUnixNano": trace.start_time_unix_nano.to_string(),
        "durationMs": trace.duration_ms,
        "serviceStats": stats.collect::<Map<_, _>>(),
    });
    // If `spanSet` is present, Grafana shows only that set.
    if let [set] = sets.as_slice() {
        object["spanSet"] = set.clone();
    }
    object["spanSets"] = sets.into();
    object
}

fn span_set_json(span_set: &pb::SpanSet) -> Value {
    let spans: Vec<Value> = span_set.spans.iter().map(span_json).collect();
    let mut set = json!({ "spans": spans, "matched": span_set.matched });
    if !span_set.attributes.is_empty() {
        set["attributes"] = attributes_json(&span_set.attributes);
    }
    set
}

fn span_json(span: &pb::Span) -> Value {
    json!({
        "spanID": span.span_id,
        "name": span.name,
        "startTimeUnixNano": span.start_time_unix_nano.to_string(),
        "durationNanos": span.duration_nanos.to_string(),
        "attributes": attributes_json(&span.attributes),
    })
}

fn attributes_json(pairs: &[KeyValue]) -> Value {
    pairs.iter().map(|pair| normalize_integers(json!(pair))).collect()
}

/// Converts floats without a fraction to integers, so that they are printed as in Go.
fn normalize_integers(value: Value) -> Value {
    match value {
        Value::Number(number) if number.is_f64() => {
            let integer = number.as_f64().filter(|number| number.fract() == 0.0 && number.abs() < 9e18);
            integer.map_or(Value::Number(number), |number| json!(number as i64))
        }
        Value::Object(map) => map.into_iter().map(|(key, value)| (key, normalize_integers(value))).collect(),
        Value::Array(list) => list.into_iter().map(normalize_integers).collect(),
        value => value,
    }
}

/// Renders a series of a range query.
pub(super) fn series_json(series: &pb::Series) -> Value {
    let samples = series
        .samples
        .iter()
        .map(|sample| json!({ "timestampMs": sample.timestamp_ms.to_string(), "value": sample.value }));
    let mut object =
        json!({ "labels": attributes_json(&series.labels), "samples": samples.collect::<Vec<Value>>() });
    if !series.exemplars.is_empty() {
        let exemplar = |exemplar: &pb::Exemplar| {
            json!({
                "labels": attributes_json(&exemplar.labels), "value": exemplar.value,
                "timestampMs": exemplar.timestamp_ms.to_string(),
            })
        };
        object["exemplars"] = series.exemplars.iter().map(exemplar).collect();
    }
    object
}

/// Renders a series of an instant query.
pub(super) fn instant_series_json(series: &pb::InstantSeries) -> Value {
    json!({ "labels": attributes_json(&series.labels), "value": series.value })
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::common::v1::{AnyValue, any_value::Value as Any};
    use prost::Message;
    use tricord_fragment::trace::MatchedSpan;

    use super::*;

    #[test]
    fn search_results_have_exactly_tempos_fields() {
        let value = Some(AnyValue { value: Some(Any::IntValue(500)) });
        let attribute = KeyValue { key: "http.status_code".into(), value, ..KeyValue::default() };
        let matched = MatchedSpan {
            span_id: [1; 8],
            name: "GET /".into(),
            start_ns: 1_700_000_000_000_000_005,
            duration_ns: 2_000_000,
            attributes: vec![attribute.encode_to_vec()],
        };
        let summary = TraceSummary {
            trace_id: [0xab; 16],
            root_service: "shop".into(),
            root_name: "checkout".into(),
            start_ns: 1_700_000_000_000_000_000,
            duration_ns: 3_999_999,
            spans: 2,
            errors: 1,
            orphans: 0,
            matched: vec![matched],
            matched_total: 4,
            services: vec![("shop".into(), 2, 1)],
            sets: vec![],
        };
        let set = json!({
            "spans": [{
                "spanID": "0101010101010101", "name": "GET /", "startTimeUnixNano": "1700000000000000005",
                "durationNanos": "2000000",
                "attributes": [{ "key": "http.status_code", "value": { "intValue": "500" } }],
            }],
            "matched": 4,
        });
        let render = |summary: TraceSummary| -> Value {
            let (mut writer, mut out) = (search_response(vec![summary]), Vec::new());
            while writer(&mut out).unwrap() {}
            serde_json::from_slice(&out).unwrap()
        };
        assert_eq!(
            render(summary),
            json!({
                "traces": [{
                    "traceID": "abababababababababababababababab", "rootServiceName": "shop",
                    "rootTraceName": "checkout", "startTimeUnixNano": "1700000000000000000", "durationMs": 3,
                    "spanSet": set, "spanSets": [set],
                    "serviceStats": { "shop": { "spanCount": 2, "errorCount": 1 } },
                }],
                "metrics": {},
            })
        );
        assert_eq!(
            render(TraceSummary::default())["traces"][0]["rootServiceName"],
            messages::MISSING_ROOT_PLACEHOLDER
        );
    }
}
