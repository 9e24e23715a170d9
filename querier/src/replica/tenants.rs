//! Counts the active series of each tenant with data on this node, for heartbeats, and rejects deleted tenants.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tricord_metadata_client::TenantUse;
use tricord_model::Tenant;
use tricord_replication::ReplicaRole;
use tricord_wire::{Error, ErrorKind};

use super::ReplicaManager;

/// Interval between counts. With many tenants, counting takes longer than the rest of a status report.
const COUNT_INTERVAL: Duration = Duration::from_secs(5);

/// The latest counts and the time at which they were taken.
#[derive(Debug, Default)]
pub(crate) struct TenantSeriesCache(Mutex<Option<(Instant, Vec<TenantUse>)>>);

impl TenantSeriesCache {
    /// Returns the tenants with the most series in the shards for which this node is primary.
    pub(crate) fn report(&self, replicas: &ReplicaManager) -> Vec<TenantUse> {
        let mut last = self.0.lock();
        match &*last {
            Some((counted_at, tenants)) if counted_at.elapsed() < COUNT_INTERVAL => tenants.clone(),
            _ => {
                let mut tenants = count_series(replicas);
                if tenants.len() > Tenant::MAX_REPORTED {
                    tenants.sort_by_key(|usage| std::cmp::Reverse(usage.series));
                    tenants.truncate(Tenant::MAX_REPORTED);
                }

                let gauges = &replicas.metrics.tenant_series;
                gauges.clear();
                for usage in tenants.iter().filter(|usage| usage.series > 0) {
                    let label = vec![("tenant".to_owned(), usage.tenant.clone())];
                    gauges.get_or_create(&label).set(i64::try_from(usage.series).unwrap_or(i64::MAX));
                }
                *last = Some((Instant::now(), tenants.clone()));
                tenants
            }
        }
    }
}

impl ReplicaManager {
    /// Returns a page of the tenants in the shards for which this node is primary, in order and starting after a name.
    pub(crate) fn list_tenants(&self, after: &str) -> Vec<String> {
        let names = count_series(self).into_iter().map(|usage| usage.tenant);
        names.filter(|name| name.as_str() > after).take(Tenant::MAX_REPORTED).collect()
    }

    /// Rejects a tenant, or one of its archives, after the grace period of its deletion.
    pub(crate) fn check_not_deleted(&self, tenant: &Tenant) -> Result<(), Error> {
        self.cluster
            .map()
            .check_not_deleted(tenant)
            .map_err(|message| Error::new(ErrorKind::TenantDeleted, message))
    }
}

/// Returns all tenants, sorted by name.
fn count_series(replicas: &ReplicaManager) -> Vec<TenantUse> {
    let now_ms = replicas.now_ms();
    let mut series = foldhash::HashMap::default();
    for handle in replicas.handles() {
        if handle.inspect_machine(|machine| machine.status(now_ms).role) == ReplicaRole::Primary {
            replicas.store.add_series_by_tenant(handle.id, &mut series);
        }
    }

    // The series of an archive are reported as its owner's.
    let mut by_owner: BTreeMap<&str, u64> = BTreeMap::new();
    for (tenant, count) in &series {
        *by_owner.entry(tenant.owner_name()).or_default() += count;
    }

    let tenant =
        |(name, series): (&str, u64)| TenantUse { tenant: name.to_owned(), series, ..TenantUse::default() };
    by_owner.into_iter().map(tenant).collect()
}
