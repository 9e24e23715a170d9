//! Tests of the leader's liveness and placement decisions, with simulated time.

use tricord_model::{Epoch, HumanDuration};
use tricord_routing::{NodeInfo, NodeRole};
use tricord_wire::proto::metadata::ReplicaReport;

use super::*;
use crate::state::Bootstrap;

struct Scene {
    state: State,
    controller: Controller,
    now: Instant,
}

impl Scene {
    /// Creates a cluster with three data nodes, three replicas per shard and a node lease of three seconds.
    fn new() -> Self {
        let now = Instant::now();
        let mut state = State::default();
        let bootstrap = Bootstrap {
            cluster_id: "c".into(),
            shards: 6,
            replicas: 3,
            min_insync: 2,
            members: vec!["m:1".into()],
        };
        state.apply(Command::Bootstrap(bootstrap));
        let config = Config { node_lease: HumanDuration::from_secs(3), ..Config::default() };
        let mut scene = Self { state, controller: Controller::new(&config, now), now };
        for _ in 0..3 {
            scene.join(NodeRole::Querier);
        }
        scene
    }

    fn join(&mut self, role: NodeRole) -> NodeId {
        let (rpc, http, zone, version) = Default::default();
        let info = NodeInfo { id: NodeId(0), role, rpc, http, zone, version, alive: true, draining: false };
        let id = NodeId(self.state.next_node);
        self.state.apply(Command::Register { token: format!("t{id}"), info });
        id
    }

    /// Advances time by `ms` in steps of 100 ms, with a heartbeat from each of `live_nodes` per step.
    fn pass(&mut self, ms: u64, beating: &[u64], term: u64) {
        for _ in 0..ms / 100 {
            self.now += Duration::from_millis(100);
            for node in beating {
                let said = HeartbeatRequest { node: *node, ..Default::default() };
                self.controller.hear(NodeId(*node), said, self.now);
            }
            self.look(term);
        }
    }

    fn look(&mut self, term: u64) {
        for _ in 0..100 {
            let commands = self.controller.look(&self.state, term, self.now);
            if commands.is_empty() {
                return;
            }
            for command in commands {
                self.state.apply(command);
            }
        }
        panic!("the leader never rests");
    }

    fn alive(&self) -> Vec<u64> {
        self.state.nodes.values().filter(|node| node.info.alive).map(|node| node.info.id.0).collect()
    }
}

#[test]
fn the_first_placement_waits_for_latecomers() {
    let mut scene = Scene::new();
    scene.pass(800, &[1, 2, 3], 1);
    assert!(scene.state.shards[0].primary.is_none());
    let late = scene.join(NodeRole::Querier);
    scene.pass(800, &[1, 2, 3, late.0], 1);
    assert!(scene.state.shards[0].primary.is_none());
    scene.pass(500, &[1, 2, 3, late.0], 1);
    assert!(scene.state.shards.iter().all(|shard| shard.primary.is_some()));
    assert!(scene.state.shards.iter().any(|shard| shard.in_sync.contains(&late)));
}

#[test]
fn a_silent_node_dies_with_its_lease_and_its_shards_fail_over() {
    let mut scene = Scene::new();
    scene.pass(2_000, &[1, 2, 3], 1);
    scene.pass(2_900, &[2, 3], 1);
    assert_eq!(scene.alive(), [1, 2, 3]);
    scene.pass(300, &[2, 3], 1);
    assert_eq!(scene.alive(), [2, 3]);
    assert!(scene.state.shards.iter().all(|shard| shard.primary != Some(NodeId(1))));
    scene.pass(200, &[1, 2, 3], 1);
    assert_eq!(scene.alive(), [1, 2, 3]);
}

#[test]
fn a_goodbye_is_believed_at_once() {
    let mut scene = Scene::new();
    scene.pass(2_000, &[1, 2, 3], 1);
    let said = HeartbeatRequest { node: 1, leaving: true, ..Default::default() };
    scene.controller.hear(NodeId(1), said, scene.now);
    scene.look(1);
    assert_eq!(scene.alive(), [2, 3]);
}

#[test]
fn a_new_leader_gives_everybody_a_full_lease() {
    let mut scene = Scene::new();
    scene.pass(2_000, &[1, 2, 3], 1);
    scene.controller.rest();
    scene.now += Duration::from_secs(60);
    scene.look(2);
    scene.pass(2_900, &[1, 2], 2);
    assert_eq!(scene.alive(), [1, 2, 3]);
    scene.pass(300, &[1, 2], 2);
    assert_eq!(scene.alive(), [1, 2]);
}

#[test]
fn a_leader_that_slept_blames_nobody() {
    let mut scene = Scene::new();
    scene.pass(2_000, &[1, 2, 3], 1);
    scene.now += Duration::from_secs(60);
    scene.look(1);
    assert_eq!(scene.alive(), [1, 2, 3]);
}

#[test]
fn gone_nodes_without_data_are_forgotten_and_those_with_data_replaced() {
    let mut scene = Scene::new();
    let proxy = scene.join(NodeRole::Proxy);
    let fourth = scene.join(NodeRole::Querier);
    scene.pass(3_000, &[1, 2, 3, fourth.0, proxy.0], 1);
    assert!(scene.state.copies_on(NodeId(1)) > 0);
    scene.pass(10_000, &[2, 3, fourth.0], 1);
    assert!(scene.state.nodes.contains_key(&proxy), "it may still come back");
    scene.pass(15 * 60_000, &[2, 3, fourth.0], 1);
    assert!(!scene.state.nodes.contains_key(&proxy));
    for (shard, homes) in scene.state.shards.iter().zip(&scene.state.homes) {
        // The live primary, not the leader, promotes joiners and removes dead nodes from the in-sync set.
        assert!(!homes.contains(&NodeId(1)) && homes.len() == 3, "{homes:?}");
        assert!(homes.iter().all(|home| shard.holds(*home)));
    }
}

#[test]
fn a_node_that_is_given_up_is_not_waited_for_and_one_that_returns_is_taken_back() {
    let mut scene = Scene::new();
    let fourth = scene.join(NodeRole::Querier);
    scene.pass(3_000, &[1, 2, 3, fourth.0], 1);
    scene.pass(5_000, &[2, 3, fourth.0], 1);
    let left = |scene: &Scene| scene.controller.absent(scene.now).collect::<Vec<_>>();
    let [(node, wait)] = left(&scene)[..] else { panic!("{:?}", left(&scene)) };
    assert!(node == NodeId(1) && wait > Duration::from_secs(890), "{wait:?}");
    let homes = |scene: &Scene| scene.state.homes.iter().filter(|homes| homes.contains(&node)).count();
    assert!(homes(&scene) > 0, "it is waited for");
    scene.controller.give_up(node);
    scene.look(1);
    assert_eq!((homes(&scene), left(&scene)), (0, vec![(node, Duration::ZERO)]));
    scene.pass(300, &[1, 2, 3, fourth.0], 1);
    scene.pass(5_000, &[2, 3, fourth.0], 1);
    assert!(left(&scene).iter().all(|(_, wait)| !wait.is_zero()), "that was said of an earlier absence");
}

#[test]
fn a_new_leader_sends_no_copy_before_it_knows_where_there_is_room() {
    let mut scene = Scene::new();
    scene.pass(2_000, &[1, 2, 3], 1);
    let fourth = scene.join(NodeRole::Querier);
    scene.controller.greet(fourth, scene.now);
    scene.state.apply(Command::Drain { node: NodeId(1), undo: false });
    let homes = |scene: &Scene| scene.state.homes.iter().filter(|homes| homes.contains(&fourth)).count();
    scene.look(1);
    assert_eq!(homes(&scene), 0, "it has only been registered");
    scene.controller.rest();
    scene.look(2);
    // The other nodes store 600 MiB each. The fourth node's disk is full at first.
    let say = |scene: &mut Scene, node: u64, disk_free_bytes: u64| {
        let shards = if node == fourth.0 { 0..0 } else { 0..6 };
        let said = HeartbeatRequest {
            node,
            disk_used_bytes: u64::from(shards.end) * (100 << 20),
            replicas: shards.map(|shard| ReplicaReport { shard, ..Default::default() }).collect(),
            disk_total_bytes: 10 << 30,
            disk_free_bytes,
            ..Default::default()
        };
        scene.controller.hear(NodeId(node), said, scene.now);
        scene.look(2);
        homes(scene)
    };
    assert_eq!(say(&mut scene, fourth.0, 0), 0, "nobody has said how large the copies are");
    assert_eq!(say(&mut scene, 2, 9 << 30), 0, "they do not fit");
    assert_eq!(say(&mut scene, fourth.0, 9 << 30), 6);
}

#[test]
fn primaries_are_evened_out_one_by_one_when_all_is_calm() {
    let mut scene = Scene::new();
    scene.pass(2_000, &[1, 2, 3], 1);
    for shard in scene.state.shards.clone() {
        let from = shard.primary.unwrap();
        let proposed = tricord_routing::ShardConfig { primary: Some(NodeId(1)), ..shard.clone() };
        scene.state.apply(Command::Propose { from, expected: shard.epoch, proposed });
    }
    let epochs = |state: &State| state.shards.iter().map(|shard| shard.epoch.0).sum::<u64>();
    let before = epochs(&scene.state);
    assert!(
        scene.state.shards.iter().all(|shard| shard.primary == Some(NodeId(1)) && shard.epoch > Epoch(0))
    );
    scene.pass(29_000, &[1, 2, 3], 1);
    assert_eq!(epochs(&scene.state), before);
    scene.pass(2_000, &[1, 2, 3], 1);
    assert!((1..=2).contains(&(epochs(&scene.state) - before)), "not all at once");
    scene.pass(10_000, &[1, 2, 3], 1);
    let on = |node| scene.state.shards.iter().filter(|shard| shard.primary == Some(NodeId(node))).count();
    assert_eq!([on(1), on(2), on(3)], [2, 2, 2]);
}

#[test]
fn a_drain_is_counted_from_when_it_was_first_seen() {
    let mut scene = Scene::new();
    let fourth = scene.join(NodeRole::Querier);
    scene.pass(3_000, &[1, 2, 3, 4], 1);
    let held = scene.state.copies_on(fourth);
    assert!(held > 0);
    assert_eq!(scene.controller.began_with(fourth), None);
    scene.state.apply(Command::Drain { node: fourth, undo: false });
    scene.pass(1_000, &[1, 2, 3, 4], 1);
    let progress = crate::drain::progress(
        &scene.state,
        &scene.controller.facts(&scene.state, scene.now),
        fourth,
        scene.controller.began_with(fourth),
    );
    // The targets have changed, but the old replicas stay until the primaries report that the new ones are in
    // sync.
    assert_eq!((progress.remaining, progress.began_with), (held, held));
    assert!(progress.waits_for.contains("being copied"), "{}", progress.waits_for);
    scene.state.apply(Command::Drain { node: fourth, undo: true });
    scene.pass(1_000, &[1, 2, 3, 4], 1);
    assert_eq!(scene.controller.began_with(fourth), None);
}
