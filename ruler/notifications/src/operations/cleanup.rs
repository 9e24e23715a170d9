//! Deletes the records that are no longer needed.

use std::collections::HashMap;
use std::sync::Arc;

use serde::Serialize;

use tricord_model::time_units::DAY_MS;

use super::{Transaction, overrides};
use crate::grouping::{AlertGroup, AlertGrouper};
use crate::state::{RecordTable, TenantState};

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

/// Deletes obsolete records. `before` is the state from which `groups` and `grouper` were computed.
pub(super) fn delete_obsolete_records(
    transaction: &mut Transaction,
    before: &TenantState,
    groups: &HashMap<&str, &AlertGroup<'_>>,
    grouper: &AlertGrouper,
    holder_since_ms: i64,
) {
    let is_clock_trusted = transaction.now_ms - holder_since_ms >= CLOCK_GRACE_MS;
    let (state, cutoff_ms) = (&mut transaction.state, transaction.now_ms - RETENTION_MS);
    remove_where(&mut state.alerts, |_, alert| {
        // A page reports the end of its alerts, so it must be resolved before the last of them is deleted.
        let is_done = |id: &str| {
            before.groups.get(id).is_some_and(|record| {
                record.has_flushed(alert) && (record.is_active || before.active_pages.get(id).is_none())
            })
        };
        !alert.is_firing && grouper.groups_of(alert).iter().all(|group| is_done(&group.id))
    });
    remove_where(&mut state.groups, |id, _| !groups.contains_key(id));
    for id in before.flush_times.keys().filter(|id| !groups.contains_key(Arc::as_ref(id))) {
        state.flush_times.remove_mut(id);
    }
    remove_where(&mut state.silences, |_, silence| is_clock_trusted && silence.ends_ms < cutoff_ms);
    // Unlike silences and pages, overrides are not evicted at their limit.
    if is_clock_trusted || overrides::is_half_full(&state.overrides) {
        remove_where(&mut state.overrides, |_, entry| entry.end_ms < cutoff_ms);
    }
    remove_where(&mut state.hook_runs, |name, _| !transaction.config.on_call.hooks.contains_key(name));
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
