//! Tests of the leader's liveness and placement decisions, with simulated time.

use tricord_model::{Epoch, HumanDuration};
use tricord_routing::{NodeInfo, NodeRole};
use tricord_wire::proto::metadata::{ProbeResults, ReplicaReport};

use super::*;
use crate::state::BootstrapParams;

struct Fixture {
    state: ClusterState,
    controller: LeaderController,
    now: Instant,
}

impl Fixture {
    /// Creates a cluster with three data nodes, three replicas per shard, a node lease of three seconds and no demotions.
    fn new() -> Self {
        let now = Instant::now();
        let mut state = ClusterState::default();
        let bootstrap = BootstrapParams {
            cluster_id: "c".into(),
            derives_instances: true,
            format_level: None,
            shards: 6,
            replicas: 3,
            min_insync: 2,
            members: vec!["m:1".into()],
        };
        state.apply(MetadataCommand::Bootstrap(bootstrap));
        let config = Config {
            node_lease: HumanDuration::from_secs(3),
            demotion_latency: HumanDuration::ZERO,
            ..Config::default()
        };
        let mut fixture = Self { state, controller: LeaderController::new(&config, now), now };
        for _ in 0..3 {
            fixture.join(NodeRole::Querier);
        }
        fixture
    }

    fn join(&mut self, role: NodeRole) -> NodeId {
        let (rpc, http, zone, version) = Default::default();
        let info = NodeInfo {
            id: NodeId(0),
            role,
            rpc,
            http,
            zone,
            version,
            alive: true,
            draining: false,
            demotion: None,
        };
        let id = NodeId(self.state.next_node);
        self.state.apply(MetadataCommand::Register { token: format!("t{id}"), info });
        id
    }

    /// Advances time by `ms` in steps of 100 ms, with a heartbeat from each of `live_nodes` per step.
    fn advance(&mut self, ms: u64, live_nodes: &[u64], term: u64) {
        for _ in 0..ms / 100 {
            self.now += Duration::from_millis(100);
            for node in live_nodes {
                let request = HeartbeatRequest { node: *node, ..Default::default() };
                self.controller.on_heartbeat(NodeId(*node), request, self.now);
            }
            self.tick(term);
        }
    }

    fn tick(&mut self, term: u64) {
        for _ in 0..100 {
            let commands = self.controller.tick(&self.state, term, self.now);
            if commands.is_empty() {
                return;
            }
            for command in commands {
                self.state.apply(command);
            }
        }
        panic!("the leader keeps producing commands");
    }

    fn live_nodes(&self) -> Vec<u64> {
        self.state.nodes.values().filter(|node| node.info.alive).map(|node| node.info.id.0).collect()
    }
}

#[test]
fn initial_placement_waits_for_late_nodes() {
    let mut fixture = Fixture::new();
    fixture.advance(800, &[1, 2, 3], 1);
    assert!(fixture.state.shards[0].primary.is_none());
    let late = fixture.join(NodeRole::Querier);
    fixture.advance(800, &[1, 2, 3, late.0], 1);
    assert!(fixture.state.shards[0].primary.is_none());
    fixture.advance(500, &[1, 2, 3, late.0], 1);
    assert!(fixture.state.shards.iter().all(|shard| shard.primary.is_some()));
    assert!(fixture.state.shards.iter().any(|shard| shard.in_sync.contains(&late)));
}

#[test]
fn shards_fail_over_when_node_lease_expires() {
    let mut fixture = Fixture::new();
    fixture.advance(2_000, &[1, 2, 3], 1);
    fixture.advance(2_900, &[2, 3], 1);
    assert_eq!(fixture.live_nodes(), [1, 2, 3]);
    fixture.advance(300, &[2, 3], 1);
    assert_eq!(fixture.live_nodes(), [2, 3]);
    assert!(fixture.state.shards.iter().all(|shard| shard.primary != Some(NodeId(1))));
    fixture.advance(200, &[1, 2, 3], 1);
    assert_eq!(fixture.live_nodes(), [1, 2, 3]);
}

#[test]
fn leaving_node_is_marked_dead_immediately() {
    let mut fixture = Fixture::new();
    fixture.advance(2_000, &[1, 2, 3], 1);
    let request = HeartbeatRequest { node: 1, leaving: true, ..Default::default() };
    fixture.controller.on_heartbeat(NodeId(1), request, fixture.now);
    fixture.tick(1);
    assert_eq!(fixture.live_nodes(), [2, 3]);
}

#[test]
fn new_leader_grants_every_node_a_full_lease() {
    let mut fixture = Fixture::new();
    fixture.advance(2_000, &[1, 2, 3], 1);
    fixture.controller.step_down();
    fixture.now += Duration::from_secs(60);
    fixture.tick(2);
    fixture.advance(2_900, &[1, 2], 2);
    assert_eq!(fixture.live_nodes(), [1, 2, 3]);
    fixture.advance(300, &[1, 2], 2);
    assert_eq!(fixture.live_nodes(), [1, 2]);
}

/// Returns the live nodes shortly after an election. Each report lists the nodes that one process has not reached for
/// `silent_ms`, and only `contacts` send heartbeats.
fn live_nodes_after_election(reports: &[&[u64]], silent_ms: u64, contacts: &[u64]) -> Vec<u64> {
    let mut fixture = Fixture::new();
    fixture.advance(2_000, &[1, 2, 3], 1);
    fixture.controller.step_down();
    fixture.advance(100, contacts, 2);

    for (index, silent) in reports.iter().enumerate() {
        let results = ProbeResults { pending_ms: silent_ms, latencies_ms: vec![silent_ms] };
        let suspects = silent.iter().map(|node| (*node, results.clone())).collect();
        let report = HealthReport { address: index.to_string(), peers: 3, suspects, ..Default::default() };
        fixture.controller.on_health_report(report, fixture.now);
    }

    // The reports are outdated after a second, which must not revive a node.
    fixture.advance(2_000, contacts, 2);
    fixture.live_nodes()
}

#[test]
fn new_leader_accepts_reports_of_a_silent_node() {
    assert_eq!(live_nodes_after_election(&[&[3], &[3]], 3_000, &[1, 2]), [1, 2]);
    assert_eq!(live_nodes_after_election(&[&[3], &[3]], 2_500, &[1, 2]), [1, 2]);

    assert_eq!(live_nodes_after_election(&[&[3], &[3]], 1_000, &[1, 2]), [1, 2, 3], "too short");
    assert_eq!(live_nodes_after_election(&[&[3], &[]], 3_000, &[1, 2]), [1, 2, 3], "one observer");
    assert_eq!(live_nodes_after_election(&[&[2, 3], &[2, 3]], 3_000, &[1]), [1, 2, 3], "isolated observers");
    assert_eq!(live_nodes_after_election(&[&[3], &[3]], 3_000, &[1, 2, 3]), [1, 2, 3], "a heartbeat");
}

#[test]
fn stalled_leader_marks_no_node_dead() {
    let mut fixture = Fixture::new();
    fixture.advance(2_000, &[1, 2, 3], 1);
    fixture.now += Duration::from_secs(60);
    fixture.tick(1);
    assert_eq!(fixture.live_nodes(), [1, 2, 3]);
}

#[test]
fn format_level_of_a_node_is_known_only_from_a_current_heartbeat() {
    let Fixture { state, mut controller, now } = Fixture::new();
    let node = NodeId(1);
    let heartbeat = HeartbeatRequest { format_level: 8, ..Default::default() };
    controller.on_heartbeat(node, heartbeat.clone(), now);
    assert_eq!(controller.format_level(node, now), Some(8));

    let later = now + Duration::from_secs(60);
    controller.tick(&state, 1, later);
    assert_eq!(controller.format_level(node, later), None, "a renewed lease is no report");

    controller.on_register(node, later);
    assert_eq!(controller.format_level(node, now), None, "the node may have restarted with another release");

    controller.on_heartbeat(node, HeartbeatRequest { leaving: true, ..heartbeat }, later);
    assert_eq!(controller.format_level(node, now), None);
}

#[test]
fn new_or_resumed_leader_waits_for_the_heartbeats_of_all_processes() {
    let mut fixture = Fixture::new();
    fixture.advance(6_000, &[1, 2, 3], 1);
    assert!(!fixture.controller.knows_all_processes(1));
    fixture.advance(2_000, &[1, 2, 3], 1);
    assert!(fixture.controller.knows_all_processes(1) && !fixture.controller.knows_all_processes(2));

    fixture.now += Duration::from_secs(60);
    fixture.tick(1);
    assert!(!fixture.controller.knows_all_processes(1));
}

#[test]
fn gone_nodes_are_removed_or_replaced() {
    let mut fixture = Fixture::new();
    let proxy = fixture.join(NodeRole::Proxy);
    let fourth = fixture.join(NodeRole::Querier);
    fixture.advance(3_000, &[1, 2, 3, fourth.0, proxy.0], 1);
    assert!(fixture.state.replica_count(NodeId(1)) > 0);
    fixture.advance(10_000, &[2, 3, fourth.0], 1);
    assert!(fixture.state.nodes.contains_key(&proxy), "the proxy may still return");
    fixture.advance(15 * 60_000, &[2, 3, fourth.0], 1);
    assert!(!fixture.state.nodes.contains_key(&proxy));
    for (shard, targets) in fixture.state.shards.iter().zip(&fixture.state.target_nodes) {
        // The live primary, not the leader, promotes joiners and removes dead nodes from the in-sync set.
        assert!(!targets.contains(&NodeId(1)) && targets.len() == 3, "{targets:?}");
        assert!(targets.iter().all(|target| shard.has_replica(*target)));
    }
}

#[test]
fn declaring_node_gone_skips_the_wait_until_it_returns() {
    let mut fixture = Fixture::new();
    let fourth = fixture.join(NodeRole::Querier);
    fixture.advance(3_000, &[1, 2, 3, fourth.0], 1);
    fixture.advance(5_000, &[2, 3, fourth.0], 1);
    let dead_nodes = |fixture: &Fixture| fixture.controller.dead_nodes(fixture.now).collect::<Vec<_>>();
    let [(node, wait)] = dead_nodes(&fixture)[..] else { panic!("{:?}", dead_nodes(&fixture)) };
    assert!(node == NodeId(1) && wait > Duration::from_secs(890), "{wait:?}");
    let target_count = |fixture: &Fixture| {
        fixture.state.target_nodes.iter().filter(|targets| targets.contains(&node)).count()
    };
    assert!(target_count(&fixture) > 0, "the dead node must remain a target");
    fixture.controller.declare_gone(node);
    fixture.tick(1);
    assert_eq!((target_count(&fixture), dead_nodes(&fixture)), (0, vec![(node, Duration::ZERO)]));
    fixture.advance(300, &[1, 2, 3, fourth.0], 1);
    fixture.advance(5_000, &[2, 3, fourth.0], 1);
    assert!(
        dead_nodes(&fixture).iter().all(|(_, wait)| !wait.is_zero()),
        "the declaration applied only to the earlier outage"
    );
}

#[test]
fn new_leader_assigns_no_replica_before_disk_usage_is_known() {
    let mut fixture = Fixture::new();
    fixture.advance(2_000, &[1, 2, 3], 1);
    let fourth = fixture.join(NodeRole::Querier);
    fixture.controller.on_register(fourth, fixture.now);
    fixture.state.apply(MetadataCommand::Drain { node: NodeId(1), undo: false });
    let target_count = |fixture: &Fixture| {
        fixture.state.target_nodes.iter().filter(|targets| targets.contains(&fourth)).count()
    };
    fixture.tick(1);
    assert_eq!(target_count(&fixture), 0, "the node has not sent a heartbeat yet");
    fixture.controller.step_down();
    fixture.tick(2);
    // The other nodes store 600 MiB each. The fourth node's disk is full at first.
    let report_disk = |fixture: &mut Fixture, node: u64, disk_free_bytes: u64| {
        let shards = if node == fourth.0 { 0..0 } else { 0..6 };
        let request = HeartbeatRequest {
            node,
            disk_used_bytes: u64::from(shards.end) * (100 << 20),
            replicas: shards.map(|shard| ReplicaReport { shard, ..Default::default() }).collect(),
            disk_total_bytes: 10 << 30,
            disk_free_bytes,
            ..Default::default()
        };
        fixture.controller.on_heartbeat(NodeId(node), request, fixture.now);
        fixture.tick(2);
        target_count(fixture)
    };
    assert_eq!(report_disk(&mut fixture, fourth.0, 0), 0, "replica sizes are not known yet");
    assert_eq!(report_disk(&mut fixture, 2, 9 << 30), 0, "the replicas do not fit");
    assert_eq!(report_disk(&mut fixture, fourth.0, 9 << 30), 6);
}

#[test]
fn rebalances_primaries_one_at_a_time_when_stable() {
    let mut fixture = Fixture::new();
    fixture.advance(2_000, &[1, 2, 3], 1);
    for shard in fixture.state.shards.clone() {
        let from = shard.primary.unwrap();
        let proposed = tricord_routing::ShardConfig { primary: Some(NodeId(1)), ..shard.clone() };
        fixture.state.apply(MetadataCommand::Propose { from, expected: shard.epoch, proposed });
    }
    let epochs = |state: &ClusterState| state.shards.iter().map(|shard| shard.epoch.0).sum::<u64>();
    let before = epochs(&fixture.state);
    assert!(
        fixture.state.shards.iter().all(|shard| shard.primary == Some(NodeId(1)) && shard.epoch > Epoch(0))
    );
    fixture.advance(29_000, &[1, 2, 3], 1);
    assert_eq!(epochs(&fixture.state), before);
    fixture.advance(2_000, &[1, 2, 3], 1);
    assert!((1..=2).contains(&(epochs(&fixture.state) - before)), "primaries must move one at a time");
    fixture.advance(10_000, &[1, 2, 3], 1);
    let primaries_on =
        |node| fixture.state.shards.iter().filter(|shard| shard.primary == Some(NodeId(node))).count();
    assert_eq!([primaries_on(1), primaries_on(2), primaries_on(3)], [2, 2, 2]);
}

#[test]
fn drain_progress_starts_when_drain_is_first_seen() {
    let mut fixture = Fixture::new();
    let fourth = fixture.join(NodeRole::Querier);
    fixture.advance(3_000, &[1, 2, 3, 4], 1);
    let replicas = fixture.state.replica_count(fourth);
    assert!(replicas > 0);
    assert_eq!(fixture.controller.initial_drain_replicas(fourth), None);
    fixture.state.apply(MetadataCommand::Drain { node: fourth, undo: false });
    fixture.advance(1_000, &[1, 2, 3, 4], 1);
    let progress = crate::drain::progress(
        &fixture.state,
        &fixture.controller.placement_input(&fixture.state, fixture.now),
        fourth,
        fixture.controller.initial_drain_replicas(fourth),
    );
    // The targets have changed, but the old replicas stay until the primaries report that the new ones are in
    // sync.
    assert_eq!((progress.remaining, progress.began_with), (replicas, replicas));
    assert!(progress.waits_for.contains("being copied"), "{}", progress.waits_for);
    fixture.state.apply(MetadataCommand::Drain { node: fourth, undo: true });
    fixture.advance(1_000, &[1, 2, 3, 4], 1);
    assert_eq!(fixture.controller.initial_drain_replicas(fourth), None);
}

#[test]
fn node_at_the_address_of_a_dead_node_replaces_it_at_once() {
    let mut fixture = Fixture::new();
    fixture.advance(2_000, &[1, 2, 3], 1);
    let (old, new) = (NodeId(3), fixture.join(NodeRole::Querier));
    for id in [old, new] {
        fixture.state.nodes.get_mut(&id).unwrap().info.rpc = "querier-2:7301".into();
    }

    fixture.advance(4_000, &[1, 2, new.0], 1);
    assert!(fixture.state.shards.iter().all(|config| config.joining == [new]));

    // The old node stays listed during the rebuild, even without replicas and under another leader.
    for config in &mut fixture.state.shards {
        config.in_sync.retain(|node| *node != old);
    }
    fixture.controller.step_down();
    fixture.advance(1_000, &[1, 2, new.0], 2);
    assert!(fixture.state.nodes.contains_key(&old));

    for config in &mut fixture.state.shards {
        config.in_sync.append(&mut config.joining);
    }
    fixture.advance(200, &[1, 2, new.0], 2);
    assert!(!fixture.state.nodes.contains_key(&old));
}
