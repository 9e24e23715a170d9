//! Runs blocking work (RocksDB, file I/O, expensive computation) off the async threads, with a concurrency
//! limit and queue metrics.

use std::any::Any;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::available_parallelism;

use prometheus_client::metrics::gauge::Gauge;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;
use tricord_model::allocation::{self, MemoryAccount};

use crate::fair_scheduler::{self, TenantContext};
use crate::gauge_guard::GaugeGuard;
use crate::metrics::Metrics;

type BoxedWork = Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>;

/// A concurrency-limited pool on top of Tokio's blocking threads. Each kind of work has its own pool, so that
/// queries cannot starve writes.
#[derive(Clone, Debug)]
pub struct BlockingPool {
    permits: Arc<Semaphore>,
    waiting: Arc<AtomicI64>,
    waiting_gauge: Gauge,
    running_gauge: Gauge,
}

impl BlockingPool {
    /// Creates a pool that runs at most `threads` tasks concurrently.
    #[must_use]
    pub fn new(threads: usize) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(threads.max(1))),
            waiting: Arc::default(),
            waiting_gauge: Gauge::default(),
            running_gauge: Gauge::default(),
        }
    }

    /// Creates a pool that exports the gauges `tricord_pool_<name>_waiting` and
    /// `tricord_pool_<name>_running`.
    #[must_use]
    pub fn with_metrics(name: &str, threads: usize, metrics: &Metrics) -> Self {
        let pool = Self::new(threads);
        pool.register_metrics(name, metrics);
        pool
    }

    fn register_metrics(&self, name: &str, metrics: &Metrics) {
        let waiting = format!("tricord_pool_{name}_waiting");
        metrics.register(&waiting, "Blocking tasks waiting for a thread", || self.waiting_gauge.clone());
        let running = format!("tricord_pool_{name}_running");
        metrics.register(&running, "Blocking tasks currently running", || self.running_gauge.clone());
    }

    /// Returns the number of tasks that are waiting for a thread.
    #[must_use]
    pub fn waiting(&self) -> usize {
        usize::try_from(self.waiting.load(Ordering::Relaxed)).unwrap_or(0)
    }

    /// Runs `work` on a blocking thread and waits for its result. Dropping the future does not stop work that
    /// has started. A panic in `work` propagates to the caller.
    pub async fn run<R: Send + 'static>(&self, work: impl FnOnce() -> R + Send + 'static) -> R {
        self.run_for(TaskSubmitter::current(), work).await
    }

    async fn run_for<R: Send + 'static>(
        &self,
        submitter: TaskSubmitter,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> R {
        // Erase the types, or Tokio's task code would be compiled twice for each of hundreds of callers.
        let result = self.run_boxed(submitter, Box::new(move || Box::new(work()))).await;
        match result.downcast() {
            Ok(result) => *result,
            Err(_) => unreachable!("the work returns its own result type"),
        }
    }

    async fn run_boxed(&self, submitter: TaskSubmitter, work: BoxedWork) -> Box<dyn Any + Send> {
        let permits = Arc::clone(submitter.throttled_permits.as_ref().unwrap_or(&self.permits));
        let joined = match Arc::clone(&permits).try_acquire_owned() {
            Ok(permit) => spawn_blocking(self.instrument_work(Some(permit), submitter, work)).await,
            Err(_) => {
                // The semaphore assigns permits to waiters even if nothing polls them, such as the futures of a
                // buffered stream whose consumer is itself waiting for a permit. A separate task cannot stall.
                let guards = (GaugeGuard::new(&self.waiting_gauge), QueuedGuard::new(&self.waiting));
                let pool = self.clone();
                let queued = async move {
                    let permit = permits.acquire_owned().await;
                    drop(guards);
                    spawn_blocking(pool.instrument_work(permit.ok(), submitter, work)).await
                };
                AbortOnDropHandle::new(tokio::spawn(queued.in_current_span())).await.unwrap_or_else(Err)
            }
        };
        match joined {
            Ok(result) => result,
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                // The runtime is shutting down, so the result is no longer needed.
                Err(_) => std::future::pending().await,
            },
        }
    }

    /// Like [`BlockingPool::run`], but runs short work on the caller's thread if a permit is free, which
    /// saves two thread wakeups. Other Tokio tasks move to another thread in the meantime, but other futures
    /// of the calling task are blocked.
    pub async fn run_in_place<R: Send + 'static>(&self, work: impl FnOnce() -> R + Send + 'static) -> R {
        let is_multi_threaded = Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
        let submitter = TaskSubmitter::current();
        match is_multi_threaded.then(|| self.try_acquire_permit(&submitter)).flatten() {
            Some(permit) => tokio::task::block_in_place(self.instrument_work(Some(permit), submitter, work)),
            None => self.run_for(submitter, work).await,
        }
    }

    /// Runs `work` directly on the current thread, which may be an async thread. The work must not block and
    /// must finish within a few milliseconds. Returns `None` without running it if the tenant is throttled or
    /// no permit is free.
    pub fn try_run_inline<R>(&self, tenant: Option<&TenantContext>, work: impl FnOnce() -> R) -> Option<R> {
        if tenant.and_then(TenantContext::throttled_permits).is_some() {
            return None;
        }
        let _permit = self.permits.try_acquire().ok()?;
        let _running = GaugeGuard::new(&self.running_gauge);
        Some(fair_scheduler::run_short(tenant, work))
    }

    /// Starts `work` in the background without waiting for it. Must be called within a Tokio runtime.
    pub fn spawn(&self, work: impl FnOnce() + Send + 'static) {
        let submitter = TaskSubmitter::current();
        if let Some(permit) = self.try_acquire_permit(&submitter) {
            spawn_blocking(self.instrument_work(Some(permit), submitter, work));
        } else {
            let pool = self.clone();
            tokio::spawn(async move { pool.run_for(submitter, work).await });
        }
    }

    /// Returns a permit if one is free and the submitter is not throttled.
    fn try_acquire_permit(&self, submitter: &TaskSubmitter) -> Option<OwnedSemaphorePermit> {
        submitter.throttled_permits.is_none().then(|| self.permits.clone().try_acquire_owned().ok())?
    }

    /// Wraps work so that it holds its permit, counts as running and is charged to the submitter's tenant and query.
    fn instrument_work<R, W: FnOnce() -> R>(
        &self,
        permit: Option<OwnedSemaphorePermit>,
        submitter: TaskSubmitter,
        work: W,
    ) -> impl FnOnce() -> R + use<R, W> {
        let (running, span) = (self.running_gauge.clone(), tracing::Span::current());
        let (tenant, is_low_priority) = (submitter.tenant, submitter.throttled_permits.is_some());
        let account = submitter.account;
        move || {
            let _permit = permit;
            let _running = GaugeGuard::new(&running);
            let work = || allocation::with_account(account, work);
            fair_scheduler::run_on_thread(tenant, is_low_priority, || span.in_scope(work))
        }
    }
}

/// The tenant that submits work, and its throttling state at submission.
struct TaskSubmitter {
    tenant: Option<TenantContext>,
    /// The permits that replace the pool's own while the tenant is throttled.
    throttled_permits: Option<Arc<Semaphore>>,
    /// The memory account of the query that submits the work.
    account: Option<Arc<dyn MemoryAccount>>,
}

impl TaskSubmitter {
    fn current() -> Self {
        let tenant = fair_scheduler::current_tenant();
        let throttled_permits = tenant.as_ref().and_then(TenantContext::throttled_permits);
        Self { tenant, throttled_permits, account: allocation::current_account() }
    }
}

struct QueuedGuard(Arc<AtomicI64>);

impl QueuedGuard {
    fn new(count: &Arc<AtomicI64>) -> Self {
        count.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(count))
    }
}

impl Drop for QueuedGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Returns the process-wide pool for short tasks.
fn shared_pool() -> &'static BlockingPool {
    static SHARED_POOL: OnceLock<BlockingPool> = OnceLock::new();
    SHARED_POOL.get_or_init(|| BlockingPool::new(available_parallelism().map_or(4, |n| n.get() * 4).max(8)))
}

/// Runs short blocking work on the process-wide pool and waits for its result. See [`BlockingPool::run`].
pub async fn blocking<R: Send + 'static>(work: impl FnOnce() -> R + Send + 'static) -> R {
    shared_pool().run(work).await
}

/// Runs `work` on the process-wide pool if `is_expensive` is set, and otherwise inline, because the handoff
/// would cost more than the work. A throttled tenant's work always goes to the pool, because other tenants
/// need the async thread.
pub async fn blocking_when<R: Send + 'static>(
    is_expensive: bool,
    work: impl FnOnce() -> R + Send + 'static,
) -> R {
    let submitter = TaskSubmitter::current();
    if is_expensive || submitter.throttled_permits.is_some() {
        shared_pool().run_for(submitter, work).await
    } else {
        work()
    }
}

/// Registers the metrics of the process-wide pool.
pub(crate) fn register_shared_pool_metrics(metrics: &Metrics) {
    shared_pool().register_metrics("blocking", metrics);
}

#[cfg(test)]
mod tests {
    use tricord_model::Tenant;

    use super::*;
    use crate::fair_scheduler::FairScheduler;

    #[tokio::test]
    async fn limits_concurrency() {
        let pool = BlockingPool::new(2);
        let (running, max_running) = (Arc::new(AtomicI64::new(0)), Arc::new(AtomicI64::new(0)));
        let tasks = (0..16).map(|i| {
            let (pool, running, max_running) = (pool.clone(), running.clone(), max_running.clone());
            tokio::spawn(async move {
                pool.run(move || {
                    max_running.fetch_max(running.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                    std::thread::yield_now();
                    running.fetch_sub(1, Ordering::SeqCst);
                    i
                })
                .await
            })
        });
        let results = futures::future::join_all(tasks.collect::<Vec<_>>()).await;
        assert_eq!(results.into_iter().map(Result::unwrap).sum::<i32>(), 120);
        assert!(max_running.load(Ordering::SeqCst) <= 2);
        assert_eq!(pool.waiting(), 0);
    }

    #[tokio::test]
    async fn waiter_that_is_not_polled_does_not_block_the_pool() {
        let pool = BlockingPool::new(1);
        let permit = pool.permits.try_acquire().unwrap();
        let mut stalled = Box::pin(pool.run(|| 1));
        assert_eq!(futures::FutureExt::now_or_never(&mut stalled), None);
        drop(permit);
        let second = tokio::time::timeout(std::time::Duration::from_secs(30), pool.run(|| 2));
        assert_eq!(second.await.unwrap(), 2);
        assert_eq!(stalled.await, 1);
    }

    #[test]
    fn inline_work_respects_concurrency_limit() {
        let context = FairScheduler::new().context(Tenant::SELF_MONITORING);
        let (pool, tenant) = (BlockingPool::new(1), context.as_ref());
        assert_eq!(pool.try_run_inline(tenant, || pool.try_run_inline(tenant, || ())), Some(None));
        assert_eq!(pool.try_run_inline(tenant, || 7), Some(7));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn in_place_work_holds_a_permit_without_blocking_other_tasks() {
        let pool = BlockingPool::new(1);
        let task = tokio::spawn(async move {
            let (caller, second) = (std::thread::current().id(), pool.clone());
            pool.run_in_place(move || {
                let (sender, receiver) = std::sync::mpsc::channel();
                tokio::spawn(async move {
                    sender.send(second.try_acquire_permit(&TaskSubmitter::current()).is_some())
                });
                (std::thread::current().id() == caller, receiver.recv().unwrap())
            })
            .await
        });
        assert_eq!(task.await.unwrap(), (true, false));
    }
}
