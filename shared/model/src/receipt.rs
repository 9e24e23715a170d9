//! Span link receipts, which notify a producer span's shard that a span in another trace consumed its
//! message.
//!
//! The service graph needs an edge from the producer to the consumer, but each shard stores only its own
//! traces. The ingester therefore sends a receipt for each link of a consumer span to the shard of the linked
//! trace.

use std::borrow::Cow;

use crate::codec::{CodecError, Reader, Writer};
use crate::protobuf::{Fields, attribute_text, bytes};
use crate::{SpanRecord, TraceId, span_weight};

/// Values of OTLP's `SpanKind` and `StatusCode` enums.
const CONSUMER: u64 = 5;
const ERROR: u64 = 2;
/// Maximum number of links per span that produce receipts. Further links are ignored.
const MAX_MESSAGES: usize = 1000;

/// Longer service names are omitted, because the name is copied for every link.
const MAX_SERVICE_BYTES: usize = 2048;

/// Records that a consumer span received a message from a producer span in another trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt<'a> {
    /// The producer's trace ID, which determines the receipt's shard.
    pub sender_trace: TraceId,
    /// The producer's span ID.
    pub sender: [u8; 8],
    /// The consumer's trace ID.
    pub trace_id: TraceId,
    /// The consumer's span ID.
    pub span_id: [u8; 8],
    /// Start of the consumer span, in nanoseconds since the Unix epoch.
    pub start_ns: u64,
    /// End of the consumer span, in nanoseconds since the Unix epoch.
    pub end_ns: u64,
    /// Number of spans that the consumer span represents after sampling.
    pub weight: u64,
    /// Whether the consumer span has an error status.
    pub failed: bool,
    /// The consumer's service name, or empty if it has none.
    pub service: Cow<'a, str>,
}

impl<'a> Receipt<'a> {
    /// Returns a receipt for each link of a consumer span. Links within the span's own trace are skipped,
    /// because its shard already has both spans.
    #[must_use]
    pub fn of(span: &'a SpanRecord) -> Vec<Self> {
        const LINK: u32 = 13;
        let (mut kind, mut state, mut status, mut senders) = (0, &[][..], 0, Vec::new());
        for (number, field) in Fields(&span.span) {
            match number {
                3 => state = field.bytes(),
                6 => kind = field.number(),
                // The kind nearly always precedes the attributes and links, so other kinds of spans exit
                // early.
                9 | LINK if kind != CONSUMER && kind != 0 => return Vec::new(),
                LINK if senders.len() < MAX_MESSAGES => {
                    let (trace, sender) = (bytes(field.bytes(), 1), bytes(field.bytes(), 2));
                    if let (Ok(trace), Ok(sender)) = (trace.try_into(), sender.try_into()) {
                        senders.push((TraceId(trace), sender));
                    }
                }
                15 => status = crate::protobuf::number(field.bytes(), 3),
                _ => {}
            }
        }
        senders.retain(|(trace, _)| *trace != span.trace_id && *trace != TraceId::default());
        if kind != CONSUMER || senders.is_empty() {
            return Vec::new();
        }
        senders.sort_unstable();
        senders.dedup();
        let service = attribute_text(&span.resource, 1, "service.name");
        let service = service.filter(|name| name.len() <= MAX_SERVICE_BYTES).unwrap_or_default();
        let weight = span_weight(&span.trace_id, std::str::from_utf8(state).unwrap_or_default());
        let receipt = |(sender_trace, sender)| Self {
            sender_trace,
            sender,
            trace_id: span.trace_id,
            span_id: span.span_id,
            start_ns: span.start_ns,
            end_ns: span.end_ns,
            weight,
            failed: status == ERROR,
            service: service.clone(),
        };
        senders.into_iter().map(receipt).collect()
    }

    /// Returns the start of the consumer span in milliseconds since the Unix epoch.
    #[must_use]
    pub fn start_ms(&self) -> i64 {
        (self.start_ns / 1_000_000) as i64
    }
}

/// Encodes receipts. The service name is written only if it differs from that of the previous receipt.
#[derive(Clone, Debug, Default)]
pub struct ReceiptsWriter {
    bytes: Vec<u8>,
    service: String,
}

impl ReceiptsWriter {
    /// Appends a receipt.
    pub fn push(&mut self, receipt: &Receipt<'_>) {
        let mut one = Vec::with_capacity(96);
        let out = &mut Writer::new(&mut one);
        let is_other = receipt.service != self.service;
        out.u8(u8::from(receipt.failed) | u8::from(is_other) << 1);
        out.raw(&receipt.sender_trace.0);
        out.raw(&receipt.sender);
        out.raw(&receipt.trace_id.0);
        out.raw(&receipt.span_id);
        out.u64(receipt.start_ns);
        out.u64(receipt.end_ns.saturating_sub(receipt.start_ns));
        out.u64(receipt.weight);
        if is_other {
            out.str(&receipt.service);
            (*receipt.service).clone_into(&mut self.service);
        }
        Writer::new(&mut self.bytes).bytes(&one);
    }

    /// Returns the encoded receipts.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

/// An iterator that decodes the output of a [`ReceiptWriter`].
#[derive(Clone, Debug)]
pub struct Receipts<'a> {
    input: Reader<'a>,
    service: &'a str,
}

impl<'a> Receipts<'a> {
    /// Creates a reader over encoded receipts.
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { input: Reader::new(bytes), service: "" }
    }

    fn read(&mut self) -> Result<Receipt<'a>, CodecError> {
        // Each receipt is length-prefixed, so that newer releases can append fields.
        let one = &mut Reader::new(self.input.bytes()?);
        let flags = one.u8()?;
        let (mut ids, mut spans) = ([TraceId::default(); 2], [[0; 8]; 2]);
        for (trace, span) in ids.iter_mut().zip(&mut spans) {
            trace.0.copy_from_slice(one.raw(16)?);
            span.copy_from_slice(one.raw(8)?);
        }
        let ([sender_trace, trace_id], [sender, span_id]) = (ids, spans);
        let start_ns = one.u64()?;
        let (end_ns, weight) = (start_ns.saturating_add(one.u64()?), one.u64()?);
        if flags & 2 != 0 {
            self.service = one.str()?;
        }
        Ok(Receipt {
            sender_trace,
            sender,
            trace_id,
            span_id,
            start_ns,
            end_ns,
            weight,
            failed: flags & 1 != 0,
            service: self.service.into(),
        })
    }
}

impl<'a> Iterator for Receipts<'a> {
    type Item = Result<Receipt<'a>, CodecError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.input.is_empty() {
            return None;
        }
        let read = self.read();
        if read.is_err() {
            self.input = Reader::new(&[]);
        }
        Some(read)
    }
}
