//! Decides when to store how far a rollout has been observed, and the roster of a large fleet.
//!
//! After a restart or failover, the last checkpoint shows which observation periods had ended, and which agents must
//! report again. Each write of a document uses up part of the tenant's tombstones, so checkpoints are rare.

use crate::agent::AgentRecord;
use crate::observation::{Observation, RevisionEvidence, RosterEntry, report_delay_ms};
use crate::policy::{AgentPolicy, PolicyRevision, PolicySet};

/// The interval between two writes of a roster is the age of the policy's last change divided by this value.
const ROSTER_AGE_DIVISOR: i64 = 8;
const MIN_ROSTER_INTERVAL_MS: i64 = 2000;
const MAX_ROSTER_INTERVAL_MS: i64 = 5 * 60_000;
/// Exceeds the capacity of the registry, and keeps the evidence within the size limit of a document.
const MAX_ROSTER_AGENTS: usize = 30_000;

/// One check of a revision.
pub(crate) struct Checkpoint<'a> {
    pub(crate) policy: &'a AgentPolicy,
    pub(crate) revision: &'a PolicyRevision,
    /// The start of the uninterrupted series of checks.
    pub(crate) first_list_ms: i64,
    pub(crate) now_ms: i64,
}

impl Checkpoint<'_> {
    /// Returns the time until which agents may still report what happened before the series of checks.
    fn report_deadline_ms(&self) -> i64 {
        self.first_list_ms + report_delay_ms(&self.revision.spec.rollout)
    }

    fn has_all_reports(&self) -> bool {
        self.now_ms > self.report_deadline_ms()
    }

    /// Ends the revision's observation period if that is due, and returns whether it did.
    pub(crate) fn complete(&self, policies: &PolicySet, evidence: &mut RevisionEvidence) -> bool {
        let Some(end_ms) = policies.pending_end_ms(self.policy, self.revision) else { return false };
        if self.now_ms < end_ms || !self.has_all_reports() {
            return false;
        }

        evidence.completed_ms = Some(end_ms.max(self.report_deadline_ms()));
        evidence.checked_ms = self.now_ms;
        evidence.roster.clear();
        true
    }

    /// Records the progress of an active rollout, and returns whether the evidence has changed.
    pub(crate) fn record(
        &self,
        observed: &[(&AgentRecord, &Observation)],
        evidence: &mut RevisionEvidence,
    ) -> bool {
        let (rollout, unchecked) = (&self.revision.spec.rollout, evidence.checked_ms..self.now_ms);
        let has_ended = |observation: &Observation| {
            self.has_all_reports() && unchecked.contains(&observation.planned_end_ms(rollout))
        };
        let mut is_changed = evidence.agents.values().any(has_ended);

        let age_ms = self.now_ms - self.policy.updated_ms;
        let interval_ms = (age_ms / ROSTER_AGE_DIVISOR).clamp(MIN_ROSTER_INTERVAL_MS, MAX_ROSTER_INTERVAL_MS);
        if self.now_ms - evidence.roster_ms >= interval_ms {
            is_changed |= evidence.roster.values().any(|entry| has_ended(&entry.to_observation()));
            is_changed |= self.update_roster(observed, evidence);
            if is_changed {
                evidence.roster_ms = self.now_ms;
            }
        }

        if is_changed && self.has_all_reports() {
            evidence.checked_ms = self.now_ms;
        }
        is_changed
    }

    /// Returns whether the roster has changed.
    fn update_roster(
        &self,
        observed: &[(&AgentRecord, &Observation)],
        evidence: &mut RevisionEvidence,
    ) -> bool {
        // An agent that the registry has lost remains as long as it may return or its silence counts.
        let mut roster = evidence.roster.clone();
        if self.has_all_reports() {
            roster
                .retain(|_, entry| self.now_ms <= entry.to_observation().end_ms(&self.revision.spec.rollout));
        }

        for (agent, observation) in observed {
            roster.remove(&agent.uid);
            let is_connected = !observation.is_withdrawn && !agent.state.is_disconnected;
            if is_connected && !evidence.agents.contains_key(&agent.uid) && roster.len() < MAX_ROSTER_AGENTS {
                roster.insert(agent.uid.clone(), RosterEntry::new(observation));
            }
        }

        let is_changed = roster != evidence.roster;
        evidence.roster = roster;
        is_changed
    }
}
