//! Copies the rate that Jaeger's samplers record in span attributes to the trace state, from which all counts take
//! their weights. The result depends only on the span, so a retry stores the same bytes however it is batched.

use bytes::Bytes;
use tricord_model::protobuf::{self, attribute_text};
use tricord_model::span_edit::SpanEdit;
use tricord_model::{HeadSampling, TraceId};

use super::DecodeBudget;
use crate::error::Error;

const SPAN_TRACE_STATE: u32 = 3;
const SPAN_ATTRIBUTES: u32 = 9;
/// The attributes with a sampler's type and parameter.
const SAMPLER_ATTRIBUTES: [(&str, &str); 2] =
    [("sampler.type", "sampler.param"), ("jaeger.sampler.type", "jaeger.sampler.param")];

/// Returns whether a canonically encoded attribute is a sampler's parameter. It runs for every attribute, so it
/// compares the tag, the length and the key as one constant.
#[inline]
pub(super) fn is_rate_attribute(key_value: &[u8]) -> bool {
    key_value.starts_with(b"\x0a\x0dsampler.param") || key_value.starts_with(b"\x0a\x14jaeger.sampler.param")
}

/// Returns the span with the rate of its probabilistic sampler in the trace state, or unchanged if it has no such rate.
#[cold]
pub(super) fn record_rate(span: Bytes, trace: &TraceId, budget: &mut DecodeBudget) -> Result<Bytes, Error> {
    let read_rate = |(type_key, rate_key): (&str, &str)| {
        attribute_text(&span, SPAN_ATTRIBUTES, type_key).filter(|kind| kind == "probabilistic")?;
        attribute_text(&span, SPAN_ATTRIBUTES, rate_key)?.parse::<f64>().ok()
    };
    let rate = SAMPLER_ATTRIBUTES.into_iter().find_map(read_rate);

    let mut edit = SpanEdit::default();
    edit.trace_state = rate.and_then(|rate| {
        HeadSampling::record_probability(protobuf::text(&span, SPAN_TRACE_STATE), trace, rate)
    });
    if edit.trace_state.is_none() {
        return Ok(span);
    }

    budget.charge(edit.max_len(&span))?;
    Ok(edit.apply(&span).into())
}
