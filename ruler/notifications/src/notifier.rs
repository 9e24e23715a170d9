//! The entry point: the tenants that have a notification configuration, and their background tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tricord_model::Tenant;
use tricord_runtime::{Shutdown, now_ms};

use crate::config::TenantConfig;
use crate::dispatch::Dispatcher;
use crate::error::Error;
use crate::health::{first_error, receiver_statuses};
use crate::operations::Transaction;
use crate::operations::alerts::{IncomingAlert, extend_alerts};
use crate::operations::override_renames::check_overrides;
use crate::tenant::{NotifierDeps, Replicator, TenantHandle, write_history};

/// How long queued alerts and requests in flight may delay a shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);
/// It has no names, because the cluster status is not specific to a tenant.
const FAILING_WARNING: &str = "notifications to a receiver are failing; see On-call > Receivers in the web UI, or \
    /api/v1/on-call/status, for each tenant";

/// Routes alerts and sends notifications. Clones share the same state.
#[derive(Clone)]
pub struct Notifier(Arc<NotifierShared>);

struct NotifierShared {
    deps: Arc<NotifierDeps>,
    tenants: RwLock<BTreeMap<Tenant, Arc<TenantHandle>>>,
    /// The lock is held until a change is applied, so that an older combination cannot replace a newer one.
    config_parts: Mutex<BTreeMap<Tenant, ConfigParts>>,
    unstarted: Mutex<Vec<(Arc<TenantHandle>, Replicator)>>,
    tenant_count: watch::Sender<usize>,
}

/// The parts of a tenant's configuration, which change independently.
#[derive(Default)]
struct ConfigParts {
    files: Option<TenantConfig>,
    stored: Option<TenantConfig>,
}

impl Notifier {
    /// Creates a notifier without tenants.
    #[must_use]
    pub fn new(deps: NotifierDeps) -> Self {
        Self(Arc::new(NotifierShared {
            deps: Arc::new(deps),
            tenants: RwLock::default(),
            config_parts: Mutex::default(),
            unstarted: Mutex::default(),
            tenant_count: watch::Sender::default(),
        }))
    }

    /// Sets or replaces the configuration from a tenant's files.
    pub fn set_config(&self, tenant: &Tenant, config: TenantConfig) {
        self.update_config(tenant, |parts| parts.files = Some(config));
    }

    /// Checks that `files` can replace the configuration from a tenant's files.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Conflict`] with the current or future overrides that would no longer apply.
    pub async fn check_reload(&self, tenant: &Tenant, files: TenantConfig) -> Result<(), Error> {
        let handle = self.tenant(tenant).filter(|handle| !handle.config().on_call.schedules.is_empty());
        let Some(handle) = handle else { return Ok(()) };

        // Files must also reload without a quorum, so the local copy has to suffice then.
        let snapshot = handle.read().await;
        let state =
            snapshot.map_or_else(|_| handle.subscribe().borrow().0.clone(), |snapshot| snapshot.state);

        let stored = self.0.config_parts.lock().get(tenant).and_then(|parts| parts.stored.clone());
        let next = match stored {
            Some(stored) => files.with_stored(&stored),
            None => files,
        };
        check_overrides(state, &handle.config(), &next, now_ms())
    }

    /// Sets or replaces the configuration of a tenant's stored receivers.
    pub fn set_stored_config(&self, tenant: &Tenant, config: TenantConfig) {
        self.update_config(tenant, |parts| parts.stored = Some(config));
    }

    fn update_config(&self, tenant: &Tenant, change: impl FnOnce(&mut ConfigParts)) {
        let mut all_parts = self.0.config_parts.lock();
        let parts = all_parts.entry(tenant.clone()).or_default();
        change(parts);
        let config = match (&parts.files, &parts.stored) {
            (Some(files), Some(stored)) => files.with_stored(stored),
            (Some(only), None) | (None, Some(only)) => only.clone(),
            (None, None) => return,
        };

        let mut tenants = self.0.tenants.write();
        if let Some(handle) = tenants.get(tenant) {
            return handle.set_config(config);
        }
        let (handle, replicator) = TenantHandle::new(tenant.clone(), config, Arc::clone(&self.0.deps));
        tenants.insert(tenant.clone(), Arc::clone(&handle));
        self.0.unstarted.lock().push((handle, replicator));
        self.0.tenant_count.send_replace(tenants.len());
    }

    /// Waits until any tenant has a configuration.
    pub async fn wait_for_tenant(&self) {
        // The sender lives as long as the notifier.
        let _ = self.0.tenant_count.subscribe().wait_for(|count| *count > 0).await;
    }

    /// Returns whether a tenant's routes need all incidents.
    #[must_use]
    pub fn routes_incidents(&self, tenant: &Tenant) -> bool {
        self.tenant(tenant).is_some_and(|handle| handle.config().routes_incidents)
    }

    /// Returns whether any tenant has a configuration.
    #[must_use]
    pub fn has_tenants(&self) -> bool {
        !self.0.tenants.read().is_empty()
    }

    /// Returns the tenants that have a configuration.
    #[must_use]
    pub fn tenants(&self) -> Vec<Tenant> {
        self.0.tenants.read().keys().cloned().collect()
    }

    /// Returns whether `tenant` has a configuration.
    #[must_use]
    pub fn has_tenant(&self, tenant: &Tenant) -> bool {
        self.0.tenants.read().contains_key(tenant)
    }

    /// Returns whether `tenant` has a receiver for the alerts of rules. A tenant keeps its configuration after its last
    /// stored receiver is deleted.
    #[must_use]
    pub fn routes_alerts(&self, tenant: &Tenant) -> bool {
        self.tenant(tenant).is_some_and(|handle| handle.config().routes_alerts)
    }

    /// Returns a warning for the cluster status if this process sends to a receiver that is failing.
    #[must_use]
    pub fn warning(&self) -> Option<&'static str> {
        let handles: Vec<Arc<TenantHandle>> = self.0.tenants.read().values().cloned().collect();
        let is_failing = handles.iter().filter(|handle| handle.may_send()).any(|handle| {
            let state = handle.subscribe().borrow().0.clone();
            receiver_statuses(&state, &handle.config(), now_ms())
                .iter()
                .any(|status| first_error(status).is_some())
        });
        is_failing.then_some(FAILING_WARNING)
    }

    pub(crate) fn tenant(&self, tenant: &Tenant) -> Option<Arc<TenantHandle>> {
        self.0.tenants.read().get(tenant).cloned()
    }

    /// Queues the alerts of a rule group without blocking. They are retried until they are committed. Does
    /// nothing if the tenant has no configuration.
    pub fn enqueue_alerts(&self, tenant: &Tenant, alerts: Vec<IncomingAlert>) {
        if let Some(handle) = self.tenant(tenant) {
            handle.metrics.rejected_alerts.inc_by(handle.alert_queue.push(alerts));
        }
    }

    /// Keeps the firing alerts with one of `names` from expiring, for a sender that cannot resend them. Repeat the call
    /// within half of `lifetime_ms`, which also retries a failure.
    pub async fn extend_alerts(&self, tenant: &Tenant, names: BTreeSet<String>, lifetime_ms: i64) {
        let Some(handle) = self.tenant(tenant).filter(|_| !names.is_empty()) else { return };
        let now_ms = now_ms();
        let extend =
            move |transaction: &mut Transaction| Ok(extend_alerts(transaction, &names, now_ms, lifetime_ms));
        while matches!(handle.apply(extend.clone()).await, Ok((false, _))) {}
    }

    /// Serves all tenants until shutdown, and then finishes the queued alerts and the requests in flight.
    /// Trigger `shutdown` after the last call to [`Self::enqueue_alerts`], and release the leases afterwards.
    pub async fn run(&self, shutdown: Shutdown) {
        let mut replicators = JoinSet::new();
        let mut tasks = JoinSet::new();
        let mut tenant_count = self.0.tenant_count.subscribe();

        loop {
            let unstarted = std::mem::take(&mut *self.0.unstarted.lock());
            for (handle, replicator) in unstarted {
                replicators.spawn(replicator.run());
                tasks.spawn(serve_tenant(handle, shutdown.clone()));
            }

            tokio::select! {
                _ = tenant_count.changed() => {}
                () = shutdown.cancelled() => break,
            }
        }

        let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, async { while tasks.join_next().await.is_some() {} })
            .await;
    }
}

async fn serve_tenant(handle: Arc<TenantHandle>, shutdown: Shutdown) {
    let dispatcher = Dispatcher::new(Arc::clone(&handle));
    tokio::select! {
        _ = futures::future::join(dispatcher.run(&shutdown), handle.alert_queue.run(&handle, &shutdown)) => {}
        () = write_history(&handle) => {}
    }
}

#[cfg(test)]
mod tests;
