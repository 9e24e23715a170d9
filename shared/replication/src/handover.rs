//! Planned handover of the primary role.
//!
//! A primary that shuts down, fails or has a hung disk proposes a successor. If it knows that older leases have
//! expired, it notifies the successor, which can then serve without waiting out the grace period.

use std::collections::BTreeSet;

use tricord_model::{Epoch, NodeId};

use crate::shard::{ReplicaAction, ReplicaConfig, RoleState, ShardStateMachine};

/// The state of a former primary that stepped down on a message from its successor, and has not yet received
/// the new configuration from the metadata service.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SteppedDownPrimary {
    /// The epoch in which it was the primary.
    epoch: Epoch,
    /// The time at which all leases from before its own tenure had expired.
    serve_after_ms: u64,
}

impl SteppedDownPrimary {
    /// Captures the state of a primary that is stepping down. Returns `None` for other roles and for a
    /// primary that never served.
    pub(crate) fn from_role(role: &RoleState, view: &ReplicaConfig) -> Option<Self> {
        let RoleState::Primary(primary) = role else { return None };
        let served = primary.reconciled && !primary.needs_new_epoch;
        served.then_some(Self { epoch: view.epoch, serve_after_ms: primary.serve_after_ms })
    }
}

/// A primary's knowledge of the leases that were granted before its tenure, and of their holders.
#[derive(Debug)]
pub(crate) struct PriorLeases {
    /// The first and last epoch for which a lease release from the previous primary is valid.
    release_epochs: (Epoch, Epoch),
    /// When the release arrived. From then on, the primary only has to consider the leases of the replicas in
    /// `unconfirmed`.
    released_ms: Option<u64>,
    /// Replicas that have not confirmed this tenure by storing one of its epochs, and may still serve queries
    /// under an old lease. No write can be acknowledged without the confirmation of every in-sync replica.
    unconfirmed: BTreeSet<NodeId>,
}

impl PriorLeases {
    /// Creates the state for a tenure that begins with `view`. `previous` is the last configuration that this
    /// replica knew.
    pub(crate) fn new(previous: &ReplicaConfig, view: &ReplicaConfig) -> Self {
        // This primary may never have seen the configuration of the epoch in which it was appointed. No other
        // replica was primary in that missed epoch. Any lease holder was in sync in the missed epoch, so
        // `previous` lists it as in sync or joining.
        let missed_one_epoch = previous.epoch > Epoch(0) && previous.epoch.0 + 2 == view.epoch.0;
        let earliest = if missed_one_epoch { Epoch(view.epoch.0 - 1) } else { view.epoch };
        let was_not_primary = |id: &&NodeId| previous.primary != Some(**id);
        let earlier_replicas = previous
            .in_sync
            .iter()
            .chain(&previous.joining)
            .filter(was_not_primary)
            .filter(|_| missed_one_epoch);
        let unconfirmed =
            earlier_replicas.chain(&view.in_sync).filter(|id| view.primary != Some(**id)).copied();
        Self { release_epochs: (earliest, view.epoch), released_ms: None, unconfirmed: unconfirmed.collect() }
    }

    /// Records that a replica has stored an epoch of this tenure.
    pub(crate) fn record_confirmation(&mut self, node: NodeId) {
        self.unconfirmed.remove(&node);
    }

    /// Removes the unconfirmed replicas that have left the in-sync set, and returns them with the time until
    /// which they may serve queries.
    pub(crate) fn take_removed_grants(&mut self, in_sync: &[NodeId], lease_ms: u64) -> Vec<(NodeId, u64)> {
        let Some(released_ms) = self.released_ms else { return Vec::new() };
        let removed: Vec<NodeId> =
            self.unconfirmed.iter().filter(|id| !in_sync.contains(id)).copied().collect();
        self.unconfirmed.retain(|id| in_sync.contains(id));
        removed.into_iter().map(|id| (id, released_ms + lease_ms)).collect()
    }
}

impl ShardStateMachine {
    /// Prepares for a shutdown. A primary proposes a successor from the next tick on. A follower stops
    /// serving queries and requests its removal from the in-sync set. Both keep accepting entries.
    pub fn resign(&mut self) {
        self.resigning = true;
    }

    /// Reverts [`ShardStateMachine::resign`], unless the WAL has failed.
    ///
    /// Once the primary has learned that this replica is leaving, it no longer waits for the replica's read
    /// leases. Existing leases and leases in transit are therefore void. Only a lease that is based on a
    /// heartbeat response sent after `now_ms` is valid, because that response no longer has the leaving flag.
    pub fn cancel_resignation(&mut self, now_ms: u64) {
        if !self.resigning || self.log_failed {
            return;
        }
        self.resigning = false;
        self.grants_from_ms = now_ms + 1;
        if let RoleState::Follower(follower) = &mut self.role {
            follower.read_until_ms = 0;
        }
    }

    /// Records that the WAL accepts no more entries until the process restarts. The replica rejects writes
    /// and resigns.
    pub fn on_log_failed(&mut self) {
        self.log_failed = true;
        self.resigning = true;
    }

    /// Returns whether this replica has resigned but is still in the in-sync set, and the set is large enough
    /// to continue without it.
    #[must_use]
    pub fn is_resigning(&self) -> bool {
        let members = self.view.in_sync.len();
        let min_members = if matches!(self.role, RoleState::Primary(_)) { 1 } else { self.min_insync };
        self.resigning && self.view.in_sync.contains(&self.node) && members > min_members
    }

    /// Returns whether this replica sets the leaving flag in its heartbeat responses.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.resigning && !matches!(self.role, RoleState::Primary(_))
    }

    /// Returns a configuration with a different primary, if this primary should step down and an eligible
    /// successor exists.
    pub(crate) fn successor_config(&self, now_ms: u64) -> Option<ReplicaConfig> {
        let RoleState::Primary(primary) = &self.role else { return None };

        let timing = self.timing;
        let oldest_pending_ms = primary.append_times.appended_ms(self.log.durable().next());
        let is_disk_stuck =
            oldest_pending_ms.is_some_and(|appended_ms| now_ms > appended_ms + timing.follower_timeout_ms);
        if !self.resigning && !is_disk_stuck {
            return None;
        }

        let is_eligible = |id: &&NodeId| {
            primary.peers.get(*id).is_some_and(|peer| {
                let leased =
                    peer.last_heartbeat.is_some_and(|heartbeat| now_ms < heartbeat.sent_ms + timing.lease_ms);
                let failing = peer.is_failing(now_ms, &primary.append_times, timing.follower_timeout_ms);
                // A handover does not help if all disks are slow.
                let handover_helps = self.resigning || peer.matched > self.log.durable();
                leased && handover_helps && !failing
            })
        };

        let members = self.view.in_sync.iter().filter(|id| **id != self.node);
        let rank =
            |id: &&NodeId| (!self.demoted.contains(*id), primary.peers.get(*id).map(|peer| peer.matched));
        let successor = members.clone().filter(is_eligible).max_by_key(rank)?;
        let others: Vec<NodeId> = members.copied().collect();

        let mut proposed = ReplicaConfig { primary: Some(*successor), ..self.view.clone() };
        if others.len() >= self.min_insync {
            proposed.in_sync = others;
            proposed.joining.push(self.node);
        } else if !self.resigning {
            // This replica would stay in the in-sync set, so writes would still wait for it.
            return None;
        }
        Some(proposed)
    }

    /// Stops serving as the primary if `next` is a newer configuration that names another one. The driver calls this
    /// before it stores the epoch, so that the successor does not wait for a slow disk. A restart cannot undo it,
    /// because a restarted primary needs a new epoch.
    pub fn step_down(&mut self, now_ms: u64, next: &ReplicaConfig) {
        let is_replaced = next.epoch > self.stored_epoch && next.primary != Some(self.node);
        if is_replaced && matches!(self.role, RoleState::Primary(_)) {
            self.release_leases(now_ms, next);
            self.switch_role(RoleState::Idle);
        }
    }

    /// Called before adopting the configuration `next`. If `next` names a different primary, notifies that
    /// primary that it need not wait for older leases, provided that this is safe.
    ///
    /// The notification is safe if this replica stops serving now and has already waited for its
    /// predecessors' leases. In addition, every read lease that this replica granted must have expired or
    /// belong to a follower that stays in sync. Such a follower must accept the new primary before any write
    /// is acknowledged.
    pub(crate) fn release_leases(&mut self, now_ms: u64, next: &ReplicaConfig) {
        let stepped_down = self.stepped_down.take();
        let (epoch, served) = match (&self.role, stepped_down) {
            (RoleState::Primary(primary), _) => (self.view.epoch, primary.is_serving(now_ms)),
            (_, Some(stepped_down)) => (stepped_down.epoch, now_ms >= stepped_down.serve_after_ms),
            _ => return,
        };
        let Some(successor) = next.primary.filter(|successor| *successor != self.node) else { return };
        let drift_ms = self.timing.grace_ms.saturating_sub(self.timing.lease_ms);
        let is_safe =
            |(peer, until_ms): (&NodeId, &u64)| *until_ms + drift_ms <= now_ms || next.in_sync.contains(peer);
        let is_next_epoch = next.epoch.0 == epoch.0 + 1;
        if is_next_epoch && served && self.granted_until_ms.iter().all(is_safe) {
            self.actions.push(ReplicaAction::Release(successor, next.epoch));
        }
    }

    /// Handles the previous primary's notification that this replica, the primary of `epoch`, need not wait
    /// for older leases.
    pub fn on_leases_released(&mut self, now_ms: u64, epoch: Epoch) {
        // Before a restart, this node may have been the primary in that epoch and granted leases that it no
        // longer knows about.
        if epoch > self.boot_epoch {
            self.released_epoch = self.released_epoch.max(epoch);
        }
        self.apply_release(now_ms);
    }

    /// Ends the grace period if the leases from before this tenure have been released.
    pub(crate) fn apply_release(&mut self, now_ms: u64) {
        let RoleState::Primary(primary) = &mut self.role else { return };
        let (earliest, latest) = primary.prior_leases.release_epochs;
        let is_released = earliest <= self.released_epoch && self.released_epoch <= latest;
        if is_released && primary.prior_leases.released_ms.is_none() {
            primary.prior_leases.released_ms = Some(now_ms);
            primary.serve_after_ms = primary.serve_after_ms.min(now_ms);
            self.delay_acks_for_removed(now_ms);
            self.advance_commit(now_ms);
        }
    }

    /// Returns whether this primary needs heartbeat responses before it can serve or acknowledge writes. If
    /// so, the driver should send heartbeats early.
    #[must_use]
    pub fn is_waiting_for_lease(&self, now_ms: u64) -> bool {
        let RoleState::Primary(primary) = &self.role else { return false };
        let is_expired = now_ms >= primary.lease_until_ms(&self.view, self.node, self.timing.lease_ms);
        !primary.needs_new_epoch && (is_expired || primary.is_delaying_acks(now_ms))
    }
}
