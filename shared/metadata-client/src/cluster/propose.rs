//! Proposals with which a primary changes the configuration of its shard, and the cluster's restoring state.

use std::sync::Arc;
use std::time::Duration;

use tricord_model::{Epoch, NodeId, ShardId};
use tricord_routing::ShardConfig;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind, Metadata};

use super::ClusterHandle;
use crate::convert;

/// The metadata service's response to a proposed shard configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProposalResponse {
    /// Whether the proposed configuration is now in effect.
    pub accepted: bool,
    /// The current configuration, whether or not the proposal was accepted. Use its epoch for the next
    /// proposal.
    pub config: ShardConfig,
    /// Human-readable reason for a rejection.
    pub message: String,
}

impl ClusterHandle {
    /// Proposes a new shard configuration with a compare-and-set on the epoch. A rejection is returned as
    /// `Ok` with the current configuration. Repeating an accepted proposal is harmless.
    ///
    /// # Errors
    /// The last error if no leader responds within `timeout`. The proposal may still have been accepted.
    pub async fn propose(
        &self,
        from: NodeId,
        expected_epoch: Epoch,
        proposed: &ShardConfig,
        timeout: Duration,
    ) -> Result<ProposalResponse, Error> {
        if self.0.members.is_none() {
            let min_insync = self.map().min_insync as usize;
            return Ok(self.propose_fixed(expected_epoch, proposed, min_insync));
        }
        let request = pb::ProposeRequest {
            cluster_id: self.map().cluster_id.clone(),
            from_node: from.0,
            shard: proposed.shard.0,
            expected_epoch: expected_epoch.0,
            wish: Some(convert::config_to_proto(proposed)),
            restore: false,
        };
        self.send_proposal(request, timeout).await
    }

    /// Proposes that `from` become the only in-sync replica of a shard that has no client data, in
    /// preparation for a restore. All other replicas move to the joining set, and `min_insync` does not
    /// apply. Otherwise it behaves like [`ClusterHandle::propose`].
    ///
    /// # Errors
    /// Same as [`ClusterHandle::propose`].
    pub async fn propose_restore(
        &self,
        from: NodeId,
        expected_epoch: Epoch,
        shard: ShardId,
        timeout: Duration,
    ) -> Result<ProposalResponse, Error> {
        if self.0.members.is_none() {
            let map = self.map();
            let not_found = || Error::new(ErrorKind::NotFound, format!("shard {shard} does not exist"));
            let current = map.shard(shard).ok_or_else(not_found)?;
            let others = current.in_sync.iter().chain(&current.joining).filter(|node| **node != from);
            let joining = others.copied().collect();
            let proposed = ShardConfig { in_sync: vec![from], joining, ..current.clone() };
            return Ok(self.propose_fixed(expected_epoch, &proposed, 1));
        }
        let request = pb::ProposeRequest {
            cluster_id: self.map().cluster_id.clone(),
            from_node: from.0,
            shard: shard.0,
            expected_epoch: expected_epoch.0,
            wish: None,
            restore: true,
        };
        self.send_proposal(request, timeout).await
    }

    /// Enters or leaves the restoring state for the named backup. The call is idempotent. A finished restore passes
    /// the backup's `derives_instances`.
    ///
    /// # Errors
    /// `Conflict` while another backup is being restored, or the errors of [`ClusterHandle::propose`].
    pub async fn set_restoring(
        &self,
        backup: &str,
        restoring: bool,
        derives_instances: Option<bool>,
        timeout: Duration,
    ) -> Result<(), Error> {
        let rpc = |member: Arc<dyn Metadata>| {
            let request = pb::SetRestoringRequest { backup: backup.to_owned(), restoring, derives_instances };
            async move { member.set_restoring(request).await }
        };
        self.call_leader(timeout, rpc).await.map(drop)
    }

    async fn send_proposal(
        &self,
        request: pb::ProposeRequest,
        timeout: Duration,
    ) -> Result<ProposalResponse, Error> {
        let rpc = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.propose(request).await }
        };
        let response = self.call_leader(timeout, rpc).await?;

        // A primary infers from a rejection and its own `min_insync` that the in-sync set cannot shrink.
        let is_map_stale = response.min_insync < self.map().min_insync;
        if !response.accepted && is_map_stale {
            return Err(Error::new(ErrorKind::Unavailable, "the shard map has an outdated min_insync"));
        }

        let config =
            response.config.ok_or_else(|| Error::internal("proposal response has no shard configuration"))?;
        Ok(ProposalResponse {
            accepted: response.accepted,
            config: convert::config_from_proto(&config),
            message: response.message,
        })
    }

    /// Emulates the metadata service's compare-and-set on a fixed shard map.
    fn propose_fixed(
        &self,
        expected_epoch: Epoch,
        proposed: &ShardConfig,
        min_insync: usize,
    ) -> ProposalResponse {
        let mut outcome =
            ProposalResponse { accepted: false, config: proposed.clone(), message: String::new() };
        self.0.map.send_modify(|map| {
            let map = Arc::make_mut(map);
            let Some(config) = map.shards.get_mut(proposed.shard.0 as usize) else {
                outcome.message = format!("shard {} does not exist", proposed.shard);
                return;
            };
            if config.epoch != expected_epoch {
                outcome.message = format!("current epoch is {}, expected {expected_epoch}", config.epoch);
            } else if proposed.in_sync.len() < min_insync.min(config.in_sync.len()) {
                outcome.message = format!("fewer than {min_insync} replicas would be in sync");
            } else {
                *config = ShardConfig { epoch: Epoch(expected_epoch.0 + 1), ..proposed.clone() };
                map.version += 1;
                outcome.accepted = true;
            }
            outcome.config = config.clone();
        });
        outcome
    }
}
