//! Selects samples and exemplars by label matchers and time range.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::collections::hash_map::Entry;

use roaring::RoaringBitmap;
use smallvec::SmallVec;
use tricord_model::{Exemplar, Labels, Matcher, Points, Seq, ShardId};
use tricord_promql::storage::set_reset_hints;

use super::deletes::Deletes;
use super::disk::Chosen;
use super::flush::sort_exemplars;
use super::merge::{Pieces, drop_before};
use super::pieces::{Blocks, Piece};
use super::registry::FastMap;
use super::spilled::ReadAhead;
use crate::Error;
use crate::reader::{Range, Reader};
use crate::shard::ManifestEntry;
use crate::shard::handle::ShardHandle;
use crate::signal::Signal;
use crate::window::cache::{Kind, Row};

/// If a query covers at least this many generations of a shard, the set of generations with matching series
/// is cached.
const MANY: usize = 4;
/// If a query covers at least this many shards, the set of shards with matching series is cached. The shard
/// batches of a fragment are smaller and vary over time.
const MANY_SHARDS: usize = if cfg!(test) { 2 } else { 20 };

/// The generations that a query must read in one shard.
struct InShard {
    id: ShardId,
    /// The shard's range in the list of generations of all shards.
    generations: std::ops::Range<usize>,
    deletes: Deletes,
}

/// The samples collected for one series. Samples on disk precede samples in the head in WAL order.
struct Series {
    labels: Labels,
    /// Runs that are not decoded yet. They follow the samples in `decoded`.
    found: SmallVec<[Piece; 8]>,
    read: Pieces,
    head: Vec<Points>,
}

/// Collects the series of one query and enforces its sample limit.
struct Gathered {
    by_fingerprint: FastMap<u128, u32>,
    series: Vec<Series>,
    blocks: Blocks,
    samples: u64,
    max_samples: u64,
    /// Series whose labels sort after this label set are skipped.
    last: Option<Labels>,
}

impl Gathered {
    fn new(max_samples: u64, last: Option<Labels>) -> Self {
        let (by_fingerprint, series, blocks) = (FastMap::default(), Vec::new(), Blocks::default());
        Self { by_fingerprint, series, blocks, samples: 0, max_samples, last }
    }

    fn wants(&self, labels: &Labels) -> bool {
        self.last.as_ref().is_none_or(|last| labels <= last)
    }

    fn labels(&self, fingerprint: u128) -> Option<Labels> {
        let at = self.by_fingerprint.get(&fingerprint)?;
        self.series.get(*at as usize).map(|series| series.labels.clone())
    }

    /// Counts `samples` against the query limit and returns the series, creating it if necessary.
    fn series(&mut self, fingerprint: u128, samples: usize, labels: &Labels) -> Result<&mut Series, Error> {
        self.samples += samples as u64;
        if self.samples > self.max_samples {
            return Err(Error::Limit { what: "samples", limit: self.max_samples });
        }
        let at = match self.by_fingerprint.entry(fingerprint) {
            Entry::Occupied(known) => *known.get(),
            Entry::Vacant(new) => {
                let at = self.series.len() as u32;
                let labels = labels.clone();
                self.series.push(Series {
                    labels,
                    found: SmallVec::new(),
                    read: Pieces::default(),
                    head: Vec::new(),
                });
                *new.insert(at)
            }
        };
        self.series.get_mut(at as usize).ok_or_else(|| Error::corrupt("a series was lost while it was read"))
    }

    fn found(&mut self, row: &Row, piece: Piece, range: Range) -> Result<(), Error> {
        let samples = range.count(self.blocks.t_ms(piece)?);
        self.series(row.fingerprint, samples, &row.labels)?.found.push(piece);
        Ok(())
    }

    /// Adds the parts of a run that are not deleted. `deletes` is `None` if no tombstone affects the
    /// generation, which already has the deletes up to `applied_through` applied.
    fn take(
        &mut self,
        row: &Row,
        piece: Piece,
        deletes: Option<&mut Deletes>,
        deleted: Seq,
        range: Range,
    ) -> Result<(), Error> {
        let Some(deletes) = deletes else { return self.found(row, piece, range) };
        let hidden = deletes.ranges(row.fingerprint, &row.labels, deleted);
        for piece in self.blocks.without(piece, &hidden)? {
            self.found(row, piece, range)?;
        }
        Ok(())
    }

    /// Decodes the pending runs if the loaded blocks use too much memory.
    fn bound(&mut self) -> Result<(), Error> {
        if self.blocks.are_many() { self.read_found() } else { Ok(()) }
    }

    /// Decodes the pending runs and releases their blocks.
    fn read_found(&mut self) -> Result<(), Error> {
        for Series { found, read, .. } in self.series.iter_mut().filter(|series| !series.found.is_empty()) {
            self.blocks.read(found, read)?;
            found.clear();
        }
        self.blocks.clear();
        Ok(())
    }
}

impl Reader {
    /// Returns the series that satisfy all matchers, sorted by labels, with their samples in
    /// `(after_ms, until_ms]`. Omits series without samples in the range. Histograms get counter reset hints
    /// from [`set_reset_hints`], which also considers earlier samples in the same window.
    ///
    /// # Errors
    /// [`Error::Limit`] if the query would read more than `max_samples`, [`Error::Corrupt`] if stored data is
    /// corrupt, or [`Error::Cancelled`] if the query is canceled.
    pub fn select(
        &self,
        matchers: &[Matcher],
        after_ms: i64,
        until_ms: i64,
        max_samples: u64,
    ) -> Result<Vec<(Labels, Points)>, Error> {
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
    ) -> Result<Vec<(Labels, Points)>, Error> {
        self.select_up_to(matchers, (after_ms, until_ms), max_samples, None)
    }

    /// Like [`StoreReader::select_unsorted`], but skips series whose labels sort after `last`, without
    /// reading their samples.
    pub fn select_up_to(
        &self,
        matchers: &[Matcher],
        (after_ms, until_ms): (i64, i64),
        max_samples: u64,
        last: Option<&Labels>,
    ) -> Result<Vec<(Labels, Points)>, Error> {
        let from_ms = after_ms.saturating_add(1);
        let Some(range) = self.range(from_ms, until_ms) else { return Ok(Vec::new()) };
        if after_ms == i64::MAX {
            return Ok(Vec::new());
        }
        let mut gathered = Gathered::new(max_samples, last.cloned());
        let (mut generations, mut shards) = (Vec::new(), Vec::with_capacity(self.handles.len()));
        for handle in self.handles.iter() {
            self.check_cancel_at(0)?;
            let from = generations.len();
            let deletes = self.select_head(handle, matchers, range, &mut generations, &mut gathered)?;
            if generations.len() > from {
                shards.push(InShard { id: handle.id, generations: from..generations.len(), deletes });
            }
        }
        let all = shards
            .iter()
            .flat_map(|shard| generations[shard.generations.clone()].iter().map(|of| (shard.id, of)));
        let key = (shards.len() >= MANY_SHARDS).then(|| self.having(Kind::ShardsHaving, matchers, all));
        self.each_having(key, shards, |InShard { id, generations: at, mut deletes }| {
            self.check_cancel_at(0)?;
            let (generations, mut has_any) = (&generations[at], false);
            let all = generations.iter().map(|of| (id, of));
            let key = (generations.len() >= MANY).then(|| self.having(Kind::Having, matchers, all));
            self.each_having(key, generations, |of| {
                self.check_cancel()?;
                let deletes = self.hide(&deletes, of).then_some(&mut deletes);
                let has = self.select_disk(id, *of, deletes, matchers, range, &mut gathered)?;
                has_any |= has;
                Ok(has)
            })?;
            Ok(has_any)
        })?;
        self.put_together(gathered, range)
    }

    /// Returns the cache key for the subset of these generations, or of their shards, that has matching
    /// series. The subset is usually small, so one cache lookup replaces a lookup per generation.
    fn having<'g>(
        &self,
        kind: Kind,
        matchers: &[Matcher],
        generations: impl Iterator<Item = (ShardId, &'g (i64, ManifestEntry))>,
    ) -> u128 {
        let mut key = self.core.cache.key(kind);
        key.bytes(self.tenant.as_str().as_bytes()).number(matchers.len() as u64);
        matchers.iter().for_each(|matcher| _ = key.matcher(matcher));
        generations.for_each(|(shard, of)| _ = key.generation(shard, of));
        key.finish()
    }

    /// Calls `read` for the items that had matching series according to the cache entry `key`. Without such
    /// an entry, calls it for all items and caches the outcome. `read` returns whether the item has matching
    /// series.
    fn each_having<T>(
        &self,
        key: Option<u128>,
        items: impl IntoIterator<Item = T>,
        mut read: impl FnMut(T) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let known = key.and_then(|key| self.core.cache.known_places(key));
        let mut having = RoaringBitmap::new();
        for (at, item) in (0..).zip(items) {
            if known.as_ref().is_none_or(|known| known.contains(at)) && read(item)? && known.is_none() {
                having.insert(at);
            }
        }
        if let (Some(key), None) = (key, known) {
            self.core.cache.places(key, || Ok::<_, Error>(having))?;
        }
        Ok(())
    }

    /// Decodes the pending runs and merges them with the samples from the head. Omits series without samples.
    fn put_together(&self, gathered: Gathered, range: Range) -> Result<Vec<(Labels, Points)>, Error> {
        let Gathered { series, mut blocks, .. } = gathered;
        let mut all = Vec::with_capacity(series.len());
        for (at, Series { labels, found, mut read, head }) in series.into_iter().enumerate() {
            self.check_cancel_at(at)?;
            blocks.read(&found, &mut read)?;
            head.into_iter().for_each(|piece| read.push(piece));
            let mut points = read.finish();
            if !points.histograms.is_empty() {
                set_reset_hints(&mut points);
                drop_before(&mut points, range.from_ms);
            }
            if !points.is_empty() {
                all.push((labels, points));
            }
        }
        Ok(all)
    }

    /// Collects the samples in a shard's head, and appends the shard's generations to `generations` under the
    /// same lock.
    fn select_head(
        &self,
        handle: &ShardHandle,
        matchers: &[Matcher],
        range: Range,
        generations: &mut Vec<(i64, ManifestEntry)>,
        gathered: &mut Gathered,
    ) -> Result<Deletes, Error> {
        let shard = self.read(handle)?;
        self.add_generations(&shard, range, |listed| listed.records[Signal::Metrics] > 0, generations)?;
        let deletes = self.deletes(&shard, range);
        let windows: SmallVec<[_; 4]> = self.windows(&shard.windows, range).collect();
        if windows.is_empty() {
            return Ok(deletes);
        }
        let Some(tenant) = shard.registry.find_tenant(&self.tenant) else { return Ok(deletes) };
        let mut files = ReadAhead::default();
        // Series IDs and the memtables of a window are both in WAL order.
        for id in shard.registry.select(tenant, matchers) {
            let series = shard.registry.get(id).filter(|series| series.parts() > 0);
            let Some(series) = series else { continue };
            let labels = LazyCell::new(|| shard.registry.labels(series));
            if gathered.last.is_some() && !gathered.wants(&labels) {
                continue;
            }
            for (window_ms, window) in &windows {
                for column in
                    window.memtables().filter_map(|memtable| memtable.tables.metrics.columns.get(&id))
                {
                    if column.is_spilled() {
                        self.patience.need_files()?;
                    }
                    // Counter reset hints also need the histograms before the range.
                    let from_ms = if column.has_histograms() { *window_ms } else { range.from_ms };
                    let points = column.points(&mut files, *window_ms, from_ms, range.until_ms)?;
                    if !points.is_empty() {
                        let counted = range.count(&points.t_ms);
                        gathered.series(series.fingerprint, counted, &labels)?.head.push(points);
                    }
                }
            }
        }
        Ok(deletes)
    }

    /// Collects the sample runs of a generation. Returns whether it has any matching series, regardless of
    /// the time range. `deletes` is `None` if no tombstone affects the generation.
    fn select_disk(
        &self,
        shard: ShardId,
        of: (i64, ManifestEntry),
        mut deletes: Option<&mut Deletes>,
        matchers: &[Matcher],
        range: Range,
        gathered: &mut Gathered,
    ) -> Result<bool, Error> {
        let disk = self.disk(of, shard);
        let rows = match disk.rows(matchers, |fingerprint| gathered.labels(fingerprint))? {
            Chosen::Rows(rows) => rows,
            Chosen::Many(places) => {
                gathered.blocks.turn_to_another_generation();
                let mut at = 0;
                disk.series(&places, &mut |_, found| {
                    self.check_cancel_at(at)?;
                    at += 1;
                    if gathered.last.is_some() && !gathered.wants(&found.labels()?) {
                        return Ok(());
                    }
                    let Some(piece) =
                        gathered.blocks.find(&disk, found.place, range.from_ms, range.until_ms)?
                    else {
                        // Blocks without samples in the range still count toward the memory limit.
                        return gathered.bound();
                    };
                    let row = found.row_with(&mut |fingerprint| gathered.labels(fingerprint))?;
                    gathered.take(&row, piece, deletes.as_deref_mut(), of.1.deleted, range)?;
                    gathered.bound()
                })?;
                return Ok(true);
            }
        };
        gathered.blocks.turn_to_another_generation();
        for (at, row) in rows.iter().enumerate() {
            self.check_cancel_at(at)?;
            if !gathered.wants(&row.labels) {
                continue;
            }
            if let Some(piece) = gathered.blocks.find(&disk, row.place, range.from_ms, range.until_ms)? {
                gathered.take(row, piece, deletes.as_deref_mut(), of.1.deleted, range)?;
            }
            gathered.bound()?;
        }
        Ok(!rows.is_empty())
    }

    /// On every 32nd iteration, calls the pause hook and checks for cancellation. The caller must not hold a
    /// lock.
    fn check_cancel_at(&self, at: usize) -> Result<(), Error> {
        if !at.is_multiple_of(32) {
            return Ok(());
        }
        (self.between)();
        self.check_cancel()
    }

    /// Returns the exemplars in `[start_ms, end_ms]` of the series that match any selector, sorted by labels
    /// and then by time. An empty `matchers` selects all series. Returns at most `limit` series; 0 means
    /// unlimited.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, or [`Error::Cancelled`] if the query is canceled.
    pub fn exemplars(
        &self,
        matchers: &[Vec<Matcher>],
        start_ms: i64,
        end_ms: i64,
        limit: u64,
    ) -> Result<Vec<(Labels, Vec<Exemplar>)>, Error> {
        let Some(range) = self.range(start_ms, end_ms) else { return Ok(Vec::new()) };
        let mut found: BTreeMap<Labels, Vec<Exemplar>> = BTreeMap::new();
        for handle in self.handles.iter() {
            for matchers in alternatives(matchers) {
                self.check_cancel()?;
                self.handle_exemplars(handle, matchers, range, &mut found)?;
            }
        }
        for exemplars in found.values_mut() {
            exemplars.retain(|exemplar| (range.from_ms..=range.until_ms).contains(&exemplar.t_ms));
            sort_exemplars(exemplars);
        }
        let found = found.into_iter().filter(|(_, exemplars)| !exemplars.is_empty());
        Ok(found.take(bound(limit)).collect())
    }

    fn handle_exemplars(
        &self,
        handle: &ShardHandle,
        matchers: &[Matcher],
        range: Range,
        found: &mut BTreeMap<Labels, Vec<Exemplar>>,
    ) -> Result<(), Error> {
        let (generations, mut deletes) = {
            let shard = self.read(handle)?;
            if let Some(tenant) = shard.registry.find_tenant(&self.tenant) {
                for id in shard.registry.select(tenant, matchers) {
                    let Some(series) = shard.registry.get(id) else { continue };
                    for (_, window) in self.windows(&shard.windows, range) {
                        let columns = window
                            .memtables()
                            .filter_map(|memtable| memtable.tables.metrics.columns.get(&id));
                        for column in columns.filter(|column| !column.exemplars().is_empty()) {
                            found
                                .entry(shard.registry.labels(series))
                                .or_default()
                                .extend(column.exemplars().iter().cloned());
                        }
                    }
                }
            }
            (self.generations(&shard, range, |_| true)?, self.deletes(&shard, range))
        };
        for of in generations {
            let is_hidden = self.hide(&deletes, &of);
            let disk = self.disk(of, handle.id);
            let ids = disk.select(matchers)?;
            let mut by_id = BTreeMap::new();
            disk.exemplars(&ids, &mut |id, exemplars| drop(by_id.insert(id, exemplars)))?;
            let ids = by_id.keys().copied().collect();
            disk.series(&ids, &mut |id, series| {
                let labels = series.labels()?;
                let mut exemplars = by_id.remove(&id).unwrap_or_default();
                if is_hidden {
                    let hidden = deletes.ranges(labels.fingerprint(), &labels, of.1.deleted);
                    exemplars.retain(|exemplar| !hidden.contains(exemplar.t_ms));
                }
                found.entry(labels).or_default().extend(exemplars);
                Ok(())
            })?;
        }
        Ok(())
    }
}

/// Returns the selectors, or a single selector that matches all series if there are none.
pub(super) fn alternatives(matchers: &[Vec<Matcher>]) -> impl Iterator<Item = &[Matcher]> {
    const ALL: &[Matcher] = &[];
    matchers.iter().map(Vec::as_slice).chain(matchers.is_empty().then_some(ALL))
}

/// Converts a limit, in which 0 means unlimited, to an item count.
pub(super) fn bound(limit: u64) -> usize {
    if limit == 0 { usize::MAX } else { usize::try_from(limit).unwrap_or(usize::MAX) }
}
