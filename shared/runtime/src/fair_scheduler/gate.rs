//! Counts the work that has priority, and pauses throttled threads while there is any.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

/// The shortest run or pause that is worth a context switch.
pub(super) const MIN_TIME_SLICE: Duration = Duration::from_micros(500);
/// Maximum ratio of pause to run time. Throttled work always keeps a tenth of a thread.
const PAUSE_FACTOR: u32 = 9;
const MAX_PAUSE: Duration = Duration::from_millis(100);
/// Interval at which paused threads check whether writes have finished. They poll so that the write path does
/// not have to wake them.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
const MAX_PAUSE_CREDIT: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(super) struct PriorityGate {
    /// Threads that work for tenants that are not throttled.
    priority_threads: AtomicUsize,
    writes: AtomicUsize,
    /// Throttled work pauses when at least this many writes are in flight.
    write_threshold: usize,
    paused_threads: Mutex<usize>,
    resume: Condvar,
    /// How long throttled work may pause for writes. Throttled work earns this credit by running and spends
    /// it by pausing. The pauses need a limit because writes mostly wait for disks and may arrive
    /// continuously. Credit that was saved earlier still lets an occasional write use all CPUs.
    pause_credit: Mutex<Duration>,
}

impl PriorityGate {
    pub(super) fn new(write_threshold: usize) -> Self {
        Self { write_threshold, ..Self::default() }
    }

    /// Counts the calling thread as having priority, until [`Self::leave`].
    pub(super) fn enter(&self) {
        self.priority_threads.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn leave(&self) {
        if self.priority_threads.fetch_sub(1, Ordering::AcqRel) == 1 && *self.paused_threads.lock() > 0 {
            self.resume.notify_all();
        }
    }

    pub(super) fn begin_write(&self) {
        self.writes.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn end_write(&self) {
        self.writes.fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) fn has_priority_threads(&self) -> bool {
        self.priority_threads.load(Ordering::Acquire) > 0
    }

    /// Returns whether other work has priority. `caller_count` is 1 if the caller has entered the gate, else
    /// 0.
    pub(super) fn is_contended(&self, caller_count: usize) -> bool {
        self.priority_threads.load(Ordering::Acquire) > caller_count
            || self.writes.load(Ordering::Relaxed) >= self.write_threshold
    }

    /// Adds run time to the pause credit and returns the new credit.
    pub(super) fn add_credit(&self, run_time: Duration) -> Duration {
        let mut credit = self.pause_credit.lock();
        *credit = (*credit + run_time).min(MAX_PAUSE_CREDIT);
        *credit
    }

    /// Pauses a throttled thread for as long as other work has priority, up to a limit that is proportional
    /// to `run_time`, the thread's CPU time since its last pause.
    pub(super) fn pause_for_others(&self, run_time: Duration) {
        self.pause_while(run_time.saturating_mul(PAUSE_FACTOR).min(MAX_PAUSE), || self.is_contended(0));
    }

    /// Pauses a throttled thread for as long as writes are the only work that has priority, or until the
    /// pause credit is used up.
    pub(super) fn pause_for_writes(&self, run_time: Duration) {
        let (limit, start) = (self.add_credit(run_time), Instant::now());
        if limit >= MIN_TIME_SLICE {
            self.pause_while(limit, || !self.has_priority_threads() && self.is_contended(0));
            let mut credit = self.pause_credit.lock();
            *credit = credit.saturating_sub(start.elapsed());
        }
    }

    fn pause_while(&self, limit: Duration, condition: impl Fn() -> bool) {
        let deadline = Instant::now() + limit;
        let mut paused = self.paused_threads.lock();
        *paused += 1;
        while condition() && Instant::now() < deadline {
            self.resume.wait_until(&mut paused, deadline.min(Instant::now() + POLL_INTERVAL));
        }
        *paused -= 1;
    }
}
