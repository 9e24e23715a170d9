//! Deletes the records that are no longer needed.

use std::cell::LazyCell;
use std::collections::HashSet;
use std::sync::Arc;

use serde::Serialize;

use tricord_model::time_units::DAY_MS;

use super::{Transaction, overrides};
use crate::grouping::{AlertGroup, AlertGrouper};
use crate::state::{Alert, RecordTable, TenantState};

/// How long expired silences and overrides, and resolved pages, are listed. The history outlasts them.
const RETENTION_MS: i64 = 5 * DAY_MS;
/// Records are deleted by age only after the holder has run this long without a clock jump, because a clock that
/// is ahead makes current records look old.
const CLOCK_GRACE_MS: i64 = DAY_MS;
const MAX_RESOLVED_PAGE_BYTES: usize = 2 << 20;
/// Maximum number of records that one transaction deletes from a table.
const MAX_DELETES: usize = 2_000;

fn remove_where<T: Serialize>(table: &mut RecordTable<T>, is_obsolete: impl Fn(&str, &T) -> bool) {
    for (id, _) in table.clone().iter().filter(|(id, record)| is_obsolete(id, record)).take(MAX_DELETES) {
        table.remove(id);
    }
}

/// Returns the arrival time of the oldest alert that waits for its first flush.
fn oldest_unseen_ms(state: &TenantState, groups: &[AlertGroup<'_>]) -> Option<i64> {
    let oldest_ms = |group: &AlertGroup<'_>| {
        let record = state.groups.get(&group.identity.id);
        let unseen = group.alerts.iter().filter(|alert| record.is_none_or(|record| record.is_unseen(alert)));
        unseen.map(|alert| alert.received_ms).min()
    };
    groups.iter().filter_map(oldest_ms).min()
}

/// Deletes obsolete records. `before` is the state from which `groups` and `grouper` were computed.
pub(super) fn delete_obsolete_records(
    transaction: &mut Transaction,
    before: &TenantState,
    groups: &[AlertGroup<'_>],
    grouper: &AlertGrouper,
    holder_since_ms: i64,
) {
    let is_clock_trusted = transaction.now_ms - holder_since_ms >= CLOCK_GRACE_MS;
    let has_inhibit_rules = !transaction.config.alertmanager.inhibit_rules.is_empty();
    let unseen_ms = LazyCell::new(|| oldest_unseen_ms(before, groups));
    // The flush of an alert that has ended needs the alerts that inhibited it.
    let may_have_inhibited = |alert: &Alert| {
        has_inhibit_rules && alert.was_firing && unseen_ms.is_some_and(|since_ms| since_ms <= alert.ends_ms)
    };

    let (state, cutoff_ms) = (&mut transaction.state, transaction.now_ms - RETENTION_MS);
    let group_ids: HashSet<&str> = groups.iter().map(|group| group.identity.id.as_ref()).collect();
    let former_alerts: HashSet<_> =
        groups.iter().flat_map(|group| &group.former_alerts).map(|alert| alert.fingerprint).collect();

    remove_where(&mut state.alerts, |_, alert| {
        // A page reports the end of its alerts, so it must be resolved before the last of them is deleted. It also
        // announces those that end while they wait.
        let is_done = |id: &str| {
            let page = before.active_pages.get(id);
            before.groups.get(id).is_some_and(|record| {
                record.has_flushed(alert)
                    && page
                        .is_none_or(|page| record.is_active && !page.progress.is_waiting(alert.episode_id()))
            })
        };
        !alert.is_firing
            && !former_alerts.contains(&alert.fingerprint)
            && grouper.groups_of(alert).iter().all(|group| is_done(&group.id))
            && !may_have_inhibited(alert)
    });
    remove_where(&mut state.groups, |id, _| !group_ids.contains(id));
    for id in before.flush_times.keys().filter(|id| !group_ids.contains(Arc::as_ref(id))) {
        state.flush_times.remove_mut(id);
    }
    remove_where(&mut state.silences, |_, silence| is_clock_trusted && silence.ends_ms < cutoff_ms);
    // Unlike silences and pages, overrides are not evicted at their limit.
    if is_clock_trusted || overrides::is_half_full(&state.overrides) {
        remove_where(&mut state.overrides, |_, entry| entry.end_ms < cutoff_ms);
    }
    remove_where(&mut state.hook_runs, |name, _| !transaction.config.on_call.hooks.contains_key(name));
    remove_where(&mut state.failures, |_, failure| {
        failure.destination.fingerprint(&transaction.config).as_ref() != Some(&failure.fingerprint)
    });
    if state.page_incidents.count() > 0 {
        let pending = state.deliveries.values().filter_map(|delivery| delivery.page.as_ref());
        let mut page_ids: HashSet<&str> = pending.map(|page| page.id.as_str()).collect();
        page_ids.extend(state.active_pages.values().map(|page| page.id.as_str()));
        remove_where(&mut state.page_incidents, |id, _| !page_ids.contains(id));
    }
    // Two processes that finish the last deliveries of a message concurrently leave it behind.
    if state.deliveries.count() == 0 {
        remove_where(&mut state.messages, |_, _| true);
    }
    for (id, page) in before.resolved_pages.iter().take(MAX_DELETES) {
        let is_old = is_clock_trusted
            && page.resolution.as_ref().is_none_or(|resolution| resolution.at_ms < cutoff_ms);
        if !is_old && state.resolved_pages.bytes() <= MAX_RESOLVED_PAGE_BYTES {
            break;
        }
        state.resolved_pages.remove(id);
    }
}
