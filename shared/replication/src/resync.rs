//! Decides when a replica may discard its data, either to install a snapshot or because the data is corrupt.
//!
//! A primary relies on what a joining replica has acknowledged in the primary's epoch. Once the replica has
//! all entries, the primary proposes it for the in-sync set, and the proposal may take effect much later
//! without the replica's involvement. Within one epoch, a joining replica must therefore never lose entries
//! that it has acknowledged.
//!
//! The current process knows what it has acknowledged (`FollowerState::is_untouched`,
//! `FollowerState::verified`), but not what the node acknowledged before a restart. It only knows that this
//! happened no later than the epoch that was stored at startup, because a replica stores an epoch before it
//! responds under it. This module and [`ShardStateMachine::validate_snapshot`] therefore follow one rule:
//!
//! *Never discard data under an epoch that was already stored when the process started.*
//!
//! The rule is sufficient:
//! - In a later epoch, this process knows everything that the node has acknowledged to the primary.
//! - A primary that continues into a new epoch retains each peer's progress, but admits no replica that has
//!   not acknowledged a message in the new epoch (`PeerProgress::needs_probe`). That acknowledgement confirms
//!   the retained progress.
//! - A proposal from an earlier epoch fails, because the metadata service compares epochs.
//! - The metadata service itself relies only on in-sync replicas, which never discard data.
//!
//! A joining replica that needs a later epoch requests it in its heartbeat responses, and the primary
//! proposes the same configuration under the next epoch. Until then, the primary neither admits the replica
//! nor starts to require it for acknowledgements.

use tricord_model::{Epoch, NodeId};

use crate::shard::{RoleState, ShardStateMachine};

/// The next step for a replica with corrupt data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResyncAction {
    /// The replica is in sync. Call [`ShardStateMachine::resign`] to leave the in-sync set.
    Leave,
    /// No primary relies on the replica's data. Call [`ShardStateMachine::on_snapshot_installed`] with the
    /// default position, so that the shard is copied again.
    Resync,
    /// The primary may rely on the replica's data. Call [`ShardStateMachine::request_new_epoch`].
    RequestEpoch,
    /// Do nothing: the resync has started, this is the only in-sync replica, or the current configuration is
    /// unknown.
    Wait,
}

impl ShardStateMachine {
    /// Returns whether the epoch began after this process started, so that the process knows everything that
    /// the node has acknowledged in it.
    fn is_epoch_newer_than_boot(&self) -> bool {
        self.view.epoch > self.boot_epoch
    }

    pub(crate) fn is_joining(&self) -> bool {
        let is_current = self.view.epoch == self.stored_epoch;
        is_current && self.view.joining.contains(&self.node) && !self.view.in_sync.contains(&self.node)
    }

    /// Returns whether a snapshot may replace this replica in the current epoch, and requests a new epoch if
    /// not. The caller must check that the snapshot covers everything that this process has stored.
    pub(crate) fn may_be_replaced(&mut self) -> bool {
        let is_allowed = self.is_epoch_newer_than_boot();
        if !is_allowed {
            self.request_new_epoch();
        }
        is_allowed
    }

    /// Returns whether this replica may discard its data and call
    /// [`ShardStateMachine::on_snapshot_installed`] with the default position. It must be joining and have
    /// stored nothing in this epoch, so that no primary relies on its data.
    #[must_use]
    pub fn may_resync(&self) -> bool {
        let untouched = match &self.role {
            RoleState::Follower(follower) => follower.epoch == self.stored_epoch && follower.is_untouched(),
            RoleState::Idle | RoleState::Primary(_) => false,
        };
        self.is_joining() && untouched && self.is_epoch_newer_than_boot()
    }

    /// Returns the next step for this replica if its data is corrupt.
    #[must_use]
    pub fn resync_action(&self) -> ResyncAction {
        if self.view.in_sync.contains(&self.node) {
            return if self.view.in_sync.len() > 1 { ResyncAction::Leave } else { ResyncAction::Wait };
        }
        let is_empty = self.last_position().seq.0 == 0;
        // An empty replica has nothing to discard, but must cancel its resignation, or it would never be
        // admitted.
        let can_start = if is_empty { self.resigning && !self.log_failed } else { self.may_resync() };
        match self.is_joining() {
            true if can_start => ResyncAction::Resync,
            true if !is_empty => ResyncAction::RequestEpoch,
            _ => ResyncAction::Wait,
        }
    }

    /// Returns whether this replica, if its data is corrupt, must not process an append message of `epoch`
    /// yet. That is the case if it does not know that epoch's configuration or must resync first. An in-sync
    /// replica keeps accepting entries, because writes would otherwise stop.
    #[must_use]
    pub fn should_defer_append(&self, epoch: Epoch) -> bool {
        self.view.epoch < epoch || self.is_joining() && self.last_position().seq.0 > 0
    }

    /// Requests a new epoch from the primary, so that this joining replica may resync.
    pub fn request_new_epoch(&mut self) {
        self.epoch_to_replace = self.epoch_to_replace.max(self.view.epoch);
    }

    /// Returns the epoch that this joining replica wants the primary to replace, for its heartbeat responses.
    #[must_use]
    pub fn epoch_to_replace(&self) -> Option<Epoch> {
        (self.is_joining() && self.epoch_to_replace == self.view.epoch).then_some(self.epoch_to_replace)
    }

    /// Handles a joining replica's request to replace `epoch`. See [`ShardStateMachine::epoch_to_replace`].
    pub fn on_epoch_requested(&mut self, from: NodeId, epoch: Epoch) {
        let RoleState::Primary(primary) = &mut self.role else { return };
        if self.view.epoch == epoch
            && self.view.joining.contains(&from)
            && let Some(peer) = primary.peers.get_mut(&from)
        {
            peer.requests_new_epoch = true;
        }
    }
}
