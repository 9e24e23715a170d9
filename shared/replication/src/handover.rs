//! Planned handover of the primary role.
//!
//! A primary that shuts down, fails or is slow proposes a successor. If it knows that older leases have
//! expired, it notifies the successor, which can then serve without waiting out the grace period. This module
//! also has the rejoin backoff for flapping followers.

use std::collections::{BTreeMap, BTreeSet};

use tricord_model::{Epoch, NodeId};

use crate::primary::PrimaryState;
use crate::shard::{ReplicaAction, ReplicaConfig, RoleState, ShardStateMachine};

/// A follower's removal count resets after this many settle periods without a removal. The settle period is
/// how long a follower must keep up before it rejoins the in-sync set.
const FLAP_TTL_SETTLE_PERIODS: u64 = 300;
/// The settle period of a flapping follower doubles at most this many times.
const MAX_BACKOFF_EXPONENT: u32 = 4;

/// For each follower, the number of recent removals from the in-sync set and the time of the last one.
#[derive(Debug, Default)]
pub(crate) struct FlapTracker(BTreeMap<NodeId, (u32, u64)>);

impl FlapTracker {
    pub(crate) fn record_removal(&mut self, node: NodeId, now_ms: u64, settle_ms: u64) {
        let removals = self.recent_removals(node, now_ms, settle_ms);
        self.0.insert(node, (removals + 1, now_ms));
    }

    fn recent_removals(&self, node: NodeId, now_ms: u64, settle_ms: u64) -> u32 {
        let is_recent = |removed_ms: u64| now_ms < removed_ms + settle_ms * FLAP_TTL_SETTLE_PERIODS;
        self.0.get(&node).filter(|(_, removed_ms)| is_recent(*removed_ms)).map_or(0, |(count, _)| *count)
    }

    /// Returns how long a follower must keep up before it rejoins the in-sync set. The period doubles with
    /// each recent removal after the first.
    pub(crate) fn settle_ms(&self, node: NodeId, now_ms: u64, settle_ms: u64) -> u64 {
        let doublings =
            self.recent_removals(node, now_ms, settle_ms).saturating_sub(1).min(MAX_BACKOFF_EXPONENT);
        settle_ms << doublings
    }
}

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
        let is_disk_slow = is_disk_stuck || primary.disk_latency.is_slow(now_ms, timing.follower_timeout_ms);
        let is_link_slow = self.is_reported_slow(primary, now_ms);
        if !self.resigning && !is_disk_slow && !is_link_slow {
            return None;
        }

        let is_eligible = |id: &&NodeId| {
            primary.peers.get(*id).is_some_and(|peer| {
                let leased =
                    peer.last_heartbeat.is_some_and(|heartbeat| now_ms < heartbeat.sent_ms + timing.lease_ms);
                let failing = peer.is_failing(now_ms, &primary.append_times, timing.follower_timeout_ms);
                // A handover does not help if all disks are slow.
                let handover_helps = self.resigning || is_link_slow || peer.matched > self.log.durable();
                let is_fast = self.resigning || !peer.is_slow(now_ms, timing.follower_timeout_ms);
                leased && handover_helps && is_fast && !failing
            })
        };

        let members = self.view.in_sync.iter().filter(|id| **id != self.node);
        let matched = |id: &&NodeId| primary.peers.get(*id).map(|peer| peer.matched);
        let successor = members.clone().filter(is_eligible).max_by_key(matched)?;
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

    /// Returns whether every in-sync follower reports that this primary's node is slow while some other node
    /// is fast.
    fn is_reported_slow(&self, primary: &PrimaryState, now_ms: u64) -> bool {
        let reports_slow = |id: &NodeId| {
            primary.peers.get(id).is_some_and(|peer| {
                let recent =
                    peer.last_heartbeat.is_some_and(|last| now_ms < last.sent_ms + self.timing.lease_ms);
                recent && peer.reports_slow
            })
        };
        let mut others = self.view.in_sync.iter().filter(|id| **id != self.node);
        self.view.in_sync.len() > 1 && others.all(reports_slow)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flap_backoff_doubles_and_expires() {
        let mut flaps = FlapTracker::default();
        let node = NodeId(1);
        let mut settle_periods_ms = Vec::new();
        for second in 1..8 {
            flaps.record_removal(node, second * 1_000, 100);
            settle_periods_ms.push(flaps.settle_ms(node, second * 1_000, 100));
        }
        assert_eq!(settle_periods_ms, [100, 200, 400, 800, 1_600, 1_600, 1_600]);
        assert_eq!(flaps.settle_ms(node, 7_000 + 30_000, 100), 100);
        assert_eq!(flaps.settle_ms(NodeId(2), 7_000, 100), 100);
    }
}
