//! Declares a dead data node permanently lost, so that its replicas are rebuilt without waiting for
//! `node_gone_after`.

use std::time::Duration;

use tokio::time::timeout;
use tricord_model::NodeId;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

use super::Member;
use crate::state::State;

/// Timeout for the leader loop to reassign the node's replicas.
const PLACED_LIMIT: Duration = Duration::from_secs(5);

impl Member {
    /// Declares a dead node permanently lost. Returns after the new target nodes are committed, so the effect
    /// survives a leader change.
    ///
    /// # Errors
    /// `NotFound` if the node is unknown, `Conflict` if it is alive, or `Unavailable` if the reassignment
    /// times out.
    pub(super) async fn give_up(&self, node: NodeId) -> Result<pb::GoneResponse, Error> {
        let mut states = self.states.subscribe();
        let before = self.state();
        let Some(known) = before.nodes.get(&node) else {
            return Err(Error::new(ErrorKind::NotFound, format!("there is no node {node}")));
        };
        if known.info.alive {
            let text = format!(
                "node {node} is alive, its heartbeats arrive: `tricord cluster drain {node}` empties a node that lives; \
                 one that has just died counts as dead after a few seconds"
            );
            return Err(Error::new(ErrorKind::Conflict, text));
        }
        self.controller.lock().give_up(node);
        self.wake.notify_one();
        let is_placed = |state: &State| !state.homes.iter().any(|homes| waits(state, homes, node));
        let placed = timeout(PLACED_LIMIT, states.wait_for(|state| is_placed(state))).await;
        let state = match placed {
            Ok(Ok(state)) => state.clone(),
            _ => {
                let text = "the leading metadata member has not found other places in time: run it again";
                return Err(Error::new(ErrorKind::Unavailable, text));
            }
        };
        let had = |shard: usize| before.homes[shard].contains(&node) || before.shards[shard].holds(node);
        let copies: Vec<usize> = (0..before.shards.len()).filter(|shard| had(*shard)).collect();
        let count = |is: &dyn Fn(usize) -> bool| copies.iter().filter(|shard| is(**shard)).count() as u32;
        Ok(pb::GoneResponse {
            copies: copies.len() as u32,
            homeless: count(&|shard| state.homes[shard].len() < state.replicas as usize),
            down: count(&|shard| !state.shards[shard].in_sync.iter().any(|node| state.is_alive(*node))),
        })
    }
}

/// Returns true if `node` is still a target of a shard that would satisfy `min_insync` without it.
fn waits(state: &State, homes: &[NodeId], node: NodeId) -> bool {
    homes.contains(&node) && homes.len() > state.min_insync as usize
}
