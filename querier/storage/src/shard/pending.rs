//! Changes of a shard's state that are in the log and not yet in its rows on disk.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use roaring::RoaringBitmap;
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
    /// These stay until the base has passed their entry, which may be an hour after the series have left.
    evicted: VecDeque<(Seq, RoaringBitmap)>,
    evicted_bytes: usize,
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

    /// Notes the series that an entry forgets.
    pub(crate) fn evict(&mut self, seq: Seq, ids: &[u32]) {
        if ids.is_empty() {
            return;
        }
        let mut ids: RoaringBitmap = ids.iter().collect();
        ids.optimize();
        self.evicted_bytes += evicted_bytes(&ids);
        self.evicted.push_back((seq, ids));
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
        self.evicted.iter().take_while(move |(of, _)| *of <= seq).flat_map(|(_, ids)| ids)
    }

    /// The rows of entries up to one are on disk, and the series forgotten up to another are removed from it.
    pub(crate) fn written(&mut self, through: Seq, evicted: Seq) {
        let count = self.pending.partition_point(|(of, _)| *of <= through);
        self.pending.drain(..count);
        let count = self.evicted.partition_point(|(of, _)| *of <= evicted);
        self.evicted_bytes -= self.evicted.drain(..count).map(|(_, ids)| evicted_bytes(&ids)).sum::<usize>();
        self.pending.shrink_to(2 * self.pending.len());
        self.evicted.shrink_to(2 * self.evicted.len());
    }

    pub(crate) fn bytes(&self) -> usize {
        self.pending.len() * 64 + self.evicted_bytes
    }
}

/// About what the series that an entry forgets take in memory.
fn evicted_bytes(ids: &RoaringBitmap) -> usize {
    192 + ids.serialized_size()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_that_have_left_together_take_less_than_a_byte_each_until_their_rows_are_removed() {
        let (mut rows, ids) = (Rows::default(), (0..3_000).collect::<Vec<u32>>());
        (1..).zip(ids.chunks(1_000)).for_each(|(seq, ids)| rows.evict(Seq(seq), ids));
        assert!(rows.bytes() < ids.len(), "{}", rows.bytes());
        assert!(rows.evicted_through(Seq(2)).eq(0..2_000));
        rows.written(Seq(3), Seq(2));
        assert!(rows.evicted_through(Seq(3)).eq(2_000..3_000));
        rows.written(Seq(3), Seq(3));
        assert_eq!(rows.bytes(), 0);
    }
}
