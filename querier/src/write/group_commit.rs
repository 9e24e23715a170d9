//! Collects the small internal writes of one timer tick, and starts them together.
//!
//! Most of the cost of a small write is fixed: thread wakeups, a WAL sync and cold CPU caches. The writes of a
//! group share that cost. They wait before validation, so they hold no lock and no log position, and neither
//! the WAL nor replication is ever delayed.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt, join_all};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};
use tricord_model::ShardId;
use tricord_runtime::{BlockingPool, FairScheduler};
use tricord_wire::Error;

struct QueuedWrite {
    shards: Vec<ShardId>,
    /// Appends the write's entries, and returns a future that responds when they are acknowledged.
    append: Box<dyn FnOnce() -> BoxFuture<'static, ()> + Send>,
}

/// Responds to each write of a group as soon as that write is acknowledged.
struct GroupResponses(BoxFuture<'static, ()>);

/// The small writes that wait for the next group commit.
pub(super) struct GroupCommitQueue {
    waiting: Mutex<Vec<QueuedWrite>>,
    pool: BlockingPool,
    scheduler: FairScheduler,
    /// Returns whether another thread holds a shard's `append_lock`.
    is_locked: Box<dyn Fn(ShardId) -> bool + Send + Sync>,
    wake_wal: Box<dyn Fn() + Send + Sync>,
}

impl GroupCommitQueue {
    pub(super) fn new(
        pool: BlockingPool,
        scheduler: FairScheduler,
        is_locked: impl Fn(ShardId) -> bool + Send + Sync + 'static,
        wake_wal: impl Fn() + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            waiting: Mutex::default(),
            pool,
            scheduler,
            is_locked: Box::new(is_locked),
            wake_wal: Box::new(wake_wal),
        })
    }

    /// Runs `append` with the waiting group, or with a new group at `start_at`, and then awaits the future that
    /// it returns. `append` may block, and runs even if the caller disconnects. Fails if it panics.
    pub(super) async fn run<R, F>(
        self: &Arc<Self>,
        start_at: Instant,
        shards: Vec<ShardId>,
        append: impl FnOnce() -> F + Send + 'static,
    ) -> Result<R, Error>
    where
        R: Send + 'static,
        F: Future<Output = R> + Send + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        let respond = move |result: R| {
            // The caller may have disconnected.
            let _ = sender.send(result);
        };

        self.push(start_at, QueuedWrite { shards, append: Box::new(move || append().map(respond).boxed()) });
        receiver.await.map_err(|_| Error::internal("the write was aborted during validation"))
    }

    fn push(self: &Arc<Self>, start_at: Instant, write: QueuedWrite) {
        let mut waiting = self.waiting.lock();
        waiting.push(write);
        if waiting.len() == 1 {
            tokio::spawn(Arc::clone(self).commit_group(start_at));
        }
    }

    async fn commit_group(self: Arc<Self>, start_at: Instant) {
        sleep_until(start_at).await;

        let mut writes = std::mem::take(&mut *self.waiting.lock());

        // A write that must wait for a lock runs separately, so that it does not stall other shards.
        let must_wait = |write: &mut QueuedWrite| write.shards.iter().any(|shard| (self.is_locked)(*shard));
        for write in writes.extract_if(.., must_wait) {
            tokio::spawn(Arc::clone(&self).commit(vec![write]));
        }

        self.commit(writes).await;
    }

    async fn commit(self: Arc<Self>, writes: Vec<QueuedWrite>) {
        let _write = self.scheduler.begin_write();
        let queue = Arc::clone(&self);
        let GroupResponses(responses) = self.pool.run_in_place(move || queue.append_all(writes)).await;
        responses.await;
    }

    /// Appends writes in order, and then wakes the WAL writer.
    fn append_all(&self, writes: Vec<QueuedWrite>) -> GroupResponses {
        // A panic must not fail the other writes of the group.
        let try_append = |write: QueuedWrite| catch_unwind(AssertUnwindSafe(write.append)).ok();
        let responses: Vec<_> = writes.into_iter().filter_map(try_append).collect();
        (self.wake_wal)();

        GroupResponses(join_all(responses).map(drop).boxed())
    }
}

#[cfg(test)]
mod tests {
    use std::future::{Ready, pending, ready};
    use std::time::Duration;

    use tricord_runtime::Metrics;

    use super::*;

    const LOCKED_SHARD: ShardId = ShardId(1);

    fn new_queue(wake_wal: impl Fn() + Send + Sync + 'static) -> Arc<GroupCommitQueue> {
        let pool = BlockingPool::with_metrics("writes", 2, &Metrics::new());
        GroupCommitQueue::new(pool, FairScheduler::new(), |shard| shard == LOCKED_SHARD, wake_wal)
    }

    #[tokio::test]
    async fn a_group_appends_in_order_and_wakes_the_wal_once() {
        let events = Arc::new(Mutex::new(Vec::new()));
        let wal_events = Arc::clone(&events);
        let queue = new_queue(move || wal_events.lock().push("wake"));
        let write = |name: &'static str| {
            let events = Arc::clone(&events);
            queue.run(Instant::now(), Vec::new(), move || {
                events.lock().push(name);
                ready(name)
            })
        };

        let (first, second) = tokio::join!(write("first"), write("second"));
        assert_eq!(first.unwrap(), "first");
        assert_eq!(second.unwrap(), "second");

        write("third").await.unwrap();
        assert_eq!(*events.lock(), ["first", "second", "wake", "third", "wake"]);
    }

    #[tokio::test]
    async fn abandoned_and_panicking_writes_do_not_affect_their_group() {
        let queue = new_queue(|| ());
        let now = Instant::now();
        assert!(queue.run(now, Vec::new(), pending::<()>).now_or_never().is_none());

        let panicking = queue.run(now, Vec::new(), || -> Ready<()> { panic!("injected failure") });
        let (panicked, healthy) = tokio::join!(panicking, queue.run(now, Vec::new(), || ready(7)));
        assert!(panicked.is_err());
        assert_eq!(healthy.unwrap(), 7);
    }

    #[tokio::test]
    async fn a_locked_shard_does_not_stall_its_group() {
        let queue = new_queue(|| ());
        let now = Instant::now();
        let (unlock, unlocked) = std::sync::mpsc::channel::<()>();

        let wait_for_lock = move || ready(unlocked.recv_timeout(Duration::from_secs(30)).is_ok());
        let blocked = queue.run(now, vec![ShardId(0), LOCKED_SHARD], wait_for_lock);
        let healthy = async {
            queue.run(now, vec![ShardId(0)], || ready(())).await.unwrap();
            unlock.send(()).unwrap();
        };

        let (was_unlocked, ()) = tokio::join!(blocked, healthy);
        assert!(was_unlocked.unwrap());
    }
}
