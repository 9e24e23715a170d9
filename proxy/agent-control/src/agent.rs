//! The state of one agent, and how messages and policies change it.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tricord_api::types::agents::{AgentIdentity, ConfigStatus};
use tricord_model::HumanDuration;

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
    /// `None` if the agent already had the configuration.
    pub(crate) offered_ms: Option<i64>,
    /// How often the agent has become unhealthy since the assignment.
    pub(crate) unhealthy_count: u32,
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
    pub(crate) unhealthy_since_ms: Option<i64>,
    pub(crate) is_disconnected: bool,
    /// The last configuration or health error.
    pub(crate) error: String,
    accepts_config: bool,
    reported_hash: String,
    reported_status: ConfigStatus,
    /// Outlives the report of the failure, because an agent that reverts by itself then reports its old
    /// configuration as applied.
    failed_hash: String,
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
        self.is_disconnected = message.is_disconnecting;
        match &message.health {
            // A supervisor reports bad health when it shuts down, and the downtime is no failure.
            _ if message.is_disconnecting => self.unhealthy_since_ms = None,
            Some(Ok(())) => self.unhealthy_since_ms = None,
            Some(Err(error)) => {
                if self.unhealthy_since_ms.is_none() {
                    self.unhealthy_since_ms = Some(now_ms);
                    self.assignment.unhealthy_count = self.assignment.unhealthy_count.saturating_add(1);
                }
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
    pub(crate) fn assign(&mut self, policies: &PolicySet, now_ms: i64) -> Option<ConfigOffer> {
        if !self.accepts_config || self.is_disconnected {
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
                offered_ms: (hash != self.reported_hash).then_some(now_ms),
                unhealthy_count: 0,
                snapshot_ms: policies.loaded_ms,
            };
        }

        let file = selected.and_then(|(_, revision)| revision.spec.config.as_ref())?;
        let is_needed = hash != self.reported_hash && hash != self.failed_hash;
        is_needed.then(|| ConfigOffer { hash, file: file.clone() })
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
    pub(crate) uid: Bytes,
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
