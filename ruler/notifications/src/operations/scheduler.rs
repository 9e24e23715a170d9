//! The periodic work of the lease holder: expiry, escalation, flushes and cleanup.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use tricord_receivers::NotifiedAlert;

use super::escalation::Roster;
use super::outbox::OutboxIndex;
use super::override_renames::OverrideReconciler;
use super::{
    Transaction, alerts, cleanup, clock, escalation, flush, group_pages, pages, reconfiguration,
    webhook_pages,
};
use crate::config::TenantConfig;
use crate::grouping::{AlertGroup, AlertGrouper};
use crate::history::{EventKind, HistoryEvent};
use crate::muting::MuteChecker;
use crate::state::{Page, PageSource, TenantState};

/// Maximum number of new groups per tick for which a root cause analysis is started.
const MAX_NEW_GROUPS: usize = 20;
/// How long a group waits if all its destinations are congested.
const CONGESTION_RETRY_MS: i64 = 500;

/// The result of [`Scheduler::tick`].
#[derive(Debug, Default)]
pub(crate) struct TickOutcome {
    /// The earliest deadline of a flush or an escalation.
    pub(crate) next_deadline_ms: Option<i64>,
    /// Whether due work did not fit into the transaction.
    pub(crate) has_backlog: bool,
    /// A firing alert of each group that has started to wait for its first flush.
    pub(crate) new_alerts: Vec<NotifiedAlert>,
}

/// The lease holder's caches for one configuration.
pub(crate) struct Scheduler {
    config: Arc<TenantConfig>,
    grouper: AlertGrouper,
    overrides: OverrideReconciler,
    /// The groups that were waiting for their first flush at the last tick.
    waiting_groups: HashSet<Arc<str>>,
    /// The end of `group_wait` of each inactive group at the last tick. An alert that fires anew must not postpone it.
    wait_ends_ms: HashMap<Arc<str>, i64>,
}

impl Scheduler {
    pub(crate) fn new(config: Arc<TenantConfig>) -> Self {
        Self {
            config,
            grouper: AlertGrouper::default(),
            overrides: OverrideReconciler::default(),
            waiting_groups: HashSet::new(),
            wait_ends_ms: HashMap::new(),
        }
    }

    /// Does the work that is due, most urgent first, until the transaction is full. This process has held the
    /// lease since `holder_since_ms`, and its clock has not jumped since then.
    pub(crate) fn tick(&mut self, transaction: &mut Transaction, holder_since_ms: i64) -> TickOutcome {
        if !Arc::ptr_eq(&self.config, &transaction.config) {
            *self = Self::new(Arc::clone(&transaction.config));
        }

        clock::repair_future_times(transaction);
        self.overrides.run(transaction);
        // Without a quorum, senders cannot renew their alerts.
        if !transaction.is_detached {
            alerts::expire_alerts(transaction, holder_since_ms);
        }
        let (grouped, config) = (transaction.state.clone(), Arc::clone(&transaction.config));
        let groups = self.grouper.group(&grouped, &config);
        let routed = groups.iter().filter(|group| !group.alerts.is_empty());
        let groups_by_id = routed.map(|group| (group.identity.id.as_ref(), group)).collect();
        let mut roster = Roster::default();
        reconfiguration::move_pages(transaction, &groups_by_id, &mut roster);
        reconfiguration::redirect_deliveries(transaction);
        let before = transaction.state.clone();
        let muting = MuteChecker::new(&before, &config, transaction.now_ms);
        let outbox = OutboxIndex::new(&before);
        update_pages(transaction, &before, &groups_by_id, &muting, &mut roster, holder_since_ms);
        flush::track_mutes(transaction, &groups, &muting);
        let next_flush_ms =
            flush_groups(transaction, &groups, &muting, &outbox, &mut roster, &mut self.wait_ends_ms);
        if !transaction.is_full() {
            cleanup::delete_obsolete_records(transaction, &before, &groups, &self.grouper, holder_since_ms);
        }
        outbox.abandon_deliveries(transaction);
        let escalations =
            transaction.state.active_pages.values().filter_map(|page| escalation::next_escalation_ms(page));
        TickOutcome {
            next_deadline_ms: escalations.chain(next_flush_ms).min(),
            has_backlog: transaction.is_full(),
            new_alerts: self.find_new_alerts(&before, &groups),
        }
    }

    fn find_new_alerts(&mut self, state: &TenantState, groups: &[AlertGroup<'_>]) -> Vec<NotifiedAlert> {
        let known = std::mem::take(&mut self.waiting_groups);
        let mut new_alerts = Vec::new();
        for group in groups.iter().filter(|group| state.groups.get(&group.identity.id).is_none()) {
            self.waiting_groups.insert(Arc::clone(&group.identity.id));
            if new_alerts.len() < MAX_NEW_GROUPS
                && !known.contains(&group.identity.id)
                && self.needs_context(group)
            {
                new_alerts.extend(
                    group.alerts.iter().find(|alert| alert.is_firing).map(|alert| alert.to_notified()),
                );
            }
        }
        new_alerts
    }

    /// Returns whether any notification of a group includes the incident context.
    fn needs_context(&self, group: &AlertGroup<'_>) -> bool {
        let name = &group.identity.route.receiver;
        self.config.on_call.chain_for_receiver(name).is_some()
            || self.config.integrations(name).iter().any(|integration| integration.kind() != "webhook")
    }
}

/// Updates and escalates the active pages, and closes those that can no longer be resolved.
fn update_pages(
    transaction: &mut Transaction,
    before: &TenantState,
    groups: &HashMap<&str, &AlertGroup<'_>>,
    muting: &MuteChecker<'_>,
    roster: &mut Roster,
    holder_since_ms: i64,
) {
    for page in before.active_pages.values() {
        if transaction.is_full() {
            return;
        }
        match (page.source, groups.get(page.group_id.as_str())) {
            (PageSource::Group, Some(group)) => group_pages::update(transaction, page, group, muting, roster),
            (PageSource::Group, None) => {
                // The alerts may still be firing, so no notification claims that they are resolved.
                let reason = "the group no longer exists, because the routes have changed";
                pages::close(transaction, Page::clone(page), None, reason, "");
            }
            (PageSource::Webhook, _) => webhook_pages::update(transaction, page, roster, holder_since_ms),
        }
    }
}

/// Flushes the due groups, most overdue first, and returns the time of the next flush.
fn flush_groups(
    transaction: &mut Transaction,
    groups: &[AlertGroup<'_>],
    muting: &MuteChecker<'_>,
    outbox: &OutboxIndex<'_>,
    roster: &mut Roster,
    wait_ends_ms: &mut HashMap<Arc<str>, i64>,
) -> Option<i64> {
    let now_ms = transaction.now_ms;
    let previous_ends_ms = std::mem::take(wait_ends_ms);
    let scheduled = groups.iter().filter_map(|group| {
        let due_ms = flush::next_flush_ms(transaction, group, muting)?;
        Some((previous_ends_ms.get(&group.identity.id).map_or(due_ms, |end_ms| due_ms.min(*end_ms)), group))
    });
    let (mut due, later): (Vec<_>, Vec<_>) = scheduled.partition(|(due_ms, _)| *due_ms <= now_ms);
    due.sort_unstable_by_key(|(due_ms, _)| *due_ms);
    let mut next_times_ms: Vec<i64> = later.iter().map(|(due_ms, _)| *due_ms).collect();
    for (due_ms, group) in later {
        if transaction.state.groups.get(&group.identity.id).is_none_or(|record| !record.is_active) {
            wait_ends_ms.insert(Arc::clone(&group.identity.id), due_ms);
        }

        // An alert that fires again, or whose silence ends, pages without waiting for `group_interval`.
        if !transaction.is_full() {
            // The group's next flush records a failure.
            group_pages::open(transaction, group, muting, roster, false).ok();
        }
    }
    for (_, group) in due {
        if transaction.is_full() {
            break;
        }
        if let Err(error) = group_pages::open(transaction, group, muting, roster, true) {
            let (labels, message) = (group.identity.labels.clone(), format!("cannot open a page: {error}"));
            transaction.record(HistoryEvent {
                labels,
                message,
                ..HistoryEvent::new(EventKind::NotificationFailed)
            });
        }
        // A large page and the flush of its group may not fit into one commit.
        if transaction.is_full() {
            break;
        }
        next_times_ms.extend(if flush::flush_group(transaction, group, muting, outbox) {
            flush::next_flush_ms(transaction, group, muting)
        } else {
            Some(now_ms + CONGESTION_RETRY_MS)
        });
    }
    next_times_ms.into_iter().min()
}
