//! The threads that work off one task: one begins, and calls others only where the work is worth waking them. The last
//! one out puts the answer together, so that nobody is woken for that.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::oneshot;
use tricord_runtime::{Metrics, Pool};
use tricord_wire::{Error, ErrorKind};

use super::response_stream::Outgoing;
use super::task::{Help, Progress, Task};

/// What the last one out does.
type Finish = Box<dyn FnOnce(&Task) -> Result<Outgoing, Error> + Send>;
/// Whom the answer goes to.
type Asker = oneshot::Sender<Result<Outgoing, Error>>;

/// Where fragments run.
#[derive(Clone, Debug)]
pub(crate) struct Threads {
    /// Threads that compute, and so are not many more than processors.
    pub(crate) computing: Pool,
    /// Further threads for fragments that wait for the disk.
    pub(crate) reading: Pool,
    /// How many threads are enough for one fragment that computes; for one that waits for the disk [`WAITING`] times as
    /// many.
    pub(crate) each: usize,
}

impl Threads {
    /// Threads for so many fragments at once.
    pub(crate) fn new(fragments: usize, metrics: &Metrics) -> Self {
        let fragments = fragments.max(1);
        let reading = fragments.saturating_mul(WAITING).min(MAX_READING);
        Self {
            computing: Pool::observed("queries", fragments, metrics),
            reading: Pool::observed("query_reads", reading, metrics),
            each: std::thread::available_parallelism().map_or(1, usize::from),
        }
    }
}

/// The threads at a task.
struct Workers {
    task: Task,
    threads: Threads,
    /// How many there are, or have been called.
    called: AtomicUsize,
    working: AtomicUsize,
    failed: Mutex<Option<Error>>,
    end: Mutex<Option<(Finish, Asker)>>,
    cancelled: Counter,
}

/// So many threads wait for the disk together where one would compute: disks, and most of all those behind a network,
/// serve many reads in the time of one.
const WAITING: usize = 8;
/// Readers at most, however many processors there are: writes need some of the process' blocking threads too.
const MAX_READING: usize = 128;

/// Works a task off on as many threads as it is worth, and answers what `finish` makes of it. `cancelled` counts tasks
/// that ended since their flag was set.
///
/// # Errors
/// Those of [`Task::work`] and of `finish`.
pub(crate) async fn work_off(
    task: Task,
    threads: &Threads,
    cancelled: Counter,
    finish: impl FnOnce(&Task) -> Result<Outgoing, Error> + Send + 'static,
) -> Result<Outgoing, Error> {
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

/// One thread at the task; whatever becomes of it, it leaves.
struct Member(Arc<Workers>);

impl Member {
    fn work(self) {
        let workers = &self.0;
        match workers.task.work(&|help| workers.call_helpers(help)) {
            Ok(Progress::Done) => {}
            // Somebody takes this one's place before it leaves, so that the task does not end.
            Ok(Progress::StepsBack) => workers.clone().join().into_iter().for_each(Self::go_on_elsewhere),
            Err(error) => drop(workers.failed.lock().get_or_insert(error)),
        }
    }

    /// Goes on where the pool puts it now.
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
    fn call_helpers(self: &Arc<Self>, help: Help) {
        let Threads { computing, reading, each } = &self.threads;
        let (wanted, pool) = match help {
            Help::ToCompute => (*each, computing),
            Help::ToWait => (each.saturating_mul(WAITING), reading),
        };
        let wanted = wanted.min(self.task.width());
        for _ in self.called.fetch_max(wanted, Ordering::Relaxed)..wanted {
            let workers = Arc::clone(self);
            pool.spawn(move || workers.join().into_iter().for_each(Member::work));
        }
    }

    /// A further member, unless all have left by now.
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
                // Counted here: the caller, who would count the outcome, may be gone.
                self.cancelled.inc_by(u64::from(error.kind == ErrorKind::Cancelled));
                Err(error)
            }
        };
        // Whoever asked may have gone away.
        let _ = sender.send(result);
    }
}
