//! The simulated metadata service: the real state machine and placement, reached over the simulated network.
//! Raft is not simulated; the group is a single endpoint that is sometimes unavailable.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use rand::Rng;
use rand::rngs::SmallRng;
use tricord_metadata::health::HealthMonitor;
use tricord_metadata::placement::{self, PlacementInput};
use tricord_metadata::state::{
    BootstrapParams, ClusterState, CommandReply, MetadataCommand, PlacementChange,
};
use tricord_model::{Epoch, NodeId, ShardId};
use tricord_replication::{ProposalOutcome, ReplicaConfig};
use tricord_routing::{NodeInfo, ShardConfig};

use crate::mutation::ProtocolMutation;
use crate::network::{SimMessage, SimShardMap};
use crate::resize::DelayedChange;

const NODE_LEASE_MS: u64 = 600;
const GONE_AFTER_MS: u64 = 3_000;
const CALM_AFTER_MS: u64 = 1_500;
const PUBLISH_INTERVAL_MS: u64 = 100;
/// Maximum number of published maps by which a member may lag.
const MAX_MAP_LAG: usize = 30;

pub(crate) struct SimMetadata {
    pub(crate) state: ClusterState,
    last_heartbeat_ms: BTreeMap<NodeId, u64>,
    dead_since: BTreeMap<NodeId, u64>,
    version: u64,
    changed_ms: u64,
    published_ms: u64,
    /// The most recently published maps.
    published_maps: VecDeque<Arc<SimShardMap>>,
    /// The group has no majority until this time.
    pub(crate) unavailable_until_ms: u64,
    /// While a change waits, a rejected proposal confirms no epoch.
    pub(crate) delayed_change: Option<DelayedChange>,
}

/// Converts a shard configuration to the replication protocol's type.
pub(crate) fn to_replica_config(config: &ShardConfig) -> ReplicaConfig {
    ReplicaConfig {
        epoch: config.epoch,
        primary: config.primary,
        in_sync: config.in_sync.clone(),
        joining: config.joining.clone(),
    }
}

impl SimMetadata {
    pub(crate) fn new(shards: u32, replicas: u32, min_insync: u32) -> Self {
        let mut state = ClusterState::default();
        let bootstrap = BootstrapParams {
            cluster_id: "simulated".to_owned(),
            derives_instances: true,
            format_level: None,
            shards,
            replicas,
            min_insync,
            members: vec!["m:1".to_owned()],
        };
        state.apply(MetadataCommand::Bootstrap(bootstrap));
        Self {
            state,
            last_heartbeat_ms: BTreeMap::new(),
            dead_since: BTreeMap::new(),
            version: 0,
            changed_ms: 0,
            published_ms: 0,
            published_maps: VecDeque::new(),
            unavailable_until_ms: 0,
            delayed_change: None,
        }
    }

    /// Registers a new node, or a node that was removed while it was down.
    pub(crate) fn register(&mut self, now_ms: u64, existing_id: Option<NodeId>) -> Option<NodeId> {
        let info = NodeInfo::querier(existing_id.unwrap_or(NodeId(0)), "node:1");
        let token = existing_id.map_or(self.state.next_node, |id| id.0).to_string();
        let CommandReply::Node(id) = self.state.apply(MetadataCommand::Register { token, info }) else {
            return None;
        };
        self.last_heartbeat_ms.insert(id, now_ms);
        Some(id)
    }

    pub(crate) fn is_unavailable(&self, now_ms: u64) -> bool {
        now_ms < self.unavailable_until_ms
    }

    /// Handles a message and returns the response for its sender, if any.
    pub(crate) fn receive(
        &mut self,
        now_ms: u64,
        from: NodeId,
        message: SimMessage,
        health: Option<&HealthMonitor>,
    ) -> Option<SimMessage> {
        match message {
            SimMessage::NodeHeartbeat => {
                if self.state.nodes.contains_key(&from) {
                    self.last_heartbeat_ms.insert(from, now_ms);
                } else {
                    self.register(now_ms, Some(from));
                }
                None
            }
            SimMessage::Propose { shard, number, proposed } => {
                let expected = proposed.epoch;
                let config = ShardConfig {
                    shard,
                    epoch: proposed.epoch,
                    primary: proposed.primary,
                    in_sync: proposed.in_sync,
                    joining: proposed.joining,
                };
                if health.is_some_and(|health| health.should_defer(&self.state, &config)) {
                    return None;
                }
                let reply = self.state.apply(MetadataCommand::Propose { from, expected, proposed: config });
                let CommandReply::Proposal { accepted, config, .. } = reply else { return None };
                let outcome = match (accepted, config.epoch > expected) {
                    (true, _) => ProposalOutcome::Accepted,
                    (false, false) if self.delayed_change.is_none() => ProposalOutcome::Rejected,
                    (false, _) => ProposalOutcome::Unknown,
                };
                let (view, min_insync) = (to_replica_config(&config), self.state.min_insync as usize);
                Some(SimMessage::ProposalReply { shard, number, outcome, view, min_insync })
            }
            _ => None,
        }
    }

    /// Runs the leader's liveness and placement logic. Returns the shard map if it is due to be published.
    pub(crate) fn tick(
        &mut self,
        now_ms: u64,
        rng: &mut SmallRng,
        mutation: Option<ProtocolMutation>,
    ) -> Option<Arc<SimShardMap>> {
        if self.state.version != self.version {
            self.version = self.state.version;
            self.changed_ms = now_ms;
        }
        self.update_liveness(now_ms);
        if mutation == Some(ProtocolMutation::PromoteJoinerToPrimary) && rng.random_bool(0.002) {
            self.force_promote_joiner();
        }
        let gone = self.gone_nodes(now_ms);
        let removable: Vec<NodeId> =
            gone.iter().copied().filter(|id| self.state.replica_count(*id) == 0).collect();
        if !removable.is_empty() {
            self.state.apply(MetadataCommand::RemoveNodes(removable));
        }
        let may_rebalance = now_ms >= self.changed_ms + CALM_AFTER_MS;
        // Pseudo-random loads that change every 20 seconds.
        let weight = |shard: u64| (shard * 7919 + now_ms / 20_000 * 104_729) % 1_000;
        let weights = self
            .state
            .shards
            .iter()
            .map(|config| (config.shard, weight(u64::from(config.shard.0))))
            .collect();
        let input = PlacementInput {
            gone,
            may_place_initially: now_ms > 200,
            may_rebalance,
            weights,
            ..PlacementInput::default()
        };
        let changes = placement::plan(&self.state, &input);
        if !changes.is_empty() {
            self.state.apply(MetadataCommand::Plan(changes));
        }
        (now_ms >= self.published_ms + PUBLISH_INTERVAL_MS).then(|| {
            self.published_ms = now_ms;
            let map = self.map();
            self.published_maps.push_back(map.clone());
            if self.published_maps.len() > MAX_MAP_LAG {
                self.published_maps.pop_front();
            }
            map
        })
    }

    /// Returns a recently published map, as a lagging member would serve it.
    pub(crate) fn stale_map(&self, rng: &mut SmallRng) -> Option<Arc<SimShardMap>> {
        let index = rng.random_range(0..self.published_maps.len().max(1));
        self.published_maps.get(index).cloned()
    }

    fn map(&self) -> Arc<SimShardMap> {
        Arc::new(SimShardMap {
            version: self.state.version,
            views: self.state.shards.iter().map(to_replica_config).collect(),
            demoted: self.state.nodes.keys().copied().filter(|id| self.state.is_demoted(*id)).collect(),
            replicas: self.state.replicas as usize,
            min_insync: self.state.min_insync as usize,
        })
    }

    fn update_liveness(&mut self, now_ms: u64) {
        let mut changes = Vec::new();
        for (id, node) in &self.state.nodes {
            let heartbeat_ms = self.last_heartbeat_ms.get(id).copied().unwrap_or(0);
            let is_alive = now_ms <= heartbeat_ms + NODE_LEASE_MS;
            if is_alive {
                self.dead_since.remove(id);
            } else {
                self.dead_since.entry(*id).or_insert(now_ms);
            }
            if is_alive != node.info.alive {
                changes.push((*id, is_alive));
            }
        }
        if !changes.is_empty() {
            self.state.apply(MetadataCommand::Liveness(changes));
        }
    }

    fn gone_nodes(&self, now_ms: u64) -> BTreeSet<NodeId> {
        let gone = self.dead_since.iter().filter(|(_, since)| now_ms >= **since + GONE_AFTER_MS);
        gone.map(|(id, _)| *id).collect()
    }

    /// Grants every live node a new lease, as a new leader does.
    pub(crate) fn renew_leases(&mut self, now_ms: u64) {
        let live = self.state.data_nodes().filter(|node| node.alive);
        self.last_heartbeat_ms.extend(live.map(|node| (node.id, now_ms)));
    }

    /// Marks `node` as dead until its next heartbeat.
    pub(crate) fn expire_lease(&mut self, node: NodeId) {
        self.last_heartbeat_ms.insert(node, 0);
    }

    /// Tries to make a random in-sync replica the primary. The old primary may be removed from the in-sync
    /// set.
    pub(crate) fn change_primary(&mut self, shard: ShardId, rng: &mut SmallRng) {
        let Some(config) = self.state.shards.get(shard.0 as usize).cloned() else { return };
        if config.in_sync.is_empty() {
            return;
        }
        let primary = config.in_sync[rng.random_range(0..config.in_sync.len())];
        let mut proposed = ShardConfig { primary: Some(primary), ..config.clone() };
        if let Some(former) = config.primary.filter(|former| *former != primary && rng.random_bool(0.5)) {
            proposed.in_sync.retain(|node| *node != former);
        }
        self.state.apply(MetadataCommand::Plan(vec![PlacementChange::Configure {
            expected: config.epoch,
            config: proposed,
        }]));
    }

    /// Makes the primary of an empty shard its only in-sync replica.
    pub(crate) fn restore(&mut self, shard: ShardId) -> Option<ReplicaConfig> {
        let config = self.state.shards.get(shard.0 as usize)?;
        let (from, expected) = (config.primary?, config.epoch);
        match self.state.apply(MetadataCommand::Restore { from, expected, shard }) {
            CommandReply::Proposal { accepted: true, config, .. } => Some(to_replica_config(&config)),
            _ => None,
        }
    }

    pub(crate) fn drain(&mut self, node: NodeId, undo: bool) {
        self.state.apply(MetadataCommand::Drain { node, undo });
    }

    /// Makes a joiner the primary, bypassing the state machine's validation.
    fn force_promote_joiner(&mut self) {
        let joiners = self.state.shards.iter_mut().filter(|config| !config.joining.is_empty());
        for config in joiners.take(1) {
            let joiner = config.joining.remove(0);
            config.in_sync.push(joiner);
            config.primary = Some(joiner);
            config.epoch = Epoch(config.epoch.0 + 1);
            self.state.version += 1;
        }
    }
}
