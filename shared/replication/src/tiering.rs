//! The log entries through which the replicas of a shard agree on its objects in cold storage.
//!
//! Replicas flush and compact independently, so their files differ. Two entries move a day of data:
//!
//! 1. A *freeze* at sequence number S. No replica combines that day's data from before S with later data.
//! 2. A *record*, which lists the objects that hold the day's data up to S. Once the record is committed, each
//!    replica *installs* it: it replaces all of its data from before S, including older objects, with the
//!    listed objects.
//!
//! Any primary can complete a freeze, and a freeze has at most one record. An object that a committed record
//! omits is therefore never referenced again; see [`DayContents::supersedes`].

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_model::Seq;

/// A freeze or a record. `T` describes an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TieringEntry<T> {
    /// The start of the day in Unix milliseconds.
    pub day_ms: i64,
    /// The sequence number of the freeze: the entry's own, or that of the freeze that a record completes.
    pub freeze: Seq,
    /// The objects of a record. A freeze has none.
    pub objects: Vec<T>,
}

/// The data that one replica has for a day. Each part of it, in memory, on disk or in cold storage, holds the
/// writes up to some entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DayContents {
    /// The lowest entry at which a part ends, or `None` if the day has no sealed or stored data.
    pub oldest_through: Option<Seq>,
    /// The freeze of the installed record, if there is one.
    pub cold_through: Option<Seq>,
}

impl DayContents {
    /// Returns whether the replica still has data that `freeze` separates from later data.
    #[must_use]
    pub fn has_data_before(&self, freeze: Seq) -> bool {
        self.oldest_through.is_some_and(|through| through < freeze)
    }

    /// Returns whether an object that was uploaded for `freeze` is garbage unless the installed record lists
    /// it. This depends only on committed entries, so it also holds on a stale replica.
    #[must_use]
    pub fn supersedes(&self, freeze: Seq) -> bool {
        self.cold_through.is_some_and(|through| freeze <= through)
    }
}

/// The next step in moving a day to cold storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TieringStep<T> {
    /// No move is in progress. The primary may append a freeze.
    Idle,
    /// An entry must be committed first.
    Wait,
    /// The primary must upload the data before this freeze and append a record.
    Upload(Seq),
    /// The replica must install this record.
    Install(Arc<TieringEntry<T>>),
}

/// The applied freezes and records that a replica still needs, by sequence number.
#[derive(Debug)]
pub struct TieringLog<T> {
    entries: BTreeMap<Seq, Arc<TieringEntry<T>>>,
}

impl<T> Default for TieringLog<T> {
    fn default() -> Self {
        Self { entries: BTreeMap::new() }
    }
}

impl<T> TieringLog<T> {
    /// Adds an applied entry, which need not be committed.
    pub fn insert(&mut self, seq: Seq, entry: TieringEntry<T>) {
        self.entries.insert(seq, Arc::new(entry));
    }

    /// Removes an entry. This is safe once the replica has no data from before its freeze.
    pub fn remove(&mut self, seq: Seq) {
        self.entries.remove(&seq);
    }

    /// Returns the entry with a sequence number.
    #[must_use]
    pub fn get(&self, seq: Seq) -> Option<&TieringEntry<T>> {
        self.entries.get(&seq).map(|entry| &**entry)
    }

    /// Iterates over all entries in log order.
    pub fn iter(&self) -> impl Iterator<Item = (Seq, &Arc<TieringEntry<T>>)> {
        self.entries.iter().map(|(seq, entry)| (*seq, entry))
    }

    /// Returns the first freeze of a day that follows entry `through`. If there is one, data that ends at
    /// `through` is *frozen*: it must not be combined with data from after that freeze.
    #[must_use]
    pub fn next_freeze(&self, day_ms: i64, through: Seq) -> Option<Seq> {
        let freezes = self.entries.values().filter(|entry| entry.day_ms == day_ms).map(|entry| entry.freeze);
        freezes.filter(|freeze| *freeze > through).min()
    }

    /// Returns the next step for a day. The replica must have applied the entries up to `committed`.
    ///
    /// A primary may append a freeze only in the step [`TieringStep::Idle`], and a record only in the step
    /// [`TieringStep::Upload`] of its freeze. It must have applied all of its entries when it checks this.
    #[must_use]
    pub fn next_step(&self, day_ms: i64, contents: DayContents, committed: Seq) -> TieringStep<T> {
        let pending = || {
            self.iter().filter(|(_, entry)| entry.day_ms == day_ms && contents.has_data_before(entry.freeze))
        };
        // A record is installed before a later freeze is completed, so that the next upload never reads or
        // reuses an object that the record has replaced.
        match pending().filter(|(_, entry)| !entry.objects.is_empty()).last().or_else(|| pending().last()) {
            None => TieringStep::Idle,
            Some((seq, _)) if seq > committed => TieringStep::Wait,
            Some((_, entry)) if entry.objects.is_empty() => TieringStep::Upload(entry.freeze),
            Some((_, record)) => TieringStep::Install(Arc::clone(record)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(oldest_through: u64, cold_through: Option<u64>) -> DayContents {
        DayContents { oldest_through: Some(Seq(oldest_through)), cold_through: cold_through.map(Seq) }
    }

    #[test]
    fn day_moves_through_upload_and_install() {
        let (mut log, local) = (TieringLog::default(), contents(3, None));
        assert_eq!(log.next_step(0, local, Seq(4)), TieringStep::Idle);
        log.insert(Seq(5), TieringEntry { day_ms: 0, freeze: Seq(5), objects: vec![] });
        assert_eq!((log.next_freeze(0, Seq(4)), log.next_freeze(0, Seq(6))), (Some(Seq(5)), None));
        assert_eq!(log.next_step(0, local, Seq(4)), TieringStep::Wait);
        assert_eq!(log.next_step(0, local, Seq(5)), TieringStep::Upload(Seq(5)));
        assert_eq!(log.next_step(1, local, Seq(5)), TieringStep::Idle, "other days are not frozen");
        let record = TieringEntry { day_ms: 0, freeze: Seq(5), objects: vec!["object"] };
        log.insert(Seq(8), record.clone());
        assert_eq!(log.next_step(0, local, Seq(7)), TieringStep::Wait);
        log.insert(Seq(9), TieringEntry { day_ms: 0, freeze: Seq(9), objects: vec![] });
        assert_eq!(log.next_step(0, local, Seq(9)), TieringStep::Install(Arc::new(record)));
        assert_eq!(log.next_step(0, contents(5, Some(5)), Seq(9)), TieringStep::Upload(Seq(9)));
        assert_eq!(log.next_step(0, DayContents::default(), Seq(9)), TieringStep::Idle, "the day expired");
    }

    #[test]
    fn only_an_installed_record_supersedes_objects() {
        assert!(!contents(3, None).supersedes(Seq(1)));
        assert!(contents(5, Some(5)).supersedes(Seq(5)) && !contents(5, Some(5)).supersedes(Seq(9)));
    }
}
