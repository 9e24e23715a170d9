//! The handle through which requests and background tasks read and change a tenant's state.
//!
//! One task per tenant and process, the [`Replicator`], owns the copy of the state. It runs the queued
//! operations in batches, and commits each batch as one Raft entry.

mod alert_queue;
mod history_writer;
mod operation;
mod replicator;
mod tick_timer;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tricord_model::Tenant;
use tricord_runtime::Metrics;

use crate::backend::{NotificationBackend, StateStore};
use crate::config::TenantConfig;
use crate::error::Error;
use crate::metrics::TenantMetrics;
use crate::operations::Transaction;
use crate::operations::alerts::{AlertsOutcome, IncomingAlert, put_alerts};
use crate::state::TenantState;
pub(crate) use alert_queue::AlertQueue;
pub(crate) use history_writer::write_history;
use operation::QueuedOperation;
pub(crate) use replicator::Replicator;

const MAX_QUEUED_OPERATIONS: usize = 1024;
/// Timeout of an operation, including its wait in the queue.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(10);

/// The services that the binary provides to a [`Notifier`](crate::Notifier).
pub struct NotifierDeps {
    /// The replicated records and the leases.
    pub store: Arc<dyn StateStore>,
    /// The tenants' logs, correlation and snapshots.
    pub backend: Arc<dyn NotificationBackend>,
    /// The URL at which users reach Tricord, without a trailing slash.
    pub external_url: String,
    /// The registry for the metrics.
    pub metrics: Metrics,
}

/// What this process does for a tenant, in addition to serving requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum NotifierRole {
    #[default]
    Standby,
    /// It has held the lease since `since_ms` without a clock jump, and runs the timers and the outbox.
    Holder { since_ms: i64 },
    /// It was the holder when the metadata service became unreachable, and continues from memory.
    Detached,
}

/// A consistent view of a tenant's state.
#[derive(Clone)]
pub(crate) struct TenantSnapshot {
    pub(crate) state: TenantState,
    pub(crate) config: Arc<TenantConfig>,
    pub(crate) now_ms: i64,
    /// Whether the state may be stale, because the metadata service is unreachable.
    pub(crate) is_detached: bool,
}

/// A tenant that has a notification configuration.
pub(crate) struct TenantHandle {
    pub(crate) tenant: Tenant,
    pub(crate) deps: Arc<NotifierDeps>,
    pub(crate) metrics: TenantMetrics,
    pub(crate) alert_queue: AlertQueue,
    config: watch::Sender<Arc<TenantConfig>>,
    /// The replicator's latest state and role.
    view: watch::Sender<(TenantState, NotifierRole)>,
    operations: mpsc::Sender<Box<dyn QueuedOperation>>,
}

impl TenantHandle {
    /// Returns a handle, and the replicator that must run for its operations to finish.
    pub(crate) fn new(
        tenant: Tenant,
        config: TenantConfig,
        deps: Arc<NotifierDeps>,
    ) -> (Arc<Self>, Replicator) {
        let (operations, queue) = mpsc::channel(MAX_QUEUED_OPERATIONS);
        let handle = Arc::new(Self {
            metrics: TenantMetrics::new(&deps.metrics, &tenant),
            tenant,
            deps,
            alert_queue: AlertQueue::default(),
            config: watch::Sender::new(Arc::new(config)),
            view: watch::Sender::default(),
            operations,
        });
        (Arc::clone(&handle), Replicator::new(handle, queue))
    }

    pub(crate) fn config(&self) -> Arc<TenantConfig> {
        Arc::clone(&self.config.borrow())
    }

    pub(crate) fn set_config(&self, config: TenantConfig) {
        self.metrics.remove_gaps(&self.config.send_replace(Arc::new(config)));
    }

    /// Returns a receiver of this process's latest copy of the state, and of its role.
    pub(crate) fn subscribe(&self) -> watch::Receiver<(TenantState, NotifierRole)> {
        self.view.subscribe()
    }

    /// Returns whether this process may send notifications right now.
    pub(crate) fn may_send(&self) -> bool {
        let role = self.view.borrow().1;
        role == NotifierRole::Detached
            || role != NotifierRole::Standby && self.deps.store.has_lease(&self.tenant)
    }

    /// Returns the state, with every change that any proxy has acknowledged.
    pub(crate) async fn read(&self) -> Result<TenantSnapshot, Error> {
        let copy = |transaction: &mut Transaction| {
            Ok((transaction.state.clone(), Arc::clone(&transaction.config), transaction.now_ms))
        };
        let ((state, config, now_ms), is_durable) = self.apply(copy).await?;
        Ok(TenantSnapshot { state, config, now_ms, is_detached: !is_durable })
    }

    /// Runs `operation` on the current state, and returns its result after its changes are durable. The
    /// operation runs again if its commit conflicts with another.
    pub(crate) async fn update<T: Send + 'static>(
        &self,
        operation: impl FnMut(&mut Transaction) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (result, is_durable) = self.apply(operation).await?;
        if is_durable { Ok(result) } else { Err(not_durable_error()) }
    }

    /// Like [`Self::update`], but also succeeds if the changes are only in memory, because this process is
    /// detached. Returns the result and whether the changes are durable.
    pub(crate) async fn apply<T: Send + 'static>(
        &self,
        mut operation: impl FnMut(&mut Transaction) -> Result<T, Error> + Send + 'static,
    ) -> Result<(T, bool), Error> {
        let (operation, result) =
            operation::queued(move |transaction| Ok((operation(transaction)?, !transaction.is_detached)));
        let finish = async {
            self.operations.send(operation).await.ok()?;
            result.await.ok()
        };
        let unavailable = |reason: &str| Error::Unavailable(format!("{reason}; retry later"));
        match tokio::time::timeout(OPERATION_TIMEOUT, finish).await {
            Ok(result) => result.unwrap_or_else(|| Err(unavailable("the request was interrupted"))),
            Err(_) => Err(unavailable("timeout waiting for the notification state")),
        }
    }

    /// Stores alerts in as many commits as they need. After an error, some of them may have been stored.
    pub(crate) async fn put_alerts(&self, alerts: Arc<[IncomingAlert]>) -> Result<AlertsOutcome, Error> {
        let (mut total, mut are_all_durable) = (AlertsOutcome::default(), true);
        while total.processed < alerts.len() {
            let (alerts, start) = (Arc::clone(&alerts), total.processed);
            let (outcome, is_durable) =
                self.apply(move |transaction| Ok(put_alerts(transaction, &alerts[start..]))).await?;
            self.metrics.rejected_alerts.inc_by(outcome.rejected as u64);
            are_all_durable &= is_durable;
            total.processed += outcome.processed;
            total.rejected += outcome.rejected;
            total.first_error = total.first_error.or(outcome.first_error);
        }
        if are_all_durable { Ok(total) } else { Err(not_durable_error()) }
    }
}

fn not_durable_error() -> Error {
    Error::Unavailable(
        "the metadata service is unreachable, so the change is not durable; retry later".to_owned(),
    )
}
