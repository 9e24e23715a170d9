//! Tracks the shards of a fragment that have no response yet, and decides how long to retry them.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use tricord_model::{NodeId, ShardId};
use tricord_routing::ShardMap;
use tricord_runtime::Backoff;
use tricord_wire::{Error as WireError, ErrorKind as WireKind};

use super::stale_reads;

/// First delay between retry rounds. It doubles after each round, up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(25);
const MAX_BACKOFF: Duration = Duration::from_millis(200);
/// A shard that is being reconfigured is retried this many times longer than a shard without a replica. The
/// metadata service may have to elect a leader and detect a dead node, the replicas must sync the new epoch,
/// and a new primary may have to wait for the previous primary's lease to expire. The wait is limited to half
/// of the query's remaining time, which leaves time to return a partial result.
const RECONFIGURATION_WAIT_FACTOR: u32 = 5;

/// The retry state of one fragment.
pub(super) struct RetryState {
    /// Shards that have no response and no call in flight.
    pub(super) waiting: Vec<ShardId>,
    /// Replicas that have failed in the current round.
    pub(super) tried: HashSet<(ShardId, NodeId)>,
    /// Whether each shard gets its own request. Set after a request for several shards has failed because of
    /// one of them.
    pub(super) isolate_shards: bool,
    /// Shards for which a replica reported corrupt data.
    pub(super) corrupt: HashSet<ShardId>,
    /// Replicas that are reachable but responded with `NotServing`.
    pub(super) not_serving: HashSet<(ShardId, NodeId)>,
    /// Replicas whose latest error was `StaleEpoch` or `NotServing`.
    reconfiguring: HashSet<(ShardId, NodeId)>,
    /// Shards that can only be served by a stale read.
    pub(super) stale_only: Vec<ShardId>,
    /// The most recent error from a data node.
    pub(super) last_error: Option<WireError>,
    started: Instant,
    /// When a reconfiguration was first observed. This can be long after `started` if the fragment is slow.
    reconfiguring_since: Option<Instant>,
    pub(super) backoff: Backoff,
}

impl RetryState {
    pub(super) fn new(waiting: Vec<ShardId>, started: Instant) -> Self {
        Self {
            waiting,
            tried: HashSet::new(),
            isolate_shards: false,
            corrupt: HashSet::new(),
            not_serving: HashSet::new(),
            reconfiguring: HashSet::new(),
            stale_only: Vec::new(),
            last_error: None,
            started,
            reconfiguring_since: None,
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
        }
    }

    /// Takes the shards to request next. Shards that can only be served by a stale read are kept in
    /// `stale_only` for as long as `map` has too few live replicas.
    pub(super) fn take_waiting(&mut self, map: &ShardMap) -> Vec<ShardId> {
        if self.not_serving.is_empty() {
            return std::mem::take(&mut self.waiting);
        }
        let waiting = self.waiting.drain(..).chain(self.stale_only.drain(..));
        let (stale_only, waiting): (Vec<_>, Vec<_>) =
            waiting.partition(|shard| stale_reads::needs_stale_read(map, *shard, &self.not_serving));
        self.stale_only = stale_only;
        waiting
    }

    /// Queues `shards` for a retry on a replica other than `node`.
    pub(super) fn retry(&mut self, node: NodeId, shards: Vec<ShardId>, error: WireError) {
        for replica in shards.iter().map(|shard| (*shard, node)) {
            self.tried.insert(replica);
            match error.kind {
                WireKind::StaleEpoch | WireKind::NotServing => self.reconfiguring.insert(replica),
                _ => self.reconfiguring.remove(&replica),
            };
        }
        self.waiting.extend(shards);
        self.last_error = Some(error);
    }

    /// Ends a round in which all replicas were tried. Returns the delay before the next round, or `None` to
    /// stop retrying.
    pub(super) fn next_round(
        &mut self,
        map: &ShardMap,
        retry_timeout: Duration,
        deadline: Instant,
        now: Instant,
    ) -> Option<Duration> {
        let awaits_reconfiguration = self.waiting.iter().any(|shard| self.is_reconfiguring(map, *shard)) && {
            let since = *self.reconfiguring_since.get_or_insert(now);
            now - since
                < retry_timeout.saturating_mul(RECONFIGURATION_WAIT_FACTOR).min((deadline - since) / 2)
        };
        if now - self.started >= retry_timeout && !awaits_reconfiguration || self.is_retry_futile() {
            return None;
        }
        self.tried.clear();
        Some(self.backoff.next_delay())
    }

    /// Returns whether enough replicas of `shard` for a failover are reachable, but have no lease or another
    /// epoch. One dead replica stops the leases of all others, and stays in the shard map until the failover.
    fn is_reconfiguring(&self, map: &ShardMap, shard: ShardId) -> bool {
        let Some(config) = map.shard(shard) else { return false };
        let survivors = config.in_sync.iter().filter(|node| self.reconfiguring.contains(&(shard, **node)));
        stale_reads::can_fail_over(map, config, survivors.count())
    }

    /// Returns whether no shard is waiting, or the remaining failures are permanent.
    fn is_retry_futile(&self) -> bool {
        let has_internal_error =
            self.last_error.as_ref().is_some_and(|error| error.kind == WireKind::Internal);
        has_internal_error || self.waiting.iter().all(|shard| self.corrupt.contains(shard))
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use tricord_model::Epoch;
    use tricord_routing::ShardConfig;

    use super::*;

    /// Runs one retry round per second of `seconds`, in which a shard's replicas fail with `errors`.
    /// Returns the second at which retrying stops. The query starts at second 0, its deadline is the end of
    /// `seconds`, the retry timeout is 2 seconds, and a write needs two replicas.
    fn seconds_until_abandoned<const N: usize>(
        seconds: Range<u64>,
        errors: impl Fn(u64) -> [WireKind; N],
    ) -> Option<u64> {
        let shard = ShardId(0);
        let nodes: [NodeId; N] = std::array::from_fn(|index| NodeId(index as u64 + 1));
        let config =
            ShardConfig { shard, epoch: Epoch(1), primary: None, in_sync: nodes.to_vec(), joining: vec![] };
        let map = ShardMap { shards: vec![config], min_insync: 2, ..ShardMap::default() };
        let started = Instant::now();
        let instant_at = |second: u64| started + Duration::from_secs(second);
        let mut state = RetryState::new(vec![shard], started);
        seconds.clone().find(|second| {
            for (node, kind) in nodes.into_iter().zip(errors(*second)) {
                let shards = state.take_waiting(&map);
                state.retry(node, shards, WireError::new(kind, "refused"));
            }
            state
                .next_round(&map, Duration::from_secs(2), instant_at(seconds.end), instant_at(*second))
                .is_none()
        })
    }

    #[test]
    fn retries_longer_while_shard_is_reconfiguring() {
        use WireKind::{Internal, NotServing, StaleEpoch, Unavailable};

        assert_eq!(seconds_until_abandoned(0..120, |_| [Unavailable, Unavailable]), Some(2));
        assert_eq!(seconds_until_abandoned(0..120, |_| [Unavailable, Unavailable, NotServing]), Some(2));
        assert_eq!(seconds_until_abandoned(30..120, |_| [Unavailable, Unavailable, NotServing]), Some(30));
        assert_eq!(seconds_until_abandoned(0..120, |_| [StaleEpoch, NotServing]), Some(10));
        assert_eq!(seconds_until_abandoned(30..120, |_| [StaleEpoch, NotServing]), Some(40));
        assert_eq!(seconds_until_abandoned(0..8, |_| [NotServing, NotServing]), Some(4));
        assert_eq!(
            seconds_until_abandoned(0..120, |second| [
                if second < 4 { StaleEpoch } else { Unavailable },
                StaleEpoch,
                Unavailable
            ]),
            Some(4)
        );
        assert_eq!(seconds_until_abandoned(0..120, |_| [StaleEpoch, Internal]), Some(0));
    }

    #[test]
    fn waits_for_the_failover_of_one_dead_replica() {
        use WireKind::{NotServing, StaleEpoch, Unavailable};

        assert_eq!(seconds_until_abandoned(0..120, |_| [Unavailable, NotServing, NotServing]), Some(10));
        assert_eq!(seconds_until_abandoned(0..120, |_| [Unavailable, NotServing, StaleEpoch]), Some(10));
        assert_eq!(seconds_until_abandoned(0..120, |_| [Unavailable, NotServing]), Some(10));
    }
}
