//! Metadata in the span section of a WAL entry, mainly for span metrics. See
//! [`SpanMetricsBacklog`](super::SpanMetricsBacklog).

use std::borrow::Cow;

use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::{Epoch, Seq, SpanLinkReceipt, TraceId, span_note};

/// Marks an entry whose spans may have copies in cold storage, and may therefore be counted twice. The marker is a
/// receipt, because release 0.3.0 ignores a receipt that matches no producer.
pub const COLD_WRITE_MARKER: SpanLinkReceipt<'static> = SpanLinkReceipt {
    producer_trace_id: TraceId([0; 16]),
    producer_span_id: [0; 8],
    trace_id: TraceId([0; 16]),
    span_id: [0; 8],
    start_ns: 0,
    end_ns: 0,
    weight: 0,
    failed: false,
    service: Cow::Borrowed(""),
    namespace: Cow::Borrowed(""),
    environment: Cow::Borrowed(""),
};

/// The decisions of a primary that a later primary needs to count a period in the same way.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeriodOptions {
    /// Whether the period's service graph edges are labeled with namespaces and environments. This is
    /// false only in entries from before format 9.
    pub has_edge_scopes: bool,
    /// The number of additional periods for which producer spans may wait for their consumers. The WAL retains
    /// the entries of these periods.
    pub late_periods: u8,
    /// The encoded services of the calls whose wait for a callee ends with the period.
    pub callees: Vec<u8>,
}

/// Metadata that a WAL entry carries in its span section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EntryMetadata {
    /// The entry's spans must be counted for span metrics. The hash detects retries. Span link receipts may
    /// follow the hash; see [`receipts`].
    CountSpans(u64),
    /// Ends a counting period. The span metrics of all periods up to entry `delivered` have been stored.
    ///
    /// A restore sets the epoch of every entry to 0, and keeps the original epoch in `epoch`. The epoch is
    /// part of a period's identity, so a period that was delivered before the backup is not counted again.
    ///
    /// `options` requires `epoch`, which precedes it in the encoding. Older versions omit trailing fields.
    PeriodEnd { delivered: Seq, epoch: Option<Epoch>, options: PeriodOptions },
    /// Hashes of the batches that are included in the entry's totals, for retry detection.
    BatchHashes(Vec<u64>),
    /// The cluster itself generated the entry's data, so a restore may replace it.
    Internal,
    /// Metadata from a newer version. It does not affect the entry's spans.
    Unknown,
}

const TAG_COUNT_SPANS: u8 = 1;
const TAG_PERIOD_END: u8 = 2;
const TAG_BATCH_HASHES: u8 = 3;
const TAG_INTERNAL: u8 = 4;

/// The flag of a period end for `has_edge_scopes`.
const FLAG_EDGE_SCOPES: u8 = 1;

impl EntryMetadata {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let out = &mut Writer::new(&mut bytes);
        match self {
            Self::CountSpans(hash) => {
                out.u8(TAG_COUNT_SPANS);
                out.raw(&hash.to_le_bytes());
            }
            Self::PeriodEnd { delivered, epoch, options } => {
                out.u8(TAG_PERIOD_END);
                out.u64(delivered.0);
                if let Some(epoch) = epoch {
                    out.u64(epoch.0);
                    out.u8(if options.has_edge_scopes { FLAG_EDGE_SCOPES } else { 0 });
                    out.u8(options.late_periods);
                    out.raw(&options.callees);
                }
            }
            Self::BatchHashes(hashes) => {
                out.u8(TAG_BATCH_HASHES);
                hashes.iter().for_each(|hash| out.raw(&hash.to_le_bytes()));
            }
            Self::Internal => out.u8(TAG_INTERNAL),
            Self::Unknown => {}
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let input = &mut Reader::new(bytes);
        Ok(match input.u8()? {
            TAG_COUNT_SPANS => {
                let hash = input.rest().first_chunk().ok_or(CodecError::Truncated)?;
                Self::CountSpans(u64::from_le_bytes(*hash))
            }
            TAG_PERIOD_END => {
                let delivered = Seq(input.u64()?);
                let epoch = if input.is_empty() { None } else { Some(Epoch(input.u64()?)) };
                let options = PeriodOptions {
                    has_edge_scopes: !input.is_empty() && input.u8()? & FLAG_EDGE_SCOPES != 0,
                    late_periods: if input.is_empty() { 0 } else { input.u8()? },
                    callees: input.rest().to_vec(),
                };
                Self::PeriodEnd { delivered, epoch, options }
            }
            TAG_INTERNAL => Self::Internal,
            TAG_BATCH_HASHES => {
                let (hashes, rest) = input.rest().as_chunks::<8>();
                if !rest.is_empty() {
                    return Err(CodecError::Truncated);
                }
                Self::BatchHashes(hashes.iter().map(|hash| u64::from_le_bytes(*hash)).collect())
            }
            _ => Self::Unknown,
        })
    }

    /// Encodes a span section with this metadata and no spans.
    pub(crate) fn to_span_section(&self) -> Vec<u8> {
        tricord_model::encode_spans_with_note(&[], &self.encode())
    }
}

/// Returns the encoded span link receipts in an entry's span section, to be read with
/// [`ReceiptReader`](tricord_model::ReceiptReader). There are usually none. A receipt records that a message
/// sent by one of this shard's spans was consumed in another trace.
#[must_use]
pub fn receipts(section: &[u8]) -> &[u8] {
    let count_body = span_note(section).and_then(|metadata| metadata.strip_prefix(&[TAG_COUNT_SPANS]));
    count_body.and_then(|metadata| metadata.get(size_of::<u64>()..)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn period_ends_of_all_versions_decode() {
        for (bytes, epoch, has_edge_scopes, late_periods, callees) in [
            (&[2_u8, 7][..], None, false, 0, vec![]),
            (&[2, 7, 3][..], Some(Epoch(3)), false, 0, vec![]),
            (&[2, 7, 3, 1][..], Some(Epoch(3)), true, 0, vec![]),
            (&[2, 7, 3, 0, 5, 8, 9][..], Some(Epoch(3)), false, 5, vec![8, 9]),
        ] {
            let options = PeriodOptions { has_edge_scopes, late_periods, callees };
            let metadata = EntryMetadata::PeriodEnd { delivered: Seq(7), epoch, options };
            assert!(metadata.encode().starts_with(bytes));
            assert_eq!(EntryMetadata::decode(bytes).unwrap(), metadata);
        }
    }
}
