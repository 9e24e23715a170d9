//! Measures the blocking work on the current thread, and provides the points at which it may pause.

use std::cell::RefCell;
use std::thread::yield_now;
use std::time::{Duration, Instant};

use tricord_platform::thread_cpu_time;

use super::accounting::LONG_WORK_THRESHOLD;
use super::context::TenantContext;
use super::gate::{MIN_TIME_SLICE, PriorityGate};

/// How often throttled work yields the CPU. Otherwise another thread that wakes up on the same CPU would wait
/// for milliseconds.
pub(super) const YIELD_INTERVAL: Duration = Duration::from_micros(100);

thread_local! {
    static CURRENT_TASK: RefCell<Option<ThreadTask>> = const { RefCell::new(None) };
}

/// The work that a thread is doing for a tenant.
struct ThreadTask {
    tenant: TenantContext,
    /// The thread's CPU time at the start, at the last charge and at the end of the last pause.
    start_cpu: Duration,
    charged_cpu: Duration,
    resumed_cpu: Duration,
    charged_at: Instant,
    /// Whether the task holds one of its tenant's low-priority permits.
    is_low_priority: bool,
    /// Whether the task pauses for others. If not, it counts as a priority thread in the gate.
    is_throttled: bool,
    /// Time of the last check for a pause. Used to limit how often the CPU clock is read, because it is more
    /// expensive to read than the monotonic clock.
    checked_at: Instant,
}

impl ThreadTask {
    fn new(tenant: TenantContext, is_low_priority: bool) -> Self {
        if !is_low_priority {
            tenant.scheduler.0.gate.enter();
        }
        let (cpu, now) = (thread_cpu_time(), Instant::now());
        Self {
            tenant,
            start_cpu: cpu,
            charged_cpu: cpu,
            resumed_cpu: cpu,
            charged_at: now,
            is_low_priority,
            is_throttled: is_low_priority,
            checked_at: now,
        }
    }

    fn gate(&self) -> &PriorityGate {
        &self.tenant.scheduler.0.gate
    }

    /// Charges the CPU time since the last charge, and returns whether the tenant is throttled now.
    fn charge(&mut self) -> bool {
        let (cpu, now) = (thread_cpu_time(), Instant::now());
        let mut accounting = self.tenant.scheduler.0.accounting.lock();
        let long_cpu = cpu.saturating_sub(self.charged_cpu.max(self.start_cpu + LONG_WORK_THRESHOLD));
        accounting.add(&self.tenant.name, cpu.saturating_sub(self.charged_cpu), long_cpu, now);
        (self.charged_cpu, self.charged_at) = (cpu, now);
        accounting.is_throttled(&self.tenant.name, now)
    }

    fn checkpoint(&mut self) {
        let is_contended = self.gate().is_contended(usize::from(!self.is_throttled));
        let interval = if self.is_throttled { YIELD_INTERVAL } else { MIN_TIME_SLICE };
        if !(is_contended || self.is_throttled) || self.checked_at.elapsed() < interval {
            return;
        }
        if self.is_throttled {
            yield_now();
        }
        self.checked_at = Instant::now();
        if !is_contended {
            return;
        }
        let run_time = thread_cpu_time().saturating_sub(self.resumed_cpu);
        if self.is_throttled && !self.gate().has_priority_threads() {
            self.gate().pause_for_writes(run_time);
        } else if run_time < MIN_TIME_SLICE {
            return;
        } else if self.is_throttled {
            self.gate().pause_for_others(run_time);
        } else if self.charge() {
            self.is_throttled = true;
            self.gate().leave();
            return;
        }
        self.resumed_cpu = thread_cpu_time();
    }
}

impl Drop for ThreadTask {
    fn drop(&mut self) {
        self.charge();
        if self.is_throttled {
            self.gate().add_credit(self.charged_cpu.saturating_sub(self.resumed_cpu));
        } else {
            self.gate().leave();
        }
    }
}

pub(super) fn thread_tenant() -> Option<TenantContext> {
    CURRENT_TASK.with_borrow(|task| task.as_ref().map(|task| task.tenant.clone()))
}

/// Charges this thread's CPU time so far, and returns whether the rest of the work should be resubmitted to
/// the pool to run at low priority. Long work calls this periodically.
#[must_use]
pub fn should_deprioritize() -> bool {
    CURRENT_TASK.with_borrow_mut(|task| {
        let task = task.as_mut().filter(|task| task.charged_at.elapsed() >= MIN_TIME_SLICE);
        task.is_some_and(|task| task.charge() && !task.is_low_priority)
    })
}

/// Pauses while other tenants work, if this thread's tenant is throttled. Long work must call this often,
/// and only while it holds no lock.
pub fn yield_if_throttled() {
    CURRENT_TASK.with_borrow_mut(|task| {
        if let Some(task) = task {
            task.checkpoint();
        }
    });
}

/// Sorts stably, calling [`yield_if_throttled`] periodically. Sorting many label sets takes milliseconds.
pub fn sort_by<T>(items: &mut [T], compare: impl Fn(&T, &T) -> std::cmp::Ordering) {
    let mut compared = 0u32;
    items.sort_by(|a, b| {
        compared = compared.wrapping_add(1);
        if compared.is_multiple_of(512) {
            yield_if_throttled();
        }
        compare(a, b)
    });
}

/// Runs work that never blocks or pauses. Charges `tenant` the elapsed time instead of the CPU time, because
/// measuring the elapsed time needs no system call.
pub(crate) fn run_short<R>(tenant: Option<&TenantContext>, work: impl FnOnce() -> R) -> R {
    struct PriorityGuard<'a>(&'a PriorityGate);

    impl Drop for PriorityGuard<'_> {
        fn drop(&mut self) {
            self.0.leave();
        }
    }

    let Some(TenantContext { name, scheduler }) = tenant else { return work() };
    scheduler.0.gate.enter();
    let (_priority, start) = (PriorityGuard(&scheduler.0.gate), Instant::now());
    let result = work();
    let now = Instant::now();
    scheduler.0.accounting.lock().add(name, now - start, Duration::ZERO, now);
    result
}

/// Runs work as this thread's current task, and charges its CPU time to `tenant`.
pub(crate) fn run_on_thread<R>(
    tenant: Option<TenantContext>,
    is_low_priority: bool,
    work: impl FnOnce() -> R,
) -> R {
    /// Restores the thread's previous task, also after a panic.
    struct RestoreTaskGuard(Option<ThreadTask>);

    impl Drop for RestoreTaskGuard {
        fn drop(&mut self) {
            drop(CURRENT_TASK.replace(self.0.take()));
        }
    }

    let Some(tenant) = tenant else { return work() };
    let _restore = RestoreTaskGuard(CURRENT_TASK.replace(Some(ThreadTask::new(tenant, is_low_priority))));
    work()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fair_scheduler::{FairScheduler, current_tenant};

    #[test]
    fn work_is_charged_to_its_tenant() {
        let scheduler = FairScheduler::new();
        let tenant_name = || current_tenant().map(|tenant| tenant.name);
        let work = || {
            let start = thread_cpu_time();
            while thread_cpu_time() - start < Duration::from_millis(20) {}
            assert!(!should_deprioritize());
            tenant_name()
        };
        assert_eq!(run_on_thread(scheduler.context("counted"), false, work).as_deref(), Some("counted"));
        let cpu_s = scheduler.0.accounting.lock().tenants["counted"].cpu_s;
        assert!(cpu_s >= 0.02, "{cpu_s}");
        assert_eq!(tenant_name(), None);
    }

    #[test]
    fn schedulers_share_no_state() {
        let (used, other) = (FairScheduler::new(), FairScheduler::new());
        run_on_thread(used.context("shop"), false, || {
            assert!(used.0.gate.has_priority_threads());
            assert!(!other.0.gate.has_priority_threads());
        });
        assert!(other.0.accounting.lock().tenants.is_empty());
    }

    #[test]
    fn throttled_work_pauses_while_others_work() {
        let scheduler = FairScheduler::new();
        let (begin, begun) = std::sync::mpsc::channel();
        let (end, ended) = std::sync::mpsc::channel::<()>();
        let unthrottled = scheduler.context("modest");
        let other = std::thread::spawn(move || {
            run_on_thread(unthrottled, false, || {
                let _ = begin.send(());
                let _ = ended.recv();
            });
        });
        begun.recv().unwrap();
        let (run_time, elapsed) = run_on_thread(scheduler.context("busy"), true, || {
            let (start_time, start_cpu) = (Instant::now(), thread_cpu_time());
            while start_time.elapsed() < Duration::from_millis(200) {
                yield_if_throttled();
            }
            (thread_cpu_time() - start_cpu, start_time.elapsed())
        });
        assert!(run_time < elapsed / 2, "{run_time:?} of {elapsed:?}");
        drop(end);
        other.join().unwrap();
    }
}
