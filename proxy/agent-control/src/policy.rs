//! The revisions of policies, and the choice of a revision for an agent.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tricord_api::types::agents::{AgentIdentity, PolicySpec, RolloutHalt, RolloutState};
use tricord_model::Labels;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::edit_lock::ETag;
use tricord_proxy_engine::resources::QueryResources;

use crate::spec::{has_same_content, is_selected};

/// Distinguishes Tricord's configuration hashes from those of an agent's previous OpAMP server.
const HASH_PREFIX: &str = "tricord:";
const MAX_POLICIES: usize = 200;
const MAX_NAME_BYTES: usize = 64;
/// The second fallback is needed if a revision is halted while an update makes it the first.
const MAX_FALLBACKS: usize = 2;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PolicyRevision {
    pub(crate) number: u64,
    /// OpAMP's configuration hash. It differs even for equal content, so that agents repeat a retried revision.
    pub(crate) hash: String,
    pub(crate) spec: PolicySpec,
}

/// A stored policy. Its JSON form is a storage format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AgentPolicy {
    pub(crate) name: String,
    pub(crate) updated_ms: i64,
    pub(crate) current: PolicyRevision,
    /// Earlier revisions that reached all agents, newest first.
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
    /// The snapshot has every change before this time.
    pub(crate) loaded_ms: i64,
    pub(crate) memory: QueryResources,
}

impl PolicySet {
    pub(crate) fn find(&self, name: &str) -> Result<&AgentPolicy, Error> {
        let policy = self.policies.iter().find(|policy| policy.name == name);
        policy.ok_or_else(|| Error::NotFound(format!("agent policy {name:?} does not exist")))
    }

    pub(crate) fn is_halted(&self, revision: &PolicyRevision) -> bool {
        self.halts.contains_key(&revision.hash)
    }

    /// Returns a tag that changes with every edit and halt of `policy`.
    pub(crate) fn etag(&self, policy: &AgentPolicy) -> ETag {
        // Serializing cannot fail, because the policy was parsed from JSON.
        let content = serde_json::to_vec(&(policy, self.is_halted(&policy.current))).unwrap_or_default();
        ETag::from_content(&content)
    }

    /// Returns the revision for agents outside the rollout.
    pub(crate) fn fallback<'a>(&self, policy: &'a AgentPolicy) -> Option<&'a PolicyRevision> {
        policy.fallbacks.iter().find(|revision| !self.is_halted(revision))
    }

    pub(crate) fn state(&self, policy: &AgentPolicy) -> RolloutState {
        let rollout = &policy.current.spec.rollout;
        if self.is_halted(&policy.current) {
            RolloutState::Halted
        } else if rollout.percent < 100 {
            RolloutState::RollingOut
        } else if self.loaded_ms - policy.updated_ms < rollout.observation_period.as_millis() as i64 {
            RolloutState::Observing
        } else {
            RolloutState::Complete
        }
    }

    /// Returns the policies that failing agents can halt.
    pub(crate) fn active_rollouts(&self) -> Vec<&AgentPolicy> {
        let with_config = self.policies.iter().filter(|policy| policy.current.spec.config.is_some());
        with_config
            .filter(|policy| matches!(self.state(policy), RolloutState::RollingOut | RolloutState::Observing))
            .collect()
    }

    /// Returns the first revision that selects the agent and has the wanted kind of settings.
    pub(crate) fn resolve(
        &self,
        agent: &AgentIdentity,
        has_settings: fn(&PolicySpec) -> bool,
    ) -> Option<(&AgentPolicy, &PolicyRevision)> {
        self.policies.iter().find_map(|policy| {
            let is_current = !self.is_halted(&policy.current) && policy.includes(&agent.instance);
            let revision = if is_current { &policy.current } else { self.fallback(policy)? };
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
        let fallbacks =
            existing.revisions().filter(|old| old.spec.rollout.percent == 100 && !self.is_halted(old));
        let fallbacks = fallbacks.take(MAX_FALLBACKS).cloned().collect();
        Ok(Some(self.new_revision(name, current.number + 1, spec, fallbacks)))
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
        let current = PolicyRevision { number, hash: format!("{HASH_PREFIX}{:016x}", hash as u64), spec };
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
