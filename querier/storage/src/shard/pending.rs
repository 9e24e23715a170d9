//! Changes to a shard's state that are in the WAL but not yet in its state rows.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use roaring::RoaringBitmap;
use tricord_model::{MetricMetadata, Seq, Tenant};

use crate::expiry::ExpiryEntry;

/// A state row that must be written.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum PendingRow {
    /// The series with these IDs. Their labels are read from the registry when the rows are written.
    Series(RangeInclusive<u32>),
    /// The metadata of a metric family. It is boxed, because it would double the size of all rows.
    Metadata(Box<MetadataRow>),
    /// The tombstone that the entry with this sequence number created. The row is written only if the shard
    /// still has the tombstone.
    Tombstone(Seq),
    /// The freeze or record with this sequence number.
    Tiering(Seq),
    /// An expiry entry, which replaces the row of the previous one.
    Expiry(ExpiryEntry),
}

/// The contents of a [`PendingRow::Metadata`].
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct MetadataRow {
    pub(crate) tenant: Tenant,
    pub(crate) family: String,
    pub(crate) metadata: MetricMetadata,
}

/// The state rows to write and to delete, in WAL order.
#[derive(Default)]
pub(crate) struct PendingRows {
    pending: VecDeque<(Seq, PendingRow)>,
    /// Evicted series whose rows must be deleted. They stay here until the shard's base has passed their
    /// entry, which can take an hour.
    evicted: VecDeque<(Seq, RoaringBitmap)>,
    evicted_bytes: usize,
}

impl PendingRows {
    pub(crate) fn push(&mut self, seq: Seq, row: PendingRow) {
        self.pending.push_back((seq, row));
    }

    /// Queues the row of a series. An entry usually introduces consecutive IDs, which are stored as one
    /// range.
    pub(crate) fn push_series(&mut self, seq: Seq, id: u32) {
        match self.pending.back_mut() {
            Some((entry_seq, PendingRow::Series(ids)))
                if *entry_seq == seq && ids.end().checked_add(1) == Some(id) =>
            {
                *ids = *ids.start()..=id;
            }
            _ => self.push(seq, PendingRow::Series(id..=id)),
        }
    }

    /// Queues the deletion of the rows of the series that entry `seq` evicts.
    pub(crate) fn evict(&mut self, seq: Seq, ids: &[u32]) {
        if ids.is_empty() {
            return;
        }
        let mut ids: RoaringBitmap = ids.iter().collect();
        ids.optimize();
        self.evicted_bytes += evicted_bytes(&ids);
        self.evicted.push_back((seq, ids));
    }

    /// Iterates over the rows of the entries up to `seq`. They stay queued until
    /// [`PendingRows::mark_persisted`] is called.
    pub(crate) fn rows_through(&self, seq: Seq) -> impl Iterator<Item = &PendingRow> {
        self.pending.iter().take_while(move |(entry_seq, _)| *entry_seq <= seq).map(|(_, row)| row)
    }

    /// Iterates over the series IDs in the rows of the entries up to `seq`.
    pub(crate) fn series_through(&self, seq: Seq) -> impl Iterator<Item = u32> {
        let ids = |row: &PendingRow| if let PendingRow::Series(ids) = row { Some(ids.clone()) } else { None };
        self.rows_through(seq).filter_map(ids).flatten()
    }

    /// Iterates over the series evicted by the entries up to `seq`.
    pub(crate) fn evicted_through(&self, seq: Seq) -> impl Iterator<Item = u32> + '_ {
        self.evicted.iter().take_while(move |(entry_seq, _)| *entry_seq <= seq).flat_map(|(_, ids)| ids)
    }

    /// Records that the rows up to entry `through` are written, and the rows of the series evicted up to
    /// `evicted_through` are deleted.
    pub(crate) fn mark_persisted(&mut self, through: Seq, evicted_through: Seq) {
        let count = self.pending.partition_point(|(entry_seq, _)| *entry_seq <= through);
        self.pending.drain(..count);

        let count = self.evicted.partition_point(|(entry_seq, _)| *entry_seq <= evicted_through);
        self.evicted_bytes -= self.evicted.drain(..count).map(|(_, ids)| evicted_bytes(&ids)).sum::<usize>();
        self.pending.shrink_to(2 * self.pending.len());
        self.evicted.shrink_to(2 * self.evicted.len());
    }

    pub(crate) fn bytes(&self) -> usize {
        self.pending.len() * size_of::<(Seq, PendingRow)>() + self.evicted_bytes
    }
}

/// Estimates the memory used by one entry's set of evicted series.
fn evicted_bytes(ids: &RoaringBitmap) -> usize {
    192 + ids.serialized_size()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pending_evictions_use_less_than_one_byte_per_series() {
        let (mut rows, ids) = (PendingRows::default(), (0..3_000).collect::<Vec<u32>>());
        (1..).zip(ids.chunks(1_000)).for_each(|(seq, ids)| rows.evict(Seq(seq), ids));
        assert!(rows.bytes() < ids.len(), "{}", rows.bytes());
        assert!(rows.evicted_through(Seq(2)).eq(0..2_000));
        rows.mark_persisted(Seq(3), Seq(2));
        assert!(rows.evicted_through(Seq(3)).eq(2_000..3_000));
        rows.mark_persisted(Seq(3), Seq(3));
        assert_eq!(rows.bytes(), 0);
    }
}
