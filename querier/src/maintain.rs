//! Background threads that maintain the store:
//!
//! - `store-maintenance` finishes the WAL replay. It then periodically seals old windows, applies retention
//!   and trims the WAL.
//! - `store-merge` compacts completed windows and removes deleted or expired data from disk, at a limited
//!   rate.
//! - `store-warm` loads the newest indexes once after startup.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, TryRecvError, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tricord_runtime::{MemoryBudget, Throttle, now_ms};

use crate::error::Error;
use crate::metrics::Metrics;
use tricord_storage::{self as storage, Progress, Store};

const EVERY: Duration = Duration::from_secs(2);
/// Interval between checks for due compactions. A window ends every 30 minutes.
const MERGE_EVERY: Duration = Duration::from_secs(60);
/// Interval between cleanups of deleted and expired data. Most windows are not rewritten more often than this
/// anyway.
const CLEAN_EVERY_MS: i64 = 86_400_000;
/// Delay of the daily cleanup after midnight UTC. By then the previous day's windows are compacted and need
/// not be cleaned individually.
const CLEAN_AFTER_MS: i64 = 2 * 3_600_000;

/// Interval between progress messages during a WAL replay.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

/// Returns a callback that logs the WAL replay progress at most once per [`PROGRESS_LOG_INTERVAL`].
pub(crate) fn tell_progress() -> impl Fn(Progress) {
    let last = Cell::new(Instant::now());
    move |Progress { done_bytes, total_bytes }| {
        if last.get().elapsed() >= PROGRESS_EVERY {
            last.set(Instant::now());
            let percent = done_bytes * 100 / total_bytes.max(1);
            tracing::info!(percent, done = done_bytes, total = total_bytes, "replaying the log");
        }
    }
}

/// Replays the shards that no request has needed yet. Returns early if the thread is stopped.
fn finish_replay(store: &Store, memory: &MemoryBudget, stopped: &Receiver<()>) -> Result<(), storage::Error> {
    let tell = tell_progress();
    store.replay(&|progress| {
        tell(progress);
        // Requests are served during the replay, so keep the memory budget up to date.
        memory.set_held(store.memory());
        matches!(stopped.try_recv(), Err(TryRecvError::Empty))
    })?;
    if store.is_replayed() {
        tracing::info!("the log is replayed");
    }
    Ok(())
}

/// Handle to the running maintenance threads.
pub(crate) struct Maintenance {
    stop: Vec<Sender<()>>,
    threads: Vec<JoinHandle<()>>,
}

impl Maintenance {
    pub(crate) fn start(
        store: Arc<Store>,
        memory: MemoryBudget,
        metrics: Metrics,
        merge_bytes_per_s: u64,
    ) -> Result<Self, Error> {
        let mut started = Self { stop: Vec::new(), threads: Vec::new() };
        let (kept, failures) = (Arc::clone(&store), metrics.clone());
        started.warm(Arc::clone(&store))?;
        started.spawn("store-maintenance", move |stopped| {
            if let Err(error) = finish_replay(&kept, &memory, stopped) {
                failures.maintenance_failures.inc();
                tracing::error!(%error, "shards could not be read, and are fenced: restart to try again");
            }
            while let Err(RecvTimeoutError::Timeout) = stopped.recv_timeout(EVERY) {
                if let Err(error) = kept.maintain(now_ms()) {
                    failures.maintenance_failures.inc();
                    tracing::error!(%error, "store maintenance failed");
                }
                memory.set_held(kept.memory());
            }
        })?;
        started.spawn("store-merge", move |stopped| {
            let throttle = Throttle::new(merge_bytes_per_s);
            let pace = |bytes: u64| {
                let wait = throttle.take(Instant::now(), usize::try_from(bytes).unwrap_or(usize::MAX));
                matches!(stopped.recv_timeout(wait), Err(RecvTimeoutError::Timeout))
            };
            let failed = |error: storage::Error, what: &str| {
                if !matches!(error, storage::Error::Cancelled) {
                    metrics.maintenance_failures.inc();
                    tracing::error!(%error, "{what}");
                }
            };
            let mut cleaned = None;
            while let Err(RecvTimeoutError::Timeout) = stopped.recv_timeout(MERGE_EVERY) {
                if !store.is_replayed() {
                    continue;
                }
                match store.merge(now_ms(), false, &pace) {
                    Ok(report) if report.windows > 0 => {
                        tracing::info!(windows = report.windows, bytes = report.bytes, "windows are merged");
                    }
                    Ok(_) => {}
                    Err(error) => failed(error, "windows could not be merged"),
                }
                let day = now_ms().saturating_sub(CLEAN_AFTER_MS).div_euclid(CLEAN_EVERY_MS);
                // Sampling may drop most of a day's traces, which is worth an immediate cleanup.
                if cleaned == Some(day) && !store.has_left_out() {
                    continue;
                }
                match store.clean(now_ms(), &pace) {
                    Ok(report) => {
                        cleaned = Some(day);
                        if report.windows > 0 {
                            let (windows, bytes) = (report.windows, report.bytes);
                            tracing::info!(
                                windows,
                                bytes,
                                "what was deleted or is past is removed from disk"
                            );
                        }
                    }
                    Err(error) => failed(error, "what was deleted or is past could not be removed from disk"),
                }
            }
        })?;
        Ok(started)
    }

    /// Spawns a thread that loads the newest indexes once.
    fn warm(&mut self, store: Arc<Store>) -> Result<(), Error> {
        self.spawn("store-warm", move |stopped| {
            let started = Instant::now();
            match store.warm(&|| matches!(stopped.try_recv(), Err(TryRecvError::Empty))) {
                Ok(bytes) => tracing::debug!(bytes, took = ?started.elapsed(), "the newest indexes are read"),
                Err(error) => tracing::warn!(%error, "the newest indexes could not be read"),
            }
        })
    }

    fn spawn(&mut self, name: &str, body: impl FnOnce(&Receiver<()>) + Send + 'static) -> Result<(), Error> {
        let (stop, stopped) = channel();
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || body(&stopped));
        let failed = |error| Error::Io(format!("cannot start the maintenance thread: {error}"));
        self.threads.push(thread.map_err(failed)?);
        self.stop.push(stop);
        Ok(())
    }

    /// Stops the threads and waits for them. A maintenance pass runs to completion, but a compaction is
    /// aborted.
    pub(crate) fn stop(self) {
        drop(self.stop);
        for thread in self.threads {
            if thread.join().is_err() {
                tracing::error!("a maintenance thread had panicked");
            }
        }
    }
}
