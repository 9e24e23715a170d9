//! Converts trace segments to spans, and connects them through their references.

use std::borrow::Cow;

use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::Link;
use tricord_ingest_types::{DecodeBudget, Error};
use tricord_model::TraceId;
use tricord_model::agent_ids::{self, NATIVE_TRACE_ID_ATTRIBUTE, skywalking_span_id};
use tricord_model::protobuf::{for_each_message, messages};

use super::ITEM_BYTES;
use super::instance::ServiceInstance;
use super::span_attributes::describe_span;
use crate::agent_message::{Message, skip_invalid};
use crate::otlp_builder::{OtlpBuilder, attribute, string_attribute};

/// Limits the work per span, which hashes or copies the IDs of its segment. Agents use at most about 60 bytes.
const MAX_ID_BYTES: usize = 256;
const SPANS_FIELD: u32 = 3;

/// Decodes a `SegmentObject`, and counts its invalid spans as rejected.
///
/// # Errors
/// [`Error::Invalid`] if the segment is malformed, or [`Error::TooLarge`] if it exceeds the budget.
pub fn decode_segment(encoded: &[u8], out: &mut OtlpBuilder) -> Result<(), Error> {
    let message = Message::parse(encoded)?;
    let header = SegmentHeader::read(&message)?;
    let resource = ServiceInstance::read(&message, 4).resource()?;
    let mut spans = Vec::new();
    for span in message.repeated(SPANS_FIELD) {
        out.budget.charge(ITEM_BYTES)?;
        let result = span.and_then(|span| header.convert_span(&span, &mut out.budget));
        match skip_invalid(result, &mut out.rejected)? {
            Some(span) => spans.push(span),
            None => out.rejected.spans += 1,
        }
    }
    out.add_spans(resource, "skywalking", spans)
}

/// Decodes a `SegmentCollection`, and counts the spans of its invalid segments as rejected.
///
/// # Errors
/// [`Error::Invalid`] if the list is malformed, or [`Error::TooLarge`] if it exceeds the budget.
pub fn decode_segment_collection(encoded: &[u8], out: &mut OtlpBuilder) -> Result<(), Error> {
    for_each_message(encoded, 1, |segment| {
        out.budget.charge(ITEM_BYTES)?;
        if skip_invalid(decode_segment(segment, out), &mut out.rejected)?.is_none() {
            out.rejected.spans += messages(segment, SPANS_FIELD).count().max(1) as u64;
        }
        Ok(())
    })
}

/// The fields that apply to all spans of a segment.
struct SegmentHeader<'a> {
    native_trace_id: Cow<'a, str>,
    trace_id: TraceId,
    segment_id: Cow<'a, str>,
    /// Whether the agent dropped spans because the segment reached its limit.
    is_truncated: bool,
}

impl<'a> SegmentHeader<'a> {
    fn read(segment: &Message<'a>) -> Result<Self, Error> {
        let native_trace_id = segment.text(1);
        let segment_id = segment.text(2);
        for (name, length) in [("trace", native_trace_id.len()), ("segment", segment_id.len())] {
            if !(1..=MAX_ID_BYTES).contains(&length) {
                return Err(Error::Invalid(format!(
                    "SkyWalking {name} ID has {length} bytes; expected 1 to {MAX_ID_BYTES}"
                )));
            }
        }
        let trace_id = agent_ids::trace_id(&native_trace_id);
        Ok(Self { native_trace_id, trace_id, segment_id, is_truncated: segment.int64(6) != 0 })
    }

    fn convert_span(&self, message: &Message<'_>, budget: &mut DecodeBudget) -> Result<Span, Error> {
        let number = message.int32(1);
        let parent_number = message.int32(2);
        let mut span = describe_span(message, budget)?;
        span.trace_id = self.trace_id.0.to_vec();
        span.span_id = skywalking_span_id(&self.segment_id, number).to_vec();

        if parent_number >= 0 && parent_number != number {
            span.parent_span_id = skywalking_span_id(&self.segment_id, parent_number).to_vec();
        } else {
            // The IDs compress poorly, so only the first span of a segment stores them.
            budget.charge(ITEM_BYTES + self.native_trace_id.len() + self.segment_id.len())?;
            span.attributes.extend(string_attribute(NATIVE_TRACE_ID_ATTRIBUTE, &self.native_trace_id));
            span.attributes.extend(string_attribute("skywalking.segment.id", &self.segment_id));
            if self.is_truncated {
                span.attributes.push(attribute("skywalking.segment.truncated", Value::BoolValue(true)));
            }
        }

        for reference in message.repeated(5) {
            budget.charge(ITEM_BYTES)?;
            self.add_reference(&reference?, &mut span);
        }
        Ok(span)
    }

    /// Makes a reference the parent if the span has none yet and both are in one trace, or else a link.
    fn add_reference(&self, reference: &Message<'_>, span: &mut Span) {
        let native_trace_id = reference.text(2);
        let segment_id = reference.text(3);
        let span_id = skywalking_span_id(&segment_id, reference.int32(4)).to_vec();
        if segment_id.is_empty() || span_id == span.span_id || span_id == span.parent_span_id {
            return;
        }
        let is_same_trace = native_trace_id.is_empty() || native_trace_id == self.native_trace_id;
        if is_same_trace && span.parent_span_id.is_empty() {
            span.parent_span_id = span_id;
        } else {
            let trace_id = if is_same_trace { self.trace_id } else { agent_ids::trace_id(&native_trace_id) };
            span.links.push(Link { trace_id: trace_id.0.to_vec(), span_id, ..Link::default() });
        }
    }
}
