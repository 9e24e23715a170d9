//! Applies tombstones to reads of generations. The head needs no filtering, because deletes remove its data
//! immediately.

use roaring::RoaringBitmap;
use tricord_model::DeletionSpec;

use crate::Error;
use crate::generation::GenerationReader;
use crate::logs::LogsQuery;
use crate::manifest::{ManifestEntry, day_len_ms, day_start};
use crate::metrics::sample_runs::LoadedBlocks;
use crate::reader::{StoreReader, TimeRange};
use crate::shard::Shard;
use crate::tombstone::TombstoneMatcher;

impl StoreReader {
    /// Returns a matcher for the shard's tombstones that may affect a query of this tenant over `range`.
    pub(super) fn tombstone_matcher(&self, shard: &Shard, range: TimeRange) -> TombstoneMatcher {
        if shard.tombstones.len() == 0 {
            return TombstoneMatcher::default();
        }
        // Widen the range, because some queries consider entire windows, which can extend beyond either end.
        let longest_ms = self.max_generation_span_ms();
        let from_ms = range.from_ms.saturating_sub(longest_ms);
        let until_ms = range.until_ms.saturating_add(longest_ms);
        shard.tombstones.for_samples(&self.tenant, from_ms, until_ms)
    }

    /// Returns whether any tombstone may hide data in a generation. Called once per generation.
    pub(super) fn has_tombstones(
        &self,
        deletes: &TombstoneMatcher,
        generation: &(i64, ManifestEntry),
    ) -> bool {
        let (from_ms, until_ms) = self.generation_range(generation);
        deletes.applicable(generation.1.deletes_applied_through, from_ms, until_ms).next().is_some()
    }

    /// Returns the inclusive time range of a generation.
    fn generation_range(&self, (window_ms, entry): &(i64, ManifestEntry)) -> (i64, i64) {
        (*window_ms, window_ms.saturating_add(self.span_ms(entry) - 1))
    }

    /// Returns the days of a month that overlap `range`, or `None` if the entire generation counts as
    /// overlapping. Lists of series and labels are therefore the same for a month as for its days.
    pub(super) fn partial_month(
        &self,
        generation: &(i64, ManifestEntry),
        range: TimeRange,
    ) -> Option<(i64, i64)> {
        if !generation.1.is_month() {
            return None;
        }

        let window_len_ms = self.core.config.window_ms;
        let (first_ms, last_ms) = self.generation_range(generation);
        let from_ms = day_start(range.from_ms.max(first_ms), window_len_ms);
        let until_ms = day_start(range.until_ms.min(last_ms), window_len_ms) + day_len_ms(window_len_ms) - 1;
        (from_ms > first_ms || until_ms < last_ms).then_some((from_ms, until_ms))
    }

    /// Returns whether a list of the series in `range` may have to omit some series of a generation.
    pub(super) fn may_omit_series(
        &self,
        deletes: &TombstoneMatcher,
        generation: &(i64, ManifestEntry),
        range: TimeRange,
    ) -> bool {
        self.has_tombstones(deletes, generation) || self.partial_month(generation, range).is_some()
    }

    /// Returns the positions of the series in a generation whose samples are all deleted. If `days` is set,
    /// only the samples in that inclusive range count.
    pub(super) fn fully_deleted_series(
        &self,
        reader: &GenerationReader<'_>,
        generation: &(i64, ManifestEntry),
        days: Option<(i64, i64)>,
        deletes: &mut TombstoneMatcher,
    ) -> Result<RoaringBitmap, Error> {
        if !self.has_tombstones(deletes, generation) {
            return Ok(RoaringBitmap::new());
        }

        let (from_ms, until_ms) = days.unwrap_or_else(|| self.generation_range(generation));
        let mut ids = RoaringBitmap::new();
        for tombstone in deletes.applicable(generation.1.deletes_applied_through, from_ms, until_ms) {
            for selector in &tombstone.deletion.selectors {
                ids |= reader.select(selector)?;
            }
        }

        let mut deleted = RoaringBitmap::new();
        let mut blocks = LoadedBlocks::default();
        reader.scan_series(&ids, &mut |id, series| {
            let row = series.to_row(series.labels()?);
            let ranges =
                deletes.deleted_ranges(row.fingerprint, &row.labels, generation.1.deletes_applied_through);
            let is_deleted = ranges.covers(from_ms, until_ms) || {
                let times = blocks.find_timestamps(reader, row.location, from_ms, until_ms)?;
                !times.is_empty() && ranges.surviving_runs(times).next().is_none()
            };
            if is_deleted {
                deleted.insert(id);
            }

            if blocks.is_over_limit() {
                self.check_cancel()?;
                blocks.clear();
            }
            Ok(())
        })?;
        Ok(deleted)
    }

    /// Returns whether a deletion matches any series, log stream, profile or trace, in the head or in a generation
    /// that overlaps its time range.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, or [`Error::Cancelled`] if the query is canceled.
    pub fn has_matching_data(&self, deletion: &DeletionSpec) -> Result<bool, Error> {
        if deletion.is_erasure() {
            return self.has_any_trace(&deletion.erased_traces);
        }
        if deletion.deletes_profiles {
            return self.has_profiles(&deletion.into());
        }
        if deletion.log_query.is_some() {
            return Ok(!self.log_labels(&LogsQuery::from_deletion(deletion))?.is_empty());
        }

        let Some(range) = self.retained_range(deletion.start_ms, deletion.end_ms) else { return Ok(false) };
        for handle in self.handles.iter() {
            let generations = self.scan_head(handle, |scan| {
                for selector in &deletion.selectors {
                    if !scan.select(selector)?.is_empty() {
                        return Ok(None);
                    }
                }
                self.generations(scan.shard(), range, |_| true).map(Some)
            })?;
            let Some(generations) = generations else { return Ok(true) };

            for generation in generations {
                self.check_cancel()?;
                let reader = self.generation_reader(generation, handle.id);
                for selector in &deletion.selectors {
                    if !reader.select(selector)?.is_empty() {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(false)
    }
}
