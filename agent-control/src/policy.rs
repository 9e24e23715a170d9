//! The revisions of policies, and the choice of a revision for an agent.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tricord_api::types::agents::{AgentIdentity, PolicySpec, RolloutHalt, RolloutState};
use tricord_engine::Error;
use tricord_engine::edit_lock::ETag;
use tricord_engine::resources::QueryResources;
use tricord_model::Labels;

use crate::observation::{Observation, PolicyEvidence, RevisionEvidence, is_default};
use crate::spec::{has_same_content, is_selected};

/// Distinguishes Tricord's configuration hashes from those of an agent's previous OpAMP server.
const HASH_PREFIX: &str = "tricord:";
const MAX_POLICIES: usize = 200;
const MAX_NAME_BYTES: usize = 64;
/// A policy keeps this many restorable revisions, and as many others. A late report can change either kind.
const MAX_FALLBACKS: usize = 3;

static NO_EVIDENCE: RevisionEvidence = RevisionEvidence {
    first_run_ms: None,
    completed_ms: None,
    checked_ms: 0,
    agents: BTreeMap::new(),
    roster: BTreeMap::new(),
    roster_ms: 0,
};

/// How far a revision depends on the reports of agents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RevisionStanding {
    /// Stored by release 0.3.0 or earlier, which kept no evidence. It counts as run, but failures can halt it.
    #[default]
    Presumed,
    /// Neither complete nor restorable before an agent has run it.
    Provisional,
    /// Complete and restorable when it was replaced. Reports no longer change that.
    Settled,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PolicyRevision {
    pub(crate) number: u64,
    /// OpAMP's configuration hash. It differs even for equal content, so that agents repeat a retried revision.
    pub(crate) hash: String,
    pub(crate) spec: PolicySpec,
    #[serde(default, skip_serializing_if = "is_default")]
    standing: RevisionStanding,
}

impl PolicyRevision {
    /// Samplers report nothing, so only a configuration can have a witness.
    fn needs_witness(&self) -> bool {
        self.standing == RevisionStanding::Provisional && self.spec.config.is_some()
    }
}

/// A stored policy. Its JSON form is a storage format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AgentPolicy {
    pub(crate) name: String,
    pub(crate) updated_ms: i64,
    pub(crate) current: PolicyRevision,
    /// Earlier revisions that were at 100%. Those that were restorable at the last change come first, newest first.
    pub(crate) fallbacks: Vec<PolicyRevision>,
}

impl AgentPolicy {
    /// Returns whether an instance is in the rollout. Raising the percentage only adds instances.
    fn includes(&self, instance: &str) -> bool {
        let percent = self.current.spec.rollout.percent;
        let bucket = || Labels::fingerprint_encoded(format!("{}/{instance}", self.name).as_bytes()) % 100;
        percent == 100 || (!instance.is_empty() && bucket() < u128::from(percent))
    }

    pub(crate) fn revisions(&self) -> impl Iterator<Item = &PolicyRevision> {
        std::iter::once(&self.current).chain(&self.fallbacks)
    }
}

/// A snapshot of a tenant's policies.
#[derive(Debug, Default)]
pub(crate) struct PolicySet {
    /// In order of precedence.
    pub(crate) policies: Vec<AgentPolicy>,
    /// By the hash of the revision.
    pub(crate) halts: BTreeMap<String, RolloutHalt>,
    /// By the name of the policy.
    pub(crate) evidence: BTreeMap<String, PolicyEvidence>,
    /// The snapshot has every change before this time.
    pub(crate) loaded_ms: i64,
    pub(crate) memory: QueryResources,
}

impl PolicySet {
    pub(crate) fn find(&self, name: &str) -> Result<&AgentPolicy, Error> {
        let policy = self.policies.iter().find(|policy| policy.name == name);
        policy.ok_or_else(|| Error::NotFound(format!("agent policy {name:?} does not exist")))
    }

    /// Returns whether any revision has a sampling rate below 1.
    pub(crate) fn drops_traces(&self) -> bool {
        let revisions = self.policies.iter().flat_map(AgentPolicy::revisions);
        let mut samplers = revisions.filter_map(|revision| revision.spec.sampling.as_ref());
        samplers.any(|rates| rates.rate < 1.0 || rates.operations.values().any(|rate| *rate < 1.0))
    }

    pub(crate) fn find_revision(&self, hash: &str) -> Option<(&AgentPolicy, &PolicyRevision)> {
        if !hash.starts_with(HASH_PREFIX) {
            return None;
        }
        self.policies
            .iter()
            .find_map(|policy| Some((policy, policy.revisions().find(|revision| revision.hash == hash)?)))
    }

    /// Orders the policies by descending priority, and keeps the order of equal ones.
    pub(crate) fn sort_by_priority(&mut self) {
        let mut policies = std::mem::take(&mut self.policies);
        policies.sort_by_cached_key(|policy| {
            let restored = self.fallback(policy).filter(|_| self.is_halted(&policy.current));
            Reverse(restored.unwrap_or(&policy.current).spec.priority)
        });
        self.policies = policies;
    }

    pub(crate) fn evidence(&self, policy: &AgentPolicy, revision: &PolicyRevision) -> &RevisionEvidence {
        let evidence = self.evidence.get(&policy.name).and_then(|evidence| evidence.get(&revision.hash));
        evidence.unwrap_or(&NO_EVIDENCE)
    }

    pub(crate) fn needs_evidence(&self, revision: &PolicyRevision) -> bool {
        revision.spec.config.is_some()
            && revision.standing != RevisionStanding::Settled
            && !self.is_halted(revision)
    }

    /// Returns whether an agent's observation of the revision `hash` has yet to be stored.
    pub(crate) fn lacks_observation(&self, hash: &str, uid: &str, observation: &Observation) -> bool {
        self.find_revision(hash).is_some_and(|(policy, revision)| {
            self.needs_evidence(revision)
                && self.evidence(policy, revision).updated_entry(uid, observation).is_some()
        })
    }

    /// Returns the stored observations of an agent that are not withdrawn, by the hash of the revision.
    pub(crate) fn running_observations(&self, uid: &str) -> BTreeMap<String, Observation> {
        let revisions = self.evidence.values().flatten();
        let stored =
            revisions.filter_map(|(hash, evidence)| Some((hash, evidence.running_observation(uid)?)));
        stored.map(|(hash, observation)| (hash.clone(), observation)).collect()
    }

    /// Returns the last time at which Tricord is known to have been available to the agents of a revision.
    pub(crate) fn available_ms(&self, policy: &AgentPolicy, revision: &PolicyRevision) -> i64 {
        self.evidence(policy, revision).checked_ms.max(policy.updated_ms)
    }

    pub(crate) fn is_halted(&self, revision: &PolicyRevision) -> bool {
        self.halts.contains_key(&revision.hash)
    }

    /// Returns a tag that changes with every edit and halt of `policy`.
    pub(crate) fn etag(&self, policy: &AgentPolicy) -> ETag {
        // Release 0.3.0 must compute the same tag, and a standing changes only together with a revision's number.
        let mut edited = policy.clone();
        for revision in edited.fallbacks.iter_mut().chain([&mut edited.current]) {
            revision.standing = RevisionStanding::default();
        }

        // Serializing cannot fail, because the policy was parsed from JSON.
        let content = serde_json::to_vec(&(edited, self.is_halted(&policy.current))).unwrap_or_default();
        ETag::from_content(&content)
    }

    fn is_restorable(&self, policy: &AgentPolicy, revision: &PolicyRevision) -> bool {
        !self.is_halted(revision)
            && (!revision.needs_witness() || self.evidence(policy, revision).has_witness())
    }

    /// Returns the revision that a rollback restores.
    pub(crate) fn fallback<'a>(&self, policy: &'a AgentPolicy) -> Option<&'a PolicyRevision> {
        let restorable = policy.fallbacks.iter().filter(|revision| self.is_restorable(policy, revision));
        restorable.max_by_key(|revision| revision.number)
    }

    /// Returns the revision of `policy` for an instance.
    fn choose<'a>(&self, policy: &'a AgentPolicy, instance: &str) -> Option<&'a PolicyRevision> {
        if self.is_halted(&policy.current) {
            return self.fallback(policy);
        }
        if policy.includes(instance) {
            return Some(&policy.current);
        }

        // A canary must not take the policy away from the other agents, even if none of them has reported yet.
        let earlier = policy.fallbacks.iter().filter(|revision| !self.is_halted(revision));
        self.fallback(policy).or_else(|| earlier.max_by_key(|revision| revision.number))
    }

    /// Returns the time from which a new failure no longer counts against a revision.
    pub(crate) fn observed_until_ms(&self, policy: &AgentPolicy, revision: &PolicyRevision) -> i64 {
        if self.pending_end_ms(policy, revision).is_some() {
            return i64::MAX;
        }
        let completed_ms = self.evidence(policy, revision).completed_ms.filter(|_| revision.needs_witness());
        self.planned_end_ms(policy, revision).max(completed_ms.unwrap_or(i64::MIN))
    }

    /// Returns the planned end of a revision's observation period, if a check has yet to confirm it. Time alone
    /// does not end the period, because agents cannot report during an outage.
    pub(crate) fn pending_end_ms(&self, policy: &AgentPolicy, revision: &PolicyRevision) -> Option<i64> {
        let evidence = self.evidence(policy, revision);
        let has_begun = evidence.first_run_ms.is_some() && revision.spec.rollout.percent == 100;
        let end_ms = self.planned_end_ms(policy, revision);
        let is_pending =
            revision.needs_witness() && !self.is_halted(revision) && evidence.completed_ms < Some(end_ms);
        (has_begun && is_pending).then_some(end_ms)
    }

    /// Returns the ends that a check has yet to confirm, of all revisions.
    pub(crate) fn pending_ends_ms(&self) -> impl Iterator<Item = i64> {
        self.policies.iter().flat_map(move |policy| {
            policy.revisions().filter_map(move |revision| self.pending_end_ms(policy, revision))
        })
    }

    /// Returns whether a rollout can halt or complete without a message from an agent.
    pub(crate) fn needs_checks(&self) -> bool {
        self.policies.iter().any(|policy| self.is_watched(policy)) || self.pending_ends_ms().next().is_some()
    }

    fn planned_end_ms(&self, policy: &AgentPolicy, revision: &PolicyRevision) -> i64 {
        if revision.standing == RevisionStanding::Settled {
            return i64::MIN;
        }
        let rollout = &revision.spec.rollout;
        let first_run_ms = match self.evidence(policy, revision).first_run_ms {
            _ if rollout.percent < 100 => return i64::MAX,
            _ if !revision.needs_witness() => policy.updated_ms,
            Some(first_run_ms) => first_run_ms,
            None => return i64::MAX,
        };

        // A rollback resumes the observation of the revision that it restores.
        let newer = policy.revisions().filter(|other| other.number > revision.number);
        let rollbacks_ms = newer.filter_map(|other| Some(self.halts.get(&other.hash)?.time_ms));
        let start_ms = rollbacks_ms.fold(first_run_ms.max(policy.updated_ms), i64::max);
        start_ms.saturating_add_unsigned(rollout.observation_period.as_millis())
    }

    pub(crate) fn state(&self, policy: &AgentPolicy) -> RolloutState {
        if self.is_halted(&policy.current) {
            RolloutState::Halted
        } else if policy.current.spec.rollout.percent < 100 {
            RolloutState::RollingOut
        } else if self.loaded_ms < self.observed_until_ms(policy, &policy.current) {
            RolloutState::Observing
        } else {
            RolloutState::Complete
        }
    }

    /// Returns whether the silence of agents can halt the current revision.
    pub(crate) fn is_watched(&self, policy: &AgentPolicy) -> bool {
        matches!(self.state(policy), RolloutState::RollingOut | RolloutState::Observing)
            && !self.evidence(policy, &policy.current).agents.is_empty()
    }

    /// Returns the first revision that selects the agent and has the wanted kind of settings.
    pub(crate) fn resolve(
        &self,
        agent: &AgentIdentity,
        has_settings: fn(&PolicySpec) -> bool,
    ) -> Option<(&AgentPolicy, &PolicyRevision)> {
        self.policies.iter().find_map(|policy| {
            let revision = self.choose(policy, &agent.instance)?;
            (has_settings(&revision.spec) && is_selected(&revision.spec.selector, agent))
                .then_some((policy, revision))
        })
    }

    /// Returns the policy that results from a new definition, or `None` if nothing changes.
    pub(crate) fn revise(
        &self,
        name: &str,
        spec: PolicySpec,
        is_retry: bool,
    ) -> Result<Option<AgentPolicy>, Error> {
        let Ok(existing) = self.find(name) else {
            self.check_new_name(name)?;
            return Ok(Some(self.new_revision(name, 1, spec, Vec::new())));
        };
        let current = &existing.current;
        if has_same_content(&current.spec, &spec) {
            if !self.is_halted(current) {
                return Ok((current.spec != spec).then(|| AgentPolicy {
                    updated_ms: self.loaded_ms,
                    current: PolicyRevision { spec, ..current.clone() },
                    ..existing.clone()
                }));
            }
            if !is_retry {
                return Err(Error::BadData(format!(
                    "revision {} of policy {name:?} was halted; change the policy, or set it again with retry",
                    current.number
                )));
            }
        }
        Ok(Some(self.new_revision(name, current.number + 1, spec, self.next_fallbacks(existing))))
    }

    /// Returns the revisions that `policy` keeps when its current revision is replaced.
    fn next_fallbacks(&self, policy: &AgentPolicy) -> Vec<PolicyRevision> {
        let mut earlier: Vec<&PolicyRevision> = policy
            .revisions()
            .filter(|old| old.spec.rollout.percent == 100 && !self.is_halted(old))
            .collect();
        earlier.sort_by_key(|old| Reverse(old.number));
        let (restorable, unproven): (Vec<&PolicyRevision>, Vec<&PolicyRevision>) =
            earlier.into_iter().partition(|old| self.is_restorable(policy, old));

        let mut fallbacks = Vec::new();
        for old in restorable.into_iter().take(MAX_FALLBACKS) {
            let is_complete = self.loaded_ms >= self.observed_until_ms(policy, old);
            let standing = if is_complete { RevisionStanding::Settled } else { old.standing };
            fallbacks.push(PolicyRevision { standing, ..old.clone() });
        }
        fallbacks.extend(unproven.into_iter().take(MAX_FALLBACKS).cloned());
        fallbacks
    }

    fn new_revision(
        &self,
        name: &str,
        number: u64,
        spec: PolicySpec,
        fallbacks: Vec<PolicyRevision>,
    ) -> AgentPolicy {
        let updated_ms = self.loaded_ms;
        let hash = Labels::fingerprint_encoded(format!("{name}/{number}/{updated_ms}/{spec:?}").as_bytes());
        let hash = format!("{HASH_PREFIX}{:016x}", hash as u64);
        let current = PolicyRevision { number, hash, spec, standing: RevisionStanding::Provisional };
        AgentPolicy { name: name.to_owned(), updated_ms, current, fallbacks }
    }

    fn check_new_name(&self, name: &str) -> Result<(), Error> {
        let is_valid = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
        if !is_valid || matches!(name, "" | "." | "..") || name.len() > MAX_NAME_BYTES {
            return Err(Error::BadData(format!(
                "invalid policy name: use 1 to {MAX_NAME_BYTES} letters, digits, underscores, periods or hyphens"
            )));
        }
        if self.policies.len() >= MAX_POLICIES {
            return Err(Error::BadData(format!(
                "the tenant has reached the limit of {MAX_POLICIES} agent policies; delete some"
            )));
        }
        Ok(())
    }
}
