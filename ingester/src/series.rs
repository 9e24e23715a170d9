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
const COUNTS: Duration = Duration::from_secs(600);

/// The quota for new series on each shard.
pub(crate) type Rooms = HashMap<ShardId, SeriesRoom>;

/// The latest series counts that shards reported for tenants with a series limit.
#[derive(Debug, Default)]
pub(crate) struct SeriesUse(Mutex<HashMap<Tenant, Told>>);

/// Each shard's series count and the time of its report.
type Told = HashMap<ShardId, (u64, Instant)>;

impl SeriesUse {
    /// Returns each shard's quota for a request, or an empty map if `max_series` is 0 (unlimited).
    ///
    /// If the tenant's remaining quota covers the whole request, every shard gets all of it. Otherwise it is
    /// divided in proportion to `series_per_shard`.
    pub(crate) fn rooms(&self, tenant: &Tenant, allowed: u64, sent: &[(ShardId, u64)]) -> Rooms {
        if allowed == 0 {
            return Rooms::default();
        }
        let left = self.left(tenant, allowed);
        let all: u64 = sent.iter().map(|(_, series)| series).sum();
        let part = |series: u64| match all <= left {
            true => left,
            false => (u128::from(left) * u128::from(series)).div_ceil(all.into()) as u64,
        };
        sent.iter().map(|(shard, series)| (*shard, SeriesRoom { allowed, left: part(*series) })).collect()
    }

    fn left(&self, tenant: &Tenant, allowed: u64) -> u64 {
        let mut tenants = self.0.lock();
        let shards = tenants.entry(tenant.clone()).or_default();
        shards.retain(|_, (_, at)| at.elapsed() < COUNTS);
        let used: u64 = shards.values().map(|(series, _)| series).sum();
        allowed.saturating_sub(used)
    }

    /// Records a shard's series count. The report is ignored if no quota has been computed for the tenant.
    pub(crate) fn learn(&self, tenant: &Tenant, shard: ShardId, series: u64) {
        if let Some(shards) = self.0.lock().get_mut(tenant) {
            shards.insert(shard, (series, Instant::now()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_left_goes_by_all_shards() {
        let (series, shop) = (SeriesUse::default(), Tenant::new("shop").unwrap());
        let left = |allowed| series.left(&shop, allowed);
        assert_eq!(left(10), 10);
        series.learn(&shop, ShardId(1), 4);
        series.learn(&shop, ShardId(2), 5);
        series.learn(&shop, ShardId(1), 3);
        assert_eq!((left(10), left(7)), (2, 0));
        series.learn(&Tenant::default(), ShardId(1), 3);
        assert_eq!(series.left(&Tenant::default(), 5), 5, "nobody has asked before");
    }

    #[test]
    fn shards_share_what_is_left() {
        let (series, shop) = (SeriesUse::default(), Tenant::new("shop").unwrap());
        let rooms = |allowed, sent: [u64; 2]| {
            let rooms = series.rooms(&shop, allowed, &[(ShardId(1), sent[0]), (ShardId(2), sent[1])]);
            [1, 2].map(|shard| rooms.get(&ShardId(shard)).map(|room| room.left))
        };
        assert_eq!(rooms(0, [5, 5]), [None, None]);
        assert_eq!(rooms(100, [60, 40]), [Some(100), Some(100)]);
        assert_eq!(rooms(100, [300, 100]), [Some(75), Some(25)]);
        assert_eq!(rooms(1, [0, 2]), [Some(0), Some(1)]);
    }
}
