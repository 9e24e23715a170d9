//! Decides whether the silence of agents is a failure of their revision.
//!
//! Many agents stop without a disconnect message, so silence must affect most agents. It counts only while the
//! proxy can list the agents, because agents cannot report during an outage of Tricord.

use std::collections::BTreeMap;
use std::ops::Range;

use tricord_model::Epoch;

use crate::agent::AgentRecord;
use crate::observation::{Observation, RevisionEvidence};
use crate::policy::{PolicyRevision, PolicySet};

/// A silence still counts this long after its end, so that it cannot fall between two checks.
const ENDED_SILENCE_TTL_MS: i64 = 10_000;

/// A connected agent that should run a revision.
struct Member<'a> {
    uid: &'a str,
    /// `None` if only proxies of release 0.3.0 have handled the agent's messages.
    observation: Option<Observation>,
    last_seen_ms: i64,
    last_silence: Option<Range<i64>>,
}

/// An uninterrupted series of lists of a tenant's agents. The caller replaces it after an error.
#[derive(Default)]
pub(crate) struct SilenceTracker {
    /// In another epoch, agents may have reported to another node.
    epoch: Option<Epoch>,
    pub(crate) first_list_ms: i64,
    last_list_ms: i64,
    /// The agents that only the stored evidence has, as after a failover, with the time of the first such list.
    missing_since_ms: BTreeMap<String, i64>,
    /// The absences of the missing agents that have recently returned.
    ended_absences: BTreeMap<String, Range<i64>>,
}

impl SilenceTracker {
    /// Adds a list to the series.
    pub(crate) fn update(&mut self, policies: &PolicySet, agents: &[AgentRecord], epoch: Epoch, now_ms: i64) {
        if self.epoch != Some(epoch) {
            *self = Self { epoch: Some(epoch), first_list_ms: now_ms, ..Self::default() };
        }
        self.last_list_ms = now_ms;

        let mut missing = BTreeMap::new();
        for policy in &policies.policies {
            for uid in policies.evidence(policy, &policy.current).connected_uids() {
                missing.insert(uid.clone(), self.missing_since_ms.get(uid).copied().unwrap_or(now_ms));
            }
        }
        self.ended_absences.retain(|_, absence| now_ms - absence.end <= ENDED_SILENCE_TTL_MS);
        for agent in agents {
            if let Some((&since_ms, returned_ms)) =
                self.missing_since_ms.get(&agent.uid).zip(agent.state.returned_ms)
            {
                self.ended_absences.insert(agent.uid.clone(), since_ms..returned_ms);
            }
            missing.remove(&agent.uid);
        }
        self.missing_since_ms = missing;
    }

    /// Returns the instance UIDs of the agents whose silence is a failure. `agents` is the last list, and
    /// `available_ms` is [`PolicySet::available_ms`].
    pub(crate) fn silent_agents<'a>(
        &self,
        revision: &PolicyRevision,
        evidence: &'a RevisionEvidence,
        available_ms: i64,
        agents: &'a [AgentRecord],
    ) -> Vec<&'a str> {
        let rollout = &revision.spec.rollout;
        if rollout.silence_timeout.is_zero() {
            return Vec::new();
        }
        let members = self.members(revision, evidence, available_ms, agents);

        let mut silences: Vec<(&str, Range<i64>)> = Vec::new();
        for member in &members {
            let Some(observation) = &member.observation else { continue };
            let ongoing = member.last_seen_ms..self.last_list_ms;
            for gap in [member.last_silence.clone(), Some(ongoing)].into_iter().flatten() {
                let is_observed = (observation.started_ms..=observation.end_ms(rollout)).contains(&gap.start);
                let is_recent = self.last_list_ms - gap.end <= ENDED_SILENCE_TTL_MS;
                let has_applied = observation.applied_ms.is_some_and(|applied_ms| applied_ms <= gap.start);
                let is_excused = has_applied && members.len() == 1;

                let start_ms = gap.start.max(self.first_list_ms) + rollout.silence_timeout.as_millis() as i64;
                if is_observed && is_recent && !is_excused && start_ms < gap.end {
                    silences.push((member.uid, start_ms..gap.end));
                }
            }
        }

        let peak_ms = find_peak(silences.iter().map(|(_, range)| range));
        silences.retain(|(_, range)| range.contains(&peak_ms));
        if 2 * silences.len() <= members.len() {
            return Vec::new();
        }
        silences.into_iter().map(|(uid, _)| uid).collect()
    }

    fn members<'a>(
        &self,
        revision: &PolicyRevision,
        evidence: &'a RevisionEvidence,
        available_ms: i64,
        agents: &'a [AgentRecord],
    ) -> Vec<Member<'a>> {
        let mut members = Vec::new();
        for AgentRecord { uid, last_seen_ms, state, .. } in agents {
            let observation =
                state.observations.get(&revision.hash).filter(|found| !found.is_withdrawn).cloned();
            let is_assigned = observation.is_some() || state.assignment.hash == revision.hash;
            if is_assigned && !state.is_disconnected {
                let last_silence = state.last_silence.as_ref().or(self.ended_absences.get(uid)).cloned();
                members.push(Member { uid, observation, last_seen_ms: *last_seen_ms, last_silence });
            }
        }

        let rollout = &revision.spec.rollout;
        for uid in evidence.connected_uids() {
            let Some(&last_seen_ms) = self.missing_since_ms.get(uid) else { continue };
            let Some(mut observation) = evidence.running_observation(uid) else { continue };
            observation.extend(available_ms, rollout, self.last_list_ms);

            let expiry_ms =
                observation.end_ms(rollout).saturating_add_unsigned(rollout.silence_timeout.as_millis());
            if self.last_list_ms <= expiry_ms {
                members.push(Member {
                    uid,
                    observation: Some(observation),
                    last_seen_ms,
                    last_silence: None,
                });
            }
        }
        members
    }
}

/// Returns a time at which the largest number of ranges overlap.
fn find_peak<'a>(ranges: impl Iterator<Item = &'a Range<i64>>) -> i64 {
    let mut edges: Vec<(i64, i32)> = ranges.flat_map(|range| [(range.start, 1), (range.end, -1)]).collect();
    edges.sort_unstable();

    let mut count = 0;
    let mut peak: (i32, i64) = (0, 0);
    for (time_ms, change) in edges {
        count += change;
        peak = peak.max((count, time_ms));
    }
    peak.1
}
