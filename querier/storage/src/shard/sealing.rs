//! Seals and merges the [segment lists](crate::segments) of a shard's open memtables.

use std::sync::Arc;

use super::Shard;
use super::handle::ShardHandle;
use crate::Error;
use crate::segments::{MaintenanceMode, Segment, SegmentList};

/// Live data does not open a window that started this many window lengths ago.
const MIN_BACKFILL_AGE_WINDOWS: i64 = 3;
/// A backfill counts as finished if it has opened no window for this long.
const BACKFILL_TIMEOUT_MS: i64 = 20_000;

/// The maintenance of one segment list. It needs no shard lock.
type MaintenanceJob = Box<dyn FnOnce() -> Result<(), Error>>;

impl ShardHandle {
    /// Seals and merges without holding the shard's lock, and then updates its memory usage.
    pub(crate) fn maintain_segments(&self, mode: MaintenanceMode) -> Result<(), Error> {
        let shard = self.state.read();
        if let MaintenanceMode::Periodic { now_ms } = mode
            && !self.scan_throttle.lock().should_scan(now_ms, shard.list_count(), shard.memtable_bytes)
        {
            return Ok(());
        }

        let jobs = shard.segment_jobs(mode);
        drop(shard);
        if jobs.is_empty() {
            return Ok(());
        }
        let result = run_all(jobs);

        let mut shard = self.state.write();
        shard.refresh_segment_bytes();
        self.record_memory_usage(&shard);
        result
    }
}

impl Shard {
    /// Like [`ShardHandle::maintain_segments`], for a shard that other threads cannot access yet.
    pub(crate) fn maintain_segments(&mut self, mode: MaintenanceMode) -> Result<(), Error> {
        let result = run_all(self.segment_jobs(mode));
        self.refresh_segment_bytes();
        result
    }

    fn list_count(&self) -> usize {
        let open = self.windows.values().filter_map(|window| window.open.as_ref());
        open.map(|memtable| memtable.tables.logs.tenants.len() + memtable.tables.traces.spans.len()).sum()
    }

    /// Returns the time before which windows belong to a running backfill, or `None` if no such window is new.
    fn backfill_end_ms(&self, now_ms: i64) -> Option<i64> {
        let end_ms = now_ms.saturating_sub(self.window_len_ms.saturating_mul(MIN_BACKFILL_AGE_WINDOWS));
        let is_recent = |seen_ms: i64| (0..BACKFILL_TIMEOUT_MS).contains(&now_ms.saturating_sub(seen_ms));

        let mut memtables = self.windows.range(..end_ms).filter_map(|(_, window)| window.open.as_ref());
        memtables.any(|memtable| memtable.first_seen_ms.is_none_or(is_recent)).then_some(end_ms)
    }

    fn segment_jobs(&self, mode: MaintenanceMode) -> Vec<MaintenanceJob> {
        let backfill = match mode {
            MaintenanceMode::Periodic { now_ms } => self.backfill_end_ms(now_ms).zip(Some(now_ms)),
            _ => None,
        };

        let mut jobs = Vec::new();
        for (window_ms, window) in &self.windows {
            let Some(memtable) = &window.open else { continue };
            let mode = match backfill {
                Some((end_ms, now_ms)) if *window_ms < end_ms => MaintenanceMode::Backfill { now_ms },
                _ => mode,
            };
            jobs.extend(memtable.tables.logs.lists().filter_map(|list| due_job(list, mode)));
            jobs.extend(memtable.tables.traces.lists().filter_map(|list| due_job(list, mode)));
        }
        jobs
    }

    fn refresh_segment_bytes(&mut self) {
        for memtable in self.windows.values_mut().filter_map(|window| window.open.as_mut()) {
            memtable.update(&mut self.memtable_bytes, |tables| {
                tables.logs.refresh_bytes();
                tables.traces.refresh_bytes();
            });
        }
    }
}

fn due_job<S: Segment + 'static>(
    list: &Arc<SegmentList<S>>,
    mode: MaintenanceMode,
) -> Option<MaintenanceJob> {
    let list = list.is_due(mode).then(|| Arc::clone(list))?;
    Some(Box::new(move || list.maintain(mode)))
}

/// Runs all jobs, even if one fails, and returns the first error.
fn run_all(jobs: Vec<MaintenanceJob>) -> Result<(), Error> {
    jobs.into_iter().map(|job| job()).fold(Ok(()), Result::and)
}
