//! Changes of a shard's state that are in the log and not yet in its rows on disk.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use tricord_model::{MetricMetadata, Seq, Tenant};

use crate::metrics::delta::DeltaState;

/// A row to write.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum PendingRow {
    /// Series with these ids, as the registry has them when the rows are written.
    Series(RangeInclusive<u32>),
    /// A total.
    Delta(u32, DeltaState),
    /// A family's metadata.
    Metadata(Tenant, String, MetricMetadata),
    /// The delete of an entry, as long as it hides anything.
    Tombstone(Seq),
}

/// Rows to write and to remove, in the order of the log.
#[derive(Default)]
pub(crate) struct Rows {
    pending: VecDeque<(Seq, PendingRow)>,
    evicted: VecDeque<(Seq, u32)>,
}

impl Rows {
    pub(crate) fn push(&mut self, seq: Seq, row: PendingRow) {
        self.pending.push_back((seq, row));
    }

    /// Notes the row of a series. Those that an entry introduces mostly have one id behind the other.
    pub(crate) fn push_series(&mut self, seq: Seq, id: u32) {
        match self.pending.back_mut() {
            Some((of, PendingRow::Series(ids))) if *of == seq && ids.end().checked_add(1) == Some(id) => {
                *ids = *ids.start()..=id;
            }
            _ => self.push(seq, PendingRow::Series(id..=id)),
        }
    }

    pub(crate) fn evict(&mut self, seq: Seq, id: u32) {
        self.evicted.push_back((seq, id));
    }

    /// The rows of entries up to one. They stay until [`Rows::written`].
    pub(crate) fn through(&self, seq: Seq) -> impl Iterator<Item = &PendingRow> {
        self.pending.iter().take_while(move |(of, _)| *of <= seq).map(|(_, row)| row)
    }

    /// The series among those rows.
    pub(crate) fn series_through(&self, seq: Seq) -> impl Iterator<Item = u32> {
        let ids = |row: &PendingRow| if let PendingRow::Series(ids) = row { Some(ids.clone()) } else { None };
        self.through(seq).filter_map(ids).flatten()
    }

    /// Series forgotten by entries up to one.
    pub(crate) fn evicted_through(&self, seq: Seq) -> impl Iterator<Item = u32> + '_ {
        self.evicted.iter().take_while(move |(of, _)| *of <= seq).map(|(_, id)| *id)
    }

    /// The rows of entries up to one are on disk, and the series forgotten up to another are removed from it.
    pub(crate) fn written(&mut self, through: Seq, evicted: Seq) {
        let count = self.pending.partition_point(|(of, _)| *of <= through);
        self.pending.drain(..count);
        let count = self.evicted.partition_point(|(of, _)| *of <= evicted);
        self.evicted.drain(..count);
        self.pending.shrink_to(2 * self.pending.len());
        self.evicted.shrink_to(2 * self.evicted.len());
    }

    pub(crate) fn bytes(&self) -> usize {
        self.pending.len() * 64 + self.evicted.len() * 16
    }
}
