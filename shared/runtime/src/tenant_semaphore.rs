//! A concurrency limit that one tenant cannot exhaust.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tricord_model::Tenant;

/// The total limit exceeds the limit of one tenant by that limit divided by this value, rounded up.
const RESERVE_DIVISOR: usize = 4;

/// A semaphore with a limit per tenant, and a total limit that is a quarter higher.
///
/// A tenant's backlog waits in the tenant's own queue, so it never precedes the requests of other tenants.
#[derive(Debug)]
pub struct TenantSemaphore {
    tenant_limit: usize,
    total: Arc<Semaphore>,
    /// Permits and waiters keep the semaphore of their tenant alive.
    by_tenant: Mutex<HashMap<String, Weak<Semaphore>>>,
}

/// A permit of a [`TenantSemaphore`]. Dropping it releases it.
#[derive(Debug)]
pub struct TenantPermit {
    _total: OwnedSemaphorePermit,
    _tenant: OwnedSemaphorePermit,
}

impl TenantSemaphore {
    /// Creates a semaphore of which each tenant can hold `tenant_limit` permits.
    #[must_use]
    pub fn new(tenant_limit: usize) -> Self {
        let total = Semaphore::new(tenant_limit + tenant_limit.div_ceil(RESERVE_DIVISOR));
        Self { tenant_limit, total: Arc::new(total), by_tenant: Mutex::default() }
    }

    /// Waits for a permit. The result is always `Some`, because the semaphores are never closed.
    pub async fn acquire(&self, tenant: &Tenant) -> Option<TenantPermit> {
        let own = self.semaphore_for(tenant).acquire_owned().await.ok()?;
        let total = Arc::clone(&self.total).acquire_owned().await.ok()?;
        Some(TenantPermit { _total: total, _tenant: own })
    }

    /// Returns a permit, or `None` if either limit is reached.
    #[must_use]
    pub fn try_acquire(&self, tenant: &Tenant) -> Option<TenantPermit> {
        let own = self.semaphore_for(tenant).try_acquire_owned().ok()?;
        let total = Arc::clone(&self.total).try_acquire_owned().ok()?;
        Some(TenantPermit { _total: total, _tenant: own })
    }

    fn semaphore_for(&self, tenant: &Tenant) -> Arc<Semaphore> {
        let mut by_tenant = self.by_tenant.lock();
        if let Some(semaphore) = by_tenant.get(tenant.owner_name()).and_then(Weak::upgrade) {
            return semaphore;
        }

        by_tenant.retain(|_, semaphore| semaphore.strong_count() > 0);
        let semaphore = Arc::new(Semaphore::new(self.tenant_limit));
        by_tenant.insert(tenant.owner_name().to_owned(), Arc::downgrade(&semaphore));
        semaphore
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn backlog_of_one_tenant_leaves_permits_for_others() {
        let [busy, quiet, third] = ["busy", "quiet", "third"].map(|name| Tenant::new(name).unwrap());
        let semaphore = TenantSemaphore::new(1);

        let running = semaphore.try_acquire(&busy).unwrap();
        let mut waiting = Box::pin(semaphore.acquire(&busy));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(semaphore.try_acquire(&busy.archive("snapshot").unwrap()).is_none());

        let _permit = semaphore.try_acquire(&quiet).unwrap();
        assert!(semaphore.try_acquire(&third).is_none(), "the total is limited too");

        drop(running);
        assert!(waiting.now_or_never().flatten().is_some());
    }
}
