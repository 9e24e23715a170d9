//! Runs the steps of escalation chains.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Transaction;
use super::flush::receiver_destinations;
use super::outbox::{self, DeliveryTarget};
use crate::config::{EscalationStep, RemediationHook};
use crate::history::{EventKind, HistoryEvent};
use crate::state::{Destination, GroupContent, HookRun, Page, PageRecipient, PageReference};

/// Removes the acknowledgement of a page and restarts its chain.
pub(super) fn reopen(transaction: &mut Transaction, page: &mut Page, reason: &str, actor: &str) {
    (page.acknowledgement, page.position, page.deadline_ms) = (None, 0, Some(transaction.now_ms));
    transaction
        .record(HistoryEvent { actor: actor.to_owned(), ..page.event(EventKind::PageReopened, reason) });
}

/// Returns when a page next needs [`escalate`].
pub(super) fn next_escalation_ms(page: &Page) -> Option<i64> {
    let acknowledged_until_ms = page.acknowledgement.as_ref().map(|acknowledgement| acknowledgement.until_ms);
    acknowledged_until_ms.or(page.deadline_ms.filter(|_| !page.is_muted))
}

/// Ends the expired acknowledgement of a due page, or runs its next step. Steps that do nothing are skipped.
pub(super) fn escalate(transaction: &mut Transaction, mut page: Page) {
    let config = Arc::clone(&transaction.config);
    // A chain that was removed from the configuration ends at once.
    let chain = config.on_call.chains.get(&page.chain);
    let steps = chain.map_or(&[][..], |chain| &chain.steps);
    if page.acknowledgement.is_some() {
        reopen(transaction, &mut page, "the acknowledgement expired", "");
    } else {
        page.step += 1;
        let step_count = chain.map_or(0, |chain| steps.len() * (chain.repeat as usize + 1));
        page.deadline_ms = loop {
            if page.position >= step_count {
                let receiver =
                    chain.map_or(&page.fallback_receiver, |chain| &chain.fallback_receiver).clone();
                let fallback = PageRecipient { receiver, person: None };
                page_recipients(transaction, &mut page, BTreeSet::from([fallback]), "the chain ended");
                break None;
            }
            let index = page.position % steps.len();
            page.position += 1;
            if run_step(transaction, &mut page, &steps[index], index) {
                break Some(transaction.now_ms.saturating_add(steps[index].wait_ms));
            }
        };
    }
    transaction.state.active_pages.put(&page.group_id.clone(), page);
}

/// Returns whether the step notified anyone or called a hook.
fn run_step(transaction: &mut Transaction, page: &mut Page, step: &EscalationStep, index: usize) -> bool {
    let config = Arc::clone(&transaction.config);
    if let Some((name, hook)) = step.hook.as_ref().and_then(|name| config.on_call.hooks.get_key_value(name)) {
        return run_hook(transaction, page, name, hook);
    }
    let on_call = |name: &String| {
        config
            .on_call
            .schedules
            .get(name)?
            .on_call(&transaction.state.schedule_overrides(name), transaction.now_ms)
    };
    let mut recipients: BTreeSet<PageRecipient> = step
        .receivers
        .iter()
        .map(|receiver| PageRecipient { receiver: receiver.clone(), person: None })
        .collect();
    for name in step.schedules.iter().filter_map(on_call).chain(step.people.iter().cloned()) {
        let receivers = config.on_call.people.get(&name).into_iter().flat_map(|person| &person.receivers);
        recipients.extend(
            receivers
                .map(|receiver| PageRecipient { receiver: receiver.clone(), person: Some(name.clone()) }),
        );
    }
    if recipients.is_empty() {
        return false;
    }
    page_recipients(transaction, page, recipients, &format!("step {}", index + 1));
    true
}

fn page_recipients(
    transaction: &mut Transaction,
    page: &mut Page,
    recipients: BTreeSet<PageRecipient>,
    cause: &str,
) {
    let names: BTreeSet<&str> = recipients
        .iter()
        .map(|recipient| recipient.person.as_ref().unwrap_or(&recipient.receiver).as_str())
        .collect();
    let message = format!("{cause}: notifying {}", Vec::from_iter(names).join(", "));
    transaction.record(page.event(EventKind::PageEscalated, message));
    notify_recipients(transaction, page, &recipients);
    page.notified.extend(recipients);
}

fn page_reference(page: &Page, person: Option<String>) -> Option<PageReference> {
    Some(PageReference { id: page.id.clone(), chain: page.chain.clone(), step: page.step, person })
}

/// Enqueues a notification with the page's current alerts.
fn enqueue(transaction: &mut Transaction, page: &Page, targets: Vec<DeliveryTarget>) {
    let identity = format!("{}/{}/{}", page.id, page.step, page.state().as_str());
    let content = GroupContent { group_key: page.group_key.clone(), ..page.summary.content.unpack() };
    outbox::enqueue(transaction, &page.group_id, &identity, content, targets);
}

/// Notifies the integrations of `recipients`. A resolved page goes only to those with `send_resolved`.
pub(super) fn notify_recipients(
    transaction: &mut Transaction,
    page: &Page,
    recipients: &BTreeSet<PageRecipient>,
) {
    let mut targets = Vec::new();
    for PageRecipient { receiver, person } in recipients {
        for (destination, send_resolved) in receiver_destinations(&transaction.config, receiver) {
            if send_resolved || page.resolution.is_none() {
                targets.push(DeliveryTarget {
                    destination,
                    includes_resolved: true,
                    page: page_reference(page, person.clone()),
                });
            }
        }
    }
    enqueue(transaction, page, targets);
}

/// Enqueues a call of a hook if its cooldown and run limit allow it, and returns whether it did.
fn run_hook(transaction: &mut Transaction, page: &Page, name: &str, hook: &RemediationHook) -> bool {
    let now_ms = transaction.now_ms;
    let mut runs = transaction.state.hook_runs.get(name).map(|runs| Vec::clone(runs)).unwrap_or_default();
    runs.retain(|run| now_ms - run.time_ms < hook.cooldown_ms.max(hook.max_runs_period_ms));
    // Dry runs are limited like real ones, but do not count against them.
    let within = |period_ms: i64| {
        runs.iter().filter(move |run| run.is_dry_run == hook.dry_run && now_ms - run.time_ms < period_ms)
    };
    let skip_reason = if transaction.is_detached {
        Some("the run limit cannot be checked without a metadata quorum".to_owned())
    } else if within(hook.cooldown_ms).any(|run| run.group_id == page.group_id) {
        Some("the cooldown for this group has not passed".to_owned())
    } else {
        (within(hook.max_runs_period_ms).count() >= hook.max_runs)
            .then(|| format!("the run limit of {} is reached", hook.max_runs))
    };
    let event = |kind, message: String| HistoryEvent { hook: name.to_owned(), ..page.event(kind, message) };
    if let Some(reason) = skip_reason {
        transaction.record(event(EventKind::HookSkipped, reason));
        return false;
    }
    runs.push(HookRun { time_ms: now_ms, group_id: page.group_id.clone(), is_dry_run: hook.dry_run });
    transaction.state.hook_runs.put(name, runs);
    if hook.dry_run {
        transaction.record(event(EventKind::HookDryRun, "the hook would have been called".to_owned()));
        return false;
    }
    transaction.record(event(EventKind::PageEscalated, format!("calling hook {name}")));
    let destination = Destination::Hook(name.to_owned());
    enqueue(
        transaction,
        page,
        vec![DeliveryTarget { destination, includes_resolved: false, page: page_reference(page, None) }],
    );
    true
}
