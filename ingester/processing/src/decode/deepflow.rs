//! Normalizes the OTLP spans of DeepFlow's exporter.
//!
//! The exporter gives each span its own resource, makes a capture without a trace header its own parent, and
//! converts only hexadecimal IDs completely. Spans stay encoded while this module corrects them.

use bytes::Bytes;
use tricord_model::captures::{NATIVE_TRACE_ID, SIGNAL_SOURCE, is_capture_source};
use tricord_model::protobuf::{self, ProtoFields, attribute_text, put};
use tricord_model::span_edit::SpanEdit;
use tricord_model::{TraceId, agent_ids};

use super::DecodeBudget;
use crate::error::Error;

const RESOURCE_ATTRIBUTES: u32 = 1;
const RESOURCE_DROPPED_COUNT: u32 = 2;
const SPAN_ATTRIBUTES: u32 = 9;
/// The span attribute with the caller's span ID from the request's trace header.
const NATIVE_SPAN_ID: &str = "df.span.native.span_id";
/// Prefixes of the resource attributes that describe one request or connection.
const REQUEST_PREFIXES: [&str; 5] =
    ["df.application.", "df.flow_info.", "df.network.", "df.transport.", "df.tunnel."];
/// Suffixes of the resource attributes that describe the client and the server of a request.
const PEER_SUFFIXES: [&str; 2] = ["_0", "_1"];

/// Rewrites the spans of one DeepFlow resource.
pub(super) struct DeepFlowRewriter {
    /// The resource without the attributes that vary by request.
    pub(super) resource: Bytes,
    /// Adds the varying attributes to a span.
    edit: SpanEdit,
    is_capture: bool,
}

impl DeepFlowRewriter {
    /// Splits a validated resource. Returns `None` if DeepFlow did not export it.
    pub(super) fn from_resource(resource: &[u8], budget: &mut DecodeBudget) -> Result<Option<Self>, Error> {
        let Some(source) = attribute_text(resource, RESOURCE_ATTRIBUTES, SIGNAL_SOURCE) else {
            return Ok(None);
        };
        budget.charge(resource.len())?;
        let mut kept = Vec::new();
        let mut edit = SpanEdit::default();
        for (number, field) in ProtoFields(resource) {
            match number {
                RESOURCE_ATTRIBUTES if should_move(field.bytes()) => {
                    edit.add_encoded_attribute(field.bytes())
                }
                RESOURCE_DROPPED_COUNT => put::varint(number, field.number(), &mut kept),
                _ => put::bytes(number, field.bytes(), &mut kept),
            }
        }
        Ok(Some(Self { resource: kept.into(), edit, is_capture: is_capture_source(Some(&*source)) }))
    }

    /// Returns the normalized copy of a validated span.
    pub(super) fn rewrite_span(&self, span: &[u8], budget: &mut DecodeBudget) -> Result<Bytes, Error> {
        let native = |key: &str| attribute_text(span, SPAN_ATTRIBUTES, key).unwrap_or_default();
        let native_trace = native(NATIVE_TRACE_ID);
        let native_span = native(NATIVE_SPAN_ID);
        let agent_span_id = convert_agent_span_id(&native_trace, &native_span);
        let hex_trace_id = parse_hex(&native_trace).map(|id| TraceId(id.to_be_bytes()));

        let mut edit = self.edit.clone();
        edit.trace_id = match &*native_trace {
            "" => protobuf::bytes(span, 1).try_into().ok().map(TraceId),
            text => Some(hex_trace_id.unwrap_or_else(|| agent_ids::trace_id(text))),
        };
        // Sampling must use the same randomness as for the application's spans of the trace.
        let has_random_id = hex_trace_id.is_some() && agent_span_id.is_none();
        if !has_random_id && protobuf::bytes(span, 3).is_empty() {
            edit.trace_state = edit.trace_id.map(agent_ids::randomness_trace_state);
        }
        if self.is_capture {
            let hex_span_id = parse_hex(&native_span).and_then(|id| u64::try_from(id).ok());
            edit.parent_id = agent_span_id.or(hex_span_id.map(u64::to_be_bytes));
        }
        let parent_id = edit.parent_id.as_ref().map_or(protobuf::bytes(span, 4), |id| id.as_slice());
        if parent_id == protobuf::bytes(span, 2) {
            edit.parent_id = Some([0; 8]);
        }
        budget.charge(edit.max_len(span))?;
        Ok(edit.apply(span).into())
    }
}

/// Returns whether an encoded resource attribute varies by request.
fn should_move(key_value: &[u8]) -> bool {
    let key = protobuf::text(key_value, 1);
    REQUEST_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
        || PEER_SUFFIXES.iter().any(|suffix| key.ends_with(suffix))
}

/// Parses an ID whose leading zeros may be missing. DeepFlow pads the short IDs of Jaeger and Zipkin at the end.
fn parse_hex(text: &str) -> Option<u128> {
    u128::from_str_radix(text, 16).ok()
}

/// Converts the span ID in a Pinpoint header, or SkyWalking's `SEGMENT-NUMBER`.
fn convert_agent_span_id(native_trace: &str, native_span: &str) -> Option<[u8; 8]> {
    if native_trace.contains('^') {
        return native_span.parse().ok().map(agent_ids::pinpoint_call_span_id);
    }
    let (segment, number) = native_span.rsplit_once('-')?;
    Some(agent_ids::skywalking_span_id(segment, number.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tricord_model::SpanRecord;

    use super::super::otlp::{OtlpSignal, decode_traces, to_protobuf};
    use super::*;

    const ROW_ID: &str = "00000000000000aa";
    const HEX_ID: &str = "00112233445566778899aabbccddeeff";

    fn attributes(pairs: &[(&str, &str)]) -> Value {
        pairs.iter().map(|(key, value)| json!({ "key": key, "value": { "stringValue": value } })).collect()
    }

    /// Decodes `count` copies of a span that is its own parent.
    fn decode(
        resource: &[(&str, &str)],
        span: &[(&str, &str)],
        count: usize,
    ) -> Result<Vec<SpanRecord>, Error> {
        let span = json!({
            "traceId": format!("{ROW_ID:0<32}"), "spanId": ROW_ID, "parentSpanId": ROW_ID,
            "attributes": attributes(span),
        });
        let request = json!({ "resourceSpans": [{
            "resource": { "attributes": attributes(resource) }, "scopeSpans": [{ "spans": vec![span; count] }],
        }] });
        let mut budget = DecodeBudget::new(8 << 20);
        let body = to_protobuf(OtlpSignal::Traces, request.to_string().as_bytes()).unwrap();
        Ok(decode_traces(&body.into(), &mut budget)?.batch.spans)
    }

    #[test]
    fn moves_varying_attributes_and_clears_self_parents() {
        let resource = [("df.flow_info.id", "170"), ("process.pid_0", "7"), (SIGNAL_SOURCE, "Packet")];
        let record = decode(&resource, &[], 1).unwrap().remove(0);
        assert_eq!(record.resource, decode(&resource[2..], &[], 1).unwrap()[0].resource);
        for (key, value) in &resource[..2] {
            assert_eq!(attribute_text(&record.span, SPAN_ATTRIBUTES, key).as_deref(), Some(*value));
        }
        assert!(protobuf::bytes(&record.span, 4).is_empty());
        assert_eq!(protobuf::text(&record.span, 3), agent_ids::randomness_trace_state(record.trace_id));

        let other = decode(&resource[..2], &[], 1).unwrap().remove(0);
        assert_eq!(protobuf::messages(&other.resource, RESOURCE_ATTRIBUTES).count(), 2);
        assert_eq!(protobuf::bytes(&other.span, 4), other.span_id);
    }

    #[test]
    fn converts_native_ids() {
        let (hex, pinpoint) = (agent_ids::trace_id(HEX_ID), "web-1^1798000000000^42");
        for (trace, span, trace_id, parent_id, has_state) in [
            (HEX_ID, "0000000000000102", hex, 0x102u64.to_be_bytes(), false),
            ("abc", "def", TraceId(0xabc_u128.to_be_bytes()), 0xdef_u64.to_be_bytes(), false),
            (HEX_ID, "a-b.1.2-3", hex, agent_ids::skywalking_span_id("a-b.1.2", 3), true),
            (pinpoint, "-12", agent_ids::trace_id(pinpoint), agent_ids::pinpoint_call_span_id(-12), true),
        ] {
            let native = [(NATIVE_TRACE_ID, trace), (NATIVE_SPAN_ID, span)];
            let record = decode(&[(SIGNAL_SOURCE, "eBPF")], &native, 1).unwrap().remove(0);
            assert_eq!(record.trace_id, trace_id, "{span}");
            assert_eq!(protobuf::bytes(&record.span, 4), parent_id, "{span}");
            assert_eq!(protobuf::text(&record.span, 3).starts_with("ot=rv:"), has_state, "{span}");

            // The native span ID of a forwarded span is its own ID.
            let forwarded = decode(&[(SIGNAL_SOURCE, "OTel")], &native, 1).unwrap().remove(0);
            assert!(protobuf::bytes(&forwarded.span, 4).is_empty(), "{span}");
        }
    }

    #[test]
    fn charges_each_copy_of_the_moved_attributes() {
        let long = "x".repeat(10_000);
        let resource = [(SIGNAL_SOURCE, "Packet"), ("df.flow_info.id", long.as_str())];
        assert!(matches!(decode(&resource, &[], 1000), Err(Error::TooLarge(_))));
    }
}
