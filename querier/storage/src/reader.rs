//! The query view of a store, which combines the head with the generations on disk.
//!
//! For each shard, a query copies the data in the head and the list of generations under one lock, and reads
//! the generations afterwards. It therefore sees a window exactly once, even if the window is flushed in
//! between.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::RwLockReadGuard;
use tricord_model::{ShardId, Tenant};

use crate::Error;
use crate::metrics::deletes::Tombstone;
use crate::shard::handle::ShardHandle;
use crate::shard::{ManifestEntry, Shard};
use crate::store_core::StoreCore;
use crate::window::disk::{DiskReadContext, GenerationReader, IoPolicy};
use crate::window::flush::MAX_WINDOWS;

/// If a series, label name or label value query selects at most this many series of a generation, it reads
/// their labels directly.
pub(crate) const FEW: u64 = 256;

/// Reads one tenant's data from a set of shards.
pub struct Reader {
    pub(crate) core: Arc<StoreCore>,
    pub(crate) handles: Arc<[Arc<ShardHandle>]>,
    pub(crate) tenant: Tenant,
    /// Data before this time is past retention.
    pub(crate) horizon_ms: i64,
    /// Tombstones for the log retention rules, which expire records before `horizon_ms` does.
    pub(crate) past_logs: Vec<Arc<Tombstone>>,
    cancel: Arc<AtomicBool>,
    pub(crate) between: fn(),
    pub(crate) bytes: AtomicU64,
    skipped: Skipped,
    pub(crate) patience: IoPolicy,
    /// While this guard is held, obsolete generations that the reader may have listed are not removed.
    _guard: Arc<()>,
}

/// Log records and bytes that block filters allowed a query to skip.
#[derive(Debug, Default)]
struct Skipped {
    records: AtomicU64,
    bytes: AtomicU64,
}

/// An inclusive time range in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Range {
    pub(crate) from_ms: i64,
    pub(crate) until_ms: i64,
}

impl Range {
    /// Counts the timestamps in the range. `times` must be sorted and must not extend past the end of the
    /// range.
    pub(crate) fn count(self, times: &[i64]) -> usize {
        times.len() - times.partition_point(|t_ms| *t_ms < self.from_ms)
    }
}

impl Reader {
    pub(crate) fn new(
        core: Arc<StoreCore>,
        read_guard: Arc<()>,
        handles: Arc<[Arc<ShardHandle>]>,
        tenant: Tenant,
        horizon_ms: i64,
    ) -> Self {
        let (past_logs, cancel, bytes, skipped, patience) = Default::default();
        let between = || ();
        Self {
            core,
            handles,
            tenant,
            horizon_ms,
            past_logs,
            cancel,
            between,
            bytes,
            skipped,
            patience,
            _guard: read_guard,
        }
    }

    /// Makes reads fail with [`Error::Cancelled`] once `cancel` is set.
    #[must_use]
    pub fn with_cancel(mut self, cancel: Arc<AtomicBool>) -> Self {
        self.cancel = cancel;
        self
    }

    /// Sets a hook that is called regularly while samples are read. No lock is held during the call, so the
    /// hook may block.
    #[must_use]
    pub fn with_pauses(mut self, between: fn()) -> Self {
        self.between = between;
        self
    }

    /// Restricts metric reads to memory and caches. A read that needs a file or passes the deadline fails
    /// with [`Error::Cancelled`].
    #[must_use]
    pub fn without_waiting(mut self, until: Instant) -> Self {
        self.patience.until = Some(until);
        self
    }

    /// Returns whether any metric read needed a file, as opposed to only memory and caches.
    #[must_use]
    pub fn has_needed_files(&self) -> bool {
        self.patience.has_needed_files()
    }

    /// Sets the flag of [`StoreReader::with_cancel`] if the deadline of [`StoreReader::without_waiting`] has
    /// passed.
    pub fn look_at_clock(&self) {
        if self.patience.until.is_some_and(|until| Instant::now() >= until) {
            self.cancel.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the number of stored bytes that were read and decompressed so far.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns the number of log records that were skipped because their blocks cannot contain the search
    /// strings, and the size of their lines and metadata in bytes.
    #[must_use]
    pub fn skipped(&self) -> (u64, u64) {
        let Skipped { records, bytes } = &self.skipped;
        (records.load(Ordering::Relaxed), bytes.load(Ordering::Relaxed))
    }

    /// Adds to the counts of skipped log records and bytes.
    pub(crate) fn skip(&self, records: u64, bytes: u64) {
        self.skipped.records.fetch_add(records, Ordering::Relaxed);
        self.skipped.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn check_cancel(&self) -> Result<(), Error> {
        if self.patience.should_look() {
            self.look_at_clock();
        }
        if self.cancel.load(Ordering::Relaxed) { Err(Error::Cancelled) } else { Ok(()) }
    }

    /// Acquires the read lock of a shard. Fails if the shard is fenced, so that a query never silently misses
    /// data.
    pub(crate) fn read<'c>(&self, handle: &'c ShardHandle) -> Result<RwLockReadGuard<'c, Shard>, Error> {
        let shard = match self.patience.until {
            Some(until) => handle.state.try_read_until(until).ok_or(Error::Cancelled)?,
            None => handle.state.read(),
        };
        shard.check()?;
        Ok(shard)
    }

    /// Returns the part of a range that is within retention, or `None` if there is none.
    pub(crate) fn range(&self, from_ms: i64, until_ms: i64) -> Option<Range> {
        let from_ms = from_ms.max(self.horizon_ms);
        (from_ms <= until_ms).then_some(Range { from_ms, until_ms })
    }

    /// Returns the windows that overlap `range`, from a map that is keyed by window start.
    pub(crate) fn windows<'a, T>(
        &self,
        map: &'a BTreeMap<i64, T>,
        range: Range,
    ) -> impl Iterator<Item = (i64, &'a T)> + use<'a, T> {
        let first = range.from_ms.saturating_sub(self.core.config.window_ms - 1);
        map.range(first..=range.until_ms).map(|(window_ms, of)| (*window_ms, of))
    }

    /// Returns the generations of a shard that overlap `range` and pass `filter`, oldest window first. Fails
    /// if data in the range is lost, so that a query never silently misses data.
    pub(crate) fn generations(
        &self,
        shard: &Shard,
        range: Range,
        has: impl Fn(&ManifestEntry) -> bool,
    ) -> Result<Vec<(i64, ManifestEntry)>, Error> {
        let mut generations = Vec::new();
        self.add_generations(shard, range, has, &mut generations)?;
        Ok(generations)
    }

    /// Like [`StoreReader::generations`], but appends to an existing list.
    pub(crate) fn add_generations(
        &self,
        shard: &Shard,
        range: Range,
        has: impl Fn(&ManifestEntry) -> bool,
        generations: &mut Vec<(i64, ManifestEntry)>,
    ) -> Result<(), Error> {
        self.core.damages.check(shard.id, range.from_ms, range.until_ms)?;
        let first = range.from_ms.saturating_sub(self.longest_ms());
        for (window_ms, manifest) in shard.manifest.range(first..=range.until_ms) {
            for listed in manifest {
                if has(listed) && window_ms.saturating_add(self.span_ms(listed)) > range.from_ms {
                    generations.push((*window_ms, *listed));
                }
            }
        }
        Ok(())
    }

    /// Returns the longest time range that a generation can cover, in milliseconds.
    pub(crate) fn longest_ms(&self) -> i64 {
        self.core.config.window_ms.saturating_mul(MAX_WINDOWS as i64)
    }

    /// Returns the length of a generation's time range in milliseconds.
    pub(crate) fn span_ms(&self, listed: &ManifestEntry) -> i64 {
        self.core.config.window_ms.saturating_mul(i64::from(listed.windows))
    }

    pub(crate) fn disk(&self, of: (i64, ManifestEntry), shard: ShardId) -> GenerationReader<'_> {
        let on = DiskReadContext { patience: Some(&self.patience), ..self.core.read_context() };
        GenerationReader::new(on, &self.core.cache, of, shard, &self.tenant, &self.bytes)
    }
}
