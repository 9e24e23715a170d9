//! Cluster state that a data node reports for operations without the metadata service: backing up directly
//! from data nodes, and recovering a lost metadata group. During a recovery, the data nodes confirm that the
//! old group is gone and ensure that only one new group is formed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prost::Message;
use tricord_metadata_client::convert;
use tricord_model::ShardId;
use tricord_routing::{ShardConfig, ShardMap};
use tricord_runtime::blocking;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error, ErrorKind};

use super::ReplicaManager;

/// Time after which another client may take over a recovery claim.
const CLAIM_TTL: Duration = Duration::from_secs(60);

/// Minimum interval between writes of the map file.
const PERSIST_INTERVAL: Duration = Duration::from_secs(1);

/// The client that is recovering the metadata group, and when it last acquired the claim.
#[derive(Default)]
pub(crate) struct RecoveryClaim(Mutex<Option<(String, Instant)>>);

impl RecoveryClaim {
    /// Grants the claim to `claimant`, unless another client holds it. An empty `claimant` claims nothing.
    pub(crate) fn acquire(&self, claimant: &str) -> Result<(), Error> {
        if claimant.is_empty() {
            return Ok(());
        }
        let mut claim = self.0.lock();
        if claim.as_ref().is_some_and(|(holder, since)| holder != claimant && since.elapsed() < CLAIM_TTL) {
            let message = "another client is recovering the metadata group; wait a minute, then check the cluster \
                 status";
            return Err(Error::new(ErrorKind::Conflict, message));
        }
        *claim = Some((claimant.to_owned(), Instant::now()));
        Ok(())
    }
}

impl ReplicaManager {
    /// Persists each new shard map until shutdown, and once more at shutdown.
    pub(super) async fn persist_maps(self: Arc<Self>) {
        let mut maps = self.cluster.subscribe();
        loop {
            maps.mark_unchanged();
            self.persist_current_map().await;
            let next = async {
                tokio::time::sleep(PERSIST_INTERVAL).await;
                maps.changed().await
            };
            tokio::select! {
                () = self.shutdown.cancelled() => break,
                changed = next => if changed.is_err() { return },
            }
        }
        self.persist_current_map().await;
    }

    async fn persist_current_map(self: &Arc<Self>) {
        self.merge_current_map();
        let replicas = self.clone();
        blocking(move || replicas.map_file.save()).await;
    }

    /// Saves a shard's configuration. Must be called before its epoch is stored. Blocks on disk I/O.
    pub(super) fn persist_config(&self, config: &ShardConfig) {
        self.merge_current_map();
        self.map_file.save_config(config);
    }

    /// Adds the current shard map to the map file in memory, and returns the result.
    fn merge_current_map(&self) -> Arc<ShardMap> {
        let map = self.cluster.map();
        if map.cluster_id == self.cluster_id { self.map_file.merge(&map) } else { map }
    }

    /// Acquires the recovery claim if `request.claim` is set, and adds this node's view of the cluster to
    /// `status` if `request.cluster` is set.
    ///
    /// # Errors
    /// Returns `Conflict` if another client is recovering the metadata group.
    pub(crate) fn add_cluster_status(
        &self,
        request: &pb::NodeStatusRequest,
        status: &mut pb::NodeStatusResponse,
    ) -> Result<(), Error> {
        self.recovery_claim.acquire(&request.claim)?;
        if !request.cluster {
            return Ok(());
        }

        status.cluster_id.clone_from(&self.cluster_id);
        status.map_age_ms = u64::try_from(self.cluster.map_age().as_millis()).unwrap_or(u64::MAX);
        status.map = convert::map_to_proto(&self.merge_current_map()).encode_to_vec().into();

        for replica in &mut status.replicas {
            let Some(handle) = self.shard(ShardId(replica.shard)) else { continue };
            let view = handle.inspect_machine(|machine| machine.view().clone());
            replica.view_epoch = view.epoch.0;
            replica.primary = view.primary.map_or(0, |node| node.0);
            replica.in_sync = view.in_sync.iter().map(|node| node.0).collect();
            replica.joining = view.joining.iter().map(|node| node.0).collect();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_client_can_claim_recovery() {
        let claim = RecoveryClaim::default();
        claim.acquire("a").unwrap();
        claim.acquire("a").unwrap();
        assert_eq!(claim.acquire("b").unwrap_err().kind, ErrorKind::Conflict);
    }
}
