//! The experience of agents with a revision, which is the evidence for its rollout.
//!
//! Many agents stop without a disconnect message: they may report bad health once, and then fall silent. That
//! does not show that the revision is at fault, so bad health must last or recur.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tricord_api::types::agents::{DEFAULT_SILENCE_TIMEOUT, RolloutSettings};

/// Bad health is a failure if the agent still sends messages after this time, which exceeds a normal shutdown.
const MIN_UNHEALTHY_MS: i64 = 15_000;
/// Bad health is also a failure if it begins this often. A restart to apply the revision and a shutdown explain two.
const MIN_UNHEALTHY_COUNT: u32 = 3;
/// Number of agents per revision that are stored whatever they report. Each change of theirs rewrites a document.
const MAX_SAMPLED_AGENTS: usize = 20;
/// An unhealthy agent is stored until the revision has this many agents.
const MAX_UNHEALTHY_AGENTS: usize = 50;
/// Maximum number of stored agents per revision. The last entries are reserved for failures and a witness.
const MAX_STORED_AGENTS: usize = 250;

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Returns the time that agents get after an outage to report what happened during it.
pub(crate) fn report_delay_ms(rollout: &RolloutSettings) -> i64 {
    let timeout =
        if rollout.silence_timeout.is_zero() { DEFAULT_SILENCE_TIMEOUT } else { rollout.silence_timeout };
    timeout.as_millis().min(rollout.observation_period.as_millis()) as i64
}

/// An agent's health, as far as it concerns one revision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ObservedHealth {
    /// Includes bad health that began after the observation period.
    #[default]
    Good,
    BadBeforeOffer,
    BadSince(i64),
}

/// One agent's experience with one revision. Its JSON form is a storage format. Times are on the data node's clock.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Observation {
    /// The time of the last assignment of the revision to the agent.
    pub(crate) started_ms: i64,
    /// The end of the observation period, if an outage has extended it.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) extended_ms: i64,
    pub(crate) applied_ms: Option<i64>,
    /// Whether the agent has ever been healthy with the revision.
    pub(crate) has_run: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) health: ObservedHealth,
    /// How often the agent has become unhealthy in its observation period.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) unhealthy_count: u32,
    /// The first failure that the agent has reported. A recovery does not remove it.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) failure: Option<String>,
    /// Whether the agent has announced its shutdown in its observation period.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_disconnected: bool,
    /// Whether the agent should no longer run the revision.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_withdrawn: bool,
}

impl Observation {
    pub(crate) fn planned_end_ms(&self, rollout: &RolloutSettings) -> i64 {
        self.started_ms.saturating_add_unsigned(rollout.observation_period.as_millis())
    }

    /// Returns the end of the agent's observation period.
    pub(crate) fn end_ms(&self, rollout: &RolloutSettings) -> i64 {
        self.planned_end_ms(rollout).max(self.extended_ms)
    }

    /// Extends the observation period if the agent may have been unable to report since `lost_ms`, a time within it.
    pub(crate) fn extend(&mut self, lost_ms: i64, rollout: &RolloutSettings, now_ms: i64) {
        let extended_ms = now_ms + report_delay_ms(rollout);
        if (lost_ms..extended_ms).contains(&self.planned_end_ms(rollout)) {
            self.extended_ms = extended_ms;
        }
    }

    /// Records the agent's health. If it amounts to a failure, returns the time at which the bad health began.
    pub(crate) fn track_health(
        &mut self,
        is_healthy: bool,
        rollout: &RolloutSettings,
        now_ms: i64,
    ) -> Option<i64> {
        if is_healthy {
            self.health = ObservedHealth::Good;
        } else if self.health == ObservedHealth::Good && now_ms <= self.end_ms(rollout) {
            self.health = ObservedHealth::BadSince(now_ms);
            self.unhealthy_count = self.unhealthy_count.saturating_add(1);
        }

        let ObservedHealth::BadSince(since_ms) = self.health else { return None };
        let is_persistent =
            now_ms - since_ms >= MIN_UNHEALTHY_MS || self.unhealthy_count >= MIN_UNHEALTHY_COUNT;
        (is_persistent && self.applied_ms.is_some()).then_some(since_ms)
    }

    /// Returns this observation with the results of an earlier one, because results are never retracted.
    pub(crate) fn with_results(self, earlier: &Self) -> Self {
        Self {
            has_run: self.has_run || earlier.has_run,
            failure: earlier.failure.clone().or(self.failure),
            ..self
        }
    }

    fn is_witness(&self) -> bool {
        self.has_run && self.failure.is_none()
    }
}

/// The start of an observation, whether the agent has applied the revision, whether its bad health is older than
/// the offer, and how often it has become unhealthy. It is stored as an array, because a roster has thousands.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RosterEntry(i64, bool, bool, u32);

impl RosterEntry {
    pub(crate) fn new(observation: &Observation) -> Self {
        let was_unhealthy = observation.health == ObservedHealth::BadBeforeOffer;
        Self(
            observation.started_ms,
            observation.applied_ms.is_some(),
            was_unhealthy,
            observation.unhealthy_count,
        )
    }

    pub(crate) fn to_observation(self) -> Observation {
        let Self(started_ms, has_applied, was_unhealthy, unhealthy_count) = self;
        Observation {
            started_ms,
            applied_ms: has_applied.then_some(started_ms),
            health: if was_unhealthy { ObservedHealth::BadBeforeOffer } else { ObservedHealth::Good },
            unhealthy_count,
            ..Observation::default()
        }
    }
}

/// The observations of a revision that outlive a restart or failover. Its JSON form is a storage format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RevisionEvidence {
    pub(crate) first_run_ms: Option<i64>,
    /// The time at which the revision's observation period last ended.
    pub(crate) completed_ms: Option<i64>,
    /// Agents have been able to report everything before this time.
    pub(crate) checked_ms: i64,
    /// By instance UID. A change is stored before the agent gets its response.
    pub(crate) agents: BTreeMap<String, Observation>,
    /// The other connected agents of an active rollout, by instance UID. Changes are stored at intervals.
    pub(crate) roster: BTreeMap<String, RosterEntry>,
    /// The time of the last update of `roster`.
    pub(crate) roster_ms: i64,
}

/// The evidence of one policy, by the hash of the revision.
pub(crate) type PolicyEvidence = BTreeMap<String, RevisionEvidence>;

impl RevisionEvidence {
    /// Returns whether an agent has run the revision without reporting a failure.
    pub(crate) fn has_witness(&self) -> bool {
        self.agents.values().any(Observation::is_witness)
    }

    /// Returns the stored observation of an agent, unless it should no longer run the revision.
    pub(crate) fn running_observation(&self, uid: &str) -> Option<Observation> {
        let stored = self.agents.get(uid).cloned().or_else(|| Some(self.roster.get(uid)?.to_observation()));
        stored.filter(|observation| !observation.is_withdrawn)
    }

    /// Returns the instance UIDs of the agents that should run the revision and have not announced a shutdown.
    pub(crate) fn connected_uids(&self) -> impl Iterator<Item = &String> {
        let connected =
            self.agents.iter().filter(|(_, stored)| !stored.is_withdrawn && !stored.is_disconnected);
        connected.map(|(uid, _)| uid).chain(self.roster.keys())
    }

    /// Returns the entry to store for an agent's observation, or `None` if it is not new or exceeds a limit.
    pub(crate) fn updated_entry(&self, uid: &str, observation: &Observation) -> Option<Observation> {
        if let Some(stored) = self.agents.get(uid) {
            return Some(observation.clone().with_results(stored)).filter(|merged| merged != stored);
        }

        let limit = if observation.failure.is_some() || (observation.has_run && !self.has_witness()) {
            MAX_STORED_AGENTS
        } else if observation.health != ObservedHealth::Good {
            MAX_UNHEALTHY_AGENTS
        } else {
            MAX_SAMPLED_AGENTS
        };
        (self.agents.len() < limit).then(|| observation.clone())
    }

    /// Adds an agent's observation, and returns whether the evidence has changed.
    pub(crate) fn record(&mut self, uid: &str, observation: &Observation, now_ms: i64) -> bool {
        let Some(entry) = self.updated_entry(uid, observation) else { return false };
        if entry.has_run {
            self.first_run_ms.get_or_insert(now_ms);
        }
        self.roster.remove(uid);
        self.agents.insert(uid.to_owned(), entry);
        true
    }
}
