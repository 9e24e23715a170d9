//! Takes three real metadata members and many simulated data nodes through growth and the loss of a zone. The
//! benchmark prints the cost of each phase; `make bench-metadata` runs it.

#![allow(clippy::print_stdout, reason = "the benchmark prints its results")]

mod nodes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::join_all;
use parking_lot::Mutex;
use prost::Message;
use tempfile::TempDir;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tricord_metadata::placement::{self, PlacementInput};
use tricord_metadata::state::ClusterState;
use tricord_metadata::{Config, MemberDeps, MetadataMember};
use tricord_metadata_client::{ClusterHandle, Dialer, convert};
use tricord_model::{HumanDuration, NodeId};
use tricord_platform::process_cpu_time;
use tricord_routing::ShardConfig;
use tricord_runtime::{Metrics, Shutdown};
use tricord_wire::proto::metadata as pb;
use tricord_wire::{DataNode, Error, ErrorKind, Metadata};

use self::nodes::{MetadataGroup, SimulatedNode};

const MEMBERS: [&str; 3] = ["m1:1", "m2:1", "m3:1"];
const ZONES: [&str; 3] = ["a", "b", "c"];
const LOST_ZONE: &str = "c";
const PHASE_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Connects to the members in this process.
#[derive(Default)]
struct MemberDialer(Mutex<BTreeMap<String, Arc<MetadataMember>>>);

impl Dialer for MemberDialer {
    fn metadata(&self, address: &str) -> Result<Arc<dyn Metadata>, Error> {
        let member: Arc<MetadataMember> = self.0.lock()[address].clone();
        Ok(member)
    }

    fn data_node(&self, _address: &str) -> Result<Arc<dyn DataNode>, Error> {
        Err(Error::new(ErrorKind::Unavailable, "simulated nodes serve no requests"))
    }
}

struct SimulatedCluster {
    _dir: TempDir,
    shutdown: Shutdown,
    group: Arc<MetadataGroup>,
    nodes: Vec<(&'static str, Arc<SimulatedNode>, JoinHandle<()>)>,
    started_nodes: usize,
    /// The real client, which applies the same deltas as the simulated nodes.
    client: ClusterHandle,
}

impl SimulatedCluster {
    /// Starts members with the default settings, except that rebalancing waits for less time.
    async fn start(shards: u32) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let shutdown = Shutdown::new();
        let dialer = Arc::new(MemberDialer::default());
        let mut group = MetadataGroup::default();
        for name in MEMBERS {
            let config = Config {
                data_dir: dir.path().join(name),
                advertise: name.to_owned(),
                calm_after: HumanDuration::from_millis(300),
                ..Config::default()
            };
            std::fs::create_dir(&config.data_dir).unwrap();
            let deps = MemberDeps { dialer: dialer.clone(), metrics: Metrics::new() };
            let member = tricord_metadata::start(config, deps, shutdown.clone()).await.unwrap();
            dialer.0.lock().insert(name.to_owned(), member.clone());
            group.members.push(member);
        }

        let members = MEMBERS.map(str::to_owned).to_vec();
        let client = ClusterHandle::with_dialer(&members, dialer).unwrap();
        let request = pb::InitRequest { members, shards, replicas: 3, min_insync: 2, recover: None };
        client.init(request, PHASE_TIMEOUT).await.unwrap();
        client.wait_for_newer_map(0, PHASE_TIMEOUT).await.unwrap();
        Self { _dir: dir, shutdown, group: Arc::new(group), nodes: Vec::new(), started_nodes: 0, client }
    }

    async fn applied_index(&self) -> u64 {
        self.client.status(PHASE_TIMEOUT).await.unwrap().raft_applied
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

    /// Runs `action`, waits until the leader's state is `done` and all running nodes have its shard map, and
    /// prints the cost.
    async fn measure(
        &self,
        phase: &str,
        action: impl Future<Output = ()>,
        done: impl Fn(&ClusterState) -> bool,
    ) {
        let first_index = self.applied_index().await;
        let mut state = self.group.leader().await.state();
        let started = Instant::now();
        let cpu_before = process_cpu_time();
        self.group.maps.take();
        self.group.proposals.take();

        let mut rounds = 0;
        let mut moves = 0;
        let mut is_done = done(&state);
        action.await;
        while !is_done {
            assert!(started.elapsed() < PHASE_TIMEOUT, "timeout in phase {phase:?}: {:?}", state.shards);
            sleep(POLL_INTERVAL).await;
            let next = self.group.leader().await.state();
            if Arc::ptr_eq(&next, &state) {
                continue;
            }

            is_done = done(&next);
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
        let entries = self.applied_index().await.saturating_sub(first_index);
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
        self.measure(phase, async {}, |state| {
            state.data_nodes().filter(|node| node.alive).count() == self.nodes.len()
                && is_replicated(state)
                && state.shards.iter().all(|config| count_zones(state, &config.in_sync) == 3)
                && placement::plan(state, &input).is_empty()
                && state.target_nodes.iter().flatten().collect::<BTreeSet<_>>().len() == self.nodes.len()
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
        let propose = async {
            self.client.propose(config.primary.unwrap(), config.epoch, &config, PHASE_TIMEOUT).await.unwrap();
        };
        self.measure("Change one shard", propose, |state| state.shards[0].epoch > config.epoch).await;
    }

    /// Declares the nodes of the lost zone permanently lost, as `tricord cluster gone` does.
    async fn declare_zone_gone(&self) {
        let map = self.client.map();
        let lost = map.nodes.iter().filter(|node| node.zone == LOST_ZONE);
        for result in join_all(lost.map(|node| self.client.mark_gone(node.id, PHASE_TIMEOUT))).await {
            // A retry finds that the node has already been removed.
            assert!(result.err().is_none_or(|error| error.kind == ErrorKind::NotFound));
        }
    }

    fn stop(self) {
        self.nodes.iter().for_each(|(.., task)| task.abort());
        self.shutdown.trigger();
    }
}

/// Returns true if all replicas of a shard are alive and in sync.
fn is_settled(state: &ClusterState, config: &ShardConfig) -> bool {
    config.joining.is_empty() && config.in_sync.iter().all(|node| state.is_alive(*node))
}

/// Returns true if every shard has three live replicas, and no others.
fn is_replicated(state: &ClusterState) -> bool {
    state.shards.iter().all(|config| is_settled(state, config) && config.in_sync.len() == 3)
}

/// Returns true if each shard is in sync in both remaining zones. Only a shard that was moving may have a third replica:
/// it keeps the one that is no longer a target, because its target in the lost zone is missing.
fn has_failed_over(state: &ClusterState) -> bool {
    let is_dead_only_in_lost_zone = state.data_nodes().all(|node| node.alive != (node.zone == LOST_ZONE));
    is_dead_only_in_lost_zone
        && state.shards.iter().zip(&state.target_nodes).all(|(config, targets)| {
            let is_moving = config.in_sync.iter().any(|node| !targets.contains(node));
            is_settled(state, config)
                && config.in_sync.len() <= 2 + usize::from(is_moving)
                && count_zones(state, &config.in_sync) == 2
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
    cluster.measure("Fail over from a lost zone", async {}, has_failed_over).await;

    cluster.measure("Rebuild in two zones", cluster.declare_zone_gone(), is_replicated).await;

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
