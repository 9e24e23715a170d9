//! Opens, updates, acknowledges and resolves pages, and records feedback on them.

use std::collections::BTreeSet;
use std::sync::Arc;

use tricord_alert_routing::LabelSet;
use tricord_api::types::incidents::omit_quotes_of_alert;
use tricord_receivers::NotifiedAlert;

use super::alerts::check_size;
use super::escalation::{notify_recipients, reopen};
use super::flush::unmuted_alerts;
use super::{Transaction, check_author};
use crate::config::OnCallConfig;
use crate::digest::hex_digest;
use crate::error::Error;
use crate::grouping::AlertGroup;
use crate::history::{EventKind, FeedbackVerdict, HistoryEvent};
use crate::muting::MuteChecker;
use crate::state::{
    Acknowledgement, Alert, GroupContent, Page, PageResolution, PageSource, PageSummary, alert_names,
};

/// Maximum size of a tenant's active pages, which is enough for about 5,000 typical ones.
const MAX_TOTAL_BYTES: usize = 8 << 20;
/// The number of alerts that a page keeps, and their maximum size after compression.
const MAX_PAGE_ALERTS: usize = 100;
const MAX_CONTENT_BYTES: usize = 32 << 10;
const MAX_TITLE_CHARS: usize = 200;
const MAX_ACKNOWLEDGEMENT_MS: i64 = 31 * 24 * 3_600_000;

/// Describes the firing alerts of `content`, or all alerts if none is firing.
fn summarize(config: &OnCallConfig, mut content: GroupContent) -> PageSummary {
    if content.alerts.iter().any(NotifiedAlert::is_firing) {
        content.alerts.retain(NotifiedAlert::is_firing);
    }
    // The most severe alerts come first, so that they are not left out.
    content.alerts.sort_by_cached_key(|alert| std::cmp::Reverse(config.severity_rank(&alert.labels)));
    let mut first = content.alerts.first().cloned().unwrap_or_default();
    // The title is copied to the history, where a delete of the quoted lines would not find it.
    omit_quotes_of_alert(&first.labels, &mut first.annotations);
    let mut common_labels = first.labels.clone();
    common_labels
        .retain(|name, value| content.alerts.iter().all(|alert| alert.labels.get(name) == Some(value)));
    let alertnames = alert_names(content.alerts.iter().map(|alert| &alert.labels));
    let title = match first.annotations.get("summary").filter(|summary| !summary.is_empty()) {
        Some(summary) if alertnames.len() == 1 => format!("{}: {summary}", alertnames.join(", ")),
        _ if alertnames.is_empty() => tricord_alert_routing::format_labels(&common_labels),
        _ => alertnames.join(", "),
    };
    let alert_count = content.alerts.len().saturating_add(content.truncated_alerts);
    content.truncate(MAX_PAGE_ALERTS);
    PageSummary {
        title: title.chars().take(MAX_TITLE_CHARS).collect(),
        severity: first.labels.get("severity").cloned().unwrap_or_default(),
        group_labels: content.group_labels.clone(),
        common_labels,
        alertnames,
        alert_count,
        content: content.pack(MAX_CONTENT_BYTES),
    }
}

/// Returns a new page whose first step is due now.
fn open(
    transaction: &mut Transaction,
    source: PageSource,
    [group_id, chain, receiver]: [&str; 3],
    content: GroupContent,
) -> Result<Page, Error> {
    if transaction.state.active_pages.bytes() >= MAX_TOTAL_BYTES {
        return Err(Error::Limit(format!(
            "the tenant has reached the limit of {} MiB of active pages; group alerts by fewer labels",
            MAX_TOTAL_BYTES >> 20
        )));
    }
    let (now_ms, settings) = (transaction.now_ms, transaction.config.on_call.chains.get(chain));
    let settings =
        settings.ok_or_else(|| Error::NotFound(format!("escalation chain {chain:?} not found")))?;
    let page = Page {
        id: hex_digest(&(group_id, now_ms), 6),
        group_id: group_id.to_owned(),
        source,
        chain: chain.to_owned(),
        receiver: receiver.to_owned(),
        group_key: content.group_key.clone(),
        fallback_receiver: settings.fallback_receiver.clone(),
        webhook_timeout_ms: settings.webhook_timeout_ms,
        summary: summarize(&transaction.config.on_call, content),
        alerts_hash: 0,
        opened_ms: now_ms,
        updated_ms: now_ms,
        step: 0,
        position: 0,
        deadline_ms: Some(now_ms),
        is_muted: false,
        notified: BTreeSet::new(),
        acknowledgement: None,
        resolution: None,
    };
    let event = page.event(EventKind::PageOpened, page.summary.title.clone());
    transaction.record(HistoryEvent { receiver: receiver.to_owned(), ..event });
    Ok(page)
}

/// Replaces the alerts of a page. An acknowledged page is reopened if they are more severe than what was
/// acknowledged. A chain that has ended is also restarted for new alerts.
fn update_alerts(transaction: &mut Transaction, page: &mut Page, content: GroupContent) {
    let config = &transaction.config.on_call;
    let previous = std::mem::replace(&mut page.summary, summarize(config, content));
    let was_muted = std::mem::take(&mut page.is_muted);
    let rank = |severity: &str| {
        config.severity_rank(&LabelSet::from([("severity".to_owned(), severity.to_owned())]))
    };
    let known_severity =
        page.acknowledgement.as_ref().map_or(&previous.severity, |acknowledged| &acknowledged.severity);
    let reason = if page.deadline_ms.is_some() {
        return;
    } else if rank(&page.summary.severity) > rank(known_severity) {
        format!("the severity rose to {}", page.summary.severity)
    } else if page.acknowledgement.is_none() && (was_muted || has_new_alerts(&previous, &page.summary)) {
        "new alerts are firing".to_owned()
    } else {
        return;
    };
    reopen(transaction, page, &reason, "");
}

fn has_new_alerts(previous: &PageSummary, current: &PageSummary) -> bool {
    let (known, alerts) = (previous.content.unpack(), current.content.unpack().alerts);
    let is_new = |alert: &NotifiedAlert| known.alerts.iter().all(|other| other.labels != alert.labels);
    current.alert_count > previous.alert_count || known.truncated_alerts == 0 && alerts.iter().any(is_new)
}

/// Resolves a page. If `content` is set, everyone who was notified gets a notification with it. A resolved page is
/// stored for days, so it loses its quotes of logs and spans.
pub(super) fn close(
    transaction: &mut Transaction,
    mut page: Page,
    content: Option<GroupContent>,
    reason: &str,
    actor: &str,
) -> Page {
    page.resolution = Some(PageResolution { by: actor.to_owned(), at_ms: transaction.now_ms });
    (page.deadline_ms, page.is_muted) = (None, false);

    let should_notify = content.is_some();
    let mut content = content.unwrap_or_else(|| page.summary.content.unpack());
    for alert in &mut content.alerts {
        omit_quotes_of_alert(&alert.labels, &mut alert.annotations);
    }
    page.summary.content = summarize(&transaction.config.on_call, content).content;
    if should_notify {
        notify_recipients(transaction, &page, &page.notified);
    }
    let duration_seconds = Some(transaction.seconds_since(page.opened_ms));
    transaction.record(HistoryEvent {
        actor: actor.to_owned(),
        duration_seconds,
        ..page.event(EventKind::PageResolved, reason)
    });
    transaction.state.active_pages.remove(&page.group_id);
    transaction.state.resolved_pages.put(&format!("{:016}-{}", transaction.now_ms, page.id), page.clone());
    page
}

fn hash_alerts(alerts: &[&Alert]) -> u64 {
    alerts
        .iter()
        .fold(0, |hash, alert| hash.rotate_left(5).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ alert.fingerprint.0)
}

/// Opens a page for a group if its receiver has a chain, and an unmuted alert was received by `received_by_ms`.
pub(super) fn open_group_page(
    transaction: &mut Transaction,
    group: &AlertGroup<'_>,
    muting: &MuteChecker<'_>,
    received_by_ms: i64,
) -> Result<(), Error> {
    let (identity, config) = (&group.identity, Arc::clone(&transaction.config));
    let chain = config.on_call.chain_for_receiver(&identity.route.receiver);
    let Some(chain) = chain.filter(|_| transaction.state.active_pages.get(&identity.id).is_none()) else {
        return Ok(());
    };
    let alerts = unmuted_alerts(transaction, group, muting, |alert| alert.is_firing);
    if alerts.iter().any(|alert| alert.received_ms <= received_by_ms) {
        let names = [&identity.id, chain, &identity.route.receiver];
        let page = open(transaction, PageSource::Group, names, identity.content(&alerts))?;
        transaction.state.active_pages.put(&identity.id, Page { alerts_hash: hash_alerts(&alerts), ..page });
    }
    Ok(())
}

/// Brings the page of a group up to date. Pages do not wait for `group_interval`, so that nobody is woken up
/// for alerts that have been resolved or silenced.
pub(super) fn update_group_page(
    transaction: &mut Transaction,
    page: &Page,
    group: &AlertGroup<'_>,
    muting: &MuteChecker<'_>,
) {
    if group.alerts.iter().all(|alert| !alert.is_firing) {
        close(
            transaction,
            page.clone(),
            Some(group.identity.content(&group.alerts)),
            "all alerts are resolved",
            "",
        );
        return;
    }
    let alerts = unmuted_alerts(transaction, group, muting, |alert| alert.is_firing);
    let (is_muted, alerts_hash) = (alerts.is_empty(), hash_alerts(&alerts));
    // The notification of a due step needs the latest annotations.
    let is_due = page.deadline_ms.is_some_and(|deadline_ms| deadline_ms <= transaction.now_ms);
    if alerts_hash != page.alerts_hash || is_due && !is_muted {
        let mut page = Page { alerts_hash, ..page.clone() };
        match is_muted {
            true => page.is_muted = true,
            false => update_alerts(transaction, &mut page, group.identity.content(&alerts)),
        }
        transaction.state.active_pages.put(&group.identity.id, page);
    }
}

/// Opens, updates or resolves the page for a notification of an external Alertmanager. Returns the page's ID,
/// unless the notification resolves a group without a page.
pub(crate) fn receive_webhook(
    transaction: &mut Transaction,
    chain: &str,
    receiver: &str,
    content: GroupContent,
) -> Result<Option<String>, Error> {
    if !transaction.config.on_call.chains.contains_key(chain) {
        return Err(Error::NotFound(format!(
            "escalation chain {chain:?} is not in the on-call configuration"
        )));
    }
    if content.group_key.is_empty() || content.alerts.is_empty() {
        return Err(Error::Invalid(
            "expected Alertmanager's webhook body, with a groupKey and at least one alert".to_owned(),
        ));
    }
    check_author(receiver, "")?;
    check_size(&content.group_labels, &LabelSet::new(), &content.group_key)?;
    content
        .alerts
        .iter()
        .try_for_each(|alert| check_size(&alert.labels, &alert.annotations, &alert.generator_url))?;
    let group_id = hex_digest(&(PageSource::Webhook, &content.group_key, receiver, chain), 12);
    let existing = transaction.state.active_pages.get(&group_id).map(|page| Page::clone(page));
    let page = match (existing, content.alerts.iter().any(NotifiedAlert::is_firing)) {
        (None, false) => return Ok(None),
        // With `max_alerts`, the alerts that are still firing may have been left out.
        (Some(page), false) if content.truncated_alerts > 0 => {
            Page { updated_ms: transaction.now_ms, ..page }
        }
        (Some(page), false) => {
            return Ok(Some(close(transaction, page, Some(content), "all alerts are resolved", "").id));
        }
        (None, true) => open(transaction, PageSource::Webhook, [&group_id, chain, receiver], content)?,
        (Some(mut page), true) => {
            update_alerts(transaction, &mut page, content);
            Page { updated_ms: transaction.now_ms, ..page }
        }
    };
    let id = page.id.clone();
    transaction.state.active_pages.put(&group_id, page);
    Ok(Some(id))
}

fn find_page(transaction: &Transaction, id: &str) -> Result<Page, Error> {
    let page = transaction.state.page(id).map(|page| Page::clone(page));
    page.ok_or_else(|| {
        Error::NotFound("page not found; resolved pages are only kept in the history".to_owned())
    })
}

fn find_active_page(transaction: &Transaction, id: &str, actor: &str) -> Result<Page, Error> {
    check_author(actor, "")?;
    match find_page(transaction, id)? {
        Page { resolution: Some(_), .. } => Err(Error::Conflict("the page is already resolved".to_owned())),
        page => Ok(page),
    }
}

/// Stops the escalation of a page for `duration_ms`, or for the chain's `acknowledgement_timeout`. Without a
/// duration, an existing acknowledgement is left unchanged.
pub(crate) fn acknowledge(
    transaction: &mut Transaction,
    id: &str,
    actor: &str,
    duration_ms: Option<i64>,
) -> Result<Page, Error> {
    let (mut page, now_ms) = (find_active_page(transaction, id, actor)?, transaction.now_ms);
    if duration_ms.is_some_and(|duration_ms| !(1..=MAX_ACKNOWLEDGEMENT_MS).contains(&duration_ms)) {
        return Err(Error::Invalid("the duration must be positive and at most 31 days".to_owned()));
    }
    if duration_ms.is_none()
        && page.acknowledgement.as_ref().is_some_and(|existing| existing.until_ms > now_ms)
    {
        return Ok(page);
    }
    let chain = transaction.config.on_call.chains.get(&page.chain);
    let duration_ms =
        duration_ms.or(chain.map(|chain| chain.acknowledgement_timeout_ms)).unwrap_or(MAX_ACKNOWLEDGEMENT_MS);
    page.acknowledgement = Some(Acknowledgement {
        by: actor.to_owned(),
        at_ms: now_ms,
        until_ms: now_ms.saturating_add(duration_ms),
        severity: page.summary.severity.clone(),
    });
    page.deadline_ms = None;
    let duration_seconds = Some(transaction.seconds_since(page.opened_ms));
    transaction.record(HistoryEvent {
        actor: actor.to_owned(),
        duration_seconds,
        ..page.event(EventKind::PageAcknowledged, "")
    });
    transaction.state.active_pages.put(&page.group_id, page.clone());
    Ok(page)
}

/// Removes the acknowledgement of a page, which restarts its chain.
pub(crate) fn unacknowledge(transaction: &mut Transaction, id: &str, actor: &str) -> Result<Page, Error> {
    let mut page = find_active_page(transaction, id, actor)?;
    if page.acknowledgement.is_some() {
        reopen(transaction, &mut page, "the acknowledgement was removed", actor);
        transaction.state.active_pages.put(&page.group_id, page.clone());
    }
    Ok(page)
}

/// Resolves a page of an external Alertmanager, which reports nothing if its alerts are silenced there.
pub(crate) fn resolve(transaction: &mut Transaction, id: &str, actor: &str) -> Result<Page, Error> {
    check_author(actor, "")?;
    let page = find_page(transaction, id)?;
    if page.resolution.is_some() {
        return Ok(page);
    }
    if page.source == PageSource::Group {
        return Err(Error::Conflict(
            "the alerts of this page are still firing, and it is resolved when they end; acknowledge or silence it instead".to_owned(),
        ));
    }
    let mut content = page.summary.content.unpack();
    content.alerts.iter_mut().for_each(|alert| alert.ends_at_ms = Some(transaction.now_ms));
    Ok(close(transaction, page, Some(content), "resolved by hand", actor))
}

/// A responder's feedback on a page, or on a rule if `page` is empty.
#[derive(Clone, Debug)]
pub(crate) struct AlertFeedback {
    pub(crate) verdict: FeedbackVerdict,
    pub(crate) page: String,
    /// Together with `page`, it selects one of the page's rules.
    pub(crate) alertname: String,
    pub(crate) comment: String,
    pub(crate) actor: String,
}

pub(crate) fn record_feedback(transaction: &mut Transaction, feedback: AlertFeedback) -> Result<(), Error> {
    let AlertFeedback { verdict, page, alertname, comment, actor } = feedback;
    check_author(&actor, &comment)?;
    check_author(&alertname, "")?;
    let mut event = match (page.as_str(), alertname.as_str()) {
        ("", "") => return Err(Error::Invalid("feedback needs a page or an alertname".to_owned())),
        ("", _) => HistoryEvent { message: comment, ..HistoryEvent::new(EventKind::Feedback) },
        (id, _) => find_page(transaction, id)?.event(EventKind::Feedback, comment),
    };
    if !alertname.is_empty() {
        event.alertnames = vec![alertname];
    }
    transaction.record(HistoryEvent { verdict: Some(verdict), actor, ..event });
    Ok(())
}
