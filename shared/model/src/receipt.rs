//! What a span that took a message tells the shard of the trace in which that was sent: the service graph has an edge from the
//! one to the other, and each shard knows only its own traces.

use std::borrow::Cow;

use crate::codec::{CodecError, Reader, Writer};
use crate::protobuf::{Fields, attribute_text, bytes};
use crate::{SpanRecord, TraceId, span_weight};

/// That of `SPAN_KIND_CONSUMER`, and of `STATUS_CODE_ERROR`.
const CONSUMER: u64 = 5;
const ERROR: u64 = 2;
/// Messages that one span may have taken; it has no more links than that, or further ones are not looked at.
const MAX_MESSAGES: usize = 1000;

/// Longer service names are left out, because the name is copied for every link.
const MAX_SERVICE_BYTES: usize = 2048;

/// A message that a span took, and that a span of another trace had sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt<'a> {
    /// The trace in which it was sent; it decides the shard.
    pub sender_trace: TraceId,
    /// The span that sent it.
    pub sender: [u8; 8],
    /// The trace in which it was taken.
    pub trace_id: TraceId,
    /// The span that took it.
    pub span_id: [u8; 8],
    /// When that began, in nanoseconds since the Unix epoch.
    pub start_ns: u64,
    /// When that ended.
    pub end_ns: u64,
    /// For how many spans it stands.
    pub weight: u64,
    /// Whether it failed.
    pub failed: bool,
    /// The service that took the message; empty where it has no name.
    pub service: Cow<'a, str>,
}

impl<'a> Receipt<'a> {
    /// The receipts of a span. Those for messages of its own trace are left out: its shard knows both spans.
    #[must_use]
    pub fn of(span: &'a SpanRecord) -> Vec<Self> {
        const LINK: u32 = 13;
        let (mut kind, mut state, mut status, mut senders) = (0, &[][..], 0, Vec::new());
        for (number, field) in Fields(&span.span) {
            match number {
                3 => state = field.bytes(),
                6 => kind = field.number(),
                // Nearly all spans say what they are before they have links.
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

    /// Its start in milliseconds since the Unix epoch.
    #[must_use]
    pub fn start_ms(&self) -> i64 {
        (self.start_ns / 1_000_000) as i64
    }
}

/// Receipts as bytes. A service is written where it is another one than before.
#[derive(Clone, Debug, Default)]
pub struct ReceiptsWriter {
    bytes: Vec<u8>,
    service: String,
}

impl ReceiptsWriter {
    /// Appends one.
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

    /// What was written.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

/// Reads what a [`ReceiptsWriter`] wrote, one by one.
#[derive(Clone, Debug)]
pub struct Receipts<'a> {
    input: Reader<'a>,
    service: &'a str,
}

impl<'a> Receipts<'a> {
    /// Reads these bytes.
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { input: Reader::new(bytes), service: "" }
    }

    fn read(&mut self) -> Result<Receipt<'a>, CodecError> {
        // Newer builds may write more of each.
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
