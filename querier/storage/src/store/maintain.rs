//! Entry points for background maintenance: the periodic round, sealing, compaction and tombstone cleanup.

use std::sync::atomic::Ordering;

use super::tenant_scan::refresh_flushed_tenants;
use super::tiering::retire_tiering_entries;
use crate::compactor::retention::apply_retention;
use crate::compactor::tombstones::retire_tombstones;
use crate::config::{CleanupReport, CompactionReport, FlushReport};
use crate::error::Error;
use crate::flusher::policy::HIGH_WATERMARK_PERCENT;
use crate::generation::ThrottleFn;
use crate::ingest::RETRY_PERIOD_MS;
use crate::metrics::idle::IdleThresholds;
use crate::parallel::parallel_map;
use crate::segments::MaintenanceMode;
use crate::store::Store;
use crate::store_core::{StoreCore, checkpoint};

/// Interval between scans of a shard for idle series.
const IDLE_SCAN_INTERVAL_MS: i64 = 10_000;
/// Under memory pressure, a series is idle after this time without writes. It exceeds most scrape intervals.
const LOW_MEMORY_IDLE_TIMEOUT_MS: i64 = 2 * 60_000;
/// A client that has sent nothing for this long is assumed not to be backfilling old data.
const BACKFILL_QUIET_PERIOD_MS: i64 = 15_000;
/// Retry detection may use the memory limit for unflushed data divided by this value.
const RETRY_MEMORY_DIVISOR: u64 = 8;

impl Store {
    /// Runs one round of maintenance: applies retention, spills large memtables, flushes windows that have
    /// ended or whose memory is needed, trims the WAL, finds idle series and writes checkpoints. Call this
    /// every few seconds.
    ///
    /// # Errors
    /// [`Error`] if the disk is full or fails. The next call retries.
    pub fn maintain(&self, now_ms: i64) -> Result<FlushReport, Error> {
        let core = &self.core;
        expire_retry_hashes(core, now_ms);
        apply_retention(&self.compactor, now_ms)?;
        // Continue after a failed spill, because the following steps free space on a full disk.
        let spill_result = core.handles().iter().map(|handle| core.spill(handle)).fold(Ok(()), Result::and);
        // Likewise, a flush may fail because pinned WAL segments fill the disk.
        let flush_result = self.flusher.flush_due(now_ms);
        let trim_result = self.flusher.trim_wal();
        let report = flush_result?;
        trim_result?;
        self.compactor.remove_obsolete()?;
        retire_tombstones(core, now_ms)?;
        retire_tiering_entries(core)?;
        find_idle_series(core, now_ms);
        core.handles().iter().for_each(|handle| refresh_flushed_tenants(core, handle));
        self.ledger.refresh()?;
        self.recovery.repair_if_lossless();
        checkpoint::remove_expired(core)?;
        checkpoint::write_due(core)?;
        spill_result.map(|()| report)
    }

    /// Seals the write buffers of logs and spans that are full or old, and merges their segments, on at most
    /// `max_threads` threads. Call this about every second. It waits neither for flushes nor for the WAL replay.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if records cannot be decoded. All other buffers are still sealed.
    pub fn maintain_segments(&self, now_ms: i64, max_threads: usize) -> Result<(), Error> {
        let mut handles = self.core.shards.all();
        handles.retain(|handle| handle.replay_result.get().is_some());

        let mode = MaintenanceMode::Periodic { now_ms };
        parallel_map(&handles, max_threads, |handle| handle.maintain_segments(mode))?.into_iter().collect()
    }

    /// Runs the compactions that are due, oldest first. If `forced`, compacts everything possible and flushes
    /// RocksDB's memtables. Concurrent callers wait.
    ///
    /// # Errors
    /// [`Error::Cancelled`] if `throttle` returns `false`; [`Error`] on corruption or I/O failure. Finished
    /// compactions are kept and no data is lost.
    pub fn compact(
        &self,
        now_ms: i64,
        forced: bool,
        throttle: ThrottleFn<'_>,
    ) -> Result<CompactionReport, Error> {
        let (report, starved) = self.compactor.compact(now_ms, forced, throttle)?;
        self.flusher.flush_starved(&starved, now_ms)?;
        Ok(report)
    }

    /// Rewrites generations to remove deleted data, and log records whose retention rule has expired for the
    /// entire generation. Flush before calling this, because a tombstone stays while any older data is in
    /// memory. Each call also advances the scrub.
    ///
    /// # Errors
    /// Same as [`Store::compact`].
    pub fn clean_tombstones(&self, now_ms: i64, throttle: ThrottleFn<'_>) -> Result<CleanupReport, Error> {
        self.flush_for_scrub()?;
        let mut report = self.compactor.purge(now_ms, throttle)?;

        self.advance_scrub(now_ms)?;
        report.pending_deletes += u64::from(self.is_scrub_due());
        Ok(report)
    }
}

/// Gives each shard's retry hashes an equal part of their memory budget.
fn expire_retry_hashes(core: &StoreCore, now_ms: i64) {
    let handles = core.handles();
    let budget_bytes = core.config.memory_limit_bytes / RETRY_MEMORY_DIVISOR / handles.len().max(1) as u64;

    let mut covered_ms = RETRY_PERIOD_MS;
    for handle in handles {
        let dedup = &mut handle.state.write().dedup;
        dedup.maintain(now_ms, budget_bytes);
        covered_ms = covered_ms.min(dedup.covered_ms());
    }
    core.retry_covered_ms.store(covered_ms.unsigned_abs(), Ordering::Relaxed);
}

/// Finds idle series for the primary to evict. A flushed series is idle if it has not been written for two
/// window lengths, or for a shorter time under memory pressure. It is also idle if the shard has data at
/// least two windows newer than the series' last window, so that series do not accumulate during a backfill.
fn find_idle_series(core: &StoreCore, now_ms: i64) {
    let idle_ms = 2 * core.config.window_ms;
    let is_memory_low = core.is_process_memory_low.load(Ordering::Relaxed)
        || core.memory() >= core.config.memory_limit_bytes / 100 * HIGH_WATERMARK_PERCENT;
    let last_write_before_ms =
        now_ms.saturating_sub(if is_memory_low { LOW_MEMORY_IDLE_TIMEOUT_MS } else { idle_ms });

    for handle in core.handles() {
        let mut shard = handle.state.write();
        if shard
            .last_idle_scan_ms
            .is_some_and(|scanned_ms| now_ms.saturating_sub(scanned_ms) < IDLE_SCAN_INTERVAL_MS)
        {
            continue;
        }
        shard.last_idle_scan_ms = Some(now_ms);

        let newest_ms = shard.newest_window().map_or(i64::MIN, |window_ms| window_ms.min(now_ms));
        let last_window_before_ms = newest_ms.saturating_sub(idle_ms).saturating_add(1);
        let quiet_before_ms = now_ms.saturating_sub(BACKFILL_QUIET_PERIOD_MS);
        shard.idle_thresholds =
            IdleThresholds { last_write_before_ms, last_window_before_ms, quiet_before_ms };

        let thresholds = shard.idle_thresholds;
        shard.registry.compact();
        shard.evictable = shard.registry.find_idle(thresholds, now_ms);
    }
}
