//! Decides whether a rollout must halt.

use std::time::Duration;

use tricord_api::types::agents::ConfigStatus;

use crate::agent::AgentRecord;
use crate::policy::PolicyRevision;

/// Returns the reason to halt a revision, if too many agents fail with it.
///
/// `uptime` is how long the caller has been able to read the agents without interruption. Silence counts only
/// within that time, because agents cannot report during an outage of Tricord.
pub(crate) fn halt_reason(
    revision: &PolicyRevision,
    agents: &[AgentRecord],
    uptime: Duration,
) -> Option<String> {
    let mut failures = agents.iter().filter_map(|agent| describe_failure(revision, agent, uptime));
    let first = failures.next()?;
    let count = 1 + failures.count();
    (count > revision.spec.rollout.max_failures).then(|| match count {
        1 => first,
        _ => format!("{count} agents failed; {first}"),
    })
}

fn describe_failure(revision: &PolicyRevision, agent: &AgentRecord, uptime: Duration) -> Option<String> {
    let (state, rollout) = (&agent.state, &revision.spec.rollout);
    let (instance, error) = (&state.identity.instance, &state.error);
    if state.assignment.hash != revision.hash {
        return None;
    }
    if state.has_rejected(&revision.hash) {
        return Some(format!("agent {instance} rejected the configuration: {error}"));
    }
    let offered_ms = state.assignment.offered_ms?;
    let end_ms = offered_ms.saturating_add_unsigned(rollout.observation_period.as_millis());
    let became_unhealthy =
        state.unhealthy_since_ms.is_some_and(|since_ms| since_ms > offered_ms && since_ms <= end_ms);
    // Agents may be unhealthy while they restart to apply a configuration, and while they shut down.
    if became_unhealthy && state.config_status() == ConfigStatus::Applied && !state.is_disconnected {
        return Some(format!("agent {instance} became unhealthy: {error}"));
    }
    let timeout = rollout.silence_timeout;
    (agent.is_silent(timeout) && agent.last_seen_ms <= end_ms && uptime > Duration::from(timeout))
        .then(|| format!("agent {instance} has been silent for {timeout}"))
}
