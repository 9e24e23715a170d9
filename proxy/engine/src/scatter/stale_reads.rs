//! Reads from shards with too few live replicas to hold a lease. Such a replica cannot know whether the shard
//! has accepted writes without it, so the result names the shard as possibly stale.

use std::collections::{BTreeMap, HashSet};

use bytes::Bytes;
use futures::future::join_all;
use tricord_model::{Epoch, NodeId, ShardId};
use tricord_routing::ShardMap;
use tricord_wire::ErrorKind;

use super::call::NodeResponse;
use super::missing::{MissingReason, MissingShard};
use super::progress::Progress;
use super::{Job, Scatter, ScatterResult, batches};
use crate::error::Error;

/// Returns whether the shard map shows that waiting for a normal read is futile: fewer replicas are alive
/// than a write needs, the unreachable replicas could be accepting writes without them, and every live
/// replica has responded with `NotServing`.
pub(super) fn is_forlorn(map: &ShardMap, shard: ShardId, held_back: &HashSet<(ShardId, NodeId)>) -> bool {
    let Some(config) = map.shard(shard) else { return false };
    let is_alive = |node: &&NodeId| map.node(**node).is_some_and(|info| info.alive);
    let live: Vec<&NodeId> = config.in_sync.iter().filter(is_alive).collect();
    let needed = map.min_insync as usize;
    let said = |node: &&NodeId| held_back.contains(&(shard, **node));
    !live.is_empty() && live.len() < needed && config.in_sync.len() > needed && live.iter().all(said)
}

impl Scatter {
    /// Sends stale reads to the replicas that responded with `NotServing`. Shards that get a response are
    /// removed from `state` and reported as possibly stale.
    ///
    /// # Errors
    /// Fails if this proxy cannot reserve memory for a response.
    pub(super) async fn ask_survivors(
        &self,
        job: &Job,
        fragment: &Bytes,
        progress: &mut Progress,
        done: &mut ScatterResult,
    ) -> Result<(), Error> {
        progress.waiting.append(&mut progress.forlorn);
        let mut alone = false;
        loop {
            let map = self.cluster.map();
            let asked = choose(&map, &progress.waiting, &progress.held_back);
            if asked.is_empty() {
                return Ok(());
            }
            let asked = asked.into_iter().flat_map(|(node, shards)| {
                batches(shards, alone).into_iter().map(move |shards| (node, shards))
            });
            let calls = asked.map(|(node, shards)| {
                self.call(job, map.cluster_id.clone(), node, shards, fragment.clone(), true)
            });
            for answer in join_all(calls).await {
                match answer {
                    Ok(NodeResponse { partial, report, held }) => {
                        progress.waiting.retain(|shard| !report.shards.contains(shard));
                        let behind = report.shards.iter();
                        let behind = behind
                            .map(|shard| MissingShard { why: MissingReason::PossiblyStale, shard: *shard });
                        done.missing.extend(behind);
                        done.partials.push(partial);
                        done.calls.push(report);
                        done.held.join(held);
                    }
                    Err(refused) if refused.is_own => return Err(refused.error.into()),
                    // Request each shard separately to identify the one that failed.
                    Err(refused) if refused.shards.len() > 1 => alone = true,
                    Err(refused) => {
                        tracing::debug!(node = refused.node.0, error = %refused.error, "a survivor refused");
                        if refused.error.kind == ErrorKind::Corrupt {
                            progress.damaged.extend(&refused.shards);
                        }
                        refused.shards.iter().for_each(|shard| {
                            progress.held_back.remove(&(*shard, refused.node));
                        });
                    }
                }
            }
        }
    }
}

/// Chooses a replica from `not_serving` for each shard, preferring the primary.
fn choose(
    map: &ShardMap,
    shards: &[ShardId],
    held_back: &HashSet<(ShardId, NodeId)>,
) -> BTreeMap<NodeId, Vec<(ShardId, Epoch)>> {
    let mut by_node = BTreeMap::<NodeId, Vec<(ShardId, Epoch)>>::new();
    for config in shards.iter().filter_map(|shard| map.shard(*shard)) {
        let there = config.in_sync.iter().filter(|node| held_back.contains(&(config.shard, **node)));
        if let Some(node) = there.min_by_key(|node| (config.primary != Some(**node), node.0)) {
            by_node.entry(*node).or_default().push((config.shard, config.epoch));
        }
    }
    by_node
}
