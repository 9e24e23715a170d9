//! The in-memory samples and exemplars of one window, by series.

use std::path::Path;

use roaring::RoaringBitmap;
use tricord_model::codec::{Reader, Writer};
use tricord_model::{Exemplar, Sample};

use super::registry::SeriesRegistry;
use super::scratch_file::ScratchFileReader;
use super::series_columns::MemtableColumns;
use crate::Error;
use crate::catalog::{CatalogBuilder, RecordId};

/// The metrics part of a memtable.
#[derive(Clone, Default)]
pub(crate) struct MetricsTable {
    /// Samples by series ID.
    pub(crate) columns: MemtableColumns,
    /// Total number of samples.
    pub(crate) samples: u64,
    /// The catalog records of the samples.
    pub(crate) catalog: CatalogBuilder,
}

impl MetricsTable {
    /// Returns the estimated memory usage in bytes, excluding the catalog.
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
        registry: &SeriesRegistry,
    ) -> Result<bool, Error> {
        let (slot, is_new) = self.columns.entry(id, guess)?;
        let record = self.columns.catalog_record(slot).unwrap_or_else(|| {
            let record = find_catalog_record(&mut self.catalog, registry, id);
            self.columns.set_catalog_record(slot, record);
            record
        });

        for sample in samples {
            self.columns.push(slot, window_ms, sample);
            self.catalog.add_time(record, sample.t_ms);
        }
        self.samples += samples.len() as u64;
        Ok(is_new)
    }

    /// Appends a float without a start timestamp if the series already has a growing column with a cached
    /// catalog record. Returns whether it did.
    #[inline]
    pub(crate) fn try_push_existing(
        &mut self,
        window_ms: i64,
        sample: SingleSample,
        guess: &mut usize,
    ) -> bool {
        let Some(slot) = self.columns.slot_of(sample.id, guess) else { return false };
        let Some(record) = self.columns.catalog_record(slot) else { return false };
        self.columns.push_float(slot, window_ms, sample.t_ms, sample.value);
        self.catalog.add_time(record, sample.t_ms);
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

    /// Rebuilds a tenant's catalog records from the samples that remain after a delete.
    pub(crate) fn rebuild_catalog(
        &mut self,
        window_ms: i64,
        tenant: u32,
        registry: &SeriesRegistry,
    ) -> Result<(), Error> {
        let Self { columns, catalog, .. } = self;
        let mut file_reader = ScratchFileReader::default();
        catalog.clear_times(tenant);

        let is_in_tenant = |id: &&u32| registry.get(**id).is_some_and(|series| series.tenant == tenant);
        for id in columns.keys().filter(is_in_tenant) {
            let Some(column) = columns.get(id) else { continue };
            let record = find_catalog_record(catalog, registry, *id);
            column.read(&mut file_reader, |offset, _| {
                catalog.add_time(record, window_ms + i64::from(offset));
                true
            })?;
        }
        Ok(())
    }

    /// Encodes the table for a checkpoint.
    pub(crate) fn encode(&self, registry: &SeriesRegistry, out: &mut Writer<'_>) {
        let Self { columns, samples, catalog } = self;
        columns.encode(out);
        out.u64(*samples);
        catalog.encode_checkpoint(|tenant| registry.tenant_name(tenant), out);
    }

    /// Decodes the output of [`MetricsTable::encode`]. `dir` is the directory of the scratch file.
    pub(crate) fn decode(
        input: &mut Reader<'_>,
        dir: &Path,
        registry: &mut SeriesRegistry,
    ) -> Result<Self, Error> {
        let columns = MemtableColumns::decode(input, dir)?;
        let samples = input.u64()?;
        let catalog = CatalogBuilder::decode_checkpoint(input, |tenant| registry.intern_tenant(tenant))?;
        Ok(Self { columns, samples, catalog })
    }
}

/// Returns the catalog record of the series with this ID, and creates it if necessary.
fn find_catalog_record(catalog: &mut CatalogBuilder, registry: &SeriesRegistry, id: u32) -> RecordId {
    let Some(series) = registry.get(id) else { return RecordId::UNKNOWN };
    catalog.series_record(series.tenant, registry.label_sets(series.tenant).pairs(series.labels))
}

/// One float sample of a known series, without a start timestamp.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SingleSample {
    /// The series ID in the shard.
    pub(crate) id: u32,
    pub(crate) t_ms: i64,
    pub(crate) value: f64,
}
