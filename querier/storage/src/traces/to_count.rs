//! Tracks the WAL entries of a shard whose spans still have to be counted for span metrics.
//!
//! Period-end entries divide the WAL into periods. The metrics of a period depend only on its entries and
//! those of the previous [`LOOKBACK_PERIODS`] periods. A new primary can therefore recompute what its
//! predecessor may not have delivered. The WAL keeps these entries until a later period end confirms the
//! delivery.

use std::collections::VecDeque;

use bytes::Bytes;
use tricord_model::{Epoch, Seq, ShardId, Tenant, span_note};

use super::note::Note;
use crate::shard::payload::{Others, PayloadReader, PayloadWriter};
use crate::{Error, Store, Validated};

/// The number of earlier periods that affect the metrics of a period.
const PERIODS_BEFORE: usize = 2;
/// A larger backlog means that nothing is consuming it. It is then discarded, so that the WAL can be trimmed.
const MAX_BYTES: u64 = 64 << 20;

/// Size limit for the payloads cached since the last poll. Other entries are read from the WAL.
const MAX_FRESH: u64 = 8 << 20;

/// The WAL entries of a shard that span metrics still need.
#[derive(Debug, Default)]
pub(crate) struct ToCount {
    /// The sequence number and size in bytes of each entry with spans.
    entries: VecDeque<(Seq, u64)>,
    bytes: u64,
    /// Entries that end a period.
    ends: VecDeque<Seq>,
    /// The period end up to which all metrics have been delivered.
    sent: Seq,
    /// The last entry that ended a period.
    last_end: Seq,
    fresh: Fresh,
}

/// Cache of the newest payloads, because reading them from the WAL would cost more than counting their spans.
#[derive(Debug, Default)]
struct Fresh {
    payloads: VecDeque<(Seq, Bytes)>,
    bytes: u64,
    /// Whether the consumer has polled in the current period.
    is_asked: bool,
    /// Whether the consumer has polled in the current or previous period. Otherwise nothing is cached.
    is_kept: bool,
}

impl Fresh {
    fn push(&mut self, seq: Seq, payload: &Bytes) {
        if self.is_kept && self.bytes + payload.len() as u64 <= MAX_FRESH {
            self.bytes += payload.len() as u64;
            self.payloads.push_back((seq, payload.clone()));
        }
    }

    fn take(&mut self) -> VecDeque<(Seq, Bytes)> {
        (self.is_asked, self.is_kept, self.bytes) = (true, true, 0);
        std::mem::take(&mut self.payloads)
    }

    fn end_period(&mut self) {
        self.is_kept = std::mem::take(&mut self.is_asked);
        if !self.is_kept {
            *self = Self::default();
        }
    }
}

/// A WAL entry that is relevant to span metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpanEntry {
    /// A tenant's encoded spans, to be read with [`SpansView`](tricord_model::SpansView).
    Spans(Tenant, Bytes),
    /// The end of a period, with the epoch in which it was written.
    End(Epoch),
}

impl ToCount {
    /// Records an entry with spans.
    pub(crate) fn spans(&mut self, seq: Seq, payload: &Bytes) {
        self.fresh.push(seq, payload);
        self.entries.push_back((seq, payload.len() as u64));
        self.bytes += payload.len() as u64;
        if self.bytes > MAX_BYTES {
            let fresh = std::mem::take(&mut self.fresh);
            *self = Self { sent: self.sent, last_end: self.last_end, fresh, ..Self::default() };
        }
    }

    /// Records a period end, and drops the entries that no undelivered period depends on.
    pub(crate) fn end(&mut self, seq: Seq, sent: Seq) {
        self.fresh.end_period();
        self.sent = self.sent.max(sent);
        self.last_end = seq;
        self.ends.push_back(seq);
        let arrived = self.ends.partition_point(|end| *end <= self.sent);
        // Keep one extra period end, which marks the start of the first period that is still needed.
        self.ends.drain(..arrived.saturating_sub(PERIODS_BEFORE + 1));
        if arrived > PERIODS_BEFORE {
            let begin = self.ends.front().copied().unwrap_or_default();
            let done = self.entries.partition_point(|(seq, _)| *seq <= begin);
            self.bytes -= self.entries.drain(..done).map(|(_, bytes)| bytes).sum::<u64>();
        }
        if self.entries.is_empty() {
            self.ends.clear();
        }
    }

    /// Returns the entry up to which span metrics no longer need the WAL, or `None` if the backlog is empty.
    pub(crate) fn floor(&self) -> Option<Seq> {
        let first = self.entries.front()?.0;
        let first = self.ends.front().map_or(first, |end| first.min(*end));
        Some(Seq(first.0.saturating_sub(1)))
    }

    /// Returns the entries in `(after, through]` with their sizes. Period ends have size 0.
    fn between(&self, after: Seq, through: Seq) -> Vec<(Seq, u64)> {
        let ends = self.ends.iter().map(|end| (*end, 0));
        let mut all: Vec<_> = self.entries.iter().copied().chain(ends).collect();
        all.retain(|(seq, _)| *seq > after && *seq <= through);
        all.sort_unstable();
        all
    }
}

impl Store {
    /// Returns whether a shard has spans that are uncounted or that affect later periods. Returns `false` for
    /// a fenced shard, because its delivery state may be incomplete.
    #[must_use]
    pub fn has_spans_to_count(&self, shard: ShardId) -> bool {
        self.core.find(shard).is_some_and(|handle| {
            let state = handle.state.read();
            state.damage.is_none() && !state.to_count.entries.is_empty()
        })
    }

    /// Returns the period end up to which a shard's span metrics have been delivered.
    #[must_use]
    pub fn spans_sent(&self, shard: ShardId) -> Seq {
        self.core.find(shard).map_or(Seq(0), |handle| handle.state.read().to_count.sent)
    }

    /// Returns the last applied entry that ended a period of the shard, or 0. Does not wait for the WAL
    /// replay.
    #[must_use]
    pub fn last_span_period_end(&self, shard: ShardId) -> Seq {
        self.core.shards.find(shard).map_or(Seq(0), |handle| handle.state.read().to_count.last_end)
    }

    /// Returns the committed entries after `after` that are relevant to span metrics, up to about `max_bytes`
    /// but at least one.
    ///
    /// # Errors
    /// [`Error`] if the WAL is corrupt or cannot be read.
    pub fn spans_to_count(
        &self,
        shard: ShardId,
        after: Seq,
        max_bytes: u64,
    ) -> Result<Vec<(Seq, SpanEntry)>, Error> {
        let Some(handle) = self.core.find(shard) else { return Ok(Vec::new()) };
        let (wanted, mut fresh) = {
            let mut state = handle.state.write();
            if state.damage.is_some() {
                return Ok(Vec::new());
            }
            (state.to_count.between(after, state.committed), state.to_count.fresh.take())
        };
        let (mut found, mut bytes) = (Vec::new(), 0);
        for (seq, size) in wanted {
            if bytes > 0 && bytes + size > max_bytes {
                break;
            }
            bytes += size;
            while fresh.front().is_some_and(|(first, _)| *first < seq) {
                fresh.pop_front();
            }
            if let Some((_, payload)) = fresh.front().filter(|(first, _)| *first == seq) {
                found.extend(read(payload, Epoch::default())?.map(|read| (seq, read)));
                continue;
            }
            let entries = self.entries(shard, Seq(seq.0.saturating_sub(1)), 1)?;
            // The entry has since been truncated or trimmed from the WAL.
            let Some(entry) = entries.into_iter().flatten().next().filter(|entry| entry.seq == seq) else {
                break;
            };
            found.extend(read(&entry.payload, entry.epoch)?.map(|read| (seq, read)));
        }
        Ok(found)
    }

    /// Returns an entry that ends a period and records that metrics have been delivered up to the period end
    /// `delivered`.
    #[must_use]
    pub fn span_period_end(&self, sent: Seq) -> Validated {
        Validated { payload: period_end_payload(sent, None), ..Validated::default() }
    }
}

fn period_end_payload(sent: Seq, epoch: Option<Epoch>) -> Bytes {
    let mut others = Others::default();
    let [spans, ..] = &mut others.events;
    *spans = Note::End { sent, epoch }.section().into();
    PayloadWriter::default().finish(&Tenant::own(), &others)
}

/// Returns the payload of a backup's entry as it is restored: the end of a period keeps its original `epoch`.
pub(crate) fn restored_payload(payload: Bytes, epoch: Epoch) -> Bytes {
    /// An entry that ends a period is much smaller than this, so larger entries need no decoding.
    const MAX_PERIOD_END_BYTES: usize = 256;
    match (payload.len() <= MAX_PERIOD_END_BYTES).then(|| read_note(&payload)) {
        Some(Ok((_, _, Some(Note::End { sent, epoch: None })))) => period_end_payload(sent, Some(epoch)),
        _ => payload,
    }
}

impl Note {
    /// Encodes a span section with this metadata and no spans.
    pub(crate) fn section(&self) -> Vec<u8> {
        tricord_model::encode_spans_with_note(&[], &self.encode())
    }
}

/// Decodes a payload for span metrics. `epoch` is used only for period ends.
fn read(bytes: &Bytes, epoch: Epoch) -> Result<Option<SpanEntry>, Error> {
    Ok(match read_note(bytes)? {
        (tenant, spans, Some(Note::Count(_))) => Some(SpanEntry::Spans(tenant, spans)),
        (_, _, Some(Note::End { epoch: original, .. })) => Some(SpanEntry::End(original.unwrap_or(epoch))),
        _ => None,
    })
}

/// Decodes a payload's tenant, its span section, and the metadata in that section.
fn read_note(bytes: &Bytes) -> Result<(Tenant, Bytes, Option<Note>), Error> {
    let mut payload = PayloadReader::new(bytes)?;
    let tenant = payload.tenant.clone();
    let mut samples = Vec::new();
    while payload.single()?.is_some() || payload.next(&mut samples)?.is_some() {}
    let others = payload.finish()?;
    let [spans, ..] = &others.events;
    let note = span_note(spans.whole()).map(Note::read).transpose()?;
    Ok((tenant, bytes.slice_ref(spans.whole()), note))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_stay_until_what_depends_on_them_has_arrived() {
        let mut log = ToCount::default();
        assert_eq!(log.floor(), None);
        let ten = Bytes::from_static(&[0; 10]);
        log.spans(Seq(5), &ten);
        log.end(Seq(6), Seq(0));
        log.spans(Seq(8), &ten);
        assert_eq!(log.floor(), Some(Seq(4)));
        assert_eq!(log.between(Seq(5), Seq(8)), [(Seq(6), 0), (Seq(8), 10)]);
        // The first period is delivered, but the next two still depend on it.
        log.end(Seq(9), Seq(6));
        log.end(Seq(10), Seq(9));
        assert_eq!(log.floor(), Some(Seq(4)));
        log.end(Seq(11), Seq(10));
        assert_eq!(log.floor(), Some(Seq(5)), "entry 6 is where the second period begins");
        assert_eq!(log.entries, [(Seq(8), 10)]);
        // Without new spans, the backlog drains.
        log.end(Seq(12), Seq(11));
        assert_eq!((log.floor(), log.ends.len(), log.bytes), (None, 0, 0));
    }

    #[test]
    fn where_nobody_counts_the_log_is_not_kept_for_ever() {
        let mut log = ToCount::default();
        let large = Bytes::from(vec![0; 1 << 20]);
        log.fresh.take();
        (1..100).for_each(|seq| log.spans(Seq(seq), &large));
        assert!(log.bytes <= MAX_BYTES && log.floor() > Some(Seq(50)));
        assert!(log.fresh.bytes <= MAX_FRESH);
    }
}
