//! The in-memory samples and exemplars of one window, by series.

use roaring::RoaringBitmap;
use tricord_model::{Exemplar, Sample};

use super::columns::MemtableColumns;
use crate::Error;
use crate::shard::payload::SingleSample;

/// The metrics part of a memtable.
#[derive(Clone, Default)]
pub(crate) struct MetricsTable {
    /// Samples by series ID.
    pub(crate) columns: MemtableColumns,
    /// Total number of samples.
    pub(crate) samples: u64,
}

impl MetricsTable {
    /// Returns the estimated memory usage in bytes.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.columns.bytes()
    }

    /// Appends samples to a series and returns whether the series is new to the table. See
    /// [`MemtableColumns::slot_of`] for `guess`.
    #[inline]
    pub(crate) fn push(
        &mut self,
        window_ms: i64,
        id: u32,
        samples: &[Sample],
        guess: &mut usize,
    ) -> Result<bool, Error> {
        let (slot, is_new) = self.columns.entry(id, guess)?;
        samples.iter().for_each(|sample| self.columns.push(slot, window_ms, sample));
        self.samples += samples.len() as u64;
        Ok(is_new)
    }

    /// Appends a float without a start timestamp if the series already has a growing column. Returns whether
    /// it did.
    #[inline]
    pub(crate) fn try_push_existing(
        &mut self,
        window_ms: i64,
        sample: SingleSample,
        guess: &mut usize,
    ) -> bool {
        let Some(slot) = self.columns.slot_of(sample.id, guess) else { return false };
        self.columns.push_float(slot, window_ms, sample.t_ms, sample.value);
        self.samples += 1;
        true
    }

    /// Appends an exemplar and returns whether the series is new to the table.
    pub(crate) fn push_exemplar(
        &mut self,
        id: u32,
        exemplar: Exemplar,
        guess: &mut usize,
    ) -> Result<bool, Error> {
        let (slot, is_new) = self.columns.entry(id, guess)?;
        self.columns.push_exemplar(slot, exemplar);
        Ok(is_new)
    }

    /// Removes the samples and exemplars of the series `ids` in an inclusive time range, and returns the
    /// number of samples removed. Series that become empty are removed and appended to `released`.
    pub(crate) fn delete(
        &mut self,
        window_ms: i64,
        ids: &RoaringBitmap,
        range: (i64, i64),
        released: &mut Vec<u32>,
    ) -> Result<u64, Error> {
        let deleted = ids.iter().map(|id| self.columns.delete(id, window_ms, range));
        let deleted = deleted.sum::<Result<usize, Error>>()? as u64;
        self.samples -= deleted;
        self.columns.remove_empty(released);
        Ok(deleted)
    }
}
