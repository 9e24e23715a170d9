//! The state machine of one shard replica: its configuration, its role and the transitions between roles.

use std::collections::BTreeMap;

use tricord_model::{Epoch, NodeId, Seq, ShardId};

use crate::follower::Follower;
use crate::handover::{Before, Flaps, Retired};
use crate::log::{LogIndex, OlderEpochs, Position};
use crate::primary::Primary;

/// The epoch in which the metadata service first places a shard. No leases exist from before it.
pub(crate) const FIRST_EPOCH: Epoch = Epoch(1);

/// The protocol's timeouts and intervals, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// How long the primary may serve after it sent a heartbeat that was acked.
    pub lease_ms: u64,
    /// How long a new primary waits after it last acked another primary's heartbeat. Exceeds `lease_ms` by
    /// the tolerated clock drift.
    pub grace_ms: u64,
    /// Interval between heartbeats.
    pub heartbeat_every_ms: u64,
    /// The primary proposes to remove a follower that fails to ack heartbeats or to store entries for this
    /// long.
    pub follower_timeout_ms: u64,
    /// Base interval between retries of failed messages and proposals.
    pub retry_ms: u64,
    /// How long a primary with unreachable followers may serve queries after the metadata service has
    /// confirmed its epoch.
    pub confirm_ms: u64,
    /// How long a joining replica must keep up before it is proposed for the in-sync set.
    pub settle_ms: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            lease_ms: 2_000,
            grace_ms: 2_500,
            heartbeat_every_ms: 250,
            follower_timeout_ms: 2_000,
            retry_ms: 200,
            confirm_ms: 5_000,
            settle_ms: 1_000,
        }
    }
}

/// A shard's replica configuration, as published by the metadata service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// Version of this configuration.
    pub epoch: Epoch,
    /// The replica that orders writes.
    pub primary: Option<NodeId>,
    /// The replicas that have every acknowledged write, including the primary.
    pub in_sync: Vec<NodeId>,
    /// Replicas that are catching up.
    pub joining: Vec<NodeId>,
}

impl View {
    /// Returns whether `node` has an in-sync or joining replica.
    #[must_use]
    pub fn holds(&self, node: NodeId) -> bool {
        self.in_sync.contains(&node) || self.joining.contains(&node)
    }

    /// Returns whether the primary is the only replica, so that no other node can have entries of this epoch.
    fn is_sole(&self) -> bool {
        self.in_sync.len() == 1 && self.joining.is_empty()
    }
}

/// A side effect that the driver must perform. Collect them with [`Shard::actions`] after each call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Entries up to this one are committed and may be flushed.
    Commit(Seq),
    /// Acknowledge the writes up to this entry to their clients.
    Acknowledge(Seq),
    /// There is a message for this peer. Get it from [`Shard::plan`].
    Send(NodeId),
    /// The peer cannot catch up from the WAL. Send it a snapshot, then call [`Shard::snapshot_done`].
    Snapshot(NodeId),
    /// Propose this configuration to the metadata service as a compare-and-set on its epoch, then call
    /// [`Shard::proposed`].
    Propose(View),
    /// A peer has a newer epoch. Fetch the shard map.
    Refresh,
    /// Notify this node, the primary of this epoch, so that it calls [`Shard::released`]. If the notification
    /// is lost, the node waits for the grace period.
    Release(NodeId, Epoch),
    /// This replica is no longer the primary. Report to pending writers that the outcome of their writes is
    /// unknown.
    SteppedDown,
}

/// The state that a replica recovered from disk at startup.
pub struct Boot {
    /// The local node.
    pub node: NodeId,
    /// The shard.
    pub shard: ShardId,
    /// The last durable entry.
    pub end: Position,
    /// The last entry that is known to be committed.
    pub committed: Seq,
    /// The highest stored epoch, or 0 for a new replica.
    pub stored_epoch: Epoch,
    /// The current time on the node's monotonic clock.
    pub now_ms: u64,
    /// Epochs of the entries on disk.
    pub older: Box<dyn OlderEpochs>,
}

/// A replica's current role, as shown in status reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoleName {
    /// Orders writes and serves queries.
    Primary,
    /// A new primary that serves once it has reconciled its followers and older leases have expired.
    Reconciling,
    /// An in-sync replica that stores the primary's entries.
    Follower,
    /// A replica that is catching up.
    Joining,
    /// Must not serve, because the configuration is unknown or does not include this replica.
    Fenced,
}

impl RoleName {
    /// The name that people see.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Primary => "primary",
            Self::Reconciling => "reconciling",
            Self::Follower => "follower",
            Self::Joining => "joining",
            Self::Fenced => "fenced",
        }
    }
}

/// A summary of a replica's state, for status reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// The highest stored epoch.
    pub epoch: Epoch,
    /// The current role.
    pub role: RoleName,
    /// The last durable entry.
    pub durable: Seq,
    /// The last entry that is known to be committed.
    pub committed: Seq,
    /// The last entry, which may not be durable yet.
    pub last: Seq,
}

pub(crate) enum Role {
    Idle,
    Follower(Follower),
    Primary(Box<Primary>),
}

/// The protocol state machine for one replica of one shard.
pub struct Shard {
    pub(crate) node: NodeId,
    pub(crate) id: ShardId,
    pub(crate) timing: Timing,
    pub(crate) min_insync: usize,
    pub(crate) view: View,
    pub(crate) stored_epoch: Epoch,
    /// The epoch that was stored when this process started. The node may have appended under it before the
    /// restart.
    pub(crate) boot_epoch: Epoch,
    pub(crate) log: LogIndex,
    pub(crate) committed: Seq,
    pub(crate) role: Role,
    /// When this replica last acked another primary's heartbeat, which renews that primary's lease. After a
    /// restart, this is the start time, because it may have done so just before.
    pub(crate) foreign_answer_ms: Option<u64>,
    /// Expiry times, on the local clock, of the read leases that this process granted as a primary. They
    /// outlive a tenure, because a replica that soon becomes primary again must still wait for the leases of
    /// removed followers.
    pub(crate) granted_until_ms: BTreeMap<NodeId, u64>,
    /// Set from when a primary steps down until it receives the new configuration.
    pub(crate) retired: Option<Retired>,
    /// The epoch that this joining replica wants the primary to replace.
    pub(crate) asks_after: Epoch,
    /// The highest epoch for which the previous primary has released older leases.
    pub(crate) released: Epoch,
    pub(crate) resigning: bool,
    /// Read leases that are based on acks sent before this time are void.
    pub(crate) grants_from_ms: u64,
    pub(crate) log_failed: bool,
    pub(crate) flaps: Flaps,
    pub(crate) actions: Vec<Action>,
}

impl Shard {
    /// Creates the state machine from the state that was recovered at startup.
    #[must_use]
    pub fn new(boot: Boot, timing: Timing) -> Self {
        Self {
            node: boot.node,
            id: boot.shard,
            timing,
            min_insync: 1,
            view: View::default(),
            stored_epoch: boot.stored_epoch,
            boot_epoch: boot.stored_epoch,
            log: LogIndex::new(boot.end, boot.older),
            committed: boot.committed.min(boot.end.seq),
            role: Role::Idle,
            foreign_answer_ms: (boot.stored_epoch > Epoch(0)).then_some(boot.now_ms),
            granted_until_ms: BTreeMap::new(),
            retired: None,
            asks_after: Epoch(0),
            released: Epoch(0),
            resigning: false,
            grants_from_ms: 0,
            log_failed: false,
            flaps: Flaps::default(),
            actions: Vec::new(),
        }
    }

    /// Returns the shard ID.
    #[must_use]
    pub fn id(&self) -> ShardId {
        self.id
    }

    /// Removes and returns the pending actions.
    #[must_use]
    pub fn actions(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.actions)
    }

    /// Returns the configuration that the replica has adopted.
    #[must_use]
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Returns the highest stored epoch.
    #[must_use]
    pub fn stored_epoch(&self) -> Epoch {
        self.stored_epoch
    }

    /// Returns whether this replica may be deleted because the configuration of `epoch` excludes it. Returns
    /// `false` if it has stored a later epoch, in which it may be a replica again and have entries that the
    /// primary relies on.
    #[must_use]
    pub fn may_leave(&self, epoch: Epoch) -> bool {
        self.view.epoch == epoch && self.stored_epoch <= epoch && !self.view.holds(self.node)
    }

    /// Records that `epoch` is durable on this node. Older epochs are rejected from now on.
    pub fn epoch_stored(&mut self, epoch: Epoch) {
        self.stored_epoch = self.stored_epoch.max(epoch);
    }

    /// Adopts a configuration and returns whether it is now in effect. The configuration is ignored unless
    /// its epoch is the highest stored epoch.
    pub fn configure(&mut self, now_ms: u64, view: View, min_insync: usize) -> bool {
        self.min_insync = min_insync.max(1);
        if view.epoch != self.stored_epoch {
            return false;
        }
        if view == self.view {
            return true;
        }
        self.release(now_ms, &view);
        if view.primary == Some(self.node) {
            self.lead(now_ms, view);
        } else if let (Some(leader), true) = (view.primary, view.holds(self.node)) {
            self.view = view;
            self.follow(leader);
        } else {
            self.view = view;
            self.step_down(Role::Idle);
        }
        true
    }

    fn lead(&mut self, now_ms: u64, view: View) {
        let same_process = view.epoch > self.boot_epoch;
        let sole = view.is_sole();
        let former = std::mem::replace(&mut self.view, view);
        if matches!(self.role, Role::Primary(_)) && self.view.epoch.0 == former.epoch.0 + 1 {
            self.continue_tenure(now_ms, &former);
        } else {
            // Another replica may have been primary in an epoch that this one has not seen.
            let first = self.view.epoch <= FIRST_EPOCH;
            let foreign_ms = self.foreign_answer_ms.filter(|_| !(first && sole));
            let serve_after_ms = foreign_ms.map_or(0, |at| at + self.timing.grace_ms);
            let start = self.log.last().seq;
            let must_renew = !(same_process || sole);
            let before = Before::new(&former, &self.view);
            let primary = Primary::new(now_ms, before, start, serve_after_ms, must_renew);
            self.role = Role::Primary(Box::new(primary));
            self.hold_for_removed(now_ms);
            self.add_peers(now_ms);
            self.use_release(now_ms);
        }
        self.advance(now_ms);
    }

    /// Follows `primary` in the stored epoch. Does nothing if this replica already does.
    pub(crate) fn follow(&mut self, leader: NodeId) {
        let epoch = self.stored_epoch;
        if let Role::Follower(follower) = &self.role
            && follower.leader == leader
            && follower.epoch == epoch
        {
            return;
        }
        self.step_down(Role::Follower(Follower::new(leader, epoch)));
    }

    fn step_down(&mut self, role: Role) {
        if matches!(self.role, Role::Primary(_)) {
            self.actions.push(Action::SteppedDown);
        }
        self.role = role;
    }

    /// Records that entries up to `seq` are durable locally.
    pub fn durable(&mut self, now_ms: u64, seq: Seq) {
        let first = self.log.durable().next();
        self.log.set_durable(seq);
        if let Role::Primary(primary) = &mut self.role
            && let Some(appended_ms) = primary.marks.appended_ms(first).filter(|_| seq >= first)
        {
            primary.disk.note(now_ms, appended_ms, self.timing.follower_timeout_ms);
        }
        match &self.role {
            Role::Primary(_) => self.advance(now_ms),
            Role::Follower(_) => self.commit_as_follower(),
            Role::Idle => {}
        }
    }

    /// Like [`Shard::durable`], for a notification that may be late. It is ignored if the entry has since
    /// been truncated or replaced.
    pub fn durable_at(&mut self, now_ms: u64, place: Position) {
        if self.log.epoch_at(place.seq) == Some(place.epoch) {
            self.durable(now_ms, place.seq);
        }
    }

    pub(crate) fn commit(&mut self, seq: Seq) {
        if seq > self.committed {
            self.committed = seq;
            self.actions.push(Action::Commit(seq));
        }
    }

    /// Formats the replica's state for test failure messages.
    #[must_use]
    pub fn describe(&self) -> String {
        let Role::Primary(primary) = &self.role else {
            return format!("{:?} {:?}", self.view, self.stored_epoch);
        };
        format!("{:?} {:?} {primary:?}", self.view, self.stored_epoch)
    }

    /// Returns the position of the last entry, which may not be durable yet.
    #[must_use]
    pub fn last(&self) -> Position {
        self.log.last()
    }

    /// Returns the sequence number of the last durable entry.
    #[must_use]
    pub fn durable_seq(&self) -> Seq {
        self.log.durable()
    }

    /// Returns whether this replica may serve a query under the stored epoch now.
    #[must_use]
    pub fn may_read(&self, now_ms: u64) -> bool {
        self.view.epoch == self.stored_epoch
            && match &self.role {
                Role::Idle => false,
                Role::Follower(follower) => {
                    self.view.in_sync.contains(&self.node) && !self.resigning && follower.may_read(now_ms)
                }
                Role::Primary(_) => self.primary_may_read(now_ms),
            }
    }

    /// Returns a summary of the replica's state, for status reports and readiness checks.
    #[must_use]
    pub fn status(&self, now_ms: u64) -> Status {
        let role = match &self.role {
            Role::Idle => RoleName::Fenced,
            Role::Follower(_) if self.view.in_sync.contains(&self.node) => RoleName::Follower,
            Role::Follower(_) => RoleName::Joining,
            Role::Primary(primary) if primary.is_serving(now_ms) => RoleName::Primary,
            Role::Primary(_) => RoleName::Reconciling,
        };
        Status {
            epoch: self.stored_epoch,
            role,
            durable: self.log.durable(),
            committed: self.committed,
            last: self.log.last().seq,
        }
    }
}
