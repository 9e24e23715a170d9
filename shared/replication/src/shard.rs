//! The state machine of one shard replica: its configuration, its role and the transitions between roles.

use std::collections::BTreeMap;

use tricord_model::{Epoch, NodeId, Seq, ShardId, named_enum};

use crate::follower::FollowerState;
use crate::handover::{PriorLeases, SteppedDownPrimary};
use crate::log::{EpochLookup, LogIndex, LogPosition};
use crate::primary::PrimaryState;

/// The epoch in which the metadata service first places a shard. No leases exist from before it.
pub(crate) const FIRST_EPOCH: Epoch = Epoch(1);

/// The protocol's timeouts and intervals, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicationTiming {
    /// How long the primary may serve after it sent a heartbeat that was acked.
    pub lease_ms: u64,
    /// How long a new primary waits after it last acked another primary's heartbeat. Exceeds `lease_ms` by
    /// the tolerated clock drift.
    pub grace_ms: u64,
    /// Interval between heartbeats.
    pub heartbeat_interval_ms: u64,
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

impl Default for ReplicationTiming {
    fn default() -> Self {
        Self {
            lease_ms: 2_000,
            grace_ms: 2_500,
            heartbeat_interval_ms: 250,
            follower_timeout_ms: 2_000,
            retry_ms: 200,
            confirm_ms: 5_000,
            settle_ms: 1_000,
        }
    }
}

/// A shard's replica configuration, as published by the metadata service.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaConfig {
    /// Version of this configuration.
    pub epoch: Epoch,
    /// The replica that orders writes.
    pub primary: Option<NodeId>,
    /// The replicas that have every acknowledged write, including the primary.
    pub in_sync: Vec<NodeId>,
    /// Replicas that are catching up.
    pub joining: Vec<NodeId>,
}

impl ReplicaConfig {
    /// Returns whether `node` has an in-sync or joining replica.
    #[must_use]
    pub fn has_replica(&self, node: NodeId) -> bool {
        self.in_sync.contains(&node) || self.joining.contains(&node)
    }

    /// Returns whether the primary is the only replica, so that no other node can have entries of this epoch.
    fn is_sole_replica(&self) -> bool {
        self.in_sync.len() == 1 && self.joining.is_empty()
    }
}

/// A side effect that the driver must perform. Collect them with [`ShardStateMachine::take_actions`] after
/// each call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicaAction {
    /// Entries up to this one are committed and may be flushed.
    Commit(Seq),
    /// Acknowledge the writes up to this entry to their clients.
    Acknowledge(Seq),
    /// There is a message for this peer. Get it from [`ShardStateMachine::next_message`].
    Send(NodeId),
    /// The peer cannot catch up from the WAL. Send it a snapshot, then call
    /// [`ShardStateMachine::on_snapshot_done`].
    Snapshot(NodeId),
    /// Propose this configuration to the metadata service as a compare-and-set on its epoch, then call
    /// [`ShardStateMachine::on_proposal_outcome`].
    Propose(ReplicaConfig),
    /// A peer has a newer epoch. Fetch the shard map.
    Refresh,
    /// Notify the given node, which is the primary of the given epoch, that older leases are released. That
    /// node then calls [`ShardStateMachine::on_leases_released`]. If the notification is lost, the node waits
    /// for the grace period.
    Release(NodeId, Epoch),
    /// This replica is no longer the primary. Report to pending writers that the outcome of their writes is
    /// unknown.
    SteppedDown,
}

/// The state that a replica recovered from disk at startup.
pub struct BootState {
    /// The local node.
    pub node: NodeId,
    /// The shard.
    pub shard: ShardId,
    /// The last durable entry.
    pub end: LogPosition,
    /// The last entry that is known to be committed.
    pub committed: Seq,
    /// The highest stored epoch, or 0 for a new replica.
    pub stored_epoch: Epoch,
    /// The current time on the node's monotonic clock.
    pub now_ms: u64,
    /// Epochs of the entries on disk.
    pub epoch_lookup: Box<dyn EpochLookup>,
}

named_enum! {
    /// A replica's current role, as shown in status reports.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum ReplicaRole {
        /// Orders writes and serves queries.
        Primary = "primary",
        /// A new primary that serves once it has reconciled its followers and older leases have expired.
        Reconciling = "reconciling",
        /// An in-sync replica that stores the primary's entries.
        Follower = "follower",
        /// A replica that is catching up.
        Joining = "joining",
        /// Must not serve, because the configuration is unknown or does not include this replica.
        Fenced = "fenced",
    }
}

/// A summary of a replica's state, for status reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaSummary {
    /// The highest stored epoch.
    pub epoch: Epoch,
    /// The current role.
    pub role: ReplicaRole,
    /// The last durable entry.
    pub durable: Seq,
    /// The last entry that is known to be committed.
    pub committed: Seq,
    /// The last entry, which may not be durable yet.
    pub last: Seq,
}

pub(crate) enum RoleState {
    Idle,
    Follower(FollowerState),
    Primary(Box<PrimaryState>),
}

/// The protocol state machine for one replica of one shard.
pub struct ShardStateMachine {
    pub(crate) node: NodeId,
    pub(crate) id: ShardId,
    pub(crate) timing: ReplicationTiming,
    pub(crate) min_insync: usize,
    /// This replica's view of the shard: the latest configuration that it has adopted.
    pub(crate) view: ReplicaConfig,
    /// The highest epoch that is durable on this node. It may be newer than the epoch of `view`.
    pub(crate) stored_epoch: Epoch,
    /// The epoch that was stored when this process started. The node may have appended under it before the
    /// restart.
    pub(crate) boot_epoch: Epoch,
    pub(crate) log: LogIndex,
    pub(crate) committed: Seq,
    pub(crate) role: RoleState,
    /// When this replica last acked another primary's heartbeat, which renews that primary's lease. After a
    /// restart, this is the process start time, because the replica may have acked a heartbeat just before
    /// the restart.
    pub(crate) last_heartbeat_ack_ms: Option<u64>,
    /// Expiry times, on the local clock, of the read leases that this process granted as a primary. They are
    /// kept after this replica steps down. If it soon becomes primary again, it must still wait for the
    /// leases of removed followers to expire.
    pub(crate) granted_until_ms: BTreeMap<NodeId, u64>,
    /// Set from when a primary steps down until it receives the new configuration.
    pub(crate) stepped_down: Option<SteppedDownPrimary>,
    /// The epoch in which this joining replica requested a new epoch from the primary, so that it can resync.
    pub(crate) epoch_to_replace: Epoch,
    /// The highest epoch for which the previous primary has released older leases.
    pub(crate) released_epoch: Epoch,
    pub(crate) resigning: bool,
    /// Read leases that are based on acks sent before this time are void.
    pub(crate) grants_from_ms: u64,
    pub(crate) log_failed: bool,
    pub(crate) demoted: Vec<NodeId>,
    pub(crate) actions: Vec<ReplicaAction>,
}

impl ShardStateMachine {
    /// Creates the state machine from the state that was recovered at startup.
    #[must_use]
    pub fn new(boot: BootState, timing: ReplicationTiming) -> Self {
        Self {
            node: boot.node,
            id: boot.shard,
            timing,
            min_insync: 1,
            view: ReplicaConfig::default(),
            stored_epoch: boot.stored_epoch,
            boot_epoch: boot.stored_epoch,
            log: LogIndex::new(boot.end, boot.epoch_lookup),
            committed: boot.committed.min(boot.end.seq),
            role: RoleState::Idle,
            last_heartbeat_ack_ms: (boot.stored_epoch > Epoch(0)).then_some(boot.now_ms),
            granted_until_ms: BTreeMap::new(),
            stepped_down: None,
            epoch_to_replace: Epoch(0),
            released_epoch: Epoch(0),
            resigning: false,
            grants_from_ms: 0,
            log_failed: false,
            demoted: Vec::new(),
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
    pub fn take_actions(&mut self) -> Vec<ReplicaAction> {
        std::mem::take(&mut self.actions)
    }

    /// Returns the configuration that the replica has adopted.
    #[must_use]
    pub fn view(&self) -> &ReplicaConfig {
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
    pub fn may_be_dropped(&self, epoch: Epoch) -> bool {
        self.view.epoch == epoch && self.stored_epoch <= epoch && !self.view.has_replica(self.node)
    }

    /// Sets the nodes that the metadata service has demoted. They keep receiving entries, but join the in-sync set only
    /// if writes would otherwise stop.
    pub fn set_demoted(&mut self, nodes: &[NodeId]) {
        nodes.clone_into(&mut self.demoted);
    }

    /// Records that `epoch` is durable on this node. Older epochs are rejected from now on.
    pub fn on_epoch_stored(&mut self, epoch: Epoch) {
        self.stored_epoch = self.stored_epoch.max(epoch);
    }

    /// Adopts a configuration and returns whether it is now in effect. The configuration is ignored unless
    /// its epoch is the highest stored epoch.
    pub fn configure(&mut self, now_ms: u64, view: ReplicaConfig, min_insync: usize) -> bool {
        self.min_insync = min_insync.max(1);
        if view.epoch != self.stored_epoch {
            return false;
        }
        if view == self.view {
            return true;
        }

        self.release_leases(now_ms, &view);
        if view.primary == Some(self.node) {
            self.become_primary(now_ms, view);
        } else if let (Some(primary), true) = (view.primary, view.has_replica(self.node)) {
            self.view = view;
            self.become_follower(primary);
        } else {
            self.view = view;
            self.switch_role(RoleState::Idle);
        }
        true
    }

    fn become_primary(&mut self, now_ms: u64, view: ReplicaConfig) {
        let is_newer_than_boot = view.epoch > self.boot_epoch;
        let is_sole_replica = view.is_sole_replica();
        let previous = std::mem::replace(&mut self.view, view);

        if matches!(self.role, RoleState::Primary(_)) && self.view.epoch.0 == previous.epoch.0 + 1 {
            self.continue_tenure(now_ms);
        } else {
            // Start a new tenure, even if this replica was already the primary: another replica may have been
            // primary in an epoch that this replica has not seen.
            let is_first_epoch = self.view.epoch <= FIRST_EPOCH;
            let last_ack_ms = self.last_heartbeat_ack_ms.filter(|_| !(is_first_epoch && is_sole_replica));
            let serve_after_ms = last_ack_ms.map_or(0, |ack_ms| ack_ms + self.timing.grace_ms);

            let start = self.log.last().seq;
            let needs_new_epoch = !(is_newer_than_boot || is_sole_replica);
            let prior_leases = PriorLeases::new(&previous, &self.view);
            let primary = PrimaryState::new(now_ms, prior_leases, start, serve_after_ms, needs_new_epoch);
            self.role = RoleState::Primary(Box::new(primary));

            self.delay_acks_for_removed(now_ms);
            self.add_peers(now_ms);
            self.apply_release(now_ms);
        }

        self.advance_commit(now_ms);
    }

    /// Follows `primary` in the stored epoch. Does nothing if this replica already does.
    pub(crate) fn become_follower(&mut self, primary: NodeId) {
        let epoch = self.stored_epoch;
        if let RoleState::Follower(follower) = &self.role
            && follower.primary == primary
            && follower.epoch == epoch
        {
            return;
        }
        self.switch_role(RoleState::Follower(FollowerState::new(primary, epoch)));
    }

    pub(crate) fn switch_role(&mut self, role: RoleState) {
        if matches!(self.role, RoleState::Primary(_)) {
            self.actions.push(ReplicaAction::SteppedDown);
        }
        self.role = role;
    }

    /// Records that entries up to `seq` are durable locally.
    pub fn on_durable(&mut self, now_ms: u64, seq: Seq) {
        self.log.set_durable(seq);
        match &self.role {
            RoleState::Primary(_) => self.advance_commit(now_ms),
            RoleState::Follower(_) => self.commit_as_follower(),
            RoleState::Idle => {}
        }
    }

    /// Like [`ShardStateMachine::on_durable`], for a notification that may be late. It is ignored if the
    /// entry has since been truncated or replaced.
    pub fn on_position_durable(&mut self, now_ms: u64, position: LogPosition) {
        if self.log.epoch_at(position.seq) == Some(position.epoch) {
            self.on_durable(now_ms, position.seq);
        }
    }

    pub(crate) fn commit(&mut self, seq: Seq) {
        if seq > self.committed {
            self.committed = seq;
            self.actions.push(ReplicaAction::Commit(seq));
        }
    }

    /// Formats the replica's state for test failure messages.
    #[must_use]
    pub fn describe(&self) -> String {
        let RoleState::Primary(primary) = &self.role else {
            return format!("{:?} {:?}", self.view, self.stored_epoch);
        };
        format!("{:?} {:?} {primary:?}", self.view, self.stored_epoch)
    }

    /// Returns the position of the last entry, which may not be durable yet.
    #[must_use]
    pub fn last_position(&self) -> LogPosition {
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
                RoleState::Idle => false,
                RoleState::Follower(follower) => {
                    self.view.in_sync.contains(&self.node) && !self.resigning && follower.may_read(now_ms)
                }
                RoleState::Primary(_) => self.primary_may_read(now_ms),
            }
    }

    /// Returns a summary of the replica's state, for status reports and readiness checks.
    #[must_use]
    pub fn status(&self, now_ms: u64) -> ReplicaSummary {
        let role = match &self.role {
            RoleState::Idle => ReplicaRole::Fenced,
            RoleState::Follower(_) if self.view.in_sync.contains(&self.node) => ReplicaRole::Follower,
            RoleState::Follower(_) => ReplicaRole::Joining,
            RoleState::Primary(primary) if primary.is_serving(now_ms) => ReplicaRole::Primary,
            RoleState::Primary(_) => ReplicaRole::Reconciling,
        };
        ReplicaSummary {
            epoch: self.stored_epoch,
            role,
            durable: self.log.durable(),
            committed: self.committed,
            last: self.log.last().seq,
        }
    }
}
