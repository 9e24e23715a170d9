//! Decides which revisions must halt, and which evidence must be stored.

use std::collections::{BTreeMap, HashMap};

use tricord_model::Epoch;

use crate::agent::AgentRecord;
use crate::checkpoint::Checkpoint;
use crate::observation::{Observation, PolicyEvidence, RevisionEvidence};
use crate::policy::{AgentPolicy, PolicyRevision, PolicySet};
use crate::silence::SilenceTracker;

/// The decision to withdraw a revision.
pub(crate) struct HaltDecision<'a> {
    pub(crate) policy: &'a AgentPolicy,
    pub(crate) revision: &'a PolicyRevision,
    pub(crate) reason: String,
}

/// The writes that follow from one list of a tenant's agents.
#[derive(Default)]
pub(crate) struct RolloutReview<'a> {
    pub(crate) halts: Vec<HaltDecision<'a>>,
    /// The evidence that has changed, by the name of the policy.
    pub(crate) evidence: BTreeMap<&'a str, PolicyEvidence>,
}

impl<'a> RolloutReview<'a> {
    /// Reviews the agents that a data node listed in `epoch`, at `now_ms` on its clock.
    pub(crate) fn new(
        policies: &'a PolicySet,
        agents: &[AgentRecord],
        silence: &mut SilenceTracker,
        epoch: Epoch,
        now_ms: i64,
    ) -> Self {
        silence.update(policies, agents, epoch, now_ms);
        let mut by_revision: HashMap<&str, Vec<(&AgentRecord, &Observation)>> = HashMap::new();
        for agent in agents {
            for (hash, observation) in &agent.state.observations {
                by_revision.entry(hash.as_str()).or_default().push((agent, observation));
            }
        }

        let mut review = Self::default();
        for policy in &policies.policies {
            let mut policy_evidence = PolicyEvidence::new();
            let mut is_changed = false;

            for revision in policy.revisions().filter(|revision| policies.needs_evidence(revision)) {
                let observed = by_revision.remove(revision.hash.as_str()).unwrap_or_default();
                let mut evidence = policies.evidence(policy, revision).clone();
                for (agent, observation) in &observed {
                    is_changed |= evidence.record(&agent.uid, observation, now_ms);
                }

                // The agents that remain with an earlier revision are mostly those that have been stopped.
                let is_watched = revision.hash == policy.current.hash && policies.is_watched(policy);
                let available_ms = policies.available_ms(policy, revision);
                let silent = if is_watched {
                    silence.silent_agents(revision, &evidence, available_ms, agents)
                } else {
                    Vec::new()
                };
                if let Some(reason) = halt_reason(revision, &evidence, &observed, &silent) {
                    review.halts.push(HaltDecision { policy, revision, reason });
                }

                let checkpoint =
                    Checkpoint { policy, revision, first_list_ms: silence.first_list_ms, now_ms };
                if checkpoint.complete(policies, &mut evidence) {
                    is_changed = true;
                } else if is_watched {
                    is_changed |= checkpoint.record(&observed, &mut evidence);
                } else {
                    evidence.roster.clear();
                }
                policy_evidence.insert(revision.hash.clone(), evidence);
            }

            if is_changed {
                review.evidence.insert(policy.name.as_str(), policy_evidence);
            }
        }
        review
    }
}

/// Returns the reason to halt a revision, if too many agents have failed. `silent` has instance UIDs.
fn halt_reason(
    revision: &PolicyRevision,
    evidence: &RevisionEvidence,
    observed: &[(&AgentRecord, &Observation)],
    silent: &[&str],
) -> Option<String> {
    let rollout = &revision.spec.rollout;
    let silence = format!("has been silent for {}", rollout.silence_timeout);
    let mut failures: BTreeMap<&str, &str> = silent.iter().map(|uid| (*uid, silence.as_str())).collect();

    let listed = observed.iter().map(|(agent, observation)| (&agent.uid, *observation));
    for (uid, observation) in listed.chain(&evidence.agents) {
        if let Some(failure) = &observation.failure {
            failures.insert(uid.as_str(), failure.as_str());
        }
    }
    if failures.len() <= rollout.max_failures {
        return None;
    }

    let (&uid, failure) = failures.first_key_value()?;
    let agent = observed.iter().find(|(agent, _)| agent.uid == uid && agent.state.is_described());
    let instance = agent.map_or(uid, |(agent, _)| agent.state.identity.instance.as_str());
    Some(match failures.len() {
        1 => format!("agent {instance} {failure}"),
        count => format!("{count} agents failed; agent {instance} {failure}"),
    })
}
