//! Span link receipts, which notify a producer span's shard that a span in another trace consumed its
//! message.
//!
//! The service graph needs an edge from the producer to the consumer, but each shard stores only its own
//! traces. The ingester therefore sends a receipt for each link of a consumer span to the shard of the linked
//! trace.

use std::borrow::Cow;

use crate::codec::{CodecError, Reader, Writer};
use crate::protobuf::{ProtoFields, attribute_text, bytes};
use crate::{SpanRecord, TraceId, span_weight};

/// Values of OTLP's `SpanKind` and `StatusCode` enums.
const SPAN_KIND_CONSUMER: u64 = 5;
const STATUS_CODE_ERROR: u64 = 2;
/// Maximum number of links per span that produce receipts. Further links are ignored.
const MAX_LINKS: usize = 1000;

/// Longer service names, namespaces and environments are omitted, because they are copied for every link.
const MAX_SERVICE_BYTES: usize = 2048;

/// The resource attribute with which a sender turns span metrics off. See [`is_span_metrics_opt_out`].
pub const SPAN_METRICS_ATTRIBUTE: &str = "tricord.span_metrics";

/// The flags of an encoded receipt.
const FLAG_FAILED: u8 = 1;
const FLAG_SERVICE: u8 = 2;
const FLAG_SCOPE: u8 = 4;

/// Returns whether this value of [`SPAN_METRICS_ATTRIBUTE`] excludes a resource from span metrics.
#[must_use]
pub fn is_span_metrics_opt_out(value: Option<&str>) -> bool {
    value == Some("false")
}

/// Records that a consumer span received a message from a producer span in another trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpanLinkReceipt<'a> {
    /// The producer's trace ID, which determines the receipt's shard.
    pub producer_trace_id: TraceId,
    /// The producer's span ID.
    pub producer_span_id: [u8; 8],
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
    /// The consumer's service namespace, or empty if it has none.
    pub namespace: Cow<'a, str>,
    /// The consumer's deployment environment, or empty if it has none.
    pub environment: Cow<'a, str>,
}

impl<'a> SpanLinkReceipt<'a> {
    /// Returns a receipt for each link of a consumer span that has span metrics. Links within the span's own
    /// trace are skipped, because its shard already has both spans.
    #[must_use]
    pub fn from_span(span: &'a SpanRecord) -> Vec<Self> {
        const LINKS_FIELD: u32 = 13;
        let (mut kind, mut trace_state, mut status, mut producers) = (0, &[][..], 0, Vec::new());
        for (number, field) in ProtoFields(&span.span) {
            match number {
                3 => trace_state = field.bytes(),
                6 => kind = field.number(),
                // Return early if this is not a consumer span. The kind is nearly always encoded before the
                // attributes (field 9) and the links.
                9 | LINKS_FIELD if kind != SPAN_KIND_CONSUMER && kind != 0 => return Vec::new(),
                LINKS_FIELD if producers.len() < MAX_LINKS => {
                    let (trace, producer_span_id) = (bytes(field.bytes(), 1), bytes(field.bytes(), 2));
                    if let (Ok(trace), Ok(producer_span_id)) = (trace.try_into(), producer_span_id.try_into())
                    {
                        producers.push((TraceId(trace), producer_span_id));
                    }
                }
                15 => status = crate::protobuf::number(field.bytes(), 3),
                _ => {}
            }
        }
        producers.retain(|(trace, _)| *trace != span.trace_id && *trace != TraceId::default());
        if kind != SPAN_KIND_CONSUMER || producers.is_empty() {
            return Vec::new();
        }
        producers.sort_unstable();
        producers.dedup();
        let attribute =
            |key: &str| attribute_text(&span.resource, 1, key).filter(|text| text.len() <= MAX_SERVICE_BYTES);
        if is_span_metrics_opt_out(attribute(SPAN_METRICS_ATTRIBUTE).as_deref()) {
            return Vec::new();
        }

        let service = attribute("service.name").unwrap_or_default();
        let namespace = attribute("service.namespace").unwrap_or_default();
        let environment = attribute("deployment.environment.name")
            .or_else(|| attribute("deployment.environment"))
            .unwrap_or_default();
        let weight = span_weight(&span.trace_id, std::str::from_utf8(trace_state).unwrap_or_default());
        let receipt = |(producer_trace_id, producer_span_id)| Self {
            producer_trace_id,
            producer_span_id,
            trace_id: span.trace_id,
            span_id: span.span_id,
            start_ns: span.start_ns,
            end_ns: span.end_ns,
            weight,
            failed: status == STATUS_CODE_ERROR,
            service: service.clone(),
            namespace: namespace.clone(),
            environment: environment.clone(),
        };
        producers.into_iter().map(receipt).collect()
    }

    /// Returns the start of the consumer span in milliseconds since the Unix epoch.
    #[must_use]
    pub fn start_ms(&self) -> i64 {
        (self.start_ns / 1_000_000) as i64
    }
}

/// Encodes receipts. The service name and its scope (namespace and environment) are each written only if they
/// differ from those of the previous receipt.
#[derive(Clone, Debug, Default)]
pub struct ReceiptWriter {
    bytes: Vec<u8>,
    service: String,
    namespace: String,
    environment: String,
}

impl ReceiptWriter {
    /// Appends a receipt.
    pub fn push(&mut self, receipt: &SpanLinkReceipt<'_>) {
        let mut record = Vec::with_capacity(96);
        let out = &mut Writer::new(&mut record);
        let has_new_service = receipt.service != self.service;
        let has_new_scope = receipt.namespace != self.namespace || receipt.environment != self.environment;
        let flag = |flag: u8, is_set: bool| if is_set { flag } else { 0 };
        out.u8(flag(FLAG_FAILED, receipt.failed)
            | flag(FLAG_SERVICE, has_new_service)
            | flag(FLAG_SCOPE, has_new_scope));
        out.raw(&receipt.producer_trace_id.0);
        out.raw(&receipt.producer_span_id);
        out.raw(&receipt.trace_id.0);
        out.raw(&receipt.span_id);
        out.u64(receipt.start_ns);
        out.u64(receipt.end_ns.saturating_sub(receipt.start_ns));
        out.u64(receipt.weight);
        if has_new_service {
            out.str(&receipt.service);
            (*receipt.service).clone_into(&mut self.service);
        }
        if has_new_scope {
            out.str(&receipt.namespace);
            out.str(&receipt.environment);
            (*receipt.namespace).clone_into(&mut self.namespace);
            (*receipt.environment).clone_into(&mut self.environment);
        }
        Writer::new(&mut self.bytes).bytes(&record);
    }

    /// Returns the encoded receipts.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

/// An iterator that decodes the output of a [`ReceiptWriter`].
#[derive(Clone, Debug)]
pub struct ReceiptReader<'a> {
    input: Reader<'a>,
    service: &'a str,
    namespace: &'a str,
    environment: &'a str,
}

impl<'a> ReceiptReader<'a> {
    /// Creates a reader over encoded receipts.
    #[must_use]
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { input: Reader::new(bytes), service: "", namespace: "", environment: "" }
    }

    fn read_receipt(&mut self) -> Result<SpanLinkReceipt<'a>, CodecError> {
        // Each receipt is length-prefixed, so that newer releases can append fields.
        let record = &mut Reader::new(self.input.bytes()?);
        let flags = record.u8()?;
        let (mut trace_ids, mut span_ids) = ([TraceId::default(); 2], [[0; 8]; 2]);
        for (trace, span) in trace_ids.iter_mut().zip(&mut span_ids) {
            trace.0.copy_from_slice(record.raw(16)?);
            span.copy_from_slice(record.raw(8)?);
        }
        let ([producer_trace_id, trace_id], [producer_span_id, span_id]) = (trace_ids, span_ids);
        let start_ns = record.u64()?;
        let (end_ns, weight) = (start_ns.saturating_add(record.u64()?), record.u64()?);
        if flags & FLAG_SERVICE != 0 {
            self.service = record.str()?;
        }
        if flags & FLAG_SCOPE != 0 {
            (self.namespace, self.environment) = (record.str()?, record.str()?);
        }
        Ok(SpanLinkReceipt {
            producer_trace_id,
            producer_span_id,
            trace_id,
            span_id,
            start_ns,
            end_ns,
            weight,
            failed: flags & FLAG_FAILED != 0,
            service: self.service.into(),
            namespace: self.namespace.into(),
            environment: self.environment.into(),
        })
    }
}

impl<'a> Iterator for ReceiptReader<'a> {
    type Item = Result<SpanLinkReceipt<'a>, CodecError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.input.is_empty() {
            return None;
        }
        let result = self.read_receipt();
        if result.is_err() {
            self.input = Reader::new(&[]);
        }
        Some(result)
    }
}
