//! Decodes OTLP traces. Spans, resources and scopes stay encoded, but get their canonical encoding, so that the
//! later stages and the data nodes can compare them as bytes.

use bytes::{Bytes, BytesMut};
use tricord_model::protobuf::{ProtoFields, WireError, for_each_message};
use tricord_model::{SpanRecord, TraceId};
use tricord_otlp::canonicalize;
use tricord_otlp::schema::{MessageSchema, RESOURCE, SCOPE, SPAN};

use super::super::deepflow::DeepFlowRewriter;
use super::super::{DecodeBudget, DecodedRequest, jaeger_sampler};
use super::OtlpSignal;
use crate::error::Error;

/// Controls the memory estimate for a resource and scope, which routing copies into every message that holds
/// one of their spans. The first 256 spans of a scope are charged one copy each, because they may go to
/// different shards. After that, every 256th span is charged one copy, for the start of a new message.
const CONTEXT_COPY_INTERVAL: usize = 256;
/// The size of the buffers that hold re-encoded messages.
const ARENA_BYTES: usize = 64 << 10;

/// Decodes a traces request. Spans without valid IDs are counted in `rejected`; the others are kept.
///
/// The records reference `body` if it has the canonical encoding, except for DeepFlow's spans, which are rewritten.
///
/// # Errors
/// [`Error::Invalid`] if the request is malformed, [`Error::TooLarge`] if the budget is exhausted.
pub fn decode(body: &Bytes, budget: &mut DecodeBudget) -> Result<DecodedRequest, Error> {
    super::validate_request(OtlpSignal::Traces, body, budget)?;
    let mut decoded = DecodedRequest::default();
    decoded.batch.spans.reserve(count_spans(body, 3)?);

    let messages = &mut CanonicalMessages { body, scratch: Vec::new(), arena: BytesMut::new() };
    for_each_message(body, 1, |resource| decode_resource_spans(messages, resource, budget, &mut decoded))?;
    Ok(decoded)
}

/// Counts the spans that are nested `levels` deep in a message. In a request, that is three levels: resource,
/// scope and span.
fn count_spans(bytes: &[u8], levels: u32) -> Result<usize, WireError> {
    let mut message = ProtoFields(bytes);
    let mut spans = 0;
    while let Some((number, field)) = message.try_next()? {
        // `resource_spans` is field 1; `scope_spans` and `spans` are field 2.
        if number == if levels == 3 { 1 } else { 2 } {
            spans += if levels == 1 { 1 } else { count_spans(field.try_bytes(number)?, levels - 1)? };
        }
    }
    Ok(spans)
}

/// Provides the messages of a request in their canonical encoding.
struct CanonicalMessages<'a> {
    body: &'a Bytes,
    scratch: Vec<u8>,
    arena: BytesMut,
}

impl CanonicalMessages<'_> {
    /// Returns the canonical encoding of `message`, which must be a part of the body.
    fn get(
        &mut self,
        schema: &MessageSchema,
        message: &[u8],
        budget: &mut DecodeBudget,
    ) -> Result<Bytes, Error> {
        self.scratch.clear();
        canonicalize(schema, message, &mut self.scratch)?;
        if self.scratch == message {
            return Ok(self.body.slice_ref(message));
        }

        budget.charge(self.scratch.len())?;
        if self.arena.capacity() < self.scratch.len() {
            self.arena = BytesMut::with_capacity(ARENA_BYTES.min(self.body.len()));
        }
        self.arena.extend_from_slice(&self.scratch);
        Ok(self.arena.split().freeze())
    }
}

/// The resource and scope that the spans of a `ScopeSpans` share.
#[derive(Clone, Default)]
struct ScopeContext {
    resource: Bytes,
    resource_schema_url: String,
    scope: Bytes,
    scope_schema_url: String,
}

impl ScopeContext {
    /// Returns the size of the schema URLs, which are the only fields that a clone allocates.
    fn url_bytes(&self) -> usize {
        self.resource_schema_url.len() + self.scope_schema_url.len()
    }

    /// Returns the estimated bytes of this context that are copied for the span at `index` in its scope.
    fn copied_bytes(&self, index: usize) -> usize {
        let is_copied = index < CONTEXT_COPY_INTERVAL || index.is_multiple_of(CONTEXT_COPY_INTERVAL);
        self.url_bytes() + if is_copied { self.resource.len() + self.scope.len() } else { 0 }
    }
}

fn decode_resource_spans(
    messages: &mut CanonicalMessages<'_>,
    bytes: &[u8],
    budget: &mut DecodeBudget,
    decoded: &mut DecodedRequest,
) -> Result<(), Error> {
    let mut context = ScopeContext::default();
    // Protobuf fields may appear in any order, and the schema URL is usually last, so read it in a separate
    // pass.
    let mut message = ProtoFields(bytes);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => context.resource = messages.get(&RESOURCE, field.try_bytes(number)?, budget)?,
            3 => field.try_str(number)?.clone_into(&mut context.resource_schema_url),
            _ => {}
        }
    }

    let rewriter = DeepFlowRewriter::from_resource(&context.resource, budget)?;
    if let Some(rewriter) = &rewriter {
        context.resource = rewriter.resource.clone();
    }

    let mut message = ProtoFields(bytes);
    while let Some((number, field)) = message.try_next()? {
        if number == 2 {
            budget.charge(context.url_bytes())?;
            let scope_spans = field.try_bytes(number)?;
            decode_scope_spans(messages, scope_spans, context.clone(), rewriter.as_ref(), budget, decoded)?;
        }
    }
    Ok(())
}

fn decode_scope_spans(
    messages: &mut CanonicalMessages<'_>,
    bytes: &[u8],
    mut context: ScopeContext,
    rewriter: Option<&DeepFlowRewriter>,
    budget: &mut DecodeBudget,
    decoded: &mut DecodedRequest,
) -> Result<(), Error> {
    let mut message = ProtoFields(bytes);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => context.scope = messages.get(&SCOPE, field.try_bytes(number)?, budget)?,
            3 => field.try_str(number)?.clone_into(&mut context.scope_schema_url),
            _ => {}
        }
    }

    let mut message = ProtoFields(bytes);
    let first_span_index = decoded.batch.spans.len();
    while let Some((number, field)) = message.try_next()? {
        if number == 2 {
            budget.charge(context.copied_bytes(decoded.batch.spans.len() - first_span_index))?;
            let mut span = messages.get(&SPAN, field.try_bytes(number)?, budget)?;
            if let Some(rewriter) = rewriter {
                span = rewriter.rewrite_span(&span, budget)?;
            }

            match decode_span(span, &context, budget)? {
                Ok(record) => decoded.batch.spans.push(record),
                Err(reason) => {
                    decoded.rejected.spans += 1;
                    decoded.rejected.add_reason(reason);
                }
            }
        }
    }
    Ok(())
}

/// Decodes a span. The inner error is a rejection reason.
fn decode_span(
    span: Bytes,
    context: &ScopeContext,
    budget: &mut DecodeBudget,
) -> Result<Result<SpanRecord, String>, Error> {
    let mut trace_id: &[u8] = &[];
    let mut span_id: &[u8] = &[];
    let mut name = "";
    let mut start_ns = 0;
    let mut end_ns = 0;
    let mut has_sampler = false;
    let mut message = ProtoFields(&span);
    while let Some((number, field)) = message.try_next()? {
        match number {
            1 => trace_id = field.try_bytes(number)?,
            2 => span_id = field.try_bytes(number)?,
            5 => name = field.try_str(number)?,
            7 => start_ns = field.try_fixed64(number)?,
            8 => end_ns = field.try_fixed64(number)?,
            9 => has_sampler |= jaeger_sampler::is_rate_attribute(field.bytes()),
            _ => {}
        }
    }

    let invalid_id = |id: &str, len: usize| {
        let name = super::super::labels::truncate_for_message(name);
        format!("span {name:?} has an invalid {id} ID; expected {len} bytes, not all zero")
    };
    let Some(trace_id) = parse_id::<16>(trace_id) else {
        return Ok(Err(invalid_id("trace", 16)));
    };
    let Some(span_id) = parse_id::<8>(span_id) else {
        return Ok(Err(invalid_id("span", 8)));
    };

    let span =
        if has_sampler { jaeger_sampler::record_rate(span, &TraceId(trace_id), budget)? } else { span };

    let ScopeContext { resource, resource_schema_url, scope, scope_schema_url } = context.clone();
    Ok(Ok(SpanRecord {
        trace_id: TraceId(trace_id),
        span_id,
        start_ns,
        end_ns,
        resource,
        resource_schema_url,
        scope,
        scope_schema_url,
        span,
    }))
}

fn parse_id<const N: usize>(bytes: &[u8]) -> Option<[u8; N]> {
    <[u8; N]>::try_from(bytes).ok().filter(|id| id.iter().any(|byte| *byte != 0))
}

#[cfg(test)]
mod tests {
    use tricord_model::protobuf::put;

    use super::*;

    /// Returns a request whose resource has `bytes` in field `number`, with `scopes` scopes of `spans` spans
    /// each.
    fn build_request(number: u32, bytes: &[u8], scopes: usize, spans: usize) -> Bytes {
        let (mut span, mut scope, mut resource, mut request) =
            (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        put::bytes(1, &[1; 16], &mut span);
        put::bytes(2, &[1; 8], &mut span);
        (0..spans).for_each(|_| put::bytes(2, &span, &mut scope));
        put::bytes(number, bytes, &mut resource);
        (0..scopes).for_each(|_| put::bytes(2, &scope, &mut resource));
        put::bytes(1, &resource, &mut request);
        request.into()
    }

    #[test]
    fn repeated_resources_and_schema_urls_are_charged() {
        let is_too_large =
            |body: Bytes| matches!(decode(&body, &mut DecodeBudget::new(8 << 20)), Err(Error::TooLarge(_)));
        let (long, mut attribute, mut resource) = ([b'x'; 10_000], Vec::new(), Vec::new());
        put::bytes(1, &long, &mut attribute);
        put::bytes(1, &attribute, &mut resource);
        assert!(is_too_large(build_request(3, &long, 1, 2000)));
        assert!(is_too_large(build_request(1, &resource, 2000, 1)));
        assert!(!is_too_large(build_request(1, &resource, 1, 2000)));
    }
}
