//! Scheduling of writes. Writes never pause, and throttled queries make way for them. A throttled tenant's
//! own writes only yield the CPU.

use std::cell::Cell;
use std::thread::yield_now;
use std::time::Instant;

use tricord_model::Tenant;

use super::FairScheduler;
use super::thread_task::YIELD_INTERVAL;

thread_local! {
    /// When this thread last yielded the CPU, or began the write. `None` unless the thread is computing a
    /// throttled tenant's write.
    static LAST_YIELD: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Counts a write as in flight until it is dropped.
#[derive(Debug)]
pub struct WriteGuard<'a>(&'a FairScheduler);

impl Drop for WriteGuard<'_> {
    fn drop(&mut self) {
        self.0.0.gate.end_write();
    }
}

impl FairScheduler {
    /// Counts a write of any tenant as in flight until the guard is dropped. Throttled work pauses while the
    /// writes in flight would otherwise have to wait for a CPU.
    #[must_use]
    pub fn begin_write(&self) -> WriteGuard<'_> {
        self.0.gate.begin_write();
        WriteGuard(self)
    }

    /// Runs the CPU-bound part of a write. [`maybe_yield`] takes effect inside if the tenant is throttled.
    pub fn run_write<R>(&self, tenant: &Tenant, work: impl FnOnce() -> R) -> R {
        let now = Instant::now();
        LAST_YIELD.set(self.0.accounting.lock().is_throttled(tenant.owner_name(), now).then_some(now));
        let result = work();
        LAST_YIELD.set(None);
        result
    }
}

/// Periodically yields the CPU if this thread computes a throttled tenant's write.
#[inline]
pub fn maybe_yield() {
    if LAST_YIELD.get().is_some_and(|last| last.elapsed() >= YIELD_INTERVAL) {
        yield_now();
        LAST_YIELD.set(Some(Instant::now()));
    }
}
