//! `webhook_configs`: posts Alertmanager's webhook body, version 4.

use std::path::PathBuf;
use std::slice;

use serde::Deserialize;
use serde_json::{Value, json};
use tricord_alert_routing::Fingerprint;
use tricord_http_client::{HttpClientConfig, Secret};
use tricord_model::{HumanDuration, format_timestamp};

use crate::deserialize::nullable;
use crate::endpoint::{JsonRequest, SLOW_SERVER_TIMEOUT, WebhookEndpoint};
use crate::error::{DeliveryError, ReplyScrubber};
use crate::global::{ConfigScope, validate_timeout};
use crate::notification::{Notification, NotifiedAlert};
use crate::text::without_empty_fields;

/// Go's zero time, which is the `endsAt` of a firing alert.
const ZERO_TIME: &str = "0001-01-01T00:00:00Z";

/// An element of `webhook_configs`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct WebhookConfig {
    pub(crate) send_resolved: Option<bool>,
    http_config: Option<HttpClientConfig>,
    url: Option<Secret>,
    url_file: Option<PathBuf>,
    /// Zero means no limit.
    #[serde(deserialize_with = "nullable")]
    max_alerts: usize,
    timeout: HumanDuration,
}

/// Sends notifications to a webhook.
pub(crate) struct WebhookSender {
    endpoint: WebhookEndpoint,
    max_alerts: usize,
}

impl WebhookSender {
    pub(crate) fn new(config: WebhookConfig, scope: &ConfigScope<'_>) -> Result<Self, String> {
        let timeout = validate_timeout(config.timeout, SLOW_SERVER_TIMEOUT)?;
        let endpoint = scope.endpoint(config.url, config.url_file, config.http_config, timeout)?;
        Ok(Self { endpoint, max_alerts: config.max_alerts })
    }

    pub(crate) async fn send(&self, notification: &Notification) -> Result<(), DeliveryError> {
        let body = if (1..notification.alerts.len()).contains(&self.max_alerts) {
            let mut shortened = notification.clone();
            // One firing alert must remain, so that the status is that of the whole group.
            let first_firing = shortened.alerts.iter().position(NotifiedAlert::is_firing);
            if let Some(index) = first_firing.filter(|index| *index >= self.max_alerts) {
                shortened.alerts.swap(self.max_alerts - 1, index);
            }
            shortened.truncated_alerts += shortened.alerts.drain(self.max_alerts..).count();
            webhook_body(&shortened)
        } else {
            webhook_body(notification)
        };
        let scrubber = ReplyScrubber::new(slice::from_ref(notification));
        self.endpoint.post(JsonRequest::new(&notification.key, &body, scrubber)).await
    }
}

/// Returns Alertmanager's webhook body. That of a page also has `page` and `context`.
#[must_use]
pub fn webhook_body(notification: &Notification) -> Value {
    let mut body = json!({
        "version": "4",
        "receiver": notification.quoted_receiver(),
        "status": notification.status(),
        "groupKey": notification.group_key,
        "groupLabels": notification.group_labels,
        "commonLabels": notification.common_labels(),
        "commonAnnotations": notification.common_annotations(),
        "externalURL": notification.external_url,
        "truncatedAlerts": notification.truncated_alerts,
    });
    body["alerts"] = notification.alerts.iter().map(alert_json).collect();
    if let Some(page) = &notification.page {
        body["page"] = without_empty_fields(json!({
            "id": page.id,
            "chain": page.chain,
            "step": page.step,
            "person": page.person,
            "url": page.url,
            "acknowledgeURL": page.acknowledge_url,
        }));
        let context = &notification.context;
        body["context"] = without_empty_fields(json!({
            "service": context.service,
            "cause": context.cause,
            "evidence": context.evidence,
            "recentChanges": context.recent_changes,
            "owner": context.owner,
            "runbookURL": context.runbook_url,
            "investigateURL": context.investigate_url,
        }));
    }
    body
}

fn alert_json(alert: &NotifiedAlert) -> Value {
    json!({
        "status": alert.status(),
        "labels": alert.labels,
        "annotations": alert.annotations,
        "startsAt": format_timestamp(alert.starts_at_ms),
        "endsAt": alert.ends_at_ms.map_or_else(|| ZERO_TIME.to_owned(), format_timestamp),
        "generatorURL": alert.generator_url,
        "fingerprint": Fingerprint::from_labels(&alert.labels).to_string(),
    })
}

#[cfg(test)]
mod tests;
