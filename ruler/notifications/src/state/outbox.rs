//! The records of the outbox. A notification is one message with its content, and one delivery for each
//! destination.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tricord_alert_routing::LabelSet;
use tricord_receivers::{Integration, NotifiedAlert};

use super::record::PackedValue;
use crate::config::TenantConfig;
use crate::digest::hex_digest;
use crate::history::{EventKind, HistoryEvent};

/// The alerts of a group at the time of a notification.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupContent {
    pub(crate) group_key: String,
    pub(crate) group_labels: LabelSet,
    pub(crate) alerts: Vec<NotifiedAlert>,
    /// The number of alerts that were left out.
    pub(crate) truncated_alerts: usize,
}

impl GroupContent {
    /// Leaves out all but `count` alerts. Firing alerts have priority, so that the status does not change.
    pub(crate) fn truncate(&mut self, count: usize) {
        if self.alerts.len() > count {
            self.truncated_alerts += self.alerts.len() - count;
            self.alerts.sort_by_key(|alert| !alert.is_firing());
            self.alerts.truncate(count);
        }
    }

    /// Returns the stored form, leaving out alerts until it has at most `max_bytes` or one alert is left.
    pub(crate) fn pack(mut self, max_bytes: usize) -> PackedValue<Self> {
        loop {
            let packed = PackedValue::new(&self);
            if packed.bytes() <= max_bytes || self.alerts.len() <= 1 {
                return packed;
            }
            self.truncate(self.alerts.len() * 3 / 4);
        }
    }
}

/// Where a delivery goes. It has only names; the addresses are in the configuration.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Destination {
    Integration { receiver: String, name: String },
    Hook(String),
}

impl Destination {
    /// Returns the ID of its [`IntegrationFailure`].
    pub(crate) fn id(&self) -> String {
        hex_digest(self, 12)
    }

    pub(crate) fn fingerprint(&self, config: &TenantConfig) -> Option<String> {
        let Self::Integration { receiver, name } = self else { return None };
        config.fingerprints.get(receiver, name).cloned()
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Integration { receiver, name } => write!(out, "{receiver}/{name}"),
            Self::Hook(name) => write!(out, "hook {name}"),
        }
    }
}

/// The escalation step that caused a delivery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PageReference {
    pub(crate) id: String,
    pub(crate) chain: String,
    pub(crate) step: usize,
    pub(crate) person: Option<String>,
    /// The revision of the page up to which the notification lists the alerts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) revision: Option<i64>,
    /// Whether the page was closed although its alerts may still fire. The delivery only closes its incidents.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_withdrawn: bool,
}

/// The incidents that a page has opened in paging services.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PageIncidents {
    /// The step whose notification created this record.
    pub(crate) first_step: usize,
    /// The keys of the incidents that may be open, by [`Delivery::recipient_id`].
    pub(crate) keys: BTreeMap<String, Vec<String>>,
}

/// A failed attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DeliveryFailure {
    pub(crate) message: String,
    pub(crate) is_retryable: bool,
}

/// A failed test or a dropped notification of an integration that has accepted nothing since.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IntegrationFailure {
    pub(crate) destination: Destination,
    /// A digest of the integration's settings. The failure is cleared when they change.
    pub(crate) fingerprint: String,
    pub(crate) message: String,
}

/// A notification that one destination has not accepted yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Delivery {
    pub(crate) message_id: String,
    /// The idempotency key.
    pub(crate) key: String,
    pub(crate) destination: Destination,
    /// The number of integrations that the receiver had. They are named by position, so the name in
    /// `destination` is valid only while this number is unchanged.
    pub(crate) integration_count: usize,
    /// A digest of the integration's settings, which reveals a reordering.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fingerprint: Option<String>,
    pub(crate) group_id: String,
    pub(crate) created_ms: i64,
    /// Whether the destination gets the resolved alerts of the message.
    pub(crate) includes_resolved: bool,
    pub(crate) alertnames: Vec<String>,
    /// The numbers of firing and resolved alerts, for the history.
    pub(crate) description: String,
    pub(crate) page: Option<PageReference>,
    /// The first failure. It is replaced only if the destination starts or stops rejecting the delivery.
    pub(crate) failure: Option<DeliveryFailure>,
}

impl Delivery {
    /// Returns the ID of the record. It starts with the message's ID, so that the outbox is in order.
    pub(crate) fn id(&self) -> String {
        format!("{}/{}", self.message_id, self.key)
    }

    /// Returns the person whom an escalation step notifies.
    pub(crate) fn person(&self) -> Option<&str> {
        self.page.as_ref()?.person.as_deref()
    }

    /// Returns [`PageReference::is_withdrawn`], or false without a page.
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.page.as_ref().is_some_and(|page| page.is_withdrawn)
    }

    /// Identifies the destination together with the person.
    pub(crate) fn recipient_id(&self) -> String {
        hex_digest(&(&self.destination, self.person()), 8)
    }

    /// Deliveries with the same result are sent in order. People can share a receiver, and a failure for one
    /// of them must not block the escalation to the next.
    pub(crate) fn ordering_key(&self) -> (&Destination, &str, Option<&str>) {
        (&self.destination, &self.group_id, self.person())
    }

    /// Returns the integration, unless the destination is a hook or the receiver's integrations have changed.
    pub(crate) fn integration<'a>(&self, config: &'a TenantConfig) -> Option<&'a Arc<Integration>> {
        let Destination::Integration { receiver, name } = &self.destination else { return None };
        let integrations = config.integrations(receiver);
        let integration = integrations.iter().find(|integration| integration.name() == name);

        let has_moved =
            self.fingerprint.as_ref().is_some_and(|own| config.fingerprints.has_moved(receiver, name, own));
        integration.filter(|_| integrations.len() == self.integration_count && !has_moved)
    }

    /// Returns a history event about this delivery.
    pub(crate) fn event(&self, kind: EventKind, message: String) -> HistoryEvent {
        let (key, alertnames) = (self.key.clone(), self.alertnames.clone());
        let mut event = HistoryEvent { key, alertnames, message, ..HistoryEvent::new(kind) };
        match self.destination.clone() {
            Destination::Integration { receiver, name } => {
                (event.receiver, event.integration) = (receiver, name)
            }
            Destination::Hook(name) => event.hook = name,
        }
        if let Some(PageReference { id, chain, person, .. }) = self.page.clone() {
            (event.page, event.chain, event.person) = (id, chain, person.unwrap_or_default());
        }
        event
    }
}
