//! Lists series in label order, reading no more than the limit requires, and estimates the cost of a query.

use foldhash::HashSet;
use roaring::RoaringBitmap;
use smallvec::SmallVec;
use tricord_fragment::CostEstimate;
use tricord_model::{Labels, Matcher};

use super::DIRECT_SCAN_MAX_SERIES;
use super::samples::{limit_to_usize, selectors_or_all};
use super::sorted_merge::{GenerationCursor, SortedSeriesMerge};
use crate::Error;
use crate::generation::GenerationReader;
use crate::metrics::disk::SelectedSeries;
use crate::metrics::table::MetricsTable;
use crate::reader::head_scan::HeadScan;
use crate::reader::{StoreReader, TimeRange};
use crate::shard::Shard;
use crate::signal::Signal;

impl StoreReader {
    /// Returns the sorted label sets of the series that match any selector and have data in a window that
    /// overlaps the range. An empty `matchers` selects all series. The result ends at `until` and has at most
    /// `limit` entries; 0 means unlimited.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, or [`Error::Cancelled`] if the query is canceled.
    pub fn series(
        &self,
        matchers: &[Vec<Matcher>],
        (start_ms, end_ms): (i64, i64),
        limit: u64,
        until: Option<&Labels>,
    ) -> Result<Vec<Labels>, Error> {
        let Some(range) = self.retained_range(start_ms, end_ms) else { return Ok(Vec::new()) };

        let mut in_memory = Vec::new();
        let mut on_disk = Vec::new();
        for handle in self.handles.iter() {
            self.check_cancel()?;
            let start = in_memory.len();
            let (generations, mut deletes) = self.scan_head(handle, |scan| {
                scan.run_detached(in_memory.len() - start, || in_memory.truncate(start))?;
                let ids = self.match_head_series(scan, matchers, range)?;
                scan.visit_series(&ids, |shard, chunk| {
                    let tables = self.head_tables(shard, range);
                    let in_range = chunk.filter(|series| tables.has_series(series.id));
                    in_memory.extend(in_range.map(|series| shard.registry.labels(series)));
                    Ok(())
                })?;

                let shard = scan.shard();
                let generations =
                    self.generations(shard, range, |entry| entry.records[Signal::Metrics] > 0)?;
                Ok((generations, self.tombstone_matcher(shard, range)))
            })?;
            sort_and_truncate(&mut in_memory, limit_to_usize(limit).saturating_mul(2), limit_to_usize(limit));

            let mut seen = HashSet::default();
            for generation in generations {
                self.check_cancel()?;
                let reader = self.generation_reader(generation, handle.id);
                if !self.may_omit_series(&deletes, &generation, range)
                    && add_small_selection(&reader, matchers, &mut seen, &mut in_memory)?
                {
                    continue;
                }

                let positions =
                    self.selected_positions(&reader, &generation, matchers, range, &mut deletes)?;
                on_disk.extend(GenerationCursor::new(reader, positions, &mut |labels| {
                    in_memory.push(labels);
                    if in_memory.len() > limit_to_usize(limit).saturating_mul(2) {
                        self.check_cancel()?;
                        sort_and_truncate(&mut in_memory, 0, limit_to_usize(limit));
                    }
                    Ok(())
                })?);
            }
        }

        sort_and_truncate(&mut in_memory, 0, limit_to_usize(limit));
        if on_disk.is_empty() {
            in_memory.truncate(in_memory.partition_point(|labels| until.is_none_or(|until| labels <= until)));
            return Ok(in_memory);
        }

        let mut merge = SortedSeriesMerge::new(in_memory, on_disk)?;
        let mut result = Vec::new();
        while result.len() < limit_to_usize(limit) {
            let Some(labels) = merge.next()? else { break };
            if until.is_some_and(|until| labels > *until) {
                break;
            }
            result.push(labels);
            if result.len().is_multiple_of(1024) {
                self.check_cancel()?;
            }
        }
        Ok(result)
    }

    /// Narrows an inclusive range in milliseconds to the windows that may have samples. Returns `None` if
    /// there are no such windows.
    ///
    /// # Errors
    /// [`Error::CorruptRange`] if data in the range is lost.
    pub fn sample_time_bounds(&self, start_ms: i64, end_ms: i64) -> Result<Option<(i64, i64)>, Error> {
        let Some(range) = self.retained_range(start_ms, end_ms) else { return Ok(None) };
        let mut first_ms = i64::MAX;
        let mut last_ms = i64::MIN;
        let mut add = |window_ms: i64, span_ms: i64| {
            (first_ms, last_ms) =
                (first_ms.min(window_ms), last_ms.max(window_ms.saturating_add(span_ms - 1)));
        };

        for handle in self.handles.iter() {
            let shard = self.lock_shard(handle)?;
            for (window_ms, entry) in
                self.generations(&shard, range, |entry| entry.records[Signal::Metrics] > 0)?
            {
                add(window_ms, self.span_ms(&entry));
            }
            for (window_ms, _) in self.overlapping_windows(&shard.windows, range) {
                add(window_ms, self.core.config.window_ms);
            }
        }

        let first_ms = first_ms.max(range.from_ms);
        let last_ms = last_ms.min(range.until_ms);
        Ok((first_ms <= last_ms).then_some((first_ms, last_ms)))
    }

    /// Estimates from the index how many series and samples a query would read. Assumes that all series in a
    /// window have the same number of samples, spread evenly over the window.
    ///
    /// # Errors
    /// Same as [`StoreReader::series`].
    pub fn estimate(
        &self,
        matchers: &[Vec<Matcher>],
        start_ms: i64,
        end_ms: i64,
    ) -> Result<CostEstimate, Error> {
        let Some(range) = self.retained_range(start_ms, end_ms) else { return Ok(CostEstimate::default()) };

        let mut series = 0;
        let mut samples = 0.0;
        for handle in self.handles.iter() {
            self.check_cancel()?;
            let ((mut max_series, head_samples), generations) = self.scan_head(handle, |scan| {
                let head = self.estimate_head(scan, matchers, range)?;
                Ok((head, self.generations(scan.shard(), range, |entry| entry.records[Signal::Metrics] > 0)?))
            })?;
            samples += head_samples;

            for generation in generations {
                let reader = self.generation_reader(generation, handle.id);
                let mut ids = RoaringBitmap::new();
                for matchers in selectors_or_all(matchers) {
                    ids |= reader.select(matchers)?;
                }

                let series_count = f64::from(reader.series_count()?.max(1));
                samples += generation.1.records[Signal::Metrics] as f64 / series_count
                    * ids.len() as f64
                    * overlap(range, generation.0, self.span_ms(&generation.1));
                // Take the maximum instead of the sum, because the windows mostly contain the same series.
                max_series = max_series.max(ids.len());
            }
            series += max_series;
        }
        Ok(CostEstimate { series, samples: samples.round() as u64 })
    }

    /// Returns the number of matching series in the head that have data in a window that overlaps the range, and an
    /// estimate of their samples in the range.
    fn estimate_head(
        &self,
        scan: &mut HeadScan<'_>,
        matchers: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<(u64, f64), Error> {
        let window_ms = self.core.config.window_ms.max(1);
        let mut series_count = 0;
        let mut samples = 0.0;

        let ids = self.match_head_series(scan, matchers, range)?;
        scan.visit_series(&ids, |shard, chunk| {
            let tables = self.head_tables(shard, range);
            let ids: Vec<u32> = chunk.map(|series| series.id).filter(|id| tables.has_series(*id)).collect();
            series_count += ids.len() as u64;

            for (start_ms, table) in tables.0 {
                let matched = ids.iter().filter(|id| table.columns.contains_key(id)).count();
                let samples_per_series = table.samples as f64 / table.columns.len().max(1) as f64;
                samples += samples_per_series * matched as f64 * overlap(range, start_ms, window_ms);
            }
            Ok(())
        })?;
        Ok((series_count, samples))
    }

    /// Returns the IDs of the series in the head that match any selector, or no IDs if no memtable overlaps the range.
    pub(super) fn match_head_series(
        &self,
        scan: &mut HeadScan<'_>,
        matchers: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<RoaringBitmap, Error> {
        let mut ids = RoaringBitmap::new();
        if self.overlapping_memtables(scan.shard(), range).next().is_some() {
            for matchers in selectors_or_all(matchers) {
                ids |= scan.select(matchers)?;
            }
        }
        Ok(ids)
    }

    /// Returns the memtables' metrics that overlap the range.
    pub(super) fn head_tables<'s>(&self, shard: &'s Shard, range: TimeRange) -> HeadTables<'s> {
        let memtables = self.overlapping_memtables(shard, range);
        HeadTables(memtables.map(|(start_ms, memtable)| (start_ms, &memtable.tables.metrics)).collect())
    }
}

/// The metrics of some memtables, each with the start of its window.
pub(super) struct HeadTables<'s>(SmallVec<[(i64, &'s MetricsTable); 4]>);

impl HeadTables<'_> {
    pub(super) fn has_series(&self, id: u32) -> bool {
        self.0.iter().any(|(_, table)| table.columns.contains_key(&id))
    }
}

/// Returns the fraction of the `span_ms` after `start_ms` that is within `range`.
fn overlap(range: TimeRange, start_ms: i64, span_ms: i64) -> f64 {
    let from = range.from_ms.max(start_ms);
    let until = range.until_ms.saturating_add(1).min(start_ms.saturating_add(span_ms));
    until.saturating_sub(from).max(0) as f64 / span_ms as f64
}

/// Adds the matching series of a generation to `result` if there are few of them, and returns whether it did.
/// The labels of a small selection are cached across queries and cheap to sort. `seen` holds the fingerprints
/// that were already added.
fn add_small_selection(
    reader: &GenerationReader<'_>,
    matchers: &[Vec<Matcher>],
    seen: &mut HashSet<u128>,
    result: &mut Vec<Labels>,
) -> Result<bool, Error> {
    let mut match_count = 0;
    for matchers in matchers {
        match_count += reader.select_cached(matchers)?.len();
    }
    if matchers.is_empty() || match_count > DIRECT_SCAN_MAX_SERIES {
        return Ok(false);
    }
    for matchers in matchers {
        let SelectedSeries::Rows(rows) = reader.select_rows(matchers, |_| None)? else { return Ok(false) };
        result.extend(rows.iter().filter(|row| seen.insert(row.fingerprint)).map(|row| row.labels.clone()));
    }
    Ok(true)
}

/// Sorts and deduplicates the list and truncates it to `limit`, if it is longer than `threshold`.
fn sort_and_truncate(label_sets: &mut Vec<Labels>, threshold: usize, limit: usize) {
    if label_sets.len() > threshold {
        // The stable sort takes advantage of the sorted runs in the list.
        label_sets.sort();
        label_sets.dedup();
        label_sets.truncate(limit);
    }
}
