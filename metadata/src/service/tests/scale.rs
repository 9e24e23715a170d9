//! Takes three real metadata members and many simulated data nodes through growth and the loss of a zone. The
//! benchmark prints the cost of each phase; `make bench-metadata` runs it.

use std::collections::BTreeSet;

use futures::StreamExt;
use prost::Message;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tricord_metadata_client::convert;
use tricord_platform::process_cpu_time;

use super::simulated_nodes::{MetadataGroup, SimulatedNode};
use super::*;
use crate::placement::{self, PlacementInput};

const ZONES: [&str; 3] = ["a", "b", "c"];
const LOST_ZONE: &str = "c";
const PHASE_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

struct SimulatedCluster {
    fixture: Fixture,
    group: Arc<MetadataGroup>,
    nodes: Vec<(&'static str, Arc<SimulatedNode>, JoinHandle<()>)>,
    started_nodes: usize,
    /// The real client, which applies the same deltas as the simulated nodes.
    client: ClusterHandle,
}

impl SimulatedCluster {
    /// Starts members with the default settings, except that rebalancing waits for less time.
    async fn start(shards: u32) -> Self {
        let mut fixture = Fixture::empty(&[]).await;
        let mut members = Vec::new();
        for name in MEMBERS {
            let dir = tempfile::tempdir().unwrap();
            let config = Config {
                data_dir: dir.path().to_owned(),
                advertise: name.to_owned(),
                calm_after: HumanDuration::from_millis(300),
                ..Config::default()
            };
            let dialer = Arc::new(TestDialer { network: fixture.network.clone(), from: name.to_owned() });
            let shutdown = Shutdown::new();
            let member = start(config, MemberDeps { dialer, metrics: Metrics::new() }, shutdown.clone())
                .await
                .unwrap();

            fixture.network.members.lock().insert(name.to_owned(), member.clone());
            fixture.dirs.insert(name.to_owned(), dir);
            fixture.shutdowns.insert(name.to_owned(), shutdown);
            members.push(member);
        }

        let client = fixture.client();
        client.init(pb::InitRequest { shards, ..init_request(&MEMBERS) }, TIMEOUT).await.unwrap();
        client.wait_for(TIMEOUT, |map| map.format_level == tricord_routing::FORMAT_LEVEL).await.unwrap();
        let group = Arc::new(MetadataGroup { members, ..MetadataGroup::default() });
        Self { fixture, group, nodes: Vec::new(), started_nodes: 0, client }
    }

    fn add_nodes(&mut self, count: usize, zones: &[&'static str]) {
        for zone in zones.iter().copied().cycle().take(count) {
            let node = Arc::new(SimulatedNode::default());
            let task = tokio::spawn(node.clone().run(self.group.clone(), self.started_nodes, zone));
            self.nodes.push((zone, node, task));
            self.started_nodes += 1;
        }
    }

    /// Kills the nodes of a zone, and returns their number.
    fn kill_zone(&mut self, lost_zone: &str) -> usize {
        let before = self.nodes.len();
        self.nodes.iter().filter(|(zone, ..)| *zone == lost_zone).for_each(|(.., task)| task.abort());
        self.nodes.retain(|(zone, ..)| *zone != lost_zone);
        before - self.nodes.len()
    }

    /// Waits until the leader's state is `done` and all running nodes have its shard map, and prints the cost.
    async fn measure(&self, phase: &str, done: impl Fn(&MetadataMember, &ClusterState) -> bool) {
        let applied_index = |member: &MetadataMember| member.group().unwrap().leader_status().applied;
        let started = Instant::now();
        let cpu_before = process_cpu_time();
        let first_index = applied_index(self.group.leader().await);
        let mut state = self.group.leader().await.state();
        self.group.maps.take();
        self.group.proposals.take();

        let mut rounds = 0;
        let mut moves = 0;
        while !done(self.group.leader().await, &state) {
            assert!(started.elapsed() < PHASE_TIMEOUT, "timeout in phase {phase:?}");
            let mut states = self.group.leader().await.states.subscribe();
            let change = states.wait_for(|next| !Arc::ptr_eq(next, &state));
            drop(timeout(Duration::from_secs(1), change).await);

            let next = states.borrow().clone();
            let moved =
                state.target_nodes.iter().zip(&next.target_nodes).filter(|(old, new)| old != new).count();
            rounds += usize::from(moved > 0);
            moves += moved;
            state = next;
        }
        while self.nodes.iter().any(|(_, node, _)| node.map_version.load(Ordering::Relaxed) < state.version) {
            assert!(started.elapsed() < PHASE_TIMEOUT, "the map of phase {phase:?} does not reach all nodes");
            sleep(Duration::from_millis(1)).await;
        }

        let seconds = started.elapsed().as_secs_f64();
        let cpu_seconds = (process_cpu_time() - cpu_before).as_secs_f64();
        let entries = applied_index(self.group.leader().await).saturating_sub(first_index);
        let (proposals, _) = self.group.proposals.take();
        let (maps, map_bytes) = self.group.maps.take();
        println!(
            "| {phase} | {seconds:.3} | {cpu_seconds:.2} | {rounds} | {moves} | {proposals} | {entries} | {maps} | {} |",
            map_bytes / 1_000
        );

        let expected = || self.group.members.iter().map(|member| member.state().map());
        while !expected().any(|map| map.version >= state.version && map == *self.client.map()) {
            assert!(started.elapsed() < PHASE_TIMEOUT, "the client has a wrong map after phase {phase:?}");
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until all running nodes are in use, each shard is in three zones, and nothing remains to be moved.
    async fn measure_rebalancing(&self, phase: &str) {
        let input = PlacementInput { may_rebalance: true, ..PlacementInput::default() };
        self.measure(phase, |_, state| {
            state.data_nodes().filter(|node| node.alive).count() == self.nodes.len()
                && is_replicated(state, 3)
                && state.shards.iter().all(|config| count_zones(state, &config.in_sync) == 3)
                && placement::plan(state, &input).is_empty()
                && state.occupied_nodes().len() == self.nodes.len()
        })
        .await;
    }

    /// Prints the cost of a cluster in which nothing changes, and the size of its map.
    async fn measure_idle(&self) {
        let started = Instant::now();
        let cpu_before = process_cpu_time();
        self.group.heartbeats.take();
        sleep(Duration::from_secs(5)).await;

        let seconds = started.elapsed().as_secs_f64();
        let (heartbeats, bytes) = self.group.heartbeats.take();
        println!(
            "idle: {:.0} heartbeats/s, {:.0} kB/s, {:.1}% of a core; whole map: {} kB",
            heartbeats as f64 / seconds,
            bytes as f64 / seconds / 1e3,
            (process_cpu_time() - cpu_before).as_secs_f64() / seconds * 100.0,
            convert::map_to_proto(&self.client.map()).encoded_len() / 1_000
        );
    }

    /// Increments the epoch of one shard, as a primary does.
    async fn measure_one_change(&self) {
        let config = self.client.map().shards[0].clone();
        let proposal = self.client.propose(config.primary.unwrap(), config.epoch, &config, TIMEOUT);
        let measurement = self.measure("Change one shard", |_, state| state.shards[0].epoch > config.epoch);
        tokio::join!(biased; measurement, proposal).1.unwrap();
    }

    fn stop(mut self) {
        self.nodes.iter().for_each(|(.., task)| task.abort());
        MEMBERS.into_iter().for_each(|member| self.fixture.stop(member));
    }
}

/// Returns true if each shard has exactly `replicas` replicas, which are all alive and in sync.
fn is_replicated(state: &ClusterState, replicas: usize) -> bool {
    state.shards.iter().all(|config| {
        config.joining.is_empty()
            && config.in_sync.len() == replicas
            && config.in_sync.iter().all(|node| state.is_alive(*node))
    })
}

fn count_zones(state: &ClusterState, nodes: &[NodeId]) -> usize {
    nodes.iter().map(|node| &state.nodes[node].info.zone).collect::<BTreeSet<_>>().len()
}

async fn grow_and_lose_a_zone(nodes: usize, shards: u32) -> SimulatedCluster {
    println!("\n{nodes} nodes, {shards} shards");
    println!("| Phase | Seconds | CPU-s | Rounds | Moves | Proposals | Raft entries | Maps sent | Map kB |");
    let mut cluster = SimulatedCluster::start(shards).await;
    let added = (nodes / 10).max(ZONES.len());

    cluster.add_nodes(nodes - added, &ZONES);
    cluster.measure_rebalancing("Register and place").await;

    cluster.add_nodes(added, &ZONES);
    cluster.measure_rebalancing("Add the last tenth of the nodes").await;
    cluster.measure_one_change().await;

    let lost = cluster.kill_zone(LOST_ZONE);
    cluster.measure("Fail over from a lost zone", |_, state| is_replicated(state, 2)).await;

    let is_rebuilt = |leader: &MetadataMember, state: &ClusterState| {
        let mut controller = leader.controller.lock();
        state
            .data_nodes()
            .filter(|node| node.zone == LOST_ZONE)
            .for_each(|node| controller.declare_gone(node.id));
        state.nodes.len() == nodes - lost && is_replicated(state, 3)
    };
    cluster.measure("Rebuild in two zones", is_rebuilt).await;

    cluster.add_nodes(lost, &[LOST_ZONE]);
    cluster.measure_rebalancing("Replace the zone").await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_grows_and_recovers_from_a_lost_zone() {
    grow_and_lose_a_zone(12, 24).await.stop();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "benchmark: make bench-metadata"]
async fn measures_large_clusters() {
    for (nodes, shards) in [(125, 1_024), (500, 4_096)] {
        let cluster = grow_and_lose_a_zone(nodes, shards).await;
        cluster.measure_idle().await;
        cluster.stop();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_watchers_that_accept_deltas_receive_them() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config { shards: 4, ..Config::single(dir.path().to_owned()) };
    let shutdown = Shutdown::new();
    let member = start(config, MemberDeps::new(Metrics::new()), shutdown.clone()).await.unwrap();
    let client = ClusterHandle::local(member.clone()).unwrap();
    let node = FakeDataNode::new(&client, "a").await;
    let is_ready = |map: &tricord_routing::ShardMap| {
        map.is_placed() && map.format_level == tricord_routing::FORMAT_LEVEL
    };
    client.wait_for(TIMEOUT, is_ready).await.unwrap();

    for (accepts_deltas, expected_shards) in [(false, 4), (true, 1)] {
        let mut maps = member.watch(pb::WatchRequest { accepts_deltas, ..Default::default() }).await.unwrap();
        let first = maps.next().await.unwrap().unwrap();
        assert_eq!((first.shards.len(), first.base_version), (4, 0));

        let config = convert::config_from_proto(&first.shards[2]);
        assert!(client.propose(node.id(), config.epoch, &config, TIMEOUT).await.unwrap().accepted);
        let second = maps.next().await.unwrap().unwrap();
        let expected_base = if accepts_deltas { first.version } else { 0 };
        assert_eq!((second.shards.len(), second.base_version), (expected_shards, expected_base));
    }
    shutdown.trigger();
}
