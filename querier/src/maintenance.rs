//! Background threads that maintain the store:
//!
//! - `store-maintenance` finishes the WAL replay. It then periodically seals old windows, applies retention
//!   and trims the WAL.
//! - `store-memory` runs the [`MemoryGuard`], which flushes memtables early if memory is low.
//! - `store-merge` compacts completed windows and removes deleted or expired data from disk, at a limited
//!   rate.
//! - `store-segments` encodes buffered logs and spans as in-memory segments, and merges the segments.
//! - `store-warm` loads the newest indexes once after startup.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, TryRecvError, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tricord_runtime::{ByteThrottle, MemoryBudget, Shutdown, now_ms};

use crate::error::Error;
use crate::memory_guard::MemoryGuard;
use crate::metrics::QuerierMetrics;
use tricord_storage::{self as storage, ReplayProgress, Store};

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between the starts of two rounds of sealing and merging segments.
const SEGMENT_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between checks for due compactions. A window ends every 30 minutes.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between cleanups of deleted and expired data: one day.
const CLEANUP_INTERVAL_MS: i64 = 86_400_000;
/// Delay of the daily cleanup after midnight UTC. By then the previous day's windows are compacted and need
/// not be cleaned individually.
const CLEANUP_DELAY_MS: i64 = 2 * 3_600_000;

/// The longest uninterrupted sleep of throttled work.
const THROTTLE_SLICE: Duration = Duration::from_millis(100);
/// Interval between progress messages during a WAL replay.
const PROGRESS_LOG_INTERVAL: Duration = Duration::from_secs(2);

/// Returns a number that increases whenever the daily cleanup is due.
pub(crate) fn cleanup_day(now_ms: i64) -> i64 {
    now_ms.saturating_sub(CLEANUP_DELAY_MS).div_euclid(CLEANUP_INTERVAL_MS)
}

/// Limits the rate of blocking work. Returns `false` at shutdown.
pub(crate) fn pace(throttle: &ByteThrottle, bytes: u64, shutdown: &Shutdown) -> bool {
    let resume_at =
        Instant::now() + throttle.reserve(Instant::now(), usize::try_from(bytes).unwrap_or(usize::MAX));
    while !shutdown.is_triggered() && Instant::now() < resume_at {
        std::thread::sleep(THROTTLE_SLICE.min(resume_at.saturating_duration_since(Instant::now())));
    }
    !shutdown.is_triggered()
}

/// Returns a callback that logs the WAL replay progress at most once per [`PROGRESS_LOG_INTERVAL`].
pub(crate) fn replay_progress_logger() -> impl Fn(ReplayProgress) {
    let last_logged = Cell::new(Instant::now());
    move |ReplayProgress { done_bytes, total_bytes }| {
        if last_logged.get().elapsed() >= PROGRESS_LOG_INTERVAL {
            last_logged.set(Instant::now());
            let percent = done_bytes * 100 / total_bytes.max(1);
            tracing::info!(percent, done = done_bytes, total = total_bytes, "replaying the WAL");
        }
    }
}

/// Replays the shards that no request has needed yet. Returns early if the thread is stopped.
fn finish_replay(
    store: &Store,
    memory: &MemoryBudget,
    stop_signal: &Receiver<()>,
) -> Result<(), storage::Error> {
    let log_progress = replay_progress_logger();
    store.replay(&|progress| {
        log_progress(progress);
        // Requests are served during the replay, so keep the memory budget up to date.
        memory.set_store_usage(store.memory());
        matches!(stop_signal.try_recv(), Err(TryRecvError::Empty))
    })?;
    if store.is_replayed() {
        tracing::info!("WAL replay finished");
    }
    Ok(())
}

/// Handle to the running maintenance threads.
pub(crate) struct MaintenanceThreads {
    stop: Vec<Sender<()>>,
    threads: Vec<JoinHandle<()>>,
}

impl MaintenanceThreads {
    pub(crate) fn start(
        store: Arc<Store>,
        memory_guard: Arc<MemoryGuard>,
        metrics: QuerierMetrics,
        compaction_bytes_per_s: u64,
    ) -> Result<Self, Error> {
        let mut maintenance = Self { stop: Vec::new(), threads: Vec::new() };
        let maintained_store = Arc::clone(&store);
        let failure_metrics = metrics.clone();
        let memory = memory_guard.budget.clone();
        let guard_metrics = metrics.clone();

        maintenance
            .spawn("store-memory", move |stop_signal| memory_guard.run(stop_signal, &guard_metrics))?;
        maintenance.spawn_warmup(Arc::clone(&store))?;
        maintenance.spawn_sealing(Arc::clone(&store), metrics.clone())?;

        maintenance.spawn("store-maintenance", move |stop_signal| {
            if let Err(error) = finish_replay(&maintained_store, &memory, stop_signal) {
                failure_metrics.maintenance_failures.inc();
                tracing::error!(%error, "WAL replay failed and the affected shards are fenced; restart to retry");
            }

            while let Err(RecvTimeoutError::Timeout) = stop_signal.recv_timeout(MAINTENANCE_INTERVAL) {
                if let Err(error) = maintained_store.reserve_ballast() {
                    tracing::debug!(%error, "cannot create the ballast file");
                }

                if let Err(error) = maintained_store.maintain(now_ms()) {
                    failure_metrics.maintenance_failures.inc();
                    tracing::error!(%error, "store maintenance failed");
                }
                memory.set_store_usage(maintained_store.memory());
            }
        })?;

        maintenance.spawn("store-merge", move |stop_signal| {
            let throttle = ByteThrottle::new(compaction_bytes_per_s);
            let pace = |bytes: u64| {
                let wait = throttle.reserve(Instant::now(), usize::try_from(bytes).unwrap_or(usize::MAX));
                matches!(stop_signal.recv_timeout(wait), Err(RecvTimeoutError::Timeout))
            };
            let report_failure = |error: storage::Error, message: &str| {
                if !matches!(error, storage::Error::Cancelled) {
                    metrics.maintenance_failures.inc();
                    tracing::error!(%error, "{message}");
                }
            };

            let mut last_cleanup_day = None;
            while let Err(RecvTimeoutError::Timeout) = stop_signal.recv_timeout(COMPACTION_INTERVAL) {
                if !store.is_replayed() {
                    continue;
                }

                match store.compact(now_ms(), false, &pace) {
                    Ok(report) if report.windows > 0 => {
                        tracing::info!(windows = report.windows, bytes = report.bytes, "compacted windows");
                    }
                    Ok(_) => {}
                    Err(error) => report_failure(error, "cannot compact windows"),
                }

                let day = cleanup_day(now_ms());
                // Sampling may drop most of a day's traces, which is worth an immediate cleanup.
                let is_urgent = store.has_pending_sampling() || store.is_scrub_due();
                if last_cleanup_day == Some(day) && !is_urgent {
                    continue;
                }
                match store.clean_tombstones(now_ms(), &pace) {
                    Ok(report) => {
                        last_cleanup_day = Some(day);
                        if report.windows > 0 {
                            let windows = report.windows;
                            let bytes = report.bytes;
                            tracing::info!(windows, bytes, "removed deleted and expired data from disk");
                        }
                    }
                    Err(error) => report_failure(error, "cannot remove deleted and expired data from disk"),
                }
            }
        })?;

        Ok(maintenance)
    }

    /// Spawns a thread that seals and merges segments. It uses more threads only while it falls behind.
    fn spawn_sealing(&mut self, store: Arc<Store>, metrics: QuerierMetrics) -> Result<(), Error> {
        let max_threads = std::thread::available_parallelism().map_or(1, usize::from);

        self.spawn("store-segments", move |stop_signal| {
            let mut threads = 1;
            let mut wait = SEGMENT_INTERVAL;
            while let Err(RecvTimeoutError::Timeout) = stop_signal.recv_timeout(wait) {
                let started = Instant::now();
                if let Err(error) = store.maintain_segments(now_ms(), threads) {
                    metrics.maintenance_failures.inc();
                    tracing::error!(%error, "cannot seal or merge in-memory segments");
                }

                let elapsed = started.elapsed();
                let needed_threads = threads as f64 * elapsed.div_duration_f64(SEGMENT_INTERVAL);
                threads = (needed_threads.ceil() as usize).clamp(1, max_threads);
                wait = SEGMENT_INTERVAL.saturating_sub(elapsed);
            }
        })
    }

    /// Spawns a thread that loads the newest indexes once.
    fn spawn_warmup(&mut self, store: Arc<Store>) -> Result<(), Error> {
        self.spawn("store-warm", move |stop_signal| {
            let started = Instant::now();
            match store.warm_cache(&|| matches!(stop_signal.try_recv(), Err(TryRecvError::Empty))) {
                Ok(bytes) => {
                    tracing::debug!(bytes, elapsed = ?started.elapsed(), "loaded the newest indexes")
                }
                Err(error) => tracing::warn!(%error, "cannot load the newest indexes"),
            }
        })
    }

    fn spawn(&mut self, name: &str, body: impl FnOnce(&Receiver<()>) + Send + 'static) -> Result<(), Error> {
        let (stop, stop_signal) = channel();
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || body(&stop_signal));
        let spawn_error = |error| Error::Io(format!("cannot start the maintenance thread: {error}"));
        self.threads.push(thread.map_err(spawn_error)?);
        self.stop.push(stop);
        Ok(())
    }

    /// Stops the threads and waits for them. A maintenance pass runs to completion, but a compaction is
    /// aborted.
    pub(crate) fn stop(self) {
        drop(self.stop);
        for thread in self.threads {
            if thread.join().is_err() {
                tracing::error!("a maintenance thread panicked");
            }
        }
    }
}
