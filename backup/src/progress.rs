//! Progress reports and messages of long-running operations.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Receives the events of an operation.
#[derive(Clone, Copy, Debug)]
pub struct ProgressReporter {
    /// Time between progress reports. Must not be zero.
    pub progress_interval: Duration,
    /// Called for each event.
    pub on_event: fn(ProgressEvent),
}

/// Information for the user while an operation runs.
#[derive(Debug)]
pub enum ProgressEvent {
    /// A periodic progress report.
    Progress(ProgressReport),
    /// A message that does not stop the operation, for example about a skipped shard.
    Message(String),
}

/// The progress of one phase.
#[derive(Debug)]
pub struct ProgressReport {
    /// The running phase.
    pub phase: OperationPhase,
    /// The number of shards that have completed the phase.
    pub shards: u64,
    /// The number of shards that the phase processes.
    pub total_shards: usize,
    /// Uncompressed bytes processed.
    pub bytes: u64,
    /// The number of uncompressed bytes that the phase processes, if known.
    pub total_bytes: Option<u64>,
}

/// A long-running step of a backup, check or restore.
#[derive(Clone, Copy, Debug)]
pub enum OperationPhase {
    /// A backup copies shards from data nodes.
    Copy,
    /// A check reads the files of a backup, or a restore with another shard count scans its shards.
    Check,
    /// A restore verifies all files before it changes the cluster.
    Verify,
    /// A restore sends shards to their primaries.
    Restore,
    /// A restore waits until the shards have enough in-sync replicas.
    Replicate,
}

impl ProgressReporter {
    pub(crate) fn report_message(self, message: String) {
        (self.on_event)(ProgressEvent::Message(message));
    }

    /// Runs `work` and periodically reports the counters in `progress`.
    pub(crate) async fn track<T>(
        self,
        phase: OperationPhase,
        progress: &ProgressCounters,
        total_shards: usize,
        total_bytes: Option<u64>,
        work: impl Future<Output = T>,
    ) -> T {
        tokio::pin!(work);
        let interval = self.progress_interval;
        let mut ticks = tokio::time::interval_at(tokio::time::Instant::now() + interval, interval);
        loop {
            tokio::select! {
                output = &mut work => return output,
                _ = ticks.tick() => {}
            }
            let (shards, bytes) =
                (progress.shards.load(Ordering::Relaxed), progress.bytes.load(Ordering::Relaxed));
            (self.on_event)(ProgressEvent::Progress(ProgressReport {
                phase,
                shards,
                total_shards,
                bytes,
                total_bytes,
            }));
        }
    }
}

/// Counters of the work completed in one phase.
#[derive(Debug, Default)]
pub(crate) struct ProgressCounters {
    bytes: AtomicU64,
    shards: AtomicU64,
}

impl ProgressCounters {
    pub(crate) fn add_bytes(&self, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn add_shard(&self) {
        self.shards.fetch_add(1, Ordering::Relaxed);
    }
}
