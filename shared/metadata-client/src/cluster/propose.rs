//! Proposals with which a primary changes the configuration of its shard, and the cluster's restoring state.

use std::sync::Arc;
use std::time::Duration;

use tricord_model::{Epoch, NodeId, ShardId};
use tricord_routing::ShardConfig;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind, Metadata};

use super::Cluster;
use crate::convert;

/// The metadata service's response to a proposed shard configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// Whether the proposed configuration is now in effect.
    pub accepted: bool,
    /// The current configuration, whether or not the proposal was accepted. Use its epoch for the next
    /// proposal.
    pub config: ShardConfig,
    /// Human-readable reason for a rejection.
    pub message: String,
}

impl Cluster {
    /// Proposes a new shard configuration with a compare-and-set on the epoch. A rejection is returned as
    /// `Ok` with the current configuration. Repeating an accepted proposal is harmless.
    ///
    /// # Errors
    /// The last error if no leader responds within `timeout`. The proposal may still have been accepted.
    pub async fn propose(
        &self,
        from: NodeId,
        expected: Epoch,
        proposed: &ShardConfig,
        limit: Duration,
    ) -> Result<Proposal, Error> {
        if self.0.members.is_none() {
            let fewest = self.map().min_insync as usize;
            return Ok(self.propose_fixed(expected, proposed, fewest));
        }
        let request = pb::ProposeRequest {
            cluster_id: self.map().cluster_id.clone(),
            from_node: from.0,
            shard: proposed.shard.0,
            expected_epoch: expected.0,
            wish: Some(convert::config_to_proto(proposed)),
            restore: false,
        };
        self.send_proposal(request, limit).await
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
        expected: Epoch,
        shard: ShardId,
        limit: Duration,
    ) -> Result<Proposal, Error> {
        if self.0.members.is_none() {
            let map = self.map();
            let none = || Error::new(ErrorKind::NotFound, format!("there is no shard {shard}"));
            let current = map.shard(shard).ok_or_else(none)?;
            let others = current.in_sync.iter().chain(&current.joining).filter(|node| **node != from);
            let joining = others.copied().collect();
            let proposed = ShardConfig { in_sync: vec![from], joining, ..current.clone() };
            return Ok(self.propose_fixed(expected, &proposed, 1));
        }
        let request = pb::ProposeRequest {
            cluster_id: self.map().cluster_id.clone(),
            from_node: from.0,
            shard: shard.0,
            expected_epoch: expected.0,
            wish: None,
            restore: true,
        };
        self.send_proposal(request, limit).await
    }

    /// Enters or leaves the restoring state for the named backup. The call is idempotent.
    ///
    /// # Errors
    /// `Conflict` while another backup is being restored or the cluster runs mixed versions, or the errors of
    /// [`ClusterHandle::propose`].
    pub async fn set_restoring(&self, backup: &str, restoring: bool, limit: Duration) -> Result<(), Error> {
        let call = |member: Arc<dyn Metadata>| {
            let request = pb::SetRestoringRequest { backup: backup.to_owned(), restoring };
            async move { member.set_restoring(request).await }
        };
        self.ask(limit, call).await.map(drop)
    }

    async fn send_proposal(&self, request: pb::ProposeRequest, limit: Duration) -> Result<Proposal, Error> {
        let ask = |member: Arc<dyn Metadata>| {
            let request = request.clone();
            async move { member.propose(request).await }
        };
        let answer = self.ask(limit, ask).await?;
        let config =
            answer.config.ok_or_else(|| Error::internal("metadata answered without a configuration"))?;
        Ok(Proposal {
            accepted: answer.accepted,
            config: convert::config_from_proto(&config),
            message: answer.message,
        })
    }

    /// Emulates the metadata service's compare-and-set on a fixed shard map.
    fn propose_fixed(&self, expected: Epoch, proposed: &ShardConfig, min_insync: usize) -> Proposal {
        let mut proposal = Proposal { accepted: false, config: proposed.clone(), message: String::new() };
        self.0.map.send_modify(|map| {
            let map = Arc::make_mut(map);
            let Some(config) = map.shards.get_mut(proposed.shard.0 as usize) else {
                proposal.message = format!("there is no shard {}", proposed.shard);
                return;
            };
            if config.epoch != expected {
                proposal.message = format!("the epoch is {}, not {expected}", config.epoch);
            } else if proposed.in_sync.len() < min_insync.min(config.in_sync.len()) {
                proposal.message = format!("fewer than {min_insync} replicas would be in sync");
            } else {
                *config = ShardConfig { epoch: Epoch(expected.0 + 1), ..proposed.clone() };
                map.version += 1;
                proposal.accepted = true;
            }
            proposal.config = config.clone();
        });
        proposal
    }
}
