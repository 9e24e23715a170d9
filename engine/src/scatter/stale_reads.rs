//! Reads from shards that have too few live replicas to hold a lease. A replica without a lease cannot know
//! whether other replicas have accepted newer writes, so the result reports the shard as possibly stale.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use futures::future::join_all;
use tricord_model::{Epoch, NodeId, ShardId};
use tricord_routing::{ShardConfig, ShardMap};
use tricord_wire::ErrorKind;

use super::call::NodeResponse;
use super::missing::{MissingReason, MissingShard};
use super::retry::RetryState;
use super::{ScatterExecutor, ScatterJob, ScatterResult, split_into_requests};
use crate::error::Error;

/// Returns whether `survivors` of a shard's in-sync replicas can serve it after a failover: they are enough
/// for a write, or the in-sync set cannot shrink, so that no write can be acknowledged without them.
pub(super) fn can_fail_over(map: &ShardMap, config: &ShardConfig, survivors: usize) -> bool {
    let needed = map.min_insync as usize;
    survivors > 0 && (survivors >= needed || config.in_sync.len() <= needed)
}

/// Returns whether waiting for a normal read is futile, according to the shard map: too few replicas are
/// alive for a failover, and each of them has responded with `NotServing`.
pub(super) fn needs_stale_read(
    map: &ShardMap,
    shard: ShardId,
    not_serving: &HashSet<(ShardId, NodeId)>,
) -> bool {
    let Some(config) = map.shard(shard) else { return false };
    let is_alive = |node: &&NodeId| map.node(**node).is_some_and(|info| info.alive);
    let live: Vec<&NodeId> = config.in_sync.iter().filter(is_alive).collect();
    let is_not_serving = |node: &&NodeId| not_serving.contains(&(shard, **node));
    !live.is_empty() && !can_fail_over(map, config, live.len()) && live.iter().all(is_not_serving)
}

impl ScatterExecutor {
    /// Sends stale reads to the replicas that responded with `NotServing`. Shards that get a response are
    /// removed from `state` and reported as possibly stale.
    ///
    /// # Errors
    /// Fails if this proxy cannot reserve memory for a response.
    pub(super) async fn run_stale_reads(
        &self,
        job: &ScatterJob,
        fragment: &Bytes,
        state: &mut RetryState,
        result: &mut ScatterResult,
    ) -> Result<(), Error> {
        state.waiting.append(&mut state.stale_only);
        let mut isolate_shards = false;
        loop {
            let map = self.cluster.map();
            let requests = choose_replicas(&map, &state.waiting, &state.not_serving);
            if requests.is_empty() {
                return Ok(());
            }

            let requests = requests.into_iter().flat_map(|(node, shards)| {
                split_into_requests(shards, isolate_shards).into_iter().map(move |shards| (node, shards))
            });
            let calls = requests.map(|(node, shards)| {
                self.call(job, map.cluster_id.clone(), node, shards, fragment.clone(), true)
            });

            for response in join_all(calls).await {
                match response {
                    Ok(NodeResponse { partial, report, resources }) => {
                        state.waiting.retain(|shard| !report.shards.contains(shard));
                        let stale = report.shards.iter();
                        let stale = stale.map(|shard| MissingShard {
                            reason: MissingReason::PossiblyStale,
                            shard: *shard,
                            cluster: None,
                        });
                        result.missing.extend(stale);
                        result.partials.push(partial);
                        result.calls.push(report);
                        result.resources.join(resources);
                    }
                    Err(failure) if failure.is_out_of_memory => return Err(failure.error.into()),
                    // Request each shard separately to identify the one that failed.
                    Err(failure) if failure.shards.len() > 1 => isolate_shards = true,
                    Err(failure) => {
                        tracing::debug!(node = failure.node.0, error = %failure.error, "stale read failed");
                        if failure.error.kind == ErrorKind::Corrupt {
                            state.corrupt.extend(&failure.shards);
                        }
                        failure.shards.iter().for_each(|shard| {
                            state.not_serving.remove(&(*shard, failure.node));
                        });
                    }
                }
            }
        }
    }
}

/// Chooses a replica from `not_serving` for each shard, preferring the primary.
fn choose_replicas(
    map: &ShardMap,
    shards: &[ShardId],
    not_serving: &HashSet<(ShardId, NodeId)>,
) -> BTreeMap<NodeId, Vec<(ShardId, Epoch)>> {
    let mut by_node = BTreeMap::<NodeId, Vec<(ShardId, Epoch)>>::new();
    for config in shards.iter().filter_map(|shard| map.shard(*shard)) {
        let candidates = config.in_sync.iter().filter(|node| not_serving.contains(&(config.shard, **node)));
        if let Some(node) = candidates.min_by_key(|node| (config.primary != Some(**node), node.0)) {
            by_node.entry(*node).or_default().push((config.shard, config.epoch));
        }
    }
    by_node
}
