//! Event counts, which show whether a run exercised the cold tier.

use std::collections::BTreeMap;

/// An event of the cold tier that the simulation must cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TieringEvent {
    CommittedRecord,
    InstalledRecord,
    /// A primary discarded an upload, because its freeze already had a record.
    RejectedRecord,
    RetiredEntry,
    /// A truncation removed a freeze or a record.
    TruncatedEntry,
    Compaction,
    /// An upload kept the object of a retention class without late data.
    ReusedObject,
    DeletedObject,
    FailedRequest,
    /// A replica canceled an upload, because it no longer accepted writes.
    CanceledUpload,
    CrashDuringUpload,
    /// A snapshot or a backup had an installed record.
    SnapshotWithObjects,
    /// A backup had a freeze whose record was missing or not installed.
    RestoreDuringMove,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct TieringStats(BTreeMap<TieringEvent, u64>);

impl TieringStats {
    pub(super) fn record(&mut self, event: TieringEvent) {
        *self.0.entry(event).or_default() += 1;
    }

    pub(crate) fn add(&mut self, other: &Self) {
        for (event, count) in &other.0 {
            *self.0.entry(*event).or_default() += count;
        }
    }

    pub(crate) fn count(&self, event: TieringEvent) -> u64 {
        self.0.get(&event).copied().unwrap_or(0)
    }
}
