//! The entry point: the tenants that have a notification configuration, and their background tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tricord_model::Tenant;
use tricord_runtime::Shutdown;

use crate::config::TenantConfig;
use crate::dispatch::Dispatcher;
use crate::operations::alerts::IncomingAlert;
use crate::tenant::{NotifierDeps, Replicator, TenantHandle, write_history};

/// How long queued alerts and requests in flight may delay a shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// Routes alerts and sends notifications. Clones share the same state.
#[derive(Clone)]
pub struct Notifier(Arc<NotifierShared>);

struct NotifierShared {
    deps: Arc<NotifierDeps>,
    tenants: RwLock<BTreeMap<Tenant, Arc<TenantHandle>>>,
    unstarted: Mutex<Vec<(Arc<TenantHandle>, Replicator)>>,
    tenant_count: watch::Sender<usize>,
}

impl Notifier {
    /// Creates a notifier without tenants.
    #[must_use]
    pub fn new(deps: NotifierDeps) -> Self {
        Self(Arc::new(NotifierShared {
            deps: Arc::new(deps),
            tenants: RwLock::default(),
            unstarted: Mutex::default(),
            tenant_count: watch::Sender::default(),
        }))
    }

    /// Sets or replaces the configuration of a tenant.
    pub fn set_config(&self, tenant: &Tenant, config: TenantConfig) {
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
