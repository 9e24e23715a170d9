//! Fault injection. Each seed enables a random subset of the faults, so that they are tested in many
//! combinations.

use rand::Rng;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};
use tricord_model::{NodeId, ShardId};
use tricord_routing::ShardConfig;

use crate::cluster::SimCluster;
use crate::network::{METADATA, NetworkFaults, SimMessage};
use crate::node::SimNode;

/// A kind of fault that the simulation can inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FaultKind {
    /// A process crashes and restarts.
    Crash,
    /// A primary crashes and restarts before the failure is detected.
    QuickRestart,
    /// All processes crash simultaneously.
    CrashAll,
    /// A process is paused and later resumes.
    Pause,
    /// A process shuts down gracefully and restarts.
    GracefulRestart,
    /// A WAL rejects appends until its process restarts.
    WalFailure,
    /// A joiner crashes and restarts before the failure is detected.
    RestartJoiner,
    /// Flushed data becomes corrupt. This is detected immediately or after a quick restart.
    Corruption,
    /// A node loses its disk and is replaced by a new node.
    LoseDisk,
    /// Disk syncs are slow.
    SlowDisk,
    /// Messages to and from a node are delayed.
    SlowLink,
    /// A link drops messages in one direction.
    OneWayPartition,
    /// A node is partitioned from all other nodes and the metadata service.
    Isolate,
    /// A node is partitioned from the metadata service only.
    MetadataPartition,
    /// A node is partitioned from the other data nodes only.
    DataNodePartition,
    /// The metadata service has no majority.
    MetadataOutage,
    /// A monotonic clock jumps or stalls, within the limit that `grace_ms` tolerates.
    ClockJump,
    /// A process restarts and receives a stale shard map from a lagging metadata member.
    StaleMap,
    /// The metadata service marks a live node as dead.
    FalseDeath,
    /// The metadata service picks a different primary.
    ChangePrimary,
    /// A drain is started or canceled.
    Drain,
    /// A node joins.
    Join,
}

impl FaultKind {
    pub(crate) const ALL: [Self; 22] = [
        Self::Crash,
        Self::QuickRestart,
        Self::CrashAll,
        Self::Pause,
        Self::GracefulRestart,
        Self::WalFailure,
        Self::RestartJoiner,
        Self::Corruption,
        Self::LoseDisk,
        Self::SlowDisk,
        Self::SlowLink,
        Self::OneWayPartition,
        Self::Isolate,
        Self::MetadataPartition,
        Self::DataNodePartition,
        Self::MetadataOutage,
        Self::ClockJump,
        Self::StaleMap,
        Self::FalseDeath,
        Self::ChangePrimary,
        Self::Drain,
        Self::Join,
    ];
}

/// Maximum size of a clock jump. With 5% clock drift and a lease of 400 ms, the grace period leaves a margin
/// of 50 ms.
const MAX_JUMP_MS: u64 = 20;
const MIN_JUMP_INTERVAL_MS: u64 = 700;
/// Minimum time between disk losses. Earlier proposals that relied on the lost disk may take this long to be
/// applied.
const MIN_DISK_LOSS_INTERVAL_MS: u64 = 3_000;
/// No node joins while this many nodes have a disk.
const MAX_NODES: usize = 6;

/// The faults that are enabled for one seed, and the times of the last clock jump and the last disk loss.
pub(crate) struct FaultSchedule {
    enabled: Vec<FaultKind>,
    last_jump_ms: u64,
    last_loss_ms: Option<u64>,
}

impl FaultSchedule {
    pub(crate) fn new(rng: &mut SmallRng) -> (Self, NetworkFaults) {
        let mut all = FaultKind::ALL;
        all.shuffle(rng);
        let enabled = all[..rng.random_range(2..=FaultKind::ALL.len())].to_vec();
        let random_probability = |rng: &mut SmallRng, max: f64| {
            if rng.random_bool(0.6) { rng.random_range(0.0..max) } else { 0.0 }
        };
        let network_faults = NetworkFaults {
            loss_probability: random_probability(rng, 0.08),
            duplicate_probability: random_probability(rng, 0.05),
            delay_probability: random_probability(rng, 0.06),
            max_delay_ms: rng.random_range(30..1_500),
        };
        (Self { enabled, last_jump_ms: 0, last_loss_ms: None }, network_faults)
    }
}

impl SimCluster {
    /// Randomly heals the network and injects faults. Called once per step.
    pub(crate) fn inject_random_faults(&mut self) {
        if self.rng.random_bool(0.015) {
            self.network.heal();
        }
        if self.rng.random_bool(0.025)
            && let Some(fault) = self.faults.enabled.choose(&mut self.rng).copied()
        {
            *self.stats.faults.entry(fault).or_default() += 1;
            self.inject(fault);
        }
        self.inject_fault_during_promotion();
    }

    fn inject(&mut self, fault: FaultKind) {
        let nodes: Vec<NodeId> = self.nodes_with_disk().collect();
        let Some(victim) = nodes.choose(&mut self.rng).copied() else { return };
        let shard = ShardId(self.rng.random_range(0..self.metadata.state.shards.len() as u32));
        let primary = self.metadata.state.shards[shard.0 as usize].primary.unwrap_or(victim);
        match fault {
            FaultKind::Crash => self.crash(victim, 2_500),
            FaultKind::QuickRestart => self.crash(primary, 80),
            FaultKind::CrashAll => nodes.into_iter().for_each(|node| self.crash(node, 800)),
            FaultKind::Pause => {
                let until_ms = self.now_ms + self.rng.random_range(20..2_000);
                self.on_node(victim, |node| node.paused_until_ms = until_ms);
            }
            FaultKind::GracefulRestart => {
                let until_ms = self.now_ms + 400;
                self.on_node(victim, SimNode::resign);
                self.shutdown_deadlines.insert(victim, until_ms);
            }
            FaultKind::WalFailure => {
                self.on_node(victim, SimNode::fail_wal);
                // An operator sees that the node is not ready and restarts it.
                let until_ms = self.now_ms + self.rng.random_range(100..3_000);
                self.shutdown_deadlines.insert(victim, until_ms);
            }
            FaultKind::RestartJoiner => {
                if let Some(joiner) = self.metadata.state.shards[shard.0 as usize].joining.first().copied() {
                    self.crash(joiner, 80);
                }
            }
            FaultKind::Corruption => self.corrupt_replica(shard, 0.5),
            FaultKind::LoseDisk => self.lose_disk(victim),
            FaultKind::SlowDisk => {
                let sync_ms = self.rng.random_range(50..700);
                self.on_node(victim, |node| node.sync_ms = sync_ms);
            }
            FaultKind::SlowLink => {
                let by_ms = self.rng.random_range(40..250);
                self.network.slow_down(victim, by_ms);
            }
            FaultKind::OneWayPartition => {
                if let Some(other) = nodes.choose(&mut self.rng).copied() {
                    self.network.cut(victim, other);
                }
            }
            FaultKind::Isolate => {
                for other in nodes.into_iter().chain([METADATA]) {
                    self.network.cut(victim, other);
                    self.network.cut(other, victim);
                }
            }
            FaultKind::MetadataPartition => {
                self.network.cut(victim, METADATA);
                self.network.cut(METADATA, victim);
            }
            FaultKind::DataNodePartition => {
                for other in nodes {
                    self.network.cut(victim, other);
                    self.network.cut(other, victim);
                }
            }
            FaultKind::MetadataOutage => {
                self.metadata.unavailable_until_ms = self.now_ms + self.rng.random_range(50..2_500);
            }
            FaultKind::StaleMap => {
                self.crash(victim, 80);
                if let Some(map) = self.metadata.stale_map(&mut self.rng) {
                    self.network.enqueue(self.now_ms + 90, METADATA, victim, SimMessage::Map(map));
                }
            }
            FaultKind::ClockJump => self.jump_clock(victim),
            FaultKind::FalseDeath => self.metadata.expire_lease(primary),
            FaultKind::ChangePrimary => self.metadata.change_primary(shard, &mut self.rng),
            FaultKind::Drain => self.drain(victim),
            FaultKind::Join if nodes.len() < MAX_NODES => self.join(),
            FaultKind::Join => {}
        }
    }

    fn jump_clock(&mut self, victim: NodeId) {
        if self.now_ms < self.faults.last_jump_ms + MIN_JUMP_INTERVAL_MS {
            return;
        }
        self.faults.last_jump_ms = self.now_ms;
        let (by_ms, jumps_forward) = (self.rng.random_range(1..=MAX_JUMP_MS), self.rng.random_bool(0.5));
        let now_ms = self.now_ms;
        self.on_node(victim, |node| {
            if jumps_forward { node.clock.jump(now_ms, by_ms) } else { node.clock.stall(now_ms, by_ms) }
        });
    }

    fn drain(&mut self, victim: NodeId) {
        let draining = |id: &NodeId| self.metadata.state.nodes.get(id).is_some_and(|node| node.info.draining);
        let undo = draining(&victim);
        let remaining = self.nodes_with_disk().filter(|id| *id != victim && !draining(id)).count();
        if undo || remaining >= self.metadata.state.min_insync as usize {
            self.metadata.drain(victim, undo);
        }
    }

    /// Injects a fault at the worst time: while a primary's proposal to promote a joiner may be in flight.
    fn inject_fault_during_promotion(&mut self) {
        let targets_joiner =
            |fault: &&FaultKind| matches!(fault, FaultKind::Corruption | FaultKind::RestartJoiner);
        let faults = self.faults.enabled.iter().filter(targets_joiner).copied();
        let Some(fault) = faults.choose(&mut self.rng) else { return };
        let is_promoting = |config: &&ShardConfig| {
            let primary = config.primary.and_then(|id| self.nodes.get(&id)?.replicas.get(&config.shard));
            primary.is_some_and(|replica| replica.machine.is_admission_pending())
        };
        let Some(config) = self.metadata.state.shards.iter().find(is_promoting) else { return };
        let (shard, epoch, joiner) = (config.shard, config.epoch, config.joining.first().copied());
        if fault == FaultKind::Corruption {
            if self.rng.random_bool(0.06) {
                self.corrupt_replica(shard, 1.0);
            }
        } else if let Some(joiner) = joiner {
            // The restarted joiner may receive a duplicate of the snapshot from before it caught up.
            let deliver_at = self.now_ms + self.rng.random_range(50..250);
            if self.network.repeat_snapshot(deliver_at, joiner, (shard, epoch)) || self.rng.random_bool(0.06)
            {
                self.stats.faults_during_promotion += 1;
                self.crash(joiner, 50);
            }
        }
    }

    /// Corrupts a replica of `shard`, unless that would exceed the failures that the protocol tolerates.
    fn corrupt_replica(&mut self, shard: ShardId, joiner_probability: f64) {
        let config = self.metadata.state.shards[shard.0 as usize].clone();
        let pick_joiner = self.rng.random_bool(joiner_probability);
        let candidates = if pick_joiner { &config.joining } else { &config.in_sync };
        let Some(victim) = candidates.choose(&mut self.rng).copied() else { return };
        let Some(node) = self.nodes.get(&victim) else { return };
        let has_data =
            node.disks.get(&shard).is_some_and(|disk| disk.lock().len() > 0) && !node.is_corrupt(shard);
        let replicas = config.in_sync.iter().chain(&config.joining);
        let is_lost_or_corrupt =
            |id: &NodeId| self.nodes.get(id).is_none_or(|node| node.disk_lost || node.is_corrupt(shard));
        let other_failures = replicas.filter(|id| is_lost_or_corrupt(id) && **id != victim).count();
        if node.disk_lost
            || !has_data
            || other_failures + 1 >= config.in_sync.len().min(self.params.min_insync as usize)
        {
            return;
        }
        if self.rng.random_bool(0.7) {
            self.crash(victim, 80);
        }
        self.on_node(victim, |node| {
            if let Some(disk) = node.disks.get(&shard) {
                disk.lock().corrupt = true;
            }
        });
        self.stats.corruptions += 1;
        self.stats.faults_during_promotion += u64::from(joiner_probability >= 1.0);
    }

    /// Destroys a disk permanently, unless an in-sync set would then have lost `min_insync` or more replicas.
    fn lose_disk(&mut self, victim: NodeId) {
        let lost = |id: &NodeId| self.nodes.get(id).is_none_or(|node| node.disk_lost);
        let is_tolerable = self.metadata.state.shards.iter().all(|config| {
            let is_lost_or_corrupt = |id: &&NodeId| {
                let in_sync = lost(id) && config.in_sync.contains(id);
                in_sync || self.nodes.get(id).is_some_and(|node| node.is_corrupt(config.shard))
            };
            let others = config.in_sync.iter().chain(&config.joining).filter(|id| **id != victim);
            let failures = others.filter(is_lost_or_corrupt).count() + 1;
            let placed = config.primary.is_some();
            // Count joiners too, because they may be about to be promoted. During a restore, the in-sync set
            // is smaller than `min_insync`.
            let min_replicas = config.in_sync.len().min(self.params.min_insync as usize);
            placed && (!config.has_replica(victim) || failures < min_replicas)
        });
        let is_interval_over =
            self.faults.last_loss_ms.is_none_or(|loss_ms| self.now_ms >= loss_ms + MIN_DISK_LOSS_INTERVAL_MS);
        if !is_tolerable || !is_interval_over {
            return;
        }
        self.faults.last_loss_ms = Some(self.now_ms);
        self.crash(victim, 100);
        self.restarts.remove(&victim);
        self.shutdown_deadlines.remove(&victim);
        self.on_node(victim, |node| node.disk_lost = true);
        self.stats.lost_disks += 1;
        self.join();
    }
}
