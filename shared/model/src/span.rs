//! Spans as they are sent and stored: the IDs and timestamps, next to their OTLP protobuf messages.

use std::fmt;

use bytes::Bytes;

use crate::codec::{CodecError, Reader, Writer};

/// A 16-byte W3C trace ID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct TraceId(pub [u8; 16]);

impl fmt::Display for TraceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for TraceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A span with its resource and scope, each kept as an opentelemetry-proto v1 message.
///
/// Keeping the messages ensures that every OTLP field is returned, even an unknown one. Ingestion and storage
/// produce their canonical encoding, so equal spans have equal bytes. The spans of a request share their resources
/// and scopes through reference-counted `Bytes`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpanRecord {
    /// The trace ID, which determines the shard.
    pub trace_id: TraceId,
    /// The span ID.
    pub span_id: [u8; 8],
    /// Start, in nanoseconds since the Unix epoch.
    pub start_ns: u64,
    /// End, in nanoseconds since the Unix epoch.
    pub end_ns: u64,
    /// `opentelemetry.proto.resource.v1.Resource`.
    pub resource: Bytes,
    /// `schema_url` of the resource.
    pub resource_schema_url: String,
    /// `opentelemetry.proto.common.v1.InstrumentationScope`.
    pub scope: Bytes,
    /// `schema_url` of the scope.
    pub scope_schema_url: String,
    /// `opentelemetry.proto.trace.v1.Span`, including its IDs and timestamps.
    pub span: Bytes,
}

impl SpanRecord {
    /// Returns the start time in milliseconds since the Unix epoch, which determines the span's window.
    #[must_use]
    pub fn start_ms(&self) -> i64 {
        (self.start_ns / 1_000_000) as i64
    }

    /// Appends the span without its resource and scope, which the caller writes once and refers to by index.
    pub fn encode_span(&self, out: &mut Writer<'_>) {
        out.raw(&self.trace_id.0);
        out.raw(&self.span_id);
        out.u64(self.start_ns);
        out.u64(self.end_ns);
        out.bytes(&self.span);
    }

    /// Returns the number of bytes that [`SpanRecord::encode_span`] appends.
    pub(crate) fn encoded_span_len(&self) -> usize {
        let timestamp_bytes = Writer::u64_len(self.start_ns) + Writer::u64_len(self.end_ns);
        24 + timestamp_bytes + Writer::bytes_len(self.span.len())
    }

    /// Decodes the output of [`SpanRecord::encode_span`], leaving the resource and scope empty. `make_bytes`
    /// decides whether the message is copied from the input or shares it.
    pub(crate) fn decode_span_with(
        input: &mut Reader<'_>,
        make_bytes: &dyn Fn(&[u8]) -> Bytes,
    ) -> Result<Self, CodecError> {
        let mut trace_id = TraceId::default();
        trace_id.0.copy_from_slice(input.raw(16)?);
        let mut span_id = [0; 8];
        span_id.copy_from_slice(input.raw(8)?);
        Ok(Self {
            trace_id,
            span_id,
            start_ns: input.u64()?,
            end_ns: input.u64()?,
            span: make_bytes(input.bytes()?),
            ..Self::default()
        })
    }
}
