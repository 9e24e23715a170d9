//! Rebalancing among the live nodes, in rounds of concurrent moves. A round equalizes the number of primaries
//! per node, spreads replicas over more zones, and equalizes the number of replicas. If that needs no move, it
//! equalizes the load by swapping high-load shards for shards with less load.
//!
//! A round does not wait for the copies of earlier rounds, except on the nodes that these occupy.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tricord_model::NodeId;

use super::moves::{MAX_COPIES_PER_NODE, MoveKind, MovePlan, ShardMove};
use super::node_zone;
use crate::state::PlacementChange;

/// Two nodes are balanced if their loads differ by less than this percentage of the mean load.
const MIN_IMBALANCE_PERCENT: u64 = 25;
/// A swap has a cost, so it must reduce the load difference by at least this percentage of the mean load.
const MIN_GAIN_PERCENT: u64 = 10;
/// Number of nodes in the cluster, and in its own zone, with which a node tries to swap replicas in a round.
const MAX_SWAP_PARTNERS: usize = 8;
/// Spreading over zones fills a node up to this percentage of the mean replica count. Without a limit, the
/// first node of a new zone would receive a replica of every shard.
const MAX_ZONE_FILL_PERCENT: usize = 150;

/// The conditions under which replicas move to the nodes with the fewest replicas.
#[derive(Clone, Copy)]
struct FillRule {
    /// The minimum number of zones that the shard gains.
    min_zone_gain: i8,
    /// The minimum difference between the replica counts of the two nodes, if there is one.
    min_gap: Option<usize>,
    /// Replicas leave a node only while it has more than this many.
    min_replicas: usize,
    /// A node receives replicas only while it has fewer than this many.
    max_replicas: usize,
}

/// Returns the changes of one rebalancing round, or none if no move is worthwhile or can start now.
/// `staying` has the data nodes that are neither draining nor permanently lost.
pub(super) fn plan_round(mut plan: MovePlan<'_>, staying: &BTreeSet<NodeId>) -> Vec<PlacementChange> {
    let state = plan.state;
    let nodes: Vec<NodeId> = staying.iter().copied().filter(|node| state.is_in_service(*node)).collect();
    if nodes.len() < 2 {
        return Vec::new();
    }

    let total: usize = state.target_nodes.iter().map(Vec::len).sum();
    let max_replicas = (total * MAX_ZONE_FILL_PERCENT / 100).div_ceil(staying.len());
    let by_zones = FillRule { min_zone_gain: 1, min_gap: None, min_replicas: 0, max_replicas };
    let mut by_counts =
        FillRule { min_zone_gain: 0, min_gap: Some(2), min_replicas: 0, max_replicas: usize::MAX };
    if nodes.len() < staying.len() {
        // A dead node may return. No live node crosses the mean, so that no move has to be undone then.
        by_counts.min_replicas = total / staying.len();
        by_counts.max_replicas = total.div_ceil(staying.len());
    }

    balance_primaries(&mut plan, &nodes);

    let mut zones = group_by_zone(&plan, &nodes);
    let mut filling_zones: BTreeSet<&str> = BTreeSet::new();
    if has_replicas_in_same_zone(&plan) {
        // Nodes without a zone may be anywhere, so a move to them is no improvement.
        for (zone, receivers) in zones.iter_mut().filter(|(zone, _)| !zone.is_empty()) {
            if fill_zone(&mut plan, &nodes, zone, receivers, by_zones) {
                filling_zones.insert(*zone);
            }
        }
    }
    for (zone, receivers) in &mut zones {
        if !filling_zones.contains(zone) && fill_zone(&mut plan, &nodes, zone, receivers, by_counts) {
            filling_zones.insert(*zone);
        }
    }

    for kind in [MoveKind::Primary, MoveKind::Replica] {
        if plan.changes.is_empty() && filling_zones.is_empty() {
            balance_load(&mut plan, &nodes, kind);
        }
    }
    plan.changes
}

fn has_replicas_in_same_zone(plan: &MovePlan<'_>) -> bool {
    let mut shards = plan.state.shards.iter().map(|config| config.shard);
    shards.any(|shard| plan.targets(shard).iter().any(|node| plan.zone_gain(shard, *node, "") > 0))
}

fn group_by_zone<'a>(plan: &MovePlan<'a>, nodes: &[NodeId]) -> BTreeMap<&'a str, Vec<NodeId>> {
    let mut zones: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for node in nodes {
        zones.entry(node_zone(plan.state, *node)).or_default().push(*node);
    }
    zones
}

/// Returns the allowed moves between two nodes.
fn allowed_moves(plan: &MovePlan<'_>, kind: MoveKind, from: NodeId, to: NodeId) -> Vec<ShardMove> {
    let moves = plan.shards(kind, from).iter().map(|shard| ShardMove { kind, shard: *shard, from, to });
    moves.filter(|step| plan.is_allowed(*step)).collect()
}

/// Returns the load difference between the two nodes after the move.
fn remaining_gap(plan: &MovePlan<'_>, step: ShardMove) -> u64 {
    let weight = plan.weight(step.shard);
    let source = plan.load(step.kind, step.from).saturating_sub(weight);
    source.abs_diff(plan.load(step.kind, step.to).saturating_add(weight))
}

/// Returns the members of the sorted `nodes` that have a replica of a shard whose primary is `primary`.
fn followers(plan: &MovePlan<'_>, nodes: &[NodeId], primary: NodeId) -> BTreeSet<NodeId> {
    let targets = plan.shards(MoveKind::Primary, primary).iter().flat_map(|shard| plan.targets(*shard));
    targets.copied().filter(|node| *node != primary && nodes.binary_search(node).is_ok()).collect()
}

/// Moves one primary from each node to a follower that has at least two primaries fewer.
fn balance_primaries(plan: &mut MovePlan<'_>, nodes: &[NodeId]) {
    let kind = MoveKind::Primary;
    let mut sources = nodes.to_vec();
    sources.sort_by_key(|node| Reverse(plan.count(kind, *node)));

    for from in sources {
        let receivers = followers(plan, nodes, from).into_iter();
        let best = receivers
            .filter(|to| plan.count(kind, *to) + 2 <= plan.count(kind, from))
            .flat_map(|to| allowed_moves(plan, kind, from, to))
            .filter(|step| plan.is_ready(*step, MAX_COPIES_PER_NODE))
            .min_by_key(|step| (plan.count(kind, step.to), remaining_gap(plan, *step)));
        if let Some(step) = best {
            plan.start(step);
        }
    }
}

/// Moves replicas from the fullest of `nodes` to the emptiest of `receivers`, which are all in `zone`. If the
/// fullest nodes are busy, it waits instead of starting moves that a later round would have to correct. Returns
/// true if the zone is still being filled.
fn fill_zone(
    plan: &mut MovePlan<'_>,
    nodes: &[NodeId],
    zone: &str,
    receivers: &mut [NodeId],
    rule: FillRule,
) -> bool {
    let kind = MoveKind::Replica;
    let lowest = receivers.iter().map(|node| plan.count(kind, *node)).min().unwrap_or(0);
    let mean = |nodes: &[NodeId]| {
        nodes.iter().map(|node| plan.count(kind, *node)).sum::<usize>().div_ceil(nodes.len().max(1))
    };
    let fair_share = mean(&*receivers).max(mean(nodes));

    let can_give =
        |from: usize, to: usize| from > rule.min_replicas && rule.min_gap.is_none_or(|gap| from >= to + gap);
    let has_suitable_shard = |from: NodeId| {
        plan.shards(kind, from).iter().any(|shard| plan.zone_gain(*shard, from, zone) >= rule.min_zone_gain)
    };
    let mut sources: BTreeSet<(Reverse<usize>, NodeId)> = nodes
        .iter()
        .map(|node| (Reverse(plan.count(kind, *node)), *node))
        .filter(|(count, node)| can_give(count.0, lowest) && has_suitable_shard(*node))
        .collect();
    if sources.is_empty() {
        return false;
    }

    // While emptier nodes are being filled, a node that has its fair share receives nothing.
    let mut is_filling = false;
    for _ in 0..MAX_COPIES_PER_NODE {
        receivers.sort_by_key(|node| plan.count(kind, *node));
        for to in receivers.iter().copied() {
            let count = plan.count(kind, to);
            if count >= rule.max_replicas || is_filling && count >= fair_share {
                break;
            }
            if plan.receiving(to) >= MAX_COPIES_PER_NODE {
                is_filling = true;
                continue;
            }

            let eligible = sources.iter().map(|(_, from)| *from);
            let eligible = eligible.take_while(|from| can_give(plan.count(kind, *from), count));
            let step = match find_source(plan, eligible, to, rule) {
                SourceSearch::Ready(step) => step,
                SourceSearch::Busy => return true,
                SourceSearch::NotFound => continue,
            };

            sources.remove(&(Reverse(plan.count(kind, step.from)), step.from));
            plan.start(step);
            sources.insert((Reverse(plan.count(kind, step.from)), step.from));
            is_filling = true;
        }
    }
    is_filling
}

enum SourceSearch {
    Ready(ShardMove),
    /// The fullest nodes have suitable replicas, but none of them can move now.
    Busy,
    NotFound,
}

/// Finds a replica for `to` on the fullest of `sources` that have one. `sources` starts with the fullest node.
fn find_source(
    plan: &MovePlan<'_>,
    sources: impl Iterator<Item = NodeId>,
    to: NodeId,
    rule: FillRule,
) -> SourceSearch {
    let kind = MoveKind::Replica;
    let zone = node_zone(plan.state, to);
    let mut busy_count = None;
    for from in sources {
        let count = plan.count(kind, from);
        if busy_count.is_some_and(|busy_count| count < busy_count) {
            break;
        }

        let mut moves = allowed_moves(plan, kind, from, to);
        moves.retain(|step| plan.zone_gain(step.shard, from, zone) >= rule.min_zone_gain);
        if !moves.is_empty() {
            busy_count = Some(count);
        }

        moves.retain(|step| plan.is_ready(*step, MAX_COPIES_PER_NODE));
        if let Some(step) = moves.into_iter().min_by_key(|step| remaining_gap(plan, *step)) {
            return SourceSearch::Ready(step);
        }
    }
    if busy_count.is_some() { SourceSearch::Busy } else { SourceSearch::NotFound }
}

/// Swaps high-load shards for shards with less load on other nodes, which keeps the counts unchanged. Each
/// node takes part in at most one swap, and only while it receives no replica.
fn balance_load(plan: &mut MovePlan<'_>, nodes: &[NodeId], kind: MoveKind) {
    let total = nodes.iter().map(|node| plan.load(kind, *node)).fold(0, u64::saturating_add);
    let percent_of_mean = total / (nodes.len() as u64).max(1) / 100;
    let min_gap = (percent_of_mean * MIN_IMBALANCE_PERCENT).max(1);
    let min_gain = (percent_of_mean * MIN_GAIN_PERCENT).max(1);

    let mut by_load: Vec<NodeId> = nodes.iter().copied().filter(|node| plan.receiving(*node) == 0).collect();
    by_load.sort_by_key(|node| plan.load(kind, *node));
    let zones = group_by_zone(plan, &by_load);
    let mut idle: BTreeSet<NodeId> = by_load.iter().copied().collect();

    for high in by_load.iter().rev().copied() {
        if !idle.remove(&high) {
            continue;
        }

        let least_loaded = |sorted: &[NodeId]| -> Vec<NodeId> {
            sorted.iter().copied().filter(|node| idle.contains(node)).take(MAX_SWAP_PARTNERS).collect()
        };
        let in_zone = zones.get(node_zone(plan.state, high)).map(Vec::as_slice).unwrap_or_default();
        let mut partners: Vec<NodeId> = match kind {
            MoveKind::Primary => followers(plan, nodes, high).intersection(&idle).copied().collect(),
            MoveKind::Replica => [least_loaded(&by_load), least_loaded(in_zone)].concat(),
        };
        partners.retain(|low| plan.load(kind, high).saturating_sub(plan.load(kind, *low)) >= min_gap);
        partners.sort_by_key(|low| (plan.load(kind, *low), *low));
        partners.dedup();

        let swap = partners.into_iter().find_map(|low| find_swap(plan, kind, (high, low), min_gain));
        for step in swap.into_iter().flatten() {
            idle.remove(&step.to);
            plan.start(step);
        }
    }
}

/// Returns the swap that leaves the smallest load difference between two nodes, if it gains `min_gain`.
fn find_swap(
    plan: &MovePlan<'_>,
    kind: MoveKind,
    (high, low): (NodeId, NodeId),
    min_gain: u64,
) -> Option<[ShardMove; 2]> {
    // Both shards may have the same primary, which then must be free to send two copies.
    let ready_moves = |from, to| -> Vec<(u64, ShardMove)> {
        let moves = allowed_moves(plan, kind, from, to).into_iter();
        let moves = moves.filter(|step| plan.is_ready(*step, MAX_COPIES_PER_NODE - 1));
        moves.map(|step| (plan.weight(step.shard), step)).collect()
    };
    let gap = plan.load(kind, high).saturating_sub(plan.load(kind, low));
    let mut return_moves = ready_moves(low, high);
    return_moves.sort_by_key(|(weight, _)| *weight);

    // Pair each shard with the move in the opposite direction that leaves the smallest load gap. An ideal
    // swap transfers half of the gap.
    let pairs = ready_moves(high, low).into_iter().filter_map(|(weight, step)| {
        let split = return_moves.partition_point(|(lighter, _)| weight.saturating_sub(gap / 2) > *lighter);
        let nearest = [split.checked_sub(1), Some(split)].into_iter().flatten();
        let nearest =
            nearest.filter_map(|index| return_moves.get(index)).filter(|(lighter, _)| *lighter < weight);
        let options = nearest.map(|(lighter, back)| (gap.abs_diff(2 * (weight - lighter)), [step, *back]));
        options.min_by_key(|(remaining_gap, _)| *remaining_gap)
    });

    let (remaining_gap, swap) = pairs.min_by_key(|(remaining_gap, _)| *remaining_gap)?;
    (gap.saturating_sub(remaining_gap) >= min_gain).then_some(swap)
}
