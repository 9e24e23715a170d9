//! Replica placement and primary selection. The functions are pure: the leader calls [`plan`] with the
//! replicated state and a [`Facts`], and proposes the resulting changes through Raft.
//!
//! A shard's *target nodes* are the nodes that should store its replicas. A target without a replica joins
//! the shard, and a replica on any other node is removed after all targets are in sync. A target is replaced
//! if its node is gone permanently, is draining, or has much more load than the others. A node becomes a
//! target only if the replica fits on its disk.
//!
//! Placement never promotes a joiner to the in-sync set, because only the primary knows when the joiner has
//! caught up.

mod even;
mod space;

use std::collections::{BTreeMap, BTreeSet};

use tricord_model::{NodeId, ShardId};
use tricord_routing::{NodeInfo, ShardConfig};

use crate::state::{Change, Command, State};

use space::Rooms;
pub use space::Space;

/// Maximum number of replicas that may catch up on one node concurrently.
const MAX_JOINING_PER_NODE: usize = 16;

/// Inputs to placement that are not in the replicated state. They come from the leader's clock and from
/// heartbeats.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// Nodes that are considered permanently lost. Their replicas are rebuilt on other nodes.
    pub gone: BTreeSet<NodeId>,
    /// Whether the initial data nodes have had enough time to register.
    pub settled: bool,
    /// Whether the cluster has been stable for long enough to rebalance.
    pub calm: bool,
    /// The load of each shard, in additive units. A shard without an entry has weight 0.
    pub weights: BTreeMap<ShardId, u64>,
    /// Replica sizes and the free capacity of each node.
    pub space: Space,
}

/// Replica, primary and joiner counts per node, updated while a plan is built.
struct Loads {
    copies: BTreeMap<NodeId, usize>,
    primaries: BTreeMap<NodeId, usize>,
    joining: BTreeMap<NodeId, usize>,
}

impl Loads {
    fn of(state: &State) -> Self {
        let mut loads =
            Self { copies: BTreeMap::new(), primaries: BTreeMap::new(), joining: BTreeMap::new() };
        for node in state.data_nodes() {
            loads.copies.insert(node.id, 0);
            loads.primaries.insert(node.id, 0);
        }
        for node in state.homes.iter().flatten() {
            *loads.copies.entry(*node).or_default() += 1;
        }
        for config in &state.shards {
            if let Some(primary) = config.primary {
                *loads.primaries.entry(primary).or_default() += 1;
            }
            for node in &config.joining {
                *loads.joining.entry(*node).or_default() += 1;
            }
        }
        loads
    }

    fn copies(&self, node: NodeId) -> usize {
        self.copies.get(&node).copied().unwrap_or(0)
    }

    fn primaries(&self, node: NodeId) -> usize {
        self.primaries.get(&node).copied().unwrap_or(0)
    }

    /// Picks the least loaded of `nodes` as primary and increments its count.
    fn take_primary(&mut self, nodes: &[NodeId]) -> Option<NodeId> {
        let chosen =
            nodes.iter().copied().min_by_key(|node| (self.primaries(*node), self.copies(*node), *node))?;
        *self.primaries.entry(chosen).or_default() += 1;
        Some(chosen)
    }

    /// Picks an additional target and increments its count. Prefers a zone that `targets` does not use yet,
    /// then the node with the fewest replicas.
    fn take_home(&mut self, state: &State, candidates: &[NodeId], homes: &[NodeId]) -> Option<NodeId> {
        let free = candidates.iter().copied().filter(|node| !homes.contains(node));
        let chosen = free.min_by_key(|node| (shares_zone(state, *node, homes), self.copies(*node), *node))?;
        *self.copies.entry(chosen).or_default() += 1;
        Some(chosen)
    }
}

/// Returns true if `node` has a zone and another node in `others` is in the same zone.
fn shares_zone(state: &State, node: NodeId, others: &[NodeId]) -> bool {
    let zone = |node: &NodeId| {
        state.nodes.get(node).map(|node| node.info.zone.as_str()).filter(|zone| !zone.is_empty())
    };
    let own = zone(&node);
    own.is_some() && others.iter().filter(|other| **other != node).any(|other| zone(other) == own)
}

/// Returns the next placement changes. Apply them and call this again until it returns no changes.
#[must_use]
pub fn plan(state: &State, facts: &Facts) -> Vec<Change> {
    if !state.is_bootstrapped() {
        return Vec::new();
    }
    if state.shards.iter().any(|config| config.primary.is_none()) {
        return if facts.settled { place(state) } else { Vec::new() };
    }
    let (mut loads, mut rooms) = (Loads::of(state), Rooms::of(state, &facts.space));
    let mut changes: Vec<Change> = Vec::new();
    for (config, homes) in state.shards.iter().zip(&state.homes) {
        let wanted = rehome(state, facts, (config, homes), &mut loads, &mut rooms);
        if wanted != *homes {
            changes.push(Change::Home { shard: config.shard, from: homes.clone(), to: wanted.clone() });
        }
        if let Some(next) = step(state, config, &wanted, &mut loads) {
            changes.push(Change::Configure { expected: config.epoch, config: next });
        }
    }
    if changes.is_empty() && facts.calm {
        changes.extend(even::even_out(state, facts, &loads, &rooms));
    }
    changes
}

/// Plans the initial placement. All shards are empty, so their replicas start in sync.
fn place(state: &State) -> Vec<Change> {
    let usable = |node: &&NodeInfo| node.alive && !node.draining;
    let candidates: Vec<NodeId> = state.data_nodes().filter(usable).map(|node| node.id).collect();
    if candidates.len() < state.min_insync.max(1) as usize {
        return Vec::new();
    }
    let copies = candidates.len().min(state.replicas as usize);
    let mut loads = Loads::of(state);
    let mut changes = Vec::new();
    for config in state.shards.iter().filter(|config| config.primary.is_none()) {
        let mut homes = Vec::with_capacity(copies);
        while homes.len() < copies
            && let Some(home) = loads.take_home(state, &candidates, &homes)
        {
            homes.push(home);
        }
        let primary = loads.take_primary(&homes);
        let from = state.homes.get(config.shard.0 as usize).cloned().unwrap_or_default();
        changes.push(Change::Home { shard: config.shard, from, to: homes.clone() });
        let config = ShardConfig { primary, in_sync: homes, joining: Vec::new(), ..config.clone() };
        changes.push(Change::Configure { expected: config.epoch, config });
    }
    changes
}

/// Returns the new target nodes of a shard.
fn rehome(
    state: &State,
    facts: &Facts,
    (config, homes): (&ShardConfig, &[NodeId]),
    loads: &mut Loads,
    rooms: &mut Rooms<'_>,
) -> Vec<NodeId> {
    let stays = |node: &NodeInfo| !node.draining && !facts.gone.contains(&node.id);
    let usable: Vec<&NodeInfo> = state.data_nodes().filter(|node| stays(node)).collect();
    let candidates: Vec<NodeId> = usable.iter().filter(|node| node.alive).map(|node| node.id).collect();
    let wanted = (state.replicas as usize).min(usable.len());
    let (mut kept, left): (Vec<NodeId>, Vec<NodeId>) = homes.iter().partition(|home| {
        let is_usable = usable.iter().any(|node| node.id == **home);
        is_usable && !(candidates.contains(home) && rooms.takes_back(**home, config))
    });
    while kept.len() < wanted {
        let fitting: Vec<NodeId> =
            candidates.iter().copied().filter(|node| rooms.fits(*node, config)).collect();
        let Some(home) = loads.take_home(state, &fitting, &kept) else { break };
        rooms.promise(home, config);
        kept.push(home);
    }
    // No other live node has capacity. Keep the replica on a draining node for now rather than reduce the
    // replica count.
    if kept.len() < wanted {
        let stay = |node: &&NodeId| state.is_alive(**node) && !kept.contains(node);
        let stay: Vec<NodeId> = config.in_sync.iter().filter(stay).copied().collect();
        kept.extend(stay.into_iter().take(wanted - kept.len()));
    }
    // Keep a draining or lost target rather than drop below `min_insync`.
    let missing = (state.min_insync as usize).saturating_sub(kept.len());
    let rest: Vec<NodeId> = left.into_iter().filter(|home| !kept.contains(home)).collect();
    kept.extend(rest.into_iter().take(missing));
    kept
}

/// Returns the shards whose replicas could not move to any other node if `node` were drained now.
pub(crate) fn stuck(state: &State, facts: &Facts, node: NodeId) -> Vec<ShardId> {
    let mut state = state.clone();
    state.apply(Command::Drain { node, undo: false });
    let (mut loads, mut rooms) = (Loads::of(&state), Rooms::of(&state, &facts.space));
    let mut stuck = Vec::new();
    for (config, homes) in state.shards.iter().zip(&state.homes) {
        if rehome(&state, facts, (config, homes), &mut loads, &mut rooms).contains(&node) {
            stuck.push(config.shard);
        }
    }
    stuck
}

/// Returns the next configuration of a shard, or `None` if it needs no change.
fn step(state: &State, config: &ShardConfig, homes: &[NodeId], loads: &mut Loads) -> Option<ShardConfig> {
    let mut next = config.clone();
    let live: Vec<NodeId> = config.in_sync.iter().copied().filter(|node| state.is_alive(*node)).collect();
    if !config.primary.is_some_and(|primary| state.is_alive(primary)) {
        // Without a live in-sync replica the shard must wait, because any other replica may be missing
        // acknowledged writes.
        next.primary = Some(loads.take_primary(&live)?);
        // If too few replicas are alive, the dead ones stay in the in-sync set: writes wait for them, and
        // reads continue.
        if live.len() >= state.min_insync as usize {
            next.in_sync = live;
        }
    }
    leave(state, &mut next, homes, loads);
    next.joining.retain(|node| homes.contains(node) && state.is_alive(*node));
    for home in homes {
        let joining = loads.joining.entry(*home).or_default();
        if state.is_alive(*home) && !next.holds(*home) && *joining < MAX_JOINING_PER_NODE {
            next.joining.push(*home);
            *joining += 1;
        }
    }
    (next != *config).then_some(next)
}

/// Removes the replicas on non-target nodes once all targets are alive and in sync.
fn leave(state: &State, next: &mut ShardConfig, homes: &[NodeId], loads: &mut Loads) {
    let complete = homes.iter().all(|home| next.in_sync.contains(home) && state.is_alive(*home));
    if !complete || homes.len() < state.min_insync.max(1) as usize || next.in_sync.len() == homes.len() {
        return;
    }
    next.in_sync.retain(|node| homes.contains(node));
    if !next.primary.is_some_and(|primary| homes.contains(&primary)) {
        next.primary = loads.take_primary(homes);
    }
}

#[cfg(test)]
pub(crate) mod tests;
