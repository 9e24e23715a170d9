//! Converts alerts for the built-in notifier, and links them to the investigate screen.

use std::collections::BTreeMap;

use tricord_alertmanager::{AlertSender, Notification};
use tricord_model::Tenant;
use tricord_notifications::IncomingAlert;

use super::enricher::AlertEnricher;
use super::hints::{append_params, append_tenants};
use super::{ALERT_NAME_LABEL, MINUTE_MS};
use crate::incidents::ServiceId;

/// Maximum length of a link that contains an alert's labels. Chat services reject or cut off longer links.
const MAX_LINK_BYTES: usize = 2_000;
/// How long before the start of an alert the time range of a link begins.
const LINK_LOOKBACK_MS: i64 = 60 * MINUTE_MS;

/// Builds links to the investigate screen. Their time range includes the start of an alert whenever they are
/// opened.
pub(super) struct InvestigateLink<'a> {
    pub(super) external_url: &'a str,
    pub(super) tenant: &'a Tenant,
    pub(super) starts_at_ms: i64,
}

impl InvestigateLink<'_> {
    /// Returns the link for an alert, or `None` if it has no name or its labels are too long.
    pub(super) fn for_alert(&self, labels: &BTreeMap<String, String>) -> Option<String> {
        labels.get(ALERT_NAME_LABEL)?;
        let alert = serde_json::to_string(labels).ok()?;
        let url = self.with_params(&[("alert", &alert), ("fired", &self.starts_at_ms.to_string())]);
        (url.len() <= MAX_LINK_BYTES).then_some(url)
    }

    /// Returns the link for a service. With an empty name, the screen lists the services.
    pub(super) fn for_service(&self, service: &ServiceId) -> String {
        let ServiceId { environment, namespace, name } = service;
        self.with_params(&[("service", name), ("namespace", namespace), ("env", environment)])
    }

    fn with_params(&self, subject: &[(&str, &String)]) -> String {
        let mut url = format!("{}/ui/investigate", self.external_url.trim_end_matches('/'));
        for (name, value) in subject.iter().filter(|(_, value)| !value.is_empty()) {
            append_params(&mut url, &[(*name, value.as_str())]);
        }
        let from_ms = self.starts_at_ms.saturating_sub(LINK_LOOKBACK_MS).max(0).to_string();
        append_params(&mut url, &[("from", from_ms.as_str()), ("to", "now")]);
        append_tenants(&mut url, std::slice::from_ref(self.tenant));
        url
    }
}

impl AlertEnricher {
    /// Returns the alerts as an Alertmanager would receive them from `sender`. If hints are enabled, they also
    /// get the annotation `investigate_url`.
    pub(crate) fn to_incoming_alerts(
        &self,
        mut notifications: Vec<Notification>,
        sender: &AlertSender,
        external_url: &str,
    ) -> Vec<IncomingAlert> {
        // The screen finds an alert by the labels of its rule, so the link must not have external labels.
        for alert in notifications.iter_mut().filter(|_| self.hints_enabled) {
            let link =
                InvestigateLink { external_url, tenant: &alert.tenant, starts_at_ms: alert.starts_at_ms };
            if let Some(url) = link.for_alert(&alert.labels) {
                alert.annotations.entry("investigate_url".to_owned()).or_insert(url);
            }
        }

        let to_incoming = |alert: Notification| IncomingAlert {
            labels: alert.labels,
            annotations: alert.annotations,
            starts_at_ms: (alert.starts_at_ms > 0).then_some(alert.starts_at_ms),
            ends_at_ms: (alert.ends_at_ms > 0).then_some(alert.ends_at_ms),
            lifetime_ms: None,
            generator_url: alert.generator_url,
        };
        sender.prepare_alerts(notifications).into_iter().map(to_incoming).collect()
    }
}
