//! Compares the notifications and the recorded counts of one alert with its ledger entry.

use std::ops::RangeInclusive;

use anyhow::{Result, bail, ensure};

use super::entry::LedgerEntry;
use super::inbox::Notification;
use super::plan::REPEAT_INTERVAL_MS;

/// Checks one alert. `total` is the number of events that its recording or SQL rule has counted, and `failovers` are
/// the periods in which duplicates are permitted.
pub(super) fn check_entry(
    entry: &LedgerEntry,
    received: &[Notification],
    total: Option<f64>,
    must_resolve: bool,
    failovers: &[RangeInclusive<i64>],
) -> Result<()> {
    if let Some(total) = total {
        check_total(entry, total)?;
    }
    if entry.plan.is_quiet() {
        ensure!(
            received.is_empty(),
            "an alert notified although it was silenced or its condition never held"
        );
        return Ok(());
    }

    let distinct = remove_redeliveries(received, failovers)?;
    check_start(entry, &distinct)?;
    if must_resolve {
        check_end(entry, &distinct)?;
    }
    check_duplicates(entry, &distinct, failovers)
}

pub(super) fn is_in_failover(notification: &Notification, failovers: &[RangeInclusive<i64>]) -> bool {
    failovers.iter().any(|period| period.contains(&notification.received_ms))
}

fn check_total(entry: &LedgerEntry, total: f64) -> Result<()> {
    let timely: i64 = entry.timely_writes().map(|write| write.count).sum();
    let all: i64 = entry.writes.iter().map(|write| write.count).sum();
    let expected = if entry.plan.is_harmless { 0.0..=0.0 } else { timely as f64..=all as f64 };

    ensure!(expected.contains(&total), "the rule counted {total} events instead of {expected:?}");
    Ok(())
}

/// Returns the first notification with each idempotency key.
fn remove_redeliveries<'a>(
    received: &'a [Notification],
    failovers: &[RangeInclusive<i64>],
) -> Result<Vec<&'a Notification>> {
    let mut distinct: Vec<&Notification> = Vec::new();
    for notification in received {
        match distinct.iter().find(|first| first.idempotency_key == notification.idempotency_key) {
            Some(first) => ensure!(
                is_in_failover(first, failovers) || is_in_failover(notification, failovers),
                "a notification was delivered again without a failover"
            ),
            None => distinct.push(notification),
        }
    }
    Ok(distinct)
}

fn check_start(entry: &LedgerEntry, received: &[&Notification]) -> Result<()> {
    let Some(first) = received.first() else {
        ensure!(!entry.must_notify(), "a condition held without a notification");
        return Ok(());
    };
    ensure!(first.is_firing, "an alert resolved without a firing notification");

    if let Some(end_ms) = entry.silence_end_ms {
        let is_early = entry.plan.silence.is_some_and(|silence| silence.is_early);
        ensure!(!is_early || first.received_ms >= end_ms, "an alert notified during its silence");

        let has_notified = received.iter().any(|item| item.is_firing && item.received_ms >= end_ms);
        ensure!(has_notified || !entry.must_notify(), "the end of a silence caused no notification");
    }
    Ok(())
}

fn check_end(entry: &LedgerEntry, received: &[&Notification]) -> Result<()> {
    let Some(last) = received.last() else { return Ok(()) };
    ensure!(!last.is_firing, "a firing notification has no resolved one");

    // A silence that starts after the first notification also mutes the later events.
    let is_complete = entry.timely_writes().all(|write| write.sent_ms <= last.received_ms);
    ensure!(
        is_complete || entry.plan.silence.is_some(),
        "an event after the end of its alert caused no notification"
    );

    if let Some(handled_ms) = entry.handled_ms {
        let is_premature = received.iter().any(|item| !item.is_firing && item.received_ms < handled_ms);
        ensure!(!is_premature, "an alert resolved while its condition held");
    }
    Ok(())
}

/// Outside of failovers, an alert fires again only for new events, and is repeated only at the end of its silence and
/// after its `repeat_interval`.
fn check_duplicates(
    entry: &LedgerEntry,
    received: &[&Notification],
    failovers: &[RangeInclusive<i64>],
) -> Result<()> {
    let (mut starts, mut repeats) = (1, 0);

    for (previous, current) in received.iter().zip(received.iter().skip(1)) {
        match (previous.is_firing, current.is_firing) {
            _ if is_in_failover(current, failovers) => {}
            (true, false) => {}
            (false, false) => bail!("an alert resolved twice"),
            (false, true) => {
                starts += 1;
                let max_starts = max_starts(entry, previous.received_ms, failovers);
                ensure!(starts <= max_starts, "an alert fired again without a new event");
            }
            (true, true) => {
                repeats += 1;
                let max_repeats = max_repeats(entry, current.received_ms);
                ensure!(repeats <= max_repeats, "a notification was repeated too early");
            }
        }
    }
    Ok(())
}

/// A rule can see a burst in two parts. After a failover, it may not know that it has already reported an event.
fn max_starts(entry: &LedgerEntry, until_ms: i64, failovers: &[RangeInclusive<i64>]) -> i64 {
    if entry.plan.source.is_lasting() {
        return 1;
    }

    let parts: i64 = entry.writes.iter().map(|write| write.count.min(2)).sum();
    let since_ms = entry.writes[0].sent_ms;
    let has_failover =
        failovers.iter().any(|period| *period.start() <= until_ms && since_ms <= *period.end());

    if has_failover { 2 * parts } else { parts }
}

/// Counts the intervals from the first write, because a slow delivery shortens the time between two arrivals.
fn max_repeats(entry: &LedgerEntry, until_ms: i64) -> i64 {
    let has_silence_ended = entry.silence_end_ms.is_some_and(|end_ms| end_ms <= until_ms);
    let intervals = (until_ms - entry.writes[0].sent_ms) / REPEAT_INTERVAL_MS;

    i64::from(has_silence_ended) + if entry.plan.has_repeats() { intervals } else { 0 }
}
