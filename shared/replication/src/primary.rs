//! The primary's side of the protocol: ordering and sending entries, advancing the commit position, and
//! maintaining its lease.

use std::collections::BTreeMap;

use tricord_model::{Epoch, NodeId, Seq};

use crate::follower::{AckResult, AppendAck};
use crate::handover::PriorLeases;
use crate::log::LogPosition;
use crate::progress::{AppendTimes, PeerProgress};
use crate::propose::{MAX_JOIN_LAG, ProposalState};
use crate::shard::{ReplicaAction, ReplicaConfig, RoleState, ShardStateMachine};

/// A primary's state for one tenure: the uninterrupted time for which a replica is the primary, which may
/// span several epochs.
#[derive(Debug)]
pub(crate) struct PrimaryState {
    pub(crate) prior_leases: PriorLeases,
    /// The last entry when the current epoch began.
    epoch_start: Seq,
    pub(crate) tenure_start_ms: u64,
    /// Until this time, a previous primary's lease or a read lease that it granted may still be valid.
    pub(crate) serve_after_ms: u64,
    /// Set if the node may have appended under this epoch before it restarted. It must obtain a new epoch
    /// before it appends again.
    pub(crate) needs_new_epoch: bool,
    /// Whether every in-sync replica's log matches this one up to the start of the tenure.
    pub(crate) reconciled: bool,
    pub(crate) peers: BTreeMap<NodeId, PeerProgress>,
    acknowledged: Seq,
    /// Until this time, a removed follower may still serve queries, so writes are not acknowledged.
    pub(crate) hold_acks_until_ms: u64,
    pub(crate) append_times: AppendTimes,
    pub(crate) proposals: ProposalState,
    next_ticket: u64,
}

impl PrimaryState {
    pub(crate) fn new(
        now_ms: u64,
        prior_leases: PriorLeases,
        epoch_start: Seq,
        serve_after_ms: u64,
        needs_new_epoch: bool,
    ) -> Self {
        Self {
            prior_leases,
            epoch_start,
            tenure_start_ms: now_ms,
            serve_after_ms,
            needs_new_epoch,
            reconciled: false,
            peers: BTreeMap::new(),
            acknowledged: Seq(0),
            hold_acks_until_ms: 0,
            append_times: AppendTimes::default(),
            proposals: ProposalState::default(),
            next_ticket: 1,
        }
    }

    pub(crate) fn is_serving(&self, now_ms: u64) -> bool {
        self.reconciled && !self.needs_new_epoch && now_ms >= self.serve_after_ms
    }

    /// Returns whether acknowledgements are waiting for a removed replica's read lease to expire.
    pub(crate) fn is_delaying_acks(&self, now_ms: u64) -> bool {
        now_ms < self.hold_acks_until_ms
    }

    /// Returns the replicas whose responses are required: the in-sync followers, and those that a proposal is
    /// about to add or may have added.
    fn required_peers<'a>(
        &'a self,
        view: &'a ReplicaConfig,
        node: NodeId,
    ) -> impl Iterator<Item = Option<&'a PeerProgress>> {
        let in_sync = view.in_sync.iter().filter(move |peer| **peer != node).map(|peer| self.peers.get(peer));
        let in_doubt = |id: &NodeId| self.proposals.maybe_added.contains(id);
        let added = self.peers.iter().filter(move |(id, peer)| peer.required_after.is_some() || in_doubt(id));
        let added = added.filter(|(id, _)| !view.in_sync.contains(id)).map(|(_, peer)| Some(peer));
        in_sync.chain(added)
    }

    /// Returns the time at which this primary's lease expires.
    pub(crate) fn lease_until_ms(&self, view: &ReplicaConfig, node: NodeId, lease_ms: u64) -> u64 {
        self.required_peers(view, node)
            .map(|peer| {
                peer.and_then(|peer| peer.last_heartbeat).map_or(0, |heartbeat| heartbeat.sent_ms + lease_ms)
            })
            .min()
            .unwrap_or(u64::MAX)
    }
}

/// The reason why a replica rejects a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteRejection {
    /// The caller's epoch differs from this replica's.
    #[error("shard epoch mismatch: this replica is at epoch {0}; refresh the shard map")]
    StaleEpoch(Epoch),
    /// The WAL accepts no more entries.
    #[error("the WAL of the shard's primary has failed; restart that node")]
    LogFailed,
    /// Another replica is the primary, or none is known.
    #[error("this node is not the shard's primary")]
    NotPrimary,
    /// The primary is new and has not started serving yet.
    #[error("the shard's new primary is not ready yet")]
    NotReady,
    /// The in-sync set is smaller than `min_insync`.
    #[error("the shard has {0} in-sync replicas and a write needs {1}: start more data nodes")]
    TooFewReplicas(usize, usize),
    /// An in-sync replica is unreachable and has not been removed from the in-sync set.
    #[error("an in-sync replica of the shard is not responding")]
    LeaseExpired,
}

/// Describes an append message that the driver must build for a peer: as many of the entries after `previous`
/// as fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendPlan {
    /// Identifies the message in [`ShardStateMachine::on_append_ack`].
    pub ticket: u64,
    /// The shard's epoch.
    pub epoch: Epoch,
    /// The last entry when the epoch began.
    pub epoch_start: Seq,
    /// The entry before the first one to send.
    pub previous: LogPosition,
    /// The last entry that may be sent. Equals `previous.seq` if there are no entries to send.
    pub last: Seq,
    /// Entries up to this one are committed.
    pub committed: Seq,
}

impl ShardStateMachine {
    pub(crate) fn add_peers(&mut self, now_ms: u64) {
        let node = self.node;
        let last = self.log.last().seq;
        let RoleState::Primary(primary) = &mut self.role else { return };
        let view = &self.view;
        primary.peers.retain(|peer, _| view.has_replica(*peer));
        for peer in view.in_sync.iter().chain(&view.joining).filter(|peer| **peer != node) {
            primary.peers.entry(*peer).or_insert_with(|| PeerProgress::new(now_ms, last));
            self.actions.push(ReplicaAction::Send(*peer));
        }
    }

    /// Moves to a new epoch in which this replica remains the primary.
    pub(crate) fn continue_tenure(&mut self, now_ms: u64) {
        let last = self.log.last().seq;
        let RoleState::Primary(primary) = &mut self.role else { return };
        primary.epoch_start = last;
        primary.needs_new_epoch = false;
        primary.proposals = ProposalState::default();
        for (id, peer) in &mut primary.peers {
            peer.reset_for_epoch(now_ms);
            peer.required_after = None;
            if self.view.joining.contains(id) {
                peer.kept_up_since_ms = None;
            }
        }

        self.delay_acks_for_removed(now_ms);
        self.add_peers(now_ms);
    }

    /// Delays acknowledgements until the read leases of all removed replicas have expired. The delay includes
    /// the drift allowance, because each replica measures its lease on its own clock, which may be slower.
    pub(crate) fn delay_acks_for_removed(&mut self, now_ms: u64) {
        let drift_ms = self.timing.grace_ms.saturating_sub(self.timing.lease_ms);
        if let RoleState::Primary(primary) = &mut self.role {
            for (peer, until_ms) in
                primary.prior_leases.take_removed_grants(&self.view.in_sync, self.timing.lease_ms)
            {
                let lease_end_ms = self.granted_until_ms.entry(peer).or_default();
                *lease_end_ms = until_ms.max(*lease_end_ms);
            }
        }
        self.granted_until_ms.retain(|_, until_ms| *until_ms + drift_ms > now_ms);
        let removed = self.granted_until_ms.iter().filter(|(peer, _)| !self.view.in_sync.contains(peer));
        let until_ms = removed.map(|(_, until_ms)| *until_ms + drift_ms).max().unwrap_or(0);
        if let RoleState::Primary(primary) = &mut self.role {
            primary.hold_acks_until_ms = primary.hold_acks_until_ms.max(until_ms);
        }
    }

    /// Checks that this replica can accept a write under `epoch` now.
    ///
    /// # Errors
    /// Returns a [`WriteRejection`] with the reason if it cannot.
    pub fn check_writable(&self, now_ms: u64, epoch: Epoch) -> Result<(), WriteRejection> {
        let RoleState::Primary(primary) = &self.role else { return Err(WriteRejection::NotPrimary) };
        if self.view.epoch != self.stored_epoch || epoch != self.stored_epoch {
            return Err(WriteRejection::StaleEpoch(self.stored_epoch));
        }
        if self.view.in_sync.len() < self.min_insync {
            return Err(WriteRejection::TooFewReplicas(self.view.in_sync.len(), self.min_insync));
        }
        if self.log_failed {
            return Err(WriteRejection::LogFailed);
        }
        if !primary.is_serving(now_ms) {
            return Err(WriteRejection::NotReady);
        }

        // A lease that has only just expired will probably be renewed, so accept the write and let it wait
        // for its acknowledgement.
        let lease_ms = self.timing.lease_ms;
        if now_ms >= primary.lease_until_ms(&self.view, self.node, lease_ms).saturating_add(lease_ms) {
            return Err(WriteRejection::LeaseExpired);
        }
        Ok(())
    }

    /// Assigns the next log position to a new entry. The caller must call
    /// [`ShardStateMachine::check_writable`] first, and write entries to the WAL in this order.
    pub fn append(&mut self, now_ms: u64) -> LogPosition {
        let position = LogPosition { seq: self.log.last().seq.next(), epoch: self.view.epoch };
        self.log.push(position);
        if let RoleState::Primary(primary) = &mut self.role {
            primary.append_times.append(position.seq, now_ms);
            let idle =
                primary.peers.iter().filter(|(_, peer)| peer.ticket.is_none() && !peer.snapshot_in_flight);
            self.actions.extend(idle.map(|(id, _)| ReplicaAction::Send(*id)));
        }
        position
    }

    /// Returns the next message for a peer, if the peer is ready and there is anything to send.
    pub fn next_message(&mut self, now_ms: u64, to: NodeId) -> Option<SendPlan> {
        let last = self.log.last().seq;
        let epoch = self.view.epoch;
        let committed = self.committed;
        if epoch != self.stored_epoch {
            return None;
        }

        let RoleState::Primary(primary) = &mut self.role else { return None };
        let peer = primary.peers.get_mut(&to)?;
        let idle = peer.ticket.is_none() && !peer.snapshot_in_flight && now_ms >= peer.retry_at_ms;
        if primary.needs_new_epoch || !idle || !(peer.needs_probe || peer.next <= last) {
            return None;
        }

        let ticket = primary.next_ticket;
        primary.next_ticket += 1;
        peer.ticket = Some(ticket);

        let previous = Seq(peer.next.0 - 1);
        // The epoch is unknown if the entry is trimmed here. A follower then accepts the message only if it
        // has committed that entry.
        let previous = LogPosition { seq: previous, epoch: self.log.epoch_at(previous).unwrap_or_default() };
        Some(SendPlan { ticket, epoch, epoch_start: primary.epoch_start, previous, last, committed })
    }

    fn peer_for_ticket(&mut self, peer: NodeId, ticket: u64) -> Option<&mut PeerProgress> {
        let RoleState::Primary(primary) = &mut self.role else { return None };
        primary.peers.get_mut(&peer).filter(|progress| progress.ticket == Some(ticket))
    }

    /// Records that a message could not be delivered, and schedules a retry.
    pub fn on_send_failed(&mut self, now_ms: u64, peer: NodeId, ticket: u64) {
        let retry_at_ms = now_ms + self.timing.retry_ms;
        if let Some(progress) = self.peer_for_ticket(peer, ticket) {
            progress.schedule_retry(retry_at_ms);
        }
    }

    /// Records that the entries for a message have been trimmed from the WAL. A joining peer then gets a
    /// snapshot.
    pub fn on_entries_trimmed(&mut self, peer: NodeId, ticket: u64) {
        let joining = self.view.joining.contains(&peer);
        let last = self.log.last().seq;
        if let Some(progress) = self.peer_for_ticket(peer, ticket) {
            progress.ticket = None;
            progress.snapshot_in_flight = joining;
            if joining {
                self.actions.push(ReplicaAction::Snapshot(peer));
            } else {
                // An in-sync replica that is missing trimmed entries has lost data and must rejoin. Also
                // probe it again from the end of the log: if it cannot be removed from the in-sync set, the
                // probe detects when it has recovered the data.
                progress.failed = true;
                progress.needs_probe = true;
                progress.next = last.next();
            }
        }
    }

    /// Records the outcome of a snapshot transfer. `end` is the snapshot's last entry, or `None` if the peer
    /// did not install it.
    pub fn on_snapshot_done(&mut self, now_ms: u64, peer: NodeId, end: Option<Seq>) {
        let retry_at_ms = now_ms + self.timing.retry_ms;
        let RoleState::Primary(primary) = &mut self.role else { return };
        let Some(progress) = primary.peers.get_mut(&peer) else { return };
        progress.snapshot_in_flight = false;
        match end {
            Some(end) => {
                progress.next = end.next();
                progress.needs_probe = true;
                self.actions.push(ReplicaAction::Send(peer));
            }
            None => progress.schedule_retry(retry_at_ms),
        }
    }

    /// Handles a peer's response to the message `ticket`.
    pub fn on_append_ack(&mut self, now_ms: u64, from: NodeId, ticket: u64, ack: AppendAck) {
        let epoch = self.view.epoch;
        let last = self.log.last().seq;
        let retry_at_ms = now_ms + self.timing.retry_ms;

        let RoleState::Primary(primary) = &mut self.role else { return };
        let PrimaryState { peers, prior_leases, .. } = &mut **primary;
        let has_ticket = |progress: &&mut PeerProgress| progress.ticket == Some(ticket);
        let Some(progress) = peers.get_mut(&from).filter(has_ticket) else { return };
        progress.ticket = None;

        match ack.result {
            AckResult::Ok if ack.epoch == epoch => {
                prior_leases.record_confirmation(from);
                progress.record_stored(ack.durable.seq.min(last));
            }
            AckResult::Mismatch => self.rewind(now_ms, from, &ack),
            AckResult::Failed => {
                progress.failed = true;
                progress.schedule_retry(retry_at_ms);
            }
            AckResult::Ok | AckResult::Stale | AckResult::NotReplica => progress.schedule_retry(retry_at_ms),
        }

        if ack.epoch > self.stored_epoch {
            self.actions.push(ReplicaAction::Refresh);
        }
        self.advance_commit(now_ms);
        self.schedule_send(now_ms, from);
    }

    fn schedule_send(&mut self, now_ms: u64, to: NodeId) {
        let last = self.log.last().seq;
        let RoleState::Primary(primary) = &self.role else { return };
        if let Some(peer) = primary.peers.get(&to)
            && peer.ticket.is_none()
            && !peer.snapshot_in_flight
            && now_ms >= peer.retry_at_ms
            && (peer.needs_probe || peer.next <= last)
        {
            self.actions.push(ReplicaAction::Send(to));
        }
    }

    /// Moves the peer's send position back to an entry at which both logs match.
    fn rewind(&mut self, now_ms: u64, peer: NodeId, ack: &AppendAck) {
        let last = self.log.last().seq;
        let joining = self.view.joining.contains(&peer);
        let last_entry_matches =
            ack.durable.seq <= last && self.log.epoch_at(ack.durable.seq) == Some(ack.durable.epoch);
        let retry_at_ms = now_ms + self.timing.retry_ms;

        let RoleState::Primary(primary) = &mut self.role else { return };
        let Some(progress) = primary.peers.get_mut(&peer) else { return };
        progress.kept_up_since_ms = None;
        if joining {
            // A failed snapshot installation may have erased the peer's entries.
            progress.matched = progress.matched.min(ack.durable.seq);
        }

        let hints =
            [last_entry_matches.then_some(ack.durable.seq), Some(ack.committed).filter(|seq| *seq <= last)];
        match hints.into_iter().flatten().find(|seq| seq.next() < progress.next) {
            Some(seq) => {
                progress.next = seq.next();
                if progress.failed {
                    progress.schedule_retry(retry_at_ms);
                }
            }
            None if joining => {
                progress.snapshot_in_flight = true;
                self.actions.push(ReplicaAction::Snapshot(peer));
            }
            None => {
                progress.failed = true;
                progress.schedule_retry(retry_at_ms);
            }
        }
    }

    /// Recomputes which entries are on all required replicas, then commits and acknowledges them if possible.
    pub(crate) fn advance_commit(&mut self, now_ms: u64) {
        let node = self.node;
        let lease_ms = self.timing.lease_ms;
        let durable = self.log.durable();
        let committed = self.committed;
        let RoleState::Primary(primary) = &mut self.role else { return };

        let min_matched = primary
            .required_peers(&self.view, node)
            .map(|peer| peer.map_or(Seq(0), |peer| peer.matched))
            .min();
        let replicated = min_matched.map_or(durable, |min_matched| min_matched.min(durable));
        primary.append_times.trim(replicated);

        let all_accepted_epoch =
            primary.required_peers(&self.view, node).all(|peer| peer.is_some_and(|peer| !peer.needs_probe));
        primary.reconciled |=
            all_accepted_epoch && replicated >= primary.epoch_start && !primary.needs_new_epoch;

        for peer in primary.peers.values_mut() {
            let is_close = peer.matched.0 + MAX_JOIN_LAG >= committed.0;
            let kept_up = is_close && !peer.needs_probe && !peer.snapshot_in_flight;
            peer.kept_up_since_ms = peer.kept_up_since_ms.filter(|_| kept_up).or(kept_up.then_some(now_ms));
        }

        if !primary.reconciled {
            return;
        }

        let has_min_insync = self.view.in_sync.len() >= self.min_insync;
        let leased = now_ms < primary.lease_until_ms(&self.view, node, lease_ms);
        let may_acknowledge = primary.is_serving(now_ms) && !primary.is_delaying_acks(now_ms);
        let is_current = self.view.epoch == self.stored_epoch;
        let committed = committed.max(replicated);
        let should_acknowledge =
            has_min_insync && leased && may_acknowledge && is_current && committed > primary.acknowledged;
        if should_acknowledge {
            primary.acknowledged = committed;
        }

        // Commit first, so that a flush that starts after the acknowledgement includes the write.
        self.commit(committed);
        if should_acknowledge {
            self.actions.push(ReplicaAction::Acknowledge(committed));
        }
    }

    pub(crate) fn primary_may_read(&self, now_ms: u64) -> bool {
        let RoleState::Primary(primary) = &self.role else { return false };
        if primary.needs_new_epoch || now_ms < primary.serve_after_ms {
            return false;
        }
        // While the metadata service confirms the epoch and the in-sync set cannot shrink, no write can be
        // acknowledged without this replica. Its data is therefore complete, even if the followers are
        // unreachable.
        let confirmed =
            now_ms < primary.proposals.confirmed_until_ms && primary.proposals.maybe_added.is_empty();
        let cannot_shrink = confirmed && self.view.in_sync.len() <= self.min_insync;
        let leased = now_ms < primary.lease_until_ms(&self.view, self.node, self.timing.lease_ms);
        cannot_shrink || (primary.reconciled && leased)
    }

    /// Performs time-based work: handles lease expiry, retries messages and proposes configuration changes.
    /// Call it every few tens of milliseconds, unless [`ShardStateMachine::is_quiescent`].
    pub fn tick(&mut self, now_ms: u64) {
        self.advance_commit(now_ms);
        self.propose_if_needed(now_ms);
        let RoleState::Primary(primary) = &self.role else { return };
        if primary.needs_new_epoch {
            return;
        }
        let peers: Vec<NodeId> = primary.peers.keys().copied().collect();
        peers.into_iter().for_each(|peer| self.schedule_send(now_ms, peer));
    }

    /// Returns whether this replica is a serving primary without other replicas or leases to wait for. Time
    /// then changes nothing: it needs no ticks, sends no heartbeats and may serve queries until its state
    /// changes.
    #[must_use]
    pub fn is_quiescent(&self, now_ms: u64) -> bool {
        let RoleState::Primary(primary) = &self.role else { return false };
        primary.peers.is_empty()
            && self.granted_until_ms.is_empty()
            && self.view.in_sync == [self.node]
            && self.min_insync == 1
            && self.view.epoch == self.stored_epoch
            && primary.is_serving(now_ms)
            && !primary.is_delaying_acks(now_ms)
    }

    /// Returns a peer's replication lag in entries, for status reports.
    #[must_use]
    pub fn lag(&self, peer: NodeId) -> Option<u64> {
        let RoleState::Primary(primary) = &self.role else { return None };
        Some(self.log.last().seq.0.saturating_sub(primary.peers.get(&peer)?.matched.0))
    }

    /// Returns the last entry that is durable and that all peers have received. The driver should keep later
    /// entries in memory for sending.
    #[must_use]
    pub fn last_delivered_seq(&self) -> Seq {
        let durable = self.log.durable();
        let RoleState::Primary(primary) = &self.role else { return durable };
        let sent = primary.peers.values().map(|peer| Seq(peer.next.0.saturating_sub(1))).min();
        sent.map_or(durable, |sent| sent.min(durable))
    }
}
