//! The series of a target's last successful scrape.
//!
//! A target nearly always exposes the same series in the same order. The cache is therefore a list in that
//! order, and a scrape compares one hash per line. Labels are needed again only for staleness markers, so the
//! series are kept as compressed text.

use std::sync::Arc;

use foldhash::{HashMap, HashSet};
use tricord_model::Labels;
use tricord_relabel::WriteRules;
use xxhash_rust::xxh3::xxh3_64;

use super::labeler::SeriesLabeler;
use crate::route::SeriesRoute;

const ZSTD_LEVEL: i32 = 1;

/// What to do with the samples of a series.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SeriesState {
    /// The labels must be built and routed.
    Unrouted,
    /// `metric_relabel_configs` drops the series.
    Dropped,
    Routed(SeriesRoute),
}

#[derive(Clone, Copy, Debug)]
struct CacheEntry {
    /// The hash of the series text. The lowest bit is set if the series gets a staleness marker.
    key: u64,
    state: SeriesState,
}

impl CacheEntry {
    fn needs_marker(&self) -> bool {
        self.key & 1 == 1 && self.state != SeriesState::Dropped
    }

    fn route(&self) -> Option<SeriesRoute> {
        if let SeriesState::Routed(route) = self.state { Some(route) } else { None }
    }
}

/// A revision of the tenant's write relabeling rules.
#[derive(Debug)]
pub(super) struct AppliedRules {
    pub(super) revision: u64,
    pub(super) rules: Option<Arc<WriteRules>>,
}

/// The series of one target.
#[derive(Debug, Default)]
pub(super) struct SeriesCache {
    entries: Vec<CacheEntry>,
    /// One line per entry, compressed with zstd.
    texts: Box<[u8]>,
    /// The labeler of the last successful scrape.
    labeler: Option<SeriesLabeler>,
    /// The revision of the write relabeling rules for which the routes are valid.
    rules_revision: u64,
    /// The write relabeling rules of the last scrape that was routed, or `None` before the first one.
    pub(super) applied_rules: Option<AppliedRules>,
    /// The newest sample time of the series that get a staleness marker, including `up`.
    pub(super) newest_ms: i64,
    /// Whether the series have been marked as stale since the last successful scrape.
    is_stale: bool,
    /// The time from which a scrape writes metric metadata again.
    pub(super) metadata_due_ms: i64,
}

impl SeriesCache {
    /// Forgets all routes if the write relabeling rules have changed.
    pub(super) fn set_rules_revision(&mut self, revision: u64) {
        if std::mem::replace(&mut self.rules_revision, revision) != revision {
            let routed = self.entries.iter_mut().filter(|entry| entry.route().is_some());
            routed.for_each(|entry| entry.state = SeriesState::Unrouted);
        }
    }

    /// Starts a scrape. The set of cached series changes only if the cursor is committed.
    pub(super) fn cursor<'a>(&'a mut self, labeler: &'a SeriesLabeler) -> CacheCursor<'a> {
        let is_reusable = self.labeler.as_ref().is_some_and(|previous| {
            Arc::ptr_eq(&previous.settings, &labeler.settings) || previous.settings == labeler.settings
        });
        let rebuild = (!is_reusable).then(CacheRebuild::default);
        CacheCursor { cache: self, labeler, position: 0, rebuild, added: 0 }
    }

    /// Returns the series that need a staleness marker because the target has failed or was removed.
    pub(super) fn mark_all_stale(&mut self) -> Vec<Labels> {
        let stale = self.live_series();
        self.is_stale = true;
        stale
    }

    /// Returns the series that get a staleness marker when they end, without write relabeling.
    pub(super) fn live_series(&self) -> Vec<Labels> {
        self.stale_series(|_| true)
    }

    fn stale_series(&self, is_gone: impl Fn(&CacheEntry) -> bool) -> Vec<Labels> {
        let Some(labeler) = self.labeler.as_ref().filter(|_| !self.is_stale) else { return Vec::new() };
        let texts = self.decompress_texts();
        let series = self.entries.iter().zip(texts.split(|byte| *byte == b'\n'));
        let gone = series.filter(|(entry, _)| entry.needs_marker() && is_gone(entry));
        gone.filter_map(|(_, text)| labeler.series_labels(text).ok().flatten()).collect()
    }

    fn decompress_texts(&self) -> Vec<u8> {
        zstd::decode_all(&*self.texts).unwrap_or_default()
    }
}

/// The new contents of a cache, after a scrape has diverged from the previous one.
#[derive(Default)]
struct CacheRebuild {
    entries: Vec<CacheEntry>,
    texts: Vec<u8>,
    /// The reusable states of the previous scrape, by key.
    previous: HashMap<u64, SeriesState>,
}

impl CacheRebuild {
    /// Starts with the first `count` series of `cache`.
    fn from_prefix(cache: &SeriesCache, count: usize) -> Self {
        let mut texts = cache.decompress_texts();
        let prefix_bytes = texts.split_inclusive(|byte| *byte == b'\n').take(count).map(<[u8]>::len).sum();
        texts.truncate(prefix_bytes);
        let previous = cache.entries.iter().map(|entry| (entry.key, entry.state)).collect();
        Self { entries: cache.entries[..count].to_vec(), texts, previous }
    }
}

/// Looks up the series of one scrape in order.
pub(super) struct CacheCursor<'a> {
    cache: &'a mut SeriesCache,
    labeler: &'a SeriesLabeler,
    /// The number of leading series that equal those of the previous scrape.
    position: usize,
    rebuild: Option<CacheRebuild>,
    /// The number of series that the previous scrape did not have, apart from dropped ones.
    pub(super) added: usize,
}

impl CacheCursor<'_> {
    /// Passes the state of the next series to `update`, and stores the state that it returns.
    #[inline]
    pub(super) fn visit(
        &mut self,
        series: &[u8],
        needs_marker: bool,
        update: impl FnOnce(SeriesState) -> Result<SeriesState, String>,
    ) -> Result<SeriesState, String> {
        let key = xxh3_64(series) & !1 | u64::from(needs_marker);
        if self.rebuild.is_none()
            && let Some(entry) = self.cache.entries.get_mut(self.position).filter(|entry| entry.key == key)
        {
            self.position += 1;
            entry.state = update(entry.state)?;
            return Ok(entry.state);
        }

        let rebuild =
            self.rebuild.get_or_insert_with(|| CacheRebuild::from_prefix(self.cache, self.position));
        let known = rebuild.previous.get(&key).copied();
        let state = update(known.unwrap_or(SeriesState::Unrouted))?;
        self.added += usize::from(known.is_none() && state != SeriesState::Dropped);

        rebuild.entries.push(CacheEntry { key, state });
        rebuild.texts.extend_from_slice(series);
        rebuild.texts.push(b'\n');
        Ok(state)
    }

    /// Stores the visited series, and returns the series that have disappeared and need a staleness marker.
    pub(super) fn commit(self) -> Vec<Labels> {
        let Self { cache, labeler, position, rebuild, .. } = self;
        let is_shorter = position < cache.entries.len();
        let mut stale = Vec::new();
        if let Some(rebuild) =
            rebuild.or_else(|| is_shorter.then(|| CacheRebuild::from_prefix(cache, position)))
        {
            // Keys identify series only under the same settings, and different texts may be the same series.
            let comparable = if rebuild.previous.is_empty() { &[][..] } else { &rebuild.entries };
            let keys: HashSet<u64> = comparable.iter().map(|entry| entry.key).collect();
            let routes: HashSet<SeriesRoute> = rebuild.entries.iter().filter_map(CacheEntry::route).collect();
            stale = cache.stale_series(|entry| {
                !keys.contains(&entry.key) && entry.route().is_none_or(|route| !routes.contains(&route))
            });

            cache.texts =
                zstd::bulk::compress(&rebuild.texts, ZSTD_LEVEL).unwrap_or_default().as_slice().into();
            cache.entries = rebuild.entries.as_slice().into();
        }

        (cache.labeler, cache.is_stale) = (Some(labeler.clone()), false);
        stale
    }
}
