//! The state of one agent, and how messages and policies change it.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};
use tricord_api::types::agents::{AgentIdentity, ConfigStatus};
use tricord_model::HumanDuration;

use crate::observation::{Observation, is_default};
use crate::opamp::{AgentMessage, ConfigOffer};
use crate::policy::PolicySet;

/// The configuration that an agent should run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ConfigAssignment {
    /// Empty if no policy selects the agent.
    pub(crate) hash: String,
    pub(crate) policy: Option<String>,
    pub(crate) revision: Option<u64>,
    /// The time of the policy snapshot that made the assignment.
    snapshot_ms: i64,
}

/// The state that proxies share as JSON. Times are on the data node's clock.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct AgentState {
    pub(crate) identity: AgentIdentity,
    pub(crate) host: String,
    pub(crate) assignment: ConfigAssignment,
    /// By the hash of the revision. A withdrawn observation remains until it is stored.
    pub(crate) observations: BTreeMap<String, Observation>,
    /// The last gap between two messages that began in an observation period and exceeded the silence timeout.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) last_silence: Option<Range<i64>>,
    /// The time of the first message after the registry lost the agent, if it has a stored observation.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) returned_ms: Option<i64>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) unhealthy_since_ms: Option<i64>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_disconnected: bool,
    /// The last configuration or health error.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) error: String,
    accepts_config: bool,
    /// Whether the agent does not have the capability `ReportsRemoteConfig`.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) omits_status: bool,
    pub(crate) reported_hash: String,
    reported_status: ConfigStatus,
    /// Outlives the report of the failure, because an agent that reverts by itself then reports its old
    /// configuration as applied.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) failed_hash: String,
}

impl AgentState {
    pub(crate) fn apply(&mut self, message: &AgentMessage, now_ms: i64) {
        if let Some(identity) = &message.identity {
            self.identity.clone_from(identity);
            self.host.clone_from(&message.host);
            // An agent that restarts with the same UID may have lost its configuration. Clients number their
            // first message 0 or 1.
            if matches!(message.sequence, Some(0 | 1)) {
                self.reported_hash.clear();
            }
        }
        self.accepts_config = message.accepts_config.unwrap_or(self.accepts_config);
        self.omits_status = message.omits_status.unwrap_or(self.omits_status);
        self.is_disconnected = message.is_disconnecting;
        match &message.health {
            // A supervisor reports bad health when it shuts down, and the downtime is no failure.
            _ if message.is_disconnecting => self.unhealthy_since_ms = None,
            Some(Ok(())) => self.unhealthy_since_ms = None,
            Some(Err(error)) => {
                self.unhealthy_since_ms.get_or_insert(now_ms);
                self.error.clone_from(error);
            }
            None => {}
        }
        let Some(report) = &message.config else { return };
        self.reported_hash.clone_from(&report.hash);
        self.reported_status = report.status;
        if report.status == ConfigStatus::Failed {
            self.failed_hash.clone_from(&report.hash);
            self.error.clone_from(&report.error);
        } else if report.status == ConfigStatus::Applied && report.hash == self.failed_hash {
            self.failed_hash.clear();
        }
    }

    /// Updates the assignment, and returns the configuration unless the agent has it or has rejected it.
    ///
    /// An agent that no policy selects keeps its configuration. OpAMP can withdraw one only by offering an
    /// empty configuration, which stops a Collector.
    pub(crate) fn assign(&mut self, policies: &PolicySet) -> Option<ConfigOffer> {
        if !self.accepts_config {
            return None;
        }
        let selected = policies.resolve(&self.identity, |spec| spec.config.is_some());
        let hash = selected.map(|(_, revision)| revision.hash.clone()).unwrap_or_default();
        if hash != self.assignment.hash {
            // A proxy with an older cache must not undo the assignment of another proxy.
            if policies.loaded_ms < self.assignment.snapshot_ms {
                return None;
            }
            // A rollback must also reach an agent that once rejected the previous revision.
            if hash == self.failed_hash && hash != self.reported_hash {
                self.failed_hash.clear();
            }
            self.assignment = ConfigAssignment {
                hash: hash.clone(),
                policy: selected.map(|(policy, _)| policy.name.clone()),
                revision: selected.map(|(_, revision)| revision.number),
                snapshot_ms: policies.loaded_ms,
            };
        }

        let file = selected.and_then(|(_, revision)| revision.spec.config.as_ref())?;
        let is_needed = hash != self.reported_hash && hash != self.failed_hash;
        is_needed.then(|| ConfigOffer { hash, file: file.clone() })
    }

    /// Returns whether the agent has sent its description since the registry last lost it.
    pub(crate) fn is_described(&self) -> bool {
        !self.identity.instance.is_empty()
    }

    /// Returns whether the assignment is a revision that is newer than `policies`.
    pub(crate) fn is_ahead_of(&self, policies: &PolicySet) -> bool {
        let ConfigAssignment { hash, policy, snapshot_ms, .. } = &self.assignment;
        policy.is_some() && policies.loaded_ms < *snapshot_ms && policies.find_revision(hash).is_none()
    }

    pub(crate) fn has_applied(&self, hash: &str) -> bool {
        self.reported_hash == hash && self.reported_status == ConfigStatus::Applied
    }

    pub(crate) fn has_rejected(&self, hash: &str) -> bool {
        self.failed_hash == hash
    }

    /// Returns the progress with the assigned revision.
    pub(crate) fn config_status(&self) -> ConfigStatus {
        match &self.assignment {
            ConfigAssignment { policy: None, .. } => ConfigStatus::None,
            ConfigAssignment { hash, .. } if self.has_rejected(hash) => ConfigStatus::Failed,
            ConfigAssignment { hash, .. } if *hash == self.reported_hash => self.reported_status,
            _ => ConfigStatus::Pending,
        }
    }
}

/// An agent as the data node last saw it.
#[derive(Debug, Default)]
pub(crate) struct AgentRecord {
    /// The instance UID in hexadecimal.
    pub(crate) uid: String,
    pub(crate) sequence: u64,
    pub(crate) last_seen_ms: i64,
    pub(crate) idle_ms: u64,
    pub(crate) state: AgentState,
}

impl AgentRecord {
    pub(crate) fn is_silent(&self, timeout: HumanDuration) -> bool {
        !self.state.is_disconnected && !timeout.is_zero() && self.idle_ms > timeout.as_millis()
    }
}
