//! The record of a page: one episode of an alert group that escalates until it is acknowledged or resolved.
//!
//! [`PageProgress`] has the state of each alert. The fields `position`, `deadline_ms` and `acknowledgement` sum it up for
//! the whole page. Release 0.3.0 continues from them, and drops the progress when it writes the record.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tricord_alert_routing::{Fingerprint, LabelSet};
use tricord_api::types::on_call::{PageRecipient, PageSource, PageState};

use super::outbox::GroupContent;
use super::page_progress::{EpisodeId, Escalation, EscalationStage, PageProgress, SourceReport};
use super::record::PackedValue;
use crate::config::{EscalationChain, OnCallConfig};
use crate::history::{EventKind, HistoryEvent};

/// Suspends the escalation of a page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Acknowledgement {
    pub(crate) by: String,
    pub(crate) at_ms: i64,
    pub(crate) until_ms: i64,
    /// The page's severity. Release 0.3.0 reopens the page at a higher one.
    pub(crate) severity: String,
}

/// The end of a page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PageResolution {
    /// Empty unless a user resolved the page.
    pub(crate) by: String,
    pub(crate) at_ms: i64,
}

/// A description of the alerts of a page.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct PageSummary {
    pub(crate) title: String,
    /// The highest severity of the firing alerts, or an empty string.
    pub(crate) severity: String,
    pub(crate) group_labels: LabelSet,
    pub(crate) common_labels: LabelSet,
    pub(crate) alertnames: Vec<String>,
    pub(crate) alert_count: usize,
    pub(crate) content: PackedValue<GroupContent>,
}

/// A page and the progress of its escalation.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) id: String,
    pub(crate) group_id: String,
    pub(crate) source: PageSource,
    pub(crate) chain: String,
    /// The receiver that the group is routed to, in Tricord or in the external Alertmanager.
    pub(crate) receiver: String,
    /// The group key when the page was opened. Receivers identify incidents by it, so it never changes.
    pub(crate) group_key: String,
    /// The chain's settings that still apply if it is removed from the configuration.
    pub(crate) fallback_receiver: String,
    pub(crate) webhook_timeout_ms: i64,
    pub(crate) summary: PageSummary,
    /// Identifies the alerts of a group that `summary` and `progress` describe.
    pub(crate) alerts_hash: u64,
    pub(crate) opened_ms: i64,
    /// When the last webhook request arrived.
    pub(crate) updated_ms: i64,
    /// The number of steps that have notified someone or called a hook.
    pub(crate) step: usize,
    /// The next step of the unacknowledged alerts that have come the least far, counting through all rounds.
    pub(crate) position: usize,
    /// When the next step is due. `None` while the page is acknowledged.
    pub(crate) deadline_ms: Option<i64>,
    /// Whether all firing alerts are muted, which suspends the escalation.
    pub(crate) is_muted: bool,
    pub(crate) notified: BTreeSet<PageRecipient>,
    /// The acknowledgement that expires first, if all alerts have one.
    pub(crate) acknowledgement: Option<Acknowledgement>,
    pub(crate) resolution: Option<PageResolution>,
    #[serde(default, skip_serializing_if = "PageProgress::is_empty")]
    pub(crate) progress: PageProgress,
}

impl Page {
    /// Returns a copy of an active page to change. If its progress is missing, it is derived from the other fields.
    pub(crate) fn to_tracked(&self) -> Self {
        if !self.progress.is_empty() {
            return self.clone();
        }

        // Alerts that arrived after `since_ms` may be unknown to the responders, so they count as new.
        let (stage, since_ms, due_ms) = match (&self.acknowledgement, self.deadline_ms) {
            (Some(Acknowledgement { by, at_ms, until_ms, .. }), _) => {
                (EscalationStage::Acknowledged(by.clone()), *at_ms, *until_ms)
            }
            (None, Some(deadline_ms)) => {
                (EscalationStage::Running(self.position), self.opened_ms, deadline_ms)
            }
            (None, None) => (EscalationStage::Ended, self.opened_ms, i64::MAX),
        };
        let episodes = BTreeMap::from([(EpisodeId::UNTRACKED, since_ms)]);
        let names = self.notified.iter().map(|recipient| recipient.name().to_owned());

        let progress = PageProgress {
            escalations: vec![Escalation { stage, since_ms, due_ms, episodes }],
            revision: since_ms,
            announced_revision: since_ms,
            batch_ms: self.opened_ms,
            batch_severity_rank: 0,
            notified_revisions: names.map(|name| (name, since_ms)).collect(),
            reached: vec![
                self.notified.clone();
                if self.acknowledgement.is_some() { 0 } else { self.position }
            ],
            reports: Vec::from_iter((self.source == PageSource::Webhook).then(|| self.summary_as_report())),
            ..PageProgress::default()
        };
        Self { progress, ..self.clone() }
    }

    fn summary_as_report(&self) -> SourceReport {
        let content = self.summary.content.unpack();
        let starts_ms =
            content.alerts.iter().map(|alert| (Fingerprint::from_labels(&alert.labels), alert.starts_at_ms));
        SourceReport {
            sender: String::new(),
            updated_ms: self.updated_ms,
            starts_ms: starts_ms.collect(),
            unlisted_count: content.truncated_alerts,
            content: self.summary.content.clone(),
        }
    }

    /// Updates the fields that sum up the progress.
    pub(crate) fn sum_up_progress(&mut self) {
        self.progress.merge_escalations();
        let escalations = &self.progress.escalations;
        let next = escalations.iter().min_by_key(|escalation| escalation.due_ms);

        let positions = escalations.iter().filter_map(|escalation| match escalation.stage {
            EscalationStage::Running(position) => Some(position),
            EscalationStage::Waiting | EscalationStage::Ended => Some(0),
            EscalationStage::Acknowledged(_) => None,
        });
        let position = positions.min();

        self.position = position.unwrap_or(0);
        self.deadline_ms = position.and(next).map(|escalation| escalation.due_ms);
        self.acknowledgement = match next {
            Some(Escalation { stage: EscalationStage::Acknowledged(by), since_ms, due_ms, .. })
                if position.is_none() =>
            {
                let severity = self.summary.severity.clone();
                Some(Acknowledgement { by: by.clone(), at_ms: *since_ms, until_ms: *due_ms, severity })
            }
            _ => None,
        };
    }

    /// Returns the page's chain, unless it was removed or no longer lists the page's receiver.
    pub(crate) fn find_chain<'a>(&self, config: &'a OnCallConfig) -> Option<&'a EscalationChain> {
        let chain = config.chains.get(&self.chain)?;
        (self.source == PageSource::Webhook || chain.receivers.contains(&self.receiver)).then_some(chain)
    }

    pub(crate) fn state(&self) -> PageState {
        match (&self.resolution, &self.acknowledgement) {
            (Some(_), _) => PageState::Resolved,
            (None, Some(_)) => PageState::Acknowledged,
            (None, None) => PageState::Open,
        }
    }

    /// Returns a history event about this page.
    pub(crate) fn event(&self, kind: EventKind, message: impl Into<String>) -> HistoryEvent {
        HistoryEvent {
            page: self.id.clone(),
            chain: self.chain.clone(),
            alertnames: self.summary.alertnames.clone(),
            labels: self.summary.group_labels.clone(),
            message: message.into(),
            ..HistoryEvent::new(kind)
        }
    }
}
