//! Declares a dead data node permanently lost, so that its replicas are rebuilt without waiting for
//! `node_gone_after`.

use std::time::Duration;

use tokio::time::timeout;
use tricord_model::NodeId;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

use super::MetadataMember;
use crate::state::ClusterState;

/// Timeout for the leader loop to reassign the node's replicas.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(5);

impl MetadataMember {
    /// Declares a dead node permanently lost. Returns after the new target nodes are committed, so the effect
    /// survives a leader change.
    ///
    /// # Errors
    /// `NotFound` if the node is unknown, `Conflict` if it is alive, or `Unavailable` if the reassignment
    /// times out.
    pub(super) async fn declare_gone(&self, node: NodeId) -> Result<pb::GoneResponse, Error> {
        let mut states = self.states.subscribe();
        let before = self.state();
        let Some(registered) = before.nodes.get(&node) else {
            return Err(Error::new(ErrorKind::NotFound, format!("node {node} not found")));
        };
        if registered.info.alive {
            let message = format!(
                "node {node} is alive and sending heartbeats; use `tricord cluster drain {node}` for a \
                 live node, or retry in a few seconds if it has just died"
            );
            return Err(Error::new(ErrorKind::Conflict, message));
        }

        self.controller.lock().declare_gone(node);
        self.wake.notify_one();

        let is_placed = |state: &ClusterState| {
            !state.target_nodes.iter().any(|targets| awaits_reassignment(state, targets, node))
        };
        let placed = timeout(PLACEMENT_TIMEOUT, states.wait_for(|state| is_placed(state))).await;
        let state = match placed {
            Ok(Ok(state)) => state.clone(),
            _ => {
                let message =
                    "timeout waiting for the metadata leader to reassign the replicas; run the command again";
                return Err(Error::new(ErrorKind::Unavailable, message));
            }
        };

        let had_replica = |shard: usize| {
            before.target_nodes[shard].contains(&node) || before.shards[shard].has_replica(node)
        };
        let shards: Vec<usize> = (0..before.shards.len()).filter(|shard| had_replica(*shard)).collect();
        let count = |predicate: &dyn Fn(usize) -> bool| {
            shards.iter().filter(|shard| predicate(**shard)).count() as u32
        };

        Ok(pb::GoneResponse {
            copies: shards.len() as u32,
            homeless: count(&|shard| state.target_nodes[shard].len() < state.replicas as usize),
            down: count(&|shard| !state.shards[shard].in_sync.iter().any(|node| state.is_alive(*node))),
        })
    }
}

/// Returns true if `node` is still a target of a shard that would satisfy `min_insync` without it.
fn awaits_reassignment(state: &ClusterState, targets: &[NodeId], node: NodeId) -> bool {
    targets.contains(&node) && targets.len() > state.min_insync as usize
}
