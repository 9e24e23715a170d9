//! The running totals of a shard's delta series.
//!
//! A series normally has one total in memory, the result of its last applied entry. Other versions exist only
//! while entries are in flight. The primary needs the result of the last validated entry, and a state row must
//! have the result of the last committed entry, because later entries may be truncated.
//!
//! A replay does not know which entries are committed, and keeping a version per entry would take memory in
//! proportion to the WAL. It discards the replaced totals, so the state rows must wait until the replayed entries
//! are committed or the shard is rebuilt.

use std::collections::VecDeque;
use std::collections::hash_map::Entry;

use tricord_model::{Sample, Seq};

use super::delta::{DeltaState, state_after_entry};
use super::paged_vec::PagedVec;
use crate::fast_map::FastMap;

/// The index of a series that has no total. It is beyond the end of any list.
const NO_TOTAL: u32 = u32::MAX;
/// The lists of totals in flight keep this capacity, so that the entries of small tenants allocate nothing.
const RETAINED_CAPACITY: usize = 56;

/// The total of the series `id` after the entry `seq`.
struct AppliedTotal {
    id: u32,
    /// Zero if the total was loaded from its state row.
    seq: Seq,
    state: DeltaState,
}

impl AppliedTotal {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.state.heap_bytes()
    }
}

/// The totals of all delta series in a shard. Methods identify a series by its registry slot and its ID.
#[derive(Default)]
pub(crate) struct RunningTotals {
    /// The current totals in arrival order, so that series that are written together share cache lines.
    applied: PagedVec<Option<AppliedTotal>>,
    /// The index in `applied` for each registry slot, up to the last slot with a total.
    indexes: Vec<u32>,
    free_indexes: Vec<u32>,
    /// On the primary, the results of entries that are validated but not yet applied, by series ID. They stay
    /// valid across epochs, because truncating the WAL of a shard rebuilds the shard.
    validated: FastMap<u32, DeltaState>,
    /// Unwritten totals, each with the uncommitted entry that replaced it, in WAL order.
    replaced: VecDeque<(Seq, AppliedTotal)>,
    /// The last entry whose totals were discarded from `replaced`.
    discarded_through: Seq,
    /// Unwritten totals of removed series. They are needed if the eviction is truncated.
    removed: Vec<AppliedTotal>,
    /// The state rows have the totals of all entries up to this one.
    persisted: Seq,
    bytes: usize,
}

impl RunningTotals {
    /// Returns the estimated memory usage in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    fn index(&self, slot: u32) -> usize {
        self.indexes.get(slot as usize).copied().unwrap_or(NO_TOTAL) as usize
    }

    fn applied_state(&self, slot: u32) -> Option<&DeltaState> {
        self.applied.get(self.index(slot))?.as_ref().map(|total| &total.state)
    }

    /// Returns the state to which the next increment is added.
    pub(crate) fn latest(&self, slot: u32, id: u32) -> Option<DeltaState> {
        self.validated.get(&id).or_else(|| self.applied_state(slot)).cloned()
    }

    /// Reserves memory for `count` calls of [`RunningTotals::set_validated`].
    pub(crate) fn reserve_validated(&mut self, count: usize) {
        self.validated.reserve(count);
    }

    /// Records the state that the primary computed during validation.
    pub(crate) fn set_validated(&mut self, id: u32, state: DeltaState) {
        self.validated.insert(id, state);
    }

    /// Applies the samples of a series in entry `seq`, unless its total already includes them.
    pub(crate) fn apply(&mut self, slot: u32, id: u32, seq: Seq, totals: &[Sample], increments: &[Sample]) {
        let Some(end_ms) = totals.last().map(|total| total.t_ms) else { return };
        let validated = self.take_validated(id, end_ms);
        let previous = self.applied_state(slot);
        if previous.is_some_and(|previous| previous.end_ms >= end_ms) {
            return;
        }

        let state = validated.or_else(|| state_after_entry(previous.cloned(), totals, increments));
        if let Some(state) = state {
            self.insert(slot, id, seq, state);
        }
    }

    /// Takes the state that was validated for the entry whose total ends at `end_ms`. The time identifies the
    /// entry, because each total of a series is later than the previous one.
    fn take_validated(&mut self, id: u32, end_ms: i64) -> Option<DeltaState> {
        if self.validated.is_empty() {
            return None;
        }

        match self.validated.entry(id) {
            Entry::Occupied(entry) if entry.get().end_ms <= end_ms => {
                Some(entry.remove()).filter(|state| state.end_ms == end_ms)
            }
            _ => None,
        }
    }

    /// Sets the total of a series after entry `seq`, which is zero for the contents of a state row.
    pub(crate) fn insert(&mut self, slot: u32, id: u32, seq: Seq, state: DeltaState) {
        let total = AppliedTotal { id, seq, state };
        self.bytes += total.bytes();

        match self.replace(slot, total) {
            Some(previous) if previous.seq > self.persisted => self.replaced.push_back((seq, previous)),
            Some(previous) => self.bytes -= previous.bytes(),
            None => {}
        }
    }

    fn replace(&mut self, slot: u32, total: AppliedTotal) -> Option<AppliedTotal> {
        let slot = slot as usize;
        if self.indexes.len() <= slot {
            self.indexes.resize(slot + 1, NO_TOTAL);
        }
        if self.indexes[slot] == NO_TOTAL {
            self.indexes[slot] = self.free_indexes.pop().unwrap_or_else(|| self.applied.push(None) as u32);
        }

        self.applied.get_mut(self.indexes[slot] as usize)?.replace(total)
    }

    /// Frees the totals that were replaced by the entries up to `through`.
    pub(crate) fn discard_replaced(&mut self, through: Seq) {
        let count = self.replaced.partition_point(|(replaced_seq, _)| *replaced_seq <= through);
        for (replaced_seq, total) in self.replaced.drain(..count) {
            self.discarded_through = replaced_seq;
            self.bytes -= total.bytes();
        }

        // One entry can update every series, so spare capacity could take more memory than the totals.
        if self.replaced.capacity() > 4 * self.replaced.len() {
            self.replaced.shrink_to(RETAINED_CAPACITY);
        }
        if self.validated.capacity() > 4 * self.validated.len() {
            self.validated.shrink_to(RETAINED_CAPACITY);
        }
    }

    /// Removes the total of a series, so that its slot can be reused.
    pub(super) fn remove(&mut self, slot: u32, id: u32) {
        self.validated.remove(&id);

        let index = self.index(slot);
        let Some(total) = self.applied.get_mut(index).and_then(Option::take) else { return };
        self.indexes[slot as usize] = NO_TOTAL;
        self.free_indexes.push(index as u32);

        if total.seq > self.persisted {
            self.removed.push(total);
        } else {
            self.bytes -= total.bytes();
        }
    }

    /// Frees unused memory and moves each total to the slot that `slot_of` returns for its series ID.
    pub(super) fn compact(&mut self, slot_of: impl Fn(u32) -> Option<u32>) {
        self.indexes = Vec::new();
        self.free_indexes = Vec::new();
        for total in self.applied.take_all().flatten() {
            if let Some(slot) = slot_of(total.id) {
                self.replace(slot, total);
            }
        }
    }

    /// Returns whether all totals that [`RunningTotals::rows_through`] needs for `through` are still in memory.
    pub(crate) fn has_rows_through(&self, through: Seq) -> bool {
        through >= self.discarded_through
    }

    /// Iterates over the series IDs and totals that bring the state rows up to `through`, the last entry that
    /// is both committed and applied. If an ID repeats, its last total is the newest.
    pub(crate) fn rows_through(&self, through: Seq) -> impl Iterator<Item = (u32, &DeltaState)> {
        let replaced_later = self.replaced.iter().filter(move |(replaced_seq, _)| *replaced_seq > through);
        self.removed
            .iter()
            .chain(replaced_later.map(|(_, total)| total))
            .chain(self.applied.iter().flatten())
            .filter(move |total| total.seq > self.persisted && total.seq <= through)
            .map(|total| (total.id, &total.state))
    }

    /// Records that the result of [`RunningTotals::rows_through`] is on disk.
    pub(crate) fn mark_persisted(&mut self, through: Seq) {
        self.persisted = through;

        let written = self.removed.extract_if(.., |total| total.seq <= through);
        self.bytes -= written.map(|total| total.bytes()).sum::<usize>();
        self.removed.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::{FloatHistogram, SampleValue};

    use super::*;
    use crate::metrics::delta::{DeltaOutcome, add_increment};

    /// Applies a total whose timestamp is the entry's sequence number.
    fn apply(totals: &mut RunningTotals, slot: u32, id: u32, seq: u64) {
        totals.apply(slot, id, Seq(seq), &[Sample::float(seq as i64, 1.0)], &[]);
    }

    fn rows(totals: &RunningTotals, through: u64) -> Vec<(u32, i64)> {
        totals.rows_through(Seq(through)).map(|(id, state)| (id, state.end_ms)).collect()
    }

    #[test]
    fn replica_reaches_primary_state_from_entries() {
        let mut primary = RunningTotals::default();
        let mut entries = Vec::new();
        for (start_ms, value) in [(10, 1.0), (30, 2.0), (20, 4.0), (40, 8.0)] {
            let increment = Sample { start_ms, ..Sample::float(start_ms + 10, value) };
            let mut state = primary.latest(0, 7);
            let total = match add_increment(&mut state, &increment) {
                DeltaOutcome::Total(total) => total,
                _ => state.as_mut().unwrap().reemit_total(),
            };
            primary.set_validated(7, state.unwrap());
            entries.push(([total], [increment]));
        }

        let mut replica = RunningTotals::default();
        for (seq, (totals, increments)) in (1..).map(Seq).zip(entries) {
            primary.apply(0, 7, seq, &totals, &increments);
            replica.apply(0, 7, seq, &totals, &increments);
            assert_eq!(primary.applied_state(0), replica.applied_state(0));

            replica.apply(0, 7, seq, &totals, &increments);
            assert_eq!(replica.bytes(), primary.bytes(), "applied twice");
        }
        assert!(primary.validated.is_empty());
        assert_eq!(replica.latest(0, 7).map(|state| state.total), Some(SampleValue::Float(15.0)));
    }

    #[test]
    fn rows_have_the_latest_committed_totals_that_changed() {
        let mut totals = RunningTotals::default();
        apply(&mut totals, 1, 8, 1);
        (1..=5).for_each(|seq| apply(&mut totals, 0, 7, seq));

        totals.discard_replaced(Seq(3));
        assert_eq!(rows(&totals, 3), [(7, 3), (8, 1)]);

        totals.mark_persisted(Seq(3));
        assert!(rows(&totals, 3).is_empty());
        assert_eq!(rows(&totals, 4), [(7, 4)]);
        assert_eq!(rows(&totals, 5), [(7, 5)]);

        totals.discard_replaced(Seq(5));
        assert_eq!(totals.bytes(), 2 * size_of::<AppliedTotal>());
    }

    #[test]
    fn totals_follow_their_series_when_slots_change() {
        let mut totals = RunningTotals::default();
        apply(&mut totals, 3, 7, 1);
        totals.remove(3, 7);
        assert_eq!(totals.latest(3, 8), None);

        apply(&mut totals, 3, 8, 2);
        totals.compact(|_| Some(0));
        assert_eq!(totals.latest(0, 8).map(|state| state.end_ms), Some(2));
        assert_eq!(totals.latest(3, 9), None);
        assert_eq!(rows(&totals, 2), [(7, 1), (8, 2)]);
    }

    #[test]
    fn counts_the_histograms_of_all_versions() {
        let histogram = FloatHistogram { positive_buckets: vec![1.0; 1_000], ..Default::default() };
        let value = SampleValue::Histogram(histogram.into());
        let mut totals = RunningTotals::default();
        for seq in 1..=3 {
            let total = Sample { t_ms: seq as i64, start_ms: 0, value: value.clone() };
            totals.apply(0, 7, Seq(seq), &[total], &[]);
        }
        assert_eq!(totals.bytes() / 8_000, 3);

        totals.discard_replaced(Seq(2));
        assert_eq!(totals.bytes() / 8_000, 2);

        totals.remove(0, 7);
        totals.discard_replaced(Seq(3));
        totals.mark_persisted(Seq(3));
        assert_eq!(totals.bytes(), 0);
    }
}
