//! Renders Tempo's protobuf messages as JSON. Do not add fields, because clients reject unknown ones.

use opentelemetry_proto::tonic::common::v1::KeyValue;
use serde::Serialize;
use serde_json::{Map, Value, json};
use tricord_fragment::trace::TraceSummary;
use tricord_series::StepGrid;
use tricord_traceql::metric::TimeSeries;

use super::messages::{self, pb};
use crate::response_body::{BodyWriter, array_writer, bytes_writer, chain};

/// Returns a writer that renders search results one trace at a time. The format has no warnings, so a partial
/// result has an unfinished job.
pub(super) fn search_response(traces: Vec<TraceSummary>, is_partial: bool) -> BodyWriter {
    let write = |out: &mut Vec<u8>, summary: TraceSummary| {
        write_json(out, &trace_json(&messages::to_trace(&summary)));
    };
    let metrics = if is_partial { r#"{"completedJobs":1,"totalJobs":2}"# } else { "{}" };
    let end = format!(",\"metrics\":{metrics}}}").into_bytes();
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

/// Returns a writer for the array of a range query's series.
pub(super) fn range_series(grid: StepGrid, series: Vec<TimeSeries>) -> BodyWriter {
    // All series have the same timestamps, and most have a sample at every step.
    let sample_prefix =
        |step| format!(",{{\"timestampMs\":\"{}\",\"value\":", messages::step_timestamp_ms(&grid, step));
    let prefixes: Vec<String> = (0..grid.points).map(sample_prefix).collect();
    array_writer(series, move |out, series: TimeSeries| write_range_series(out, &prefixes, &series))
}

/// Renders one series. `prefixes` has the text that precedes each step's value, starting with a comma.
fn write_range_series(out: &mut Vec<u8>, prefixes: &[String], series: &TimeSeries) {
    out.push(b'{');
    if !series.exemplars.is_empty() {
        let exemplar = |exemplar: pb::Exemplar| {
            json!({
                "labels": attributes_json(&exemplar.labels), "value": exemplar.value,
                "timestampMs": exemplar.timestamp_ms.to_string(),
            })
        };
        let exemplars: Value = series.exemplars.iter().map(messages::to_exemplar).map(exemplar).collect();
        out.extend_from_slice(b"\"exemplars\":");
        write_json(out, &exemplars);
        out.push(b',');
    }
    out.extend_from_slice(b"\"labels\":");
    write_json(out, &attributes_json(&messages::to_labels(&series.labels)));
    out.extend_from_slice(b",\"samples\":[");
    let samples = prefixes.iter().zip(&series.points).filter(|(_, value)| !value.is_nan());
    for (index, (prefix, value)) in samples.enumerate() {
        out.extend_from_slice(&prefix.as_bytes()[usize::from(index == 0)..]);
        if value.to_bits() == 0 {
            out.extend_from_slice(b"0.0}");
        } else {
            write_json(out, value);
            out.push(b'}');
        }
    }
    out.extend_from_slice(b"]}");
}

/// Returns a writer for the array of an instant query's series.
pub(super) fn instant_series(series: Vec<TimeSeries>) -> BodyWriter {
    array_writer(series, |out, series: TimeSeries| {
        let series = messages::to_instant_series(&series);
        write_json(out, &json!({ "labels": attributes_json(&series.labels), "value": series.value }));
    })
}

fn write_json(out: &mut Vec<u8>, value: &impl Serialize) {
    // Writing a value to memory cannot fail.
    let _ = serde_json::to_writer(out, value);
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::common::v1::{AnyValue, any_value::Value as Any};
    use prost::Message;
    use tricord_fragment::trace::MatchedSpan;

    use super::*;

    #[test]
    fn range_series_omit_missing_points() {
        let series = |points: &[f64]| TimeSeries {
            labels: vec![("p".to_owned(), tricord_traceql::value::Value::Float(0.5))],
            points: points.to_vec(),
            exemplars: Vec::new(),
        };
        let grid = StepGrid::with_points(1_000_000_000, 500_000_000, 4);
        let all = vec![series(&[f64::NAN, 0.0, 2.5, f64::INFINITY]), series(&[f64::NAN; 4])];
        let (mut writer, mut out) = (range_series(grid, all), Vec::new());
        while writer(&mut out).unwrap() {}
        let labels = json!([{ "key": "p", "value": { "doubleValue": 0.5 } }]);
        let samples = json!([
            { "timestampMs": "1500", "value": 0.0 },
            { "timestampMs": "2000", "value": 2.5 },
            { "timestampMs": "2500", "value": null },
        ]);
        let expected = json!([{ "labels": labels, "samples": samples }, { "labels": labels, "samples": [] }]);
        assert_eq!(serde_json::from_slice::<Value>(&out).unwrap(), expected);
    }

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
            let (mut writer, mut out) = (search_response(vec![summary], false), Vec::new());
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
