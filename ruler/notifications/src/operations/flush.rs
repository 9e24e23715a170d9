//! Flushes alert groups: decides, as Alertmanager does, which integrations need a notification.
//!
//! Unlike in Alertmanager, an alert that starts and ends between two flushes is announced: the first flush after its end
//! treats it as firing, and the next one reports the end. An alert that still fires when its mute ends is sent immediately.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_alert_routing::Fingerprint;

use super::Transaction;
use super::outbox::{self, DeliveryTarget, OutboxIndex};
use crate::config::TenantConfig;
use crate::digest::hex_digest;
use crate::grouping::AlertGroup;
use crate::muting::MuteChecker;
use crate::state::{Alert, Destination, GroupRecord, NotificationLog};

/// Why the integrations of a group are notified.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NotifyReason {
    Change,
    Repeat,
}

/// Returns when a group is flushed next, or `None` if it has nothing to flush.
pub(super) fn next_flush_ms(
    transaction: &Transaction,
    group: &AlertGroup<'_>,
    muting: &MuteChecker<'_>,
) -> Option<i64> {
    let (state, id) = (&transaction.state, &group.identity.id);
    let Some(record) = state.groups.get(id) else { return first_flush_ms(group, None) };
    let flushed_ms =
        state.flush_times.get(id).map_or(record.flushed_ms, |local| record.flushed_ms.max(*local));
    let interval_end_ms = flushed_ms.saturating_add(group.identity.route.group_interval_ms);

    let has_mute_ended = !record.muted_firing.is_empty()
        && !unmuted_alerts(transaction, group, muting, |alert| record.awaits_unmuting(alert)).is_empty();
    // A detached holder loses its notification logs when the quorum returns, so it reports an end immediately.
    let is_urgent = has_mute_ended
        || muting.has_silence_ended(&group.alerts, flushed_ms)
        || transaction.is_detached && group.all_alerts().any(|alert| record.must_report_end(alert));
    if is_urgent {
        return Some(transaction.now_ms);
    }
    if record.is_active {
        return Some(interval_end_ms);
    }

    let has_former_ended = group.former_alerts.iter().any(|alert| !alert.is_firing);
    first_flush_ms(group, Some(record)).into_iter().chain(has_former_ended.then_some(interval_end_ms)).min()
}

/// Returns the end of `group_wait` for a group that had no firing alert at its last flush.
fn first_flush_ms(group: &AlertGroup<'_>, record: Option<&Arc<GroupRecord>>) -> Option<i64> {
    let group_wait_ms = group.identity.route.group_wait_ms;
    let wait_end_ms = |alert: &&Alert| {
        let waited_ms = alert.received_ms.saturating_add(group_wait_ms);
        // An alert that had been firing for `group_wait` when it arrived does not wait again.
        let is_old = alert.starts_ms.saturating_add(group_wait_ms) < alert.updated_ms;
        if is_old { waited_ms.min(alert.updated_ms) } else { waited_ms }
    };
    group
        .alerts
        .iter()
        .filter(|alert| !record.is_some_and(|record| record.has_flushed(alert)))
        .map(wait_end_ms)
        .min()
}

/// Returns the integrations of a receiver, each with its `send_resolved` setting.
pub(super) fn receiver_destinations(config: &TenantConfig, receiver: &str) -> Vec<(Destination, bool)> {
    let integrations = config.integrations(receiver).iter();
    let destination =
        |name: &str| Destination::Integration { receiver: receiver.to_owned(), name: name.to_owned() };
    integrations.map(|integration| (destination(integration.name()), integration.send_resolved())).collect()
}

/// Returns the included alerts of a group that no silence, inhibition or time interval mutes.
pub(super) fn unmuted_alerts<'a>(
    transaction: &Transaction,
    group: &AlertGroup<'a>,
    muting: &MuteChecker<'_>,
    is_included: impl Fn(&Alert) -> bool,
) -> Vec<&'a Alert> {
    let intervals = &transaction.config.alertmanager.time_intervals;
    if !group.identity.muted_by(intervals, transaction.now_ms).is_empty() {
        return Vec::new();
    }
    group
        .alerts
        .iter()
        .copied()
        .filter(|alert| is_included(alert) && !muting.is_muted(&alert.labels))
        .collect()
}

/// Returns the firing alerts of a group that an inhibition or a time interval mutes. Silences store their own end.
fn muted_firing(
    transaction: &Transaction,
    group: &AlertGroup<'_>,
    muting: &MuteChecker<'_>,
) -> BTreeSet<Fingerprint> {
    let intervals = &transaction.config.alertmanager.time_intervals;
    let is_group_muted = !group.identity.muted_by(intervals, transaction.now_ms).is_empty();

    let firing = group.alerts.iter().filter(|alert| alert.is_firing);
    let muted = firing.filter(|alert| is_group_muted || muting.inhibited_by(&alert.labels).is_some());
    muted.map(|alert| alert.fingerprint).collect()
}

/// Records the alerts that have become muted since the last flush of their group, until the transaction is full.
pub(super) fn track_mutes(
    transaction: &mut Transaction,
    groups: &[AlertGroup<'_>],
    muting: &MuteChecker<'_>,
) {
    for group in groups {
        let Some(record) = transaction.state.groups.get(&group.identity.id).cloned() else { continue };
        let mut muted = muted_firing(transaction, group, muting);
        let waiting = group.alerts.iter().filter(|alert| record.awaits_unmuting(alert));
        muted.extend(waiting.map(|alert| alert.fingerprint));

        if muted != record.muted_firing && !transaction.is_full() {
            let record = GroupRecord { muted_firing: muted, ..GroupRecord::clone(&record) };
            transaction.state.groups.put(&group.identity.id, record);
        }
    }
}

/// Enqueues the notifications that a group needs now. Returns false, and leaves the group due, if all its
/// destinations are congested.
pub(super) fn flush_group(
    transaction: &mut Transaction,
    group: &AlertGroup<'_>,
    muting: &MuteChecker<'_>,
    outbox: &OutboxIndex<'_>,
) -> bool {
    let (id, now_ms) = (&group.identity.id, transaction.now_ms);
    let destinations = receiver_destinations(&transaction.config, &group.identity.route.receiver);
    if !destinations.is_empty()
        && destinations.iter().all(|(destination, _)| outbox.is_congested(destination))
    {
        return false;
    }
    let previous = transaction.state.groups.get(id).cloned().unwrap_or_default();
    let mut record = GroupRecord::clone(&previous);

    let missed = if destinations.is_empty() {
        BTreeMap::new()
    } else {
        missed_alerts(transaction, group, &previous, muting)
    };
    let members = group.alerts.iter().map(|alert| missed.get(&alert.fingerprint).unwrap_or(*alert));
    let group = &AlertGroup {
        identity: Arc::clone(&group.identity),
        alerts: members.collect(),
        former_alerts: group.former_alerts.clone(),
    };

    let mut alerts = unmuted_alerts(transaction, group, muting, |alert| !previous.has_flushed(alert));
    alerts.extend(group.all_alerts().filter(|alert| previous.must_report_end(alert)));
    alerts.sort_unstable_by_key(|alert| alert.fingerprint);
    alerts.dedup_by_key(|alert| alert.fingerprint);
    if !alerts.is_empty() {
        let targets = select_targets(transaction, group, &alerts, &mut record, destinations, muting, outbox);
        if !targets.is_empty() {
            record.sequence += 1;
            // The alerts are part of the identity, because a process without a quorum can use the same
            // sequence number for other content.
            let episodes: Vec<_> =
                alerts.iter().map(|alert| (alert.fingerprint, alert.received_ms, alert.is_firing)).collect();
            let identity = hex_digest(&(id, record.sequence, episodes), 16);
            outbox::enqueue(transaction, id, &identity, group.identity.content(&alerts), targets);
        }
    }

    update_announced(&mut record, &previous, group);
    let resolved = group.alerts.iter().filter(|alert| !alert.is_firing);
    record.flushed_resolved = resolved.map(|alert| (alert.fingerprint, alert.updated_ms)).collect();
    record.is_active = group.alerts.iter().any(|alert| alert.is_firing);
    record.muted_firing = muted_firing(transaction, group, muting);
    if record != *previous {
        transaction.state.groups.put(id, GroupRecord { flushed_ms: now_ms, ..record });
    }
    transaction.state.flush_times.insert_mut(Arc::clone(id), now_ms);
    true
}

/// Returns a firing version of each alert that ended before any flush saw it, unless it is or was muted.
pub(super) fn missed_alerts(
    transaction: &Transaction,
    group: &AlertGroup<'_>,
    record: &GroupRecord,
    muting: &MuteChecker<'_>,
) -> BTreeMap<Fingerprint, Alert> {
    let intervals = &transaction.config.alertmanager.time_intervals;
    let is_missed = |alert: &Alert| {
        alert.was_firing
            && record.is_unseen(alert)
            && !muting.was_muted(alert)
            && group.identity.muted_by(intervals, alert.ends_ms).is_empty()
    };

    let missed = unmuted_alerts(transaction, group, muting, is_missed).into_iter();
    missed.map(|alert| (alert.fingerprint, Alert { is_firing: true, ..alert.clone() })).collect()
}

/// Keeps the announced alerts that still fire, and removes the others, whose end the flush has reported.
fn update_announced(record: &mut GroupRecord, previous: &GroupRecord, group: &AlertGroup<'_>) {
    let firing: BTreeSet<_> =
        group.all_alerts().filter(|alert| alert.is_firing).map(|alert| alert.fingerprint).collect();
    for log in &mut record.logs {
        log.firing.retain(|fingerprint| firing.contains(fingerprint));
    }

    let is_logged =
        |fingerprint: &Fingerprint| record.logs.iter().any(|log| log.firing.contains(fingerprint));
    let withheld = firing.iter().copied().filter(|fingerprint| !is_logged(fingerprint)).collect();
    record.withheld_firing = withheld;

    let logged = &record.logs[1].firing;
    let omitted = previous
        .announced()
        .filter(|fingerprint| firing.contains(fingerprint) && !logged.contains(fingerprint));
    record.omitted_firing = omitted.collect();

    let has_announced = record.announced().next().is_some();
    record.route = has_announced.then(|| group.identity.to_stored_route());
}

/// Returns the destinations that need a notification about `alerts`, and updates their logs in `record`.
fn select_targets(
    transaction: &Transaction,
    group: &AlertGroup<'_>,
    alerts: &[&Alert],
    record: &mut GroupRecord,
    destinations: Vec<(Destination, bool)>,
    muting: &MuteChecker<'_>,
    outbox: &OutboxIndex<'_>,
) -> Vec<DeliveryTarget> {
    let fingerprints = |is_firing: bool| {
        alerts.iter().filter(|alert| alert.is_firing == is_firing).map(|alert| alert.fingerprint).collect()
    };
    let current = NotificationLog {
        sent_ms: transaction.now_ms,
        firing: fingerprints(true),
        resolved: fingerprints(false),
        integrations: BTreeSet::new(),
    };
    let has_ended = alerts.iter().any(|alert| record.must_report_end(alert));
    let has_mute_ended = alerts.iter().any(|alert| record.awaits_unmuting(alert));
    let reasons = [false, true].map(|send_resolved| {
        let log = &mut record.logs[usize::from(send_resolved)];
        let is_unmuted = has_mute_ended || muting.has_silence_ended(alerts, log.sent_ms);
        let reason = if is_unmuted || send_resolved && has_ended {
            NotifyReason::Change
        } else {
            notify_reason(log, &current, send_resolved, group.identity.route.repeat_interval_ms)?
        };
        // Without a quorum no rules are evaluated, so an always-firing watchdog alert must stop repeating.
        let is_needed = destinations.iter().any(|(_, other)| *other == send_resolved)
            && !(reason == NotifyReason::Repeat && transaction.is_detached);
        if is_needed {
            log.clone_from(&current);
        }
        is_needed.then_some(reason)
    });
    let mut targets = Vec::new();
    for (destination, send_resolved) in destinations {
        let is_unaware = record.logs[usize::from(send_resolved)].integrations.insert(destination.to_string());
        let is_notified = match reasons[usize::from(send_resolved)] {
            Some(NotifyReason::Change) => send_resolved || !current.firing.is_empty(),
            _ => {
                is_unaware
                    && !current.firing.is_empty()
                    && !outbox.has_delivery(&destination, &group.identity.id)
            }
        };
        if is_notified {
            targets.push(DeliveryTarget { destination, includes_resolved: send_resolved, page: None });
        }
    }
    targets
}

fn notify_reason(
    last: &NotificationLog,
    current: &NotificationLog,
    send_resolved: bool,
    repeat_interval_ms: i64,
) -> Option<NotifyReason> {
    if current.firing.is_empty() {
        // Alerts that were resolved before anyone was notified cause nothing.
        return (!last.firing.is_empty()).then_some(NotifyReason::Change);
    }
    if !current.firing.is_subset(&last.firing) || send_resolved && !current.resolved.is_subset(&last.resolved)
    {
        return Some(NotifyReason::Change);
    }
    (current.sent_ms - last.sent_ms >= repeat_interval_ms).then_some(NotifyReason::Repeat)
}
