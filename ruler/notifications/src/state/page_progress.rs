//! The state of each alert of a page: how far it has escalated, and who knows about it.
//!
//! The unit is the episode: one uninterrupted time during which an alert fires. Episodes in the same state share an
//! [`Escalation`]. Each episode has the revision at which it joined the page. A notification lists the episodes up to
//! one revision, so that number determines what its recipient can acknowledge.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tricord_alert_routing::Fingerprint;
use tricord_api::types::on_call::PageRecipient;

use super::outbox::GroupContent;
use super::record::PackedValue;

/// The revision of an acknowledged episode while it is muted, and no notification lists it.
pub(crate) const MUTED_REVISION: i64 = i64::MAX;

/// Identifies an episode of an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct EpisodeId(pub(crate) Fingerprint);

impl EpisodeId {
    /// A placeholder for the episodes of a page that release 0.3.0 wrote, until they are known. Its revision is the time by
    /// which they had arrived.
    pub(crate) const UNTRACKED: Self = Self(Fingerprint(0));

    pub(crate) fn new(alert: Fingerprint, start_ms: i64) -> Self {
        Self(Fingerprint(alert.0 ^ start_ms.cast_unsigned().wrapping_mul(0x9e37_79b9_7f4a_7c15)))
    }
}

/// Where an escalation is in its chain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EscalationStage {
    /// New episodes are collected for the first step.
    Waiting,
    /// The index of the next step, counting through all rounds.
    Running(usize),
    /// The fallback receiver has been notified. The chain starts again when this stage is over.
    Ended,
    /// The name of the responder.
    Acknowledged(String),
}

/// Episodes that go through the chain together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Escalation {
    pub(crate) stage: EscalationStage,
    /// When the stage began.
    pub(crate) since_ms: i64,
    /// When the stage is over.
    pub(crate) due_ms: i64,
    /// The revision at which each episode joined the page.
    pub(crate) episodes: BTreeMap<EpisodeId, i64>,
}

impl Escalation {
    pub(crate) fn enter(&mut self, stage: EscalationStage, now_ms: i64, duration_ms: i64) {
        (self.stage, self.since_ms, self.due_ms) = (stage, now_ms, now_ms.saturating_add(duration_ms));
    }

    /// Makes the first step due.
    pub(crate) fn restart(&mut self, now_ms: i64) {
        self.enter(EscalationStage::Running(0), now_ms, 0);
    }

    /// Returns whether the escalation has an acknowledgement, which may have expired.
    pub(crate) fn has_acknowledgement(&self) -> bool {
        matches!(self.stage, EscalationStage::Acknowledged(_))
    }

    pub(crate) fn is_acknowledged_at(&self, now_ms: i64) -> bool {
        self.has_acknowledgement() && now_ms < self.due_ms
    }
}

/// The firing alerts in the last notification of one external Alertmanager.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct SourceReport {
    /// The sender's `externalURL`, or an empty string if it is unknown.
    pub(crate) sender: String,
    pub(crate) updated_ms: i64,
    /// The start of each listed alert.
    pub(crate) starts_ms: BTreeMap<Fingerprint, i64>,
    /// The number of alerts that the sender did not list.
    pub(crate) unlisted_count: usize,
    /// As many of the listed alerts as fit.
    pub(crate) content: PackedValue<GroupContent>,
}

/// The state of a page's episodes. It is empty for a resolved page, and for a page that release 0.3.0 wrote.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct PageProgress {
    /// Each episode is in one of them. A muted episode is in none, unless it is acknowledged or the whole page is muted.
    pub(crate) escalations: Vec<Escalation>,
    /// The revision of the newest episodes. It is also a time by which all episodes so far had arrived.
    pub(crate) revision: i64,
    /// Notifications list the episodes up to this revision. Newer ones must have their first step before.
    pub(crate) announced_revision: i64,
    /// When the first step last ran, and the rank of the highest severity at that time.
    pub(crate) batch_ms: i64,
    pub(crate) batch_severity_rank: usize,
    /// The revision of the last notification to each person, and to each receiver that a step names.
    pub(crate) notified_revisions: BTreeMap<String, i64>,
    /// The recipients of each step that an unacknowledged escalation has passed. A difference to the current ones
    /// reveals a handover, an override or a reload.
    pub(crate) reached: Vec<BTreeSet<PageRecipient>>,
    /// The sources of a page of external Alertmanagers.
    pub(crate) reports: Vec<SourceReport>,
    /// The alerts that have ended or were muted while others kept firing, latest first. The resolved notification lists them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) former_alerts: Option<PackedValue<GroupContent>>,
    /// Whether an acknowledgement has left the page open, so that its title may describe an acknowledged alert.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_summary_stale: bool,
}

impl PageProgress {
    pub(crate) fn is_empty(&self) -> bool {
        self.revision == 0
    }

    /// Returns whether an episode waits for its first step.
    pub(crate) fn is_waiting(&self, id: EpisodeId) -> bool {
        let mut escalations = self.escalations.iter();
        escalations.any(|one| one.stage == EscalationStage::Waiting && one.episodes.contains_key(&id))
    }

    /// Returns how many steps the furthest unacknowledged escalation has passed, in a chain of `step_count` steps.
    pub(crate) fn passed_steps(&self, step_count: usize) -> usize {
        let passed = self.escalations.iter().map(|escalation| match escalation.stage {
            EscalationStage::Running(position) => position.min(step_count),
            EscalationStage::Ended => step_count,
            EscalationStage::Waiting | EscalationStage::Acknowledged(_) => 0,
        });
        passed.max().unwrap_or(0)
    }

    /// Returns the revision that a responder knows: the one that was `shown`, or else that of the last notification
    /// to `name`. If `name` got none, the responder can have read that of anyone else.
    pub(crate) fn seen_revision(&self, name: &str, shown: Option<i64>) -> i64 {
        let notified = self.notified_revisions.get(name).or_else(|| self.notified_revisions.values().max());
        shown.or(notified.copied()).unwrap_or(self.announced_revision).min(self.revision)
    }

    /// Returns the escalations that have an episode up to `revision`.
    pub(crate) fn escalations_up_to(&self, revision: i64) -> impl Iterator<Item = &Escalation> {
        self.escalations.iter().filter(move |one| one.episodes.values().any(|joined| *joined <= revision))
    }

    /// Merges the escalations that wait for the same event, and removes the empty ones. The earlier deadline applies even
    /// if its episodes are gone, or an alert that keeps firing anew would postpone its first step forever.
    pub(crate) fn merge_escalations(&mut self) {
        let mut merged: Vec<Escalation> = Vec::new();
        let mut escalations = std::mem::take(&mut self.escalations);
        escalations.sort_by_key(|escalation| escalation.due_ms);

        for escalation in escalations {
            let is_batched = matches!(escalation.stage, EscalationStage::Waiting | EscalationStage::Ended);
            let is_same = |other: &Escalation| {
                other.stage == escalation.stage && (is_batched || other.due_ms == escalation.due_ms)
            };
            match merged.iter().position(is_same) {
                Some(index) => merged[index].episodes.extend(escalation.episodes),
                None => merged.push(escalation),
            }
        }
        merged.retain(|escalation| !escalation.episodes.is_empty());
        self.escalations = merged;
    }
}
