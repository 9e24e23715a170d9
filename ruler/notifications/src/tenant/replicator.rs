//! The task that keeps a process's copy of a tenant's state up to date, and commits its changes.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep_until};
use tricord_runtime::{ClockJumpDetector, LogLimiter, now_ms};

use super::operation::{self, QueuedOperation};
use super::tick_timer::TickTimer;
use super::{MAX_QUEUED_OPERATIONS, NotifierRole, TenantHandle};
use crate::backend::RecordUpdate;
use crate::error::Error;
use crate::history::{EventKind, HistoryEvent};
use crate::operations::Transaction;
use crate::operations::scheduler::Scheduler;
use crate::state::{PackedValue, TenantState};

/// How often the lease is checked, and how often the holder polls for the changes of other proxies.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The holder continues from memory after requests have failed for this long, which outlasts an election.
const DETACH_DELAY: Duration = Duration::from_secs(5);
const GAP_CHECK_INTERVAL: Duration = Duration::from_secs(10);
const MAX_COMMIT_ATTEMPTS: usize = 20;
/// Maximum size of the history that waits to be written to the logs. Newer events are dropped.
const MAX_HISTORY_BYTES: usize = 4 << 20;
const LOG_INTERVAL: Duration = Duration::from_secs(60);

type OperationQueue = VecDeque<Box<dyn QueuedOperation>>;

/// Owns the copy of the state.
pub(crate) struct Replicator {
    handle: Arc<TenantHandle>,
    queue: mpsc::Receiver<Box<dyn QueuedOperation>>,
    state: TenantState,
    role: NotifierRole,
    scheduler: Option<Arc<Mutex<Scheduler>>>,
    /// `None` until the first tick in the current role.
    tick_timer: Option<TickTimer>,
    next_gap_check: Instant,
    /// When the first of the current series of failed reads and commits returned.
    failing_since: Option<Instant>,
    /// While detached, the attempt to read the whole state again. It must not delay the timers.
    reconnection: Option<JoinHandle<Result<RecordUpdate, Error>>>,
    clock: ClockJumpDetector,
    log_limiter: LogLimiter,
}

impl Replicator {
    pub(super) fn new(handle: Arc<TenantHandle>, queue: mpsc::Receiver<Box<dyn QueuedOperation>>) -> Self {
        Self {
            handle,
            queue,
            state: TenantState::default(),
            role: NotifierRole::Standby,
            scheduler: None,
            tick_timer: None,
            next_gap_check: Instant::now(),
            failing_since: None,
            reconnection: None,
            clock: ClockJumpDetector::default(),
            log_limiter: LogLimiter::new(LOG_INTERVAL),
        }
    }

    /// Never returns. Aborting the task is as safe as a crash.
    pub(crate) async fn run(mut self) {
        let mut wake_at = Instant::now();
        loop {
            let mut operations = Vec::new();
            tokio::select! {
                _ = self.queue.recv_many(&mut operations, MAX_QUEUED_OPERATIONS) => {}
                () = sleep_until(wake_at) => {}
            }
            let mut operations = OperationQueue::from(operations);
            if let Err(error) = self.synchronize(!operations.is_empty()).await {
                operations.into_iter().for_each(|operation| operation.finish(Err(&error)));
                wake_at = Instant::now() + POLL_INTERVAL;
                continue;
            }
            while !operations.is_empty() {
                operations = self.execute(operations).await;
            }
            if self.next_tick().is_some_and(|next_tick| next_tick <= Instant::now()) {
                self.tick().await;
            }
            wake_at = self.next_tick().into_iter().fold(Instant::now() + POLL_INTERVAL, Instant::min);
        }
    }

    /// Returns when the scheduler must run, unless this process is a standby.
    fn next_tick(&self) -> Option<Instant> {
        let from_timer = |timer: &TickTimer| timer.next_tick(&self.state, &self.handle.config());
        (self.role != NotifierRole::Standby)
            .then(|| self.tick_timer.as_ref().map_or_else(Instant::now, from_timer))
    }

    /// Updates the state and the role.
    async fn synchronize(&mut self, has_operations: bool) -> Result<(), Error> {
        let (store, tenant) = (Arc::clone(&self.handle.deps.store), self.handle.tenant.clone());
        let has_lease = store.has_lease(&tenant);
        let update = match self.role {
            NotifierRole::Standby if !has_lease && !has_operations => return Ok(()),
            NotifierRole::Detached => {
                // Revision 0 returns all records, which replace the changes that were made only in memory.
                let read = || tokio::spawn(async move { store.read(&tenant, 0, true).await });
                let Some(result) = self.reconnection.get_or_insert_with(read).now_or_never() else {
                    return Ok(());
                };
                self.reconnection = None;
                let Ok(Ok(update)) = result else { return Ok(()) };
                RecordUpdate { is_complete: true, ..update }
            }
            // The role changes only after a quorum has responded. Without one, no other process takes over.
            role => {
                let is_linearizable = has_operations || has_lease == (role == NotifierRole::Standby);
                match store.read(&tenant, self.state.revision, is_linearizable).await {
                    Ok(update) => update,
                    Err(error) => return self.handle_read_failure(error),
                }
            }
        };
        let was_failing = self.failing_since.take().is_some();
        let role = match self.role {
            _ if !has_lease => NotifierRole::Standby,
            NotifierRole::Holder { .. } if !was_failing => self.role,
            _ => NotifierRole::Holder { since_ms: now_ms() },
        };
        self.set_role(role);
        self.adopt(self.state.clone(), update).await;
        Ok(())
    }

    fn handle_read_failure(&mut self, error: Error) -> Result<(), Error> {
        self.log_failure(&error);
        let failing_since = *self.failing_since.get_or_insert_with(Instant::now);
        if self.role == NotifierRole::Standby || failing_since.elapsed() < DETACH_DELAY {
            return Err(error);
        }
        self.set_role(NotifierRole::Detached);
        Ok(())
    }

    fn set_role(&mut self, role: NotifierRole) {
        if std::mem::replace(&mut self.role, role) == role {
            return;
        }
        self.tick_timer = None;
        let (tenant, metrics) = (self.handle.tenant.as_str(), &self.handle.metrics);
        metrics.lease_held.set(matches!(role, NotifierRole::Holder { .. }).into());
        metrics.detached.set((role == NotifierRole::Detached).into());
        match role {
            NotifierRole::Standby => {
                tracing::info!(tenant, "lost the lease to send notifications");
                self.scheduler = None;
                metrics.observe_state(&TenantState::default(), 0);
                metrics.remove_gaps(&self.handle.config());
            }
            NotifierRole::Holder { .. } => tracing::info!(tenant, "holding the lease to send notifications"),
            NotifierRole::Detached => tracing::warn!(
                tenant,
                "the metadata service is unreachable; sending notifications from memory, which can duplicate them"
            ),
        }
        // A new holder is published only together with its up-to-date state.
        if !matches!(role, NotifierRole::Holder { .. }) {
            self.publish();
        }
    }

    fn publish(&self) {
        self.handle.view.send_replace((self.state.clone(), self.role));
    }

    /// Makes `state` with `update` applied the current state.
    async fn adopt(&mut self, mut state: TenantState, update: RecordUpdate) {
        if update.changes.is_empty() {
            state.apply(&update);
            self.state = state;
        } else {
            let apply = move || {
                state.apply(&update);
                state
            };
            // After a panic, the next read starts over.
            self.state = spawn_blocking(apply).await.unwrap_or_default();
        }
        self.publish();
    }

    fn log_failure(&self, error: &Error) {
        if self.log_limiter.should_log().is_some() {
            tracing::warn!(tenant = self.handle.tenant.as_str(), %error, "cannot access the notification state");
        }
    }

    /// Runs and commits as many operations as fit into one commit, and returns the others.
    async fn execute(&mut self, mut operations: OperationQueue) -> OperationQueue {
        let mut attempts = 0;
        loop {
            let mut transaction = Transaction::new(
                self.handle.tenant.clone(),
                self.state.clone(),
                self.handle.config(),
                now_ms(),
            );
            transaction.is_detached = self.role == NotifierRole::Detached;
            // The process's blocking pool is not used, because notifications must not wait for queries.
            let Ok((batch, remaining)) = spawn_blocking(move || run_batch(transaction, operations)).await
            else {
                tracing::error!("a notification operation panicked; this is a bug");
                return OperationQueue::new();
            };
            (operations, attempts) = (remaining, attempts + 1);
            let count = batch.operation_count;
            let result = match self.commit(batch).await {
                Ok(true) => Ok(()),
                Ok(false) if attempts < MAX_COMMIT_ATTEMPTS => continue,
                Ok(false) => Err(Error::Unavailable("too many concurrent changes; retry later".to_owned())),
                Err(error) => Err(error),
            };
            // After a timeout, the remaining operations would each wait as long.
            let is_unavailable = result.as_ref().is_err_and(Error::retryable);
            let finished = operations.drain(..if is_unavailable { operations.len() } else { count });
            finished.for_each(|operation| operation.finish(result.as_ref().copied()));
            return operations;
        }
    }

    /// Returns whether the batch was committed. It must run again if it conflicted.
    async fn commit(&mut self, mut batch: OperationBatch) -> Result<bool, Error> {
        let changes = batch.state.take_changes();
        if changes.is_empty() {
            self.state = batch.state;
            return Ok(true);
        }
        if self.role == NotifierRole::Detached {
            self.state = batch.state;
            self.publish();
            self.count_events(&batch.event_counts, batch.is_history_full);
            return Ok(true);
        }
        let commit = self.handle.deps.store.commit(&self.handle.tenant, self.state.revision, changes).await;
        let outcome = commit.inspect_err(|error| {
            self.handle.metrics.commit_failures.inc();
            self.log_failure(error);
            if error.retryable() {
                self.failing_since.get_or_insert_with(Instant::now);
            }
        })?;
        if outcome.is_committed {
            self.count_events(&batch.event_counts, batch.is_history_full);
        }
        self.adopt(if outcome.is_committed { batch.state } else { self.state.clone() }, outcome.update).await;
        Ok(outcome.is_committed)
    }

    fn count_events(&self, counts: &HashMap<EventKind, u64>, are_dropped: bool) {
        counts.iter().for_each(|(kind, count)| self.handle.metrics.count_events(*kind, *count));
        if are_dropped {
            self.handle.metrics.dropped_events.inc_by(counts.values().sum());
        }
    }

    /// Does the holder's periodic work, and schedules the next tick.
    async fn tick(&mut self) {
        // A clock jump starts the same grace periods as a change of the holder.
        if self.clock.take_jump_ms() != 0
            && let NotifierRole::Holder { since_ms } = &mut self.role
        {
            *since_ms = self.clock.checked_ms();
        }

        let since_ms = if let NotifierRole::Holder { since_ms } = self.role { since_ms } else { now_ms() };
        let (state, config) = (self.state.clone(), self.handle.config());
        let scheduler =
            self.scheduler.get_or_insert_with(|| Arc::new(Mutex::new(Scheduler::new(Arc::clone(&config)))));
        let scheduler = Arc::clone(scheduler);
        let (operation, result) = operation::queued(move |transaction| {
            let started = Instant::now();
            Ok((scheduler.lock().tick(transaction, since_ms), started.elapsed()))
        });
        self.execute(OperationQueue::from([operation])).await;
        let (result, now, time_ms) = (result.await.ok().and_then(Result::ok), Instant::now(), now_ms());
        let timing = result.as_ref().map(|(outcome, duration)| (outcome, *duration));
        self.tick_timer = Some(TickTimer::new(state, Arc::clone(&config), timing));
        if let Some((outcome, _)) = result.filter(|(outcome, _)| !outcome.new_alerts.is_empty()) {
            self.handle.deps.backend.prefetch_incident(&self.handle.tenant, outcome.new_alerts);
        }
        self.handle.metrics.observe_state(&self.state, time_ms);
        if now >= self.next_gap_check {
            self.next_gap_check = now + GAP_CHECK_INTERVAL;
            self.handle.metrics.observe_gaps(&self.state, &config, time_ms);
        }
    }
}

/// The uncommitted result of some operations.
struct OperationBatch {
    state: TenantState,
    operation_count: usize,
    event_counts: HashMap<EventKind, u64>,
    is_history_full: bool,
}

/// Runs the first operations until the transaction is full, and adds their events to the history.
fn run_batch(
    mut transaction: Transaction,
    mut operations: OperationQueue,
) -> (OperationBatch, OperationQueue) {
    let mut operation_count = 0;
    for operation in &mut operations {
        operation.run(&mut transaction);
        operation_count += 1;
        if transaction.is_full() {
            break;
        }
    }
    let (mut events, mut event_counts) = (Vec::new(), HashMap::new());
    let batch_id = format!("{:012x}", uuid::Uuid::new_v4().as_u128() >> 80);
    for (index, event) in transaction.events().enumerate() {
        *event_counts.entry(event.event).or_default() += 1;
        events.push(HistoryEvent { id: format!("{batch_id}-{index}"), ..event.clone() });
    }
    let mut state = transaction.state;
    let is_history_full = state.history.bytes() >= MAX_HISTORY_BYTES;
    if !events.is_empty() && !is_history_full {
        state.history.put(&format!("{:016}-{batch_id}", transaction.now_ms), PackedValue::new(&events));
    }
    (OperationBatch { state, operation_count, event_counts, is_history_full }, operations)
}
