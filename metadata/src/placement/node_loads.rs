//! Replica, primary and joiner counts per node, from which placement picks the least loaded node.

use std::collections::{BTreeMap, BTreeSet};

use tricord_model::NodeId;
use tricord_routing::ShardConfig;

use super::{is_zone_used, node_zone};
use crate::state::ClusterState;

/// The counts of each node, updated while a plan is built.
#[derive(Default)]
pub(super) struct NodeLoads {
    /// The data nodes that are neither draining nor permanently lost.
    pub(super) staying: BTreeSet<NodeId>,
    pub(super) joining: BTreeMap<NodeId, usize>,
    replicas: BTreeMap<NodeId, usize>,
    primaries: BTreeMap<NodeId, usize>,
    /// The live staying nodes of each zone, ordered by their replica count.
    candidates: BTreeMap<String, BTreeSet<(usize, NodeId)>>,
}

impl NodeLoads {
    pub(super) fn new(state: &ClusterState, gone: &BTreeSet<NodeId>) -> Self {
        let mut loads = Self::default();
        for node in state.target_nodes.iter().flatten() {
            *loads.replicas.entry(*node).or_default() += 1;
        }
        for config in &state.shards {
            if let Some(primary) = config.primary {
                *loads.primaries.entry(primary).or_default() += 1;
            }
            for node in &config.joining {
                *loads.joining.entry(*node).or_default() += 1;
            }
        }

        for node in state.data_nodes().filter(|node| !node.draining && !gone.contains(&node.id)) {
            loads.staying.insert(node.id);
            if state.is_in_service(node.id) {
                let replicas = loads.replicas(node.id);
                loads.candidates.entry(node.zone.clone()).or_default().insert((replicas, node.id));
            }
        }
        loads
    }

    fn replicas(&self, node: NodeId) -> usize {
        self.replicas.get(&node).copied().unwrap_or(0)
    }

    fn primaries(&self, node: NodeId) -> usize {
        self.primaries.get(&node).copied().unwrap_or(0)
    }

    /// Picks the least loaded of `nodes` as primary and increments its count.
    pub(super) fn assign_primary(&mut self, nodes: &[NodeId]) -> Option<NodeId> {
        let chosen =
            nodes.iter().copied().min_by_key(|node| (self.primaries(*node), self.replicas(*node), *node))?;
        *self.primaries.entry(chosen).or_default() += 1;
        Some(chosen)
    }

    /// Picks an additional target on which the replica `fits`, and increments its count. Prefers a zone that
    /// `targets` does not use yet, then the node with the fewest replicas.
    pub(super) fn assign_target(
        &mut self,
        state: &ClusterState,
        targets: &[NodeId],
        fits: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let best_per_zone = self.candidates.iter().filter_map(|(zone, nodes)| {
            let best = nodes.iter().copied().find(|(_, node)| !targets.contains(node) && fits(*node))?;
            Some((is_zone_used(state, zone, targets.iter().copied()), best))
        });
        let (_, (replicas, chosen)) = best_per_zone.min()?;
        self.set_replicas(state, chosen, replicas + 1);
        Some(chosen)
    }

    /// Picks a target to drop after the replica count was lowered, and decrements its count. Prefers an
    /// incomplete replica, then a dead node, then a zone with another target, then the node with the most
    /// replicas.
    pub(super) fn release_target(
        &mut self,
        state: &ClusterState,
        config: &ShardConfig,
        targets: &[NodeId],
    ) -> Option<NodeId> {
        let chosen = targets.iter().copied().max_by_key(|node| {
            let is_incomplete = !config.in_sync.contains(node);
            let others = targets.iter().copied().filter(|other| other != node);
            let shares_zone = is_zone_used(state, node_zone(state, *node), others);
            let is_follower = config.primary != Some(*node);
            (is_incomplete, !state.is_alive(*node), shares_zone, self.replicas(*node), is_follower)
        })?;
        self.set_replicas(state, chosen, self.replicas(chosen).saturating_sub(1));
        Some(chosen)
    }

    fn set_replicas(&mut self, state: &ClusterState, node: NodeId, replicas: usize) {
        let previous = self.replicas.insert(node, replicas).unwrap_or(0);
        if let Some(nodes) = self.candidates.get_mut(node_zone(state, node))
            && nodes.remove(&(previous, node))
        {
            nodes.insert((replicas, node));
        }
    }
}
