//! The moves of one rebalancing round, and the rules that every move must follow.
//!
//! Moving a replica only changes a target. The old replica is removed after all targets are in sync, so a move
//! never reduces the number of replicas.

use std::collections::{BTreeMap, BTreeSet};

use tricord_model::{NodeId, ShardId};
use tricord_routing::ShardConfig;

use super::{PlacementInput, RemainingCapacity, is_zone_used, node_zone};
use crate::state::{ClusterState, PlacementChange};

/// Rebalancing starts no copy to or from a node that already receives or sends this many replicas. A node
/// installs one snapshot at a time and sends two, so further copies would only wait.
pub(super) const MAX_COPIES_PER_NODE: usize = 2;

/// The part of a shard that a move transfers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MoveKind {
    /// The primary role moves to another in-sync replica.
    Primary,
    /// A replica moves to a node that has none.
    Replica,
}

#[derive(Clone, Copy)]
pub(super) struct ShardMove {
    pub(super) kind: MoveKind,
    pub(super) shard: ShardId,
    pub(super) from: NodeId,
    pub(super) to: NodeId,
}

/// The primaries or replicas of one node, and the sum of their weights.
#[derive(Default)]
struct NodeShards {
    shards: Vec<ShardId>,
    load: u64,
}

/// The placement with the moves that the round has started so far.
pub(super) struct MovePlan<'a> {
    pub(super) state: &'a ClusterState,
    pub(super) input: &'a PlacementInput,
    pub(super) changes: Vec<PlacementChange>,
    capacity: RemainingCapacity<'a>,
    assigned: BTreeMap<(MoveKind, NodeId), NodeShards>,
    /// The shards that have no move or repair in progress.
    settled: BTreeSet<ShardId>,
    /// The pending copies from and to each node, including those of repairs and drains.
    sending: BTreeMap<NodeId, usize>,
    receiving: BTreeMap<NodeId, usize>,
    /// The nodes that hand over or take over a primary in this round.
    handovers: BTreeSet<NodeId>,
}

impl<'a> MovePlan<'a> {
    pub(super) fn new(
        state: &'a ClusterState,
        input: &'a PlacementInput,
        capacity: RemainingCapacity<'a>,
    ) -> Self {
        let mut plan = Self {
            state,
            input,
            changes: Vec::new(),
            capacity,
            assigned: BTreeMap::new(),
            settled: BTreeSet::new(),
            sending: BTreeMap::new(),
            receiving: BTreeMap::new(),
            handovers: BTreeSet::new(),
        };

        for (config, targets) in state.shards.iter().zip(&state.target_nodes) {
            let Some(primary) = config.primary else { continue };
            plan.assign(MoveKind::Primary, primary, config.shard);
            for target in targets {
                plan.assign(MoveKind::Replica, *target, config.shard);
                if !config.in_sync.contains(target) && state.is_alive(*target) {
                    plan.count_copy(primary, *target);
                }
            }
            if is_settled(state, config, targets) {
                plan.settled.insert(config.shard);
            }
        }
        plan
    }

    fn assign(&mut self, kind: MoveKind, node: NodeId, shard: ShardId) {
        let weight = self.weight(shard);
        let assigned = self.assigned.entry((kind, node)).or_default();
        assigned.shards.push(shard);
        assigned.load = assigned.load.saturating_add(weight);
    }

    fn count_copy(&mut self, primary: NodeId, to: NodeId) {
        *self.sending.entry(primary).or_default() += 1;
        *self.receiving.entry(to).or_default() += 1;
    }

    pub(super) fn weight(&self, shard: ShardId) -> u64 {
        self.input.weights.get(&shard).copied().unwrap_or(0)
    }

    pub(super) fn shards(&self, kind: MoveKind, node: NodeId) -> &[ShardId] {
        self.assigned.get(&(kind, node)).map(|assigned| assigned.shards.as_slice()).unwrap_or_default()
    }

    pub(super) fn count(&self, kind: MoveKind, node: NodeId) -> usize {
        self.shards(kind, node).len()
    }

    pub(super) fn load(&self, kind: MoveKind, node: NodeId) -> u64 {
        self.assigned.get(&(kind, node)).map_or(0, |assigned| assigned.load)
    }

    /// Returns the number of pending copies to `node`.
    pub(super) fn receiving(&self, node: NodeId) -> usize {
        self.receiving.get(&node).copied().unwrap_or(0)
    }

    pub(super) fn targets(&self, shard: ShardId) -> &'a [NodeId] {
        self.state.target_nodes.get(shard.0 as usize).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns how the number of the shard's zones changes if its replica on `from` moves to `zone`.
    pub(super) fn zone_gain(&self, shard: ShardId, from: NodeId, zone: &str) -> i8 {
        let others = self.targets(shard).iter().copied().filter(|target| *target != from);
        let keeps_old_zone = is_zone_used(self.state, node_zone(self.state, from), others.clone());
        i8::from(keeps_old_zone) - i8::from(is_zone_used(self.state, zone, others))
    }

    /// Returns whether the shard is settled and the destination can take it without a loss of zones.
    pub(super) fn is_allowed(&self, step: ShardMove) -> bool {
        let ShardMove { kind, shard, from, to } = step;
        let Some(config) = self.state.shards.get(shard.0 as usize) else { return false };
        let is_suitable = || match kind {
            MoveKind::Primary => config.in_sync.contains(&to),
            MoveKind::Replica => {
                !self.targets(shard).contains(&to)
                    && self.zone_gain(shard, from, node_zone(self.state, to)) >= 0
                    && self.capacity.fits(to, config)
            }
        };
        self.settled.contains(&shard) && is_suitable()
    }

    /// Returns whether an allowed move can start now, given a limit on the copies per node.
    pub(super) fn is_ready(&self, step: ShardMove, max_copies: usize) -> bool {
        let are_nodes_free = match step.kind {
            MoveKind::Primary => !self.handovers.contains(&step.from) && !self.handovers.contains(&step.to),
            MoveKind::Replica => {
                let primary = self.state.shards.get(step.shard.0 as usize).and_then(|config| config.primary);
                let sending = primary.and_then(|primary| self.sending.get(&primary)).copied().unwrap_or(0);
                sending < max_copies && self.receiving(step.to) < max_copies
            }
        };
        are_nodes_free && !self.input.recently_changed.contains(&step.shard)
    }

    /// Adds a move to the plan.
    pub(super) fn start(&mut self, step: ShardMove) {
        let ShardMove { kind, shard, from, to } = step;
        let state = self.state;
        let Some(config) = state.shards.get(shard.0 as usize) else { return };

        let weight = self.weight(shard);
        let source = self.assigned.entry((kind, from)).or_default();
        source.shards.retain(|other| *other != shard);
        source.load = source.load.saturating_sub(weight);
        self.assign(kind, to, shard);
        self.settled.remove(&shard);

        let change = match kind {
            MoveKind::Primary => {
                self.handovers.extend([from, to]);
                let next = ShardConfig { primary: Some(to), ..config.clone() };
                PlacementChange::Configure { expected: config.epoch, config: next }
            }
            MoveKind::Replica => {
                self.capacity.reserve(to, config);
                self.count_copy(config.primary.unwrap_or(from), to);
                let targets = self.targets(shard);
                let others = targets.iter().copied().filter(|target| *target != from);
                PlacementChange::SetTargetNodes {
                    shard,
                    from: targets.to_vec(),
                    to: others.chain([to]).collect(),
                }
            }
        };
        self.changes.push(change);
    }
}

/// Returns true if the shard accepts writes, all its live targets are in sync, and it has no other replicas.
fn is_settled(state: &ClusterState, config: &ShardConfig, targets: &[NodeId]) -> bool {
    let mut live_targets = targets.iter().filter(|target| state.is_alive(**target));
    config.joining.is_empty()
        && config.primary.is_some_and(|primary| state.is_alive(primary))
        && config.in_sync.iter().all(|node| targets.contains(node))
        && live_targets.clone().count() >= state.min_insync as usize
        && live_targets.all(|target| config.in_sync.contains(target))
}
