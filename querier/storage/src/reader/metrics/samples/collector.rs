//! Collects the samples of a query's series from the head and from disk, within the query's limits.

use std::collections::hash_map::Entry;

use smallvec::SmallVec;
use tricord_model::{Labels, Seq, SeriesPoints, allocation};

use super::SampleSelection;
use crate::Error;
use crate::fast_map::FastMap;
use crate::metrics::cache::CachedSeries;
use crate::metrics::merge::SampleMerger;
use crate::metrics::registry::{HeadSeries, SeriesRegistry};
use crate::metrics::sample_runs::{LoadedBlocks, SampleRun};
use crate::reader::TimeRange;
use crate::reader::metrics::partition::PartitionFilter;
use crate::tombstone::TombstoneMatcher;

/// The samples collected for one series. Samples on disk precede samples in the head in WAL order.
pub(super) struct CollectedSeries {
    pub(super) labels: Labels,
    /// Runs that are not decoded yet. They follow the samples in `decoded`.
    pub(super) pending_runs: SmallVec<[SampleRun; 4]>,
    /// It is set only if the loaded blocks have exceeded their limit.
    pub(super) decoded: Option<Box<SampleMerger>>,
    pub(super) head: SmallVec<[SeriesPoints; 1]>,
}

/// The amounts that a [`SampleCollector`] had collected at some time.
#[derive(Clone, Copy)]
pub(super) struct CollectorPosition {
    pub(super) series: usize,
    samples: u64,
    sample_bytes: u64,
}

/// Collects the series of one query and enforces its sample limit.
pub(super) struct SampleCollector<'a> {
    by_fingerprint: FastMap<u128, u32>,
    pub(super) series: Vec<CollectedSeries>,
    pub(super) blocks: LoadedBlocks,
    samples: u64,
    max_samples: u64,
    /// Series whose labels sort after this label set are skipped.
    pub(super) max_labels: Option<&'a Labels>,
    pub(super) partition: PartitionFilter<'a>,
    /// The buffer for decoding a head series. It must hold entire windows, of which most queries need a small part.
    pub(super) head_merger: SampleMerger,
}

impl<'a> SampleCollector<'a> {
    pub(super) fn new(
        SampleSelection { max_samples, max_labels, partition, .. }: SampleSelection<'a>,
    ) -> Self {
        let by_fingerprint = FastMap::default();
        let series = Vec::new();
        let blocks = LoadedBlocks::default();
        let partition = PartitionFilter::new(partition);
        let head_merger = SampleMerger::default();
        Self { by_fingerprint, series, blocks, samples: 0, max_samples, max_labels, partition, head_merger }
    }

    pub(super) fn position(&self) -> CollectorPosition {
        let sample_bytes = self.partition.sample_bytes;
        CollectorPosition { series: self.series.len(), samples: self.samples, sample_bytes }
    }

    /// Discards the series that were added after `position`, and their share of the limits.
    pub(super) fn roll_back(&mut self, position: CollectorPosition) {
        if self.series.len() > position.series {
            self.series.truncate(position.series);
            self.by_fingerprint.retain(|_, index| (*index as usize) < position.series);
        }
        self.samples = position.samples;
        self.partition.sample_bytes = position.sample_bytes;
    }

    pub(super) fn reserve(&mut self, series: usize) {
        self.series.reserve(series);
        self.by_fingerprint.reserve(series);
    }

    /// Returns whether a series in the head has samples and should be collected.
    pub(super) fn should_collect_head(
        &mut self,
        registry: &SeriesRegistry,
        series: &HeadSeries,
    ) -> Result<bool, Error> {
        Ok(series.memtable_count() > 0
            && self.max_labels.is_none_or(|max_labels| registry.labels(series) <= *max_labels)
            && (!self.partition.has_bounds()
                || self.partition.contains(series.fingerprint, || Ok(registry.labels(series)))?))
    }

    pub(super) fn should_collect(&self, labels: &Labels) -> bool {
        self.max_labels.is_none_or(|max_labels| labels <= max_labels)
    }

    pub(super) fn labels(&self, fingerprint: u128) -> Option<Labels> {
        let index = self.by_fingerprint.get(&fingerprint)?;
        self.series.get(*index as usize).map(|series| series.labels.clone())
    }

    /// Counts `samples` against the query limit and returns the series, creating it if necessary.
    pub(super) fn charge_series(
        &mut self,
        fingerprint: u128,
        samples: usize,
        has_histograms: bool,
        labels: &Labels,
    ) -> Result<&mut CollectedSeries, Error> {
        self.samples += samples as u64;
        if self.samples > self.max_samples {
            return Err(Error::QueryLimit { resource: "samples", limit: self.max_samples });
        }

        let index = match self.by_fingerprint.entry(fingerprint) {
            Entry::Occupied(existing) => *existing.get(),
            Entry::Vacant(vacant) => {
                let index = self.series.len() as u32;
                let labels = labels.clone();
                self.series.push(CollectedSeries {
                    labels,
                    pending_runs: SmallVec::new(),
                    decoded: None,
                    head: SmallVec::new(),
                });
                *vacant.insert(index)
            }
        };
        self.partition.charge(samples, has_histograms, self.series.len())?;

        self.series
            .get_mut(index as usize)
            .ok_or_else(|| Error::corrupt("collected series index is out of range"))
    }

    fn add_run(&mut self, row: &CachedSeries, run: SampleRun, range: TimeRange) -> Result<(), Error> {
        let samples = range.count(self.blocks.timestamps(run)?);
        let has_histograms = self.blocks.has_histograms(run)?;
        self.charge_series(row.fingerprint, samples, has_histograms, &row.labels)?.pending_runs.push(run);
        Ok(())
    }

    /// Adds the parts of a run that are not deleted. `deletes` is `None` if no tombstone affects the
    /// generation, which already has the deletes up to `applied_through` applied.
    pub(super) fn add_surviving_runs(
        &mut self,
        row: &CachedSeries,
        run: SampleRun,
        deletes: Option<&mut TombstoneMatcher>,
        applied_through: Seq,
        range: TimeRange,
    ) -> Result<(), Error> {
        let Some(deletes) = deletes else { return self.add_run(row, run, range) };
        let deleted_ranges = deletes.deleted_ranges(row.fingerprint, &row.labels, applied_through);
        for run in self.blocks.without_ranges(run, &deleted_ranges)? {
            self.add_run(row, run, range)?;
        }
        Ok(())
    }

    /// Decodes the pending runs if the loaded blocks use too much memory.
    pub(super) fn enforce_memory_limit(&mut self) -> Result<(), Error> {
        if self.blocks.is_over_limit() { self.decode_pending() } else { Ok(()) }
    }

    /// Decodes the pending runs and releases their blocks.
    fn decode_pending(&mut self) -> Result<(), Error> {
        for CollectedSeries { pending_runs, decoded, .. } in
            self.series.iter_mut().filter(|series| !series.pending_runs.is_empty())
        {
            self.blocks.read(pending_runs, decoded.get_or_insert_default())?;
            pending_runs.clear();
            allocation::checkpoint();
        }
        self.blocks.clear();
        Ok(())
    }
}
