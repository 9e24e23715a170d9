//! Brings the episodes of a page up to date with its alerts, whichever source they come from.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use tricord_alert_routing::LabelSet;
use tricord_api::types::incidents::omit_quotes_of_alert;
use tricord_receivers::NotifiedAlert;

use super::Transaction;
use crate::config::OnCallConfig;
use crate::state::{
    EpisodeId, Escalation, EscalationStage, GroupContent, MUTED_REVISION, PackedValue, Page, PageSummary,
    alert_names,
};

/// The number of alerts that a page keeps, and their maximum size after compression.
const MAX_PAGE_ALERTS: usize = 100;
const MAX_CONTENT_BYTES: usize = 32 << 10;
const MAX_TITLE_CHARS: usize = 200;

/// An episode that needs a response unless it is muted.
pub(super) struct Episode {
    pub(super) id: EpisodeId,
    pub(super) received_ms: i64,
    pub(super) is_muted: bool,
    /// `None` if the episode is muted, or if only its ID is known.
    pub(super) alert: Option<NotifiedAlert>,
}

/// The current episodes of a page, and the timers of their source.
pub(super) struct PageAlerts {
    pub(super) group_key: String,
    pub(super) group_labels: LabelSet,
    pub(super) episodes: Vec<Episode>,
    /// The number of further alerts, about which nothing is known.
    pub(super) unknown_count: usize,
    /// Whether all unmuted episodes have ended, and only need to be announced.
    pub(super) have_ended: bool,
    pub(super) group_wait_ms: i64,
    pub(super) group_interval_ms: i64,
    pub(super) repeat_interval_ms: i64,
}

impl PageAlerts {
    pub(super) fn unmuted(&self) -> impl Iterator<Item = &Episode> {
        self.episodes.iter().filter(|episode| !episode.is_muted)
    }

    /// Returns the alerts of `episodes`, in that order.
    pub(super) fn content<'a>(&self, episodes: impl Iterator<Item = &'a Episode>) -> GroupContent {
        let mut content = GroupContent {
            group_key: self.group_key.clone(),
            group_labels: self.group_labels.clone(),
            alerts: Vec::new(),
            truncated_alerts: self.unknown_count,
        };
        for episode in episodes {
            match &episode.alert {
                Some(alert) => content.alerts.push(alert.clone()),
                None => content.truncated_alerts += 1,
            }
        }
        content
    }
}

impl Episode {
    pub(super) fn severity_rank(&self, config: &OnCallConfig) -> usize {
        self.alert.as_ref().map_or(0, |alert| config.severity_rank(&alert.labels))
    }
}

/// Returns the stored form of as many of the first alerts as fit into a page or one of its notifications.
pub(super) fn pack_content(mut content: GroupContent) -> PackedValue<GroupContent> {
    content.truncate(MAX_PAGE_ALERTS);
    content.pack(MAX_CONTENT_BYTES)
}

/// Describes the firing alerts of `content`, or all alerts if none is firing.
pub(super) fn summarize(config: &OnCallConfig, mut content: GroupContent) -> PageSummary {
    if content.alerts.iter().any(NotifiedAlert::is_firing) {
        content.alerts.retain(NotifiedAlert::is_firing);
    }
    // The most severe alerts come first, so that truncation keeps them.
    content.alerts.sort_by_cached_key(|alert| Reverse(config.severity_rank(&alert.labels)));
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
    PageSummary {
        title: title.chars().take(MAX_TITLE_CHARS).collect(),
        severity: first.labels.get("severity").cloned().unwrap_or_default(),
        group_labels: content.group_labels.clone(),
        common_labels,
        alertnames,
        alert_count: content.alerts.len().saturating_add(content.truncated_alerts),
        content: pack_content(content),
    }
}

/// Returns the alerts of a page's summary and its former alerts, except for those in `current`. They have no quotes of logs
/// and spans.
pub(super) fn find_former_alerts(page: &Page, current: &GroupContent) -> GroupContent {
    let mut former = page.progress.former_alerts.as_ref().map(PackedValue::unpack).unwrap_or_default();
    let mut alerts = page.summary.content.unpack().alerts;
    alerts.append(&mut former.alerts);

    let current_labels: BTreeSet<&LabelSet> = current.alerts.iter().map(|alert| &alert.labels).collect();
    alerts.retain(|alert| !current_labels.contains(&alert.labels));
    // Two sites can report the same alert.
    let mut seen = BTreeSet::new();
    alerts.retain(|alert| seen.insert(alert.labels.clone()));

    for alert in &mut alerts {
        omit_quotes_of_alert(&alert.labels, &mut alert.annotations);
    }
    GroupContent { alerts, ..former }
}

/// Replaces the summary of a page, and keeps the alerts that leave it. The title describes the unacknowledged alerts.
fn update_summary(transaction: &Transaction, page: &mut Page, alerts: &PageAlerts) {
    let config = &transaction.config.on_call;
    let is_acknowledged = |episode: &&Episode| {
        let mut escalations = page.progress.escalations.iter();
        escalations
            .any(|one| one.is_acknowledged_at(transaction.now_ms) && one.episodes.contains_key(&episode.id))
    };
    let (acknowledged, open): (Vec<&Episode>, Vec<&Episode>) = alerts.unmuted().partition(is_acknowledged);
    let content = alerts.content(open.iter().chain(&acknowledged).copied());

    let former = find_former_alerts(page, &content);
    page.progress.former_alerts = (former != GroupContent::default()).then(|| pack_content(former));
    page.summary = summarize(config, content);

    if !acknowledged.is_empty() && open.iter().any(|episode| episode.alert.is_some()) {
        page.summary.title = summarize(config, alerts.content(open.into_iter())).title;
    }
}

/// Removes the episodes that have ended or are muted from their escalations, and queues the new ones for the first
/// step. A page whose alerts are all muted keeps its episodes and its summary, so that it can still be acknowledged.
pub(super) fn track_alerts(transaction: &Transaction, page: &mut Page, alerts: &PageAlerts) {
    let (config, now_ms) = (&transaction.config.on_call, transaction.now_ms);
    let is_muted = alerts.unmuted().next().is_none();
    let was_muted = std::mem::replace(&mut page.is_muted, is_muted);
    let progress = &mut page.progress;

    let arrivals_ms = alerts.unmuted().map(|episode| episode.received_ms);
    let next_revision = arrivals_ms.fold(now_ms.max(progress.revision + 1), i64::max);
    let mut untracked: HashMap<EpisodeId, &Episode> =
        alerts.episodes.iter().map(|episode| (episode.id, episode)).collect();

    for escalation in &mut progress.escalations {
        if let Some(revision) = escalation.episodes.remove(&EpisodeId::UNTRACKED) {
            let known = alerts.episodes.iter().filter(|episode| episode.received_ms <= revision);
            escalation.episodes.extend(known.map(|episode| (episode.id, revision)));
        }

        let is_acknowledged = escalation.is_acknowledged_at(now_ms);
        escalation.episodes.retain(|id, revision| {
            let Some(episode) = untracked.get(id) else { return false };
            if is_acknowledged && !is_muted {
                if episode.is_muted {
                    *revision = MUTED_REVISION;
                } else if *revision == MUTED_REVISION {
                    (*revision, progress.revision) = (next_revision, next_revision);
                }
            }

            let has_been_muted = episode.is_muted || was_muted || *revision == MUTED_REVISION;
            let is_kept = is_muted || is_acknowledged || !has_been_muted;
            if is_kept {
                untracked.remove(id);
            }
            is_kept
        });
    }

    let next_batch_ms = progress.batch_ms.saturating_add(alerts.group_interval_ms);
    let first_step_ms = |episode: &Episode| {
        let waited_ms =
            episode.received_ms.saturating_add(alerts.group_wait_ms.min(alerts.group_interval_ms));
        if episode.severity_rank(config) > progress.batch_severity_rank {
            now_ms
        } else if was_muted || episode.received_ms < progress.batch_ms {
            // A mute has already delayed this episode, or had suspended the whole page.
            waited_ms
        } else {
            waited_ms.max(next_batch_ms)
        }
    };
    untracked.retain(|_, episode| !episode.is_muted);
    if let Some(due_ms) = untracked.values().copied().map(first_step_ms).min() {
        let episodes: BTreeMap<_, _> = untracked.keys().map(|id| (*id, next_revision)).collect();
        progress.revision = next_revision;
        progress.escalations.push(Escalation {
            stage: EscalationStage::Waiting,
            since_ms: now_ms,
            due_ms,
            episodes,
        });
    }

    let repeat_ms = now_ms.saturating_add(repeat_interval_ms(config, page, alerts));
    let is_closing = alerts.have_ended && alerts.episodes.iter().all(|episode| !episode.is_muted);
    for escalation in &mut page.progress.escalations {
        match escalation.stage {
            EscalationStage::Waiting if is_closing => escalation.due_ms = now_ms,
            EscalationStage::Ended => escalation.due_ms = escalation.due_ms.min(repeat_ms),
            _ => {}
        }
    }
    page.progress.merge_escalations();
    page.progress.is_summary_stale = false;
    if !is_muted {
        update_summary(transaction, page, alerts);
    }
}

/// Returns the pause after the end of a chain. An unanswered page is never quiet for longer than an acknowledged one.
pub(super) fn repeat_interval_ms(config: &OnCallConfig, page: &Page, alerts: &PageAlerts) -> i64 {
    let timeout_ms = page.find_chain(config).map(|chain| chain.acknowledgement_timeout_ms);
    alerts.repeat_interval_ms.min(timeout_ms.unwrap_or(page.webhook_timeout_ms))
}
