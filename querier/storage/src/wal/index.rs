//! In-memory index of each shard's entries in the WAL.

use std::collections::{BTreeMap, VecDeque};

use tricord_model::{Epoch, Seq, ShardId};

use super::entry_locations::LocationQueue;
use super::{RecordHeader, RecordKind};
use crate::{Error, WalPosition};

/// The location of an entry's record in the WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryLocation {
    pub(crate) segment: u64,
    pub(crate) offset: u32,
    pub(crate) len: u32,
}

/// The entries of one shard. Sequence numbers are contiguous, so an entry's index in `locations` determines
/// its number.
#[derive(Clone, Debug, Default)]
struct ShardIndex {
    /// The position of the entry that precedes the first entry in `locations`.
    base: WalPosition,
    /// Whether `base` has been set, explicitly or by inference from the first entry found.
    has_base: bool,
    locations: LocationQueue,
    /// The first entry of each run of entries with the same epoch.
    epochs: VecDeque<WalPosition>,
}

impl ShardIndex {
    fn last(&self) -> WalPosition {
        let seq = Seq(self.base.seq.0 + self.locations.len() as u64);
        WalPosition {
            seq,
            epoch: if self.locations.is_empty() { self.base.epoch } else { self.epoch_for(seq) },
        }
    }

    fn epoch_for(&self, seq: Seq) -> Epoch {
        self.epochs.iter().rev().find(|run| run.seq <= seq).map_or(self.base.epoch, |run| run.epoch)
    }

    fn push(&mut self, seq: Seq, epoch: Epoch, location: EntryLocation) {
        if self.epochs.back().is_none_or(|run| run.epoch != epoch) {
            self.epochs.push_back(WalPosition { seq, epoch });
        }
        self.locations.push(location);
    }

    fn truncate_after(&mut self, after: Seq) {
        let remaining_len = after.0.saturating_sub(self.base.seq.0) as usize;
        self.locations.truncate(remaining_len);
        while self.epochs.back().is_some_and(|run| run.seq > after) {
            self.epochs.pop_back();
        }
        if after < self.base.seq {
            // This happens only during recovery. Truncated entries do not prevent trimming, so the segment
            // with the first of them may have been removed while this `Truncate` record remained. In that
            // case, the base was inferred from a later entry, which is also truncated.
            self.base = WalPosition { seq: after, epoch: Epoch(0) };
        }
    }

    /// Drops the entries up to and including `seq`, which becomes the base.
    fn drop_through(&mut self, seq: Seq) {
        if seq <= self.base.seq {
            return;
        }
        let epoch = self.epoch_for(seq);
        self.locations.drop_first((seq.0 - self.base.seq.0) as usize);
        self.base = WalPosition { seq, epoch };
        while self.epochs.get(1).is_some_and(|run| run.seq <= seq.next()) {
            self.epochs.pop_front();
        }
        if let Some(run) = self.epochs.front_mut() {
            run.seq = run.seq.max(seq.next());
        }
        if self.locations.is_empty() {
            self.epochs.clear();
        }
    }

    /// Returns the last entry in `segment` or an earlier segment.
    fn last_entry_through(&self, segment: u64) -> Option<Seq> {
        let count = self.locations.partition_point(|location| location.segment <= segment);
        (count > 0).then(|| Seq(self.base.seq.0 + count as u64))
    }
}

/// The WAL entries of all shards.
#[derive(Default)]
pub(crate) struct WalIndex {
    shards: BTreeMap<ShardId, ShardIndex>,
}

impl WalIndex {
    /// Indexes a record during recovery. Returns a description of the problem if the record is out of
    /// sequence.
    pub(crate) fn replay(&mut self, segment: u64, record: &RecordHeader) -> Result<(), String> {
        let shard = self.shards.entry(record.shard).or_default();
        match record.kind {
            RecordKind::Entry => {
                if !shard.has_base && shard.locations.is_empty() {
                    shard.base = WalPosition { seq: Seq(record.seq.0.saturating_sub(1)), epoch: Epoch(0) };
                    shard.has_base = true;
                }

                let expected = shard.last().seq.next();
                if record.seq != expected {
                    return Err(format!(
                        "found entry {} of shard {}, but expected entry {expected}",
                        record.seq, record.shard
                    ));
                }

                let location = EntryLocation { segment, offset: record.offset as u32, len: record.len };
                shard.push(record.seq, record.epoch, location);
            }
            RecordKind::Truncate => shard.truncate_after(record.seq),
            RecordKind::Reset => {
                let base = WalPosition { seq: record.seq, epoch: record.epoch };
                *shard = ShardIndex { base, has_base: true, ..ShardIndex::default() };
            }
        }
        Ok(())
    }

    /// Sets the position up to which a shard's state is stored outside the WAL.
    pub(crate) fn set_base(&mut self, id: ShardId, base: WalPosition) -> Result<(), Error> {
        let shard = self.shards.entry(id).or_default();
        if shard.locations.is_empty() {
            if shard.base.seq <= base.seq {
                *shard = ShardIndex { base, has_base: true, ..ShardIndex::default() };
            }
            return Ok(());
        }

        if shard.last().seq < base.seq {
            // The entries were flushed, but the unsynced tail of the WAL was lost. Continue from the flushed
            // position.
            *shard = ShardIndex { base, has_base: true, ..ShardIndex::default() };
            return Ok(());
        }

        if shard.base.seq > base.seq {
            return Err(Error::corrupt(format!(
                "the WAL is missing entries {} to {} of shard {id}; restore the WAL, or give this node \
                 a new data directory so that its shards are copied again",
                base.seq.next(),
                shard.base.seq
            )));
        }

        if shard.base.seq == base.seq {
            shard.base = base;
        }
        Ok(())
    }

    pub(crate) fn shards(&self) -> Vec<ShardId> {
        self.shards.keys().copied().collect()
    }

    pub(crate) fn remove_shard(&mut self, shard: ShardId) {
        self.shards.remove(&shard);
    }

    /// Returns the locations of a shard's entries in a segment.
    #[cfg(test)]
    pub(crate) fn locations_in_segment(&self, shard: ShardId, segment: u64) -> Vec<EntryLocation> {
        let Some(ShardIndex { locations, .. }) = self.shards.get(&shard) else { return Vec::new() };
        let from = locations.partition_point(|location| location.segment < segment);
        locations.iter_from(from).take_while(|location| location.segment == segment).copied().collect()
    }

    pub(crate) fn last(&self, shard: ShardId) -> WalPosition {
        self.shards.get(&shard).map(ShardIndex::last).unwrap_or_default()
    }

    /// Returns [`Error::SequenceGap`] unless `seq` directly follows the shard's last entry.
    pub(crate) fn check_next_seq(&self, shard: ShardId, seq: Seq) -> Result<(), Error> {
        let last = self.last(shard).seq;
        if seq == last.next() { Ok(()) } else { Err(Error::SequenceGap { shard, seq, last }) }
    }

    pub(crate) fn append(&mut self, shard: ShardId, position: WalPosition, location: EntryLocation) {
        self.shards.entry(shard).or_default().push(position.seq, position.epoch, location);
    }

    pub(crate) fn apply_control(&mut self, kind: RecordKind, id: ShardId, position: WalPosition) {
        let shard = self.shards.entry(id).or_default();
        match kind {
            RecordKind::Truncate => shard.truncate_after(position.seq),
            RecordKind::Reset => {
                *shard = ShardIndex { base: position, has_base: true, ..ShardIndex::default() }
            }
            RecordKind::Entry => {}
        }
    }

    pub(crate) fn epoch_at(&self, shard: ShardId, seq: Seq) -> Option<Epoch> {
        let shard = self.shards.get(&shard)?;
        match seq {
            seq if seq == shard.base.seq => Some(shard.base.epoch),
            seq if seq < shard.base.seq || seq > shard.last().seq => None,
            seq => Some(shard.epoch_for(seq)),
        }
    }

    /// Returns the locations of all entries after `after`, or `None` if some have been trimmed.
    pub(crate) fn locations_after(
        &self,
        shard: ShardId,
        after: Seq,
    ) -> Option<impl Iterator<Item = &EntryLocation>> {
        let shard = self.shards.get(&shard);
        let from = after.0.checked_sub(shard.map_or(0, |shard| shard.base.seq.0))? as usize;
        Some(shard.into_iter().flat_map(move |shard| shard.locations.iter_from(from)))
    }

    /// Returns the locations of the entries after `after`, up to `max_bytes` but at least one. Returns `None`
    /// if some have been trimmed.
    pub(crate) fn locations(
        &self,
        shard: ShardId,
        after: Seq,
        max_bytes: usize,
    ) -> Option<Vec<EntryLocation>> {
        let mut bytes = 0;
        let mut locations = Vec::new();
        for location in self.locations_after(shard, after)? {
            bytes += location.len as usize;
            if bytes > max_bytes && !locations.is_empty() {
                break;
            }
            locations.push(*location);
        }
        Some(locations)
    }

    /// Returns whether no shard needs its entries in `segment` or earlier segments. A shard without a trim
    /// point needs none.
    pub(crate) fn is_segment_obsolete(
        &self,
        segment: u64,
        trim_point: &dyn Fn(ShardId) -> Option<Seq>,
    ) -> bool {
        self.last_entries_through(segment)
            .into_iter()
            .all(|(shard, last)| trim_point(shard).is_none_or(|seq| last <= seq))
    }

    /// Returns each shard's last entry in `segment` or an earlier segment.
    pub(crate) fn last_entries_through(&self, segment: u64) -> Vec<(ShardId, Seq)> {
        let last =
            |(id, shard): (&ShardId, &ShardIndex)| shard.last_entry_through(segment).map(|last| (*id, last));
        self.shards.iter().filter_map(last).collect()
    }

    /// Drops the entries in `segment` and all earlier segments.
    pub(crate) fn trim(&mut self, segment: u64) {
        for shard in self.shards.values_mut() {
            if let Some(seq) = shard.last_entry_through(segment) {
                shard.drop_through(seq);
            }
        }
    }
}
