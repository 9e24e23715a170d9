//! Rebalancing, one step at a time. It first equalizes the number of primaries and replicas per node, and
//! then the load, by swapping a high-load shard for one with less load.

use tricord_model::{NodeId, ShardId};
use tricord_routing::{NodeInfo, ShardConfig};

use super::{Facts, Loads, Rooms, shares_zone};
use crate::state::{Change, State};

/// Two nodes are balanced if their loads differ by less than this percentage of the mean load.
const EVEN_PERCENT: u64 = 25;
/// A swap has a cost, so it must reduce the load difference by at least this percentage of the mean load.
const GAIN_PERCENT: u64 = 10;

/// Returns the changes of one rebalancing step. Returns none if no step is worthwhile, a node is dead, or a
/// replica is still joining.
pub(super) fn even_out(state: &State, facts: &Facts, loads: &Loads, rooms: &Rooms<'_>) -> Vec<Change> {
    let stays = |node: &&NodeInfo| !node.draining;
    let nodes: Vec<NodeId> = state.data_nodes().filter(stays).map(|node| node.id).collect();
    let is_busy = state.shards.iter().any(|config| !config.joining.is_empty());
    if is_busy || nodes.iter().any(|node| !state.is_alive(*node)) {
        return Vec::new();
    }
    let primaries = Primaries { state, facts };
    let copies = Copies { state, facts, rooms };
    let step = one_over(&primaries, &nodes, |node| loads.primaries(node))
        .or_else(|| one_over(&copies, &nodes, |node| loads.copies(node)));
    match step {
        Some(change) => vec![change],
        None => swap(&primaries, &nodes).or_else(|| swap(&copies, &nodes)).unwrap_or_default(),
    }
}

/// A way to move load between nodes: by moving primaries or by moving replicas.
trait Movable {
    /// Returns the weight and ID of each shard that can be moved from `node`.
    fn on(&self, node: NodeId) -> Vec<(u64, ShardId)>;

    /// Returns the change that moves `shard` between the two nodes, or `None` if the move is not allowed.
    fn change(&self, shard: ShardId, from: NodeId, to: NodeId) -> Option<Change>;

    fn load(&self, node: NodeId) -> u64 {
        self.on(node).iter().map(|(weight, _)| weight).sum()
    }
}

/// Moves the primary role to another in-sync replica.
struct Primaries<'a> {
    state: &'a State,
    facts: &'a Facts,
}

/// Moves a replica to a node that has no replica of the shard and enough disk capacity.
struct Copies<'a> {
    state: &'a State,
    facts: &'a Facts,
    rooms: &'a Rooms<'a>,
}

fn weight(facts: &Facts, shard: ShardId) -> u64 {
    facts.weights.get(&shard).copied().unwrap_or(0)
}

impl Movable for Primaries<'_> {
    fn on(&self, node: NodeId) -> Vec<(u64, ShardId)> {
        let led = self.state.shards.iter().filter(|config| config.primary == Some(node));
        led.map(|config| (weight(self.facts, config.shard), config.shard)).collect()
    }

    fn change(&self, shard: ShardId, _from: NodeId, to: NodeId) -> Option<Change> {
        let config = self.state.shards.get(shard.0 as usize).filter(|config| config.in_sync.contains(&to))?;
        let next = ShardConfig { primary: Some(to), ..config.clone() };
        Some(Change::Configure { expected: config.epoch, config: next })
    }
}

impl Movable for Copies<'_> {
    fn on(&self, node: NodeId) -> Vec<(u64, ShardId)> {
        let shards = (0..).map(ShardId).zip(&self.state.homes);
        let here = shards.filter(|(_, homes)| homes.contains(&node));
        here.map(|(shard, _)| (weight(self.facts, shard), shard)).collect()
    }

    fn change(&self, shard: ShardId, from: NodeId, to: NodeId) -> Option<Change> {
        let homes = self.state.homes.get(shard.0 as usize)?;
        let rest: Vec<NodeId> = homes.iter().copied().filter(|home| *home != from).collect();
        // A move must not reduce the number of zones that have a replica.
        let fits = rest.len() + 1 == homes.len()
            && !homes.contains(&to)
            && self.state.shards.get(shard.0 as usize).is_some_and(|config| self.rooms.fits(to, config))
            && (!shares_zone(self.state, to, &rest) || shares_zone(self.state, from, &rest));
        let after = rest.into_iter().chain([to]).collect();
        fits.then(|| Change::Home { shard, from: homes.clone(), to: after })
    }
}

/// Returns the `(more loaded, less loaded)` node pairs whose loads differ by at least `min_gap`, starting
/// with the most loaded node.
fn uneven<L: Copy + Ord + std::ops::Add<Output = L>>(
    nodes: &[NodeId],
    load: impl Fn(NodeId) -> L,
    by: L,
) -> impl Iterator<Item = (NodeId, NodeId)> {
    let mut by_load: Vec<(L, NodeId)> = nodes.iter().map(|node| (load(*node), *node)).collect();
    by_load.sort_unstable();
    by_load.clone().into_iter().rev().flat_map(move |most| {
        let less = by_load.clone().into_iter().take_while(move |least| least.0 + by <= most.0);
        less.map(move |least| (most.1, least.1))
    })
}

/// Moves one shard between two nodes whose counts differ by at least two. Picks the shard that minimizes
/// their remaining load difference.
fn one_over(what: &impl Movable, nodes: &[NodeId], count: impl Fn(NodeId) -> usize) -> Option<Change> {
    uneven(nodes, count, 2).find_map(|(most, least)| {
        let gap = what.load(most).abs_diff(what.load(least));
        let heavier = what.load(most) >= what.load(least);
        let left = |weight: u64| if heavier { gap.abs_diff(2 * weight) } else { gap + 2 * weight };
        let movable = what.on(most).into_iter();
        let movable =
            movable.filter_map(|(weight, shard)| Some((left(weight), what.change(shard, most, least)?)));
        movable.min_by_key(|(left, _)| *left).map(|(_, change)| change)
    })
}

/// Swaps a high-load shard for one with less load on another node, which keeps the counts unchanged.
fn swap(what: &impl Movable, nodes: &[NodeId]) -> Option<Vec<Change>> {
    let total: u64 = nodes.iter().map(|node| what.load(*node)).sum();
    let mean = total / (nodes.len() as u64).max(1);
    let tolerated = (mean / 100 * EVEN_PERCENT).max(1);
    uneven(nodes, |node| what.load(node), tolerated).find_map(|(most, least)| {
        let gap = what.load(most) - what.load(least);
        let mut light: Vec<(u64, Change)> = what
            .on(least)
            .into_iter()
            .filter_map(|(weight, shard)| Some((weight, what.change(shard, least, most)?)))
            .collect();
        light.sort_by_key(|(weight, _)| *weight);
        let heavy = what.on(most).into_iter();
        let heavy = heavy.filter_map(|(weight, shard)| Some((weight, what.change(shard, most, least)?)));
        // Pair each shard with the return move that leaves the smallest gap. An ideal swap moves half of the
        // gap.
        let pairs = heavy.filter_map(|(weight, change)| {
            let behind = light.partition_point(|(lighter, _)| weight.saturating_sub(gap / 2) > *lighter);
            let near = [behind.checked_sub(1), Some(behind)].into_iter().flatten();
            let near = near.filter_map(|at| light.get(at)).filter(|(lighter, _)| *lighter < weight);
            let left = near.map(|(lighter, back)| (gap.abs_diff(2 * (weight - lighter)), back));
            let (left, back) = left.min_by_key(|(left, _)| *left)?;
            Some((left, [change, back.clone()]))
        });
        let (left, changes) = pairs.min_by_key(|(left, _)| *left)?;
        let gain = gap.saturating_sub(left);
        (gain >= (mean / 100 * GAIN_PERCENT).max(1)).then(|| changes.to_vec())
    })
}
