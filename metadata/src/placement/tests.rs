//! Tests of replica placement, and cluster fixtures for other modules' tests.

use proptest::prelude::*;
use tricord_model::Epoch;
use tricord_routing::NodeInfo;

use super::*;
use crate::state::{BootstrapParams, CommandReply, MetadataCommand};

pub(crate) fn cluster(shards: u32, replicas: u32, min_insync: u32, zones: &[&str]) -> ClusterState {
    let mut state = ClusterState::default();
    let bootstrap = BootstrapParams {
        cluster_id: "c".into(),
        derives_instances: true,
        format_level: None,
        shards,
        replicas,
        min_insync,
        members: vec!["m:1".into()],
    };
    state.apply(MetadataCommand::Bootstrap(bootstrap));
    for zone in zones {
        join(&mut state, zone);
    }
    state
}

fn join(state: &mut ClusterState, zone: &str) {
    let info = NodeInfo { zone: zone.to_owned(), ..NodeInfo::querier(NodeId(0), "") };
    state.apply(MetadataCommand::Register { token: format!("t{}", state.next_node), info });
}

/// Returns an input that allows the initial placement but no rebalancing.
pub(crate) fn ready_input() -> PlacementInput {
    PlacementInput { may_place_initially: true, ..PlacementInput::default() }
}

/// Applies plans until placement converges, and returns the number of rounds. In each round, live primaries
/// promote their live joiners.
pub(crate) fn converge(state: &mut ClusterState, input: &PlacementInput) -> usize {
    for round in 0..2_000 {
        let changes = plan(state, input);
        let promoted = promote(state);
        if changes.is_empty() && promoted == 0 {
            return round;
        }
        state.apply(MetadataCommand::Plan(changes));
    }
    panic!("placement does not converge: {:?}", plan(state, input));
}

fn promote(state: &mut ClusterState) -> usize {
    let mut promoted = 0;
    for config in state.shards.clone() {
        let Some(primary) = config.primary.filter(|primary| state.is_alive(*primary)) else { continue };
        let ready: Vec<NodeId> =
            config.joining.iter().copied().filter(|node| state.is_alive(*node)).collect();
        if ready.is_empty() {
            continue;
        }
        let mut proposed = config.clone();
        proposed.joining.retain(|node| !ready.contains(node));
        proposed.in_sync.extend(ready);
        // Like a real primary, remove unreachable replicas from the in-sync set.
        let live: Vec<NodeId> =
            proposed.in_sync.iter().copied().filter(|node| state.is_alive(*node)).collect();
        if live.len() >= state.min_insync as usize {
            proposed.in_sync = live;
        }
        let reply = state.apply(MetadataCommand::Propose { from: primary, expected: config.epoch, proposed });
        assert!(matches!(reply, CommandReply::Proposal { accepted: true, .. }), "{reply:?}");
        promoted += 1;
    }
    promoted
}

pub(crate) fn set_alive(state: &mut ClusterState, node: u64, alive: bool) {
    state.apply(MetadataCommand::Liveness(vec![(NodeId(node), alive)]));
}

fn min_max(counts: impl Iterator<Item = usize>) -> (usize, usize) {
    let counts: Vec<usize> = counts.collect();
    (counts.iter().copied().min().unwrap(), counts.iter().copied().max().unwrap())
}

fn replica_count_range(state: &ClusterState) -> (usize, usize) {
    let count_on = |id: &NodeId| state.shards.iter().filter(|shard| shard.in_sync.contains(id)).count();
    min_max(state.nodes.keys().map(count_on))
}

fn primary_count_range(state: &ClusterState) -> (usize, usize) {
    let count_on = |id: &NodeId| state.shards.iter().filter(|shard| shard.primary == Some(*id)).count();
    min_max(state.nodes.keys().map(count_on))
}

#[test]
fn initial_placement_is_balanced() {
    let mut state = cluster(64, 3, 2, &[""; 5]);
    assert!(plan(&state, &PlacementInput::default()).is_empty(), "placement must wait for the initial nodes");
    converge(&mut state, &ready_input());
    assert_eq!(replica_count_range(&state), (38, 39));
    assert_eq!(primary_count_range(&state), (12, 13));
    assert!(state.shards.iter().all(|shard| shard.epoch == Epoch(1) && shard.in_sync.len() == 3));
}

#[test]
fn spreads_replicas_across_zones() {
    let mut state = cluster(12, 3, 2, &["a", "a", "b", "b", "c", "c"]);
    converge(&mut state, &ready_input());
    for shard in &state.shards {
        let mut zones: Vec<&str> =
            shard.in_sync.iter().map(|node| state.nodes[node].info.zone.as_str()).collect();
        zones.sort_unstable();
        assert_eq!(zones, ["a", "b", "c"]);
    }
    assert_eq!(replica_count_range(&state), (6, 6));
}

#[test]
fn waits_for_min_insync_nodes_and_adds_replicas_later() {
    let mut state = cluster(8, 3, 2, &[""]);
    assert!(plan(&state, &ready_input()).is_empty());
    join(&mut state, "");
    converge(&mut state, &ready_input());
    assert!(state.shards.iter().all(|shard| shard.in_sync.len() == 2));
    join(&mut state, "");
    converge(&mut state, &ready_input());
    assert!(state.shards.iter().all(|shard| shard.in_sync.len() == 3 && shard.joining.is_empty()));
}

#[test]
fn live_in_sync_replica_replaces_dead_primary() {
    let mut state = cluster(9, 3, 2, &[""; 3]);
    converge(&mut state, &ready_input());
    set_alive(&mut state, 1, false);
    converge(&mut state, &ready_input());
    for shard in &state.shards {
        assert!(state.is_alive(shard.primary.unwrap()));
        if shard.epoch > Epoch(1) {
            assert_eq!(shard.in_sync, [NodeId(2), NodeId(3)]);
        }
    }
    let (min, max) = min_max(
        [2, 3]
            .into_iter()
            .map(|id| state.shards.iter().filter(|shard| shard.primary == Some(NodeId(id))).count()),
    );
    assert!(max - min <= 1, "the dead node's primaries must be spread evenly");
    // The node recovers, catches up and rejoins the in-sync sets.
    set_alive(&mut state, 1, true);
    converge(&mut state, &ready_input());
    assert!(state.shards.iter().all(|shard| shard.in_sync.len() == 3));
}

#[test]
fn dead_replicas_stay_in_sync_below_min_insync() {
    let mut state = cluster(3, 3, 2, &[""; 3]);
    converge(&mut state, &ready_input());
    set_alive(&mut state, 1, false);
    set_alive(&mut state, 2, false);
    converge(&mut state, &ready_input());
    for shard in &state.shards {
        assert_eq!(shard.primary, Some(NodeId(3)));
        assert_eq!(shard.in_sync.len(), 3);
    }
    set_alive(&mut state, 3, false);
    assert!(plan(&state, &ready_input()).is_empty(), "no live replica can become primary");
}

#[test]
fn rebuilds_replicas_of_gone_node() {
    let mut state = cluster(8, 3, 2, &[""; 4]);
    converge(&mut state, &ready_input());
    set_alive(&mut state, 2, false);
    converge(&mut state, &ready_input());
    let target_count = |state: &ClusterState| {
        state.target_nodes.iter().filter(|targets| targets.contains(&NodeId(2))).count()
    };
    assert_eq!(target_count(&state), 6, "a dead node remains a target until it is gone");
    let input = PlacementInput { gone: [NodeId(2)].into(), ..ready_input() };
    converge(&mut state, &input);
    assert_eq!(target_count(&state), 0);
    assert_eq!(state.replica_count(NodeId(2)), 0);
    assert!(state.shards.iter().all(|shard| shard.in_sync.len() == 3));
}

#[test]
fn drain_moves_all_replicas_off_the_node() {
    let mut state = cluster(8, 3, 2, &[""; 4]);
    converge(&mut state, &ready_input());
    state.apply(MetadataCommand::Drain { node: NodeId(1), undo: false });
    converge(&mut state, &ready_input());
    assert_eq!(state.replica_count(NodeId(1)), 0);
    assert!(state.shards.iter().all(|shard| shard.in_sync.len() == 3));
    // A drain never reduces a shard below `min_insync`.
    state.apply(MetadataCommand::Drain { node: NodeId(2), undo: false });
    state.apply(MetadataCommand::Drain { node: NodeId(3), undo: false });
    converge(&mut state, &ready_input());
    assert!(state.shards.iter().all(|shard| shard.in_sync.len() >= 2));
}

#[test]
fn rebalances_onto_new_node_when_stable() {
    let mut state = cluster(32, 3, 2, &[""; 3]);
    converge(&mut state, &ready_input());
    join(&mut state, "");
    assert!(plan(&state, &ready_input()).is_empty());
    converge(&mut state, &PlacementInput { may_rebalance: true, ..ready_input() });
    assert_eq!(replica_count_range(&state), (24, 24));
    assert_eq!(primary_count_range(&state), (8, 8));
}

#[test]
fn limits_concurrent_joins_per_node() {
    let mut state = cluster(64, 2, 1, &["", ""]);
    converge(&mut state, &ready_input());
    set_alive(&mut state, 1, false);
    state.apply(MetadataCommand::Plan(plan(&state, &ready_input())));
    for shard in state.shards.clone() {
        let proposed = ShardConfig { in_sync: vec![NodeId(2)], ..shard.clone() };
        state.apply(MetadataCommand::Propose { from: NodeId(2), expected: shard.epoch, proposed });
    }
    set_alive(&mut state, 1, true);
    state.apply(MetadataCommand::Plan(plan(&state, &ready_input())));
    let joining = state.shards.iter().filter(|shard| !shard.joining.is_empty()).count();
    assert_eq!(joining, MAX_JOINING_PER_NODE);
    converge(&mut state, &ready_input());
    assert!(state.shards.iter().all(|shard| shard.in_sync.len() == 2));
}

fn rebalancing_input() -> PlacementInput {
    PlacementInput { may_rebalance: true, ..ready_input() }
}

/// Rebalances until nothing moves, checks that no shard loses a replica, and returns the number of moves.
fn count_replica_moves(state: &mut ClusterState) -> usize {
    let mut moves = 0;
    for _ in 0..2_000 {
        let before = state.shards.clone();
        let changes = plan(state, &rebalancing_input());
        if promote(state) == 0 && changes.is_empty() {
            return moves;
        }

        moves +=
            changes.iter().filter(|change| matches!(change, PlacementChange::SetTargetNodes { .. })).count();
        state.apply(MetadataCommand::Plan(changes));
        let live = |config: &ShardConfig| config.in_sync.iter().filter(|node| state.is_alive(**node)).count();
        assert!(before.iter().zip(&state.shards).all(|(old, new)| live(new) >= live(old).min(3)));
    }
    panic!("rebalancing does not converge");
}

#[test]
fn moves_replicas_concurrently_within_the_limits_of_each_node() {
    let mut state = cluster(96, 3, 2, &[""; 6]);
    converge(&mut state, &ready_input());
    (0..3).for_each(|_| join(&mut state, ""));

    // No copy finishes, so later rounds must not start more.
    for _ in 0..10 {
        state.apply(MetadataCommand::Plan(plan(&state, &rebalancing_input())));
    }
    let copies = |is_involved: &dyn Fn(&ShardConfig) -> bool| {
        state
            .shards
            .iter()
            .filter(|config| is_involved(config))
            .map(|config| config.joining.len())
            .sum::<usize>()
    };
    for node in (1..=9).map(NodeId) {
        assert!(copies(&|config| config.primary == Some(node)) <= moves::MAX_COPIES_PER_NODE);
        let expected = if node.0 > 6 { moves::MAX_COPIES_PER_NODE } else { 0 };
        assert_eq!(copies(&|config| config.joining.contains(&node)), expected, "node {node}");
    }

    assert_eq!(count_replica_moves(&mut state), 3 * 32 - 6);
    assert_eq!(replica_count_range(&state), (32, 32));
}

#[test]
fn rebalances_while_a_node_is_dead_and_undoes_nothing_when_it_returns() {
    let mut state = cluster(32, 3, 2, &[""; 3]);
    converge(&mut state, &ready_input());
    set_alive(&mut state, 3, false);
    join(&mut state, "");
    assert_eq!(count_replica_moves(&mut state), 16);
    assert_eq!(
        [1, 2, 4].map(|node| replicas_on(&state, node)),
        [32, 32, 16],
        "the sources keep their replicas"
    );

    set_alive(&mut state, 3, true);
    converge(&mut state, &ready_input());
    assert_eq!(count_replica_moves(&mut state), 8);
    assert_eq!(replica_count_range(&state), (24, 24));
}

#[test]
fn node_without_a_zone_receives_only_its_share() {
    let mut state = cluster(48, 3, 2, &["a", "b", "a", "b", "a", "b"]);
    converge(&mut state, &ready_input());
    join(&mut state, "");
    count_replica_moves(&mut state);
    assert_eq!(replica_count_range(&state), (20, 21));
}

#[test]
fn new_zone_receives_a_replica_of_every_shard_once_it_has_enough_nodes() {
    let mut state = cluster(48, 3, 2, &["a", "b", "a", "b", "a", "b"]);
    converge(&mut state, &ready_input());
    join(&mut state, "c");
    count_replica_moves(&mut state);
    assert_eq!(replicas_on(&state, 7), 31, "150% of the mean");

    (0..2).for_each(|_| join(&mut state, "c"));
    count_replica_moves(&mut state);
    for config in &state.shards {
        let zones: BTreeSet<&str> = config.in_sync.iter().map(|node| node_zone(&state, *node)).collect();
        assert_eq!(zones.len(), 3, "{config:?}");
    }
    assert_eq!(replica_count_range(&state), (16, 16));
}

/// Returns an input with replicas of 100 bytes and the given `(node, capacity)` pairs.
fn with_capacities(capacities: &[(u64, u64)]) -> PlacementInput {
    let disk_usage = ClusterDiskUsage {
        capacities: capacities.iter().map(|(node, capacity)| (NodeId(*node), *capacity)).collect(),
        replica_sizes: (0..64).map(|shard| (ShardId(shard), 100)).collect(),
        ..ClusterDiskUsage::default()
    };
    PlacementInput { disk_usage, ..ready_input() }
}

fn replicas_on(state: &ClusterState, node: u64) -> usize {
    state.shards.iter().filter(|shard| shard.has_replica(NodeId(node))).count()
}

#[test]
fn drain_respects_disk_capacity_and_keeps_replica_count() {
    let mut state = cluster(12, 3, 2, &[""; 3]);
    converge(&mut state, &ready_input());
    join(&mut state, "");
    // The new node has capacity for five of the twelve replicas.
    let small = with_capacities(&[(4, 550)]);
    assert_eq!(unmovable_shards(&state, &small, NodeId(1)).len(), 7);
    assert_eq!(unmovable_shards(&state, &ready_input(), NodeId(1)), []);
    state.apply(MetadataCommand::Drain { node: NodeId(1), undo: false });
    let mut capacity = 550;
    for _ in 0..20 {
        let before = replicas_on(&state, 4);
        state.apply(MetadataCommand::Plan(plan(&state, &with_capacities(&[(4, capacity)]))));
        promote(&mut state);
        capacity -= 100 * (replicas_on(&state, 4) - before) as u64;
    }
    assert_eq!((replicas_on(&state, 4), replicas_on(&state, 1)), (5, 7));
    assert!(state.shards.iter().all(|shard| shard.in_sync.len() == 3));
    // An operator frees disk space.
    converge(&mut state, &with_capacities(&[(4, 5_000)]));
    assert_eq!((replicas_on(&state, 4), replicas_on(&state, 1)), (12, 0));
}

#[test]
fn reassigns_joiner_when_its_disk_fills_up() {
    let mut state = cluster(12, 3, 2, &[""; 5]);
    converge(&mut state, &ready_input());
    set_alive(&mut state, 1, false);
    converge(&mut state, &ready_input());
    let gone = |input: PlacementInput| PlacementInput { gone: [NodeId(1)].into(), ..input };
    state.apply(MetadataCommand::Plan(plan(&state, &gone(ready_input()))));
    let joins = |state: &ClusterState, node: u64| {
        state.shards.iter().filter(|shard| shard.joining.contains(&NodeId(node))).count()
    };
    assert!(joins(&state, 2) > 0);
    // The disk of node 2 fills up.
    state.apply(MetadataCommand::Plan(plan(&state, &gone(with_capacities(&[(2, 0)])))));
    assert_eq!(joins(&state, 2), 0);
    converge(&mut state, &gone(with_capacities(&[(2, 0)])));
    assert!(state.shards.iter().all(|shard| shard.in_sync.len() == 3));
}

#[test]
fn node_death_during_drain_loses_no_replica() {
    let mut state = cluster(12, 3, 2, &[""; 4]);
    converge(&mut state, &ready_input());
    state.apply(MetadataCommand::Drain { node: NodeId(1), undo: false });
    set_alive(&mut state, 4, false);
    converge(&mut state, &ready_input());
    let live = |shard: &ShardConfig| shard.in_sync.iter().filter(|node| state.is_alive(**node)).count();
    assert!(state.shards.iter().filter(|shard| shard.has_replica(NodeId(1))).all(|shard| live(shard) >= 2));
    set_alive(&mut state, 4, true);
    converge(&mut state, &ready_input());
    assert!(replicas_on(&state, 1) == 0 && state.shards.iter().all(|shard| shard.in_sync.len() == 3));
}

#[test]
fn does_not_rebalance_onto_full_disk() {
    let mut state = cluster(32, 3, 2, &[""; 3]);
    converge(&mut state, &ready_input());
    join(&mut state, "");
    converge(&mut state, &PlacementInput { may_rebalance: true, ..with_capacities(&[(4, 50)]) });
    assert_eq!(replicas_on(&state, 4), 0);
}

#[derive(Clone, Debug)]
enum ClusterEvent {
    Join(u8),
    Kill(u8),
    Revive(u8),
    Gone(u8),
    Drain(u8, bool),
    Promote,
    Remove(u8, u8),
    Rebalance,
}

fn event() -> impl Strategy<Value = ClusterEvent> {
    prop_oneof![
        1 => (0..3u8).prop_map(ClusterEvent::Join),
        4 => (0..8u8).prop_map(ClusterEvent::Kill),
        4 => (0..8u8).prop_map(ClusterEvent::Revive),
        1 => (0..8u8).prop_map(ClusterEvent::Gone),
        1 => (0..8u8, any::<bool>()).prop_map(|(node, undo)| ClusterEvent::Drain(node, undo)),
        3 => Just(ClusterEvent::Promote),
        3 => (0..8u8, 0..8u8).prop_map(|(shard, node)| ClusterEvent::Remove(shard, node)),
        1 => Just(ClusterEvent::Rebalance),
    ]
}

fn pick_node(state: &ClusterState, index: u8) -> Option<NodeId> {
    state.nodes.keys().nth(index as usize % state.nodes.len().max(1)).copied()
}

fn apply_event(state: &mut ClusterState, event: &ClusterEvent, input: &mut PlacementInput) {
    input.may_rebalance = matches!(event, ClusterEvent::Rebalance);
    let node_at = |state: &ClusterState, index: &u8| pick_node(state, *index).unwrap_or_default();
    match event {
        ClusterEvent::Join(zone) if state.nodes.len() < 7 => join(state, ["", "a", "b"][*zone as usize]),
        ClusterEvent::Kill(index) => set_alive(state, node_at(state, index).0, false),
        ClusterEvent::Revive(index) => {
            input.gone.remove(&node_at(state, index));
            set_alive(state, node_at(state, index).0, true);
        }
        ClusterEvent::Gone(index) if !state.is_alive(node_at(state, index)) => {
            input.gone.insert(node_at(state, index));
        }
        ClusterEvent::Drain(index, undo) => {
            state.apply(MetadataCommand::Drain { node: node_at(state, index), undo: *undo });
        }
        ClusterEvent::Promote => {
            promote(state);
        }
        ClusterEvent::Remove(shard, index) => {
            let node = node_at(state, index);
            let Some(config) = state.shards.get(*shard as usize % state.shards.len()).cloned() else {
                return;
            };
            if let Some(from) = config.primary.filter(|primary| *primary != node) {
                let mut proposed = config.clone();
                proposed.in_sync.retain(|member| *member != node);
                state.apply(MetadataCommand::Propose { from, expected: config.epoch, proposed });
            }
        }
        _ => {}
    }
}

/// Checks the invariants that must hold across any state transition.
fn check_invariants(before: &ClusterState, after: &ClusterState) {
    assert!(after.version >= before.version);
    for (old, new) in before.shards.iter().zip(&after.shards) {
        assert!(new.epoch >= old.epoch);
        assert!(
            new == old || new.epoch > old.epoch,
            "configuration changed without a new epoch: {old:?} {new:?}"
        );
        let Some(primary) = new.primary else {
            assert_eq!((new.epoch, new.in_sync.len()), (Epoch(0), 0));
            continue;
        };
        assert!(new.in_sync.contains(&primary));
        assert!(new.in_sync.len() >= after.min_insync as usize);
        let mut all: Vec<NodeId> = new.in_sync.iter().chain(&new.joining).copied().collect();
        all.sort();
        all.dedup();
        assert_eq!(all.len(), new.in_sync.len() + new.joining.len(), "two replicas on one node");
        if old.primary.is_some() {
            assert!(new.in_sync.iter().all(|node| old.has_replica(*node)), "in sync without having joined");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn invariants_hold_under_random_events(
        replicas in 1..4u32,
        min_insync in 1..4u32,
        events in prop::collection::vec(event(), 0..60),
        weights in prop::collection::vec(0..1_000u64, 8),
    ) {
        let mut state = cluster(8, replicas, min_insync.min(replicas), &["", "a", ""]);
        let weights = (0..).map(ShardId).zip(weights).collect();
        let mut input = PlacementInput { weights, ..ready_input() };
        for event in &events {
            let before = state.clone();
            apply_event(&mut state, event, &mut input);
            check_invariants(&before, &state);
            let before = state.clone();
            let changes = plan(&state, &input);
            // A plan never adds a replica to the in-sync set, except in the initial placement.
            state.apply(MetadataCommand::Plan(changes));
            check_invariants(&before, &state);
            for (old, new) in before.shards.iter().zip(&state.shards) {
                let was_in_sync = |node: &NodeId| old.in_sync.contains(node) || old.primary.is_none();
                prop_assert!(new.in_sync.iter().all(was_in_sync));
            }
        }
        // After all nodes recover, every shard must reach the configured replica count.
        for id in state.nodes.keys().copied().collect::<Vec<_>>() {
            set_alive(&mut state, id.0, true);
            state.apply(MetadataCommand::Drain { node: id, undo: true });
        }
        // Rebalancing must terminate for any weights.
        converge(&mut state, &PlacementInput { may_rebalance: true, gone: BTreeSet::new(), ..input });
        let expected_replicas = state.nodes.len().min(replicas as usize);
        for (shard, targets) in state.shards.iter().zip(&state.target_nodes) {
            prop_assert_eq!(shard.in_sync.len(), expected_replicas);
            prop_assert_eq!(targets.len(), expected_replicas);
            prop_assert!(shard.joining.is_empty());
        }
        let (min, max) = primary_count_range(&state);
        prop_assert!(max - min <= 2, "{} to {} primaries", min, max);
    }
}

/// Returns the load of each node, from its primaries and from all its replicas.
fn loads(state: &ClusterState, weights: &BTreeMap<ShardId, u64>) -> [Vec<u64>; 2] {
    let weight_of = |shard: ShardId| weights[&shard];
    let nodes: Vec<NodeId> = state.data_nodes().map(|node| node.id).collect();
    let primary_load = |node: &NodeId| {
        state
            .shards
            .iter()
            .filter(|config| config.primary == Some(*node))
            .map(|config| weight_of(config.shard))
            .sum()
    };
    let replica_load = |node: &NodeId| {
        let configs = state.shards.iter().filter(|config| config.in_sync.contains(node));
        configs.map(|config| weight_of(config.shard)).sum()
    };
    [nodes.iter().map(primary_load).collect(), nodes.iter().map(replica_load).collect()]
}

#[test]
fn swaps_shards_to_balance_load() {
    for replicas in [1, 2] {
        let mut state = cluster(16, replicas, 1, &["", "", ""]);
        converge(&mut state, &ready_input());
        // The shards whose primary is the first node have a high load.
        let weight = |config: &ShardConfig| if config.primary == Some(NodeId(1)) { 1_000 } else { 100 };
        let weights: BTreeMap<ShardId, u64> =
            state.shards.iter().map(|config| (config.shard, weight(config))).collect();
        let before = loads(&state, &weights);
        converge(
            &mut state,
            &PlacementInput { may_rebalance: true, weights: weights.clone(), ..ready_input() },
        );
        let after = loads(&state, &weights);
        for (before, after) in before.iter().zip(&after) {
            let spread = |loads: &Vec<u64>| loads.iter().max().unwrap() - loads.iter().min().unwrap();
            let mean = after.iter().sum::<u64>() / 3;
            assert!(spread(after) <= 1_200.max(mean / 4), "{before:?} became {after:?}");
            assert!(spread(after) < spread(before), "{before:?} became {after:?}");
        }
        let (min, max) = primary_count_range(&state);
        assert!(max - min <= 1, "{min} to {max} primaries");
    }
}

#[test]
fn does_not_move_shards_with_balanced_or_unknown_load() {
    let mut state = cluster(16, 2, 1, &["", "", ""]);
    converge(&mut state, &ready_input());
    converge(&mut state, &PlacementInput { may_rebalance: true, ..ready_input() });
    let before = state.clone();
    let similar_weight = |config: &ShardConfig| (config.shard, 100 + u64::from(config.shard.0 % 3));
    let weights = state.shards.iter().map(similar_weight).collect();
    for weights in [BTreeMap::new(), weights] {
        assert_eq!(plan(&before, &PlacementInput { may_rebalance: true, weights, ..ready_input() }), []);
    }
}
