//! Reads the samples in a shard's head.

use smallvec::SmallVec;
use tricord_model::{Matcher, SeriesPoints};

use super::collector::SampleCollector;
use crate::Error;
use crate::manifest::ManifestEntry;
use crate::metrics::column::SeriesColumn;
use crate::metrics::merge::SampleMerger;
use crate::metrics::scratch_file::ScratchFileReader;
use crate::reader::{StoreReader, TimeRange};
use crate::shard::handle::ShardHandle;
use crate::signal::Signal;
use crate::tombstone::TombstoneMatcher;

/// The columns of this many head series are looked up before any is decoded, so that their cache misses overlap.
const SERIES_PER_LOOKUP: usize = 64;

impl StoreReader {
    /// Collects the samples in a shard's head, and appends the shard's generations to `generations` under the
    /// same lock.
    pub(super) fn select_head(
        &self,
        handle: &ShardHandle,
        matchers: &[Matcher],
        range: TimeRange,
        generations: &mut Vec<(i64, ManifestEntry)>,
        collector: &mut SampleCollector<'_>,
    ) -> Result<TombstoneMatcher, Error> {
        let shard = self.lock_shard(handle)?;
        self.add_generations(&shard, range, |entry| entry.records[Signal::Metrics] > 0, generations)?;
        let deletes = self.tombstone_matcher(&shard, range);

        let windows = self.overlapping_windows(&shard.windows, range);
        let memtables: SmallVec<[_; 4]> = windows
            .flat_map(|(window_ms, window)| window.memtables().map(move |memtable| (window_ms, memtable)))
            .collect();
        if memtables.is_empty() {
            return Ok(deletes);
        }
        let Some(tenant) = shard.registry.find_tenant(&self.tenant) else { return Ok(deletes) };

        let selected = collector.filter_head_series(&shard.registry, tenant, matchers)?;

        let mut file_reader = ScratchFileReader::default();
        let mut columns = Vec::new();
        // Series IDs and the memtables of a window are both in WAL order.
        for chunk in selected.chunks(SERIES_PER_LOOKUP) {
            columns.clear();
            for series in chunk {
                columns.extend(memtables.iter().map(|(window_ms, memtable)| {
                    Some((*window_ms, memtable.tables.metrics.columns.get(&series.id)?))
                }));
            }

            for (series, columns) in chunk.iter().zip(columns.chunks(memtables.len())) {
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
        Ok(deletes)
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
