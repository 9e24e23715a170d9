//! The content of a notification, independent of its destination.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tricord_alert_routing::LabelSet;
use tricord_model::escape_regexp;

/// An alert as it was when a notification was created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotifiedAlert {
    /// The labels that identify the alert.
    pub labels: LabelSet,
    /// The human-readable annotations.
    pub annotations: LabelSet,
    /// When the alert started firing, in Unix milliseconds.
    pub starts_at_ms: i64,
    /// When the alert was resolved, in Unix milliseconds. `None` while it is firing.
    pub ends_at_ms: Option<i64>,
    /// A link to the alert's expression, or an empty string.
    pub generator_url: String,
}

impl NotifiedAlert {
    /// Returns whether the alert was firing.
    #[must_use]
    pub fn is_firing(&self) -> bool {
        self.ends_at_ms.is_none()
    }

    /// Returns `firing` or `resolved`.
    #[must_use]
    pub fn status(&self) -> &'static str {
        status_name(self.is_firing())
    }
}

/// Troubleshooting context for the alerts of a notification. Unknown fields are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IncidentContext {
    /// The service that the alerts are about.
    pub service: String,
    /// The service, dependency or host that is the likely cause.
    pub cause: String,
    /// The evidence for the cause.
    pub evidence: String,
    /// Recent changes, one per line.
    pub recent_changes: String,
    /// The team or person that owns the service.
    pub owner: String,
    /// The URL of the runbook.
    pub runbook_url: String,
    /// A link to the investigate screen.
    pub investigate_url: String,
}

/// The page that a notification belongs to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PageDetails {
    /// The ID of the page.
    pub id: String,
    /// The name of the escalation chain.
    pub chain: String,
    /// The number of escalation steps that have run, including the one that caused this notification.
    pub step: usize,
    /// The person who is notified, unless the step names a receiver.
    pub person: Option<String>,
    /// A link to the page in the web UI.
    pub url: String,
    /// A link that acknowledges the page. It is empty if the page is resolved.
    pub acknowledge_url: String,
    /// The incident in a paging service that the notification opens or closes. `None` selects that of the group.
    pub incident_key: Option<String>,
}

/// A notification about one group of alerts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notification {
    /// The idempotency key, in hexadecimal. It is the same for every attempt.
    pub key: String,
    /// The name of the receiver.
    pub receiver: String,
    /// Alertmanager's key of the group, such as `{}:{alertname="Down"}`.
    pub group_key: String,
    /// The labels by which the alerts are grouped.
    pub group_labels: LabelSet,
    /// The alerts, in Alertmanager's order.
    pub alerts: Vec<NotifiedAlert>,
    /// The number of alerts that were left out because of a size limit.
    pub truncated_alerts: usize,
    /// Alertmanager's `externalURL`, which leads to the tenant's screen in the web UI.
    pub external_url: String,
    /// Troubleshooting context.
    pub context: IncidentContext,
    /// Set if an escalation step caused the notification.
    pub page: Option<PageDetails>,
}

impl Notification {
    /// Returns whether any alert is firing.
    #[must_use]
    pub fn is_firing(&self) -> bool {
        self.alerts.iter().any(NotifiedAlert::is_firing)
    }

    /// Returns `firing` if any alert is firing, and `resolved` otherwise.
    #[must_use]
    pub fn status(&self) -> &'static str {
        status_name(self.is_firing())
    }

    /// Returns the labels that all alerts share.
    #[must_use]
    pub fn common_labels(&self) -> LabelSet {
        common_pairs(self.alerts.iter().map(|alert| &alert.labels))
    }

    /// Returns the annotations that all alerts share.
    #[must_use]
    pub fn common_annotations(&self) -> LabelSet {
        common_pairs(self.alerts.iter().map(|alert| &alert.annotations))
    }

    /// Returns the ID of the incident in a paging service. That of a group is the same as Alertmanager's.
    pub(crate) fn incident_key(&self) -> String {
        let own_key = self.page.as_ref().and_then(|page| page.incident_key.clone());
        own_key.unwrap_or_else(|| hex::encode(Sha256::digest(&self.group_key)))
    }

    /// Returns the receiver's name as Alertmanager reports it, escaped like Go's `regexp.QuoteMeta`.
    pub(crate) fn quoted_receiver(&self) -> String {
        escape_regexp(&self.receiver)
    }
}

fn status_name(is_firing: bool) -> &'static str {
    if is_firing { "firing" } else { "resolved" }
}

/// Returns the pairs of the first set that all other sets have too. A missing name equals an empty value.
fn common_pairs<'a>(mut sets: impl Iterator<Item = &'a LabelSet>) -> LabelSet {
    let mut common = sets.next().cloned().unwrap_or_default();
    for set in sets {
        common.retain(|name, value| set.get(name).map_or("", String::as_str) == value);
    }
    common
}
