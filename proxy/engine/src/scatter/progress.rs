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
const MAX_BACKOFF: Duration = Duration::from_millis(400);
/// A shard that is being reconfigured is retried this many times longer than a shard without a replica. Its replicas must sync
/// the new epoch, and a new primary may have to wait for the previous primary's lease to expire. The wait is limited to half of
/// the query's remaining time, which leaves time to return a partial result.
const RECONFIGURATION_WAIT_FACTOR: u32 = 5;

/// The retry state of one fragment.
pub(super) struct Progress {
    pub(super) waiting: Vec<ShardId>,
    pub(super) tried: HashSet<(ShardId, NodeId)>,
    /// Whether each shard gets its own request. Set after a batch has failed because of one of its shards.
    pub(super) alone: bool,
    /// Shards for which a replica reported corrupt data.
    pub(super) damaged: HashSet<ShardId>,
    /// Replicas that are reachable but responded with `NotServing`.
    pub(super) held_back: HashSet<(ShardId, NodeId)>,
    /// Replicas whose latest error was `StaleEpoch` or `NotServing`.
    changing: HashSet<(ShardId, NodeId)>,
    /// Shards that can only be served by a stale read.
    pub(super) forlorn: Vec<ShardId>,
    /// The most recent error from a data node.
    pub(super) last_error: Option<WireError>,
    began: Instant,
    /// When a reconfiguration was first observed. This can be long after `began` if the fragment is slow.
    changing_since: Option<Instant>,
    backoff: Backoff,
}

impl Progress {
    pub(super) fn new(waiting: Vec<ShardId>, began: Instant) -> Self {
        Self {
            waiting,
            tried: HashSet::new(),
            alone: false,
            damaged: HashSet::new(),
            held_back: HashSet::new(),
            changing: HashSet::new(),
            forlorn: Vec::new(),
            last_error: None,
            began,
            changing_since: None,
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
        }
    }

    /// Takes the shards to request next. Shards that can only be served by a stale read are moved to `forlorn`.
    pub(super) fn take_waiting(&mut self, map: &ShardMap) -> Vec<ShardId> {
        if self.held_back.is_empty() {
            return std::mem::take(&mut self.waiting);
        }
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        let (forlorn, waiting): (Vec<_>, Vec<_>) =
            waiting.partition(|shard| stale_reads::is_forlorn(map, *shard, &self.held_back));
        self.forlorn.extend(forlorn);
        waiting
    }

    /// Queues `shards` for a retry on a replica other than `node`.
    pub(super) fn retry(&mut self, node: NodeId, shards: Vec<ShardId>, error: WireError) {
        for replica in shards.iter().map(|shard| (*shard, node)) {
            self.tried.insert(replica);
            match error.kind {
                WireKind::StaleEpoch | WireKind::NotServing => self.changing.insert(replica),
                _ => self.changing.remove(&replica),
            };
        }
        self.waiting.extend(shards);
        self.last_error = Some(error);
    }

    /// Ends a round in which all replicas were tried. Returns the delay before the next round, or `None` to stop retrying.
    pub(super) fn next_round(
        &mut self,
        map: &ShardMap,
        retry_for: Duration,
        deadline: Instant,
        now: Instant,
    ) -> Option<Duration> {
        let awaits_change = self.waiting.iter().any(|shard| self.is_changing(map, *shard)) && {
            let since = *self.changing_since.get_or_insert(now);
            now - since < retry_for.saturating_mul(RECONFIGURATION_WAIT_FACTOR).min((deadline - since) / 2)
        };
        if now - self.began >= retry_for && !awaits_change || self.is_hopeless() {
            return None;
        }
        self.tried.clear();
        Some(self.backoff.next_delay())
    }

    /// Returns whether all in-sync replicas of `shard` are reachable but between two configurations.
    fn is_changing(&self, map: &ShardMap, shard: ShardId) -> bool {
        let in_sync = map.shard(shard).map_or(&[][..], |config| &config.in_sync);
        !in_sync.is_empty() && in_sync.iter().all(|node| self.changing.contains(&(shard, *node)))
    }

    /// Returns whether no shard is waiting, or the remaining failures are permanent.
    fn is_hopeless(&self) -> bool {
        let is_broken = self.last_error.as_ref().is_some_and(|error| error.kind == WireKind::Internal);
        is_broken || self.waiting.iter().all(|shard| self.damaged.contains(shard))
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use tricord_model::Epoch;
    use tricord_routing::ShardConfig;

    use super::*;

    /// The second at which a shard is given up whose two replicas refuse so each second of some, with 2 to retry for. The query
    /// began at 0, and ends with them.
    fn given_up_at(seconds: Range<u64>, refusals: impl Fn(u64) -> [WireKind; 2]) -> Option<u64> {
        let (shard, nodes) = (ShardId(0), [NodeId(1), NodeId(2)]);
        let config =
            ShardConfig { shard, epoch: Epoch(1), primary: None, in_sync: nodes.to_vec(), joining: vec![] };
        let map = ShardMap { shards: vec![config], ..ShardMap::default() };
        let began = Instant::now();
        let at = |second: u64| began + Duration::from_secs(second);
        let mut progress = Progress::new(vec![shard], began);
        seconds.clone().find(|second| {
            for (node, kind) in nodes.into_iter().zip(refusals(*second)) {
                let shards = progress.take_waiting(&map);
                progress.retry(node, shards, WireError::new(kind, "refused"));
            }
            progress.next_round(&map, Duration::from_secs(2), at(seconds.end), at(*second)).is_none()
        })
    }

    #[test]
    fn a_shard_is_waited_for_longer_while_all_its_replicas_answer() {
        use WireKind::{Internal, NotServing, StaleEpoch, Unavailable};

        assert_eq!(given_up_at(0..120, |_| [Unavailable, Unavailable]), Some(2));
        assert_eq!(given_up_at(0..120, |_| [Unavailable, NotServing]), Some(2));
        assert_eq!(given_up_at(30..120, |_| [Unavailable, NotServing]), Some(30));
        assert_eq!(given_up_at(0..120, |_| [StaleEpoch, NotServing]), Some(10));
        assert_eq!(given_up_at(30..120, |_| [StaleEpoch, NotServing]), Some(40));
        assert_eq!(given_up_at(0..8, |_| [NotServing, NotServing]), Some(4));
        assert_eq!(
            given_up_at(0..120, |at| [if at < 4 { StaleEpoch } else { Unavailable }, StaleEpoch]),
            Some(4)
        );
        assert_eq!(given_up_at(0..120, |_| [StaleEpoch, Internal]), Some(0));
    }
}
