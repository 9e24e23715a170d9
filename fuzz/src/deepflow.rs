//! Target for DeepFlow's captures: their normalization on ingest, and the linking of a completed trace.

use bytes::Bytes;
use serde_json::{Value, json};
use tricord_ingester::decode::DecodeBudget;
use tricord_ingester::decode::otlp::{OtlpSignal, decode_traces, to_protobuf};
use tricord_model::protobuf::{self, ProtoFields};
use tricord_trace_analysis::completion::link_captures;

use crate::target::FuzzTarget;

pub(crate) const TARGETS: &[FuzzTarget] = &[FuzzTarget::new("deepflow", seeds, fuzz_captures)];

fn fuzz_captures(input: &[u8]) {
    let Ok(decoded) = decode_traces(&Bytes::copy_from_slice(input), &mut DecodeBudget::new(16 << 20)) else {
        return;
    };
    let count = decoded.batch.spans.len();
    let linked = link_captures(decoded.batch.spans);
    assert_eq!(linked.len(), count);
    for record in linked {
        assert_eq!(protobuf::bytes(&record.span, 1), record.trace_id.0);
        for message in [&record.resource, &record.span] {
            let mut fields = ProtoFields(message);
            while fields.try_next().expect("a rewritten message is malformed").is_some() {}
        }
    }
}

/// Returns a request through a gateway for each format of native IDs.
fn seeds() -> Vec<Vec<u8>> {
    let hex = "00112233445566778899aabbccddeeff";
    let formats = [("", ""), (hex, "1"), (hex, "segment.1.2-3"), ("web^1798000000000^1", "-7")];
    let points =
        ["Application", "Client NIC", "Server Process", "Client Process", "Server NIC", "Application"];
    let text = |key: &str, value: &str| json!({ "key": key, "value": { "stringValue": value } });
    let number = |key: &str, value: u64| json!({ "key": key, "value": { "intValue": value.to_string() } });
    let request = |(trace_id, span_id): (&str, &str)| {
        let resource_spans = |(point, row): (&str, u64)| {
            let resource = [
                text("df.capture_info.signal_source", if point == "Application" { "OTel" } else { "eBPF" }),
                text("df.capture_info.observation_point", point),
                number("df.transport.req_tcp_seq", row / 2),
            ];
            let span = json!({
                "traceId": hex, "spanId": format!("{row:016x}"), "parentSpanId": "0000000000000001", "kind": 2,
                "startTimeUnixNano": row.to_string(), "endTimeUnixNano": (100 - row).to_string(),
                "attributes": [
                    text("df.span.native.trace_id", trace_id), text("df.span.native.span_id", span_id),
                    text("df.span.x_request_id_0", "r"), number("df.span.syscall_trace_id_request", row.div_ceil(2)),
                ],
            });
            json!({ "resource": { "attributes": resource }, "scopeSpans": [{ "spans": [span] }] })
        };
        let resources: Value = points.into_iter().zip(1u64..).map(resource_spans).collect();
        to_protobuf(OtlpSignal::Traces, json!({ "resourceSpans": resources }).to_string().as_bytes()).unwrap()
    };
    formats.map(request).into()
}
