//! `POST /api/transform`: converts an OTLP JSON file that a user opens in the Jaeger UI to the UI's format.

use std::collections::BTreeMap;

use axum::body::{Body, to_bytes};
use opentelemetry_proto::tonic::trace::v1::TracesData;
use prost::Message;
use tricord_engine::Error;
use tricord_model::{SpanRecord, TraceId};

use super::convert::JaegerTrace;
use super::envelope::{JaegerError, traces_response};
use crate::api::response::ApiResponse;

const MAX_BODY_BYTES: usize = 32 << 20;

/// Converts the OTLP JSON in `body` to Jaeger traces. Nothing is stored.
pub(super) async fn transform(body: Body) -> Result<ApiResponse, JaegerError> {
    let invalid_body = |reason: &dyn std::fmt::Display| {
        Error::BadData(format!("cannot parse the spans as OTLP JSON: {reason}"))
    };
    let body = to_bytes(body, MAX_BODY_BYTES).await.map_err(|error| invalid_body(&error))?;
    let data = tricord_runtime::blocking(move || serde_json::from_slice(&body).map(group_by_trace));
    let traces = data.await.map_err(|error| invalid_body(&error))??;
    Ok(traces_response(traces, 0, vec![]))
}

fn group_by_trace(data: TracesData) -> Result<Vec<JaegerTrace>, Error> {
    let mut by_trace: BTreeMap<TraceId, Vec<SpanRecord>> = BTreeMap::new();
    for group in data.resource_spans {
        let resource = group.resource.unwrap_or_default().encode_to_vec();
        let resource = bytes::Bytes::from(resource);
        for scope_spans in group.scope_spans {
            let scope = bytes::Bytes::from(scope_spans.scope.unwrap_or_default().encode_to_vec());
            for span in scope_spans.spans {
                let trace_id = TraceId(span.trace_id.as_slice().try_into().unwrap_or_default());
                by_trace.entry(trace_id).or_default().push(SpanRecord {
                    trace_id,
                    span_id: span.span_id.as_slice().try_into().unwrap_or_default(),
                    start_ns: span.start_time_unix_nano,
                    end_ns: span.end_time_unix_nano,
                    resource: resource.clone(),
                    scope: scope.clone(),
                    span: span.encode_to_vec().into(),
                    ..SpanRecord::default()
                });
            }
        }
    }
    let sorted = by_trace.into_iter().map(|(id, mut spans)| {
        spans.sort_by_key(|span| span.start_ns);
        JaegerTrace::new(id, &spans)
    });
    sorted.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn groups_uploaded_spans_by_trace() {
        let span = |trace: &str, id: &str| {
            json!({
                "traceId": trace.repeat(16), "spanId": id.repeat(8), "name": id, "kind": 2,
                "startTimeUnixNano": "1700000000000000000", "endTimeUnixNano": "1700000000000005000",
            })
        };
        let resource =
            json!({ "attributes": [{ "key": "service.name", "value": { "stringValue": "shop" } }] });
        let scope = json!({ "name": "lib", "spans": [] });
        let spans = json!([span("0a", "01"), span("0b", "02"), span("0a", "03")]);
        let data = json!({
            "resourceSpans": [{ "resource": resource, "scopeSpans": [{ "scope": scope, "spans": spans }] }],
        });
        let render = |trace: JaegerTrace| -> Value {
            let (mut writer, mut out) = (trace.into_writer(), Vec::new());
            while writer(&mut out).unwrap() {}
            serde_json::from_slice(&out).unwrap()
        };
        let traces = group_by_trace(serde_json::from_value(data).unwrap()).unwrap();
        let traces: Vec<Value> = traces.into_iter().map(render).collect();
        let span_counts: Vec<_> = traces
            .iter()
            .map(|trace| (&trace["traceID"], trace["spans"].as_array().unwrap().len()))
            .collect();
        assert_eq!(span_counts, [(&json!("0a".repeat(16)), 2), (&json!("0b".repeat(16)), 1)]);
        assert_eq!(traces[1]["processes"]["p1"]["serviceName"], "shop");
        assert_eq!(traces[1]["spans"][0]["duration"], 5);
    }
}
