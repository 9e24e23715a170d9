//! The pages of external Alertmanagers.
//!
//! The Alertmanagers of several sites send the same group key, and so do the replicas of one cluster. Their
//! `externalURL` does not distinguish these cases: replicas usually differ in it, and sites can share it. A page therefore
//! keeps the last report of each source, and a notification replaces a report only if it evidently continues it.
//! In doubt, the report stays until `webhook_timeout`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use tricord_alert_routing::Fingerprint;
use tricord_receivers::NotifiedAlert;

use super::alerts::MAX_EXPIRY_GRACE_MS;
use super::escalation::{self, Roster};
use super::page_alerts::{Episode, PageAlerts, pack_content, track_alerts};
use super::shortening::{MAX_ALERT_BYTES, shorten_alert, shorten_labels, shorten_text};
use super::{MAX_NAME_BYTES, Transaction, check_author, pages};
use crate::config::OnCallConfig;
use crate::digest::hex_digest;
use crate::error::Error;
use crate::state::{EpisodeId, GroupContent, Page, PageSource, SourceReport};

/// Maximum size of the reports of a page. One report with the maximum number of alerts fits. The escalations
/// double the size of the record, which must fit into a commit together with other changes.
const MAX_REPORT_BYTES: usize = 768 << 10;
/// The approximate size of an entry of [`SourceReport::starts_ms`].
const LISTED_ALERT_BYTES: usize = 36;

/// The body of an external Alertmanager's request.
#[derive(Clone, Debug, Default)]
pub(crate) struct WebhookNotification {
    pub(crate) receiver: String,
    /// The `externalURL`, or an empty string.
    pub(crate) sender: String,
    /// An alert without a start has 0 instead.
    pub(crate) content: GroupContent,
}

/// Opens, updates or resolves the page for a notification of an external Alertmanager. Returns the page's ID,
/// unless the notification resolves a group without a page.
pub(crate) fn receive_webhook(
    transaction: &mut Transaction,
    chain: &str,
    notification: WebhookNotification,
) -> Result<Option<String>, Error> {
    let WebhookNotification { receiver, sender, mut content } = validate(transaction, chain, notification)?;
    let group_id = hex_digest(&(PageSource::Webhook, &content.group_key, &receiver, chain), 12);
    let existing = transaction.state.active_pages.get(&group_id).map(|page| page.to_tracked());
    let now_ms = transaction.now_ms;

    // The default must not change, or every repeat would be a new episode.
    let default_start_ms = existing.as_ref().map_or(now_ms, |page| page.opened_ms);
    for alert in content.alerts.iter_mut().filter(|alert| alert.starts_at_ms == 0) {
        alert.starts_at_ms = default_start_ms;
    }

    let previous = existing.as_ref().map_or(&[][..], |page| page.progress.reports.as_slice());
    let reports = merge_reports(transaction, previous, sender, &content);
    if reports.is_empty() {
        let close = |page| pages::close(transaction, page, Some(content), "all alerts are resolved", "").id;
        return Ok(existing.map(close));
    }
    check_size(transaction, previous, &reports)?;

    let alerts = to_page_alerts(&reports, now_ms);
    let mut page = match existing {
        None => pages::open(transaction, PageSource::Webhook, [&group_id, chain, &receiver], &alerts)?,
        Some(mut page) => {
            track_alerts(transaction, &mut page, &alerts);
            page
        }
    };
    (page.updated_ms, page.progress.reports) = (now_ms, reports);
    let id = page.id.clone();
    escalation::store(transaction, page);
    Ok(Some(id))
}

/// Checks a notification, and shortens its oversized parts.
fn validate(
    transaction: &Transaction,
    chain: &str,
    mut notification: WebhookNotification,
) -> Result<WebhookNotification, Error> {
    if !transaction.config.on_call.chains.contains_key(chain) {
        return Err(Error::NotFound(format!(
            "escalation chain {chain:?} is not in the on-call configuration"
        )));
    }
    let content = &mut notification.content;
    if content.group_key.is_empty() || content.alerts.is_empty() {
        return Err(Error::Invalid(
            "expected Alertmanager's webhook body, with a groupKey and at least one alert".to_owned(),
        ));
    }
    check_author(&notification.receiver, "")?;

    shorten_text(&mut notification.sender, MAX_NAME_BYTES);
    shorten_labels(&mut content.group_labels);
    shorten_text(&mut content.group_key, MAX_ALERT_BYTES);
    for alert in &mut content.alerts {
        shorten_alert(&mut alert.labels, &mut alert.annotations, &mut alert.generator_url, MAX_ALERT_BYTES);
    }
    Ok(notification)
}

/// Returns the reports of a page after a notification with `content`.
fn merge_reports(
    transaction: &Transaction,
    previous: &[SourceReport],
    sender: String,
    content: &GroupContent,
) -> Vec<SourceReport> {
    let listed: BTreeMap<Fingerprint, &NotifiedAlert> =
        content.alerts.iter().map(|alert| (Fingerprint::from_labels(&alert.labels), alert)).collect();

    // Alertmanager lists the whole group, so its notifications overlap unless they are truncated.
    let is_own = |report: &SourceReport| {
        let is_truncated = report.unlisted_count > 0 || content.truncated_alerts > 0;
        (report.sender == sender || report.sender.is_empty())
            && (is_truncated || report.starts_ms.keys().any(|fingerprint| listed.contains_key(fingerprint)))
    };
    let has_own = previous.iter().any(is_own);
    let (replaced, mut reports): (Vec<_>, Vec<_>) = previous
        .iter()
        .cloned()
        .partition(|report| is_own(report) || is_from_replica(report, &listed, has_own));

    let updated_ms = transaction.now_ms;
    if content.alerts.iter().any(NotifiedAlert::is_firing) {
        let firing = listed.iter().filter(|(_, alert)| alert.is_firing());
        reports.push(SourceReport {
            sender,
            updated_ms,
            starts_ms: firing.map(|(fingerprint, alert)| (*fingerprint, alert.starts_at_ms)).collect(),
            unlisted_count: content.truncated_alerts,
            content: pack_content(order_firing_alerts(&transaction.config.on_call, content, &replaced)),
        });
    } else if content.truncated_alerts > 0 {
        // With `max_alerts`, the alerts that are still firing may have been omitted.
        reports.extend(replaced.into_iter().map(|report| SourceReport { updated_ms, ..report }));
    }
    reports
}

/// Returns whether a notification resolves an episode of another sender's report, which makes the two senders replicas.
/// If its sender has an own report, two sites may have the same alert, so it must also come from the same Prometheus.
fn is_from_replica(
    report: &SourceReport,
    listed: &BTreeMap<Fingerprint, &NotifiedAlert>,
    has_own: bool,
) -> bool {
    let ended = report.starts_ms.iter().filter_map(|(fingerprint, start_ms)| {
        listed.get(fingerprint).filter(|alert| !alert.is_firing() && alert.starts_at_ms == *start_ms)
    });
    let generators: HashSet<&str> = ended.map(|alert| alert.generator_url.as_str()).collect();

    let has_same_generator = |alert: &NotifiedAlert| {
        !alert.generator_url.is_empty() && generators.contains(alert.generator_url.as_str())
    };
    !generators.is_empty() && (!has_own || report.content.unpack().alerts.iter().any(has_same_generator))
}

/// Returns the firing alerts of `content`. The new and the most severe ones come first, so that truncation keeps them.
fn order_firing_alerts(
    config: &OnCallConfig,
    content: &GroupContent,
    previous: &[SourceReport],
) -> GroupContent {
    let mut firing = content.clone();
    firing.alerts.retain(NotifiedAlert::is_firing);
    firing.alerts.sort_by_cached_key(|alert| {
        let fingerprint = Fingerprint::from_labels(&alert.labels);
        let is_known =
            previous.iter().any(|report| report.starts_ms.get(&fingerprint) == Some(&alert.starts_at_ms));
        (is_known, Reverse(config.severity_rank(&alert.labels)))
    });
    firing
}

/// Rejects the growth of a page that is too large, or of any page if all together are.
fn check_size(
    transaction: &Transaction,
    previous: &[SourceReport],
    reports: &[SourceReport],
) -> Result<(), Error> {
    let size = |report: &SourceReport| {
        report.sender.len() + report.content.bytes() + report.starts_ms.len() * LISTED_ALERT_BYTES
    };
    let bytes: usize = reports.iter().map(size).sum();
    if bytes <= previous.iter().map(size).sum::<usize>() {
        return Ok(());
    }

    if bytes > MAX_REPORT_BYTES {
        return Err(Error::Limit(format!(
            "the alerts of this page exceed the limit of {} KiB; add a label that identifies the site to group_by",
            MAX_REPORT_BYTES >> 10
        )));
    }
    // The reserve keeps existing pages working when no new one fits.
    pages::check_total_size(transaction, 2 * pages::MAX_TOTAL_BYTES)
}

/// Combines the reports of a page. Alertmanager has already applied `group_wait` and `group_interval`.
fn to_page_alerts(reports: &[SourceReport], now_ms: i64) -> PageAlerts {
    let mut alerts = PageAlerts {
        group_key: String::new(),
        group_labels: BTreeMap::new(),
        episodes: Vec::new(),
        unknown_count: 0,
        have_ended: false,
        group_wait_ms: 0,
        group_interval_ms: 0,
        repeat_interval_ms: i64::MAX,
    };
    let mut ids = HashSet::new();
    let mut add = |fingerprint: Fingerprint, start_ms: i64, alert: Option<NotifiedAlert>| {
        let id = EpisodeId::new(fingerprint, start_ms);
        if ids.insert(id) {
            alerts.episodes.push(Episode { id, received_ms: start_ms.min(now_ms), is_muted: false, alert });
        }
    };

    for report in reports.iter().rev() {
        let content = report.content.unpack();
        (alerts.group_key, alerts.group_labels) = (content.group_key, content.group_labels);
        for alert in content.alerts {
            add(Fingerprint::from_labels(&alert.labels), alert.starts_at_ms, Some(alert));
        }
        for (fingerprint, start_ms) in &report.starts_ms {
            add(*fingerprint, *start_ms, None);
        }
    }

    // One episode represents all unlisted alerts. It is new whenever their number changes.
    let unlisted_count: usize = reports.iter().map(|report| report.unlisted_count).sum();
    if unlisted_count > 0 {
        add(Fingerprint(unlisted_count as u64), 0, None);
        alerts.unknown_count = unlisted_count - 1;
    }
    alerts
}

/// Drops the reports that were not repeated in time, and runs the due steps of a page. This process has held the lease
/// since `holder_since_ms`.
pub(super) fn update(transaction: &mut Transaction, page: &Page, roster: &mut Roster, holder_since_ms: i64) {
    let (now_ms, chain) = (transaction.now_ms, page.find_chain(&transaction.config.on_call));
    let timeout_ms = chain.map_or(page.webhook_timeout_ms, |chain| chain.webhook_timeout_ms);
    // Like an alert, a report gets time for an update after an outage or a clock jump.
    let grace_end_ms = holder_since_ms + timeout_ms.min(MAX_EXPIRY_GRACE_MS);
    let is_current =
        |report: &SourceReport| now_ms < report.updated_ms.saturating_add(timeout_ms).max(grace_end_ms);
    if page.progress.reports.iter().all(is_current) && !escalation::needs_update(transaction, page, roster) {
        return;
    }

    let mut page = page.to_tracked();
    page.progress.reports.retain(is_current);
    if page.progress.reports.is_empty() {
        // The alerts may still be firing, so no notification claims that they are resolved.
        pages::close(transaction, page, None, "Alertmanager sent no update within webhook_timeout", "");
        return;
    }

    let alerts = to_page_alerts(&page.progress.reports, now_ms);
    track_alerts(transaction, &mut page, &alerts);
    escalation::escalate(transaction, page, &alerts, roster);
}
