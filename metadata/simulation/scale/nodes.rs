//! Simulated data nodes for a real metadata group. They register, send heartbeats, watch the shard map and
//! make a primary's proposals, but store nothing: a joining replica catches up immediately. Messages are
//! encoded as protobuf, and then delivered by direct calls.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use parking_lot::Mutex;
use prost::Message;
use tokio::time::sleep;
use tricord_metadata::MetadataMember;
use tricord_metadata_client::NodeAddress;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{ErrorKind, Metadata};

const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// The active series of each shard if 4,096 shards store one billion.
const SHARD_SERIES: u64 = 244_000;

/// The number and total size of one kind of message.
#[derive(Default)]
pub(super) struct Traffic {
    messages: AtomicU64,
    bytes: AtomicU64,
}

impl Traffic {
    fn record(&self, message: &impl Message) {
        self.messages.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(message.encode_to_vec().len() as u64, Ordering::Relaxed);
    }

    /// Returns the messages and bytes since the last call.
    pub(super) fn take(&self) -> (u64, u64) {
        (self.messages.swap(0, Ordering::Relaxed), self.bytes.swap(0, Ordering::Relaxed))
    }
}

/// The metadata members, and the traffic between them and all simulated nodes.
#[derive(Default)]
pub(super) struct MetadataGroup {
    pub(super) members: Vec<Arc<MetadataMember>>,
    pub(super) heartbeats: Traffic,
    pub(super) maps: Traffic,
    pub(super) proposals: Traffic,
}

impl MetadataGroup {
    pub(super) async fn leader(&self) -> &MetadataMember {
        loop {
            for member in &self.members {
                // Only the leader checks whether the node of a heartbeat is registered.
                let response = member.heartbeat(pb::HeartbeatRequest::default()).await;
                if response.is_err_and(|error| error.kind == ErrorKind::NotFound) {
                    return member;
                }
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}

/// A data node without data.
#[derive(Default)]
pub(super) struct SimulatedNode {
    /// The version of the newest shard map that the node has received.
    pub(super) map_version: AtomicU64,
    /// The newest known configuration of each shard that has had a replica on this node.
    shards: Mutex<BTreeMap<u32, pb::ShardConfig>>,
}

impl SimulatedNode {
    /// Runs the node until its task is aborted. `index` must be unique.
    pub(super) async fn run(self: Arc<Self>, group: Arc<MetadataGroup>, index: usize, zone: &'static str) {
        let host = format!("tricord-querier-{index}.tricord-querier");
        let address = NodeAddress {
            role: "querier".to_owned(),
            rpc: format!("{host}:7301"),
            http: format!("{host}:7300"),
            zone: zone.to_owned(),
            version: "0.1.0".to_owned(),
        };
        let request = pb::RegisterRequest {
            token: host,
            address: Some(address.clone()),
            format_level: tricord_routing::FORMAT_LEVEL,
            ..Default::default()
        };
        let registered = loop {
            match group.leader().await.register(request.clone()).await {
                Ok(registered) => break registered,
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        };

        let node = registered.node;
        let heartbeat = pb::HeartbeatRequest {
            node,
            cluster_id: registered.cluster_id,
            address: Some(address),
            disk_used_bytes: 1 << 40,
            disk_free_bytes: 7 << 40,
            disk_total_bytes: 8 << 40,
            format_level: tricord_routing::FORMAT_LEVEL,
            ..Default::default()
        };
        let member = &group.members[index % group.members.len()];
        tokio::join!(self.send_heartbeats(&group, heartbeat), self.follow_map(&group, member, node));
    }

    async fn send_heartbeats(&self, group: &MetadataGroup, template: pb::HeartbeatRequest) {
        loop {
            let request = pb::HeartbeatRequest { replicas: self.reports(template.node), ..template.clone() };
            group.heartbeats.record(&request);
            let response = group.leader().await.heartbeat(request).await;
            sleep(response.map_or(RETRY_INTERVAL, |response| Duration::from_millis(response.lease_ms / 3)))
                .await;
        }
    }

    fn reports(&self, node: u64) -> Vec<pb::ReplicaReport> {
        let report = |config: &pb::ShardConfig| pb::ReplicaReport {
            shard: config.shard,
            epoch: config.epoch,
            durable_seq: 1 << 30,
            committed_seq: 1 << 30,
            series: SHARD_SERIES,
            ..Default::default()
        };
        self.shards.lock().values().filter(|config| has_replica(config, node)).map(report).collect()
    }

    async fn follow_map(&self, group: &MetadataGroup, member: &MetadataMember, node: u64) {
        let mut dead: HashSet<u64> = HashSet::new();
        loop {
            let version = self.map_version.load(Ordering::Relaxed);
            let request = pb::WatchRequest {
                version,
                cluster_id: String::new(),
                format_level: tricord_routing::FORMAT_LEVEL,
                accepts_deltas: true,
            };
            let mut maps = member.watch(request).await.unwrap();

            while let Some(Ok(map)) = maps.next().await {
                if map.version > self.map_version.load(Ordering::Relaxed) {
                    group.maps.record(&map);
                }
                for info in &map.nodes {
                    if info.alive {
                        dead.remove(&info.node);
                    } else {
                        dead.insert(info.node);
                    }
                }
                self.apply(node, map.shards);
                self.map_version.fetch_max(map.version, Ordering::Relaxed);

                let proposals = self.proposals(node, &dead);
                join_all(proposals.into_iter().map(|request| self.propose(group, request))).await;
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn apply(&self, node: u64, configs: Vec<pb::ShardConfig>) {
        let mut shards = self.shards.lock();
        for config in configs {
            if shards
                .get(&config.shard)
                .map_or(has_replica(&config, node), |known| known.epoch < config.epoch)
            {
                shards.insert(config.shard, config);
            }
        }
    }

    /// Returns the proposals that remove dead followers and promote joiners.
    fn proposals(&self, node: u64, dead: &HashSet<u64>) -> Vec<pb::ProposeRequest> {
        let to_proposal = |config: &pb::ShardConfig| {
            let replicas = config.in_sync.iter().chain(&config.joining).copied();
            let in_sync: Vec<u64> = replicas.filter(|replica| !dead.contains(replica)).collect();
            (in_sync != config.in_sync && in_sync.len() >= 2).then(|| pb::ProposeRequest {
                from_node: node,
                shard: config.shard,
                expected_epoch: config.epoch,
                wish: Some(pb::ShardConfig { in_sync, joining: Vec::new(), ..config.clone() }),
                ..Default::default()
            })
        };
        self.shards.lock().values().filter(|config| config.primary == node).filter_map(to_proposal).collect()
    }

    /// Sends a proposal. If that fails, the next message of the watch repeats it.
    async fn propose(&self, group: &MetadataGroup, request: pb::ProposeRequest) {
        let node = request.from_node;
        group.proposals.record(&request);
        if let Ok(response) = group.leader().await.propose(request).await {
            self.apply(node, response.config.into_iter().collect());
        }
    }
}

fn has_replica(config: &pb::ShardConfig, node: u64) -> bool {
    config.in_sync.contains(&node) || config.joining.contains(&node)
}
