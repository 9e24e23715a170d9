//! Receives alerts and expires them.

use std::collections::BTreeSet;
use std::sync::Arc;

use tricord_alert_routing::{Fingerprint, LabelSet, format_labels};

use super::Transaction;
use super::shortening::{MAX_ALERT_BYTES, shorten_alert, text_bytes};
use crate::error::Error;
use crate::history::{EventKind, HistoryEvent};
use crate::state::{Alert, alert_names};

/// Maximum number of alerts per tenant, including resolved ones that have not been flushed.
pub(crate) const MAX_ALERTS: usize = 20_000;
const MAX_TOTAL_BYTES: usize = 16 << 20;
/// Alerts are shortened to this size while the tenant uses half of [`MAX_TOTAL_BYTES`], so that a few large ones do not
/// displace the others.
const MAX_CROWDED_ALERT_BYTES: usize = 4 << 10;
/// The provided alert that reports the limits above, which may therefore exceed them by [`RESERVED_ALERTS`].
const REJECTION_ALERT_NAME: &str = "TricordAlertsRejected";
const RESERVED_ALERTS: usize = 100;
/// Upper limit on the time that senders get to repeat their alerts after a change of the lease holder.
pub(super) const MAX_EXPIRY_GRACE_MS: i64 = 5 * 60_000;

/// An alert as a sender posts it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IncomingAlert {
    /// The labels that identify the alert. Empty values are ignored.
    pub labels: LabelSet,
    /// The human-readable annotations.
    pub annotations: LabelSet,
    /// When the alert started firing, in Unix milliseconds. The default is the end, or else the current time.
    pub starts_at_ms: Option<i64>,
    /// When the alert was resolved, or when it expires. The default is `resolve_timeout` from now.
    pub ends_at_ms: Option<i64>,
    /// The time that a firing alert had left when the notifier queued it. The notifier sets it.
    pub lifetime_ms: Option<i64>,
    /// A link to the alert's expression, or an empty string.
    pub generator_url: String,
}

/// The result of storing alerts. An invalid alert does not affect the others.
#[derive(Debug, Default)]
pub(crate) struct AlertsOutcome {
    /// The number of alerts that were accepted or rejected.
    pub(crate) processed: usize,
    pub(crate) rejected: usize,
    /// The reason for the first rejection.
    pub(crate) first_error: Option<Error>,
}

/// Stores alerts until the transaction is full, but at least one.
pub(crate) fn put_alerts(transaction: &mut Transaction, alerts: &[IncomingAlert]) -> AlertsOutcome {
    let mut outcome = AlertsOutcome::default();
    for incoming in alerts {
        if let Err(error) = to_alert(transaction, incoming).and_then(|alert| put_alert(transaction, alert)) {
            outcome.rejected += 1;
            outcome.first_error.get_or_insert(error);
        }
        outcome.processed += 1;
        if transaction.is_full() {
            break;
        }
    }
    outcome
}

/// Returns the number of alerts by which an alert may exceed the limits.
pub(crate) fn reserved_alerts(labels: &LabelSet) -> usize {
    if labels.get("alertname").is_some_and(|name| name == REJECTION_ALERT_NAME) { RESERVED_ALERTS } else { 0 }
}

fn alert_bytes(alert: &Alert) -> usize {
    text_bytes(&alert.labels) + text_bytes(&alert.annotations) + alert.generator_url.len()
}

/// Validates and shortens an alert, and fills in its defaults.
fn to_alert(transaction: &Transaction, incoming: &IncomingAlert) -> Result<Alert, Error> {
    let (now_ms, mut labels) = (transaction.now_ms, incoming.labels.clone());
    labels.retain(|_, value| !value.is_empty());
    if labels.is_empty() || labels.contains_key("") {
        return Err(Error::Invalid(
            "an alert needs at least one label, and label names must not be empty".to_owned(),
        ));
    }

    let is_crowded = transaction.state.alerts.bytes() >= MAX_TOTAL_BYTES / 2;
    let max_bytes = if is_crowded { MAX_CROWDED_ALERT_BYTES } else { MAX_ALERT_BYTES };
    let (mut annotations, mut generator_url) = (incoming.annotations.clone(), incoming.generator_url.clone());
    shorten_alert(&mut labels, &mut annotations, &mut generator_url, max_bytes);

    let starts_ms = incoming.starts_at_ms.or(incoming.ends_at_ms).unwrap_or(now_ms);
    let default_end_ms = now_ms.saturating_add(transaction.config.alertmanager.resolve_timeout_ms);
    let sent_end_ms = incoming.ends_at_ms.unwrap_or(default_end_ms);

    // A long wait for the metadata service must not resolve an alert, or leave its rule no time to repeat it.
    let is_due = |lifetime_ms: &i64| sent_end_ms.saturating_sub(now_ms) <= lifetime_ms / 2;
    let renewal_ms = incoming.lifetime_ms.filter(is_due);
    let ends_ms = renewal_ms.map_or(sent_end_ms, |lifetime_ms| now_ms.saturating_add(lifetime_ms));
    if ends_ms < starts_ms {
        return Err(Error::Invalid(format!(
            "alert {}: start time must be before end time",
            format_labels(&labels)
        )));
    }
    Ok(Alert {
        fingerprint: Fingerprint::from_labels(&labels),
        labels,
        annotations,
        generator_url,
        starts_ms,
        ends_ms,
        has_default_end: incoming.ends_at_ms.is_none(),
        is_firing: ends_ms > now_ms,
        was_firing: false,
        received_ms: now_ms,
        updated_ms: now_ms,
    })
}

fn put_alert(transaction: &mut Transaction, mut alert: Alert) -> Result<(), Error> {
    let (id, alerts) = (alert.fingerprint.to_string(), &transaction.state.alerts);
    let previous = alerts.get(&id).cloned();
    let reserved = reserved_alerts(&alert.labels);
    let is_full = alerts.bytes() >= MAX_TOTAL_BYTES + reserved * MAX_CROWDED_ALERT_BYTES
        || previous.is_none() && alerts.count() >= MAX_ALERTS + reserved;
    match &previous {
        None if is_full => {
            return Err(Error::Limit(format!(
                "the tenant has reached the limit of {MAX_ALERTS} alerts or {} MiB of alerts; aggregate the \
                 rules that fire the most",
                MAX_TOTAL_BYTES >> 20
            )));
        }
        None => {}
        Some(previous) => {
            // A rejected update would let the alert expire, so keep its old text instead.
            if is_full && alert_bytes(&alert) > alert_bytes(previous) {
                alert.annotations.clone_from(&previous.annotations);
                alert.generator_url.clone_from(&previous.generator_url);
            }
            merge(previous, &mut alert, transaction.now_ms);
        }
    }
    if alert.is_firing != previous.is_some_and(|previous| previous.is_firing) {
        record_transition(transaction, &alert);
    }
    transaction.state.alerts.put(&id, alert);
    Ok(())
}

/// Extends `alert` by the time range of its previous version if the two overlap, as Alertmanager does.
fn merge(previous: &Alert, alert: &mut Alert, now_ms: i64) {
    alert.updated_ms = now_ms.max(previous.updated_ms + 1);
    alert.was_firing = !alert.is_firing && (previous.is_firing || previous.was_firing);
    if previous.is_firing || !alert.is_firing {
        alert.received_ms = previous.received_ms;
    }
    let previous_end_ms =
        if previous.is_firing { previous.ends_ms.max(now_ms + 1) } else { previous.ends_ms };
    let overlaps = |time_ms: i64| previous.starts_ms < time_ms && time_ms < previous_end_ms;
    if overlaps(alert.starts_ms) || overlaps(alert.ends_ms) {
        alert.starts_ms = alert.starts_ms.min(previous.starts_ms);
        if if alert.is_firing { !previous.has_default_end } else { !previous.is_firing } {
            alert.ends_ms = alert.ends_ms.max(previous.ends_ms);
        }
    }
}

fn record_transition(transaction: &mut Transaction, alert: &Alert) {
    let kind = if alert.is_firing { EventKind::AlertFiring } else { EventKind::AlertResolved };
    transaction.record(HistoryEvent {
        alertnames: alert_names([&alert.labels]),
        labels: alert.labels.clone(),
        duration_seconds: (!alert.is_firing)
            .then(|| alert.ends_ms.saturating_sub(alert.starts_ms) as f64 / 1000.0),
        ..HistoryEvent::new(kind)
    });
}

/// Gives `lifetime_ms` from `now_ms` to the firing alerts with one of `names` that have less than half of it left.
/// Returns false if the transaction was full before all were done.
pub(crate) fn extend_alerts(
    transaction: &mut Transaction,
    names: &BTreeSet<String>,
    now_ms: i64,
    lifetime_ms: i64,
) -> bool {
    let is_due = |alert: &&Arc<Alert>| {
        alert.is_firing
            && alert.ends_ms.saturating_sub(now_ms) < lifetime_ms / 2
            && alert.labels.get("alertname").is_some_and(|name| names.contains(name))
    };
    for alert in transaction.state.alerts.clone().values().filter(is_due) {
        if transaction.is_full() {
            return false;
        }
        let alert = Alert { ends_ms: now_ms.saturating_add(lifetime_ms), ..Alert::clone(alert) };
        transaction.state.alerts.put(&alert.fingerprint.to_string(), alert);
    }
    true
}

/// Resolves the alerts that were not sent again in time, until the transaction is full.
///
/// Senders may have been unable to reach Tricord before this process became the lease holder at
/// `holder_since_ms`. An older alert therefore gets its lifetime once more, starting at that time.
pub(super) fn expire_alerts(transaction: &mut Transaction, holder_since_ms: i64) {
    let now_ms = transaction.now_ms;
    let has_expired = |alert: &&Arc<Alert>| {
        let grace_ms = alert.ends_ms.saturating_sub(alert.updated_ms).min(MAX_EXPIRY_GRACE_MS);
        alert.is_firing && now_ms >= alert.ends_ms.max(holder_since_ms + grace_ms)
    };
    for alert in transaction.state.alerts.clone().values().filter(has_expired) {
        if transaction.is_full() {
            return;
        }
        let alert = Alert { is_firing: false, was_firing: true, ..Alert::clone(alert) };
        record_transition(transaction, &alert);
        transaction.state.alerts.put(&alert.fingerprint.to_string(), alert);
    }
}
