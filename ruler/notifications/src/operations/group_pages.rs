//! The pages of the tenant's own alert groups.
//!
//! Like a group's notifications, a page announces an alert that ends while it waits for `group_wait` or
//! `group_interval`. Such an alert counts as firing until the first step has run.

use std::collections::BTreeSet;
use std::sync::Arc;

use tricord_alert_routing::{Fingerprint, compare_alerts};
use tricord_receivers::NotifiedAlert;

use super::escalation::{self, Roster};
use super::flush::{missed_alerts, unmuted_alerts};
use super::page_alerts::{Episode, PageAlerts, track_alerts};
use super::{Transaction, pages};
use crate::error::Error;
use crate::grouping::AlertGroup;
use crate::muting::MuteChecker;
use crate::state::{Alert, Page, PageSource};

/// An alert that needs a response unless it is muted.
struct GroupMember<'a> {
    alert: &'a Alert,
    is_muted: bool,
}

/// Returns the firing alerts of a group, and the ended ones that still need to be announced. `is_new` returns whether
/// an ended alert arrived too late for any page to know it.
fn find_members<'a>(
    transaction: &Transaction,
    group: &AlertGroup<'a>,
    muting: &MuteChecker<'_>,
    page: Option<&Page>,
    is_new: impl Fn(&Alert) -> bool,
) -> Vec<GroupMember<'a>> {
    let record = transaction.state.groups.get(&group.identity.id).cloned().unwrap_or_default();
    let missed = missed_alerts(transaction, group, &record, muting);
    let needs_response = |alert: &Alert| {
        alert.is_firing
            || page.is_some_and(|page| page.progress.is_waiting(alert.episode_id()))
            || missed.contains_key(&alert.fingerprint) && is_new(alert)
    };

    let unmuted = unmuted_alerts(transaction, group, muting, needs_response);
    let unmuted: BTreeSet<Fingerprint> = unmuted.iter().map(|alert| alert.fingerprint).collect();
    let members = group
        .alerts
        .iter()
        .copied()
        .map(|alert| GroupMember { alert, is_muted: !unmuted.contains(&alert.fingerprint) });
    members.filter(|member| member.alert.is_firing || !member.is_muted).collect()
}

fn hash_members(members: &[GroupMember<'_>]) -> u64 {
    members.iter().fold(0, |hash: u64, GroupMember { alert, is_muted }| {
        let flags = u64::from(*is_muted) * 2 + u64::from(alert.is_firing);
        (hash.rotate_left(5) ^ alert.episode_id().0.0).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ flags
    })
}

fn to_page_alerts(group: &AlertGroup<'_>, mut members: Vec<GroupMember<'_>>) -> PageAlerts {
    members.sort_by(|a, b| compare_alerts(&a.alert.labels, &b.alert.labels));
    let episodes = members.iter().map(|&GroupMember { alert, is_muted }| Episode {
        id: alert.episode_id(),
        received_ms: alert.received_ms,
        is_muted,
        alert: (!is_muted).then(|| NotifiedAlert { ends_at_ms: None, ..alert.to_notified() }),
    });

    let (identity, route) = (&group.identity, &group.identity.route);
    PageAlerts {
        group_key: identity.key.clone(),
        group_labels: identity.labels.clone(),
        episodes: episodes.collect(),
        unknown_count: 0,
        have_ended: members.iter().all(|member| member.is_muted || !member.alert.is_firing),
        group_wait_ms: route.group_wait_ms,
        group_interval_ms: route.group_interval_ms,
        repeat_interval_ms: route.repeat_interval_ms,
    }
}

/// Opens a page for a group whose receiver has a chain, and runs its first step. Unless the group's flush is due, that
/// takes an unmuted alert that has been firing for `group_wait`.
pub(super) fn open(
    transaction: &mut Transaction,
    group: &AlertGroup<'_>,
    muting: &MuteChecker<'_>,
    roster: &mut Roster,
    is_flush_due: bool,
) -> Result<(), Error> {
    let (identity, config) = (&group.identity, Arc::clone(&transaction.config));
    let chain = config.on_call.chain_for_receiver(&identity.route.receiver);
    let Some(chain) = chain.filter(|_| transaction.state.active_pages.get(&identity.id).is_none()) else {
        return Ok(());
    };

    let is_new = |alert: &Alert| {
        let resolved = transaction.state.resolved_pages.values().rev();
        let mut since_arrival = resolved
            .take_while(|page| page.resolution.as_ref().is_some_and(|end| end.at_ms >= alert.received_ms));
        !since_arrival.any(|page| {
            page.receiver == identity.route.receiver && page.summary.group_labels == identity.labels
        })
    };
    let members = find_members(transaction, group, muting, None, is_new);
    let received_by_ms = transaction.now_ms.saturating_sub(identity.route.group_wait_ms);
    let is_ready = |alert: &Alert| is_flush_due || alert.is_firing && alert.received_ms <= received_by_ms;
    if !members.iter().any(|member| !member.is_muted && is_ready(member.alert)) {
        return Ok(());
    }

    let alerts_hash = hash_members(&members);
    let alerts = to_page_alerts(group, members);
    let page = pages::open(
        transaction,
        PageSource::Group,
        [&identity.id, chain, &identity.route.receiver],
        &alerts,
    )?;
    escalation::escalate(transaction, Page { alerts_hash, ..page }, &alerts, roster);
    Ok(())
}

/// Brings the page of a group up to date, and runs its due steps. An alert that is resolved or muted stops escalating
/// immediately, without waiting for `group_interval`.
pub(super) fn update(
    transaction: &mut Transaction,
    page: &Page,
    group: &AlertGroup<'_>,
    muting: &MuteChecker<'_>,
    roster: &mut Roster,
) {
    let is_new = |alert: &Alert| alert.received_ms > page.progress.revision.max(page.opened_ms);
    let members = find_members(transaction, group, muting, Some(page), is_new);
    if members.is_empty() {
        let content = group.identity.content(&group.alerts);
        pages::close(transaction, page.clone(), Some(content), "all alerts are resolved", "");
        return;
    }

    let alerts_hash = hash_members(&members);
    if alerts_hash != page.alerts_hash || escalation::needs_update(transaction, page, roster) {
        let (mut page, alerts) = (Page { alerts_hash, ..page.to_tracked() }, to_page_alerts(group, members));
        track_alerts(transaction, &mut page, &alerts);
        escalation::escalate(transaction, page, &alerts, roster);
    }
}
