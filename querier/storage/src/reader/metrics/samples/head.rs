//! Reads the samples in a shard's head.

use smallvec::SmallVec;
use tricord_model::{Matcher, SeriesPoints};

use super::collector::SampleCollector;
use crate::Error;
use crate::manifest::ManifestEntry;
use crate::metrics::column_view::SeriesColumn;
use crate::metrics::merge::SampleMerger;
use crate::metrics::registry::HeadSeries;
use crate::metrics::scratch_file::ScratchFileReader;
use crate::reader::head_scan::{HeadScan, SeriesChunk};
use crate::reader::{StoreReader, TimeRange};
use crate::shard::Shard;
use crate::shard::handle::ShardHandle;
use crate::signal::Signal;
use crate::tombstone::TombstoneMatcher;

/// The columns of this many head series are looked up before any is decoded, so that their cache misses overlap.
const SERIES_PER_LOOKUP: usize = 64;

impl StoreReader {
    /// Collects the samples in a shard's head, and appends the shard's generations to `generations`.
    pub(super) fn select_head(
        &self,
        handle: &ShardHandle,
        matchers: &[Matcher],
        range: TimeRange,
        generations: &mut Vec<(i64, ManifestEntry)>,
        collector: &mut SampleCollector<'_>,
    ) -> Result<TombstoneMatcher, Error> {
        let start = collector.position();
        self.scan_head(handle, |scan| {
            scan.run_detached(collector.series.len() - start.series, || collector.roll_back(start))?;
            if self.overlapping_memtables(scan.shard(), range).next().is_some() {
                self.collect_head_samples(scan, matchers, range, collector)?;
            }

            let shard = scan.shard();
            self.add_generations(shard, range, |entry| entry.records[Signal::Metrics] > 0, generations)?;
            Ok(self.tombstone_matcher(shard, range))
        })
    }

    fn collect_head_samples(
        &self,
        scan: &mut HeadScan<'_>,
        matchers: &[Matcher],
        range: TimeRange,
        collector: &mut SampleCollector<'_>,
    ) -> Result<(), Error> {
        let mut ids = scan.select(matchers)?;
        scan.retain_series(&mut ids, |registry, series| collector.should_collect_head(registry, series))?;
        if ids.is_empty() {
            return Ok(());
        }

        // Growing the collector moves the series of the previous shards.
        scan.run_detached(collector.series.len(), || collector.reserve(ids.len() as usize))?;
        scan.visit_series(&ids, |shard, chunk| self.read_chunk(shard, chunk, range, collector))
    }

    fn read_chunk(
        &self,
        shard: &Shard,
        mut chunk: SeriesChunk<'_>,
        range: TimeRange,
        collector: &mut SampleCollector<'_>,
    ) -> Result<(), Error> {
        let memtables: SmallVec<[_; 4]> = self.overlapping_memtables(shard, range).collect();
        let mut file_reader = ScratchFileReader::default();
        let mut group: SmallVec<[&HeadSeries; SERIES_PER_LOOKUP]> = SmallVec::new();
        let mut columns: Vec<Option<(i64, SeriesColumn<'_>)>> = Vec::new();

        // Series IDs and the memtables of a window are both in WAL order.
        loop {
            group.clear();
            group.extend(chunk.by_ref().take(SERIES_PER_LOOKUP));
            if group.is_empty() {
                return Ok(());
            }

            columns.clear();
            for series in &group {
                columns.extend(memtables.iter().map(|(window_ms, memtable)| {
                    Some((*window_ms, memtable.tables.metrics.columns.get(&series.id)?))
                }));
            }
            chunk.charge_samples(columns.iter().flatten().map(|(_, column)| column.len()).sum());

            // A flush may have removed all memtables since the series were selected.
            for (series, columns) in group.iter().zip(columns.chunks(memtables.len().max(1))) {
                let points =
                    self.read_columns(columns, &mut collector.head_merger, &mut file_reader, range)?;
                if points.is_empty() {
                    continue;
                }

                let labels = shard.registry.labels(series);
                let counted = range.count(&points.t_ms);
                let has_histograms = !points.histograms.is_empty();
                collector
                    .charge_series(series.fingerprint, counted, has_histograms, &labels)?
                    .head
                    .push(points);
            }
        }
    }

    /// Decodes the head columns of one series, each with the start of its window, into one buffer.
    fn read_columns<'c>(
        &self,
        columns: &[Option<(i64, SeriesColumn<'c>)>],
        merger: &mut SampleMerger,
        file_reader: &mut ScratchFileReader<'c>,
        range: TimeRange,
    ) -> Result<SeriesPoints, Error> {
        for (window_ms, column) in columns.iter().flatten() {
            if column.is_spilled() {
                self.io_policy.begin_file_read()?;
            }
            // Counter reset hints also need the histograms before the range.
            let from_ms = if column.has_histograms() { *window_ms } else { range.from_ms };
            column.add_to(merger, file_reader, *window_ms, (from_ms, range.until_ms))?;
        }
        Ok(merger.drain())
    }
}
