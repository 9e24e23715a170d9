//! Pages and their changes. [`PageSource`] and [`PageRecipient`] are also part of the stored format.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::HumanDuration;

use super::LabelSet;
use crate::parameters::parameters;

parameters! {
    /// Selects pages.
    pub struct PageListParams {
        /// `open`, `acknowledged`, `resolved`, or `active` for the first two.
        pub state: String,
        /// The maximum number of pages, up to 10,000. The default is 500.
        pub limit: Option<u64>,
    }
}

parameters! {
    /// The query of an acknowledgement link.
    pub struct AcknowledgementLinkParams {
        /// The signed token, which names the tenant, the page and the person.
        pub token: String,
    }
}

parameters! {
    /// Selects the alerts of a page to acknowledge.
    pub struct AcknowledgeParams {
        /// The `revision` of the page that the responder has seen. By default, the acknowledgement covers the alerts
        /// of the responder's last notification.
        pub revision: Option<u64>,
    }
}

/// Acknowledges a page.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AcknowledgeRequest {
    /// The name to record if the client is not authenticated.
    pub by: Option<String>,
    pub duration: Option<HumanDuration>,
}

/// Resolves a page or removes its acknowledgement.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PageChangeRequest {
    /// The name to record if the client is not authenticated.
    pub by: Option<String>,
}

/// The active pages and then the resolved pages, each newest first.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PageList {
    pub pages: Vec<OnCallPage>,
    /// The number of matching pages, regardless of the limit.
    pub total: usize,
}

/// An episode of an alert group that escalates until it is acknowledged or resolved.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct OnCallPage {
    pub id: String,
    pub state: PageState,
    pub source: PageSource,
    pub chain: String,
    pub receiver: String,
    pub title: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub severity: Option<String>,
    /// The labels of the alert group.
    pub labels: LabelSet,
    pub common_labels: LabelSet,
    pub alert_count: usize,
    pub alertnames: Vec<String>,
    pub opened_at: String,
    /// Increases when alerts join an active page. An acknowledgement with this value covers the current alerts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// The number of steps that have notified someone or called a hook.
    pub step: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_escalation_at: Option<String>,
    pub is_muted: bool,
    pub notified: Vec<PageRecipient>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acknowledged_by: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acknowledged_at: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acknowledged_until: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolved_at: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolved_by: Option<String>,
    /// Present only when a single page is read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alerts: Option<Vec<PageAlert>>,
}

/// The state of a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PageState {
    Open,
    Acknowledged,
    Resolved,
}

impl PageState {
    /// Returns the name in the API, which is also an input of idempotency keys.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Acknowledged => "acknowledged",
            Self::Resolved => "resolved",
        }
    }
}

/// Where the alerts of a page come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PageSource {
    /// A group of the tenant's own routes.
    Group,
    /// The webhook of an external Alertmanager.
    Webhook,
}

/// A receiver that an escalation step has notified.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct PageRecipient {
    pub receiver: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub person: Option<String>,
}

impl PageRecipient {
    /// Returns the person, or the receiver if the step names one.
    #[must_use]
    pub fn name(&self) -> &str {
        self.person.as_deref().unwrap_or(&self.receiver)
    }
}

/// An alert of a page.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PageAlert {
    pub labels: LabelSet,
    pub annotations: LabelSet,
    pub status: PageAlertStatus,
    pub starts_at: String,
    pub generator_url: String,
}

/// Whether an alert of a page is still firing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PageAlertStatus {
    Firing,
    Resolved,
}

/// The result of an external Alertmanager's notification.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PageWebhookResult {
    /// The ID of the page that was opened, updated or resolved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page: Option<String>,
}
