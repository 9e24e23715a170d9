//! The follower's side of the protocol: how an in-sync or joining replica handles entries, snapshots and
//! heartbeats from the primary.

use tricord_model::{Epoch, NodeId, Seq};

use crate::handover::SteppedDownPrimary;
use crate::log::LogPosition;
use crate::shard::{RoleState, ShardStateMachine};

/// A follower's state within one epoch.
pub(crate) struct FollowerState {
    pub(crate) primary: NodeId,
    pub(crate) epoch: Epoch,
    /// The log is known to match the primary's up to this entry.
    verified: Seq,
    /// Whether the log is known to match the primary's at least up to the start of the epoch.
    reconciled: bool,
    pub(crate) read_until_ms: u64,
    primary_committed: Seq,
}

impl FollowerState {
    pub(crate) fn new(primary: NodeId, epoch: Epoch) -> Self {
        Self {
            primary,
            epoch,
            verified: Seq(0),
            reconciled: false,
            read_until_ms: 0,
            primary_committed: Seq(0),
        }
    }

    /// Returns whether no append message has been accepted in this epoch yet.
    pub(crate) fn is_untouched(&self) -> bool {
        self.verified == Seq(0) && !self.reconciled
    }

    pub(crate) fn may_read(&self, now_ms: u64) -> bool {
        self.reconciled && now_ms < self.read_until_ms
    }
}

/// A primary's append message for one shard, without the entry payloads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendMessage {
    /// The sender's epoch.
    pub epoch: Epoch,
    /// The sender's last entry when its epoch began. The receiver truncates any later entries from older
    /// epochs.
    pub epoch_start: Seq,
    /// The entry that precedes the first one in `entries`.
    pub previous: LogPosition,
    /// The entries, in order and without gaps.
    pub entries: Vec<LogPosition>,
    /// Entries up to this one are committed.
    pub committed: Seq,
}

/// The outcome of an append message on a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckResult {
    /// The entries are durable up to [`AppendAck::durable`].
    Ok,
    /// The follower's log does not contain the previous entry. [`AppendAck::durable`] is the end of its log.
    Mismatch,
    /// The sender is not the primary of the follower's current epoch.
    Stale,
    /// The node has no replica of the shard, or has not created it yet.
    NotReplica,
    /// Storage failed, or the message conflicts with committed entries.
    Failed,
}

/// A follower's response to an append message for one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendAck {
    /// The highest epoch that the follower has stored.
    pub epoch: Epoch,
    /// The outcome of the append.
    pub result: AckResult,
    /// The last entry of the message on success, and otherwise typically the end of the follower's log.
    pub durable: LogPosition,
    /// The follower's last committed entry. Its log matches all other replicas up to this entry.
    pub committed: Seq,
}

/// What the driver must do with an append message before it responds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AppendVerdict {
    /// Store the message's epoch durably, call [`ShardStateMachine::on_epoch_stored`], and submit the message
    /// again.
    StoreEpoch,
    /// Respond immediately.
    Respond(AppendAck),
    /// Wait for pending appends, durably truncate the log after this entry, call
    /// [`ShardStateMachine::on_truncated`], and submit the message again.
    Truncate(Seq),
    /// Append the entries from this index onward (possibly none) and pass them to
    /// [`ShardStateMachine::append_as_follower`]. When they are durable, call
    /// [`ShardStateMachine::on_durable`] and respond with [`ShardStateMachine::build_ack`].
    Append(usize),
}

/// What the driver must do with an incoming snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotVerdict {
    /// Replace the replica's data with the snapshot, then call [`ShardStateMachine::on_snapshot_installed`].
    Install,
    /// Skip the snapshot and respond that the replica already has the primary's entries up to this one.
    AlreadyStored(Seq),
    /// Reject the snapshot, because the sender is not the current primary or the replica must not be replaced
    /// in this epoch.
    Rejected,
}

/// What the driver must do with a heartbeat for one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeartbeatVerdict {
    /// Store the heartbeat's epoch durably, call [`ShardStateMachine::on_epoch_stored`], and submit the
    /// heartbeat again.
    StoreEpoch,
    /// The sender is the primary of the stored epoch.
    Accepted,
    /// The sender is not the primary of the stored epoch.
    Rejected,
}

impl ShardStateMachine {
    fn respond_with(&self, result: AckResult) -> AppendVerdict {
        AppendVerdict::Respond(AppendAck {
            epoch: self.stored_epoch,
            result,
            durable: self.log.last(),
            committed: self.committed,
        })
    }

    /// Returns whether `from` is the primary of the stored epoch, and if so, becomes its follower.
    fn accept_primary(&mut self, from: NodeId) -> bool {
        let is_view_current = self.view.epoch == self.stored_epoch;
        if is_view_current && (self.view.primary != Some(from) || !self.view.has_replica(self.node)) {
            return false;
        }
        if let RoleState::Follower(follower) = &self.role
            && follower.epoch == self.stored_epoch
        {
            return follower.primary == from;
        }
        self.stepped_down = SteppedDownPrimary::from_role(&self.role, &self.view).or(self.stepped_down);
        self.become_follower(from);
        true
    }

    /// Validates an append message against the local log and returns what the driver must do next.
    pub fn on_append(&mut self, from: NodeId, message: &AppendMessage) -> AppendVerdict {
        if message.epoch > self.stored_epoch {
            return AppendVerdict::StoreEpoch;
        }
        if message.epoch < self.stored_epoch || from == self.node || !self.accept_primary(from) {
            return self.respond_with(AckResult::Stale);
        }

        // The sender has every committed entry too, so compare only later entries. Committed entries may have
        // been trimmed from the local WAL, in which case their epochs are unknown.
        let common_end = message.epoch_start.max(self.committed);
        if self.log.last().seq > common_end
            && self.log.epoch_at(common_end.next()).is_none_or(|epoch| epoch < message.epoch)
        {
            return self.truncate_verdict(common_end);
        }
        if !self.has_matching_entry(message.previous) {
            return self.respond_with(AckResult::Mismatch);
        }

        let mut skip = 0;
        for entry in &message.entries {
            if entry.seq > self.log.last().seq {
                break;
            }
            if entry.seq > self.committed && self.log.epoch_at(entry.seq) != Some(entry.epoch) {
                return self.truncate_verdict(Seq(entry.seq.0 - 1));
            }
            skip += 1;
        }

        self.record_verified(message);
        AppendVerdict::Append(skip)
    }

    fn truncate_verdict(&self, after: Seq) -> AppendVerdict {
        // Every replica that can become primary has all committed entries, so a sender that is missing some
        // is not a valid primary.
        if after < self.committed {
            self.respond_with(AckResult::Failed)
        } else {
            AppendVerdict::Truncate(after)
        }
    }

    fn has_matching_entry(&self, previous: LogPosition) -> bool {
        if previous.seq > self.log.last().seq {
            return false;
        }
        if previous.seq <= self.committed {
            return true;
        }
        // A trimmed entry was flushed, and only committed entries are flushed.
        self.log.epoch_at(previous.seq).is_none_or(|epoch| epoch == previous.epoch)
    }

    fn record_verified(&mut self, message: &AppendMessage) {
        let end = message.entries.last().map_or(message.previous.seq, |entry| entry.seq);
        if let RoleState::Follower(follower) = &mut self.role {
            follower.verified = follower.verified.max(end);
            follower.reconciled |= end >= message.epoch_start;
            follower.primary_committed = follower.primary_committed.max(message.committed);
        }
        self.commit_as_follower();
    }

    pub(crate) fn commit_as_follower(&mut self) {
        if let RoleState::Follower(follower) = &self.role {
            let seq = follower.primary_committed.min(follower.verified).min(self.log.durable());
            self.commit(seq);
        }
    }

    /// Returns whether this follower has not yet confirmed that its log matches the primary's in this epoch.
    #[must_use]
    pub fn needs_reconciliation(&self) -> bool {
        matches!(&self.role, RoleState::Follower(follower) if follower.epoch == self.stored_epoch && !follower.reconciled)
    }

    /// Records entries that the driver has submitted to the WAL.
    pub fn append_as_follower(&mut self, entries: &[LogPosition]) {
        entries.iter().for_each(|entry| self.log.push(*entry));
    }

    /// Builds the response to an append message whose last entry is `end`. Call it once that entry is
    /// durable.
    #[must_use]
    pub fn build_ack(&self, epoch: Epoch, end: LogPosition) -> AppendAck {
        let is_stored = epoch == self.stored_epoch
            && self.log.durable() >= end.seq
            && self
                .log
                .epoch_at(end.seq)
                .is_none_or(|stored| stored == end.epoch || end.seq <= self.committed);
        AppendAck {
            epoch: self.stored_epoch,
            result: if is_stored { AckResult::Ok } else { AckResult::Stale },
            durable: end,
            committed: self.committed,
        }
    }

    /// Records that the log was truncated after the entry `after`.
    pub fn on_truncated(&mut self, after: Seq) {
        self.log.truncate(after);
    }

    /// Returns whether any appended entries are not durable yet.
    #[must_use]
    pub fn has_pending(&self) -> bool {
        self.log.durable() < self.log.last().seq
    }

    /// Decides whether a snapshot that `from` sent under `epoch` and that ends at `end` may replace this
    /// replica.
    ///
    /// An in-sync replica is never replaced. Neither is a replica that has already stored the entries up to
    /// `end`, or may have done so before a restart, because a delayed snapshot would roll back entries that
    /// it has acknowledged.
    #[must_use]
    pub fn validate_snapshot(&mut self, from: NodeId, epoch: Epoch, end: Seq) -> SnapshotVerdict {
        if !self.is_joining() || epoch != self.stored_epoch || self.view.primary != Some(from) {
            return SnapshotVerdict::Rejected;
        }
        if let RoleState::Follower(follower) = &self.role
            && follower.epoch == epoch
            && Seq(0) < end
            && end <= follower.verified
        {
            return SnapshotVerdict::AlreadyStored(follower.verified.min(self.log.durable()));
        }
        if self.may_be_replaced() { SnapshotVerdict::Install } else { SnapshotVerdict::Rejected }
    }

    /// Records that a snapshot ending at `end` was installed. The default position means that the replica is
    /// now empty, for example after a failed installation.
    pub fn on_snapshot_installed(&mut self, end: LogPosition) {
        self.log.reset(end);
        self.committed = Seq(0);
        if let RoleState::Follower(follower) = &mut self.role {
            follower.verified = end.seq;
        }
        self.commit(end.seq);
    }

    /// Handles a heartbeat from `from`. `grant` is a read lease: the local time at which this replica sent
    /// the response that the heartbeat confirms, and the lease duration from that time, both in milliseconds.
    pub fn on_heartbeat(
        &mut self,
        now_ms: u64,
        from: NodeId,
        epoch: Epoch,
        committed: Seq,
        grant: Option<(u64, u64)>,
    ) -> HeartbeatVerdict {
        if epoch > self.stored_epoch {
            return HeartbeatVerdict::StoreEpoch;
        }
        if epoch < self.stored_epoch || from == self.node || !self.accept_primary(from) {
            return HeartbeatVerdict::Rejected;
        }

        self.last_heartbeat_ack_ms = Some(now_ms);
        if let RoleState::Follower(follower) = &mut self.role {
            follower.primary_committed = follower.primary_committed.max(committed);
            if let Some((ack_sent_ms, grant_ms)) =
                grant.filter(|(ack_sent_ms, _)| *ack_sent_ms >= self.grants_from_ms)
            {
                follower.read_until_ms = follower.read_until_ms.max(ack_sent_ms + grant_ms);
            }
        }

        self.commit_as_follower();
        HeartbeatVerdict::Accepted
    }
}
