//! What entries say beside spans, for metrics that are made of spans; see [`ToCount`](super::ToCount).

use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::{Epoch, Seq, span_note};

/// A note in the section of spans.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Note {
    /// The entry's spans are to be counted. They are known by this hash, should they come again. [`receipts`] may follow.
    Count(u64),
    /// A period of counting ends here. What was counted in those up to `sent` has arrived where it is stored.
    ///
    /// A restore sets the epoch of every entry to 0, and keeps the original one in `epoch`. It is part of the
    /// period's identity, which prevents counting a period again that was delivered before the backup.
    End { sent: Seq, epoch: Option<Epoch> },
    /// The entry has totals in which these parts are, by their hashes.
    Parts(Vec<u64>),
    /// The cluster itself generated the entry's samples, so a restore may replace them.
    Internal,
    /// Something that a newer build says, and that does not change the entry's spans.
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

/// What the section of an entry that is to be counted says of messages that were sent by spans of this shard, for
/// [`Receipts`](tricord_model::Receipts); mostly nothing.
#[must_use]
pub fn receipts(section: &[u8]) -> &[u8] {
    let of_count = span_note(section).and_then(|note| note.strip_prefix(&[COUNT]));
    of_count.and_then(|note| note.get(size_of::<u64>()..)).unwrap_or_default()
}
