//! The agents and policies as the HTTP API returns them.

use serde::Serialize;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::edit_lock::ETag;

use crate::agent::AgentRecord;
use crate::opamp::ConfigStatus;
use crate::policy::{AgentPolicy, PolicySet, RolloutHalt, RolloutState};
use crate::spec::{AgentIdentity, DEFAULT_SILENCE_TIMEOUT, PolicySpec};

/// Selects agents by exact values. An empty field matches every agent.
#[derive(Debug)]
pub struct AgentFilter<'a> {
    /// The service name.
    pub service: &'a str,
    /// The deployment environment.
    pub environment: &'a str,
    /// The name of the assigned policy.
    pub policy: &'a str,
    /// `healthy`, `unhealthy`, `silent` or `disconnected`.
    pub status: &'a str,
    /// Maximum number of agents to return.
    pub limit: usize,
}

#[derive(Debug, Serialize)]
struct AgentReport {
    uid: String,
    #[serde(flatten)]
    identity: AgentIdentity,
    host: String,
    last_seen_ms: i64,
    status: &'static str,
    policy: Option<String>,
    revision: Option<u64>,
    config_status: ConfigStatus,
    error: String,
}

impl From<AgentRecord> for AgentReport {
    fn from(agent: AgentRecord) -> Self {
        let status = match &agent.state {
            state if state.is_disconnected => "disconnected",
            _ if agent.is_silent(DEFAULT_SILENCE_TIMEOUT) => "silent",
            state if state.unhealthy_since_ms.is_some() => "unhealthy",
            _ => "healthy",
        };
        let AgentRecord { uid, last_seen_ms, state, .. } = agent;
        Self {
            uid: hex::encode(uid),
            config_status: state.config_status(),
            identity: state.identity,
            host: state.host,
            last_seen_ms,
            status,
            policy: state.assignment.policy,
            revision: state.assignment.revision,
            error: state.error,
        }
    }
}

/// The agents that match a filter, sorted by service and instance.
#[derive(Debug, Serialize)]
pub struct AgentList {
    /// The number of matches before the limit.
    total: usize,
    agents: Vec<AgentReport>,
}

impl AgentList {
    pub(crate) fn new(agents: Vec<AgentRecord>, filter: &AgentFilter<'_>) -> Result<Self, Error> {
        if !matches!(filter.status, "" | "healthy" | "unhealthy" | "silent" | "disconnected") {
            return Err(Error::invalid_parameter("status", "use healthy, unhealthy, silent or disconnected"));
        }
        let matches = |wanted: &str, value: &str| wanted.is_empty() || wanted == value;
        let mut agents: Vec<AgentReport> = agents.into_iter().map(AgentReport::from).collect();
        agents.retain(|agent| {
            matches(filter.service, &agent.identity.service)
                && matches(filter.environment, &agent.identity.environment)
                && matches(filter.policy, agent.policy.as_deref().unwrap_or_default())
                && matches(filter.status, agent.status)
        });
        agents.sort_by(|a, b| a.identity.cmp(&b.identity));
        let total = agents.len();
        agents.truncate(filter.limit);
        Ok(Self { total, agents })
    }
}

/// Numbers of agents by their progress with the current revision.
#[derive(Debug, Default, Serialize)]
struct RolloutProgress {
    matched: usize,
    targeted: usize,
    applied: usize,
    failed: usize,
}

impl RolloutProgress {
    fn new(policy: &AgentPolicy, agents: &[AgentRecord]) -> Self {
        let (mut progress, revision) = (Self::default(), &policy.current);
        for AgentRecord { state, .. } in agents {
            progress.failed += usize::from(state.has_rejected(&revision.hash));
            if !state.is_disconnected && revision.spec.selector.matches(&state.identity) {
                let is_targeted = state.assignment.hash == revision.hash;
                progress.matched += 1;
                progress.targeted += usize::from(is_targeted);
                progress.applied +=
                    usize::from(is_targeted && state.config_status() == ConfigStatus::Applied);
            }
        }
        progress
    }
}

/// A policy with the state of its rollout.
#[derive(Debug, Serialize)]
pub struct PolicyReport {
    name: String,
    spec: PolicySpec,
    revision: u64,
    previous_revision: Option<u64>,
    updated_ms: i64,
    state: RolloutState,
    halt: Option<RolloutHalt>,
    agents: Option<RolloutProgress>,
    /// The value of the `ETag` header.
    #[serde(skip)]
    pub etag: ETag,
}

impl PolicyReport {
    pub(crate) fn new(set: &PolicySet, policy: &AgentPolicy, agents: Option<&[AgentRecord]>) -> Self {
        Self {
            name: policy.name.clone(),
            spec: policy.current.spec.clone(),
            revision: policy.current.number,
            previous_revision: set.fallback(policy).map(|revision| revision.number),
            updated_ms: policy.updated_ms,
            state: set.state(policy),
            halt: set.halts.get(&policy.current.hash).cloned(),
            agents: agents.map(|agents| RolloutProgress::new(policy, agents)),
            etag: set.etag(policy),
        }
    }
}
