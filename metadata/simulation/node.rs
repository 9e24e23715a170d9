//! A simulated data node with its own clock and replicas. It sends and handles the lease heartbeats of all
//! its replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use rand::Rng;
use rand::rngs::SmallRng;
use tricord_model::{Epoch, NodeId, Seq, ShardId};
use tricord_replication::{
    HeartbeatAck, HeartbeatHeader, HeartbeatReceiver, HeartbeatSender, HeartbeatVerdict, ProposalOutcome,
};

use crate::clock::SimClock;
use crate::cluster::RunStats;
use crate::disk::SimDisk;
use crate::invariants::ReplicaEvent;
use crate::mutation::ProtocolMutation;
use crate::network::{AcceptedHeartbeat, HeartbeatPart, METADATA, SimMessage, SimShardMap};
use crate::replica::{SimReplica, timing};

const HEARTBEAT_INTERVAL_MS: u64 = 100;
/// A disk that is at least this slow often stores an epoch only with a later map.
const SLOW_SYNC_MS: u64 = 50;

/// The inputs and outputs of one action of a node.
pub(crate) struct StepContext<'a> {
    /// Simulation time, which only the disk and the network may use.
    pub(crate) now_ms: u64,
    /// The reading of the node's clock.
    pub(crate) local_ms: u64,
    pub(crate) sync_ms: u64,
    pub(crate) wal_failed: bool,
    pub(crate) mutation: Option<ProtocolMutation>,
    pub(crate) rng: &'a mut SmallRng,
    pub(crate) stats: &'a mut RunStats,
    pub(crate) outbox: Vec<(NodeId, SimMessage)>,
    pub(crate) events: Vec<ReplicaEvent>,
    /// Set if the process crashes while it replaces this shard. Nothing of the shard remains, not even its
    /// epoch.
    pub(crate) lost_shard: Option<ShardId>,
}

impl StepContext<'_> {
    /// Returns a starting value for IDs that no earlier process of this node has used.
    pub(crate) fn unique_id_base(&self) -> u64 {
        self.now_ms << 20
    }
}

pub(crate) struct SimNode {
    pub(crate) id: NodeId,
    pub(crate) clock: SimClock,
    /// The on-disk state of each shard, which survives restarts.
    pub(crate) disks: BTreeMap<ShardId, Arc<Mutex<SimDisk>>>,
    /// Empty while the process is down.
    pub(crate) replicas: BTreeMap<ShardId, SimReplica>,
    pub(crate) is_up: bool,
    /// Whether the disk, and with it the node's identity, is permanently lost.
    pub(crate) disk_lost: bool,
    pub(crate) paused_until_ms: u64,
    pub(crate) sync_ms: u64,
    /// Whether the WAL rejects appends until the process restarts.
    pub(crate) wal_failed: bool,
    inbox: Vec<(NodeId, SimMessage)>,
    map: Arc<SimShardMap>,
    pub(crate) map_received_ms: u64,
    /// Stored on disk. Shards are never created from an older map, because dropping a shard also drops its
    /// stored epoch.
    min_map_version: u64,
    heartbeat_senders: BTreeMap<NodeId, HeartbeatSender>,
    heartbeat_receivers: BTreeMap<NodeId, HeartbeatReceiver>,
    session: u64,
    next_lease_heartbeat_ms: u64,
    next_heartbeat_ms: u64,
}

impl SimNode {
    pub(crate) fn new(id: NodeId) -> Self {
        Self {
            id,
            clock: SimClock::new(0, 1000),
            disks: BTreeMap::new(),
            replicas: BTreeMap::new(),
            is_up: false,
            disk_lost: false,
            paused_until_ms: 0,
            sync_ms: 5,
            wal_failed: false,
            inbox: Vec::new(),
            map: Arc::default(),
            map_received_ms: 0,
            min_map_version: 0,
            heartbeat_senders: BTreeMap::new(),
            heartbeat_receivers: BTreeMap::new(),
            session: 0,
            next_lease_heartbeat_ms: 0,
            next_heartbeat_ms: 0,
        }
    }

    /// Returns true if the process is up and not paused.
    pub(crate) fn is_running(&self, now_ms: u64) -> bool {
        self.is_up && now_ms >= self.paused_until_ms
    }

    pub(crate) fn is_corrupt(&self, shard: ShardId) -> bool {
        self.disks.get(&shard).is_some_and(|disk| disk.lock().corrupt)
    }

    pub(crate) fn crash(&mut self, rng: &mut SmallRng, mutation: Option<ProtocolMutation>) {
        if !self.is_up {
            return;
        }
        self.is_up = false;
        self.replicas.clear();
        self.inbox.clear();
        let extra_lost_entries = if mutation == Some(ProtocolMutation::LoseSyncedEntries) { 3 } else { 0 };
        self.disks.values().for_each(|disk| disk.lock().crash(rng, extra_lost_entries));
    }

    /// Crashes the process while it replaces `shard`, which loses the shard's data and epoch.
    pub(crate) fn crash_losing_shard(
        &mut self,
        shard: ShardId,
        rng: &mut SmallRng,
        mutation: Option<ProtocolMutation>,
    ) {
        self.raise_min_map_version(mutation);
        self.disks.remove(&shard);
        self.crash(rng, mutation);
    }

    fn raise_min_map_version(&mut self, mutation: Option<ProtocolMutation>) {
        if mutation != Some(ProtocolMutation::RecreateShardFromStaleMap) {
            self.min_map_version = self.min_map_version.max(self.map.version);
        }
    }

    /// Starts the handover that precedes a graceful shutdown.
    pub(crate) fn resign(&mut self) {
        self.replicas.values_mut().for_each(|replica| replica.machine.resign());
    }

    /// Simulates a disk failure in the WAL.
    pub(crate) fn fail_wal(&mut self) {
        self.wal_failed = true;
        self.replicas.values_mut().for_each(SimReplica::on_wal_failure);
    }

    /// Starts the process with a clock that drifts by up to `max_drift_permille`.
    pub(crate) fn boot(&mut self, max_drift_permille: u64, ctx: &mut StepContext) {
        self.is_up = true;
        self.wal_failed = false;
        self.paused_until_ms = 0;
        self.clock = SimClock::new(
            ctx.now_ms,
            ctx.rng.random_range(1000 - max_drift_permille..=1000 + max_drift_permille),
        );
        ctx.local_ms = self.clock.at(ctx.now_ms);
        self.map = Arc::default();
        self.heartbeat_senders.clear();
        self.heartbeat_receivers.clear();
        self.session = ctx.rng.random();
        self.next_lease_heartbeat_ms = 0;
        self.next_heartbeat_ms = 0;
        self.sync_ms = ctx.rng.random_range(1..15);
        for (shard, disk) in &self.disks {
            self.replicas.insert(*shard, SimReplica::boot(self.id, *shard, disk.clone(), ctx));
        }
    }

    /// Runs one simulation step: handles queued messages, ticks the replicas and sends the heartbeats that
    /// are due.
    pub(crate) fn tick(&mut self, ctx: &mut StepContext) {
        for (from, message) in std::mem::take(&mut self.inbox) {
            self.handle_message(from, message, ctx);
        }
        for replica in self.replicas.values_mut() {
            replica.tick(ctx);
            replica.handle_corruption(ctx);
        }
        if ctx.local_ms >= self.next_heartbeat_ms {
            self.next_heartbeat_ms = ctx.local_ms + HEARTBEAT_INTERVAL_MS;
            ctx.outbox.push((METADATA, SimMessage::NodeHeartbeat));
        }
        if ctx.local_ms >= self.next_lease_heartbeat_ms {
            self.next_lease_heartbeat_ms = ctx.local_ms + timing(None).heartbeat_interval_ms;
            self.send_lease_heartbeats(ctx);
        }
        if ctx.rng.random_bool(0.02) {
            self.run_maintenance(ctx);
        }
    }

    /// Flushes committed entries and drops the shards that have moved to other nodes.
    fn run_maintenance(&mut self, ctx: &mut StepContext) {
        for replica in self.replicas.values() {
            let committed = replica.machine.status(ctx.local_ms).committed;
            replica.disk.lock().flush(committed, ctx.rng);
        }
        let (map, id) = (self.map.clone(), self.id);
        let has_moved = |replica: &SimReplica| {
            let Some(view) = map.views.get(replica.shard.0 as usize) else { return false };
            let complete = view.in_sync.len() >= map.replicas.max(map.min_insync);
            !view.has_replica(id) && complete && replica.machine.may_be_dropped(view.epoch)
        };
        let dropped: Vec<ShardId> = self
            .replicas
            .values()
            .filter(|replica| has_moved(replica))
            .map(|replica| replica.shard)
            .collect();
        if !dropped.is_empty() {
            self.raise_min_map_version(ctx.mutation);
        }
        for shard in dropped {
            self.replicas.remove(&shard);
            self.disks.remove(&shard);
            ctx.stats.dropped_shards += 1;
        }
    }

    fn send_lease_heartbeats(&mut self, ctx: &mut StepContext) {
        let machines = self.replicas.values().map(|replica| &replica.machine);
        let peers: BTreeSet<NodeId> = machines.flat_map(|machine| machine.heartbeat_targets()).collect();
        for peer in peers {
            let session = self.session;
            let sender = self.heartbeat_senders.entry(peer).or_insert_with(|| HeartbeatSender::new(session));
            let header = sender.send(ctx.local_ms);
            // The mutation reports that no reply has arrived, so the state machine does not record the lease
            // that it grants.
            let skips_grant_tracking = ctx.mutation == Some(ProtocolMutation::AckBeforeRemovedLeaseExpires);
            let last_reply = if skips_grant_tracking { 0 } else { header.last_acked };
            let part = |replica: &mut SimReplica| {
                let part = replica.machine.prepare_heartbeat(ctx.local_ms, peer, last_reply);
                let serves = skips_grant_tracking && replica.machine.may_read(ctx.local_ms);
                let in_sync = replica.machine.view().in_sync.contains(&peer);
                let forged_grant_ms = if serves && in_sync { timing(None).lease_ms } else { 0 };
                part.map(|(epoch, committed, grant_ms)| {
                    (replica.shard, epoch, committed, grant_ms.max(forged_grant_ms))
                })
            };
            let parts: Vec<HeartbeatPart> = self.replicas.values_mut().filter_map(part).collect();
            if !parts.is_empty() {
                ctx.outbox.push((peer, SimMessage::LeaseHeartbeat { header, parts }));
            }
        }
    }

    /// Handles a message, or queues it if the process is paused. Drops it if the process is down.
    pub(crate) fn receive(&mut self, from: NodeId, message: SimMessage, ctx: &mut StepContext) {
        if self.is_running(ctx.now_ms) {
            self.handle_message(from, message, ctx);
        } else if self.is_up {
            self.inbox.push((from, message));
        }
    }

    fn handle_message(&mut self, from: NodeId, message: SimMessage, ctx: &mut StepContext) {
        match message {
            SimMessage::Entries { shard, ticket, message, payloads } => {
                if let Some(replica) = self.replicas.get_mut(&shard) {
                    replica.on_entries(from, ticket, &message, &payloads, ctx);
                }
            }
            SimMessage::Ack { shard, ticket, ack } => {
                if let Some(replica) = self.replicas.get_mut(&shard) {
                    replica.on_ack(from, ticket, ack, ctx);
                }
            }
            SimMessage::LeaseHeartbeat { header, parts } => {
                self.reply_to_lease_heartbeat(from, header, &parts, ctx)
            }
            SimMessage::LeaseHeartbeatReply {
                session,
                number,
                responder_session,
                accepted,
                stored_epochs,
                epoch_requests,
            } => {
                self.on_peer_stored_epochs(from, &stored_epochs, ctx);
                self.on_epoch_requests(from, &epoch_requests);
                if session == self.session {
                    self.on_lease_heartbeat_reply(from, (number, responder_session), &accepted, ctx);
                }
            }
            SimMessage::Snapshot { shard, epoch, transfer_id, entries, stored } => {
                if let Some(replica) = self.replicas.get_mut(&shard) {
                    replica.on_snapshot(from, epoch, transfer_id, &entries, &stored, ctx);
                }
            }
            SimMessage::SnapshotDone { shard, transfer_id, end } => {
                if let Some(replica) = self.replicas.get_mut(&shard) {
                    replica.on_snapshot_done(from, transfer_id, end, ctx);
                }
            }
            SimMessage::ProposalReply { shard, number, outcome, view, min_insync } => {
                // Like a data node, use the shard map's `min_insync`, and ignore a rejection if it is too high.
                let known_min_insync = if self.map.version == 0 { min_insync } else { self.map.min_insync };
                let is_ignored = outcome == ProposalOutcome::Rejected && min_insync < known_min_insync;
                let outcome = if is_ignored { ProposalOutcome::Unknown } else { outcome };
                if let Some(replica) = self.replicas.get_mut(&shard) {
                    replica.on_proposal_reply(number, outcome, view, known_min_insync, ctx);
                }
            }
            SimMessage::LeaseRelease { shard, epoch } => {
                if let Some(replica) = self.replicas.get_mut(&shard) {
                    replica.machine.on_leases_released(ctx.local_ms, epoch);
                    replica.run_actions(ctx);
                }
            }
            SimMessage::Map(map) => self.apply_map(map, ctx),
            SimMessage::NodeHeartbeat | SimMessage::Propose { .. } => {}
        }
    }

    fn apply_map(&mut self, map: Arc<SimShardMap>, ctx: &mut StepContext) {
        if map.version < self.map.version {
            return;
        }
        for (shard, view) in (0..).map(ShardId).zip(&map.views) {
            if view.has_replica(self.id)
                && !self.replicas.contains_key(&shard)
                && map.version < self.min_map_version
            {
                ctx.stats.stale_map_skips += 1;
            } else if view.has_replica(self.id) && !self.replicas.contains_key(&shard) {
                // Store the epoch with the new shard, so that the empty replica never responds in an older
                // epoch.
                let disk = Arc::new(Mutex::new(SimDisk::default()));
                self.disks.insert(shard, disk.clone());
                let mut replica = SimReplica::boot(self.id, shard, disk, ctx);
                replica.store_epoch(view.epoch);
                self.replicas.insert(shard, replica);
            }
            if let Some(replica) = self.replicas.get_mut(&shard) {
                replica.machine.set_demoted(&map.demoted);
                replica.machine.step_down(ctx.local_ms, view);
                replica.run_actions(ctx);

                let is_storing = ctx.sync_ms >= SLOW_SYNC_MS && view.epoch > replica.machine.stored_epoch();
                if !is_storing || ctx.rng.random_range(0..ctx.sync_ms) < SLOW_SYNC_MS {
                    replica.configure(view.clone(), map.min_insync, ctx);
                }
            }
        }
        self.map_received_ms = ctx.now_ms;
        self.map = map;
    }

    fn reply_to_lease_heartbeat(
        &mut self,
        from: NodeId,
        header: HeartbeatHeader,
        parts: &[HeartbeatPart],
        ctx: &mut StepContext,
    ) {
        let replied_ms = self.heartbeat_receivers.entry(from).or_default().record_heartbeat(
            header,
            ctx.local_ms,
            self.session,
        );
        let (mut accepted, mut stored_epochs, mut epoch_requests) = (Vec::new(), Vec::new(), Vec::new());
        for (shard, epoch, committed, grant_ms) in parts {
            let grant = replied_ms.filter(|_| *grant_ms > 0).map(|time_ms| (time_ms, *grant_ms));
            match self.handle_shard_heartbeat(from, *shard, *epoch, *committed, grant, ctx) {
                // The epoch is stored while the reply is in flight, in time for the next lease heartbeat.
                HeartbeatVerdict::StoreEpoch => {
                    if let Some(replica) = self.replicas.get_mut(shard) {
                        replica.store_epoch(*epoch);
                    }
                }
                HeartbeatVerdict::Accepted => {
                    let falsely_leaving = ctx.mutation == Some(ProtocolMutation::ServeReadsAfterLeaving)
                        && ctx.rng.random_bool(0.05);
                    let is_leaving =
                        self.replicas.get(shard).is_some_and(|replica| replica.machine.is_leaving());
                    let needs_reconciliation = self
                        .replicas
                        .get(shard)
                        .is_some_and(|replica| replica.machine.needs_reconciliation());
                    accepted.push(AcceptedHeartbeat {
                        shard: *shard,
                        leaving: is_leaving || falsely_leaving,
                        needs_reconciliation,
                    });
                }
                HeartbeatVerdict::Rejected => {
                    let skips_epoch_check = ctx.mutation == Some(ProtocolMutation::SkipEpochCheck);
                    accepted.extend(skips_epoch_check.then_some(AcceptedHeartbeat {
                        shard: *shard,
                        leaving: false,
                        needs_reconciliation: false,
                    }));
                }
            }
            let machine = self.replicas.get(shard).map(|replica| &replica.machine);
            stored_epochs.extend(machine.map(|machine| (*shard, machine.stored_epoch())));
            epoch_requests.extend(machine.and_then(|machine| Some((*shard, machine.epoch_to_replace()?))));
        }
        let HeartbeatHeader { session, number, .. } = header;
        let responder_session = self.session;
        let reply = SimMessage::LeaseHeartbeatReply {
            session,
            number,
            responder_session,
            accepted,
            stored_epochs,
            epoch_requests,
        };
        ctx.outbox.push((from, reply));
    }

    fn handle_shard_heartbeat(
        &mut self,
        from: NodeId,
        shard: ShardId,
        epoch: Epoch,
        committed: Seq,
        grant: Option<(u64, u64)>,
        ctx: &mut StepContext,
    ) -> HeartbeatVerdict {
        let Some(replica) = self.replicas.get_mut(&shard) else { return HeartbeatVerdict::Rejected };
        let verdict = replica.machine.on_heartbeat(ctx.local_ms, from, epoch, committed, grant);
        replica.run_actions(ctx);
        verdict
    }

    fn on_peer_stored_epochs(
        &mut self,
        from: NodeId,
        stored_epochs: &[(ShardId, Epoch)],
        ctx: &mut StepContext,
    ) {
        let trusts_any_reply = ctx.mutation == Some(ProtocolMutation::TreatAnyReplyAsRemovalAck);
        for (shard, stored_epoch) in stored_epochs {
            if let Some(replica) = self.replicas.get_mut(shard) {
                let stored_epoch = if trusts_any_reply { Epoch(u64::MAX) } else { *stored_epoch };
                replica.machine.on_peer_epoch_stored(ctx.local_ms, from, stored_epoch);
                replica.run_actions(ctx);
            }
        }
    }

    fn on_epoch_requests(&mut self, from: NodeId, epoch_requests: &[(ShardId, Epoch)]) {
        for (shard, epoch) in epoch_requests {
            if let Some(replica) = self.replicas.get_mut(shard) {
                replica.machine.on_epoch_requested(from, *epoch);
            }
        }
    }

    fn on_lease_heartbeat_reply(
        &mut self,
        from: NodeId,
        (number, responder_session): (u64, u64),
        accepted: &[AcceptedHeartbeat],
        ctx: &mut StepContext,
    ) {
        let sent_ms = self
            .heartbeat_senders
            .get_mut(&from)
            .and_then(|sender| sender.record_ack(number, responder_session));
        let Some(sent_ms) = sent_ms else { return };
        for AcceptedHeartbeat { shard, leaving, needs_reconciliation } in accepted.iter().copied() {
            if let Some(replica) = self.replicas.get_mut(&shard) {
                let reply = HeartbeatAck { number, sent_ms, leaving, needs_reconciliation };
                replica.machine.on_heartbeat_ack(ctx.local_ms, from, reply);
                replica.run_actions(ctx);
            }
        }
    }
}
