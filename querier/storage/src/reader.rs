//! The query view of a store, which combines the head with the generations on disk.
//!
//! For each shard, a query copies the data in the head and the list of generations under one lock, and reads
//! the generations afterwards. It therefore sees a window exactly once, even if the window is flushed in
//! between. Work that grows with the number of series uses `head_scan`, which releases the lock regularly.

mod catalog;
mod changes;
pub(crate) mod export;
pub(crate) mod head_scan;
mod logs;
pub(crate) mod metrics;
pub(crate) mod profiles;
pub(crate) mod traces;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::RwLockReadGuard;
use tricord_model::downsampling::DownsamplingCutoff;
use tricord_model::{ShardId, Tenant, allocation};

use crate::Error;
use crate::cold::ColdReads;
use crate::generation::{DiskReadContext, GenerationReader, IoPolicy};
use crate::manifest::{MAX_GENERATION_WINDOWS, ManifestEntry, day_len_ms, month_start};
use crate::segments::{Segment, SegmentList};
use crate::shard::Shard;
use crate::shard::handle::ShardHandle;
use crate::shard::memtable::MemTable;
use crate::store_core::StoreCore;
use crate::tombstone::Tombstone;

/// Sealing a buffer of this size takes about a millisecond.
const MAX_INLINE_SEAL_BYTES: usize = 64 << 10;

/// Reads one tenant's data from a set of shards.
pub struct StoreReader {
    pub(crate) core: Arc<StoreCore>,
    pub(crate) handles: Arc<[Arc<ShardHandle>]>,
    pub(crate) tenant: Tenant,
    /// Data before this time is past retention.
    pub(crate) horizon_ms: i64,
    /// Tombstones for the log retention rules, which expire matching records earlier than the tenant's
    /// retention period does.
    pub(crate) log_retention_tombstones: Vec<Arc<Tombstone>>,
    /// The downsampling rules of the query, if the tenant has any.
    pub(crate) downsampling: Option<Arc<Vec<DownsamplingCutoff>>>,
    /// Whether the reader ignores the generations in cold storage.
    pub(crate) skips_cold: bool,
    cancel: Arc<AtomicBool>,
    pub(crate) pause_hook: fn(),
    pub(crate) bytes_read: AtomicU64,
    /// Whether a batch scan has read the spans of a sampled window, instead of its roll-ups.
    pub(crate) has_scanned_sample: AtomicBool,
    skipped: PruningStats,
    pub(crate) io_policy: IoPolicy,
    /// While this guard is held, obsolete generations that the reader may have listed are not removed.
    _guard: Arc<()>,
}

/// Log records and bytes that block filters allowed a query to skip.
#[derive(Debug, Default)]
struct PruningStats {
    records: AtomicU64,
    bytes: AtomicU64,
}

/// An inclusive time range in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeRange {
    pub(crate) from_ms: i64,
    pub(crate) until_ms: i64,
}

impl TimeRange {
    /// Counts the timestamps in the range. `times` must be sorted and must not extend past the end of the
    /// range.
    pub(crate) fn count(self, times: &[i64]) -> usize {
        times.len() - times.partition_point(|t_ms| *t_ms < self.from_ms)
    }
}

impl StoreReader {
    pub(crate) fn new(
        core: Arc<StoreCore>,
        read_guard: Arc<()>,
        handles: Arc<[Arc<ShardHandle>]>,
        tenant: Tenant,
        horizon_ms: i64,
    ) -> Self {
        let (log_retention_tombstones, cancel, bytes_read, skipped, io_policy) = Default::default();
        let pause_hook = || ();
        Self {
            core,
            handles,
            tenant,
            horizon_ms,
            log_retention_tombstones,
            downsampling: None,
            skips_cold: false,
            cancel,
            pause_hook,
            bytes_read,
            has_scanned_sample: AtomicBool::new(false),
            skipped,
            io_policy,
            _guard: read_guard,
        }
    }

    /// Makes reads fail with [`Error::Cancelled`] once `cancel` is set.
    #[must_use]
    pub fn with_cancel(mut self, cancel: Arc<AtomicBool>) -> Self {
        self.cancel = cancel;
        self
    }

    /// Sets a hook that is called regularly during long reads. No lock is held during the call, so the
    /// hook may block.
    #[must_use]
    pub fn with_pause_hook(mut self, pause_hook: fn()) -> Self {
        self.pause_hook = pause_hook;
        self
    }

    /// Restricts reads to memory and caches. A read that needs a file or passes the deadline fails
    /// with [`Error::Cancelled`].
    #[must_use]
    pub fn with_cache_only(mut self, deadline: Instant) -> Self {
        self.io_policy.deadline = Some(deadline);
        self
    }

    /// Sets whether the reader serves a periodic query, which must not make the store's memory grow. Small span buffers
    /// then stay unsealed. The blocks with the labels of series bypass the block cache, because the read cache has the few
    /// series that the query selects from each block.
    #[must_use]
    pub fn with_background(mut self, is_background: bool) -> Self {
        self.io_policy.is_background = is_background;
        self
    }

    /// Makes the reader part of one attempt of a query, which limits and counts its reads from cold storage.
    #[must_use]
    pub fn with_cold_reads(mut self, attempt: Option<Arc<ColdReads>>) -> Self {
        self.io_policy.cold.attempt = attempt;
        self
    }

    /// Returns whether any read needed a file, as opposed to only memory and caches.
    #[must_use]
    pub fn has_attempted_file_read(&self) -> bool {
        self.io_policy.has_needed_files()
    }

    /// Sets the flag of [`StoreReader::with_cancel`] if the deadline of [`StoreReader::with_cache_only`] has
    /// passed.
    pub fn check_deadline(&self) {
        if self.io_policy.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            self.cancel.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the time before which data is past retention, in milliseconds.
    #[must_use]
    pub fn horizon_ms(&self) -> i64 {
        self.horizon_ms
    }

    /// Returns the number of stored bytes that were read and decompressed so far.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        self.bytes_read.load(Ordering::Relaxed)
    }

    /// Returns the number of log records that were skipped because their blocks cannot contain the search
    /// strings, and the size of their lines and metadata in bytes.
    #[must_use]
    pub fn skipped(&self) -> (u64, u64) {
        let PruningStats { records, bytes } = &self.skipped;
        (records.load(Ordering::Relaxed), bytes.load(Ordering::Relaxed))
    }

    /// Adds to the counts of skipped log records and bytes.
    pub(crate) fn record_skipped(&self, records: u64, bytes: u64) {
        self.skipped.records.fetch_add(records, Ordering::Relaxed);
        self.skipped.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn check_cancel(&self) -> Result<(), Error> {
        allocation::checkpoint();
        if self.io_policy.should_check_deadline() {
            self.check_deadline();
        }
        if self.cancel.load(Ordering::Relaxed) { Err(Error::Cancelled) } else { Ok(()) }
    }

    /// Fails if the reader has a deadline that sealing the buffer of `list` might exceed.
    pub(crate) fn check_time_to_seal<S: Segment>(&self, list: &SegmentList<S>) -> Result<(), Error> {
        let is_too_early =
            |deadline| list.buffer_bytes() > MAX_INLINE_SEAL_BYTES || Instant::now() >= deadline;
        if self.io_policy.deadline.is_some_and(is_too_early) { Err(Error::Cancelled) } else { Ok(()) }
    }

    /// Acquires the read lock of a shard. Fails if the shard is fenced, so that a query never silently misses
    /// data.
    pub(crate) fn lock_shard<'c>(
        &self,
        handle: &'c ShardHandle,
    ) -> Result<RwLockReadGuard<'c, Shard>, Error> {
        let shard = match self.io_policy.deadline {
            Some(deadline) => handle.state.try_read_until(deadline).ok_or(Error::Cancelled)?,
            None => handle.state.read(),
        };
        shard.check_not_fenced()?;
        Ok(shard)
    }

    /// Returns the part of a range that is within retention, or `None` if there is none.
    pub(crate) fn retained_range(&self, from_ms: i64, until_ms: i64) -> Option<TimeRange> {
        let from_ms = from_ms.max(self.horizon_ms);
        (from_ms <= until_ms).then_some(TimeRange { from_ms, until_ms })
    }

    /// Returns the windows that overlap `range`, from a map that is keyed by window start.
    pub(crate) fn overlapping_windows<'a, T>(
        &self,
        map: &'a BTreeMap<i64, T>,
        range: TimeRange,
    ) -> impl Iterator<Item = (i64, &'a T)> + use<'a, T> {
        let first = range.from_ms.saturating_sub(self.core.config.window_ms - 1);
        map.range(first..=range.until_ms).map(|(window_ms, window)| (*window_ms, window))
    }

    /// Returns the memtables that overlap `range`, each with the start of its window.
    fn overlapping_memtables<'a>(
        &self,
        shard: &'a Shard,
        range: TimeRange,
    ) -> impl Iterator<Item = (i64, &'a MemTable)> + use<'a> {
        let windows = self.overlapping_windows(&shard.windows, range);
        windows.flat_map(|(window_ms, window)| window.memtables().map(move |memtable| (window_ms, memtable)))
    }

    /// Returns the generations of a shard that overlap `range` and pass `filter`, oldest window first. Fails
    /// if data in the range is lost, so that a query never silently misses data.
    pub(crate) fn generations(
        &self,
        shard: &Shard,
        range: TimeRange,
        filter: impl Fn(&ManifestEntry) -> bool,
    ) -> Result<Vec<(i64, ManifestEntry)>, Error> {
        let mut generations = Vec::new();
        self.add_generations(shard, range, filter, &mut generations)?;
        Ok(generations)
    }

    /// Like [`StoreReader::generations`], but appends to an existing list.
    pub(crate) fn add_generations(
        &self,
        shard: &Shard,
        range: TimeRange,
        filter: impl Fn(&ManifestEntry) -> bool,
        generations: &mut Vec<(i64, ManifestEntry)>,
    ) -> Result<(), Error> {
        self.core.corruptions.check_not_lost(shard.id, range.from_ms, range.until_ms)?;

        // Only a month can start more than a day before the range.
        let window_len_ms = self.core.config.window_ms;
        let first_ms = range.from_ms.saturating_sub(day_len_ms(window_len_ms));
        let month_ms = month_start(range.from_ms, window_len_ms);
        let month = shard.manifest.get_key_value(&month_ms).filter(|_| month_ms < first_ms);

        for (window_ms, manifest) in month.into_iter().chain(shard.manifest.range(first_ms..=range.until_ms))
        {
            for entry in manifest {
                if filter(entry)
                    && (entry.cold.is_none() || !self.skips_cold)
                    && window_ms.saturating_add(self.span_ms(entry)) > range.from_ms
                    && self.io_policy.cold.includes(shard.id, *window_ms, entry)
                {
                    generations.push((*window_ms, *entry));
                }
            }
        }
        Ok(())
    }

    /// Returns the longest time range that a generation can cover, in milliseconds.
    pub(crate) fn max_generation_span_ms(&self) -> i64 {
        self.core.config.window_ms.saturating_mul(MAX_GENERATION_WINDOWS as i64)
    }

    /// Returns the length of a generation's time range in milliseconds.
    pub(crate) fn span_ms(&self, entry: &ManifestEntry) -> i64 {
        self.core.config.window_ms.saturating_mul(i64::from(entry.window_count))
    }

    pub(crate) fn generation_reader(
        &self,
        generation: (i64, ManifestEntry),
        shard: ShardId,
    ) -> GenerationReader<'_> {
        let context = DiskReadContext { io_policy: Some(&self.io_policy), ..self.core.read_context() };
        GenerationReader::new(context, &self.core.cache, generation, shard, &self.tenant, &self.bytes_read)
    }
}
