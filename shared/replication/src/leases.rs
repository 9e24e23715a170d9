//! The primary's side of lease heartbeats: granting read leases and processing the responses.

use tricord_model::{Epoch, NodeId, Seq};

use crate::progress::Answered;
use crate::shard::{Role, Shard};

/// A replica's response to a heartbeat that it accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatAnswer {
    /// Sequence number of the heartbeat.
    pub number: u64,
    /// When the heartbeat was sent, in milliseconds.
    pub sent_ms: u64,
    /// The replica is shutting down and serves no more queries, even if it still holds a read lease.
    pub leaving: bool,
    /// The replica has not yet compared its log with the primary's in this epoch, for example because it just
    /// restarted. It serves no queries until it has ([`Shard::awaits_primary`]).
    pub awaits: bool,
    /// The replica observes that this node is slow while another node is fast ([`crate::Links::finds_slow`]).
    pub finds_slow: bool,
}

impl Shard {
    /// Returns this shard's part of a heartbeat to `to` that confirms the ack of heartbeat `last_acked`: the
    /// epoch, the last committed entry and a read lease in milliseconds. The lease starts at the time at
    /// which `to` sent that ack.
    pub fn heartbeat_to(&mut self, now_ms: u64, to: NodeId, answered: u64) -> Option<(Epoch, Seq, u64)> {
        let (epoch, committed) = (self.view.epoch, self.committed);
        let (node, lease_ms) = (self.node, self.timing.lease_ms);
        let current = epoch == self.stored_epoch;
        let Role::Primary(primary) = &mut self.role else { return None };
        if !current || primary.must_renew {
            return None;
        }
        let lease_until_ms = primary.lease_until_ms(&self.view, node, lease_ms);
        let grants = primary.is_serving(now_ms) && now_ms < lease_until_ms && self.view.in_sync.contains(&to);
        let Some(peer) = primary.peers.get(&to) else {
            // The replica was removed, and this heartbeat informs it. Write acknowledgements wait until it
            // responds or its lease expires.
            return self.granted_until_ms.contains_key(&to).then_some((epoch, committed, 0));
        };
        let grants = grants && !peer.leaving;
        let confirmed = peer.answered.filter(|last| last.number == answered && grants && answered > 0);
        let grant_ms = confirmed.map_or(0, |last| lease_until_ms.saturating_sub(last.received_ms));
        if grant_ms > 0 {
            let until_ms = self.granted_until_ms.entry(to).or_default();
            *until_ms = lease_until_ms.max(*until_ms);
        }
        Some((epoch, committed, grant_ms))
    }

    /// Handles the response to a heartbeat that `from` accepted for this shard.
    pub fn heartbeat_answered(&mut self, now_ms: u64, from: NodeId, answer: HeartbeatAnswer) {
        let HeartbeatAnswer { number, sent_ms, leaving, awaits, finds_slow } = answer;
        let Role::Primary(primary) = &mut self.role else { return };
        if sent_ms < primary.tenure_ms {
            return;
        }
        primary.before.heard(from);
        if let Some(peer) = primary.peers.get_mut(&from)
            && peer.answered.is_none_or(|last| last.number < number)
        {
            let answered = Answered { number, sent_ms, received_ms: now_ms };
            peer.answered(answered, self.timing.follower_timeout_ms);
            peer.leaving = leaving;
            peer.finds_slow = finds_slow;
            if awaits && peer.ticket.is_none() && !peer.announce {
                // The replica reconciled before it restarted. Without a new write, it would get no message to
                // reconcile with again.
                peer.announce = true;
                peer.announced_ms = now_ms;
            }
            if leaving {
                self.granted_until_ms.remove(&from);
            }
        }
        self.advance(now_ms);
    }

    /// Handles a report that `from` has stored the epoch `stored`. If that is the current epoch or a later
    /// one and the replica is not in sync, it no longer serves queries, so write acknowledgements stop
    /// waiting for its lease.
    pub fn peer_stored(&mut self, now_ms: u64, from: NodeId, stored: Epoch) {
        let Role::Primary(primary) = &mut self.role else { return };
        let is_over = stored >= self.view.epoch && !self.view.in_sync.contains(&from);
        if is_over && self.granted_until_ms.remove(&from).is_some() {
            primary.hold_acks_until_ms = 0;
            self.hold_for_removed(now_ms);
            self.advance(now_ms);
        }
    }

    /// Returns the nodes to which this primary sends heartbeats: the other replicas, and removed replicas
    /// that may still hold a read lease.
    pub fn heartbeats_to(&self) -> impl Iterator<Item = NodeId> {
        let is_primary = matches!(self.role, Role::Primary(_));
        let replicas = self.view.in_sync.iter().chain(&self.view.joining);
        let all = replicas.chain(self.granted_until_ms.keys()).copied();
        all.filter(move |peer| is_primary && *peer != self.node)
    }
}
