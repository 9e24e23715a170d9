//! A tenant's notification state: one table per kind of record.
//!
//! The key prefixes and the serde names of the records are a stored format. Backups contain the records with
//! the prefixes `silence/` and `override/`.

mod alert;
mod outbox;
mod override_signatures;
mod page;
mod page_progress;
mod record;
mod silence;

use std::sync::Arc;

use rpds::RedBlackTreeMapSync;
use serde::{Deserialize, Serialize};
use tricord_alert_routing::ScheduleOverride;

use crate::backend::{RecordChange, RecordUpdate};
use crate::history::HistoryEvent;
pub(crate) use alert::{Alert, GroupRecord, GroupRoute, NotificationLog, alert_names};
pub(crate) use outbox::{
    Delivery, DeliveryFailure, Destination, GroupContent, IntegrationFailure, PageIncidents, PageReference,
};
pub(crate) use override_signatures::{NameSignature, OverrideSignatures};
pub(crate) use page::{Page, PageResolution, PageSummary};
pub(crate) use page_progress::{
    EpisodeId, Escalation, EscalationStage, MUTED_REVISION, PageProgress, SourceReport,
};
use record::ReplicatedTable;
pub(crate) use record::{PackedValue, RecordTable};
pub(crate) use silence::Silence;
pub(crate) use tricord_api::types::alertmanager::SilenceState;
pub(crate) use tricord_api::types::on_call::{PageRecipient, PageSource};

/// A run of a remediation hook, which counts toward its cooldown and run limit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HookRun {
    pub(crate) time_ms: i64,
    /// The [`Page::group_id`] of the page that caused the run.
    pub(crate) group_id: String,
    pub(crate) is_dry_run: bool,
}

/// A copy of a tenant's records. Cloning takes constant time, so a transaction works on a clone.
#[derive(Clone, Debug)]
pub(crate) struct TenantState {
    /// The revision of the store that this copy is based on.
    pub(crate) revision: u64,
    /// By fingerprint. A resolved alert is deleted after all its groups have been flushed.
    pub(crate) alerts: RecordTable<Alert>,
    pub(crate) silences: RecordTable<Silence>,
    pub(crate) overrides: RecordTable<ScheduleOverride>,
    /// By override ID. The lease holder adds those of overrides that were restored, or stored by release 0.3.0.
    pub(crate) override_signatures: RecordTable<OverrideSignatures>,
    /// By group ID. A group has no record before its first flush.
    pub(crate) groups: RecordTable<GroupRecord>,
    /// The open and acknowledged pages, by group ID, so that two proxies cannot open a page for one group.
    pub(crate) active_pages: RecordTable<Page>,
    /// The recently resolved pages, oldest first.
    pub(crate) resolved_pages: RecordTable<Page>,
    /// The recent runs of each hook, by name.
    pub(crate) hook_runs: RecordTable<Vec<HookRun>>,
    /// The content of the notifications in the outbox, oldest first.
    pub(crate) messages: RecordTable<PackedValue<GroupContent>>,
    /// The outbox, oldest first.
    pub(crate) deliveries: RecordTable<Delivery>,
    /// By page ID. A record outlasts its page until the page's last delivery is finished.
    pub(crate) page_incidents: RecordTable<PageIncidents>,
    /// By [`Destination::id`].
    pub(crate) failures: RecordTable<IntegrationFailure>,
    /// The events that have not been written to the logs, with one record per commit, oldest first.
    pub(crate) history: RecordTable<PackedValue<Vec<HistoryEvent>>>,
    /// When this process last flushed each group. It is not replicated, so that a flush that changes nothing
    /// needs no commit.
    pub(crate) flush_times: RedBlackTreeMapSync<Arc<str>, i64>,
}

impl Default for TenantState {
    fn default() -> Self {
        Self {
            revision: 0,
            alerts: RecordTable::new("alert/"),
            silences: RecordTable::new("silence/"),
            overrides: RecordTable::new("override/"),
            override_signatures: RecordTable::new("override-signatures/"),
            groups: RecordTable::new("group/"),
            active_pages: RecordTable::new("page/"),
            resolved_pages: RecordTable::new("resolved-page/"),
            hook_runs: RecordTable::new("hook/"),
            messages: RecordTable::new("message/"),
            deliveries: RecordTable::new("delivery/"),
            page_incidents: RecordTable::new("page-incidents/"),
            failures: RecordTable::new("failure/"),
            history: RecordTable::new("history/"),
            flush_times: RedBlackTreeMapSync::new_sync(),
        }
    }
}

impl TenantState {
    fn tables(&mut self) -> [&mut dyn ReplicatedTable; 13] {
        [
            &mut self.alerts,
            &mut self.silences,
            &mut self.overrides,
            &mut self.override_signatures,
            &mut self.groups,
            &mut self.active_pages,
            &mut self.resolved_pages,
            &mut self.hook_runs,
            &mut self.messages,
            &mut self.deliveries,
            &mut self.page_incidents,
            &mut self.failures,
            &mut self.history,
        ]
    }

    /// Applies committed changes from the store.
    pub(crate) fn apply(&mut self, update: &RecordUpdate) {
        if update.is_complete {
            *self = Self { flush_times: self.flush_times.clone(), ..Self::default() };
        }
        self.revision = update.revision;
        for table in self.tables() {
            update.changes.iter().for_each(|change| table.apply(change));
        }
    }

    /// Returns the approximate size of the uncommitted changes.
    pub(crate) fn changed_bytes(&mut self) -> usize {
        self.tables().iter().map(|table| table.changed_bytes()).sum()
    }

    /// Returns the uncommitted changes and forgets them.
    pub(crate) fn take_changes(&mut self) -> Vec<RecordChange> {
        let mut changes = Vec::new();
        self.tables().into_iter().for_each(|table| table.take_changes(&mut changes));
        changes
    }

    /// Returns the active or recently resolved page with this ID.
    pub(crate) fn page(&self, id: &str) -> Option<&Arc<Page>> {
        self.active_pages.values().chain(self.resolved_pages.values()).find(|page| page.id == id)
    }

    /// Returns the overrides of all schedules.
    pub(crate) fn all_overrides(&self) -> Vec<&ScheduleOverride> {
        self.overrides.values().map(Arc::as_ref).collect()
    }

    /// Returns the overrides of one schedule.
    pub(crate) fn schedule_overrides(&self, schedule: &str) -> Vec<&ScheduleOverride> {
        self.overrides.values().map(Arc::as_ref).filter(|entry| entry.schedule == schedule).collect()
    }
}
