//! The protocol's index of a shard's log: its last entry, its last durable entry and the epoch of each entry.
//! The driver stores the entries themselves.

use tricord_model::{Epoch, Seq};

/// The sequence number and epoch of a log entry. The default value is the position before the first entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct LogPosition {
    /// Sequence number of the entry.
    pub seq: Seq,
    /// Epoch of the primary that created the entry.
    pub epoch: Epoch,
}

/// Looks up the epochs of entries that were written before this process started and are still in the WAL.
pub trait EpochLookup: Send {
    /// Returns the epoch of an entry, or `None` if the entry never existed or was trimmed. A trimmed entry
    /// was committed.
    fn epoch_at(&self, seq: Seq) -> Option<Epoch>;
}

/// Tracks the end of the log and the epochs of its entries.
pub(crate) struct LogIndex {
    wal_epochs: Box<dyn EpochLookup>,
    /// Entries after this one are described by `runs`.
    base: LogPosition,
    /// The first sequence number and the epoch of each run of entries with the same epoch, in ascending
    /// order.
    runs: Vec<(Seq, Epoch)>,
    last: LogPosition,
    durable: Seq,
}

impl LogIndex {
    pub(crate) fn new(end: LogPosition, wal_epochs: Box<dyn EpochLookup>) -> Self {
        Self { wal_epochs, base: end, runs: Vec::new(), last: end, durable: end.seq }
    }

    pub(crate) fn last(&self) -> LogPosition {
        self.last
    }

    pub(crate) fn durable(&self) -> Seq {
        self.durable
    }

    pub(crate) fn push(&mut self, entry: LogPosition) {
        if self.runs.last().map_or(self.base.epoch, |run| run.1) != entry.epoch {
            self.runs.push((entry.seq, entry.epoch));
        }
        self.last = entry;
    }

    pub(crate) fn set_durable(&mut self, seq: Seq) {
        self.durable = self.durable.max(seq.min(self.last.seq));
    }

    /// Removes all entries that follow `after`.
    pub(crate) fn truncate(&mut self, after: Seq) {
        if after >= self.last.seq {
            return;
        }
        let epoch = self.epoch_at(after).unwrap_or_default();
        self.runs.retain(|run| run.0 <= after);
        self.last = LogPosition { seq: after, epoch };
        self.durable = self.durable.min(after);
        if after < self.base.seq {
            self.base = self.last;
        }
    }

    /// Restarts the index at the end of a snapshot.
    pub(crate) fn reset(&mut self, end: LogPosition) {
        self.base = end;
        self.runs.clear();
        self.last = end;
        self.durable = end.seq;
    }

    pub(crate) fn epoch_at(&self, seq: Seq) -> Option<Epoch> {
        if seq == Seq(0) {
            return Some(Epoch(0));
        }
        if seq > self.last.seq {
            return None;
        }
        if seq == self.base.seq {
            return Some(self.base.epoch);
        }
        if seq < self.base.seq {
            return self.wal_epochs.epoch_at(seq);
        }
        let run = self.runs.partition_point(|run| run.0 <= seq);
        Some(run.checked_sub(1).and_then(|i| self.runs.get(i)).map_or(self.base.epoch, |run| run.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct FakeDisk;
    impl EpochLookup for FakeDisk {
        fn epoch_at(&self, seq: Seq) -> Option<Epoch> {
            (seq.0 >= 3).then_some(Epoch(1))
        }
    }

    #[test]
    fn finds_epochs_on_disk_at_base_and_in_runs() {
        let position = |seq, epoch| LogPosition { seq: Seq(seq), epoch: Epoch(epoch) };
        let mut log = LogIndex::new(position(5, 2), Box::new(FakeDisk));
        log.push(position(6, 2));
        log.push(position(7, 4));
        log.push(position(8, 4));
        let epochs: Vec<_> = (0..10).map(|seq| log.epoch_at(Seq(seq)).map(|epoch| epoch.0)).collect();
        assert_eq!(epochs, [Some(0), None, None, Some(1), Some(1), Some(2), Some(2), Some(4), Some(4), None]);
        log.truncate(Seq(6));
        assert_eq!((log.last(), log.epoch_at(Seq(7))), (position(6, 2), None));
        log.truncate(Seq(4));
        assert_eq!((log.last(), log.durable()), (position(4, 1), Seq(4)));
    }
}
