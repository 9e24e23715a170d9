//! Thread pools that run tasks.
//!
//! One worker starts a task and adds others only if enough work remains. The last worker to finish builds the
//! response, which saves waking another thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::oneshot;
use tricord_runtime::{Metrics, Pool};
use tricord_wire::{Error, ErrorKind};

use super::response_stream::EncodedResponse;
use super::task::{Progress, Task, WorkerKind};

/// Builds the response. The last worker to leave calls it.
type Finish = Box<dyn FnOnce(&Task) -> Result<EncodedResponse, Error> + Send>;
/// The channel to the waiting request.
type ResultSender = oneshot::Sender<Result<EncodedResponse, Error>>;

/// The thread pools for fragments.
#[derive(Clone, Debug)]
pub(crate) struct Threads {
    /// Threads for CPU-bound work. Their number is close to the number of CPUs.
    pub(crate) computing: Pool,
    /// Additional threads for I/O-bound fragments.
    pub(crate) reading: Pool,
    /// Maximum threads for a CPU-bound fragment. An I/O-bound fragment gets [`IO_THREAD_FACTOR`] times as
    /// many.
    pub(crate) each: usize,
}

impl Threads {
    /// Creates pools that run `fragments` fragments concurrently.
    pub(crate) fn new(fragments: usize, metrics: &Metrics) -> Self {
        let fragments = fragments.max(1);
        let reading = fragments.saturating_mul(IO_THREAD_FACTOR).min(MAX_READING);
        Self {
            computing: Pool::observed("queries", fragments, metrics),
            reading: Pool::observed("query_reads", reading, metrics),
            each: std::thread::available_parallelism().map_or(1, usize::from),
        }
    }
}

/// The state that the workers of one task share.
struct Workers {
    task: Task,
    threads: Threads,
    /// The number of workers that have started or been requested.
    called: AtomicUsize,
    working: AtomicUsize,
    failed: Mutex<Option<Error>>,
    end: Mutex<Option<(Finish, ResultSender)>>,
    cancelled: Counter,
}

/// I/O threads per compute thread. Disks, especially network disks, serve many reads concurrently.
const IO_THREAD_FACTOR: usize = 8;
/// Maximum I/O threads regardless of the CPU count, because writes also need the process' blocking threads.
const MAX_READING: usize = 128;

/// Runs a task on as many threads as its work justifies and returns the result of `finish`. `cancelled`
/// counts the tasks that end by cancellation.
///
/// # Errors
/// Returns the errors of [`Task::work`] and `finish`.
pub(crate) async fn run_parallel(
    task: Task,
    threads: &Threads,
    cancelled: Counter,
    finish: impl FnOnce(&Task) -> Result<EncodedResponse, Error> + Send + 'static,
) -> Result<EncodedResponse, Error> {
    let (sender, receiver) = oneshot::channel();
    let workers = Arc::new(Workers {
        task,
        threads: threads.clone(),
        called: AtomicUsize::new(1),
        working: AtomicUsize::new(1),
        failed: Mutex::default(),
        end: Mutex::new(Some((Box::new(finish), sender))),
        cancelled,
    });
    threads.computing.run(move || Member(workers).work()).await;
    receiver
        .await
        .unwrap_or_else(|_| Err(Error::new(ErrorKind::Internal, "a fragment ended without an answer")))
}

/// Guard for one worker of a task. Dropping it leaves the task, even after a panic.
struct Member(Arc<Workers>);

impl Member {
    fn work(self) {
        let workers = &self.0;
        match workers.task.work(&|kind| workers.call_helpers(kind)) {
            Ok(Progress::Done) => {}
            // Add a replacement before this worker leaves, so that the task does not end.
            Ok(Progress::StepsBack) => workers.clone().join().into_iter().for_each(Self::go_on_elsewhere),
            Err(error) => drop(workers.failed.lock().get_or_insert(error)),
        }
    }

    /// Queues this worker in the compute pool again.
    fn go_on_elsewhere(self) {
        self.0.threads.computing.clone().spawn(move || self.work());
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let error = Error::new(ErrorKind::Internal, "a thread of the fragment panicked: this is a bug");
            self.0.failed.lock().get_or_insert(error);
        }
        if self.0.working.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.0.end();
        }
    }
}

impl Workers {
    fn call_helpers(self: &Arc<Self>, kind: WorkerKind) {
        let Threads { computing, reading, each } = &self.threads;
        let (wanted, pool) = match kind {
            WorkerKind::Compute => (*each, computing),
            WorkerKind::Io => (each.saturating_mul(IO_THREAD_FACTOR), reading),
        };
        let wanted = wanted.min(self.task.width());
        for _ in self.called.fetch_max(wanted, Ordering::Relaxed)..wanted {
            let workers = Arc::clone(self);
            pool.spawn(move || workers.join().into_iter().for_each(Member::work));
        }
    }

    /// Adds a worker, or returns `None` if all workers have already left.
    fn join(self: Arc<Self>) -> Option<Member> {
        let more = |working: usize| (working > 0).then_some(working + 1);
        let joined = self.working.fetch_update(Ordering::AcqRel, Ordering::Relaxed, more);
        joined.is_ok().then(|| Member(self))
    }

    fn end(&self) {
        let Some((finish, sender)) = self.end.lock().take() else { return };
        let result = match self.failed.lock().take() {
            None => finish(&self.task),
            Some(error) => {
                // Count the cancellation here because the request that records the outcome may have been
                // dropped.
                self.cancelled.inc_by(u64::from(error.kind == ErrorKind::Cancelled));
                Err(error)
            }
        };
        // The request may have been dropped.
        let _ = sender.send(result);
    }
}
