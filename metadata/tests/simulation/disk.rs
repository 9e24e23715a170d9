//! A replica's simulated disk: its WAL, a prefix of which is durable, and its highest stored epoch. Trimmed
//! entries represent flushed data, which is still stored but can no longer be read from the WAL.

use rand::Rng;
use rand::rngs::StdRng;
use tricord_model::{Epoch, Seq};
use tricord_replication::Position;

/// An entry's position and payload.
pub(crate) type Entry = (Position, u64);

/// A shard's files on one node.
#[derive(Default)]
pub(crate) struct Disk {
    entries: Vec<Entry>,
    durable: usize,
    trimmed: usize,
    /// The last entry that is known to be committed after a restart.
    pub(crate) committed: Seq,
    pub(crate) stored_epoch: Epoch,
    /// Whether flushed data is unreadable. The WAL remains readable.
    pub(crate) damaged: bool,
    /// Number of entries that the invariant checker has verified.
    pub(crate) checked: usize,
}

impl Disk {
    pub(crate) fn end(&self) -> Position {
        self.entries.last().map_or(Position::default(), |entry| entry.0)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn durable(&self) -> Seq {
        Seq(self.durable as u64)
    }

    pub(crate) fn payload(&self, at: usize) -> Option<u64> {
        self.entries.get(at).map(|entry| entry.1)
    }

    pub(crate) fn append(&mut self, entry: Entry) {
        assert_eq!(entry.0.seq.0, self.entries.len() as u64 + 1, "the log has no holes");
        self.entries.push(entry);
    }

    pub(crate) fn sync(&mut self, len: usize) {
        self.durable = self.durable.max(len.min(self.entries.len()));
    }

    /// Truncates the WAL durably, which also syncs the remaining entries.
    pub(crate) fn cut(&mut self, after: Seq) {
        self.entries.truncate(after.0 as usize);
        self.durable = self.entries.len();
        self.checked = self.checked.min(self.durable);
    }

    pub(crate) fn install(&mut self, entries: Vec<Entry>) {
        self.entries = entries;
        self.durable = self.entries.len();
        self.trimmed = self.durable;
        self.committed = Seq(self.durable as u64);
        self.checked = 0;
        self.damaged = false;
    }

    /// Simulates a crash, which loses a random suffix of the unsynced entries. `lost_syncs` additional
    /// entries are lost to simulate a bug.
    pub(crate) fn crash(&mut self, rng: &mut StdRng, lost_syncs: usize) {
        let kept = rng.random_range(self.durable..=self.entries.len());
        self.entries.truncate(kept - lost_syncs.min(kept - self.trimmed));
        self.durable = self.entries.len();
        self.checked = self.checked.min(self.durable);
    }

    /// Flushes the committed entries and trims a random prefix of them from the WAL.
    pub(crate) fn flush(&mut self, committed: Seq, rng: &mut StdRng) {
        self.committed = self.committed.max(committed.min(self.durable()));
        self.trimmed = rng.random_range(self.trimmed..=self.committed.0 as usize);
    }

    pub(crate) fn epoch_at(&self, seq: Seq) -> Option<Epoch> {
        let at = (seq.0 as usize).checked_sub(1)?;
        if seq.0 < self.trimmed as u64 {
            return None;
        }
        self.entries.get(at).map(|entry| entry.0.epoch)
    }

    /// Returns up to `max_entries` entries after `seq`, or `None` if they have been trimmed.
    pub(crate) fn after(&self, seq: Seq, most: usize) -> Option<&[Entry]> {
        let from = seq.0 as usize;
        if from < self.trimmed {
            return None;
        }
        Some(&self.entries[from.min(self.entries.len())..self.entries.len().min(from + most)])
    }

    /// Returns the entries that are both committed and durable.
    pub(crate) fn snapshot(&self, committed: Seq) -> Vec<Entry> {
        self.entries[..(committed.min(self.durable()).0 as usize)].to_vec()
    }
}
