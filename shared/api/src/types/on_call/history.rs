//! The notification history, feedback and the noise ranking. [`HistoryEvent`] is also a stored format.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::json;

use super::{LabelSet, OnCallRangeParams};
use crate::parameters::parameters;

parameters! {
    /// Selects history events.
    pub struct OnCallHistoryParams {
        /// The time range.
        pub range: OnCallRangeParams,
        /// The kinds of events, such as `page_opened`.
        pub event: Vec<String>,
        /// The ID of a page.
        pub page: String,
        /// The name of an alert.
        pub alertname: String,
        /// The name of a receiver.
        pub receiver: String,
        /// The maximum number of events, up to 5,000. The default is 200.
        pub limit: Option<u64>,
    }
}

/// The matching events, newest first.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct OnCallHistory {
    pub events: Vec<HistoryEvent>,
}

/// The kind of a history event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum HistoryEventKind {
    #[default]
    AlertFiring,
    AlertResolved,
    NotificationSent,
    NotificationRetrying,
    NotificationFailed,
    PageOpened,
    PageEscalated,
    PageAcknowledged,
    PageReopened,
    PageResolved,
    SilenceCreated,
    SilenceUpdated,
    SilenceExpired,
    OverrideCreated,
    OverrideDeleted,
    HookCalled,
    HookSkipped,
    HookDryRun,
    HookFailed,
    Feedback,
    TestSent,
}

impl HistoryEventKind {
    /// Returns the name that the history and the metrics use.
    #[must_use]
    pub fn name(self) -> String {
        json!(self).as_str().unwrap_or_default().to_owned()
    }
}

/// A responder's opinion of an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum FeedbackVerdict {
    False,
    NotActionable,
    BadlyDescribed,
}

/// An entry of the history, in the form that is both stored and returned by the API. Fields that do not apply
/// are empty.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct HistoryEvent {
    /// Assigned when the event is committed.
    pub id: String,
    #[serde(serialize_with = "serialize_time", deserialize_with = "deserialize_time")]
    #[schemars(with = "String")]
    pub time: Timestamp,
    pub event: HistoryEventKind,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub page: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub chain: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub alertnames: Vec<String>,
    /// The labels of the alert or of the group.
    #[serde(skip_serializing_if = "LabelSet::is_empty")]
    pub labels: LabelSet,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub receiver: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub integration: String,
    /// The person who was notified, or the substitute of an override.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub person: String,
    /// The user who caused the event.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub actor: String,
    /// The idempotency key of a notification or hook call.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub key: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub silence: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub schedule: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub hook: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub verdict: Option<FeedbackVerdict>,
    /// How long the alert had been firing, or how long the page had been open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration_seconds: Option<f64>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

fn serialize_time<S: Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{time:.3}"))
}

fn deserialize_time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Timestamp, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
}

impl HistoryEvent {
    /// Creates an event without details. Recording it sets its time.
    #[must_use]
    pub fn new(event: HistoryEventKind) -> Self {
        Self { event, ..Self::default() }
    }
}

/// Records a verdict on a page or an alert name.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AlertFeedbackRequest {
    pub verdict: FeedbackVerdict,
    pub page: Option<String>,
    pub alertname: Option<String>,
    pub comment: Option<String>,
    /// The name to record if the client is not authenticated.
    pub by: Option<String>,
}

/// Alerting rules, noisiest first.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct NoiseRanking {
    pub rules: Vec<RuleNoise>,
}

/// The noise of the rules that share an alert name.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RuleNoise {
    pub alertname: String,
    pub score: usize,
    pub firings: usize,
    pub notifications: usize,
    pub pages: usize,
    /// The number of pages that were acknowledged.
    pub acknowledged: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub median_duration_seconds: Option<f64>,
    pub feedback: FeedbackCounts,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proposal: Option<RuleProposal>,
}

/// The amount of feedback with each verdict.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FeedbackCounts {
    #[serde(rename = "false")]
    pub false_alarm: usize,
    pub not_actionable: usize,
    pub badly_described: usize,
}

/// A change to a rule. `text` states the evidence and the change.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum RuleProposal {
    /// Add `for_seconds` to the rule's `for`.
    For { text: String, for_seconds: u32 },
    /// Silence the alerts that satisfy `matchers`, or remove the rule.
    Silence { text: String, matchers: Vec<String> },
    /// Improve the annotations.
    Describe { text: String },
}
