//! Which entries of a shard's log have spans that are still to be counted, for metrics that are made of them.
//!
//! Entries that end a period cut the log into periods, and what was counted in one is a function of the entries in it and in
//! the [`PERIODS_BEFORE`] before. So every replica can count again what the one before it may not have sent, if it has these
//! entries: the log keeps them until a later end says that all of it has arrived.

use std::collections::VecDeque;

use bytes::Bytes;
use tricord_model::{Epoch, Seq, ShardId, Tenant, span_note};

use super::note::Note;
use crate::shard::payload::{Others, PayloadReader, PayloadWriter};
use crate::{Error, Store, Validated};

/// So many periods before one decide with it what is counted in it.
const PERIODS_BEFORE: usize = 2;
/// Entries that are kept for counting have so many bytes at most. Where there are more nobody counts, and none is kept.
const MAX_BYTES: u64 = 64 << 20;

/// Entries that came since the last look are at hand, up to so many bytes. Others are read from the log.
const MAX_FRESH: u64 = 8 << 20;

/// What is still to be counted of a shard's spans.
#[derive(Debug, Default)]
pub(crate) struct ToCount {
    /// Entries with spans, and how many bytes they have.
    entries: VecDeque<(Seq, u64)>,
    bytes: u64,
    /// Entries that end a period.
    ends: VecDeque<Seq>,
    /// What was counted up to this end has arrived.
    sent: Seq,
    /// The last entry that ended a period.
    last_end: Seq,
    fresh: Fresh,
}

/// The newest entries, for whoever counts them soon: reading them from the log would cost more than counting.
#[derive(Debug, Default)]
struct Fresh {
    payloads: VecDeque<(Seq, Bytes)>,
    bytes: u64,
    /// Whether somebody has looked for entries in this period.
    is_asked: bool,
    /// Whether anybody did so in the one before, or does now.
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

/// An entry that matters for counting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SpanEntry {
    /// It has spans of a tenant, for [`SpansView`](tricord_model::SpansView).
    Spans(Tenant, Bytes),
    /// It ends a period, and was written under this epoch.
    End(Epoch),
}

impl ToCount {
    /// Notes an entry with spans.
    pub(crate) fn spans(&mut self, seq: Seq, payload: &Bytes) {
        self.fresh.push(seq, payload);
        self.entries.push_back((seq, payload.len() as u64));
        self.bytes += payload.len() as u64;
        if self.bytes > MAX_BYTES {
            let fresh = std::mem::take(&mut self.fresh);
            *self = Self { sent: self.sent, last_end: self.last_end, fresh, ..Self::default() };
        }
    }

    /// Notes an entry that ends a period.
    pub(crate) fn end(&mut self, seq: Seq, sent: Seq) {
        self.fresh.end_period();
        self.sent = self.sent.max(sent);
        self.last_end = seq;
        self.ends.push_back(seq);
        let arrived = self.ends.partition_point(|end| *end <= self.sent);
        // The end before the first period that is needed is where that begins.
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

    /// The entry up to which the log is not needed for counting; `None` where nothing is to be counted.
    pub(crate) fn floor(&self) -> Option<Seq> {
        let first = self.entries.front()?.0;
        let first = self.ends.front().map_or(first, |end| first.min(*end));
        Some(Seq(first.0.saturating_sub(1)))
    }

    /// Entries after one and up to another, with their bytes where they have spans.
    fn between(&self, after: Seq, through: Seq) -> Vec<(Seq, u64)> {
        let ends = self.ends.iter().map(|end| (*end, 0));
        let mut all: Vec<_> = self.entries.iter().copied().chain(ends).collect();
        all.retain(|(seq, _)| *seq > after && *seq <= through);
        all.sort_unstable();
        all
    }
}

impl Store {
    /// Whether a shard has spans that are still to be counted, or that may decide what later ones count for. A fenced one has
    /// none: it may not know what of them has arrived.
    #[must_use]
    pub fn has_spans_to_count(&self, shard: ShardId) -> bool {
        self.core.find(shard).is_some_and(|handle| {
            let state = handle.state.read();
            state.damage.is_none() && !state.to_count.entries.is_empty()
        })
    }

    /// The end of a period up to which everything that was counted of a shard's spans has arrived.
    #[must_use]
    pub fn spans_sent(&self, shard: ShardId) -> Seq {
        self.core.find(shard).map_or(Seq(0), |handle| handle.state.read().to_count.sent)
    }

    /// Returns the last applied entry that ended a period of the shard, or 0. Does not wait for the WAL replay.
    #[must_use]
    pub fn last_span_period_end(&self, shard: ShardId) -> Seq {
        self.core.shards.find(shard).map_or(Seq(0), |handle| handle.state.read().to_count.last_end)
    }

    /// Committed entries after one that matter for counting spans, up to about `max_bytes` but at least one.
    ///
    /// # Errors
    /// [`Error`] where the log is damaged or the disk fails.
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
            // One that was cut off the log or trimmed meanwhile matters no more.
            let Some(entry) = entries.into_iter().flatten().next().filter(|entry| entry.seq == seq) else {
                break;
            };
            found.extend(read(&entry.payload, entry.epoch)?.map(|read| (seq, read)));
        }
        Ok(found)
    }

    /// The entry that ends a period of a shard. What was counted up to the end `sent` has arrived.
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
    /// A section of spans that has this note and no span.
    pub(crate) fn section(&self) -> Vec<u8> {
        tricord_model::encode_spans_with_note(&[], &self.encode())
    }
}

/// What the payload of an entry means for counting. Only ends need the epoch.
fn read(bytes: &Bytes, epoch: Epoch) -> Result<Option<SpanEntry>, Error> {
    Ok(match read_note(bytes)? {
        (tenant, spans, Some(Note::Count(_))) => Some(SpanEntry::Spans(tenant, spans)),
        (_, _, Some(Note::End { epoch: original, .. })) => Some(SpanEntry::End(original.unwrap_or(epoch))),
        _ => None,
    })
}

/// Decodes a payload's tenant, its span section, and the note in that section.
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
        // What the first period had is out, and still decides about the two behind it.
        log.end(Seq(9), Seq(6));
        log.end(Seq(10), Seq(9));
        assert_eq!(log.floor(), Some(Seq(4)));
        log.end(Seq(11), Seq(10));
        assert_eq!(log.floor(), Some(Seq(5)), "entry 6 is where the second period begins");
        assert_eq!(log.entries, [(Seq(8), 10)]);
        // Nothing new comes: soon nothing is needed.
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
