//! Selects samples by label matchers and time range.

mod collector;
mod head;

use roaring::RoaringBitmap;
use tricord_model::downsampling::READ_MARGIN_MS;
use tricord_model::{Labels, Matcher, SeriesPoints, ShardId};
use tricord_promql::downsampling::untag_kept_samples;
use tricord_promql::storage::set_reset_hints;

use super::partition::SeriesPartition;
use crate::Error;
use crate::generation::CacheKeyKind;
use crate::manifest::ManifestEntry;
use crate::metrics::disk::SelectedSeries;
use crate::metrics::merge::{SampleMerger, drop_before};
use crate::reader::{StoreReader, TimeRange};
use crate::tombstone::TombstoneMatcher;
use collector::{CollectedSeries, SampleCollector};

/// If a query covers at least this many generations of a shard, the set of generations with matching series
/// is cached.
const CACHE_MIN_GENERATIONS: usize = 4;
/// If a query covers at least this many shards, the set of shards with matching series is cached. A fragment
/// that runs in batches reads fewer shards per batch. Those batches vary over time, so they are not worth
/// caching.
const CACHE_MIN_SHARDS: usize = if cfg!(test) { 2 } else { 20 };

/// The series that a query reads, and its limit.
#[derive(Clone, Copy)]
pub(crate) struct SampleSelection<'a> {
    pub(crate) matchers: &'a [Matcher],
    pub(crate) max_samples: u64,
    /// Series whose labels sort after this label set are skipped.
    pub(crate) max_labels: Option<&'a Labels>,
    pub(crate) partition: Option<&'a SeriesPartition<'a>>,
}

/// Series with their samples, in unspecified order.
type SeriesList = Vec<(Labels, SeriesPoints)>;
/// Processes each series as soon as it is decoded, so that the samples it removes do not accumulate.
type FinishSeriesFn<'a> = &'a dyn Fn(&Labels, &mut SeriesPoints);

/// The generations that a query must read in one shard.
struct ShardScan {
    id: ShardId,
    /// The shard's range in the list of generations of all shards.
    generations: std::ops::Range<usize>,
    deletes: TombstoneMatcher,
}

impl StoreReader {
    /// Returns the series that satisfy all matchers, sorted by labels, with their samples in
    /// `(after_ms, until_ms]`. Omits series without samples in the range. Histograms get counter reset hints
    /// from [`set_reset_hints`], which also considers earlier samples in the same window.
    ///
    /// # Errors
    /// [`Error::QueryLimit`] if the query would read more than `max_samples`, [`Error::Corrupt`] if stored
    /// data is corrupt, or [`Error::Cancelled`] if the query is canceled.
    pub fn select(
        &self,
        matchers: &[Matcher],
        after_ms: i64,
        until_ms: i64,
        max_samples: u64,
    ) -> Result<Vec<(Labels, SeriesPoints)>, Error> {
        let mut series = self.select_unsorted(matchers, after_ms, until_ms, max_samples)?;
        series.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
        Ok(series)
    }

    /// Like [`StoreReader::select`], but returns the series in unspecified order.
    pub fn select_unsorted(
        &self,
        matchers: &[Matcher],
        after_ms: i64,
        until_ms: i64,
        max_samples: u64,
    ) -> Result<Vec<(Labels, SeriesPoints)>, Error> {
        self.select_up_to(matchers, (after_ms, until_ms), max_samples, None)
    }

    /// Like [`StoreReader::select_unsorted`], but skips series whose labels sort after `max_labels`, without
    /// reading their samples.
    pub fn select_up_to(
        &self,
        matchers: &[Matcher],
        range: (i64, i64),
        max_samples: u64,
        max_labels: Option<&Labels>,
    ) -> Result<Vec<(Labels, SeriesPoints)>, Error> {
        self.select_retained(SampleSelection { matchers, max_samples, max_labels, partition: None }, range, 0)
    }

    /// Like [`StoreReader::select_up_to`], but a downsampled series also has its samples for at least
    /// [`READ_MARGIN_MS`] before and after the range, between which PromQL interpolates. With a `partition`,
    /// reads only its series, and fails with [`Error::PartitionTooLarge`] if they exceed its limit.
    pub fn select_with_margin(
        &self,
        matchers: &[Matcher],
        range: (i64, i64),
        max_samples: u64,
        max_labels: Option<&Labels>,
        partition: Option<&SeriesPartition<'_>>,
    ) -> Result<Vec<(Labels, SeriesPoints)>, Error> {
        let selection = SampleSelection { matchers, max_samples, max_labels, partition };
        self.select_retained(selection, range, READ_MARGIN_MS)
    }

    fn select_retained(
        &self,
        selection: SampleSelection<'_>,
        (after_ms, until_ms): (i64, i64),
        margin_ms: i64,
    ) -> Result<SeriesList, Error> {
        let from_ms = after_ms.saturating_add(1);
        let Some(range) = self.retained_range(from_ms, until_ms) else { return Ok(Vec::new()) };
        if after_ms == i64::MAX {
            return Ok(Vec::new());
        }
        self.select_downsampled(selection, range, margin_ms)
    }

    /// Reads the samples in `range` as they are stored. Series with histograms may start earlier. Also returns
    /// whether any matching series is stored downsampled in a generation that overlaps the range.
    pub(crate) fn read_series(
        &self,
        selection: SampleSelection<'_>,
        range: TimeRange,
        finish: FinishSeriesFn<'_>,
    ) -> Result<(SeriesList, bool), Error> {
        let matchers = selection.matchers;
        let mut collector = SampleCollector::new(selection);
        let mut generations = Vec::new();
        let mut shards = Vec::with_capacity(self.handles.len());
        for handle in self.handles.iter() {
            self.check_cancel_at(0)?;
            let from = generations.len();
            let deletes = self.select_head(handle, matchers, range, &mut generations, &mut collector)?;
            if generations.len() > from {
                shards.push(ShardScan { id: handle.id, generations: from..generations.len(), deletes });
            }
        }
        let keyed_generations = shards.iter().flat_map(|shard| {
            generations[shard.generations.clone()].iter().map(|generation| (shard.id, generation))
        });
        let key = (shards.len() >= CACHE_MIN_SHARDS)
            .then(|| self.match_cache_key(CacheKeyKind::MatchingShards, matchers, keyed_generations));
        self.for_each_matching(
            key,
            shards,
            |ShardScan { id, generations: generation_range, mut deletes }| {
                self.check_cancel_at(0)?;
                let generations = &generations[generation_range];
                let mut has_any = false;
                let keyed_generations = generations.iter().map(|generation| (id, generation));
                let key = (generations.len() >= CACHE_MIN_GENERATIONS).then(|| {
                    self.match_cache_key(CacheKeyKind::MatchingGenerations, matchers, keyed_generations)
                });
                self.for_each_matching(key, generations, |generation| {
                    self.check_cancel()?;
                    let deletes = self.has_tombstones(&deletes, generation).then_some(&mut deletes);
                    let has_match =
                        self.select_disk(id, *generation, deletes, matchers, range, &mut collector)?;
                    has_any |= has_match;
                    Ok(has_match)
                })?;
                Ok(has_any)
            },
        )?;
        self.assemble_series(collector, finish)
    }

    /// Returns the key of the cache entry that lists which of `generations` have matching series, or which of
    /// their shards do, depending on `kind`. Usually few match, so one cache lookup replaces a lookup per
    /// generation.
    fn match_cache_key<'g>(
        &self,
        kind: CacheKeyKind,
        matchers: &[Matcher],
        generations: impl Iterator<Item = (ShardId, &'g (i64, ManifestEntry))>,
    ) -> u128 {
        let mut key = self.core.cache.key(kind);
        key.bytes(self.tenant.as_str().as_bytes()).number(matchers.len() as u64);
        matchers.iter().for_each(|matcher| _ = key.matcher(matcher));
        generations.for_each(|(shard, generation)| _ = key.generation(shard, generation));
        key.finish()
    }

    /// Calls `read` for the items that had matching series according to the cache entry `key`. Without such
    /// an entry, calls it for all items and caches the outcome. `read` returns whether the item has matching
    /// series.
    fn for_each_matching<T>(
        &self,
        key: Option<u128>,
        items: impl IntoIterator<Item = T>,
        mut read: impl FnMut(T) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let cached = key.and_then(|key| self.core.cache.get::<RoaringBitmap>(key));
        let mut matched = RoaringBitmap::new();
        for (index, item) in (0..).zip(items) {
            if cached.as_ref().is_none_or(|cached| cached.contains(index)) && read(item)? && cached.is_none()
            {
                matched.insert(index);
            }
        }
        if let (Some(key), None) = (key, cached) {
            self.core.cache.get_or_load(key, || Ok::<_, Error>(matched))?;
        }
        Ok(())
    }

    /// Decodes the pending runs and merges them with the samples from the head. Omits series without samples.
    /// Returns the result of [`StoreReader::read_series`].
    fn assemble_series(
        &self,
        collector: SampleCollector<'_>,
        finish: FinishSeriesFn<'_>,
    ) -> Result<(SeriesList, bool), Error> {
        let SampleCollector { series, mut blocks, .. } = collector;
        let mut has_downsampled = blocks.has_downsampled;
        let mut result = Vec::with_capacity(series.len());
        for (index, CollectedSeries { labels, pending_runs, decoded, head }) in series.into_iter().enumerate()
        {
            self.check_cancel_at(index)?;
            let mut decoded = decoded.map_or_else(SampleMerger::default, |decoded| *decoded);
            if !pending_runs.is_empty() {
                let lens = pending_runs.iter().map(|run| run.len()).chain(head.iter().map(SeriesPoints::len));
                decoded.reserve(lens.sum());
                blocks.read(&pending_runs, &mut decoded)?;
            }
            head.into_iter().for_each(|batch| decoded.push(batch));

            let mut points = decoded.finish();
            has_downsampled |= untag_kept_samples(&labels, &mut points);
            finish(&labels, &mut points);
            if !points.is_empty() {
                result.push((labels, points));
            }
        }
        Ok((result, has_downsampled))
    }

    /// Collects the sample runs of a generation. Returns whether it has any matching series, regardless of
    /// the time range. `deletes` is `None` if no tombstone affects the generation.
    fn select_disk(
        &self,
        shard: ShardId,
        generation: (i64, ManifestEntry),
        mut deletes: Option<&mut TombstoneMatcher>,
        matchers: &[Matcher],
        range: TimeRange,
        collector: &mut SampleCollector<'_>,
    ) -> Result<bool, Error> {
        let reader = self.generation_reader(generation, shard);
        // A partition skips most series, so their labels are not worth decoding and caching.
        let is_partitioned = collector.partition.has_bounds();
        let selected = if is_partitioned {
            SelectedSeries::Positions(reader.select_cached(matchers)?)
        } else {
            reader.select_rows(matchers, |fingerprint| collector.labels(fingerprint))?
        };

        let rows = match selected {
            SelectedSeries::Rows(rows) => rows,
            SelectedSeries::Positions(positions) => {
                collector.blocks.start_generation();
                let mut index = 0;
                reader.scan_series(&positions, &mut |_, series| {
                    self.check_cancel_at(index)?;
                    index += 1;
                    if collector.max_labels.is_some() && !collector.should_collect(&series.labels()?) {
                        return Ok(());
                    }
                    if is_partitioned
                        && !collector.partition.contains(series.fingerprint(), || series.labels())?
                    {
                        return Ok(());
                    }

                    let Some(run) =
                        collector.blocks.find_run(&reader, series.location, range.from_ms, range.until_ms)?
                    else {
                        // Blocks without samples in the range still count toward the memory limit.
                        return collector.enforce_memory_limit();
                    };

                    let row = series.to_row_cached(&mut |fingerprint| collector.labels(fingerprint))?;
                    collector.add_surviving_runs(
                        &row,
                        run,
                        deletes.as_deref_mut(),
                        generation.1.deletes_applied_through,
                        range,
                    )?;
                    collector.enforce_memory_limit()
                })?;
                return Ok(!positions.is_empty());
            }
        };

        collector.blocks.start_generation();
        for (index, row) in rows.iter().enumerate() {
            self.check_cancel_at(index)?;
            if !collector.should_collect(&row.labels) {
                continue;
            }

            if let Some(run) =
                collector.blocks.find_run(&reader, row.location, range.from_ms, range.until_ms)?
            {
                collector.add_surviving_runs(
                    row,
                    run,
                    deletes.as_deref_mut(),
                    generation.1.deletes_applied_through,
                    range,
                )?;
            }
            collector.enforce_memory_limit()?;
        }
        Ok(!rows.is_empty())
    }

    /// On every 32nd iteration, calls the pause hook and checks for cancellation. The caller must not hold a
    /// lock.
    fn check_cancel_at(&self, index: usize) -> Result<(), Error> {
        if !index.is_multiple_of(32) {
            return Ok(());
        }
        (self.pause_hook)();
        self.check_cancel()
    }
}

/// Sets the counter reset hints of a series with histograms, and drops the samples before `range`, which were
/// read only for the hints.
pub(crate) fn finish_histograms(points: &mut SeriesPoints, range: TimeRange) {
    if !points.histograms.is_empty() {
        set_reset_hints(points);
        drop_before(points, range.from_ms);
    }
}

/// Returns the selectors, or a single selector that matches all series if there are none.
pub(super) fn selectors_or_all(matchers: &[Vec<Matcher>]) -> impl Iterator<Item = &[Matcher]> {
    const ALL: &[Matcher] = &[];
    matchers.iter().map(Vec::as_slice).chain(matchers.is_empty().then_some(ALL))
}

/// Converts a limit, in which 0 means unlimited, to an item count.
pub(super) fn limit_to_usize(limit: u64) -> usize {
    if limit == 0 { usize::MAX } else { usize::try_from(limit).unwrap_or(usize::MAX) }
}
