//! The follower's side of the protocol: how an in-sync or joining replica handles entries, snapshots and
//! heartbeats from the primary.

use tricord_model::{Epoch, NodeId, Seq};

use crate::handover::Retired;
use crate::log::Position;
use crate::shard::{Role, Shard};

/// A follower's state within one epoch.
pub(crate) struct Follower {
    pub(crate) leader: NodeId,
    pub(crate) epoch: Epoch,
    /// The log is known to match the primary's up to this entry.
    verified: Seq,
    /// Whether the log is known to match the primary's at least up to the start of the epoch.
    reconciled: bool,
    pub(crate) read_until_ms: u64,
    leader_committed: Seq,
}

impl Follower {
    pub(crate) fn new(leader: NodeId, epoch: Epoch) -> Self {
        Self {
            leader,
            epoch,
            verified: Seq(0),
            reconciled: false,
            read_until_ms: 0,
            leader_committed: Seq(0),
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
pub struct Entries {
    /// The sender's epoch.
    pub epoch: Epoch,
    /// The sender's last entry when its epoch began. The receiver truncates any later entries from older
    /// epochs.
    pub epoch_start: Seq,
    /// The entry that precedes the first one in `entries`.
    pub previous: Position,
    /// The entries, in order and without gaps.
    pub entries: Vec<Position>,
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
pub struct Ack {
    /// The highest epoch that the follower has stored.
    pub epoch: Epoch,
    /// The outcome of the append.
    pub result: AckResult,
    /// The last entry of the message on success, and otherwise typically the end of the follower's log.
    pub durable: Position,
    /// The follower's last committed entry. Its log matches all other replicas up to this entry.
    pub committed: Seq,
}

/// What the driver must do with an append message before it responds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Store the message's epoch durably, call [`Shard::epoch_stored`], and submit the message again.
    StoreEpoch,
    /// Respond immediately.
    Answer(Ack),
    /// Wait for pending appends, durably truncate the log after this entry, call [`Shard::cut`], and submit
    /// the message again.
    Cut(Seq),
    /// Append the entries from this index onward (possibly none) and pass them to
    /// [`Shard::append_as_follower`]. When they are durable, call [`Shard::durable`] and respond with
    /// [`Shard::acknowledge`].
    Append(usize),
}

/// What the driver must do with an incoming snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotVerdict {
    /// Replace the replica's data with the snapshot, then call [`Shard::installed`].
    Install,
    /// Skip the snapshot and respond that the replica already has the primary's entries up to this one.
    Held(Seq),
    /// Reject the snapshot, because the sender is not the current primary or the replica must not be replaced
    /// in this epoch.
    Refused,
}

/// What the driver must do with a heartbeat for one shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeartbeatVerdict {
    /// Store the heartbeat's epoch durably, call [`Shard::epoch_stored`], and submit the heartbeat again.
    StoreEpoch,
    /// The sender is the primary of the stored epoch.
    Accepted,
    /// The sender is not the primary of the stored epoch.
    Refused,
}

impl Shard {
    fn answer(&self, result: AckResult) -> Verdict {
        Verdict::Answer(Ack {
            epoch: self.stored_epoch,
            result,
            durable: self.log.last(),
            committed: self.committed,
        })
    }

    /// Returns whether `from` is the primary of the stored epoch, and if so, becomes its follower.
    fn accept_leader(&mut self, from: NodeId) -> bool {
        let known = self.view.epoch == self.stored_epoch;
        if known && (self.view.primary != Some(from) || !self.view.holds(self.node)) {
            return false;
        }
        if let Role::Follower(follower) = &self.role
            && follower.epoch == self.stored_epoch
        {
            return follower.leader == from;
        }
        self.retired = Retired::of(&self.role, &self.view).or(self.retired);
        self.follow(from);
        true
    }

    /// Validates an append message against the local log and returns what the driver must do next.
    pub fn receive(&mut self, from: NodeId, message: &Entries) -> Verdict {
        if message.epoch > self.stored_epoch {
            return Verdict::StoreEpoch;
        }
        if message.epoch < self.stored_epoch || from == self.node || !self.accept_leader(from) {
            return self.answer(AckResult::Stale);
        }
        // The sender also has every committed entry. Skip them, because they may be trimmed here, in which
        // case their epochs are unknown.
        let shared = message.epoch_start.max(self.committed);
        if self.log.last().seq > shared
            && self.log.epoch_at(shared.next()).is_none_or(|epoch| epoch < message.epoch)
        {
            return self.cut_verdict(shared);
        }
        if !self.matches(message.previous) {
            return self.answer(AckResult::Mismatch);
        }
        let mut skip = 0;
        for entry in &message.entries {
            if entry.seq > self.log.last().seq {
                break;
            }
            if entry.seq > self.committed && self.log.epoch_at(entry.seq) != Some(entry.epoch) {
                return self.cut_verdict(Seq(entry.seq.0 - 1));
            }
            skip += 1;
        }
        self.verify(message);
        Verdict::Append(skip)
    }

    fn cut_verdict(&self, after: Seq) -> Verdict {
        // Every replica that can become primary has all committed entries, so a sender that is missing some
        // is not a valid primary.
        if after < self.committed { self.answer(AckResult::Failed) } else { Verdict::Cut(after) }
    }

    fn matches(&self, previous: Position) -> bool {
        if previous.seq > self.log.last().seq {
            return false;
        }
        if previous.seq <= self.committed {
            return true;
        }
        // A trimmed entry was flushed, and only committed entries are flushed.
        self.log.epoch_at(previous.seq).is_none_or(|epoch| epoch == previous.epoch)
    }

    fn verify(&mut self, message: &Entries) {
        let end = message.entries.last().map_or(message.previous.seq, |entry| entry.seq);
        if let Role::Follower(follower) = &mut self.role {
            follower.verified = follower.verified.max(end);
            follower.reconciled |= end >= message.epoch_start;
            follower.leader_committed = follower.leader_committed.max(message.committed);
        }
        self.commit_as_follower();
    }

    pub(crate) fn commit_as_follower(&mut self) {
        if let Role::Follower(follower) = &self.role {
            let seq = follower.leader_committed.min(follower.verified).min(self.log.durable());
            self.commit(seq);
        }
    }

    /// Returns whether this follower has not yet confirmed that its log matches the primary's in this epoch.
    #[must_use]
    pub fn awaits_primary(&self) -> bool {
        matches!(&self.role, Role::Follower(follower) if follower.epoch == self.stored_epoch && !follower.reconciled)
    }

    /// Records entries that the driver has submitted to the WAL.
    pub fn append_as_follower(&mut self, entries: &[Position]) {
        entries.iter().for_each(|entry| self.log.push(*entry));
    }

    /// Builds the response to an append message whose last entry is `end`. Call it once that entry is
    /// durable.
    #[must_use]
    pub fn acknowledge(&self, epoch: Epoch, end: Position) -> Ack {
        let holds = epoch == self.stored_epoch
            && self.log.durable() >= end.seq
            && self.log.epoch_at(end.seq).is_none_or(|found| found == end.epoch || end.seq <= self.committed);
        Ack {
            epoch: self.stored_epoch,
            result: if holds { AckResult::Ok } else { AckResult::Stale },
            durable: end,
            committed: self.committed,
        }
    }

    /// Records that the log was truncated after the entry `after`.
    pub fn cut(&mut self, after: Seq) {
        self.log.cut(after);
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
        if !self.joins() || epoch != self.stored_epoch || self.view.primary != Some(from) {
            return SnapshotVerdict::Refused;
        }
        if let Role::Follower(follower) = &self.role
            && follower.epoch == epoch
            && Seq(0) < end
            && end <= follower.verified
        {
            return SnapshotVerdict::Held(follower.verified.min(self.log.durable()));
        }
        if self.may_be_replaced() { SnapshotVerdict::Install } else { SnapshotVerdict::Refused }
    }

    /// Records that a snapshot ending at `end` was installed. The default position means that the replica is
    /// now empty, for example after a failed installation.
    pub fn installed(&mut self, end: Position) {
        self.log.reset(end);
        self.committed = Seq(0);
        if let Role::Follower(follower) = &mut self.role {
            follower.verified = end.seq;
        }
        self.commit(end.seq);
    }

    /// Handles a heartbeat from `from`. `grant` is a read lease: the local time at which this replica sent
    /// the response that the heartbeat confirms, and the lease duration from that time, both in milliseconds.
    pub fn heartbeat(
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
        if epoch < self.stored_epoch || from == self.node || !self.accept_leader(from) {
            return HeartbeatVerdict::Refused;
        }
        self.foreign_answer_ms = Some(now_ms);
        if let Role::Follower(follower) = &mut self.role {
            follower.leader_committed = follower.leader_committed.max(committed);
            if let Some((answered_ms, grant_ms)) = grant.filter(|(at, _)| *at >= self.grants_from_ms) {
                follower.read_until_ms = follower.read_until_ms.max(answered_ms + grant_ms);
            }
        }
        self.commit_as_follower();
        HeartbeatVerdict::Accepted
    }
}
