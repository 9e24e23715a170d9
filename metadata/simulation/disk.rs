//! A replica's simulated disk: its WAL, a prefix of which is durable, and its highest stored epoch. Trimmed
//! entries represent flushed data, which is still stored but can no longer be read from the WAL.

use rand::Rng;
use rand::rngs::SmallRng;
use tricord_model::{Epoch, Seq};
use tricord_replication::LogPosition;

use crate::tiering::{SimStore, StoredState};

/// An entry's position and payload.
pub(crate) type WalEntry = (LogPosition, u64);

/// A shard's files on one node.
#[derive(Default)]
pub(crate) struct SimDisk {
    entries: Vec<WalEntry>,
    durable: usize,
    trimmed: usize,
    /// The last entry that is known to be committed after a restart.
    pub(crate) committed: Seq,
    pub(crate) stored_epoch: Epoch,
    /// Whether flushed data is unreadable. The WAL remains readable.
    pub(crate) corrupt: bool,
    /// Number of entries that the invariant checker has verified.
    pub(crate) checked: usize,
    /// The data of the days that can move to cold storage.
    pub(crate) store: SimStore,
}

impl SimDisk {
    pub(crate) fn end(&self) -> LogPosition {
        self.entries.last().map_or(LogPosition::default(), |entry| entry.0)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn durable(&self) -> Seq {
        Seq(self.durable as u64)
    }

    pub(crate) fn payload(&self, index: usize) -> Option<u64> {
        self.entries.get(index).map(|entry| entry.1)
    }

    pub(crate) fn append(&mut self, entry: WalEntry) {
        assert_eq!(entry.0.seq.0, self.entries.len() as u64 + 1, "the WAL must have no gaps");
        self.entries.push(entry);
    }

    pub(crate) fn sync(&mut self, len: usize) {
        self.durable = self.durable.max(len.min(self.entries.len()));
    }

    /// Truncates the WAL durably, which also syncs the remaining entries.
    pub(crate) fn truncate(&mut self, after: Seq) {
        self.entries.truncate(after.0 as usize);
        self.store.truncate(after);
        self.durable = self.entries.len();
        self.checked = self.checked.min(self.durable);
    }

    pub(crate) fn install(&mut self, entries: Vec<WalEntry>) {
        self.entries = entries;
        self.durable = self.entries.len();
        self.trimmed = self.durable;
        self.committed = Seq(self.durable as u64);
        self.checked = 0;
        self.corrupt = false;
        self.store.replace(StoredState::default());
    }

    /// Simulates a crash, which loses a random suffix of the unsynced entries. To simulate a bug,
    /// `extra_lost_entries` more entries are lost even if they were synced.
    pub(crate) fn crash(&mut self, rng: &mut SmallRng, extra_lost_entries: usize) {
        let surviving = rng.random_range(self.durable..=self.entries.len());
        self.entries.truncate(surviving - extra_lost_entries.min(surviving - self.trimmed));
        self.store.crash();
        self.durable = self.entries.len();
        self.checked = self.checked.min(self.durable);
    }

    /// Flushes the committed entries and trims a random prefix of them from the WAL.
    pub(crate) fn flush(&mut self, committed: Seq, rng: &mut SmallRng) {
        self.committed = self.committed.max(committed.min(self.durable()));
        self.trimmed = rng.random_range(self.trimmed..=self.committed.0 as usize);
    }

    pub(crate) fn epoch_at(&self, seq: Seq) -> Option<Epoch> {
        let index = (seq.0 as usize).checked_sub(1)?;
        if seq.0 < self.trimmed as u64 {
            return None;
        }
        self.entries.get(index).map(|entry| entry.0.epoch)
    }

    /// Returns up to `max_entries` entries after `seq`, or `None` if they have been trimmed.
    pub(crate) fn entries_after(&self, seq: Seq, max_entries: usize) -> Option<&[WalEntry]> {
        let from = seq.0 as usize;
        if from < self.trimmed {
            return None;
        }
        Some(&self.entries[from.min(self.entries.len())..self.entries.len().min(from + max_entries)])
    }

    /// Returns the entries that are both committed and durable.
    pub(crate) fn snapshot(&self, committed: Seq) -> Vec<WalEntry> {
        self.entries[..(committed.min(self.durable()).0 as usize)].to_vec()
    }
}
