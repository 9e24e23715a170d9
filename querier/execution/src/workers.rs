//! Thread pools that run tasks.
//!
//! One worker starts a task and adds others only if enough work remains. The last worker to finish builds the
//! response, which saves waking another thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::oneshot;
use tricord_runtime::{BlockingPool, Metrics};
use tricord_wire::{Error, ErrorKind};

use super::response_stream::EncodedResponse;
use super::task::{FragmentTask, WorkerKind, WorkerOutcome};

/// Builds the response. The last worker to leave calls it.
type FinishFn = Box<dyn FnOnce(&FragmentTask) -> Result<EncodedResponse, Error> + Send>;
/// The channel to the waiting request.
type ResultSender = oneshot::Sender<Result<EncodedResponse, Error>>;

/// The thread pools for fragments.
#[derive(Clone, Debug)]
pub struct QueryPools {
    /// Threads for CPU-bound work. Their number is close to the number of CPUs.
    pub compute: BlockingPool,
    /// Additional threads for I/O-bound fragments.
    pub(crate) io: BlockingPool,
    /// Maximum threads for a CPU-bound fragment. An I/O-bound fragment gets [`IO_THREAD_FACTOR`] times as
    /// many.
    pub(crate) threads_per_fragment: usize,
}

impl QueryPools {
    /// Creates pools that run `max_concurrent` fragments at a time.
    pub fn new(max_concurrent: usize, metrics: &Metrics) -> Self {
        let max_concurrent = max_concurrent.max(1);
        let io_threads = max_concurrent.saturating_mul(IO_THREAD_FACTOR).min(MAX_IO_THREADS);
        Self {
            compute: BlockingPool::with_metrics("queries", max_concurrent, metrics),
            io: BlockingPool::with_metrics("query_reads", io_threads, metrics),
            threads_per_fragment: std::thread::available_parallelism().map_or(1, usize::from),
        }
    }

    /// Returns pools that use only the I/O threads, so that slow cold storage cannot delay other queries.
    pub fn for_cold_reads(&self) -> Self {
        Self { compute: self.io.clone(), ..self.clone() }
    }
}

/// The state that the workers of one task share.
struct WorkerGroup {
    task: FragmentTask,
    pools: QueryPools,
    /// The number of workers that have started or been requested.
    requested_workers: AtomicUsize,
    active_workers: AtomicUsize,
    first_error: Mutex<Option<Error>>,
    completion: Mutex<Option<(FinishFn, ResultSender)>>,
    cancellation_counter: Counter,
}

/// I/O threads per compute thread. Disks, especially network disks, serve many reads concurrently.
const IO_THREAD_FACTOR: usize = 8;
/// Maximum I/O threads regardless of the CPU count, because writes also need the process' blocking threads.
const MAX_IO_THREADS: usize = 128;

/// Runs a task on as many threads as its work justifies and returns the result of `finish`.
/// `cancellation_counter` is incremented if the task is canceled.
///
/// # Errors
/// Returns the errors of [`FragmentTask::work`] and `finish`.
pub async fn run_parallel(
    task: FragmentTask,
    pools: &QueryPools,
    cancellation_counter: Counter,
    finish: impl FnOnce(&FragmentTask) -> Result<EncodedResponse, Error> + Send + 'static,
) -> Result<EncodedResponse, Error> {
    let (sender, receiver) = oneshot::channel();
    let workers = Arc::new(WorkerGroup {
        task,
        pools: pools.clone(),
        requested_workers: AtomicUsize::new(1),
        active_workers: AtomicUsize::new(1),
        first_error: Mutex::default(),
        completion: Mutex::new(Some((Box::new(finish), sender))),
        cancellation_counter,
    });
    pools.compute.run(move || WorkerGuard(workers).work()).await;
    receiver.await.unwrap_or_else(|_| Err(Error::new(ErrorKind::Internal, "fragment ended without a result")))
}

/// Guard for one worker of a task. Dropping it leaves the task, even after a panic.
struct WorkerGuard(Arc<WorkerGroup>);

impl WorkerGuard {
    fn work(self) {
        let workers = &self.0;
        match workers.task.work(&|kind| workers.spawn_helpers(kind)) {
            Ok(WorkerOutcome::Done) => {}
            // Add a replacement before this worker leaves, so that the task does not end.
            Ok(WorkerOutcome::Yielded) => workers.clone().join().into_iter().for_each(Self::requeue),
            Err(error) => drop(workers.first_error.lock().get_or_insert(error)),
        }
    }

    /// Queues this worker in the compute pool again.
    fn requeue(self) {
        self.0.pools.compute.clone().spawn(move || self.work());
    }
}

impl Drop for WorkerGuard {
    fn drop(&mut self) {
        // A query that exceeds the memory budget also unwinds. Its memory error replaces this one.
        if std::thread::panicking() {
            let error = Error::new(ErrorKind::Internal, "a fragment worker thread panicked; this is a bug");
            self.0.first_error.lock().get_or_insert(error);
        }
        if self.0.active_workers.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.complete();
        }
    }
}

impl WorkerGroup {
    fn spawn_helpers(self: &Arc<Self>, kind: WorkerKind) {
        let QueryPools { compute, io, threads_per_fragment } = &self.pools;
        let (target, pool) = match kind {
            WorkerKind::Compute => (*threads_per_fragment, compute),
            WorkerKind::Io => (threads_per_fragment.saturating_mul(IO_THREAD_FACTOR), io),
        };
        let target = target.min(self.task.max_parallelism());
        for _ in self.requested_workers.fetch_max(target, Ordering::Relaxed)..target {
            let workers = Arc::clone(self);
            pool.spawn(move || workers.join().into_iter().for_each(WorkerGuard::work));
        }
    }

    /// Adds a worker, or returns `None` if all workers have already left.
    fn join(self: Arc<Self>) -> Option<WorkerGuard> {
        let increment = |active: usize| (active > 0).then_some(active + 1);
        let joined = self.active_workers.fetch_update(Ordering::AcqRel, Ordering::Relaxed, increment);
        joined.is_ok().then(|| WorkerGuard(self))
    }

    fn complete(&self) {
        let Some((finish, sender)) = self.completion.lock().take() else { return };
        let result = match self.first_error.lock().take() {
            None => finish(&self.task),
            Some(error) => {
                // Count the cancellation here because the request that records the outcome may have been
                // dropped.
                self.cancellation_counter.inc_by(u64::from(error.kind == ErrorKind::Cancelled));
                Err(error)
            }
        };
        // The request may have been dropped.
        let _ = sender.send(result);
    }
}
