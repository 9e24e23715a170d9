//! Copies HA elections between the replicas of a shard, so that they survive a change of primary.
//!
//! Whenever the primary saves its elections, it sends those with new claims to the followers. No claim waits for
//! that. Before its first claim in an epoch, the primary reads the copies of the other replicas, because it may
//! have missed an update. A replica that does not respond is skipped.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use tricord_model::{NodeId, ShardId};
use tricord_routing::ha_cluster_shard;
use tricord_runtime::{blocking, now_ms};
use tricord_wire::Error;
use tricord_wire::proto::datanode as pb;

use super::{ELECTION_TTL_MS, ElectionEntry, HaCoordinator, MAX_CLUSTERS, MAX_TARGETS, SavedElection};
use crate::replica::ReplicaManager;

const SYNC_TIMEOUT: Duration = Duration::from_secs(1);

impl HaCoordinator {
    /// Sends the elections that had a claim since the last call to the other replicas of their shards.
    pub(crate) async fn copy_to_followers(self: &Arc<Self>, replicas: &Arc<ReplicaManager>) {
        let coordinator = Arc::clone(self);
        let hosted = Arc::clone(replicas);
        let changed = blocking(move || {
            coordinator.export(&hosted, |shard, entry| {
                std::mem::take(&mut entry.has_uncopied_claims) && !other_replicas(&hosted, shard).is_empty()
            })
        })
        .await;

        join_all(changed.into_iter().map(|(shard, elections)| sync_replicas(replicas, shard, elections)))
            .await;
    }

    /// Merges the copies of the shard's other replicas, once per epoch. The primary calls this before each claim.
    pub(crate) async fn recover(self: &Arc<Self>, replicas: &Arc<ReplicaManager>, shard: ShardId) {
        let epoch = replicas.cluster.map().shard(shard).map(|config| config.epoch);
        let lock = self.recovered_epochs.lock().entry(shard).or_default().clone();
        let mut recovered_epoch = lock.lock().await;
        if *recovered_epoch >= epoch {
            return;
        }

        for elections in sync_replicas(replicas, shard, Bytes::new()).await {
            let coordinator = Arc::clone(self);
            let hosted = Arc::clone(replicas);
            if let Err(error) = blocking(move || coordinator.import(&hosted, &elections)).await {
                tracing::warn!(shard = shard.0, %error, "ignoring corrupt HA elections of another replica");
            }
        }
        *recovered_epoch = epoch;
    }

    /// Merges the elections in the request of another replica. If it has none, returns those of its shard.
    pub(crate) fn handle_sync(
        &self,
        replicas: &ReplicaManager,
        request: &pb::SyncElectionsRequest,
    ) -> Result<pb::SyncElectionsResponse, Error> {
        if !request.elections.is_empty() {
            self.import(replicas, &request.elections).map_err(Error::internal)?;
            return Ok(pb::SyncElectionsResponse::default());
        }

        let mut exported = self.export(replicas, |shard, _| shard.0 == request.shard);
        Ok(pb::SyncElectionsResponse {
            elections: exported.remove(&ShardId(request.shard)).unwrap_or_default(),
        })
    }

    /// Encodes the elections that `select` accepts, by shard.
    fn export(
        &self,
        replicas: &ReplicaManager,
        mut select: impl FnMut(ShardId, &mut ElectionEntry) -> bool,
    ) -> BTreeMap<ShardId, Bytes> {
        let shard_count = replicas.cluster.map().shard_count().max(1);
        let mut by_shard: BTreeMap<ShardId, Vec<SavedElection>> = BTreeMap::new();
        let mut table = self.table.lock();
        for (key, entry) in &mut table.entries {
            let shard = ha_cluster_shard(&key.0, &key.1, shard_count);
            if select(shard, entry) {
                by_shard.entry(shard).or_default().push(entry.to_saved(key));
            }
        }
        drop(table);

        by_shard
            .into_iter()
            .filter_map(|(shard, saved)| Some((shard, Bytes::from(serde_json::to_vec(&saved).ok()?))))
            .collect()
    }

    /// Merges encoded elections, as far as their tenants have capacity on this node.
    fn import(&self, replicas: &ReplicaManager, elections: &[u8]) -> serde_json::Result<()> {
        let elections: Vec<SavedElection> = serde_json::from_slice(elections)?;
        let now_ms = now_ms();

        let mut guard = self.table.lock();
        let table = &mut *guard;
        for mut saved in elections {
            let tenant = saved.tenant.clone();
            // The check holds the lock, so that a copy cannot undo the purge of a deleted tenant.
            let is_deleted = replicas.check_not_deleted(&tenant).is_err();
            if is_deleted || now_ms.saturating_sub(saved.last_claim_ms) > ELECTION_TTL_MS {
                continue;
            }

            let key = (tenant.clone(), saved.cluster.clone());
            if !table.entries.contains_key(&key) {
                if table.cluster_counts.remaining(&tenant, MAX_CLUSTERS) == 0 {
                    continue;
                }
                table.cluster_counts.add(&tenant, 1);
            }

            let entry = table.entries.entry(key).or_default();
            let previous_owner = entry.groups.main_owner().map(str::to_owned);
            let previous_count = entry.groups.target_count();
            // A time from a wrong clock would make all later copies look older.
            saved.last_claim_ms = saved.last_claim_ms.min(now_ms);
            entry.merge(saved, previous_count + table.target_counts.remaining(&tenant, MAX_TARGETS));

            table.target_counts.add(&tenant, entry.groups.target_count().saturating_sub(previous_count));
            table.has_unsaved_changes = true;
            if entry.groups.main_owner() != previous_owner.as_deref() {
                self.owner_changed.notify_one();
            }
        }
        Ok(())
    }
}

/// Returns the other nodes that have an in-sync or joining replica of a shard.
fn other_replicas(replicas: &ReplicaManager, shard: ShardId) -> Vec<NodeId> {
    let map = replicas.cluster.map();
    let Some(config) = map.shard(shard) else { return Vec::new() };
    config.in_sync.iter().chain(&config.joining).copied().filter(|node| *node != replicas.node).collect()
}

/// Sends `elections` to the other replicas of a shard, and returns the elections in their responses.
async fn sync_replicas(replicas: &ReplicaManager, shard: ShardId, elections: Bytes) -> Vec<Bytes> {
    let request =
        pb::SyncElectionsRequest { cluster_id: replicas.cluster_id.clone(), shard: shard.0, elections };
    let calls =
        other_replicas(replicas, shard).into_iter().map(|node| sync_node(replicas, node, request.clone()));
    let responses = join_all(calls).await;
    responses.into_iter().flatten().filter(|elections| !elections.is_empty()).collect()
}

async fn sync_node(
    replicas: &ReplicaManager,
    node: NodeId,
    request: pb::SyncElectionsRequest,
) -> Option<Bytes> {
    let service = replicas.cluster.data_node(node).ok()?;
    let response = tokio::time::timeout(SYNC_TIMEOUT, service.sync_elections(request)).await;
    match response {
        Ok(Ok(response)) => return Some(response.elections),
        Ok(Err(error)) => tracing::debug!(node = node.0, %error, "cannot sync HA elections"),
        Err(_) => tracing::debug!(node = node.0, "timeout syncing HA elections"),
    }
    None
}
