//! Decides whether a rollout must halt.
//!
//! Many agents stop without a disconnect message: they may report bad health once, and then fall silent. Neither
//! shows that the revision is at fault, so bad health must last or recur, and silence must affect most agents.

use std::time::Duration;

use tricord_api::types::agents::ConfigStatus;

use crate::agent::AgentRecord;
use crate::policy::PolicyRevision;

/// Bad health is a failure if the agent still sends messages after this time, which exceeds a normal shutdown.
const MIN_UNHEALTHY_MS: i64 = 15_000;
/// Bad health is also a failure if it begins this often. A restart to apply the revision and a shutdown explain two.
const MIN_UNHEALTHY_COUNT: u32 = 3;

/// Returns the reason to halt a revision, if too many agents fail with it.
///
/// `uptime` is how long the caller has been able to read the agents without interruption. Silence counts only
/// within that time, because agents cannot report during an outage of Tricord.
pub(crate) fn halt_reason(
    revision: &PolicyRevision,
    agents: &[AgentRecord],
    uptime: Duration,
) -> Option<String> {
    let targeted: Vec<&AgentRecord> =
        agents.iter().filter(|agent| agent.state.assignment.hash == revision.hash).collect();
    let timeout = revision.spec.rollout.silence_timeout;
    let is_silent = |agent: &AgentRecord| {
        uptime > Duration::from(timeout)
            && agent.is_silent(timeout)
            && observation_end_ms(revision, agent).is_some_and(|end_ms| agent.last_seen_ms <= end_ms)
    };

    let silent_count = targeted.iter().filter(|agent| is_silent(agent)).count();
    let connected: Vec<_> = targeted.iter().filter(|agent| !agent.state.is_disconnected).collect();
    let counts_silence = match connected.as_slice() {
        [only] => only.state.config_status() != ConfigStatus::Applied,
        _ => 2 * silent_count > connected.len(),
    };

    let mut failures = targeted.iter().filter_map(|agent| {
        let instance = &agent.state.identity.instance;
        describe_reported_failure(revision, agent).or_else(|| {
            (counts_silence && is_silent(agent))
                .then(|| format!("agent {instance} has been silent for {timeout}"))
        })
    });
    let first = failures.next()?;
    let count = 1 + failures.count();
    (count > revision.spec.rollout.max_failures).then(|| match count {
        1 => first,
        _ => format!("{count} agents failed; {first}"),
    })
}

/// Returns the end of an agent's observation period, or `None` if the agent already had the revision.
fn observation_end_ms(revision: &PolicyRevision, agent: &AgentRecord) -> Option<i64> {
    let period_ms = revision.spec.rollout.observation_period.as_millis();
    Some(agent.state.assignment.offered_ms?.saturating_add_unsigned(period_ms))
}

/// Describes an agent's rejection of the revision, or its bad health after applying it.
fn describe_reported_failure(revision: &PolicyRevision, agent: &AgentRecord) -> Option<String> {
    let state = &agent.state;
    let (instance, error) = (&state.identity.instance, &state.error);
    if state.has_rejected(&revision.hash) {
        return Some(format!("agent {instance} rejected the configuration: {error}"));
    }

    let since_ms = state.unhealthy_since_ms?;
    let is_observed =
        since_ms > state.assignment.offered_ms? && since_ms <= observation_end_ms(revision, agent)?;
    let is_persistent = agent.last_seen_ms - since_ms >= MIN_UNHEALTHY_MS
        || state.assignment.unhealthy_count >= MIN_UNHEALTHY_COUNT;
    let is_running = state.config_status() == ConfigStatus::Applied && !state.is_disconnected;
    (is_observed && is_persistent && is_running)
        .then(|| format!("agent {instance} became unhealthy: {error}"))
}
