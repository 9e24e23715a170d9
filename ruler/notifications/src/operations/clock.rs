//! Repairs the records that were written while a clock was ahead. Their timers would otherwise stall until the
//! clock reaches that time again.
//!
//! Such a record has a past event with a timestamp in the future. The repair therefore also works after a
//! restart, and if the wrong clock was that of another proxy.

use std::sync::Arc;

use serde::Serialize;

use super::Transaction;
use super::alerts::MAX_EXPIRY_GRACE_MS;
use crate::state::{Alert, GroupRecord, Page, RecordTable, Silence, TenantState};

/// The clocks of proxies may differ by this much.
const MAX_CLOCK_SKEW_MS: i64 = 10_000;

/// Moves the past events that have a future timestamp to the current time, until the transaction is full.
pub(super) fn repair_future_times(transaction: &mut Transaction) {
    let now_ms = transaction.now_ms;

    // Silences come first, so that they apply to the notifications that the other repairs release.
    repair_table(transaction, |state| &mut state.silences, |silence| repair_silence(silence, now_ms));
    repair_table(transaction, |state| &mut state.active_pages, |page| repair_page(page, now_ms));
    repair_table(transaction, |state| &mut state.groups, |group| repair_group(group, now_ms));
    repair_table(transaction, |state| &mut state.alerts, |alert| repair_alert(alert, now_ms));

    let flush_times = transaction.state.flush_times.clone();
    for (id, flushed_ms) in flush_times.iter() {
        if is_in_future(*flushed_ms, now_ms) {
            transaction.state.flush_times.insert_mut(Arc::clone(id), now_ms);
        }
    }
}

fn is_in_future(time_ms: i64, now_ms: i64) -> bool {
    time_ms.saturating_sub(now_ms) > MAX_CLOCK_SKEW_MS
}

/// Replaces each record for which `repair` returns a new version.
fn repair_table<T: Serialize>(
    transaction: &mut Transaction,
    table: fn(&mut TenantState) -> &mut RecordTable<T>,
    repair: impl Fn(&T) -> Option<T>,
) {
    let records = table(&mut transaction.state).clone();
    for (id, record) in records.iter() {
        let Some(repaired) = repair(Arc::as_ref(record)) else { continue };
        if transaction.is_full() {
            return;
        }
        table(&mut transaction.state).put(id, repaired);
    }
}

/// Keeps a silence started or expired if it was so at its last update. Later times are the user's choice.
fn repair_silence(silence: &Silence, now_ms: i64) -> Option<Silence> {
    let repair = |time_ms: i64| if time_ms <= silence.updated_ms { time_ms.min(now_ms) } else { time_ms };

    is_in_future(silence.updated_ms, now_ms).then(|| Silence {
        starts_ms: repair(silence.starts_ms),
        ends_ms: repair(silence.ends_ms),
        updated_ms: now_ms,
        ..silence.clone()
    })
}

fn repair_page(page: &Page, now_ms: i64) -> Option<Page> {
    let progress = &page.progress;
    let stage_times_ms = progress.escalations.iter().map(|escalation| escalation.since_ms);
    let report_times_ms = progress.reports.iter().map(|report| report.updated_ms);
    let mut times_ms = stage_times_ms.chain(report_times_ms).chain([page.updated_ms, progress.batch_ms]);
    // A page first gets its progress from the update of the same tick.
    if progress.is_empty() || !times_ms.any(|time_ms| is_in_future(time_ms, now_ms)) {
        return None;
    }

    let mut page = page.clone();
    page.opened_ms = page.opened_ms.min(now_ms);
    page.updated_ms = page.updated_ms.min(now_ms);
    page.progress.batch_ms = page.progress.batch_ms.min(now_ms);
    for report in &mut page.progress.reports {
        report.updated_ms = report.updated_ms.min(now_ms);
    }
    for escalation in &mut page.progress.escalations {
        let ahead_ms = (escalation.since_ms - now_ms).max(0);
        escalation.since_ms -= ahead_ms;
        escalation.due_ms -= ahead_ms;
    }
    page.sum_up_progress();
    Some(page)
}

fn repair_group(group: &GroupRecord, now_ms: i64) -> Option<GroupRecord> {
    if !is_in_future(group.flushed_ms, now_ms) {
        return None;
    }

    let mut group = GroupRecord { flushed_ms: now_ms, ..group.clone() };
    for log in &mut group.logs {
        log.sent_ms = log.sent_ms.min(now_ms);
    }
    Some(group)
}

fn repair_alert(alert: &Alert, now_ms: i64) -> Option<Alert> {
    if !is_in_future(alert.updated_ms, now_ms) {
        return None;
    }

    // The end may come from a correct clock, so the sender gets time to repeat a firing alert.
    let lifetime_ms = if alert.is_firing {
        alert.ends_ms.saturating_sub(alert.updated_ms).max(MAX_EXPIRY_GRACE_MS)
    } else {
        0
    };
    Some(Alert {
        starts_ms: alert.starts_ms.min(now_ms),
        ends_ms: alert.ends_ms.min(now_ms.saturating_add(lifetime_ms)),
        received_ms: alert.received_ms.min(now_ms),
        updated_ms: now_ms,
        ..alert.clone()
    })
}
