//! The leader's control loop: detects dead nodes and moves the shard map toward the desired placement.
//!
//! [`LeaderController`] makes the decisions. It does no I/O and takes the time as an argument; the service
//! loop proposes its commands through Raft. Ages are measured on this member's monotonic clock, and heartbeat
//! ages restart when the member becomes leader or resumes after a stall. The exception is a node that the other
//! processes report as silent, so that its failover overlaps the election. A wrong decision is safe, because a new
//! primary waits for the leases between the replicas, not for this one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tricord_metadata_client::probes::REPORT_INTERVAL_MS;
use tricord_model::{Epoch, NodeId, ShardId};
use tricord_routing::FORMAT_LEVEL;
use tricord_wire::proto::metadata::{HealthReport, HeartbeatRequest};

use crate::config::Config;
use crate::health::{HealthMonitor, HealthTiming};
use crate::placement::{self, ClusterDiskUsage, PlacementInput};
use crate::process_registry::ProcessRegistry;
use crate::state::{ClusterState, MetadataCommand};

/// Interval between rebalancing rounds, unless `rebalance_delay` is shorter.
const REBALANCE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of placement changes in a Raft entry, which must be replicated within a heartbeat interval.
/// It is even, so that both changes of a shard's initial placement are in one entry.
const MAX_PLAN_CHANGES: usize = 2048;
/// The time within which every live ingester and proxy reports: their heartbeat interval plus its timeout.
const PROCESS_REPORT_TIMEOUT: Duration = Duration::from_secs(7);

/// The most recent heartbeat of a node.
#[derive(Clone, Debug)]
pub(crate) struct LastHeartbeat {
    pub(crate) received_at: Instant,
    pub(crate) request: HeartbeatRequest,
    /// Unlike `received_at`, it is never advanced to renew a lease. `None` if `request` is a placeholder because the node has not
    /// sent a heartbeat yet.
    reported_at: Option<Instant>,
}

impl LastHeartbeat {
    fn has_reported(&self) -> bool {
        self.reported_at.is_some()
    }

    /// Returns an empty heartbeat for a node that is considered alive but has not reported its replicas.
    fn placeholder(node: NodeId, received_at: Instant) -> Self {
        Self {
            received_at,
            request: HeartbeatRequest { node: node.0, ..Default::default() },
            reported_at: None,
        }
    }
}

/// The leader's in-memory view of the nodes. None of it is replicated.
pub(crate) struct LeaderController {
    node_lease: Duration,
    gone_after: Duration,
    initial_placement_delay: Duration,
    rebalance_delay: Duration,
    /// The term in which this member is the leader.
    term: Option<u64>,
    last_tick: Instant,
    /// The time from which this member has received the heartbeats of all processes without a long interruption.
    listening_since: Instant,
    last_heartbeats: BTreeMap<NodeId, LastHeartbeat>,
    dead_since: BTreeMap<NodeId, Instant>,
    /// Dead nodes that an operator has declared permanently lost, or whose address a live node has taken.
    declared_gone: BTreeSet<NodeId>,
    data_nodes: BTreeSet<NodeId>,
    /// When a new data node last registered.
    last_node_added: Instant,
    /// When a node last registered, died or returned.
    last_node_change: Instant,
    /// The epoch of each shard, and when this member first saw that epoch. Indexed by shard ID.
    shard_epochs: Vec<(Epoch, Instant)>,
    last_rebalance: Instant,
    /// The replica count of each draining node when this leader first saw it draining.
    initial_drain_replicas: BTreeMap<NodeId, u32>,
    /// Whether the shortage of data nodes has been logged.
    logged_node_shortage: bool,
    /// Reports from all processes, including those that store no shards.
    pub(crate) processes: ProcessRegistry,
    pub(crate) health: HealthMonitor,
    /// The origin of the times in `health`.
    started: Instant,
}

impl LeaderController {
    pub(crate) fn new(config: &Config, now: Instant) -> Self {
        Self {
            node_lease: config.node_lease.into(),
            gone_after: config.node_gone_after.into(),
            initial_placement_delay: config.settle.into(),
            rebalance_delay: config.calm_after.into(),
            term: None,
            last_tick: now,
            listening_since: now,
            last_heartbeats: BTreeMap::new(),
            dead_since: BTreeMap::new(),
            declared_gone: BTreeSet::new(),
            data_nodes: BTreeSet::new(),
            last_node_added: now,
            last_node_change: now,
            shard_epochs: Vec::new(),
            last_rebalance: now,
            initial_drain_replicas: BTreeMap::new(),
            logged_node_shortage: false,
            processes: ProcessRegistry::default(),
            health: HealthMonitor::new(HealthTiming {
                interval_ms: REPORT_INTERVAL_MS,
                outage_ms: config.node_lease.as_millis(),
                slow_ms: config.demotion_latency.as_millis(),
                backoff_ms: config.demotion_backoff.as_millis(),
            }),
            started: now,
        }
    }

    fn elapsed_ms(&self, now: Instant) -> u64 {
        now.duration_since(self.started).as_millis() as u64
    }

    pub(crate) fn on_health_report(&mut self, report: HealthReport, now: Instant) {
        self.health.on_report(report, self.elapsed_ms(now));
    }

    /// Records a heartbeat.
    pub(crate) fn on_heartbeat(&mut self, node: NodeId, request: HeartbeatRequest, now: Instant) {
        if request.leaving {
            self.health.on_shutdown(node);
        } else {
            self.health.on_contact(node, false, self.elapsed_ms(now));
        }
        self.last_heartbeats
            .insert(node, LastHeartbeat { received_at: now, request, reported_at: Some(now) });
    }

    /// Records a registration, which counts as a sign of liveness.
    pub(crate) fn on_register(&mut self, node: NodeId, now: Instant) {
        self.health.on_contact(node, true, self.elapsed_ms(now));
        self.last_heartbeats.insert(node, LastHeartbeat::placeholder(node, now));
    }

    pub(crate) fn last_heartbeats(&self) -> &BTreeMap<NodeId, LastHeartbeat> {
        &self.last_heartbeats
    }

    /// Declares a node permanently lost. If it is still dead at the next tick, its replicas are reassigned.
    pub(crate) fn declare_gone(&mut self, node: NodeId) {
        self.declared_gone.insert(node);
    }

    /// Returns the dead nodes, each with the time remaining until its replicas are reassigned.
    pub(crate) fn dead_nodes(&self, now: Instant) -> impl Iterator<Item = (NodeId, Duration)> {
        self.dead_since.iter().map(move |(id, since)| {
            if self.declared_gone.contains(id) {
                (*id, Duration::ZERO)
            } else {
                (*id, self.gone_after.saturating_sub(now.duration_since(*since)))
            }
        })
    }

    /// Returns the constraints on placement: the permanently lost nodes and the reported disk usage.
    pub(crate) fn placement_input(&self, state: &ClusterState, now: Instant) -> PlacementInput {
        let last_heartbeat = |node| {
            self.last_heartbeats
                .get(&node)
                .filter(|heartbeat| heartbeat.has_reported())
                .map(|heartbeat| &heartbeat.request)
        };
        PlacementInput {
            gone: self.gone_nodes(now),
            disk_usage: ClusterDiskUsage::from_heartbeats(state, last_heartbeat),
            ..PlacementInput::default()
        }
    }

    /// Returns the replica count of `node` when it was first seen draining.
    pub(crate) fn initial_drain_replicas(&self, node: NodeId) -> Option<u32> {
        self.initial_drain_replicas.get(&node).copied()
    }

    /// Clears the state of the current term. Called whenever this member is not the leader.
    pub(crate) fn step_down(&mut self) {
        if self.term.take().is_some() {
            self.initial_drain_replicas.clear();
            self.last_heartbeats.clear();
            self.dead_since.clear();
            self.declared_gone.clear();
            self.processes.clear();
        }
    }

    /// Returns whether `node` has sent this leader a heartbeat since it registered.
    pub(crate) fn has_reported(&self, node: NodeId) -> bool {
        self.last_heartbeats.get(&node).is_some_and(|heartbeat| heartbeat.has_reported())
    }

    /// Returns the highest format level that a data node supports, if it has reported it at or after `since` and has not
    /// restarted. After a shutdown only an old level counts, because the node may return with the previous release.
    pub(crate) fn format_level(&self, node: NodeId, since: Instant) -> Option<u32> {
        let heartbeat = self.last_heartbeats.get(&node)?;
        let level = heartbeat.request.format_level;
        (heartbeat.reported_at? >= since && (!heartbeat.request.leaving || level < FORMAT_LEVEL))
            .then_some(level)
    }

    /// Returns whether all live ingesters and proxies have had time to report to this leader.
    pub(crate) fn knows_all_processes(&self, term: u64) -> bool {
        self.term == Some(term)
            && self.last_tick.duration_since(self.listening_since) >= PROCESS_REPORT_TIMEOUT
    }

    /// Returns the latest heartbeats of all nodes and processes.
    pub(crate) fn all_heartbeats(&self) -> impl Iterator<Item = &HeartbeatRequest> {
        self.last_heartbeats.values().map(|heartbeat| &heartbeat.request).chain(self.processes.heartbeats())
    }

    /// Returns the next commands to propose, in order. Call this periodically, and again as soon as the
    /// commands are applied.
    pub(crate) fn tick(&mut self, state: &ClusterState, term: u64, now: Instant) -> Vec<MetadataCommand> {
        // A leader that was paused or starved of CPU has missed heartbeats, so it must not declare nodes
        // dead.
        let was_stalled = now.duration_since(self.last_tick) > self.node_lease / 2;
        if self.term != Some(term) || now.duration_since(self.last_tick) > PROCESS_REPORT_TIMEOUT {
            self.listening_since = now;
        }
        self.last_tick = now;
        if self.term != Some(term) || was_stalled {
            self.reset_timers(state, term, now);
        }

        self.processes.expire(now);
        self.track_new_nodes(state, now);
        self.track_drains(state);
        self.track_epochs(state, now);

        self.expire_silent_nodes(now);
        let liveness = self.update_liveness(state, now);
        if !liveness.is_empty() {
            self.last_node_change = now;
            return vec![MetadataCommand::Liveness(liveness)];
        }

        let demotions = self.health.tick(state, self.elapsed_ms(now));
        if !demotions.is_empty() {
            self.last_node_change = now;
            return vec![self.with_placement(state, MetadataCommand::Demote(demotions), now)];
        }

        self.declare_replaced_nodes_gone(state);
        let removable = self.removable_nodes(state, now);
        if !removable.is_empty() {
            return vec![MetadataCommand::RemoveNodes(removable)];
        }
        self.plan(state, now)
    }

    /// Combines `command` with the placement changes that follow from it, so that one shard map has both.
    fn with_placement(
        &mut self,
        state: &ClusterState,
        command: MetadataCommand,
        now: Instant,
    ) -> MetadataCommand {
        let mut next = state.clone();
        next.apply(command.clone());

        let first_plan = self.plan(&next, now).into_iter().next();
        MetadataCommand::Batch([command].into_iter().chain(first_plan).collect())
    }

    fn reset_timers(&mut self, state: &ClusterState, term: u64, now: Instant) {
        if self.term != Some(term) {
            self.dead_since.clear();
            self.declared_gone.clear();
            self.last_node_added = now;
            self.last_node_change = now;
        }
        self.term = Some(term);
        self.health.reset_contacts();
        for id in state.nodes.keys().filter(|id| state.is_alive(**id)) {
            let heartbeat =
                self.last_heartbeats.entry(*id).or_insert_with(|| LastHeartbeat::placeholder(*id, now));
            heartbeat.received_at = now;
        }
    }

    /// Revokes the leases that `reset_timers` granted to nodes that had failed before.
    fn expire_silent_nodes(&mut self, now: Instant) {
        if self.last_heartbeats.values().all(|heartbeat| heartbeat.has_reported()) {
            return;
        }

        let silent = self.health.silent_nodes(self.elapsed_ms(now));
        self.last_heartbeats.retain(|id, heartbeat| heartbeat.has_reported() || !silent.contains(id));
    }

    fn track_new_nodes(&mut self, state: &ClusterState, now: Instant) {
        let data_nodes: BTreeSet<NodeId> = state.data_nodes().map(|node| node.id).collect();
        if !data_nodes.is_subset(&self.data_nodes) {
            self.last_node_added = now;
            self.last_node_change = now;
        }
        self.data_nodes = data_nodes;
    }

    fn track_drains(&mut self, state: &ClusterState) {
        let draining = |id: &NodeId| state.nodes.get(id).is_some_and(|node| node.info.draining);
        self.initial_drain_replicas.retain(|id, _| draining(id));
        for id in state.data_nodes().map(|node| node.id).filter(draining) {
            self.initial_drain_replicas.entry(id).or_insert_with(|| state.replica_count(id));
        }
    }

    fn track_epochs(&mut self, state: &ClusterState, now: Instant) {
        self.shard_epochs.resize(state.shards.len(), (Epoch(0), now));
        for (seen, config) in self.shard_epochs.iter_mut().zip(&state.shards) {
            if seen.0 != config.epoch {
                *seen = (config.epoch, now);
            }
        }
    }

    fn update_liveness(&mut self, state: &ClusterState, now: Instant) -> Vec<(NodeId, bool)> {
        let mut changes = Vec::new();
        for (id, node) in &state.nodes {
            let heartbeat = self.last_heartbeats.get(id);
            let is_alive = heartbeat.is_some_and(|heartbeat| {
                !heartbeat.request.leaving && now.duration_since(heartbeat.received_at) <= self.node_lease
            });
            if is_alive {
                self.dead_since.remove(id);
                self.declared_gone.remove(id);
            } else {
                self.dead_since.entry(*id).or_insert(now);
            }
            if is_alive != node.info.alive {
                changes.push((*id, is_alive));
            }
        }

        self.dead_since.retain(|id, _| state.nodes.contains_key(id));
        self.declared_gone.retain(|id| state.nodes.contains_key(id));
        self.last_heartbeats.retain(|id, _| state.nodes.contains_key(id));
        changes
    }

    fn gone_nodes(&self, now: Instant) -> BTreeSet<NodeId> {
        self.dead_nodes(now).filter(|(_, remaining)| remaining.is_zero()).map(|(id, _)| id).collect()
    }

    /// Starts to rebuild the replicas of each dead node whose address a live node has taken, as a pod on a new
    /// volume does. If the address was only reused and the node returns, it has lost nothing: a node drops a
    /// replica only while the shard is fully replicated without it.
    fn declare_replaced_nodes_gone(&mut self, state: &ClusterState) {
        let is_replaced = |id: &&NodeId| state.nodes_at_address_of(**id).any(|other| other.alive);
        self.declared_gone.extend(self.dead_since.keys().filter(is_replaced));
    }

    /// Returns the permanently lost nodes that have no replicas. Removing them is safe: they can register
    /// again, with their old identity or a new one.
    ///
    /// A replaced node stays until the rebuild has finished, because its successor is not ready while the shard
    /// map lists it.
    fn removable_nodes(&self, state: &ClusterState, now: Instant) -> Vec<NodeId> {
        let gone = self.gone_nodes(now);
        if gone.is_empty() {
            return Vec::new();
        }

        let is_rebuilding = state.lacks_replicas();
        let is_awaited = |id: &NodeId| is_rebuilding && state.nodes_at_address_of(*id).next().is_some();
        gone.difference(&state.occupied_nodes()).copied().filter(|id| !is_awaited(id)).collect()
    }

    /// Logs once that the initial placement is waiting for more data nodes.
    fn log_node_shortage(&mut self, state: &ClusterState, input: &PlacementInput) {
        let has_unplaced_shards = state.shards.iter().any(|shard| shard.primary.is_none());
        if has_unplaced_shards && input.may_place_initially && !self.logged_node_shortage {
            let alive = state.data_nodes().filter(|node| node.alive).count();
            let min_insync = state.min_insync;
            tracing::info!(
                alive,
                min_insync,
                "waiting for more data nodes before placing shards, because writes need min_insync replicas"
            );
            self.logged_node_shortage = true;
        }
    }

    /// Returns the load of each shard: its active series, as reported by the primary. Write volume, memory
    /// usage and the cost of most queries are proportional to it.
    fn shard_weights(&self, state: &ClusterState) -> BTreeMap<ShardId, u64> {
        let mut weights = BTreeMap::new();
        for (node, heartbeat) in &self.last_heartbeats {
            for replica in &heartbeat.request.replicas {
                let config = state.shards.get(replica.shard as usize);
                if config.is_some_and(|config| config.primary == Some(*node)) {
                    weights.insert(ShardId(replica.shard), replica.series);
                }
            }
        }
        weights
    }

    fn plan(&mut self, state: &ClusterState, now: Instant) -> Vec<MetadataCommand> {
        let has_enough_nodes = state.data_nodes().count() >= state.replicas as usize;
        // With fewer nodes than replicas, wait longer for the missing nodes.
        let placement_delay =
            if has_enough_nodes { self.initial_placement_delay } else { self.initial_placement_delay * 5 };
        let is_calm = now.duration_since(self.last_node_change) >= self.rebalance_delay;
        let is_due = now.duration_since(self.last_rebalance) >= REBALANCE_INTERVAL.min(self.rebalance_delay);

        let mut input = self.placement_input(state, now);
        input.may_place_initially = now.duration_since(self.last_node_added) >= placement_delay;
        if is_calm && is_due && state.restore.backup.is_none() {
            self.last_rebalance = now;
            input.may_rebalance = true;
            input.weights = self.shard_weights(state);
            input.recently_changed = self.recently_changed_shards(now);
        }

        let changes = placement::plan(state, &input);
        if changes.is_empty() {
            self.log_node_shortage(state, &input);
        }
        changes.chunks(MAX_PLAN_CHANGES).map(|changes| MetadataCommand::Plan(changes.to_vec())).collect()
    }

    fn recently_changed_shards(&self, now: Instant) -> BTreeSet<ShardId> {
        let shards = (0..).map(ShardId).zip(&self.shard_epochs);
        let recent = shards.filter(|(_, (_, since))| now.duration_since(*since) < self.rebalance_delay);
        recent.map(|(shard, _)| shard).collect()
    }
}

#[cfg(test)]
mod tests;
