//! Decides the response to an agent's message, and what the message shows about revisions.

use std::mem;

use crate::agent::{AgentRecord, AgentState};
use crate::observation::{Observation, ObservedHealth, report_delay_ms};
use crate::opamp::{AgentMessage, ServerMessage};
use crate::policy::PolicySet;

/// The result of one message.
pub(crate) struct Exchange {
    pub(crate) response: ServerMessage,
    /// The agent's instance UID in hexadecimal.
    uid: String,
    pub(crate) state: AgentState,
    /// Whether the caller must write `state` to the registry.
    pub(crate) is_changed: bool,
}

impl Exchange {
    /// Handles a message. `known` is the agent's record before the message.
    pub(crate) fn new(
        known: Option<AgentRecord>,
        message: &AgentMessage,
        policies: &PolicySet,
        now_ms: i64,
    ) -> Self {
        let uid = hex::encode(&message.uid);
        let previous = known.unwrap_or_default();
        let was_described = previous.state.is_described();
        let mut state = previous.state.clone();
        state.apply(message, now_ms);

        // A message with a description is taken as the full state. Some clients number a message when they
        // queue it, so requesting the state after each gap would never end.
        let is_in_sequence = message.sequence.is_none_or(|next| next == previous.sequence.wrapping_add(1));
        let needs_full_state = message.identity.is_none() && !(was_described && is_in_sequence);

        // The registry loses its agents in a restart or failover.
        if state.observations.is_empty() && (!was_described || state.assignment.policy.is_some()) {
            state.observations = policies.running_observations(&uid);
        }
        add_reported_revisions(&mut state, &uid, policies);
        if !was_described && !state.observations.is_empty() {
            state.returned_ms.get_or_insert(now_ms);
        }
        extend_observations(&mut state, &previous, is_in_sequence, policies, now_ms);

        // A lost message may have reported a recovery.
        let has_health = message.health.is_some() || message.is_disconnecting;
        observe(&mut state, &previous, has_health || !needs_full_state, policies, now_ms);

        let mut offer = None;
        if state.is_described() && !state.is_disconnected {
            offer = state.assign(policies);
            follow_assignment(&mut state, now_ms);
        }
        state.observations.retain(|hash, observation| {
            !observation.is_withdrawn || policies.lacks_observation(hash, &uid, observation)
        });

        // An open connection has already delivered the offer of an unchanged assignment.
        if message.sequence.is_none() && state.assignment == previous.state.assignment {
            offer = None;
        }
        // The report of an unknown agent may be its last, or be outdated when the full state arrives.
        let has_evidence = (has_health || message.config.is_some()) && !state.observations.is_empty();
        let is_changed = state != previous.state && (state.is_described() || has_evidence);

        let response = ServerMessage { uid: message.uid.clone(), offer, needs_full_state };
        Self { response, uid, state, is_changed }
    }

    /// Returns whether the agent has an observation that must be stored and is not yet in `policies`.
    pub(crate) fn has_unsaved_evidence(&self, policies: &PolicySet) -> bool {
        let mut observations = self.state.observations.iter();
        observations.any(|(hash, observation)| policies.lacks_observation(hash, &self.uid, observation))
    }
}

/// Adds the revisions that the agent reports on although it should no longer run them.
fn add_reported_revisions(state: &mut AgentState, uid: &str, policies: &PolicySet) {
    for hash in [&state.reported_hash, &state.failed_hash] {
        if !state.observations.contains_key(hash)
            && let Some((policy, revision)) = policies.find_revision(hash)
        {
            let stored = policies.evidence(policy, revision).agents.get(uid).cloned().unwrap_or_default();
            state.observations.insert(hash.clone(), Observation { is_withdrawn: true, ..stored });
        }
    }
}

/// Extends the observation periods in which the agent may have been unable to report.
fn extend_observations(
    state: &mut AgentState,
    previous: &AgentRecord,
    is_in_sequence: bool,
    policies: &PolicySet,
    now_ms: i64,
) {
    let last_seen_ms = previous.state.is_described().then_some(previous.last_seen_ms);
    for (hash, observation) in &mut state.observations {
        let Some((policy, revision)) = policies.find_revision(hash) else { continue };
        let rollout = &revision.spec.rollout;

        let was_in_contact = is_in_sequence
            && last_seen_ms.is_some_and(|seen_ms| now_ms - seen_ms <= report_delay_ms(rollout));
        if !was_in_contact && !observation.is_withdrawn {
            let lost_ms = policies.available_ms(policy, revision).max(last_seen_ms.unwrap_or(i64::MIN));
            observation.extend(lost_ms, rollout, now_ms);
        }
    }
}

/// Updates the observations from the agent's state. `is_health_known` is whether that has the current health.
fn observe(
    state: &mut AgentState,
    previous: &AgentRecord,
    is_health_known: bool,
    policies: &PolicySet,
    now_ms: i64,
) {
    let is_healthy = is_health_known.then_some(state.unhealthy_since_ms.is_none());
    let mut observations = mem::take(&mut state.observations);

    for (hash, observation) in &mut observations {
        let Some((policy, revision)) = policies.find_revision(hash) else { continue };
        let rollout = &revision.spec.rollout;
        let is_assigned = !observation.is_withdrawn;

        // An agent that cannot report its status is taken to run the revision from its next message on.
        let is_presumed = is_assigned && state.omits_status && state.reported_hash.is_empty();
        if state.has_applied(hash) || is_presumed {
            observation.applied_ms.get_or_insert(now_ms);
            observation.has_run |= is_healthy == Some(true) && !state.is_disconnected;
        }

        // A shutdown must be stored as long as a failover can extend the observation period.
        let is_extensible = policies.available_ms(policy, revision) <= observation.planned_end_ms(rollout)
            && policies.is_watched(policy);
        if is_assigned && (now_ms <= observation.end_ms(rollout) || is_extensible) {
            observation.is_disconnected = state.is_disconnected;
        }
        let was_observed = is_assigned && previous.last_seen_ms <= observation.end_ms(rollout);
        if was_observed && previous.is_silent(rollout.silence_timeout) {
            state.last_silence = Some(previous.last_seen_ms..now_ms);
        }
        if observation.failure.is_some() {
            continue;
        }

        let unhealthy_since_ms = is_healthy
            .filter(|_| is_assigned)
            .and_then(|is_healthy| observation.track_health(is_healthy, rollout, now_ms));
        let (since_ms, problem) = match unhealthy_since_ms {
            _ if state.has_rejected(hash) => (now_ms, "rejected the configuration"),
            Some(since_ms) => (since_ms, "became unhealthy"),
            None => continue,
        };
        if since_ms < policies.observed_until_ms(policy, revision) {
            observation.failure = Some(format!("{problem}: {}", state.error));
        }
    }
    state.observations = observations;
}

/// Ends the observation of revisions that the agent should no longer run, and starts that of its assignment.
fn follow_assignment(state: &mut AgentState, now_ms: i64) {
    let assigned = &state.assignment.hash;
    for (hash, observation) in &mut state.observations {
        observation.is_withdrawn |= hash != assigned;
    }
    let earlier = state.observations.get(assigned);
    if assigned.is_empty() || earlier.is_some_and(|observation| !observation.is_withdrawn) {
        return;
    }

    // If the agent already has the revision, nothing shows that its bad health is older.
    let was_unhealthy = state.unhealthy_since_ms.is_some() && state.reported_hash != *assigned;
    let started = Observation {
        started_ms: now_ms,
        applied_ms: state.has_applied(assigned).then_some(now_ms),
        health: if was_unhealthy { ObservedHealth::BadBeforeOffer } else { ObservedHealth::Good },
        ..Observation::default()
    };
    let started = started.with_results(&earlier.cloned().unwrap_or_default());
    state.observations.insert(assigned.clone(), started);
}
