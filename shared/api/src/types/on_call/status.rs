//! The status of a tenant's on-call configuration, and test notifications.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::HumanDuration;

use super::OnCallGap;

/// A tenant's receivers, people, hooks and escalation chains.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct OnCallStatus {
    /// Whether the tenant has a notification configuration.
    pub enabled: bool,
    pub receivers: Vec<ReceiverStatus>,
    pub people: Vec<OnCallPerson>,
    pub hooks: Vec<HookStatus>,
    pub chains: Vec<EscalationChainStatus>,
}

/// A receiver of notifications.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReceiverStatus {
    pub name: String,
    pub integrations: Vec<IntegrationStatus>,
}

/// The backlog of one of a receiver's integrations.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct IntegrationStatus {
    pub name: String,
    pub pending: usize,
    /// The reason why notifications are failing or late.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
}

/// A person who can be paged.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct OnCallPerson {
    pub name: String,
    pub receivers: Vec<String>,
}

/// A remediation hook.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct HookStatus {
    pub name: String,
    pub dry_run: bool,
    pub max_runs: usize,
    /// The number of runs that count toward `max_runs`.
    pub recent_runs: usize,
}

/// An escalation chain.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct EscalationChainStatus {
    pub name: String,
    pub receivers: Vec<String>,
    pub repeat: u32,
    pub fallback_receiver: String,
    pub steps: Vec<EscalationChainStep>,
    /// The periods of the next two weeks in which no step reaches a person or a receiver.
    pub gaps: Vec<OnCallGap>,
}

/// A step of an escalation chain.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct EscalationChainStep {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hook: Option<String>,
    pub schedules: Vec<String>,
    pub people: Vec<String>,
    pub receivers: Vec<String>,
    pub wait: HumanDuration,
}

/// Sends a test notification to either a receiver or a person.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReceiverTestRequest {
    pub receiver: Option<String>,
    pub person: Option<String>,
    /// The name to record if the client is not authenticated.
    pub by: Option<String>,
}

/// The results of a test notification.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReceiverTestReport {
    pub results: Vec<ReceiverTestResult>,
}

/// The test result of one integration.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReceiverTestResult {
    pub receiver: String,
    pub integration: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
