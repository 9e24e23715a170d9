//! A simulated cluster that runs in one thread, is determined by a seed, and checks the invariants after each
//! step.

use std::collections::{BTreeMap, BTreeSet};

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use tricord_model::{NodeId, Seq, ShardId};
use tricord_routing::ShardConfig;

use crate::faults::{FaultKind, FaultSchedule};
use crate::invariants::InvariantChecker;
use crate::liveness::FIRST_LIVENESS_SEED;
use crate::metadata::SimMetadata;
use crate::mutation::ProtocolMutation;
use crate::network::{INGESTER, METADATA, NetworkFaults, SimMessage, SimNetwork};
use crate::node::{SimNode, StepContext};
use crate::probes::SimProbes;
use crate::resize::RESIZE_SEEDS;
use crate::tiering::{SimColdTier, TieringStats, create_cold_tiers};

/// Simulated time per step.
const STEP_MS: u64 = 10;
/// Number of steps during which faults are injected.
const FAULT_STEPS: u64 = 1_000;
/// Maximum number of steps for the cluster to become healthy afterward.
const MAX_RECOVERY_STEPS: u64 = 3_000;
/// A shard that awaits a restore receives no writes. After this time, the restore is skipped.
const RESTORE_DEADLINE_MS: u64 = 3_000;

/// The parameters of one simulated cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterParams {
    pub(crate) shards: u32,
    pub(crate) min_insync: u32,
    /// Whether the replica count and `min_insync` change during the run.
    pub(crate) is_resized: bool,
}

/// Event counts, which show whether a run exercised the protocol.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunStats {
    pub(crate) steps: u64,
    pub(crate) acknowledged: u64,
    pub(crate) reads: u64,
    pub(crate) epochs: u64,
    pub(crate) snapshots: u64,
    pub(crate) truncations: u64,
    pub(crate) dropped_shards: u64,
    pub(crate) releases: u64,
    pub(crate) lost_disks: u64,
    pub(crate) restored: u64,
    /// Joiners that were restarted or corrupted just before their promotion.
    pub(crate) faults_during_promotion: u64,
    /// Replicas that were corrupted.
    pub(crate) corruptions: u64,
    /// Corrupt replicas that requested removal from the in-sync set.
    pub(crate) leave_requests: u64,
    /// Corrupt joiners that were reset to empty.
    pub(crate) resyncs: u64,
    /// Corrupt joiners that requested a new epoch in order to resync.
    pub(crate) epoch_requests: u64,
    /// Joiners that requested a new epoch because a snapshot would have replaced data from before their
    /// restart.
    pub(crate) rejected_snapshots: u64,
    /// Shards that were not created because the shard map was older than the node's last shard drop.
    pub(crate) stale_map_skips: u64,
    pub(crate) lowered_replica_counts: u64,
    pub(crate) lowered_min_insyncs: u64,
    pub(crate) raised_min_insyncs: u64,
    pub(crate) demotions: u64,
    /// Nodes that a new leader declared dead because of the reports of other processes.
    pub(crate) revoked_leases: u64,
    /// The longest time for which a permanent fault stopped the writes to a shard.
    pub(crate) longest_stall_ms: u64,
    pub(crate) faults: BTreeMap<FaultKind, u64>,
    pub(crate) tiering: TieringStats,
}

impl RunStats {
    pub(crate) fn add(&mut self, other: &Self) {
        self.steps += other.steps;
        self.acknowledged += other.acknowledged;
        self.reads += other.reads;
        self.epochs += other.epochs;
        self.snapshots += other.snapshots;
        self.truncations += other.truncations;
        self.dropped_shards += other.dropped_shards;
        self.releases += other.releases;
        self.lost_disks += other.lost_disks;
        self.restored += other.restored;
        self.corruptions += other.corruptions;
        self.faults_during_promotion += other.faults_during_promotion;
        self.leave_requests += other.leave_requests;
        self.epoch_requests += other.epoch_requests;
        self.resyncs += other.resyncs;
        self.rejected_snapshots += other.rejected_snapshots;
        self.stale_map_skips += other.stale_map_skips;
        self.lowered_replica_counts += other.lowered_replica_counts;
        self.lowered_min_insyncs += other.lowered_min_insyncs;
        self.raised_min_insyncs += other.raised_min_insyncs;
        self.demotions += other.demotions;
        self.revoked_leases += other.revoked_leases;
        self.longest_stall_ms = self.longest_stall_ms.max(other.longest_stall_ms);
        self.tiering.add(&other.tiering);
        for (fault, count) in &other.faults {
            *self.faults.entry(*fault).or_default() += count;
        }
    }
}

pub(crate) struct SimCluster {
    pub(crate) rng: SmallRng,
    pub(crate) now_ms: u64,
    pub(crate) params: ClusterParams,
    pub(crate) nodes: BTreeMap<NodeId, SimNode>,
    /// The restart time of each process that is down.
    pub(crate) restarts: BTreeMap<NodeId, u64>,
    writes_enabled: bool,
    /// The handover deadline of each process that is shutting down.
    pub(crate) shutdown_deadlines: BTreeMap<NodeId, u64>,
    pub(crate) network: SimNetwork,
    pub(crate) metadata: SimMetadata,
    pub(crate) faults: FaultSchedule,
    pub(crate) stats: RunStats,
    pub(crate) cold_tiers: BTreeMap<ShardId, SimColdTier>,
    pub(crate) checker: InvariantChecker,
    /// Set in the runs that check liveness.
    pub(crate) probes: Option<SimProbes>,
    pub(crate) mutation: Option<ProtocolMutation>,
    next_payload: u64,
    /// Shards that receive no writes until they are restored.
    awaiting_restore: BTreeSet<ShardId>,
}

/// Runs one seed: a phase with faults, then a phase without faults in which the cluster must become healthy.
///
/// # Errors
/// The violated invariant, with the time and the state of the cluster.
pub(crate) fn run(seed: u64, mutation: Option<ProtocolMutation>) -> Result<RunStats, String> {
    let mut cluster = SimCluster::new(seed, mutation);
    cluster.simulate().map_err(|violation| {
        let SimCluster { params, now_ms, .. } = &cluster;
        format!("seed {seed} ({params:?}) at {now_ms} ms: {violation}\n{}", cluster.describe())
    })?;
    cluster.stats.epochs = cluster.metadata.state.shards.iter().map(|config| config.epoch.0).sum();
    cluster.stats.acknowledged =
        cluster.shards().map(|shard| cluster.checker.acknowledged(shard) as u64).sum();
    cluster.cold_tiers.values().for_each(|tier| cluster.stats.tiering.add(&tier.stats));
    Ok(cluster.stats)
}

impl SimCluster {
    fn new(seed: u64, mutation: Option<ProtocolMutation>) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let checks_liveness = seed >= FIRST_LIVENESS_SEED;
        let is_resized = seed >= RESIZE_SEEDS.start && !checks_liveness;
        let starts_alone = is_resized && seed.is_multiple_of(2);
        let mut choices = vec![(3, 2), (3, 2), (3, 2), (3, 1), (2, 2), (3, 3), (2, 1), (5, 3), (1, 1)];
        // Only a cluster with a spare replica can mask a faulty node.
        choices.retain(|(replicas, min_insync)| !checks_liveness || replicas > min_insync);
        let (replicas, min_insync): (u32, u32) =
            if starts_alone { (1, 1) } else { choices[rng.random_range(0..choices.len())] };
        let nodes: u32 = if starts_alone { 1 } else { rng.random_range(replicas.max(2)..=5) };
        let params = ClusterParams { shards: rng.random_range(1..=2), min_insync, is_resized };
        let (faults, network_faults) = FaultSchedule::new(&mut rng);
        // The simulation has no restoring state, which keeps a primary with an older `min_insync` from writing.
        let awaiting_restore =
            (0..params.shards).map(ShardId).filter(|_| !is_resized && rng.random_bool(0.3)).collect();
        let metadata_min_insync =
            if mutation == Some(ProtocolMutation::ShrinkBelowMinInsync) { 1 } else { min_insync };
        let mut cluster = Self {
            rng,
            now_ms: 1,
            params,
            nodes: BTreeMap::new(),
            restarts: BTreeMap::new(),
            shutdown_deadlines: BTreeMap::new(),
            network: SimNetwork::new(network_faults),
            metadata: SimMetadata::new(params.shards, replicas, metadata_min_insync),
            faults,
            writes_enabled: true,
            stats: RunStats::default(),
            cold_tiers: create_cold_tiers(seed, params.shards, mutation),
            checker: InvariantChecker::default(),
            probes: checks_liveness.then(|| SimProbes::new(mutation)),
            mutation,
            next_payload: 1,
            awaiting_restore,
        };
        (0..nodes).for_each(|_| cluster.join());
        cluster
    }

    fn simulate(&mut self) -> Result<(), String> {
        let fault_steps = if self.probes.is_some() { FAULT_STEPS / 3 } else { FAULT_STEPS };
        for _ in 0..fault_steps {
            self.inject_random_faults();
            if self.params.is_resized {
                self.resize_randomly();
            }
            self.step()?;
        }
        self.heal();
        let before: Vec<usize> = self.shards().map(|shard| self.checker.acknowledged(shard)).collect();
        for _ in 0..MAX_RECOVERY_STEPS {
            self.step()?;
            self.repair_disks();
            let written =
                self.shards().zip(&before).all(|(shard, before)| self.checker.acknowledged(shard) > *before);
            let is_settled = self.probes.is_none() || self.is_ready_for_permanent_fault();
            if self.stats.steps.is_multiple_of(50) && written && is_settled && self.health_problem().is_none()
            {
                if self.probes.is_some() {
                    return self.check_liveness();
                }
                self.check_recovery_without_writes()?;
                return self.wait_for_cold_tiers();
            }
        }
        Err(format!(
            "the cluster did not recover: {}",
            self.health_problem().unwrap_or_else(|| "no write was acknowledged".to_owned())
        ))
    }

    /// Checks that the cluster recovers from a quick restart even if no writes reveal the restart to the
    /// other nodes.
    fn check_recovery_without_writes(&mut self) -> Result<(), String> {
        self.writes_enabled = false;
        let running: Vec<NodeId> = self.nodes_with_disk().collect();
        if let Some(id) = running.choose(&mut self.rng).copied() {
            self.crash(id, 100);
        }
        for _ in 0..MAX_RECOVERY_STEPS {
            self.step()?;
            if self.stats.steps.is_multiple_of(50) && self.health_problem().is_none() {
                return Ok(());
            }
        }
        Err(format!(
            "the cluster did not recover without writes: {}",
            self.health_problem().unwrap_or_default()
        ))
    }

    /// Runs until the old days have moved to cold storage.
    fn wait_for_cold_tiers(&mut self) -> Result<(), String> {
        self.writes_enabled = true;
        for _ in 0..MAX_RECOVERY_STEPS {
            if self.stats.steps.is_multiple_of(10) && self.check_cold_tiers_settled().is_ok() {
                return Ok(());
            }
            self.step()?;
        }
        self.check_cold_tiers_settled()
    }

    pub(crate) fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.params.shards).map(ShardId)
    }

    /// Returns the nodes whose disk has not been lost.
    pub(crate) fn nodes_with_disk(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.values().filter(|node| !node.disk_lost).map(|node| node.id)
    }

    /// Adds a node with an empty disk.
    pub(crate) fn join(&mut self) {
        if let Some(id) = self.metadata.register(self.now_ms, None) {
            self.nodes.insert(id, SimNode::new(id));
            self.restarts.insert(id, self.now_ms);
        }
    }

    pub(crate) fn on_node(&mut self, id: NodeId, work: impl FnOnce(&mut SimNode)) {
        if let Some(node) = self.nodes.get_mut(&id) {
            work(node);
        }
    }

    pub(crate) fn crash(&mut self, id: NodeId, max_downtime_ms: u64) {
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.is_up) else { return };
        node.crash(&mut self.rng, self.mutation);
        self.restarts.insert(id, self.now_ms + self.rng.random_range(10..max_downtime_ms));
    }

    /// Ends all faults.
    fn heal(&mut self) {
        self.network.heal();
        self.network.faults = NetworkFaults::default();
        self.metadata.unavailable_until_ms = 0;
        self.metadata.delayed_change = None;
        self.cold_tiers.values_mut().for_each(SimColdTier::heal);
        self.restarts.values_mut().for_each(|restart_ms| *restart_ms = 0);
        // A failed WAL recovers only when its process restarts.
        self.shutdown_deadlines.values_mut().for_each(|until_ms| *until_ms = 0);
        for node in self.nodes.values_mut() {
            node.paused_until_ms = 0;
            node.sync_ms = node.sync_ms.min(15);
            self.metadata.drain(node.id, true);
        }
    }

    /// Repairs corrupt replicas as an operator would, in shards that have no spare replica and therefore
    /// cannot resync.
    fn repair_disks(&mut self) {
        let min_insync = self.params.min_insync as usize;
        for config in self.metadata.state.shards.iter().filter(|config| config.in_sync.len() <= min_insync) {
            let members = config.in_sync.iter().filter_map(|id| self.nodes.get(id));
            let disks = members.filter_map(|node| node.disks.get(&config.shard));
            disks.for_each(|disk| disk.lock().corrupt = false);
        }
    }

    pub(crate) fn step(&mut self) -> Result<(), String> {
        self.now_ms += STEP_MS;
        self.stats.steps += 1;
        let due: Vec<NodeId> = self
            .restarts
            .iter()
            .filter(|(_, restart_ms)| **restart_ms <= self.now_ms)
            .map(|(id, _)| *id)
            .collect();
        for id in due {
            self.restarts.remove(&id);
            let drift = if self.mutation == Some(ProtocolMutation::ExcessiveClockDrift) { 350 } else { 50 };
            self.run_on_node(id, |node, ctx| node.boot(drift, ctx))?;
        }
        self.finish_shutdowns();
        self.commit_due_change();
        if let Some(mut probes) = self.probes.take() {
            probes.tick(self);
            self.probes = Some(probes);
        }
        self.tick_metadata();
        self.restore()?;
        self.deliver()?;
        if self.params.is_resized {
            self.follow_min_insync();
        }
        let running: Vec<NodeId> =
            self.nodes.values().filter(|node| node.is_running(self.now_ms)).map(|node| node.id).collect();
        for id in running {
            self.run_on_node(id, |node, ctx| node.tick(ctx))?;
            self.write(id)?;
        }
        self.check_invariants()?;
        self.run_cold_tier_tasks()
    }

    /// Randomly restores a shard on its primary, before the shard receives any writes.
    fn restore(&mut self) -> Result<(), String> {
        let Some(shard) = self.awaiting_restore.first().copied() else { return Ok(()) };
        if self.now_ms > RESTORE_DEADLINE_MS {
            self.awaiting_restore.remove(&shard);
            return Ok(());
        }
        let Some(config) = self.metadata.state.shards.get(shard.0 as usize).cloned() else { return Ok(()) };
        let Some(id) = config.primary.filter(|_| self.rng.random_bool(0.05)) else { return Ok(()) };
        let node = self
            .nodes
            .get(&id)
            .filter(|node| node.is_running(self.now_ms) && !node.disk_lost && !node.wal_failed);
        let machine = node.and_then(|node| node.replicas.get(&shard)).map(|replica| &replica.machine);
        let is_ready = machine.is_some_and(|machine| {
            machine.view().epoch == config.epoch && machine.last_position().seq == Seq(0)
        });
        if !is_ready || self.metadata.is_unavailable(self.now_ms) {
            return Ok(());
        }
        let restored_view = match self.mutation {
            Some(ProtocolMutation::RestoreWithOthersInSync) => {
                Some(crate::metadata::to_replica_config(&config))
            }
            _ => self.metadata.restore(shard),
        };
        let Some(view) = restored_view else { return Ok(()) };
        let mut payloads: Vec<u64> = {
            let count = self.rng.random_range(1..20);
            (self.next_payload..self.next_payload + count).collect()
        };
        self.next_payload += payloads.len() as u64;
        let stored = self.restore_cold_tier(shard, &mut payloads)?;
        self.awaiting_restore.remove(&shard);
        self.stats.restored += 1;
        let min_insync = self.metadata.state.min_insync as usize;
        self.run_on_node(id, |node, ctx| {
            if let Some(replica) = node.replicas.get_mut(&shard) {
                replica.configure(view, min_insync, ctx);
                replica.restore(&payloads, stored, ctx);
            }
        })
    }

    fn finish_shutdowns(&mut self) {
        let done = |(id, until_ms): (&NodeId, &u64)| {
            let node = self.nodes.get(id)?;
            let is_resigning = node.replicas.values().any(|replica| replica.machine.is_resigning());
            (!is_resigning || self.now_ms >= *until_ms).then_some(*id)
        };
        let stopped: Vec<NodeId> = self.shutdown_deadlines.iter().filter_map(done).collect();
        for id in stopped {
            self.shutdown_deadlines.remove(&id);
            self.metadata.expire_lease(id);
            self.crash(id, 500);
        }
    }

    fn tick_metadata(&mut self) {
        if self.metadata.is_unavailable(self.now_ms) {
            return;
        }
        if let Some(map) = self.metadata.tick(self.now_ms, &mut self.rng, self.mutation) {
            for to in self.nodes.values().filter(|node| node.is_up).map(|node| node.id) {
                let map = SimMessage::Map(map.clone());
                self.network.send(self.now_ms, &mut self.rng, METADATA, to, map);
            }
        }
    }

    fn deliver(&mut self) -> Result<(), String> {
        while let Some((from, to, message)) = self.network.pop_due(self.now_ms) {
            if to != METADATA {
                self.run_on_node(to, |node, ctx| node.receive(from, message, ctx))?;
            } else if !self.metadata.is_unavailable(self.now_ms)
                && let Some(response) = self.metadata.receive(
                    self.now_ms,
                    from,
                    message,
                    self.probes.as_ref().map(|probes| &probes.monitor),
                )
            {
                self.network.send(self.now_ms, &mut self.rng, METADATA, from, response);
            }
        }
        Ok(())
    }

    fn write(&mut self, id: NodeId) -> Result<(), String> {
        if !self.writes_enabled || !self.rng.random_bool(0.25) {
            return Ok(());
        }
        let shard = ShardId(self.rng.random_range(0..self.params.shards));
        let is_reachable = self.network.round_trip_delay_ms(INGESTER, id).is_some()
            && self.network.small_mtu_node != Some(id);
        if self.awaiting_restore.contains(&shard) || !is_reachable {
            return Ok(());
        }
        let payload = self.cold_tier_payload(id, shard).unwrap_or(self.next_payload);
        self.next_payload += 1;
        self.run_on_node(id, |node, ctx| {
            if let Some(replica) = node.replicas.get_mut(&shard) {
                replica.write(payload, ctx);
            }
        })
    }

    /// Runs `work` on a node, then sends its messages and checks its events.
    fn run_on_node(
        &mut self,
        id: NodeId,
        work: impl FnOnce(&mut SimNode, &mut StepContext),
    ) -> Result<(), String> {
        let Some(node) = self.nodes.get_mut(&id).filter(|node| !node.disk_lost) else { return Ok(()) };
        let mut ctx = StepContext {
            now_ms: self.now_ms,
            local_ms: node.clock.at(self.now_ms),
            sync_ms: node.sync_ms,
            wal_failed: node.wal_failed,
            mutation: self.mutation,
            rng: &mut self.rng,
            stats: &mut self.stats,
            outbox: Vec::new(),
            events: Vec::new(),
            lost_shard: None,
        };
        work(node, &mut ctx);
        let StepContext { outbox, events, lost_shard, .. } = ctx;
        if let Some(shard) = lost_shard {
            node.crash_losing_shard(shard, &mut self.rng, self.mutation);
            self.restarts.insert(id, self.now_ms + self.rng.random_range(10..500));
        }
        for (to, message) in outbox {
            self.network.send(self.now_ms, &mut self.rng, id, to, message);
        }
        for event in events {
            self.record_event(id, event)?;
        }
        Ok(())
    }

    fn record_event(&mut self, id: NodeId, event: crate::invariants::ReplicaEvent) -> Result<(), String> {
        use crate::invariants::ReplicaEvent;
        let (ReplicaEvent::Committed(shard, _) | ReplicaEvent::Acknowledged(shard, ..)) = event;
        let disk = self.nodes.get(&id).and_then(|node| node.disks.get(&shard)).cloned();
        let Some(disk) = disk else { return Ok(()) };
        self.checker.record(id, &mut disk.lock(), event)?;
        if let ReplicaEvent::Acknowledged(_, epoch, seq) = event {
            let has_entry = |node: &&SimNode| {
                let disk = node.disks.get(&shard);
                disk.is_some_and(|disk| disk.lock().durable() >= seq)
            };
            let replicas = self.nodes.values().filter(has_entry).count();
            if replicas < self.params.min_insync as usize {
                return Err(format!(
                    "{id} acknowledged entry {seq} in epoch {epoch} with only {replicas} replicas"
                ));
            }
        }
        Ok(())
    }

    /// Checks the invariants that must hold after every step.
    fn check_invariants(&mut self) -> Result<(), String> {
        for config in &self.metadata.state.shards {
            for id in &config.in_sync {
                // Skip lost disks. Fault injection leaves enough other replicas with the data.
                let Some(node) = self.nodes.get(id).filter(|node| !node.disk_lost) else { continue };
                let result = match node.disks.get(&config.shard) {
                    Some(disk) => self.checker.check_has_acknowledged(config.shard, &mut disk.lock()),
                    None if self.checker.acknowledged(config.shard) > 0 => Err("has no replica".to_owned()),
                    None => Ok(()),
                };
                result
                    .map_err(|violation| format!("{id}, in sync in epoch {}, {violation}", config.epoch))?;
            }
            self.check_in_sync_set(config)?;
        }
        for node in self.nodes.values().filter(|node| node.is_running(self.now_ms)) {
            let local_ms = node.clock.at(self.now_ms);
            for replica in node.replicas.values().filter(|replica| replica.machine.may_read(local_ms)) {
                self.stats.reads += 1;
                let result = self.checker.check_has_acknowledged(replica.shard, &mut replica.disk.lock());
                let epoch = replica.machine.view().epoch;
                result.map_err(|violation| {
                    format!("{} serves reads in epoch {epoch} but {violation}", node.id)
                })?;
            }
        }
        Ok(())
    }

    /// Checks that the state machine of every in-sync replica knows of all acknowledged entries, and that at
    /// least one of these replicas is intact.
    fn check_in_sync_set(&self, config: &ShardConfig) -> Result<(), String> {
        let acknowledged = Seq(self.checker.acknowledged(config.shard) as u64);
        let members = || config.in_sync.iter().filter_map(|id| self.nodes.get(id));
        for node in members().filter(|node| !node.disk_lost) {
            let durable = node.replicas.get(&config.shard).map(|replica| replica.machine.durable_seq());
            if let Some(durable) = durable.filter(|durable| *durable < acknowledged) {
                let context = (node.id, config.epoch, config.shard);
                return Err(format!(
                    "{context:?} is in sync but discarded entry {acknowledged}: its last durable entry \
                     is {durable}"
                ));
            }
        }
        if acknowledged > Seq(0) && config.in_sync.len() < self.params.min_insync as usize {
            return Err(format!("fewer than min_insync replicas have the acknowledged entries: {config:?}"));
        }
        let is_intact = |node: &SimNode| !node.disk_lost && !node.is_corrupt(config.shard);
        if acknowledged > Seq(0) && !members().any(is_intact) {
            return Err(format!("every in-sync replica is corrupt or lost: {config:?}"));
        }
        Ok(())
    }

    /// Returns the reason why the cluster is unhealthy, or `None` if it is healthy.
    fn health_problem(&self) -> Option<String> {
        let state = &self.metadata.state;
        let usable = state.data_nodes().filter(|node| node.alive && !node.draining).count();
        let replicas = usable.min(state.replicas as usize);
        if let Some(node) = state.data_nodes().find(|node| node.alive && node.demotion.is_some()) {
            return Some(format!("{node:?} is still demoted"));
        }
        if let Some(pending) = state.pending_min_insync {
            return Some(format!("min_insync has not risen to {pending}"));
        }
        for config in &state.shards {
            if config.in_sync.len() != replicas || !config.joining.is_empty() {
                return Some(format!("{config:?} should have {replicas} replicas"));
            }
            for id in &config.in_sync {
                let node = self.nodes.get(id)?;
                let replica = node.replicas.get(&config.shard);
                let local_ms = node.clock.at(self.now_ms);
                if node.is_corrupt(config.shard) {
                    return Some(format!("{id} is corrupt in {config:?}"));
                }
                if !replica.is_some_and(|replica| replica.machine.may_read(local_ms)) {
                    return Some(format!("{id} does not serve reads for {config:?}"));
                }
            }
        }
        None
    }

    fn describe(&self) -> String {
        let mut lines: Vec<String> =
            self.metadata.state.shards.iter().map(|config| format!("metadata: {config:?}")).collect();
        for node in self.nodes.values() {
            let local_ms = node.clock.at(self.now_ms);
            let state = (node.is_up, node.disk_lost, node.paused_until_ms);
            lines.push(format!("{} at {local_ms} (up, lost, paused until) {state:?}", node.id));
            for replica in node.replicas.values() {
                let disk = replica.disk.lock();
                let (status, len) = (replica.machine.status(local_ms), disk.len());
                lines.push(format!("  {:?} log {len}: {}", status, replica.machine.describe()));
            }
        }
        lines.join("\n")
    }
}
