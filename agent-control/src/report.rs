//! The agents and policies as the HTTP API returns them.

use tricord_api::types::agents::{
    AgentList, AgentListParams, AgentReport, AgentStatus, ConfigStatus, DEFAULT_SILENCE_TIMEOUT,
    PolicyReport, RolloutProgress,
};

use crate::agent::AgentRecord;
use crate::policy::{AgentPolicy, PolicySet};
use crate::spec::is_selected;

const DEFAULT_LIMIT: u64 = 1000;

fn describe_agent(agent: AgentRecord) -> AgentReport {
    let status = match &agent.state {
        state if state.is_disconnected => AgentStatus::Disconnected,
        _ if agent.is_silent(DEFAULT_SILENCE_TIMEOUT) => AgentStatus::Silent,
        state if state.unhealthy_since_ms.is_some() => AgentStatus::Unhealthy,
        _ => AgentStatus::Healthy,
    };
    let AgentRecord { uid, last_seen_ms, state, .. } = agent;
    AgentReport {
        uid,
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

pub(crate) fn filter_agents(agents: Vec<AgentRecord>, filter: &AgentListParams) -> AgentList {
    let matches = |wanted: &str, value: &str| wanted.is_empty() || wanted == value;
    let described = agents.into_iter().filter(|agent| agent.state.is_described());
    let mut agents: Vec<AgentReport> = described.map(describe_agent).collect();
    agents.retain(|agent| {
        matches(&filter.service, &agent.identity.service)
            && matches(&filter.environment, &agent.identity.environment)
            && matches(&filter.policy, agent.policy.as_deref().unwrap_or_default())
            && filter.status.is_none_or(|status| status == agent.status)
    });

    agents.sort_by(|a, b| a.identity.cmp(&b.identity));
    let total = agents.len();
    agents.truncate(filter.limit.filter(|limit| *limit > 0).unwrap_or(DEFAULT_LIMIT) as usize);
    AgentList { total, agents }
}

fn count_progress(policy: &AgentPolicy, agents: &[AgentRecord]) -> RolloutProgress {
    let (mut progress, revision) = (RolloutProgress::default(), &policy.current);
    for AgentRecord { state, .. } in agents {
        progress.failed += usize::from(state.has_rejected(&revision.hash));
        if !state.is_disconnected && is_selected(&revision.spec.selector, &state.identity) {
            let is_targeted = state.assignment.hash == revision.hash;
            progress.matched += 1;
            progress.targeted += usize::from(is_targeted);
            progress.applied += usize::from(is_targeted && state.config_status() == ConfigStatus::Applied);
        }
    }
    progress
}

pub(crate) fn describe_policy(
    set: &PolicySet,
    policy: &AgentPolicy,
    agents: Option<&[AgentRecord]>,
) -> PolicyReport {
    PolicyReport {
        name: policy.name.clone(),
        spec: policy.current.spec.clone(),
        revision: policy.current.number,
        previous_revision: set.fallback(policy).map(|revision| revision.number),
        updated_ms: policy.updated_ms,
        state: set.state(policy),
        halt: set.halts.get(&policy.current.hash).cloned(),
        agents: agents.map(|agents| count_progress(policy, agents)),
        etag: set.etag(policy).to_string(),
    }
}
