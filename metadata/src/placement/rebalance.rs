//! Rebalancing, one step at a time. It first equalizes the number of primaries and replicas per node, and
//! then the load, by swapping a high-load shard for one with less load.

use tricord_model::{NodeId, ShardId};
use tricord_routing::{NodeInfo, ShardConfig};

use super::{NodeLoads, PlacementInput, RemainingCapacity, shares_zone};
use crate::state::{ClusterState, PlacementChange};

/// Two nodes are balanced if their loads differ by less than this percentage of the mean load.
const MIN_IMBALANCE_PERCENT: u64 = 25;
/// A swap has a cost, so it must reduce the load difference by at least this percentage of the mean load.
const MIN_GAIN_PERCENT: u64 = 10;

/// Returns the changes of one rebalancing step. Returns none if no step is worthwhile, a node is dead, or a
/// replica is still joining.
pub(super) fn plan_rebalance(
    state: &ClusterState,
    input: &PlacementInput,
    loads: &NodeLoads,
    capacity: &RemainingCapacity<'_>,
) -> Vec<PlacementChange> {
    let is_staying = |node: &&NodeInfo| !node.draining;
    let nodes: Vec<NodeId> = state.data_nodes().filter(is_staying).map(|node| node.id).collect();
    let is_busy = state.shards.iter().any(|config| !config.joining.is_empty());
    if is_busy || nodes.iter().any(|node| !state.is_alive(*node)) {
        return Vec::new();
    }

    let primaries = PrimaryMoves { state, input };
    let replicas = ReplicaMoves { state, input, capacity };
    let step = balance_counts(&primaries, &nodes, |node| loads.primaries(node))
        .or_else(|| balance_counts(&replicas, &nodes, |node| loads.replicas(node)));
    match step {
        Some(change) => vec![change],
        None => {
            balance_load(&primaries, &nodes).or_else(|| balance_load(&replicas, &nodes)).unwrap_or_default()
        }
    }
}

/// A way to move load between nodes: by moving primaries or by moving replicas.
trait MoveStrategy {
    /// Returns the weight and ID of each shard that can be moved from `node`.
    fn shards_on(&self, node: NodeId) -> Vec<(u64, ShardId)>;

    /// Returns the change that moves `shard` between the two nodes, or `None` if the move is not allowed.
    fn plan_move(&self, shard: ShardId, from: NodeId, to: NodeId) -> Option<PlacementChange>;

    fn load(&self, node: NodeId) -> u64 {
        self.shards_on(node).iter().map(|(weight, _)| weight).sum()
    }
}

/// Moves the primary role to another in-sync replica.
struct PrimaryMoves<'a> {
    state: &'a ClusterState,
    input: &'a PlacementInput,
}

/// Moves a replica to a node that has no replica of the shard and enough disk capacity.
struct ReplicaMoves<'a> {
    state: &'a ClusterState,
    input: &'a PlacementInput,
    capacity: &'a RemainingCapacity<'a>,
}

fn weight(input: &PlacementInput, shard: ShardId) -> u64 {
    input.weights.get(&shard).copied().unwrap_or(0)
}

impl MoveStrategy for PrimaryMoves<'_> {
    fn shards_on(&self, node: NodeId) -> Vec<(u64, ShardId)> {
        let primary_shards = self.state.shards.iter().filter(|config| config.primary == Some(node));
        primary_shards.map(|config| (weight(self.input, config.shard), config.shard)).collect()
    }

    fn plan_move(&self, shard: ShardId, _from: NodeId, to: NodeId) -> Option<PlacementChange> {
        let config = self.state.shards.get(shard.0 as usize).filter(|config| config.in_sync.contains(&to))?;
        let next = ShardConfig { primary: Some(to), ..config.clone() };
        Some(PlacementChange::Configure { expected: config.epoch, config: next })
    }
}

impl MoveStrategy for ReplicaMoves<'_> {
    fn shards_on(&self, node: NodeId) -> Vec<(u64, ShardId)> {
        let shards = (0..).map(ShardId).zip(&self.state.target_nodes);
        let assigned = shards.filter(|(_, targets)| targets.contains(&node));
        assigned.map(|(shard, _)| (weight(self.input, shard), shard)).collect()
    }

    fn plan_move(&self, shard: ShardId, from: NodeId, to: NodeId) -> Option<PlacementChange> {
        let targets = self.state.target_nodes.get(shard.0 as usize)?;
        let other_targets: Vec<NodeId> = targets.iter().copied().filter(|target| *target != from).collect();
        // A move must not reduce the number of zones that have a replica.
        let is_allowed = other_targets.len() + 1 == targets.len()
            && !targets.contains(&to)
            && self.state.shards.get(shard.0 as usize).is_some_and(|config| self.capacity.fits(to, config))
            && (!shares_zone(self.state, to, &other_targets)
                || shares_zone(self.state, from, &other_targets));
        let new_targets = other_targets.into_iter().chain([to]).collect();
        is_allowed.then(|| PlacementChange::SetTargetNodes { shard, from: targets.clone(), to: new_targets })
    }
}

/// Returns the `(more loaded, less loaded)` node pairs whose loads differ by at least `min_gap`, starting
/// with the most loaded node.
fn imbalanced_pairs<L: Copy + Ord + std::ops::Add<Output = L>>(
    nodes: &[NodeId],
    load: impl Fn(NodeId) -> L,
    min_gap: L,
) -> impl Iterator<Item = (NodeId, NodeId)> {
    let mut by_load: Vec<(L, NodeId)> = nodes.iter().map(|node| (load(*node), *node)).collect();
    by_load.sort_unstable();
    by_load.clone().into_iter().rev().flat_map(move |high| {
        let less_loaded = by_load.clone().into_iter().take_while(move |low| low.0 + min_gap <= high.0);
        less_loaded.map(move |low| (high.1, low.1))
    })
}

/// Moves one shard between two nodes whose primary or replica counts differ by at least two. Picks the shard
/// that leaves the smallest load difference between the nodes.
fn balance_counts(
    strategy: &impl MoveStrategy,
    nodes: &[NodeId],
    count: impl Fn(NodeId) -> usize,
) -> Option<PlacementChange> {
    imbalanced_pairs(nodes, count, 2).find_map(|(high, low)| {
        let gap = strategy.load(high).abs_diff(strategy.load(low));
        let high_has_more_load = strategy.load(high) >= strategy.load(low);
        let remaining_gap =
            |weight: u64| if high_has_more_load { gap.abs_diff(2 * weight) } else { gap + 2 * weight };
        let movable = strategy.shards_on(high).into_iter();
        let movable = movable.filter_map(|(weight, shard)| {
            Some((remaining_gap(weight), strategy.plan_move(shard, high, low)?))
        });
        movable.min_by_key(|(remaining_gap, _)| *remaining_gap).map(|(_, change)| change)
    })
}

/// Swaps a high-load shard for one with less load on another node, which keeps the counts unchanged.
fn balance_load(strategy: &impl MoveStrategy, nodes: &[NodeId]) -> Option<Vec<PlacementChange>> {
    let total: u64 = nodes.iter().map(|node| strategy.load(*node)).sum();
    let mean = total / (nodes.len() as u64).max(1);
    let min_gap = (mean / 100 * MIN_IMBALANCE_PERCENT).max(1);

    imbalanced_pairs(nodes, |node| strategy.load(node), min_gap).find_map(|(high, low)| {
        let gap = strategy.load(high) - strategy.load(low);
        let mut return_moves: Vec<(u64, PlacementChange)> = strategy
            .shards_on(low)
            .into_iter()
            .filter_map(|(weight, shard)| Some((weight, strategy.plan_move(shard, low, high)?)))
            .collect();
        return_moves.sort_by_key(|(weight, _)| *weight);

        let forward_moves = strategy.shards_on(high).into_iter();
        let forward_moves =
            forward_moves.filter_map(|(weight, shard)| Some((weight, strategy.plan_move(shard, high, low)?)));

        // Pair each shard with the move in the opposite direction that leaves the smallest load gap. An ideal
        // swap transfers half of the gap.
        let pairs = forward_moves.filter_map(|(weight, change)| {
            let split =
                return_moves.partition_point(|(lighter, _)| weight.saturating_sub(gap / 2) > *lighter);
            let nearest = [split.checked_sub(1), Some(split)].into_iter().flatten();
            let nearest =
                nearest.filter_map(|index| return_moves.get(index)).filter(|(lighter, _)| *lighter < weight);
            let options =
                nearest.map(|(lighter, return_move)| (gap.abs_diff(2 * (weight - lighter)), return_move));
            let (remaining_gap, return_move) = options.min_by_key(|(remaining_gap, _)| *remaining_gap)?;
            Some((remaining_gap, [change, return_move.clone()]))
        });

        let (remaining_gap, changes) = pairs.min_by_key(|(remaining_gap, _)| *remaining_gap)?;
        let gain = gap.saturating_sub(remaining_gap);
        (gain >= (mean / 100 * MIN_GAIN_PERCENT).max(1)).then(|| changes.to_vec())
    })
}
