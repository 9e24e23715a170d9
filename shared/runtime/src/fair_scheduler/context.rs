//! Propagates the current tenant and its scheduler through async tasks.

use std::sync::Arc;
use std::time::Instant;

use futures::future::Either;
use tokio::sync::Semaphore;
use tricord_model::Tenant;

use super::FairScheduler;
use super::thread_task::thread_tenant;

tokio::task_local! {
    static CURRENT_TENANT: TenantContext;
}

/// The tenant that work is charged to, and the scheduler that records it.
#[derive(Clone, Debug)]
pub struct TenantContext {
    pub(super) name: Arc<str>,
    pub(super) scheduler: FairScheduler,
}

impl FairScheduler {
    /// Returns the context for a tenant's work. Returns `None` for the self-monitoring tenant, whose
    /// activity must not get the only real tenant throttled. Work on an archive is charged to its owner.
    #[must_use]
    pub fn context(&self, tenant: &str) -> Option<TenantContext> {
        let tenant = Tenant::owner_in(tenant);
        (tenant != Tenant::SELF_MONITORING)
            .then(|| TenantContext { name: tenant.into(), scheduler: self.clone() })
    }
}

impl TenantContext {
    /// Returns the tenant's low-priority thread permits if it is throttled now.
    pub(crate) fn throttled_permits(&self) -> Option<Arc<Semaphore>> {
        let accounting = self.scheduler.0.accounting.lock();
        accounting.throttled_usage(&self.name, Instant::now()).map(|usage| Arc::clone(&usage.permits))
    }
}

/// Charges the blocking work that a future starts to `tenant`.
pub fn with_tenant<F: Future>(tenant: Option<TenantContext>, work: F) -> impl Future<Output = F::Output> {
    // An async function would store the future twice and copy it.
    match tenant {
        Some(tenant) => Either::Left(CURRENT_TENANT.scope(tenant, work)),
        None => Either::Right(work),
    }
}

/// Returns the tenant of the current async task, or else of the current pool thread.
pub(crate) fn current_tenant() -> Option<TenantContext> {
    CURRENT_TENANT.try_with(TenantContext::clone).ok().or_else(thread_tenant)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pool::blocking;

    #[tokio::test]
    async fn blocking_work_inherits_the_tenant_of_its_future() {
        let tenant = FairScheduler::new().context("shop");
        let found = with_tenant(tenant, blocking(current_tenant)).await.map(|tenant| tenant.name);
        assert_eq!(found.as_deref(), Some("shop"));
    }
}
