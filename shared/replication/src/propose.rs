//! Configuration changes that a primary proposes to the metadata service: removing a failed follower, adding
//! a joining replica that has caught up, and starting a new epoch after a restart.

use tricord_model::NodeId;

use crate::progress::PeerProgress;
use crate::shard::{ReplicaAction, ReplicaConfig, RoleState, ShardStateMachine};

/// Maximum lag, in entries, at which a joining replica counts as keeping up.
pub(crate) const MAX_JOIN_LAG: u64 = 1024;
/// A rejected proposal is retried after this many retry intervals.
const REJECTED_BACKOFF_FACTOR: u64 = 8;

/// The state of the primary's proposals within one epoch.
#[derive(Debug, Default)]
pub(crate) struct ProposalState {
    in_flight: bool,
    /// Whether an earlier attempt may have taken effect, or may still do so.
    uncertain: bool,
    next_attempt_ms: u64,
    sent_ms: u64,
    /// Until this time, no other primary can serve: the metadata service either has not appointed one, or the
    /// new primary is still waiting.
    pub(crate) confirmed_until_ms: u64,
    /// Replicas that may have been added to the in-sync set.
    pub(crate) maybe_added: Vec<NodeId>,
}

/// The outcome of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposalOutcome {
    /// The proposal was accepted. The new configuration arrives through [`ShardStateMachine::configure`].
    Accepted,
    /// The proposal was definitively rejected, and the epoch is unchanged. If the epoch has changed, the
    /// driver must pass the newer configuration to [`ShardStateMachine::configure`] first.
    Rejected,
    /// The metadata service did not respond.
    Unknown,
}

impl ShardStateMachine {
    pub(crate) fn propose_if_needed(&mut self, now_ms: u64) {
        let RoleState::Primary(primary) = &self.role else { return };
        let must_wait = primary.proposals.in_flight || now_ms < primary.proposals.next_attempt_ms;
        if must_wait || self.view.epoch != self.stored_epoch {
            return;
        }
        self.require_caught_up_joiners(now_ms);
        let Some(proposed) = self.next_proposal(now_ms) else { return };
        let RoleState::Primary(primary) = &mut self.role else { return };
        let added = proposed.in_sync.iter().filter(|peer| !self.view.in_sync.contains(peer));
        for peer in added {
            if !primary.proposals.maybe_added.contains(peer) {
                primary.proposals.maybe_added.push(*peer);
            }
        }
        primary.proposals.in_flight = true;
        primary.proposals.sent_ms = now_ms;
        self.actions.push(ReplicaAction::Propose(proposed));
    }

    /// Returns the configuration that this primary should propose, if it needs a change.
    fn next_proposal(&self, now_ms: u64) -> Option<ReplicaConfig> {
        let RoleState::Primary(primary) = &self.role else { return None };
        if primary.needs_new_epoch {
            return Some(self.view.clone());
        }
        if let Some(proposed) = self.successor_config(now_ms) {
            return Some(proposed);
        }

        let timeout_ms = self.timing.follower_timeout_ms;
        let failing = |id: &NodeId| {
            primary
                .peers
                .get(id)
                .is_some_and(|peer| peer.is_failing(now_ms, &primary.append_times, timeout_ms))
        };
        let ready = |id: &NodeId| self.is_caught_up(*id);
        let failing: Vec<NodeId> = self.view.in_sync.iter().filter(|id| failing(id)).copied().collect();

        let ready: Vec<NodeId> = self.view.joining.iter().filter(|id| ready(id)).copied().collect();
        let without_failing = self.view.in_sync.iter().filter(|id| !failing.contains(id)).chain(&ready);
        let without_failing: Vec<NodeId> = without_failing.copied().collect();
        let remaining = self.view.joining.iter().filter(|id| !ready.contains(id));

        if !failing.is_empty() && without_failing.len() >= self.min_insync {
            let joining = remaining.chain(&failing).copied().collect();
            return Some(ReplicaConfig { in_sync: without_failing, joining, ..self.view.clone() });
        }

        if ready.is_empty() && primary.peers.values().any(|peer| peer.requests_new_epoch) {
            // Propose the same membership to get a new epoch. If a proposal to add the joining replica is
            // already pending, only one of the two takes effect.
            return Some(self.view.clone());
        }
        if ready.is_empty() {
            // Too few replicas would remain, so the metadata service will reject this. The rejection confirms
            // that this epoch is still current.
            let joining = remaining.chain(&failing).copied().collect();
            return (!failing.is_empty()).then(|| ReplicaConfig {
                in_sync: without_failing,
                joining,
                ..self.view.clone()
            });
        }

        let in_sync = self.view.in_sync.iter().chain(&ready).copied().collect();
        Some(ReplicaConfig { in_sync, joining: remaining.copied().collect(), ..self.view.clone() })
    }

    /// Makes acknowledgements wait for each joining replica that keeps up, which is the first step of its
    /// admission. Reverts this for a replica that starts to lag before it is proposed.
    fn require_caught_up_joiners(&mut self, now_ms: u64) {
        let timing = self.timing;
        let last = self.log.last().seq;
        let committed = self.committed;
        let RoleState::Primary(primary) = &mut self.role else { return };

        let is_healthy = |id: &&NodeId| {
            let peer = primary.peers.get(*id);
            peer.is_some_and(|peer| {
                !peer.is_failing(now_ms, &primary.append_times, timing.follower_timeout_ms)
            })
        };
        // A demoted replica is admitted if writes would otherwise stop.
        let has_enough_healthy = self.view.in_sync.iter().filter(is_healthy).count()
            + usize::from(!self.resigning)
            >= self.min_insync;

        let serving = primary.is_serving(now_ms);
        // A primary that cannot reconcile its followers does not know the commit position, only that its own
        // log contains every acknowledged entry. It may replace an unreachable replica only after a delay:
        // that replica may still be running as an earlier primary, and must have stopped serving queries
        // first.
        let has_waited_out_old_primary =
            now_ms >= primary.tenure_start_ms + timing.confirm_ms + timing.confirm_ms / 4;

        for (id, peer) in primary.peers.iter_mut().filter(|(id, _)| self.view.joining.contains(id)) {
            let leased =
                peer.last_heartbeat.is_some_and(|heartbeat| now_ms < heartbeat.sent_ms + timing.lease_ms);
            let settled = peer.kept_up_since_ms.is_some_and(|since| now_ms >= since + timing.settle_ms);
            let failing = peer.is_failing(now_ms, &primary.append_times, timing.follower_timeout_ms);
            let is_demoted = has_enough_healthy && self.demoted.contains(id);
            let is_ineligible = failing || is_demoted || peer.requests_new_epoch;

            let may_join = leased && settled && !is_ineligible && (serving || has_waited_out_old_primary);
            if peer.required_after.is_none() && may_join {
                peer.required_after = Some(if serving { committed } else { last });
            } else if is_ineligible && !primary.proposals.maybe_added.contains(id) {
                peer.required_after = None;
            }
        }
    }

    /// Returns whether a joining replica has every acknowledged entry.
    fn is_caught_up(&self, id: NodeId) -> bool {
        let RoleState::Primary(primary) = &self.role else { return false };
        let has_all = |peer: &PeerProgress| peer.required_after.is_some_and(|seq| peer.matched >= seq);
        primary.peers.get(&id).is_some_and(|peer| !peer.requests_new_epoch && has_all(peer))
    }

    /// Returns whether a proposal to add a replica to the in-sync set in this epoch is in flight or may have
    /// been accepted.
    #[must_use]
    pub fn is_admission_pending(&self) -> bool {
        matches!(&self.role, RoleState::Primary(primary) if !primary.proposals.maybe_added.is_empty())
    }

    /// Handles the outcome of the last proposal.
    pub fn on_proposal_outcome(&mut self, now_ms: u64, outcome: ProposalOutcome) {
        let retry_ms = self.timing.retry_ms;
        let confirm_ms = self.timing.confirm_ms;
        let RoleState::Primary(primary) = &mut self.role else { return };
        let proposals = &mut primary.proposals;
        if !proposals.in_flight {
            return;
        }

        proposals.in_flight = false;
        match outcome {
            ProposalOutcome::Accepted | ProposalOutcome::Unknown => {
                proposals.uncertain = true;
                proposals.next_attempt_ms = now_ms + retry_ms;
            }
            ProposalOutcome::Rejected => {
                if !proposals.uncertain {
                    proposals.maybe_added.clear();
                }
                proposals.next_attempt_ms = now_ms + retry_ms * REJECTED_BACKOFF_FACTOR;
                proposals.confirmed_until_ms = proposals.sent_ms + confirm_ms;
            }
        }
    }
}
