//! Counts the active series of each tenant on this node, for heartbeats.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tricord_metadata_client::TenantUse;
use tricord_replication::RoleName;

use super::Replicas;

/// Interval between counts. With many tenants, counting takes longer than the rest of a status report.
const COUNT_EVERY: Duration = Duration::from_secs(5);
/// Maximum number of tenants in a heartbeat.
const MAX_TENANTS: usize = 1_000;

/// The latest counts and the time at which they were taken.
#[derive(Debug, Default)]
pub(crate) struct TenantSeries(Mutex<Option<(Instant, Vec<TenantUse>)>>);

impl TenantSeries {
    /// Returns the tenants with the most series in the shards for which this node is primary.
    pub(crate) fn report(&self, replicas: &Replicas) -> Vec<TenantUse> {
        let mut last = self.0.lock();
        match &*last {
            Some((at, tenants)) if at.elapsed() < COUNT_EVERY => tenants.clone(),
            _ => {
                let tenants = count(replicas);
                let shown = &replicas.metrics.tenant_series;
                shown.clear();
                for of in &tenants {
                    let label = vec![("tenant".to_owned(), of.tenant.clone())];
                    shown.get_or_create(&label).set(i64::try_from(of.series).unwrap_or(i64::MAX));
                }
                *last = Some((Instant::now(), tenants.clone()));
                tenants
            }
        }
    }
}

fn count(replicas: &Replicas) -> Vec<TenantUse> {
    let (now_ms, mut series) = (replicas.now_ms(), BTreeMap::new());
    for handle in replicas.all() {
        if handle.peek(|machine| machine.status(now_ms).role) == RoleName::Primary {
            replicas.store.add_series_by_tenant(handle.id, &mut series);
        }
    }
    let tenant = |(tenant, series): (tricord_model::Tenant, u64)| TenantUse {
        tenant: tenant.as_str().to_owned(),
        series,
        ..TenantUse::default()
    };
    let mut tenants: Vec<TenantUse> = series.into_iter().map(tenant).collect();
    if tenants.len() > MAX_TENANTS {
        tenants.sort_by_key(|of| std::cmp::Reverse(of.series));
        tenants.truncate(MAX_TENANTS);
    }
    tenants
}
