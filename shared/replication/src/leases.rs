//! The primary's side of lease heartbeats: granting read leases and processing the responses.

use tricord_model::{Epoch, NodeId, Seq};

use crate::progress::AckedHeartbeat;
use crate::shard::{RoleState, ShardStateMachine};

/// A replica's response to a heartbeat that it accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatAck {
    /// Sequence number of the heartbeat.
    pub number: u64,
    /// When the heartbeat was sent, in milliseconds.
    pub sent_ms: u64,
    /// The replica is shutting down and serves no more queries, even if it still holds a read lease.
    pub leaving: bool,
    /// The replica has not yet compared its log with the primary's in this epoch, for example because it just
    /// restarted. It serves no queries until it has ([`ShardStateMachine::needs_reconciliation`]).
    pub needs_reconciliation: bool,
}

impl ShardStateMachine {
    /// Returns this shard's fields for a heartbeat to the node `to`: the epoch, the last committed entry and
    /// the duration of a read lease in milliseconds. The heartbeat confirms that node's ack of heartbeat
    /// `last_acked`, and the lease starts when the node sent that ack.
    pub fn prepare_heartbeat(
        &mut self,
        now_ms: u64,
        to: NodeId,
        last_acked: u64,
    ) -> Option<(Epoch, Seq, u64)> {
        let epoch = self.view.epoch;
        let committed = self.committed;
        let node = self.node;
        let lease_ms = self.timing.lease_ms;
        let is_current = epoch == self.stored_epoch;
        let RoleState::Primary(primary) = &mut self.role else { return None };
        if !is_current || primary.needs_new_epoch {
            return None;
        }

        let lease_until_ms = primary.lease_until_ms(&self.view, node, lease_ms);
        let can_grant =
            primary.is_serving(now_ms) && now_ms < lease_until_ms && self.view.in_sync.contains(&to);
        let Some(peer) = primary.peers.get(&to) else {
            // The replica was removed, and this heartbeat informs it. Write acknowledgements wait until it
            // responds or its lease expires.
            return self.granted_until_ms.contains_key(&to).then_some((epoch, committed, 0));
        };

        // After the removal of a failing follower, writes wait for its last lease. The lease is needed only if it must stay.
        let is_removable = self.view.in_sync.len() > self.min_insync
            && peer.is_failing(now_ms, &primary.append_times, self.timing.follower_timeout_ms);
        let can_grant = can_grant && !peer.leaving && !is_removable;
        let confirmed =
            peer.last_heartbeat.filter(|last| last.number == last_acked && can_grant && last_acked > 0);
        let grant_ms = confirmed.map_or(0, |last| lease_until_ms.saturating_sub(last.received_ms));
        if grant_ms > 0 {
            let until_ms = self.granted_until_ms.entry(to).or_default();
            *until_ms = lease_until_ms.max(*until_ms);
        }

        Some((epoch, committed, grant_ms))
    }

    /// Handles the response to a heartbeat that `from` accepted for this shard.
    pub fn on_heartbeat_ack(&mut self, now_ms: u64, from: NodeId, ack: HeartbeatAck) {
        let HeartbeatAck { number, sent_ms, leaving, needs_reconciliation } = ack;
        let RoleState::Primary(primary) = &mut self.role else { return };
        if sent_ms < primary.tenure_start_ms {
            return;
        }

        primary.prior_leases.record_confirmation(from);
        if let Some(peer) = primary.peers.get_mut(&from)
            && peer.last_heartbeat.is_none_or(|last| last.number < number)
        {
            let acked = AckedHeartbeat { number, sent_ms, received_ms: now_ms };
            peer.last_heartbeat = Some(acked);
            peer.leaving = leaving;
            if needs_reconciliation && peer.ticket.is_none() && !peer.needs_probe {
                // The replica had reconciled its log, but has since restarted and must reconcile again. That
                // requires an append message, so send a probe instead of waiting for the next write.
                peer.needs_probe = true;
                peer.probe_since_ms = now_ms;
            }
            if leaving {
                self.granted_until_ms.remove(&from);
            }
        }

        self.advance_commit(now_ms);
    }

    /// Handles a report that `from` has stored the epoch `stored`. If that is the current epoch or a later
    /// one and the replica is not in sync, it no longer serves queries, so write acknowledgements stop
    /// waiting for its lease.
    pub fn on_peer_epoch_stored(&mut self, now_ms: u64, from: NodeId, stored: Epoch) {
        let RoleState::Primary(primary) = &mut self.role else { return };
        let is_lease_revoked = stored >= self.view.epoch && !self.view.in_sync.contains(&from);
        if is_lease_revoked && self.granted_until_ms.remove(&from).is_some() {
            primary.hold_acks_until_ms = 0;
            self.delay_acks_for_removed(now_ms);
            self.advance_commit(now_ms);
        }
    }

    /// Returns the nodes to which this primary sends heartbeats: the other replicas, and removed replicas
    /// that may still hold a read lease.
    pub fn heartbeat_targets(&self) -> impl Iterator<Item = NodeId> {
        let is_primary = matches!(self.role, RoleState::Primary(_));
        let replicas = self.view.in_sync.iter().chain(&self.view.joining);
        let all = replicas.chain(self.granted_until_ms.keys()).copied();
        all.filter(move |peer| is_primary && *peer != self.node)
    }
}
