//! The periodic work of the lease holder: expiry, escalation, flushes and cleanup.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use tricord_receivers::NotifiedAlert;

use super::outbox::OutboxIndex;
use super::{Transaction, alerts, cleanup, clock, escalation, flush, pages, reconfiguration};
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
    /// The groups that were waiting for their first flush at the last tick.
    waiting_groups: HashSet<Arc<str>>,
}

impl Scheduler {
    pub(crate) fn new(config: Arc<TenantConfig>) -> Self {
        Self { config, grouper: AlertGrouper::default(), waiting_groups: HashSet::new() }
    }

    /// Does the work that is due, most urgent first, until the transaction is full. This process has held the
    /// lease since `holder_since_ms`, and its clock has not jumped since then.
    pub(crate) fn tick(&mut self, transaction: &mut Transaction, holder_since_ms: i64) -> TickOutcome {
        if !Arc::ptr_eq(&self.config, &transaction.config) {
            *self = Self::new(Arc::clone(&transaction.config));
        }

        clock::repair_future_times(transaction);
        // Without a quorum, senders cannot renew their alerts.
        if !transaction.is_detached {
            alerts::expire_alerts(transaction, holder_since_ms);
        }
        let (grouped, config) = (transaction.state.clone(), Arc::clone(&transaction.config));
        let groups = self.grouper.group(&grouped, &config.alertmanager.routes);
        let groups_by_id = groups.iter().map(|group| (group.identity.id.as_ref(), group)).collect();
        reconfiguration::move_pages(transaction, &groups_by_id);
        reconfiguration::redirect_deliveries(transaction);
        let before = transaction.state.clone();
        let muting = MuteChecker::new(&before, &config, transaction.now_ms);
        let outbox = OutboxIndex::new(&before);
        update_pages(transaction, &before, &groups_by_id, &muting, holder_since_ms);
        let next_flush_ms = flush_groups(transaction, &groups, &muting, &outbox);
        if !transaction.is_full() {
            cleanup::delete_obsolete_records(
                transaction,
                &before,
                &groups_by_id,
                &self.grouper,
                holder_since_ms,
            );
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
    holder_since_ms: i64,
) {
    for page in before.active_pages.values() {
        if transaction.is_full() {
            return;
        }
        let chain = transaction.config.on_call.chains.get(&page.chain);
        let timeout_ms = chain.map_or(page.webhook_timeout_ms, |chain| chain.webhook_timeout_ms);
        // Like an alert, a page gets time for an update after an outage or a clock jump.
        let grace_end_ms = holder_since_ms + timeout_ms.min(alerts::MAX_EXPIRY_GRACE_MS);
        let expires_ms = page.updated_ms.saturating_add(timeout_ms).max(grace_end_ms);

        let end_reason = match (page.source, groups.get(page.group_id.as_str())) {
            (PageSource::Group, None) => Some("the group no longer exists, because the routes have changed"),
            (PageSource::Group, Some(group)) => {
                pages::update_group_page(transaction, page, group, muting);
                None
            }
            (PageSource::Webhook, _) => (transaction.now_ms >= expires_ms)
                .then_some("Alertmanager sent no update within webhook_timeout"),
        };
        match end_reason {
            // The alerts may still be firing, so no notification claims that they are resolved.
            Some(reason) => drop(pages::close(transaction, Page::clone(page), None, reason, "")),
            None => escalate_if_due(transaction, &page.group_id),
        }
    }
}

/// Runs the due step of a group's page.
fn escalate_if_due(transaction: &mut Transaction, group_id: &str) {
    if let Some(page) = transaction.state.active_pages.get(group_id).cloned()
        && escalation::next_escalation_ms(&page).is_some_and(|due_ms| due_ms <= transaction.now_ms)
    {
        escalation::escalate(transaction, Page::clone(&page));
    }
}

/// Flushes the due groups, most overdue first, and returns the time of the next flush.
fn flush_groups(
    transaction: &mut Transaction,
    groups: &[AlertGroup<'_>],
    muting: &MuteChecker<'_>,
    outbox: &OutboxIndex<'_>,
) -> Option<i64> {
    let now_ms = transaction.now_ms;
    let scheduled =
        groups.iter().filter_map(|group| Some((flush::next_flush_ms(&transaction.state, group)?, group)));
    let (mut due, later): (Vec<_>, Vec<_>) = scheduled.partition(|(due_ms, _)| *due_ms <= now_ms);
    due.sort_unstable_by_key(|(due_ms, _)| *due_ms);
    let mut next_times_ms: Vec<i64> = later.iter().map(|(due_ms, _)| *due_ms).collect();
    // An alert that fires again, or whose silence ends, pages without waiting for `group_interval`.
    for (_, group) in later {
        let received_by_ms = now_ms.saturating_sub(group.identity.route.group_wait_ms);
        if !transaction.is_full()
            && pages::open_group_page(transaction, group, muting, received_by_ms).is_ok()
        {
            escalate_if_due(transaction, &group.identity.id);
        }
    }
    for (_, group) in due {
        if transaction.is_full() {
            break;
        }
        if let Err(error) = pages::open_group_page(transaction, group, muting, i64::MAX) {
            let (labels, message) = (group.identity.labels.clone(), format!("cannot open a page: {error}"));
            transaction.record(HistoryEvent {
                labels,
                message,
                ..HistoryEvent::new(EventKind::NotificationFailed)
            });
        }
        escalate_if_due(transaction, &group.identity.id);
        next_times_ms.extend(match flush::flush_group(transaction, group, muting, outbox) {
            true => flush::next_flush_ms(&transaction.state, group),
            false => Some(now_ms + CONGESTION_RETRY_MS),
        });
    }
    next_times_ms.into_iter().min()
}
