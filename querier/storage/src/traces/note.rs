//! Metadata in the span section of a WAL entry, mainly for span metrics. See [`ToCount`](super::ToCount).

use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::{Epoch, Seq, span_note};

/// Metadata that a WAL entry carries in its span section.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Note {
    /// The entry's spans must be counted for span metrics. The hash detects retries. [`receipts`] may follow
    /// it.
    Count(u64),
    /// Ends a counting period. The span metrics of all periods up to entry `delivered` have been stored.
    ///
    /// A restore sets the epoch of every entry to 0, and keeps the original one in `epoch`. It is part of the
    /// period's identity, which prevents counting a period again that was delivered before the backup.
    End { sent: Seq, epoch: Option<Epoch> },
    /// Hashes of the batches that are included in the entry's totals, for retry detection.
    Parts(Vec<u64>),
    /// The cluster itself generated the entry's samples, so a restore may replace them.
    Internal,
    /// Metadata from a newer version. It does not affect the entry's spans.
    Other,
}

const COUNT: u8 = 1;
const END: u8 = 2;
const PARTS: u8 = 3;
const INTERNAL: u8 = 4;

impl Note {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let out = &mut Writer::new(&mut bytes);
        match self {
            Self::Count(hash) => {
                out.u8(COUNT);
                out.raw(&hash.to_le_bytes());
            }
            Self::End { sent, epoch } => {
                out.u8(END);
                out.u64(sent.0);
                epoch.iter().for_each(|epoch| out.u64(epoch.0));
            }
            Self::Parts(parts) => {
                out.u8(PARTS);
                parts.iter().for_each(|part| out.raw(&part.to_le_bytes()));
            }
            Self::Internal => out.u8(INTERNAL),
            Self::Other => {}
        }
        bytes
    }

    pub(crate) fn read(bytes: &[u8]) -> Result<Self, CodecError> {
        let input = &mut Reader::new(bytes);
        Ok(match input.u8()? {
            COUNT => {
                let hash = input.rest().first_chunk().ok_or(CodecError::Truncated)?;
                Self::Count(u64::from_le_bytes(*hash))
            }
            END => {
                let sent = Seq(input.u64()?);
                Self::End { sent, epoch: if input.is_empty() { None } else { Some(Epoch(input.u64()?)) } }
            }
            INTERNAL => Self::Internal,
            PARTS => {
                let (parts, rest) = input.rest().as_chunks::<8>();
                if !rest.is_empty() {
                    return Err(CodecError::Truncated);
                }
                Self::Parts(parts.iter().map(|part| u64::from_le_bytes(*part)).collect())
            }
            _ => Self::Other,
        })
    }
}

/// Returns the encoded [`Receipts`](tricord_model::Receipts) in an entry's span section, which are usually
/// empty. A receipt records that a message sent by one of this shard's spans was consumed in another trace.
#[must_use]
pub fn receipts(section: &[u8]) -> &[u8] {
    let of_count = span_note(section).and_then(|note| note.strip_prefix(&[COUNT]));
    of_count.and_then(|note| note.get(size_of::<u64>()..)).unwrap_or_default()
}
