//! The data that a simulated replica has for its old days: memtables, local generations and installed records.
//! Mirrors `Shard` in `querier/storage`, with one window per day.

use std::collections::BTreeMap;

use tricord_model::Seq;
use tricord_replication::{DayContents, TieringLog, TieringStep};

use super::stats::TieringEvent;
use super::writes::{ColdEntry, DAYS, EntryContent, SimObject, WriteSet};
use crate::mutation::ProtocolMutation;

/// A memtable or a local generation.
#[derive(Clone, Copy, Debug, Default)]
struct DayPart {
    first_seq: Seq,
    /// The part and its predecessors have the day's writes up to this entry. Zero in an open memtable.
    through: Seq,
    writes: WriteSet,
}

impl DayPart {
    /// Combines the part with the next one.
    fn combine(self, next: Self) -> Self {
        Self { first_seq: self.first_seq, through: next.through, writes: self.writes.combine(next.writes) }
    }
}

#[derive(Clone, Debug, Default)]
struct StoredDay {
    installed: Option<ColdEntry>,
    /// The local generations in write order.
    generations: Vec<DayPart>,
}

/// The state that survives a restart, and that snapshots and backups contain.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoredState {
    /// Replay starts after this entry.
    base: Seq,
    days: [StoredDay; DAYS],
    /// The state rows of freezes and records.
    pub(super) rows: BTreeMap<Seq, ColdEntry>,
}

#[derive(Default)]
struct HeadDay {
    sealed: Vec<DayPart>,
    open: Option<DayPart>,
    /// The day's writes in all applied entries, for the invariant checks only.
    applied_writes: WriteSet,
}

impl HeadDay {
    fn seal(&mut self, through: Seq) {
        self.sealed.extend(self.open.take().map(|memtable| DayPart { through, ..memtable }));
    }
}

/// An upload that is in progress or waits for its record to be appended.
pub(super) struct SimUpload {
    pub(super) record: ColdEntry,
    /// The objects that remain to be written.
    pub(super) pending: Vec<SimObject>,
}

/// The references that a sweep has read before it lists the bucket.
pub(super) struct SimSweep {
    pub(super) days: [DayContents; DAYS],
    pub(super) live: Vec<SimObject>,
}

/// The storage engine of one replica. It applies the entries of the WAL lazily, before each task.
#[derive(Default)]
pub(crate) struct SimStore {
    pub(crate) stored: StoredState,
    pub(super) applied: Seq,
    log: TieringLog<SimObject>,
    heads: [HeadDay; DAYS],
    pub(super) upload: Option<SimUpload>,
    pub(super) sweep: Option<SimSweep>,
    /// The events that have not been counted yet.
    pub(super) events: Vec<TieringEvent>,
}

impl SimStore {
    /// Discards the state in memory and ends the running tasks.
    pub(crate) fn crash(&mut self) {
        if self.upload.take().is_some() {
            self.events.push(TieringEvent::CrashDuringUpload);
        }
        self.sweep = None;
        self.rebuild();
    }

    /// Discards the entries that follow `after`. Running tasks continue.
    pub(crate) fn truncate(&mut self, after: Seq) {
        if self.log.iter().any(|(seq, _)| seq > after) {
            self.events.push(TieringEvent::TruncatedEntry);
        }
        self.rebuild();
    }

    /// Replaces all data with a snapshot or a backup. Running tasks continue.
    pub(crate) fn replace(&mut self, stored: StoredState) {
        if stored.days.iter().any(|day| day.installed.is_some()) {
            self.events.push(TieringEvent::SnapshotWithObjects);
        }
        self.stored = stored;
        self.rebuild();
    }

    /// Loads the state rows and prepares to replay the WAL.
    fn rebuild(&mut self) {
        self.applied = Seq(0);
        self.heads = Default::default();
        self.log = TieringLog::default();
        for (seq, entry) in &self.stored.rows {
            self.log.insert(*seq, entry.clone());
        }
    }

    /// Applies the next entry. `content` is `None` if the entry does not affect an old day.
    pub(super) fn apply(&mut self, content: Option<&EntryContent>, mutation: Option<ProtocolMutation>) {
        let (previous, seq) = (self.applied, self.applied.next());
        self.applied = seq;
        match content {
            Some(&EntryContent::LateWrite { day, write }) => {
                let flushed_through = match mutation {
                    Some(ProtocolMutation::ReplayColdWrites) => self.local_through(day),
                    _ => self.flushed_through(day),
                };
                let head = &mut self.heads[day];
                head.applied_writes = head.applied_writes.combine(write);
                if seq > self.stored.base.max(flushed_through) {
                    let memtable = head.open.get_or_insert(DayPart { first_seq: seq, ..DayPart::default() });
                    memtable.writes = memtable.writes.combine(write);
                }
            }
            Some(EntryContent::Tiering(entry)) if seq > self.stored.base => {
                if entry.freeze == seq {
                    self.heads[entry.day_ms as usize].seal(previous);
                }
                self.log.insert(seq, entry.clone());
            }
            Some(EntryContent::Tiering(_)) | None => {}
        }
    }

    pub(super) fn installed_record(&self, day: usize) -> Option<&ColdEntry> {
        self.stored.days[day].installed.as_ref()
    }

    pub(super) fn installed_objects(&self, day: usize) -> &[SimObject] {
        self.installed_record(day).map(|record| record.objects.as_slice()).unwrap_or_default()
    }

    pub(super) fn all_installed_objects(&self) -> Vec<SimObject> {
        (0..DAYS).flat_map(|day| self.installed_objects(day)).copied().collect()
    }

    pub(super) fn has_generations(&self, day: usize) -> bool {
        !self.stored.days[day].generations.is_empty()
    }

    fn local_through(&self, day: usize) -> Seq {
        self.stored.days[day].generations.last().map_or(Seq(0), |generation| generation.through)
    }

    fn flushed_through(&self, day: usize) -> Seq {
        self.local_through(day).max(self.installed_record(day).map_or(Seq(0), |record| record.freeze))
    }

    pub(super) fn day_contents(&self, day: usize) -> DayContents {
        let cold_through = self.installed_record(day).map(|record| record.freeze);
        let parts = self.stored.days[day].generations.iter().chain(&self.heads[day].sealed);
        DayContents { oldest_through: parts.map(|part| part.through).chain(cold_through).min(), cold_through }
    }

    pub(super) fn next_step(&self, day: usize, committed: Seq) -> TieringStep<SimObject> {
        self.log.next_step(day as i64, self.day_contents(day), committed)
    }

    /// Returns the writes in the local generations that precede a freeze.
    pub(super) fn frozen_writes(&self, day: usize, freeze: Seq) -> WriteSet {
        let frozen = self.stored.days[day].generations.iter().filter(|part| part.through < freeze);
        frozen.map(|part| part.writes).fold(WriteSet::default(), WriteSet::combine)
    }

    pub(super) fn seal(&mut self, day: usize) {
        self.heads[day].seal(self.applied);
    }

    /// Flushes the sealed memtables that are committed, with separate generations before and after a freeze.
    pub(super) fn flush(&mut self, day: usize, committed: Seq, mutation: Option<ProtocolMutation>) {
        let sealed = &mut self.heads[day].sealed;
        while let Some(first) = sealed.first().copied() {
            let boundary = self.log.next_freeze(day as i64, first.through);
            let boundary = boundary.filter(|_| mutation != Some(ProtocolMutation::FlushAcrossFreeze));
            let is_flushable = |memtable: &&DayPart| {
                memtable.through <= committed && boundary.is_none_or(|freeze| memtable.through < freeze)
            };
            let count = sealed.iter().take_while(is_flushable).count();
            let Some(generation) = sealed.drain(..count).reduce(DayPart::combine) else { return };
            self.stored.days[day].generations.push(generation);
        }
    }

    pub(super) fn has_memtables_before(&self, day: usize, freeze: Seq) -> bool {
        self.heads[day].sealed.iter().any(|memtable| memtable.through < freeze)
    }

    /// Compacts the generations that end by the base, unless one of them is frozen.
    pub(super) fn compact(&mut self, day: usize, mutation: Option<ProtocolMutation>) {
        let (base, generations) = (self.stored.base, &mut self.stored.days[day].generations);
        let count = generations.iter().take_while(|generation| generation.through <= base).count();
        if count < 2 {
            return;
        }
        let is_frozen = self.log.next_freeze(day as i64, generations[0].through).is_some();
        if is_frozen && mutation != Some(ProtocolMutation::CompactAcrossFreeze) {
            return;
        }
        let compacted = generations.drain(..count).reduce(DayPart::combine);
        generations.insert(0, compacted.expect("a compaction has sources"));
        self.events.push(TieringEvent::Compaction);
    }

    /// Replaces the data from before a record's freeze with its objects.
    pub(super) fn install(&mut self, record: &ColdEntry) {
        let day = &mut self.stored.days[record.day_ms as usize];
        day.generations.retain(|generation| generation.through >= record.freeze);
        day.installed = Some(record.clone());
        self.events.push(TieringEvent::InstalledRecord);
    }

    /// Writes the state rows of the committed entries, and advances the base up to `max_base`.
    pub(super) fn write_rows(&mut self, committed: Seq, max_base: Seq) {
        for (seq, entry) in self.log.iter().take_while(|(seq, _)| *seq <= committed) {
            self.stored.rows.entry(seq).or_insert_with(|| ColdEntry::clone(entry));
        }
        let memtables = self.heads.iter().flat_map(|head| head.sealed.iter().chain(&head.open));
        let unflushed = memtables.map(|memtable| Seq(memtable.first_seq.0 - 1));
        self.stored.base = self.stored.base.max(unflushed.fold(committed.min(max_base), Seq::min));
    }

    /// Removes the freezes and records that replay does not apply again and whose day has moved.
    pub(super) fn retire_entries(&mut self) {
        let is_done =
            |entry: &ColdEntry| !self.day_contents(entry.day_ms as usize).has_data_before(entry.freeze);
        let persisted = self.log.iter().take_while(|(seq, _)| *seq <= self.stored.base);
        let retired: Vec<Seq> = persisted.filter(|(_, entry)| is_done(entry)).map(|(seq, _)| seq).collect();
        for seq in retired {
            self.stored.rows.remove(&seq);
            self.log.remove(seq);
            self.events.push(TieringEvent::RetiredEntry);
        }
    }

    /// Checks that the memtables, generations and objects of a day have each applied write exactly once.
    pub(super) fn check_writes(&self, day: usize) -> Result<(), String> {
        // The generations in a snapshot can be ahead of its last entry, if the sender has just restarted.
        if self.applied < self.flushed_through(day) {
            return Ok(());
        }
        let (head, stored) = (&self.heads[day], &self.stored.days[day]);
        let parts = stored.generations.iter().chain(&head.sealed).chain(&head.open);
        let cold_writes = WriteSet::from_objects(self.installed_objects(day));
        let writes = parts.map(|part| part.writes).fold(cold_writes, WriteSet::combine);
        if writes == head.applied_writes {
            return Ok(());
        }
        Err(format!("day {day} has {writes:?} instead of {:?}: {stored:?}", head.applied_writes))
    }
}
