//! The types of `/api/v1/agents`. The JSON of [`PolicySpec`], [`RolloutHalt`], [`AgentIdentity`] and
//! [`ConfigStatus`] is also stored, or shared between proxies.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};
use tricord_model::HumanDuration;

use crate::parameters::{InvalidParameter, ParameterValue, parameters};

/// The time without a message after which an agent is silent.
pub const DEFAULT_SILENCE_TIMEOUT: HumanDuration = HumanDuration::from_secs(2 * 60);
const DEFAULT_OBSERVATION_PERIOD: HumanDuration = HumanDuration::from_secs(10 * 60);

parameters! {
    /// Selects agents by exact values.
    pub struct AgentListParams {
        /// The service name.
        pub service: String,
        /// The deployment environment.
        pub environment: String,
        /// The name of the assigned policy.
        pub policy: String,
        /// The health of the agent.
        pub status: Option<AgentStatus>,
        /// Maximum number of agents. Defaults to 1,000.
        pub limit: Option<u64>,
    }
}

parameters! {
    /// The options of a policy update.
    pub struct PutPolicyParams {
        /// `true` repeats a halted revision.
        pub retry: String,
    }
}

parameters! {
    /// A change of a rollout.
    pub struct RolloutParams {
        /// The percentage of agents, from 0 to 100. Required.
        pub percent: Option<u64>,
    }
}

/// The health of an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AgentStatus {
    Healthy,
    Unhealthy,
    Silent,
    Disconnected,
}

impl fmt::Display for AgentStatus {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(out)
    }
}

impl ParameterValue for AgentStatus {
    fn parse(name: &'static str, text: &str) -> Result<Self, InvalidParameter> {
        serde_json::from_value(text.into())
            .map_err(|_| InvalidParameter::new(name, "use healthy, unhealthy, silent or disconnected"))
    }

    fn schema() -> Value {
        json!({ "type": "string", "enum": [Self::Healthy, Self::Unhealthy, Self::Silent, Self::Disconnected] })
    }
}

/// The progress of an agent with a configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ConfigStatus {
    #[default]
    None,
    Pending,
    Applied,
    Failed,
}

/// An agent and its assigned configuration.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AgentReport {
    pub uid: String,
    #[serde(flatten)]
    pub identity: AgentIdentity,
    pub host: String,
    pub last_seen_ms: i64,
    pub status: AgentStatus,
    pub policy: Option<String>,
    pub revision: Option<u64>,
    pub config_status: ConfigStatus,
    pub error: String,
}

/// The agents that match a filter, sorted by service and instance.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct AgentList {
    /// The number of matches before the limit.
    pub total: usize,
    pub agents: Vec<AgentReport>,
}

/// Numbers of agents by their progress with the current revision.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct RolloutProgress {
    pub matched: usize,
    pub targeted: usize,
    pub applied: usize,
    pub failed: usize,
}

/// A policy with the state of its rollout.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PolicyReport {
    pub name: String,
    pub spec: PolicySpec,
    pub revision: u64,
    pub previous_revision: Option<u64>,
    pub updated_ms: i64,
    pub state: RolloutState,
    pub halt: Option<RolloutHalt>,
    pub agents: Option<RolloutProgress>,
    /// The value of the `ETag` header.
    #[serde(skip)]
    pub etag: String,
}

/// The agent policies of a tenant, in order of precedence.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PolicyList {
    pub policies: Vec<PolicyReport>,
}

/// The empty response to the deletion of an agent policy.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DeletedPolicy {}

/// The record that withdraws a revision. Its JSON form is a storage format.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RolloutHalt {
    pub time_ms: i64,
    pub reason: String,
}

/// The phase of the rollout of a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RolloutState {
    RollingOut,
    /// All agents get the revision, but failures still halt it.
    Observing,
    Complete,
    Halted,
}

/// The attributes by which policies select an agent. Unknown attributes are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AgentIdentity {
    /// The service name.
    pub service: String,
    /// The service instance ID, which determines membership in a rollout.
    pub instance: String,
    /// The deployment environment.
    pub environment: String,
    /// The version of the agent.
    pub version: String,
}

/// A policy as an administrator defines it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PolicySpec {
    pub priority: i32,
    pub selector: AgentSelector,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub config: Option<AgentConfigFile>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sampling: Option<SamplingRates>,
    pub rollout: RolloutSettings,
}

/// Conditions that an agent must all meet. An omitted field is empty, and matches every agent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AgentSelector {
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "deserialize_condition")]
    pub service: String,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "deserialize_condition")]
    pub environment: String,
    /// Inclusive.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "deserialize_condition")]
    pub min_version: String,
    /// Exclusive.
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "deserialize_condition")]
    pub max_version: String,
}

/// Rejects an empty value, because an unset template variable would otherwise select every agent.
fn deserialize_condition<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let value = String::deserialize(deserializer)?;
    if value.is_empty() {
        return Err(serde::de::Error::custom("empty selector field; omit it to match every agent"));
    }
    Ok(value)
}

/// A configuration file, which only the agent interprets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AgentConfigFile {
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub content_type: String,
    pub body: String,
}

/// Head sampling rates, from 0 to 1.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SamplingRates {
    /// The rate of operations that are not listed.
    pub rate: f64,
    /// Rates by the name of the root span.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub operations: BTreeMap<String, f64>,
}

/// The share of agents that get a revision, and the conditions that halt it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RolloutSettings {
    pub percent: u64,
    /// The number of failing agents that does not yet halt the rollout.
    pub max_failures: usize,
    /// Zero disables the check for silent agents.
    pub silence_timeout: HumanDuration,
    /// How long after an offer an agent's silence or bad health is attributed to the revision.
    pub observation_period: HumanDuration,
}

impl Default for RolloutSettings {
    fn default() -> Self {
        Self {
            percent: 100,
            max_failures: 0,
            silence_timeout: DEFAULT_SILENCE_TIMEOUT,
            observation_period: DEFAULT_OBSERVATION_PERIOD,
        }
    }
}
