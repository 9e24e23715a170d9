//! Opens, acknowledges and resolves pages, and records feedback on them.

use std::collections::{BTreeMap, BTreeSet};

use tricord_api::types::incidents::omit_quotes_of_alert;

use super::escalation::{notify_recipients, store};
use super::page_alerts::{PageAlerts, find_former_alerts, pack_content, summarize};
use super::{Transaction, check_author};
use crate::digest::hex_digest;
use crate::error::Error;
use crate::history::{EventKind, FeedbackVerdict, HistoryEvent};
use crate::state::{
    Escalation, EscalationStage, GroupContent, Page, PageProgress, PageResolution, PageSource,
};

/// No page is opened if a tenant's active pages have this size, which is enough for about 4,000 typical ones.
pub(super) const MAX_TOTAL_BYTES: usize = 8 << 20;
const MAX_ACKNOWLEDGEMENT_MS: i64 = 31 * 24 * 3_600_000;

pub(super) fn check_total_size(transaction: &Transaction, max_bytes: usize) -> Result<(), Error> {
    if transaction.state.active_pages.bytes() >= max_bytes {
        return Err(Error::Limit(format!(
            "the tenant has reached the limit of {} MiB of active pages; group alerts by fewer labels",
            max_bytes >> 20
        )));
    }
    Ok(())
}

/// Returns a new page whose first step is due now.
pub(super) fn open(
    transaction: &mut Transaction,
    source: PageSource,
    [group_id, chain, receiver]: [&str; 3],
    alerts: &PageAlerts,
) -> Result<Page, Error> {
    check_total_size(transaction, MAX_TOTAL_BYTES)?;
    let (now_ms, settings) = (transaction.now_ms, transaction.config.on_call.chains.get(chain));
    let settings =
        settings.ok_or_else(|| Error::NotFound(format!("escalation chain {chain:?} not found")))?;

    let revision = alerts.unmuted().map(|episode| episode.received_ms).fold(now_ms, i64::max);
    let episodes = alerts.unmuted().map(|episode| (episode.id, revision)).collect();
    let escalation =
        Escalation { stage: EscalationStage::Running(0), since_ms: now_ms, due_ms: now_ms, episodes };
    let progress = PageProgress {
        escalations: vec![escalation],
        revision,
        announced_revision: revision,
        ..PageProgress::default()
    };

    let page = Page {
        id: hex_digest(&(group_id, now_ms), 6),
        group_id: group_id.to_owned(),
        source,
        chain: chain.to_owned(),
        receiver: receiver.to_owned(),
        group_key: alerts.group_key.clone(),
        fallback_receiver: settings.fallback_receiver.clone(),
        webhook_timeout_ms: settings.webhook_timeout_ms,
        summary: summarize(&transaction.config.on_call, alerts.content(alerts.unmuted())),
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
        progress,
    };
    let event = page.event(EventKind::PageOpened, page.summary.title.clone());
    transaction.record(HistoryEvent { receiver: receiver.to_owned(), ..event });
    Ok(page)
}

/// Resolves a page. If `content` is set, everyone who was notified gets a notification with it and the page's
/// former alerts. Otherwise only the page's incidents in paging services are closed. A resolved page is stored for days,
/// so it loses its quotes of logs and spans.
pub(super) fn close(
    transaction: &mut Transaction,
    mut page: Page,
    content: Option<GroupContent>,
    reason: &str,
    actor: &str,
) -> Page {
    page.resolution = Some(PageResolution { by: actor.to_owned(), at_ms: transaction.now_ms });

    let is_withdrawn = content.is_none();
    let mut content = content.unwrap_or_else(|| page.summary.content.unpack());
    for alert in &mut content.alerts {
        omit_quotes_of_alert(&alert.labels, &mut alert.annotations);
    }
    let former = find_former_alerts(&page, &content);
    page.summary.content = summarize(&transaction.config.on_call, content).content;
    (page.deadline_ms, page.is_muted, page.progress) = (None, false, PageProgress::default());

    let mut ended = page.summary.content.unpack();
    ended.alerts.extend(former.alerts);
    ended.truncated_alerts = ended.truncated_alerts.saturating_add(former.truncated_alerts);
    for alert in &mut ended.alerts {
        alert.ends_at_ms.get_or_insert(transaction.now_ms);
    }
    let ended = pack_content(ended).unpack();
    notify_recipients(transaction, &page, ended, &page.notified, is_withdrawn);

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
        page => Ok(page.to_tracked()),
    }
}

/// Stops the escalation of the alerts that `actor` knows: those up to `shown_revision`, or else those of the actor's last
/// notification. It lasts for `duration_ms`, or for the chain's `acknowledgement_timeout`. Without a duration, nothing
/// changes if these alerts are all acknowledged, and no acknowledgement is shortened.
pub(crate) fn acknowledge(
    transaction: &mut Transaction,
    id: &str,
    actor: &str,
    shown_revision: Option<i64>,
    duration_ms: Option<i64>,
) -> Result<Page, Error> {
    let (mut page, now_ms) = (find_active_page(transaction, id, actor)?, transaction.now_ms);
    if duration_ms.is_some_and(|duration_ms| !(1..=MAX_ACKNOWLEDGEMENT_MS).contains(&duration_ms)) {
        return Err(Error::Invalid("the duration must be positive and at most 31 days".to_owned()));
    }
    let revision = page.progress.seen_revision(actor, shown_revision);
    let is_unchanged =
        |escalation: &Escalation| duration_ms.is_none() && escalation.is_acknowledged_at(now_ms);
    if page.progress.escalations_up_to(revision).all(is_unchanged) {
        return Ok(page);
    }

    let timeout_ms =
        transaction.config.on_call.chains.get(&page.chain).map(|chain| chain.acknowledgement_timeout_ms);
    let due_ms = now_ms.saturating_add(duration_ms.or(timeout_ms).unwrap_or(MAX_ACKNOWLEDGEMENT_MS));
    let mut episodes = BTreeMap::new();
    for escalation in &mut page.progress.escalations {
        if !is_unchanged(escalation) || escalation.due_ms < due_ms {
            episodes.extend(escalation.episodes.extract_if(.., |_, joined| *joined <= revision));
        }
    }
    let stage = EscalationStage::Acknowledged(actor.to_owned());
    page.progress.escalations.push(Escalation { stage, since_ms: now_ms, due_ms, episodes });
    page.sum_up_progress();
    page.progress.is_summary_stale = page.acknowledgement.is_none();

    let duration_seconds = Some(transaction.seconds_since(page.opened_ms));
    let message = if page.acknowledgement.is_none() { "other alerts keep escalating" } else { "" };
    transaction.record(HistoryEvent {
        actor: actor.to_owned(),
        duration_seconds,
        ..page.event(EventKind::PageAcknowledged, message)
    });
    store(transaction, page.clone());
    Ok(page)
}

/// Removes the acknowledgements of a page, which restarts the chain for their alerts.
pub(crate) fn unacknowledge(transaction: &mut Transaction, id: &str, actor: &str) -> Result<Page, Error> {
    let mut page = find_active_page(transaction, id, actor)?;
    if !page.progress.escalations.iter().any(Escalation::has_acknowledgement) {
        return Ok(page);
    }

    for escalation in page.progress.escalations.iter_mut().filter(|one| one.has_acknowledgement()) {
        escalation.restart(transaction.now_ms);
    }
    page.sum_up_progress();

    let event = page.event(EventKind::PageReopened, "the acknowledgement was removed");
    transaction.record(HistoryEvent { actor: actor.to_owned(), ..event });
    store(transaction, page.clone());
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
