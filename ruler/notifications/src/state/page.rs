//! The record of a page: one episode of an alert group that escalates until it is acknowledged or resolved.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tricord_alert_routing::LabelSet;
use tricord_api::types::on_call::{PageRecipient, PageSource, PageState};

use super::outbox::GroupContent;
use super::record::PackedValue;
use crate::history::{EventKind, HistoryEvent};

/// Suspends the escalation of a page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Acknowledgement {
    pub(crate) by: String,
    pub(crate) at_ms: i64,
    pub(crate) until_ms: i64,
    /// The page's severity at that time. A higher one reopens the page.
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
    /// Identifies the alerts of a group that `summary` describes.
    pub(crate) alerts_hash: u64,
    pub(crate) opened_ms: i64,
    /// When the last webhook request arrived.
    pub(crate) updated_ms: i64,
    /// The number of steps that have notified someone or called a hook.
    pub(crate) step: usize,
    /// The index of the next step, counting through all rounds of the chain.
    pub(crate) position: usize,
    /// When the next step is due. `None` while the page is acknowledged, and after the chain has ended.
    pub(crate) deadline_ms: Option<i64>,
    /// Whether all firing alerts are muted, which suspends the escalation.
    pub(crate) is_muted: bool,
    pub(crate) notified: BTreeSet<PageRecipient>,
    pub(crate) acknowledgement: Option<Acknowledgement>,
    pub(crate) resolution: Option<PageResolution>,
}

impl Page {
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
