//! Changes to a shard's state that are in the WAL but not yet in its state rows.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use roaring::RoaringBitmap;
use tricord_model::{MetricMetadata, SampleValue, Seq, Tenant};

use crate::expiry::ExpiryEntry;
use crate::metrics::column::histogram_bytes;
use crate::metrics::delta::DeltaState;

/// A state row that must be written.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum PendingRow {
    /// The series with these IDs. Their labels are read from the registry when the rows are written.
    Series(RangeInclusive<u32>),
    /// The running total of a delta series.
    Delta(u32, DeltaState),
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

impl PendingRow {
    /// Returns the memory usage of the row's histogram, if it has one.
    fn histogram_bytes(&self) -> usize {
        match self {
            Self::Delta(_, DeltaState { total: SampleValue::Histogram(total), .. }) => histogram_bytes(total),
            _ => 0,
        }
    }
}

/// The state rows to write and to delete, in WAL order.
#[derive(Default)]
pub(crate) struct PendingRows {
    pending: VecDeque<(Seq, PendingRow)>,
    /// The memory usage of the histograms in `pending`.
    histogram_bytes: usize,
    /// Evicted series whose rows must be deleted. They stay here until the shard's base has passed their
    /// entry, which can take an hour.
    evicted: VecDeque<(Seq, RoaringBitmap)>,
    evicted_bytes: usize,
    /// The number of rows that remained after rows were last removed.
    retained_rows: usize,
}

impl PendingRows {
    pub(crate) fn push(&mut self, seq: Seq, row: PendingRow) {
        self.histogram_bytes += row.histogram_bytes();
        self.pending.push_back((seq, row));
    }

    /// Queues the row of a series. An entry usually introduces consecutive IDs, which are stored as one
    /// range.
    pub(crate) fn push_series(&mut self, seq: Seq, id: u32) {
        // The total of the previous series must not interrupt the range. The rows of one entry have no order.
        if let Some(index) = self.pending.len().checked_sub(2)
            && matches!(&self.pending[index], (entry_seq, PendingRow::Series(_)) if *entry_seq == seq)
            && matches!(self.pending.back(), Some((_, PendingRow::Delta(..))))
        {
            self.pending.swap(index, index + 1);
        }

        match self.pending.back_mut() {
            Some((entry_seq, PendingRow::Series(ids)))
                if *entry_seq == seq && ids.end().checked_add(1) == Some(id) =>
            {
                *ids = *ids.start()..=id;
            }
            _ => self.push(seq, PendingRow::Series(id..=id)),
        }
    }

    /// Removes the running totals that a later total, up to the committed entry `through`, replaces. Does nothing
    /// until the queue has grown by half, so the cost per row is constant.
    pub(crate) fn remove_superseded_totals(&mut self, through: Seq) {
        if self.pending.len() <= self.retained_rows + self.retained_rows / 2 {
            return;
        }

        let mut latest = foldhash::HashMap::default();
        for (seq, row) in self.pending.iter().take_while(|(seq, _)| *seq <= through) {
            if let PendingRow::Delta(id, _) = row {
                latest.insert(*id, *seq);
            }
        }

        self.pending.retain(|(seq, row)| match row {
            PendingRow::Delta(id, _) => latest.get(id).is_none_or(|latest_seq| seq >= latest_seq),
            _ => true,
        });
        self.histogram_bytes = self.pending.iter().map(|(_, row)| row.histogram_bytes()).sum();
        self.retained_rows = self.pending.len();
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
        self.histogram_bytes -=
            self.pending.drain(..count).map(|(_, row)| row.histogram_bytes()).sum::<usize>();
        self.retained_rows = self.pending.len();

        let count = self.evicted.partition_point(|(entry_seq, _)| *entry_seq <= evicted_through);
        self.evicted_bytes -= self.evicted.drain(..count).map(|(_, ids)| evicted_bytes(&ids)).sum::<usize>();
        self.pending.shrink_to(2 * self.pending.len());
        self.evicted.shrink_to(2 * self.evicted.len());
    }

    pub(crate) fn bytes(&self) -> usize {
        self.pending.len() * size_of::<(Seq, PendingRow)>() + self.histogram_bytes + self.evicted_bytes
    }
}

/// Estimates the memory used by one entry's set of evicted series.
fn evicted_bytes(ids: &RoaringBitmap) -> usize {
    192 + ids.serialized_size()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn total(id: u32, end_ms: i64) -> PendingRow {
        let state =
            DeltaState { start_ms: 0, end_ms, total: SampleValue::Float(1.0), counted: Default::default() };
        PendingRow::Delta(id, state)
    }

    #[test]
    fn delta_series_of_one_entry_share_a_range() {
        let mut rows = PendingRows::default();
        for (seq, id) in [(1, 0), (1, 1), (1, 2), (2, 3)] {
            rows.push_series(Seq(seq), id);
            rows.push(Seq(seq), total(id, 1));
        }

        assert!(rows.series_through(Seq(1)).eq(0..3));
        assert_eq!(rows.rows_through(Seq(1)).count(), 4);
    }

    #[test]
    fn keeps_the_latest_committed_total_and_all_uncommitted_ones() {
        let mut rows = PendingRows::default();
        rows.push(Seq(1), total(8, 1));
        (1..=5).for_each(|seq| rows.push(Seq(seq), total(7, seq as i64)));

        rows.remove_superseded_totals(Seq(3));
        assert!(rows.rows_through(Seq(5)).eq(&[total(8, 1), total(7, 3), total(7, 4), total(7, 5)]));
    }

    #[test]
    fn counts_the_histograms_of_queued_totals() {
        let histogram =
            tricord_model::FloatHistogram { positive_buckets: vec![1.0; 1_000], ..Default::default() };
        let total = SampleValue::Histogram(histogram.into());
        let state = DeltaState { start_ms: 0, end_ms: 1, total, counted: Default::default() };

        let mut rows = PendingRows::default();
        (1..=3).for_each(|seq| rows.push(Seq(seq), PendingRow::Delta(7, state.clone())));
        assert_eq!(rows.bytes() / 8_000, 3);

        rows.remove_superseded_totals(Seq(2));
        assert_eq!(rows.bytes() / 8_000, 2);

        rows.mark_persisted(Seq(3), Seq(3));
        assert_eq!(rows.bytes(), 0);
    }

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
