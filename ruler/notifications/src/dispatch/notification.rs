//! Builds the notification for a delivery: its alerts, its links and its incident context.

use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tricord_api::types::incidents::{QUOTE_TTL, omit_quotes_of_alert};
use tricord_model::Tenant;
use tricord_receivers::{IncidentContext, Notification, NotifiedAlert, PageDetails};
use tricord_runtime::now_ms;

use crate::acknowledgement_link::{ACKNOWLEDGEMENT_PATH, AcknowledgementLink};
use crate::state::{Delivery, Destination, GroupContent, PageReference, TenantState};
use crate::tenant::TenantHandle;

/// How long a notification waits for its incident context.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(1500);
/// The number of alerts that represent a group in lookups.
const MAX_SAMPLED_ALERTS: usize = 20;
/// How long an acknowledgement link is valid.
const LINK_TTL_MS: i64 = 24 * 3_600_000;

/// Returns the notification, or `None` if the message is missing.
pub(super) fn build(handle: &TenantHandle, state: &TenantState, delivery: &Delivery) -> Option<Notification> {
    let GroupContent { group_key, group_labels, mut alerts, truncated_alerts } =
        state.messages.get(&delivery.message_id)?.unpack();
    alerts.retain(|alert| delivery.includes_resolved || alert.is_firing());
    if now_ms() - delivery.created_ms > QUOTE_TTL.as_millis() as i64 {
        for alert in &mut alerts {
            omit_quotes_of_alert(&alert.labels, &mut alert.annotations);
        }
    }

    let (Destination::Integration { receiver, .. } | Destination::Hook(receiver)) = &delivery.destination;
    let is_firing = alerts.iter().any(NotifiedAlert::is_firing);
    (!alerts.is_empty()).then(|| Notification {
        key: delivery.key.clone(),
        receiver: receiver.clone(),
        group_key,
        group_labels,
        context: context_from_annotations(&alerts),
        alerts,
        truncated_alerts,
        external_url: alertmanager_url(handle),
        page: delivery
            .page
            .as_ref()
            .map(|page| page_details(handle, page, receiver, is_firing.then_some(delivery.created_ms))),
    })
}

/// Returns the `externalURL`. It names the tenant, so that links in templates open the right tenant's screen.
pub(super) fn alertmanager_url(handle: &TenantHandle) -> String {
    match handle.tenant.as_str() {
        Tenant::DEFAULT => format!("{}/alertmanager", handle.deps.external_url),
        name => format!(
            "{}/alertmanager?tenant={}",
            handle.deps.external_url,
            utf8_percent_encode(name, NON_ALPHANUMERIC)
        ),
    }
}

/// `paged_ms` is the time of the escalation step, or `None` if the page is resolved.
fn page_details(
    handle: &TenantHandle,
    page: &PageReference,
    receiver: &str,
    paged_ms: Option<i64>,
) -> PageDetails {
    let (base, tenant) = (&handle.deps.external_url, &handle.tenant);
    let tenant_parameter = utf8_percent_encode(tenant.as_str(), NON_ALPHANUMERIC);
    let url = format!("{base}/ui/on-call?page={}&tenant={tenant_parameter}", page.id);
    let acknowledge_url = match (paged_ms, &handle.config().on_call.link_secret) {
        (None, _) => String::new(),
        (Some(_), None) => url.clone(),
        (Some(paged_ms), Some(secret)) => {
            let person = page.person.clone().unwrap_or_else(|| receiver.to_owned());
            let link = AcknowledgementLink {
                tenant: tenant.clone(),
                page: page.id.clone(),
                person,
                revision: page.revision,
                expires_ms: paged_ms + LINK_TTL_MS,
            };
            format!("{base}{ACKNOWLEDGEMENT_PATH}?token={}", link.sign(secret))
        }
    };
    PageDetails {
        id: page.id.clone(),
        chain: page.chain.clone(),
        step: page.step,
        person: page.person.clone(),
        url,
        acknowledge_url,
        incident_key: None,
    }
}

/// Returns the context that the ruler or the rule's author has put into annotations.
fn context_from_annotations(alerts: &[NotifiedAlert]) -> IncidentContext {
    let find = |name: &str| {
        alerts
            .iter()
            .find_map(|alert| alert.annotations.get(name).filter(|text| !text.is_empty()))
            .cloned()
            .unwrap_or_default()
    };
    IncidentContext {
        service: String::new(),
        cause: find("incident_cause"),
        evidence: find("incident_evidence"),
        recent_changes: find("recent_changes"),
        owner: find("owner"),
        runbook_url: find("runbook_url"),
        investigate_url: find("investigate_url"),
    }
}

/// Returns some firing alerts of a notification.
pub(super) fn sample_alerts(notification: &Notification) -> Vec<NotifiedAlert> {
    notification.alerts.iter().filter(|alert| alert.is_firing()).take(MAX_SAMPLED_ALERTS).cloned().collect()
}

/// Completes the context of a firing notification. A slow or failed lookup never blocks it.
pub(super) async fn look_up_context(handle: &TenantHandle, notification: &mut Notification) {
    let alerts = sample_alerts(notification);
    if alerts.is_empty() {
        return;
    }
    let lookup = handle.deps.backend.describe_incident(&handle.tenant, &alerts);
    let Ok(found) = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await else { return };
    let context = &mut notification.context;
    // The analysis may have finished after the ruler annotated the alerts.
    if !found.cause.is_empty() {
        (context.cause, context.evidence) = (found.cause, found.evidence);
    }
    for (field, text) in [
        (&mut context.service, found.service),
        (&mut context.recent_changes, found.recent_changes),
        (&mut context.owner, found.owner),
        (&mut context.runbook_url, found.runbook_url),
        (&mut context.investigate_url, found.investigate_url),
    ] {
        if field.is_empty() {
            *field = text;
        }
    }
}
