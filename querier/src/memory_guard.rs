//! Keeps the resident memory of a data node near the process's memory limit.
//!
//! The store's estimates do not cover caches, code, queries or memory that the allocator retains. The guard
//! therefore measures resident memory and gives the memtables what is left. It starts a flush when they reach
//! two thirds of that amount, and writes wait for the flush when they reach all of it. Memtables always get
//! a minimum, so writes continue even if a flush cannot bring the process below its limit.
//!
//! A flush does not free series. The guard passes the memory that they may use to the [`SeriesGuard`].

mod policy;
mod span_load;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use tokio::time::Instant;
use tricord_runtime::MemoryBudget;
use tricord_storage::{self as storage, Store};

use crate::metrics::QuerierMetrics;
use crate::series_guard::SeriesGuard;
use policy::MemoryPolicy;
use span_load::SpanLoad;

/// Interval between measurements while the store's memory usage changes quickly.
const MIN_INTERVAL: Duration = Duration::from_millis(25);
/// Interval between measurements while it is steady.
const MAX_INTERVAL: Duration = Duration::from_secs(1);
/// Usage changes quickly if two measurements differ by the process's limit divided by this value.
const FAST_CHANGE_DIVISOR: u64 = 1024;
/// Interval at which a waiting write checks whether it can continue.
const WRITE_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Interval between flushes of all memtables while new series are rejected.
const FULL_FLUSH_INTERVAL: Duration = Duration::from_secs(60);

/// Decides when writes must wait for memory, and flushes memtables to free it.
pub(crate) struct MemoryGuard {
    store: Arc<Store>,
    /// The budget from which requests reserve memory.
    pub(crate) budget: MemoryBudget,
    store_limit: u64,
    /// Writes wait while the store uses more than this number of bytes.
    write_limit: AtomicU64,
    series_guard: Arc<SeriesGuard>,
    pub(crate) spans: SpanLoad,
}

impl MemoryGuard {
    /// Creates a guard. `store_limit` is the store's own memory limit in bytes.
    pub(crate) fn new(
        store: Arc<Store>,
        series_guard: Arc<SeriesGuard>,
        budget: MemoryBudget,
        store_limit: u64,
        counts_spans: bool,
    ) -> Self {
        Self {
            store,
            store_limit,
            write_limit: AtomicU64::new(u64::MAX),
            series_guard,
            spans: SpanLoad::new(if counts_spans { budget.limit() } else { u64::MAX }),
            budget,
        }
    }

    /// Waits until the memtables have room for a write. Returns `false` if they are still full at `deadline`.
    pub(crate) async fn wait_for_memtables(&self, deadline: Instant) -> bool {
        wait_while(deadline, || self.store.memory() > self.write_limit.load(Ordering::Relaxed)).await
    }

    /// Waits until the span metrics period has room for more spans, or until `deadline`.
    pub(crate) async fn wait_for_span_period(&self, deadline: Instant) {
        // Periods do not end during the replay.
        wait_while(deadline, || self.spans.is_period_full() && self.store.is_replayed()).await;
    }

    /// Measures memory and flushes memtables until the sender of `stop_signal` is dropped.
    pub(crate) fn run(&self, stop_signal: &Receiver<()>, metrics: &QuerierMetrics) {
        let mut policy = MemoryPolicy::new(self.budget.limit(), self.store_limit);
        let mut interval = MIN_INTERVAL;
        let mut last_used = 0;
        let mut next_full_flush = Instant::now();
        while let Err(RecvTimeoutError::Timeout) = stop_signal.recv_timeout(interval) {
            // A flush would wait for the replay. Until then, only the store's own limit applies.
            if !self.store.is_replayed() {
                continue;
            }

            let result = self.enforce_limits(&mut policy, &mut next_full_flush);
            let used = self.store.memory();
            self.budget.set_store_usage(used);

            let is_changing = used.abs_diff(last_used) >= self.budget.limit() / FAST_CHANGE_DIVISOR;
            last_used = used;
            interval = match result {
                Ok(has_flushed) if has_flushed || is_changing => MIN_INTERVAL,
                Ok(_) => (interval * 2).min(MAX_INTERVAL),
                Err(error) => {
                    metrics.maintenance_failures.inc();
                    tracing::error!(%error, "cannot flush memtables to free memory");
                    MAX_INTERVAL
                }
            };
        }
    }

    /// Updates the limits for writes, and flushes if necessary. Returns whether anything was flushed.
    fn enforce_limits(
        &self,
        policy: &mut MemoryPolicy,
        next_full_flush: &mut Instant,
    ) -> Result<bool, storage::Error> {
        let usage = self.store.memory_usage();
        let resident_bytes = tricord_platform::resident_bytes().unwrap_or(0);
        let limits = policy.update(resident_bytes, usage);

        self.write_limit.store(usage.series_bytes + limits.memtable_bytes, Ordering::Relaxed);
        self.series_guard.set_process_limit(limits.series_bytes);
        self.spans.set_memory_low(limits.is_near_ceiling);
        // Only a primary can evict series, so it does that early for its followers too.
        let is_rejecting = self.series_guard.is_any_node_rejecting();
        self.store.set_process_memory_low(limits.is_above_ceiling || is_rejecting);

        let third = limits.memtable_bytes / 3;
        let report = if is_rejecting && Instant::now() >= *next_full_flush {
            *next_full_flush = Instant::now() + FULL_FLUSH_INTERVAL;
            // A series can be evicted only after all of its samples are flushed.
            self.store.shrink_memtables(0, 0)?
        } else if usage.memtable_bytes >= 2 * third {
            self.store.shrink_memtables(2 * third, third)?
        } else {
            return Ok(false);
        };
        Ok(report.windows > 0)
    }
}

/// Waits until `is_blocked` returns `false`. Returns `false` if that has not happened by `deadline`.
async fn wait_while(deadline: Instant, is_blocked: impl Fn() -> bool) -> bool {
    while is_blocked() {
        if Instant::now() >= deadline {
            return false;
        }
        tokio::time::sleep(WRITE_POLL_INTERVAL).await;
    }
    true
}
