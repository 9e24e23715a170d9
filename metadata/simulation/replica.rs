//! A shard replica on a simulated node: the state machine under test, its disk, and its pending requests. It
//! drives the state machine in the same way as a real data node, without storage or gRPC.

use std::sync::Arc;

use parking_lot::Mutex;
use rand::Rng;
use tricord_model::{Epoch, NodeId, Seq, ShardId};
use tricord_replication::{
    AckResult, AppendAck, AppendMessage, AppendVerdict, BootState, EpochLookup, LogPosition, ProposalOutcome,
    ReplicaAction, ReplicaConfig, ReplicationTiming, ShardStateMachine, SnapshotVerdict,
};

use crate::disk::{SimDisk, WalEntry};
use crate::invariants::ReplicaEvent;
use crate::mutation::ProtocolMutation;
use crate::network::{METADATA, SimMessage};
use crate::node::StepContext;
use crate::tiering::StoredState;

/// Timeout for sending entries to a follower.
const CALL_TIMEOUT_MS: u64 = 300;
const SNAPSHOT_TIMEOUT_MS: u64 = 1_500;
const PROPOSAL_TIMEOUT_MS: u64 = 500;

struct DiskEpochLookup(Arc<Mutex<SimDisk>>);

impl EpochLookup for DiskEpochLookup {
    fn epoch_at(&self, seq: Seq) -> Option<Epoch> {
        self.0.lock().epoch_at(seq)
    }
}

/// An in-flight message with entries for a follower. `end` is the position of its last entry.
struct PendingCall {
    deadline_ms: u64,
    to: NodeId,
    ticket: u64,
    end: LogPosition,
}

/// An acknowledgement that is sent after the WAL is synced up to `end`.
pub(crate) struct PendingAck {
    to: NodeId,
    ticket: u64,
    epoch: Epoch,
    end: LogPosition,
}

pub(crate) struct SimReplica {
    node: NodeId,
    pub(crate) shard: ShardId,
    pub(crate) disk: Arc<Mutex<SimDisk>>,
    pub(crate) machine: ShardStateMachine,
    /// The completion time of each pending sync, and the WAL length that it makes durable.
    pub(crate) pending_syncs: Vec<(u64, usize)>,
    pub(crate) pending_acks: Vec<PendingAck>,
    pending_calls: Vec<PendingCall>,
    /// The deadline, recipient and transfer ID of each snapshot in flight.
    pending_snapshots: Vec<(u64, NodeId, u64)>,
    /// The number and deadline of the proposal in flight.
    pending_proposal: Option<(u64, u64)>,
    last_request_id: u64,
    /// Whether the replica is corrupt and has requested removal from the in-sync set.
    pub(crate) leaving: bool,
}

/// Returns the protocol timing. It has the proportions of production but is shorter, so that a run covers
/// many timeouts.
pub(crate) fn timing(mutation: Option<ProtocolMutation>) -> ReplicationTiming {
    ReplicationTiming {
        lease_ms: 400,
        grace_ms: if mutation == Some(ProtocolMutation::ServeBeforeReconciling) { 0 } else { 500 },
        heartbeat_interval_ms: 50,
        follower_timeout_ms: 400,
        retry_ms: 40,
        confirm_ms: 1_000,
        settle_ms: 200,
    }
}

impl SimReplica {
    /// Creates a replica from its disk, as a node does at startup.
    pub(crate) fn boot(node: NodeId, shard: ShardId, disk: Arc<Mutex<SimDisk>>, ctx: &StepContext) -> Self {
        let (end, committed, stored_epoch) = {
            let disk = disk.lock();
            (disk.end(), disk.committed, disk.stored_epoch)
        };
        let loses_epoch = ctx.mutation == Some(ProtocolMutation::LoseStoredEpoch);
        let boot = BootState {
            node,
            shard,
            end,
            committed,
            stored_epoch: if loses_epoch { Epoch(stored_epoch.0.saturating_sub(1)) } else { stored_epoch },
            now_ms: ctx.local_ms,
            epoch_lookup: Box::new(DiskEpochLookup(disk.clone())),
        };
        Self {
            node,
            shard,
            disk,
            machine: ShardStateMachine::new(boot, timing(ctx.mutation)),
            pending_syncs: Vec::new(),
            pending_acks: Vec::new(),
            pending_calls: Vec::new(),
            pending_snapshots: Vec::new(),
            pending_proposal: None,
            last_request_id: ctx.unique_id_base(),
            leaving: false,
        }
    }

    pub(crate) fn store_epoch(&mut self, epoch: Epoch) {
        let mut disk = self.disk.lock();
        disk.stored_epoch = disk.stored_epoch.max(epoch);
        drop(disk);
        self.machine.on_epoch_stored(epoch);
    }

    pub(crate) fn configure(&mut self, view: ReplicaConfig, min_insync: usize, ctx: &mut StepContext) {
        if view.epoch > self.machine.stored_epoch() {
            self.store_epoch(view.epoch);
        }
        let is_primary = view.primary == Some(self.node);
        if ctx.mutation == Some(ProtocolMutation::ReleaseActiveLeases)
            && let Some(primary) = view.primary.filter(|_| view.epoch > self.machine.view().epoch)
        {
            ctx.outbox.push((primary, SimMessage::LeaseRelease { shard: self.shard, epoch: view.epoch }));
        }
        self.machine.configure(ctx.local_ms, view, min_insync);
        self.run_actions(ctx);
        if is_primary && ctx.mutation == Some(ProtocolMutation::ServeBeforeReconciling) {
            self.forge_acks(ctx);
        }
    }

    /// Fills an empty replica with the entries of a backup, then reinitializes it as after a restart.
    pub(crate) fn restore(&mut self, payloads: &[u64], stored: StoredState, ctx: &mut StepContext) {
        let to_entry = |(index, payload): (usize, &u64)| {
            (LogPosition { seq: Seq(index as u64 + 1), epoch: Epoch(0) }, *payload)
        };
        self.disk.lock().install(payloads.iter().enumerate().map(to_entry).collect());
        self.disk.lock().store.replace(stored);
        *self = Self::boot(self.node, self.shard, self.disk.clone(), ctx);
        ctx.events.push(ReplicaEvent::Committed(self.shard, Seq(payloads.len() as u64)));
    }

    pub(crate) fn on_wal_failure(&mut self) {
        self.pending_syncs.clear();
        self.pending_acks.clear();
        self.machine.on_log_failed();
    }

    /// Appends a client write. Returns false if the replica does not accept writes.
    pub(crate) fn write(&mut self, payload: u64, ctx: &mut StepContext) -> bool {
        if self.machine.check_writable(ctx.local_ms, self.machine.view().epoch).is_err() {
            return false;
        }
        let position = self.machine.append(ctx.local_ms);
        let mut disk = self.disk.lock();
        disk.append((position, payload));
        self.pending_syncs.push((ctx.now_ms + ctx.sync_ms, disk.len()));
        drop(disk);
        self.run_actions(ctx);
        true
    }

    /// Completes the syncs that are due, expires requests and sends the acknowledgements that have become
    /// durable.
    pub(crate) fn tick(&mut self, ctx: &mut StepContext) {
        let now_ms = ctx.now_ms;
        let due =
            self.pending_syncs.iter().filter(|(done_ms, _)| *done_ms <= now_ms).map(|(_, len)| *len).max();
        if let Some(len) = due {
            self.pending_syncs.retain(|(done_ms, _)| *done_ms > now_ms);
            self.disk.lock().sync(len);
        }
        let durable = self.disk.lock().durable();
        self.machine.on_durable(ctx.local_ms, durable);
        self.machine.tick(ctx.local_ms);
        self.expire_requests(ctx.local_ms);
        let pending_acks = std::mem::take(&mut self.pending_acks);
        for pending in pending_acks {
            if durable >= pending.end.seq {
                let ack = self.machine.build_ack(pending.epoch, pending.end);
                ctx.outbox
                    .push((pending.to, SimMessage::Ack { shard: self.shard, ticket: pending.ticket, ack }));
            } else {
                self.pending_acks.push(pending);
            }
        }
        self.run_actions(ctx);
    }

    fn expire_requests(&mut self, local_ms: u64) {
        let machine = &mut self.machine;
        self.pending_calls.retain(|call| {
            if call.deadline_ms <= local_ms {
                machine.on_send_failed(local_ms, call.to, call.ticket);
            }
            call.deadline_ms > local_ms
        });
        self.pending_snapshots.retain(|(deadline_ms, to, _)| {
            if *deadline_ms <= local_ms {
                machine.on_snapshot_done(local_ms, *to, None);
            }
            *deadline_ms > local_ms
        });
        if self.pending_proposal.is_some_and(|(_, deadline_ms)| deadline_ms <= local_ms) {
            self.pending_proposal = None;
            machine.on_proposal_outcome(local_ms, ProposalOutcome::Unknown);
        }
    }

    /// Runs the actions that the state machine requests until there are none left.
    pub(crate) fn run_actions(&mut self, ctx: &mut StepContext) {
        loop {
            let actions = self.machine.take_actions();
            if actions.is_empty() {
                return;
            }
            for action in actions {
                match action {
                    ReplicaAction::Send(to) => self.send(to, ctx),
                    ReplicaAction::Snapshot(to) => self.send_snapshot(to, ctx),
                    ReplicaAction::Propose(proposed) => self.propose(proposed, ctx),
                    ReplicaAction::Acknowledge(seq) => {
                        let epoch = self.machine.view().epoch;
                        ctx.events.push(ReplicaEvent::Acknowledged(self.shard, epoch, seq));
                    }
                    ReplicaAction::Commit(seq) => ctx.events.push(ReplicaEvent::Committed(self.shard, seq)),
                    ReplicaAction::Release(to, epoch) => {
                        ctx.stats.releases += 1;
                        ctx.outbox.push((to, SimMessage::LeaseRelease { shard: self.shard, epoch }));
                    }
                    ReplicaAction::SteppedDown | ReplicaAction::Refresh => {}
                }
            }
        }
    }

    fn send(&mut self, to: NodeId, ctx: &mut StepContext) {
        let Some(plan) = self.machine.next_message(ctx.local_ms, to) else { return };
        let max_entries = ctx.rng.random_range(1..20);
        let disk = self.disk.lock();
        let entries = match disk.entries_after(plan.previous.seq, max_entries) {
            Some(entries) => entries,
            None if plan.last > plan.previous.seq => {
                drop(disk);
                self.machine.on_entries_trimmed(to, plan.ticket);
                return;
            }
            None => &[],
        };
        let positions: Vec<LogPosition> = entries.iter().map(|entry| entry.0).collect();
        let payloads = entries.iter().map(|entry| entry.1).collect();
        drop(disk);
        let end = positions.last().copied().unwrap_or(plan.previous);
        let message = AppendMessage {
            epoch: plan.epoch,
            epoch_start: plan.epoch_start,
            previous: plan.previous,
            entries: positions,
            committed: plan.committed,
        };
        ctx.outbox
            .push((to, SimMessage::Entries { shard: self.shard, ticket: plan.ticket, message, payloads }));
        self.pending_calls.push(PendingCall {
            deadline_ms: ctx.local_ms + CALL_TIMEOUT_MS,
            to,
            ticket: plan.ticket,
            end,
        });
    }

    fn send_snapshot(&mut self, to: NodeId, ctx: &mut StepContext) {
        let committed = self.machine.status(ctx.local_ms).committed;
        if self.disk.lock().corrupt {
            self.machine.on_snapshot_done(ctx.local_ms, to, None);
            return;
        }
        let mut entries = self.disk.lock().snapshot(committed);
        if ctx.mutation == Some(ProtocolMutation::AdmitJoinerWithGap) {
            let middle = entries.len() / 2;
            entries.iter_mut().skip(middle).take(1).for_each(|entry| entry.1 = 0);
        }
        self.last_request_id += 1;
        let (shard, epoch, transfer_id) = (self.shard, self.machine.view().epoch, self.last_request_id);
        let (entries, stored) = (Arc::new(entries), Arc::new(self.disk.lock().store.stored.clone()));
        ctx.outbox.push((to, SimMessage::Snapshot { shard, epoch, transfer_id, entries, stored }));
        self.pending_snapshots.push((ctx.local_ms + SNAPSHOT_TIMEOUT_MS, to, transfer_id));
    }

    fn propose(&mut self, proposed: ReplicaConfig, ctx: &mut StepContext) {
        self.last_request_id += 1;
        self.pending_proposal = Some((self.last_request_id, ctx.local_ms + PROPOSAL_TIMEOUT_MS));
        let message = SimMessage::Propose { shard: self.shard, number: self.last_request_id, proposed };
        ctx.outbox.push((METADATA, message));
    }

    pub(crate) fn on_proposal_reply(
        &mut self,
        number: u64,
        outcome: ProposalOutcome,
        view: ReplicaConfig,
        min_insync: usize,
        ctx: &mut StepContext,
    ) {
        self.configure(view, min_insync, ctx);
        if self.pending_proposal.is_some_and(|(pending_number, _)| pending_number == number) {
            self.pending_proposal = None;
            self.machine.on_proposal_outcome(ctx.local_ms, outcome);
            self.run_actions(ctx);
        }
    }

    pub(crate) fn on_ack(&mut self, from: NodeId, ticket: u64, ack: AppendAck, ctx: &mut StepContext) {
        self.pending_calls.retain(|call| (call.to, call.ticket) != (from, ticket));
        self.machine.on_append_ack(ctx.local_ms, from, ticket, ack);
        if ctx.mutation == Some(ProtocolMutation::AckBeforeSlowestFollower) && ack.result == AckResult::Ok {
            self.forge_acks(ctx);
        }
        self.run_actions(ctx);
    }

    /// Treats every in-flight call as acknowledged. Used by mutations.
    fn forge_acks(&mut self, ctx: &StepContext) {
        for call in std::mem::take(&mut self.pending_calls) {
            let (epoch, committed) = (self.machine.view().epoch, Seq(0));
            let ack = AppendAck { epoch, result: AckResult::Ok, durable: call.end, committed };
            self.machine.on_append_ack(ctx.local_ms, call.to, call.ticket, ack);
        }
    }

    pub(crate) fn on_snapshot_done(
        &mut self,
        from: NodeId,
        transfer_id: u64,
        end: Seq,
        ctx: &mut StepContext,
    ) {
        let pending_count = self.pending_snapshots.len();
        self.pending_snapshots.retain(|(_, to, number)| (*to, *number) != (from, transfer_id));
        if self.pending_snapshots.len() < pending_count {
            self.machine.on_snapshot_done(ctx.local_ms, from, Some(end));
            self.run_actions(ctx);
        }
    }

    /// Handles entries from a primary.
    pub(crate) fn on_entries(
        &mut self,
        from: NodeId,
        ticket: u64,
        message: &AppendMessage,
        payloads: &[u64],
        ctx: &mut StepContext,
    ) {
        let skips_epoch_check = ctx.mutation == Some(ProtocolMutation::SkipEpochCheck);
        if skips_epoch_check && message.epoch < self.machine.stored_epoch() {
            let durable = message.entries.last().copied().unwrap_or(message.previous);
            let ack = AppendAck { epoch: message.epoch, result: AckResult::Ok, durable, committed: Seq(0) };
            ctx.outbox.push((from, SimMessage::Ack { shard: self.shard, ticket, ack }));
            return;
        }
        if self.should_reject(message.epoch, ctx) {
            let (epoch, durable) = (self.machine.stored_epoch(), LogPosition::default());
            let ack = AppendAck { epoch, result: AckResult::Failed, durable, committed: Seq(0) };
            ctx.outbox.push((from, SimMessage::Ack { shard: self.shard, ticket, ack }));
            return;
        }
        loop {
            match self.machine.on_append(from, message) {
                AppendVerdict::StoreEpoch => self.store_epoch(message.epoch),
                AppendVerdict::Respond(ack) => {
                    ctx.outbox.push((from, SimMessage::Ack { shard: self.shard, ticket, ack }));
                    break;
                }
                AppendVerdict::Truncate(after) => {
                    // Truncation also syncs the remaining entries.
                    self.disk.lock().truncate(after);
                    self.pending_syncs.clear();
                    self.machine.on_durable(ctx.local_ms, after);
                    self.machine.on_truncated(after);
                    ctx.stats.truncations += 1;
                }
                AppendVerdict::Append(_) if ctx.wal_failed => {
                    let (epoch, durable) = (self.machine.stored_epoch(), LogPosition::default());
                    let ack = AppendAck { epoch, result: AckResult::Failed, durable, committed: Seq(0) };
                    ctx.outbox.push((from, SimMessage::Ack { shard: self.shard, ticket, ack }));
                    break;
                }
                AppendVerdict::Append(skip) => {
                    self.discard_old_data();
                    let new = message.entries.get(skip..).unwrap_or_default();
                    self.machine.append_as_follower(new);
                    let entries = message.entries.iter().copied().zip(payloads.iter().copied()).skip(skip);
                    let mut disk = self.disk.lock();
                    entries.for_each(|entry: WalEntry| disk.append(entry));
                    self.pending_syncs.push((ctx.now_ms + ctx.sync_ms, disk.len()));
                    drop(disk);
                    let end = message.entries.last().copied().unwrap_or(message.previous);
                    self.pending_acks.push(PendingAck { to: from, ticket, epoch: message.epoch, end });
                    break;
                }
            }
        }
        self.run_actions(ctx);
    }

    pub(crate) fn on_snapshot(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        transfer_id: u64,
        entries: &[WalEntry],
        stored: &StoredState,
        ctx: &mut StepContext,
    ) {
        let end = entries.last().map_or(LogPosition::default(), |entry| entry.0);
        let done = |end| SimMessage::SnapshotDone { shard: self.shard, transfer_id, end };
        let previous_request = self.machine.epoch_to_replace();
        let verdict = self.machine.validate_snapshot(from, epoch, end.seq);
        let requests_new_epoch =
            verdict == SnapshotVerdict::Rejected && self.machine.epoch_to_replace() == Some(epoch);
        ctx.stats.rejected_snapshots += u64::from(requests_new_epoch && previous_request.is_none());
        match verdict {
            _ if requests_new_epoch
                && ctx.mutation == Some(ProtocolMutation::InstallSnapshotAfterRestart) => {}
            SnapshotVerdict::Install => {}
            SnapshotVerdict::AlreadyStored(stored_seq) => return ctx.outbox.push((from, done(stored_seq))),
            SnapshotVerdict::Rejected => return,
        }
        if ctx.rng.random_bool(0.05) {
            // The installation fails partway and leaves the replica empty. Discard this step's commit events,
            // which have had no effect yet.
            let shard = self.shard;
            ctx.events.retain(
                |event| !matches!(event, ReplicaEvent::Committed(event_shard, _) if *event_shard == shard),
            );
            self.disk.lock().install(Vec::new());
            self.pending_syncs.clear();
            self.pending_acks.clear();
            self.machine.on_snapshot_installed(LogPosition::default());
            if ctx.rng.random_bool(0.5) {
                ctx.lost_shard = Some(shard);
            }
            return;
        }
        ctx.outbox.push((from, done(end.seq)));
        self.disk.lock().install(entries.to_vec());
        self.disk.lock().store.replace(stored.clone());
        self.pending_syncs.clear();
        self.pending_acks.clear();
        self.machine.on_snapshot_installed(end);
        ctx.stats.snapshots += 1;
        self.run_actions(ctx);
    }
}
