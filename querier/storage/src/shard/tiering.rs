//! Applies freezes and records to a shard, and tracks the days that are moving to cold storage.

use std::ops::Range;

use tricord_model::Seq;
use tricord_replication::{DayContents, TieringStep};

use crate::cold::entry::{RecordedObject, decode};
use crate::manifest::{ManifestEntry, day_len_ms, day_start};
use crate::shard::{PendingRow, Shard};
use crate::{Error, WalEntry};

impl Shard {
    /// Applies a freeze or a record. A freeze seals the day's memtables.
    pub(crate) fn apply_tiering_entry(&mut self, entry: &WalEntry) -> Result<(), Error> {
        let decoded = decode(&entry.payload, entry.seq)?;
        if decoded.freeze == entry.seq {
            let day = self.day_range(decoded.day_ms);
            let previous_seq = Seq(entry.seq.0.saturating_sub(1));
            self.windows.range_mut(day).for_each(|(_, window)| window.seal(previous_seq));
        }
        self.tiering.insert(entry.seq, decoded);
        self.pending_rows.push(entry.seq, PendingRow::Tiering(entry.seq));
        Ok(())
    }

    pub(crate) fn day_range(&self, day_ms: i64) -> Range<i64> {
        day_ms..day_ms.saturating_add(day_len_ms(self.window_len_ms()))
    }

    /// Returns the generations of a day that are in cold storage or can move there, in write order.
    pub(crate) fn day_generations(&self, day_ms: i64) -> impl Iterator<Item = (i64, ManifestEntry)> {
        let windows = self.manifest.range(self.day_range(day_ms));
        let all = windows.flat_map(|(window_ms, manifest)| manifest.iter().map(|entry| (*window_ms, *entry)));
        all.filter(|(_, entry)| entry.is_tierable())
    }

    /// Returns the last entry of each sealed memtable of a day.
    pub(crate) fn sealed_positions(&self, day_ms: i64) -> impl Iterator<Item = Seq> {
        let windows = self.windows.range(self.day_range(day_ms));
        windows.flat_map(|(_, window)| &window.sealed).map(|memtable| memtable.through)
    }

    /// Returns the last entry whose data for a window is in cold storage.
    pub(crate) fn cold_through(&self, window_ms: i64) -> Option<Seq> {
        let first = self.manifest.get(&day_start(window_ms, self.window_len_ms()))?.first()?;
        first.cold.map(|_| first.through)
    }

    /// Returns the first freeze that separates a window's data up to entry `through` from later data.
    pub(crate) fn next_freeze(&self, window_ms: i64, through: Seq) -> Option<Seq> {
        self.tiering.next_freeze(day_start(window_ms, self.window_len_ms()), through)
    }

    /// Returns whether a generation is about to be replaced by an object, and must not be rewritten.
    pub(crate) fn is_frozen(&self, window_ms: i64, entry: &ManifestEntry) -> bool {
        entry.is_tierable() && self.next_freeze(window_ms, entry.through).is_some()
    }

    /// Returns whether a day is part of a longer generation, which must be split before the day can move.
    pub(crate) fn is_in_month(&self, day_ms: i64) -> bool {
        self.month_generations(day_ms).next().is_some()
    }

    /// Returns whether a day that starts in `range` is frozen or in cold storage.
    pub(crate) fn has_cold_days(&self, range: Range<i64>) -> bool {
        let is_frozen = self.tiering.iter().any(|(_, entry)| range.contains(&entry.day_ms));
        let mut entries = self.manifest.range(range).flat_map(|(_, entries)| entries);
        is_frozen || entries.any(|entry| entry.cold.is_some())
    }

    pub(crate) fn day_contents(&self, day_ms: i64) -> DayContents {
        let stored = self.day_generations(day_ms).map(|(_, entry)| entry.through);
        let months = self.month_generations(day_ms).map(|entry| entry.through);
        let oldest_through = stored.chain(months).chain(self.sealed_positions(day_ms)).min();
        DayContents { oldest_through, cold_through: self.cold_through(day_ms) }
    }

    pub(crate) fn tiering_step(&self, day_ms: i64) -> TieringStep<RecordedObject> {
        self.tiering.next_step(day_ms, self.day_contents(day_ms), self.committed.get().min(self.applied.seq))
    }
}
