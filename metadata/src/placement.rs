//! Replica placement and primary selection. The functions are pure: the leader calls [`plan`] with the
//! replicated state and a [`PlacementInput`], and proposes the resulting changes through Raft.
//!
//! A shard's *target nodes* are the nodes that should store its replicas. A target without a replica becomes
//! a *joiner*: a replica that is still catching up. A replica on any other node is removed after all targets
//! are in sync. A target is replaced if its node is permanently lost, is draining, or has much more load than
//! the others. A node becomes a target only if the replica fits on its disk.
//!
//! Placement never promotes a joiner to the in-sync set, because only the primary knows when the joiner has
//! caught up.

mod disk_capacity;
mod moves;
mod node_loads;
mod rebalance;

use std::collections::{BTreeMap, BTreeSet};

use tricord_model::{NodeId, ShardId};
use tricord_routing::ShardConfig;

use crate::state::{ClusterState, MetadataCommand, PlacementChange};

pub use disk_capacity::ClusterDiskUsage;
use disk_capacity::RemainingCapacity;
use node_loads::NodeLoads;

/// Maximum number of replicas that may catch up on one node concurrently.
const MAX_JOINING_PER_NODE: usize = 16;

/// Inputs to placement that are not in the replicated state. They come from the leader's clock and from
/// heartbeats.
#[derive(Clone, Debug, Default)]
pub struct PlacementInput {
    /// Nodes that are considered permanently lost. Their replicas are rebuilt on other nodes.
    pub gone: BTreeSet<NodeId>,
    /// Whether the initial data nodes have had enough time to register.
    pub may_place_initially: bool,
    /// Whether the set of live nodes has been stable for long enough to rebalance.
    pub may_rebalance: bool,
    /// Shards whose configuration has changed too recently for rebalancing to move them.
    pub recently_changed: BTreeSet<ShardId>,
    /// The load of each shard, in additive units. A shard without an entry has weight 0.
    pub weights: BTreeMap<ShardId, u64>,
    /// Replica sizes and the free capacity of each node.
    pub disk_usage: ClusterDiskUsage,
}

/// Returns the zone of `node`, or an empty string if it has none.
fn node_zone(state: &ClusterState, node: NodeId) -> &str {
    state.nodes.get(&node).map_or("", |node| node.info.zone.as_str())
}

/// Returns true if `zone` is not empty and one of `nodes` is in it.
fn is_zone_used(state: &ClusterState, zone: &str, mut nodes: impl Iterator<Item = NodeId>) -> bool {
    !zone.is_empty() && nodes.any(|node| node_zone(state, node) == zone)
}

/// Returns the next placement changes. Apply them and call this again until it returns no changes.
#[must_use]
pub fn plan(state: &ClusterState, input: &PlacementInput) -> Vec<PlacementChange> {
    if !state.is_bootstrapped() {
        return Vec::new();
    }
    if state.shards.iter().any(|config| config.primary.is_none()) {
        return if input.may_place_initially { plan_initial_placement(state) } else { Vec::new() };
    }

    let mut loads = NodeLoads::new(state, &input.gone);
    let mut capacity = RemainingCapacity::new(state, &input.disk_usage);
    let mut changes: Vec<PlacementChange> = Vec::new();
    for (config, targets) in state.shards.iter().zip(&state.target_nodes) {
        let new_targets = reassign_replicas(state, (config, targets), &mut loads, &mut capacity);
        if new_targets != *targets {
            changes.push(PlacementChange::SetTargetNodes {
                shard: config.shard,
                from: targets.clone(),
                to: new_targets.clone(),
            });
        }
        if let Some(next) = next_config(state, config, &new_targets, &mut loads) {
            changes.push(PlacementChange::Configure { expected: config.epoch, config: next });
        }
    }

    // Rebalancing counts the replicas of each node by the targets in `state`, so these must be current.
    let changes_targets =
        changes.iter().any(|change| matches!(change, PlacementChange::SetTargetNodes { .. }));
    if input.may_rebalance && !changes_targets {
        changes.extend(rebalance::plan_round(moves::MovePlan::new(state, input, capacity), &loads.staying));
    }
    changes
}

/// Plans the initial placement. All shards are empty, so their replicas start in sync.
fn plan_initial_placement(state: &ClusterState) -> Vec<PlacementChange> {
    let mut loads = NodeLoads::new(state, &BTreeSet::new());
    let candidates = state.data_nodes().filter(|node| node.alive && !node.draining).count();
    if candidates < state.min_insync.max(1) as usize {
        return Vec::new();
    }

    let replica_count = candidates.min(state.replicas as usize);
    let mut changes = Vec::new();
    for config in state.shards.iter().filter(|config| config.primary.is_none()) {
        let mut targets = Vec::with_capacity(replica_count);
        while targets.len() < replica_count
            && let Some(target) = loads.assign_target(state, &targets, |_| true)
        {
            targets.push(target);
        }
        let primary = loads.assign_primary(&targets);

        let from = state.target_nodes.get(config.shard.0 as usize).cloned().unwrap_or_default();
        changes.push(PlacementChange::SetTargetNodes { shard: config.shard, from, to: targets.clone() });
        let config = ShardConfig { primary, in_sync: targets, joining: Vec::new(), ..config.clone() };
        changes.push(PlacementChange::Configure { expected: config.epoch, config });
    }
    changes
}

/// Returns the new target nodes of a shard.
fn reassign_replicas(
    state: &ClusterState,
    (config, targets): (&ShardConfig, &[NodeId]),
    loads: &mut NodeLoads,
    capacity: &mut RemainingCapacity<'_>,
) -> Vec<NodeId> {
    let replica_count = (state.replicas as usize).min(loads.staying.len());

    let (mut new_targets, dropped): (Vec<NodeId>, Vec<NodeId>) = targets.iter().partition(|target| {
        let is_staying = loads.staying.contains(*target);
        is_staying && !(state.is_alive(**target) && capacity.release_if_overcommitted(**target, config))
    });

    while new_targets.len() > state.replicas as usize
        && let Some(surplus) = loads.release_target(state, config, &new_targets)
    {
        new_targets.retain(|target| *target != surplus);
    }

    while new_targets.len() < replica_count {
        let fits = |node| capacity.fits(node, config);
        let Some(target) = loads.assign_target(state, &new_targets, fits) else { break };
        capacity.reserve(target, config);
        new_targets.push(target);
    }

    // No other live node has capacity. Keep the replica on a draining node for now rather than reduce the
    // replica count.
    if new_targets.len() < replica_count {
        let can_stay = |node: &&NodeId| state.is_alive(**node) && !new_targets.contains(node);
        let staying: Vec<NodeId> = config.in_sync.iter().filter(can_stay).copied().collect();
        new_targets.extend(staying.into_iter().take(replica_count - new_targets.len()));
    }

    // Keep a draining or lost target rather than drop below `min_insync`.
    let missing = (state.min_insync as usize).saturating_sub(new_targets.len());
    let fallbacks: Vec<NodeId> = dropped.into_iter().filter(|target| !new_targets.contains(target)).collect();
    new_targets.extend(fallbacks.into_iter().take(missing));
    new_targets
}

/// Returns the shards whose replicas could not move to any other node if `node` were drained now.
pub(crate) fn unmovable_shards(state: &ClusterState, input: &PlacementInput, node: NodeId) -> Vec<ShardId> {
    let mut state = state.clone();
    state.apply(MetadataCommand::Drain { node, undo: false });
    let mut loads = NodeLoads::new(&state, &input.gone);
    let mut capacity = RemainingCapacity::new(&state, &input.disk_usage);
    let mut unmovable = Vec::new();
    for (config, targets) in state.shards.iter().zip(&state.target_nodes) {
        if reassign_replicas(&state, (config, targets), &mut loads, &mut capacity).contains(&node) {
            unmovable.push(config.shard);
        }
    }
    unmovable
}

/// Returns the next configuration of a shard, or `None` if it needs no change.
fn next_config(
    state: &ClusterState,
    config: &ShardConfig,
    targets: &[NodeId],
    loads: &mut NodeLoads,
) -> Option<ShardConfig> {
    let mut next = config.clone();
    let live: Vec<NodeId> = config.in_sync.iter().copied().filter(|node| state.is_alive(*node)).collect();
    let in_service: Vec<NodeId> = live.iter().copied().filter(|node| !state.is_demoted(*node)).collect();
    if !config.primary.is_some_and(|primary| state.is_alive(primary)) {
        // Without a live in-sync replica the shard must wait, because any other replica may be missing
        // acknowledged writes.
        next.primary = Some(loads.assign_primary(if in_service.is_empty() { &live } else { &in_service })?);
        // If too few replicas are alive, the dead ones stay in the in-sync set: writes wait for them, and
        // reads continue.
        if live.len() >= state.min_insync as usize {
            next.in_sync = live;
        }
    } else if config.primary.is_some_and(|primary| state.is_demoted(primary)) {
        next.primary = loads.assign_primary(&in_service).or(config.primary);
    }

    // As a joiner, a demoted node delays no write, and can quickly replace another node that fails.
    if in_service.len() >= state.min_insync.max(1) as usize {
        next.joining.extend(next.in_sync.extract_if(.., |node| state.is_demoted(*node)));
    }

    remove_surplus_replicas(state, &mut next, targets, loads);
    next.joining.retain(|node| targets.contains(node) && state.is_alive(*node));
    for target in targets {
        let joining = loads.joining.entry(*target).or_default();
        let has_capacity = *joining < MAX_JOINING_PER_NODE || state.is_demoted(*target);
        if state.is_alive(*target) && !next.has_replica(*target) && has_capacity {
            next.joining.push(*target);
            *joining += 1;
        }
    }
    (next != *config).then_some(next)
}

/// Removes the replicas on non-target nodes once all targets are alive and in sync.
fn remove_surplus_replicas(
    state: &ClusterState,
    next: &mut ShardConfig,
    targets: &[NodeId],
    loads: &mut NodeLoads,
) {
    let complete = targets.iter().all(|target| next.in_sync.contains(target) && state.is_alive(*target));
    if !complete || targets.len() < state.min_insync.max(1) as usize || next.in_sync.len() == targets.len() {
        return;
    }
    next.in_sync.retain(|node| targets.contains(node));
    if !next.primary.is_some_and(|primary| targets.contains(&primary)) {
        next.primary = loads.assign_primary(targets);
    }
}

#[cfg(test)]
pub(crate) mod tests;
