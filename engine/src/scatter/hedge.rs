//! Hedged requests. A slow call is also sent to another replica, and a call is abandoned when its node stops
//! being a live in-sync replica.

use std::collections::{HashSet, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::try_join_all;
use parking_lot::Mutex;
use tricord_model::{Epoch, NodeId, ShardId};
use tricord_routing::ShardMap;
use tricord_wire::{Error as WireError, ErrorKind as WireKind};

use super::call::{NodeFailure, NodeResponse};
use super::{ScatterExecutor, ScatterJob};

/// Number of calls that earn one hedge. If all nodes are slow, unlimited hedging would only add load.
const CALLS_PER_HEDGE: i64 = 10;
/// Maximum number of hedges that the budget accumulates.
const MAX_HEDGE_BURST: i64 = 32;

/// Token bucket that limits hedges to a fraction of all calls.
pub(super) struct HedgeBudget(AtomicI64);

impl Default for HedgeBudget {
    fn default() -> Self {
        Self(AtomicI64::new(MAX_HEDGE_BURST * CALLS_PER_HEDGE))
    }
}

impl HedgeBudget {
    fn credit(&self) {
        if self.0.load(Ordering::Relaxed) < MAX_HEDGE_BURST * CALLS_PER_HEDGE {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn try_spend(&self) -> bool {
        if self.0.fetch_sub(CALLS_PER_HEDGE, Ordering::Relaxed) >= CALLS_PER_HEDGE {
            return true;
        }
        self.0.fetch_add(CALLS_PER_HEDGE, Ordering::Relaxed);
        false
    }
}

/// Number of recent latencies that are kept.
const MAX_LATENCY_SAMPLES: usize = 128;
/// Minimum number of latencies from which the p95 is computed.
const MIN_LATENCY_SAMPLES: usize = 32;
/// Hedging earlier than this does not pay off.
const MIN_HEDGE_DELAY: Duration = Duration::from_millis(20);

/// Tracks the p95 latency of recent calls.
#[derive(Default)]
pub(super) struct LatencyTracker {
    samples: Mutex<VecDeque<Duration>>,
    /// The p95 latency in microseconds, or 0 while there are too few samples.
    p95_us: AtomicU64,
}

impl LatencyTracker {
    /// Records the latency of a successful call.
    pub(super) fn record(&self, latency: Duration) {
        let mut samples = self.samples.lock();
        if samples.len() == MAX_LATENCY_SAMPLES {
            samples.pop_front();
        }
        samples.push_back(latency);
        if samples.len() < MIN_LATENCY_SAMPLES {
            return;
        }
        let mut sorted: Vec<Duration> = samples.iter().copied().collect();
        drop(samples);
        let index = (sorted.len() * 95 / 100).min(sorted.len() - 1);
        let (_, p95, _) = sorted.select_nth_unstable(index);
        self.p95_us.store(u64::try_from(p95.as_micros()).unwrap_or(u64::MAX).max(1), Ordering::Relaxed);
    }

    /// Returns the p95 latency, limited to between [`MIN_HEDGE_DELAY`] and `max_delay`. Returns `max_delay`
    /// while the p95 is unknown.
    fn hedge_delay(&self, max_delay: Duration) -> Duration {
        match self.p95_us.load(Ordering::Relaxed) {
            0 => max_delay,
            us => Duration::from_micros(us).max(MIN_HEDGE_DELAY).min(max_delay),
        }
    }
}

impl ScatterExecutor {
    /// Calls `node` for `shards`, with hedging. Returns the node's response, or responses of other replicas
    /// that cover all of `shards`.
    pub(super) async fn call_with_hedging(
        &self,
        job: &ScatterJob,
        map: Arc<ShardMap>,
        node: NodeId,
        shards: Vec<(ShardId, Epoch)>,
        fragment: Bytes,
    ) -> Result<Vec<NodeResponse>, NodeFailure> {
        self.hedge_budget.credit();
        let cluster_id = map.cluster_id.clone();
        let mut original_call =
            pin!(self.call(job, cluster_id, node, shards.clone(), fragment.clone(), false));
        let mut replica_lost = pin!(self.wait_for_replica_loss(&map, node, &shards, job.deadline));

        let hedge_timer = async {
            match self.config.hedge_after {
                Some(max_delay) => tokio::time::sleep(self.latencies.hedge_delay(max_delay)).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            response = &mut original_call => return response.map(|response| vec![response]),
            () = &mut replica_lost => return Err(replica_lost_failure(node, &shards)),
            () = hedge_timer => {}
        }

        let mut hedged_calls = pin!(self.send_hedged(job, &map, node, &shards, fragment));
        tokio::select! {
            biased;
            response = &mut original_call => return response.map(|response| vec![response]),
            () = &mut replica_lost => return Err(replica_lost_failure(node, &shards)),
            responses = &mut hedged_calls => if let Some(responses) = responses {
                return Ok(responses);
            }
        }

        tokio::select! {
            biased;
            response = original_call => response.map(|response| vec![response]),
            () = replica_lost => Err(replica_lost_failure(node, &shards)),
        }
    }

    /// Calls other replicas for the same shards. Returns `None` if a shard has no other replica, the hedge
    /// budget is exhausted, or a call fails.
    async fn send_hedged(
        &self,
        job: &ScatterJob,
        map: &ShardMap,
        node: NodeId,
        shards: &[(ShardId, Epoch)],
        fragment: Bytes,
    ) -> Option<Vec<NodeResponse>> {
        let tried: HashSet<(ShardId, NodeId)> = shards.iter().map(|(shard, _)| (*shard, node)).collect();
        let ids: Vec<ShardId> = shards.iter().map(|(shard, _)| *shard).collect();
        let assigned = self.assign_replicas(job, map, &ids, &tried, 0);
        if !assigned.unassigned.is_empty() || !self.hedge_budget.try_spend() {
            return None;
        }

        self.metrics.hedges.inc();
        let calls = assigned.by_node.into_iter().map(|(node, shards)| {
            self.call(job, map.cluster_id.clone(), node, shards, fragment.clone(), false)
        });
        try_join_all(calls).await.ok()
    }

    /// Completes when `node`, which was selected from the map `initial`, is no longer a live in-sync replica of one
    /// of `shards`. A stopped or partitioned node may never respond.
    async fn wait_for_replica_loss(
        &self,
        initial: &ShardMap,
        node: NodeId,
        shards: &[(ShardId, Epoch)],
        deadline: Instant,
    ) {
        let is_alive = |map: &ShardMap| map.node(node).is_some_and(|info| info.alive);
        let is_in_sync = |map: &ShardMap| {
            shards.iter().all(|(s, _)| map.shard(*s).is_some_and(|config| config.in_sync.contains(&node)))
        };
        // A node that was already dead was chosen as the last resort, so abandon the call only after a failover.
        let has_failed_over = |map: &ShardMap| {
            let primary = |map: &ShardMap, shard: ShardId| map.shard(shard).and_then(|config| config.primary);
            shards.iter().any(|(shard, _)| primary(map, *shard) != primary(initial, *shard))
                && shards.iter().all(|(shard, _)| primary(map, *shard) != Some(node))
        };
        let was_alive = is_alive(initial);
        let is_lost =
            |map: &ShardMap| !is_in_sync(map) || (!is_alive(map) && (was_alive || has_failed_over(map)));

        let remaining = deadline.saturating_duration_since(Instant::now()) + Duration::from_secs(1);
        if self.cluster.wait_for(remaining, is_lost).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

fn replica_lost_failure(node: NodeId, shards: &[(ShardId, Epoch)]) -> NodeFailure {
    let error = WireError::new(
        WireKind::Unavailable,
        format!("data node {node} stopped being a live in-sync replica during the request"),
    );
    NodeFailure {
        node,
        shards: shards.iter().map(|(shard, _)| *shard).collect(),
        error,
        is_out_of_memory: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hedge_delay_follows_p95_latency() {
        let (tracker, ms) = (LatencyTracker::default(), Duration::from_millis);
        (0..31).for_each(|_| tracker.record(ms(100)));
        assert_eq!(tracker.hedge_delay(ms(2_000)), ms(2_000), "too few samples for a p95");
        (0..1_000).for_each(|n| tracker.record(ms(if n % 25 == 0 { 900 } else { 50 })));
        assert_eq!(tracker.hedge_delay(ms(2_000)), ms(50));
        (0..1_000).for_each(|n| tracker.record(ms(if n % 10 == 0 { 900 } else { 1 })));
        assert_eq!(tracker.hedge_delay(ms(2_000)), ms(900));
        assert_eq!(tracker.hedge_delay(ms(300)), ms(300), "should be capped at the maximum delay");
        (0..1_000).for_each(|_| tracker.record(ms(1)));
        assert_eq!(tracker.hedge_delay(ms(2_000)), MIN_HEDGE_DELAY);
    }

    #[test]
    fn calls_refill_the_hedge_budget() {
        let budget = HedgeBudget::default();
        let spent = (0..100).filter(|_| budget.try_spend()).count();
        assert_eq!(spent, MAX_HEDGE_BURST as usize);
        (0..CALLS_PER_HEDGE).for_each(|_| budget.credit());
        assert!(budget.try_spend());
        assert!(!budget.try_spend());
    }
}
