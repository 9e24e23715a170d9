//! Generates OTLP requests in the layout of DeepFlow's exporter.

use anyhow::Result;
use serde_json::{Value, json};
use tricord_testkit::{TestClient, now_ns};

pub(super) const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
pub(super) const SERVER: u8 = 2;
pub(super) const CLIENT: u8 = 3;
const POINTS: [&str; 4] = ["Client Process", "Client NIC", "Server NIC", "Server Process"];

/// One request on one connection. The capture at `POINTS[n]` has the row ID `first_row + n`.
#[derive(Clone, Copy, Default)]
pub(super) struct TestCall {
    pub(super) first_row: u64,
    /// The client and the server. A side without a name has no captures.
    pub(super) services: [&'static str; 2],
    pub(super) times_ms: [u64; 2],
    pub(super) tcp_sequence: u64,
    /// The trace ID and span ID in the trace header.
    pub(super) header: Option<(&'static str, u64)>,
    /// The IDs of the request and the response, in the client process and in the server process.
    pub(super) syscall_ids: [[u64; 2]; 2],
    /// The `X-Request-ID` of the request and of the response.
    pub(super) request_ids: [&'static str; 2],
}

pub(super) struct TestExporter {
    /// The time from which all other times count.
    pub(super) origin_ns: u64,
    resources: Vec<Value>,
}

/// Returns the trace ID that DeepFlow generates for a capture without a trace header.
pub(super) fn generated_trace_id(row: u64) -> String {
    format!("{row:016x}0000000000000000")
}

/// Converts an object to attributes. Like DeepFlow, it omits empty values and zeros.
fn to_attributes(object: &Value) -> Value {
    let convert = |(key, value): (&String, &Value)| {
        let value = match value {
            Value::String(text) if !text.is_empty() => json!({ "stringValue": text }),
            Value::Number(number) if number.as_u64() != Some(0) => json!({ "intValue": number.to_string() }),
            _ => return None,
        };
        Some(json!({ "key": key, "value": value }))
    };
    object.as_object().into_iter().flatten().filter_map(convert).collect()
}

impl TestExporter {
    pub(super) fn new() -> Self {
        Self { origin_ns: now_ns() - 10_000_000_000, resources: Vec::new() }
    }

    fn push(&mut self, resource: &Value, mut span: Value, times_ms: [u64; 2]) {
        for (key, time_ms) in ["startTimeUnixNano", "endTimeUnixNano"].into_iter().zip(times_ms) {
            span[key] = json!((self.origin_ns + time_ms * 1_000_000).to_string());
        }
        let resource = json!({ "attributes": to_attributes(resource) });
        self.resources.push(json!({ "resource": resource, "scopeSpans": [{ "spans": [span] }] }));
    }

    /// Adds an application span that DeepFlow forwards. Its parent is the span with the previous ID.
    pub(super) fn add_span(&mut self, id: u64, service: &str, kind: u8, times_ms: [u64; 2]) {
        let parent_id = if id == 1 { String::new() } else { format!("{:016x}", id - 1) };
        let span = json!({
            "traceId": TRACE_ID, "spanId": format!("{id:016x}"), "parentSpanId": parent_id,
            "name": if kind == SERVER { "server span" } else { "client span" }, "kind": kind,
        });
        self.push(
            &json!({ "service.name": service, "df.capture_info.signal_source": "OTel" }),
            span,
            times_ms,
        );
    }

    /// Adds the captures of a call. Each hop takes one millisecond.
    pub(super) fn add_call(&mut self, call: TestCall) {
        for (point, hop) in POINTS.into_iter().zip(0u64..) {
            let (row, side, is_process) =
                (call.first_row + hop, usize::from(hop >= 2), point.ends_with("Process"));
            let resource = json!({
                "service.name": call.services[side], "telemetry.sdk.name": "deepflow", "df.flow_info.id": row,
                "df.capture_info.signal_source": if is_process { "eBPF" } else { "Packet" },
                "df.capture_info.observation_point": point, "df.capture_info.agent": call.services[side],
                "df.transport.req_tcp_seq": call.tcp_sequence, "df.transport.resp_tcp_seq": call.tcp_sequence + 7,
            });
            let syscall_ids = if is_process { call.syscall_ids[side] } else { [0; 2] };
            let attributes = json!({
                "df.span.syscall_trace_id_request": syscall_ids[0], "df.span.syscall_trace_id_response": syscall_ids[1],
                "df.span.x_request_id_0": call.request_ids[0], "df.span.x_request_id_1": call.request_ids[1],
                "df.span.native.trace_id": call.header.map(|header| header.0),
                "df.span.native.span_id": call.header.map(|header| format!("{:016x}", header.1)),
            });
            let generated_id = generated_trace_id(row);
            let (trace_id, parent_id) = call.header.unwrap_or((generated_id.as_str(), row));
            let span = json!({
                "traceId": trace_id, "spanId": format!("{row:016x}"), "parentSpanId": format!("{parent_id:016x}"),
                "name": "GET /", "kind": if side == 0 { CLIENT } else { SERVER }, "attributes": to_attributes(&attributes),
            });
            if !call.services[side].is_empty() {
                self.push(&resource, span, [call.times_ms[0] + hop, call.times_ms[1] - hop]);
            }
        }
    }

    pub(super) fn span_count(&self) -> usize {
        self.resources.len()
    }

    pub(super) async fn send(&self, client: &TestClient) -> Result<()> {
        client.export_traces(&self.resources).await
    }
}
