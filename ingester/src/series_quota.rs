//! Tracks the active series of tenants that have a series limit.
//!
//! Each shard reports its series count in every write response. With each write, the ingester sends the shard
//! a quota for new series. Existing series are always accepted.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tricord_model::{ShardId, Tenant};
use tricord_wire::proto::datanode::SeriesRoom;

/// A shard's report expires after this time, because the shard stops reporting when the tenant stops writing
/// to it.
const REPORT_TTL: Duration = Duration::from_secs(600);

/// The quota for new series on each shard.
pub(crate) type SeriesQuotas = HashMap<ShardId, SeriesRoom>;

/// The latest series counts that shards reported for tenants with a series limit.
#[derive(Debug, Default)]
pub(crate) struct SeriesUsage(Mutex<HashMap<Tenant, ShardSeriesCounts>>);

/// Each shard's series count and the time of its report.
type ShardSeriesCounts = HashMap<ShardId, (u64, Instant)>;

impl SeriesUsage {
    /// Returns each shard's quota for a request, or an empty map if `max_series` is 0 (unlimited).
    ///
    /// If the tenant's remaining quota covers the whole request, every shard gets the entire remaining quota.
    /// Otherwise the remaining quota is divided among the shards in proportion to `series_per_shard`.
    pub(crate) fn quotas(
        &self,
        tenant: &Tenant,
        max_series: u64,
        series_per_shard: &[(ShardId, u64)],
    ) -> SeriesQuotas {
        if max_series == 0 {
            return SeriesQuotas::default();
        }

        let remaining = self.remaining(tenant, max_series);
        let total: u64 = series_per_shard.iter().map(|(_, series)| series).sum();
        let quota = |series: u64| {
            if total <= remaining {
                remaining
            } else {
                (u128::from(remaining) * u128::from(series)).div_ceil(total.into()) as u64
            }
        };

        series_per_shard
            .iter()
            .map(|(shard, series)| (*shard, SeriesRoom { allowed: max_series, left: quota(*series) }))
            .collect()
    }

    fn remaining(&self, tenant: &Tenant, max_series: u64) -> u64 {
        let mut tenants = self.0.lock();
        let shards = tenants.entry(tenant.clone()).or_default();
        shards.retain(|_, (_, reported_at)| reported_at.elapsed() < REPORT_TTL);
        let used: u64 = shards.values().map(|(series, _)| series).sum();
        max_series.saturating_sub(used)
    }

    /// Records a shard's series count. The report is ignored if no quota has been computed for the tenant.
    pub(crate) fn record_report(&self, tenant: &Tenant, shard: ShardId, series: u64) {
        if let Some(shards) = self.0.lock().get_mut(tenant) {
            shards.insert(shard, (series, Instant::now()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remaining_quota_accounts_for_all_shards() {
        let (usage, shop) = (SeriesUsage::default(), Tenant::new("shop").unwrap());
        let remaining = |max_series| usage.remaining(&shop, max_series);
        assert_eq!(remaining(10), 10);
        usage.record_report(&shop, ShardId(1), 4);
        usage.record_report(&shop, ShardId(2), 5);
        usage.record_report(&shop, ShardId(1), 3);
        assert_eq!((remaining(10), remaining(7)), (2, 0));
        usage.record_report(&Tenant::default(), ShardId(1), 3);
        assert_eq!(usage.remaining(&Tenant::default(), 5), 5, "reports for untracked tenants are ignored");
    }

    #[test]
    fn divides_remaining_quota_among_shards() {
        let (usage, shop) = (SeriesUsage::default(), Tenant::new("shop").unwrap());
        let quotas = |max_series, series_per_shard: [u64; 2]| {
            let quotas = usage.quotas(
                &shop,
                max_series,
                &[(ShardId(1), series_per_shard[0]), (ShardId(2), series_per_shard[1])],
            );
            [1, 2].map(|shard| quotas.get(&ShardId(shard)).map(|quota| quota.left))
        };
        assert_eq!(quotas(0, [5, 5]), [None, None]);
        assert_eq!(quotas(100, [60, 40]), [Some(100), Some(100)]);
        assert_eq!(quotas(100, [300, 100]), [Some(75), Some(25)]);
        assert_eq!(quotas(1, [0, 2]), [Some(0), Some(1)]);
    }
}
