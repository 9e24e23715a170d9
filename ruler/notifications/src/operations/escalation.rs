//! Runs the steps of escalation chains.
//!
//! Each escalation of a page goes through the chain by its own deadlines. A notification is about the whole page: it lists
//! every unmuted alert that has had its first step, and the steps that are due together share it.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use super::Transaction;
use super::flush::receiver_destinations;
use super::outbox::{self, DeliveryTarget};
use super::page_alerts::{PageAlerts, pack_content, repeat_interval_ms};
use crate::config::{EscalationStep, RemediationHook};
use crate::history::{EventKind, HistoryEvent};
use crate::state::{
    Destination, EpisodeId, EscalationStage, GroupContent, HookRun, Page, PageRecipient, PageReference,
};

/// Cache of the current recipients of each step, by chain. It is valid for one tick.
#[derive(Default)]
pub(super) struct Roster(HashMap<String, Vec<BTreeSet<PageRecipient>>>);

impl Roster {
    /// Returns the recipients of each step of a page's chain, or no steps if it has no chain.
    pub(super) fn steps(&mut self, transaction: &Transaction, page: &Page) -> &[BTreeSet<PageRecipient>] {
        let Some(chain) = page.find_chain(&transaction.config.on_call) else { return &[] };
        let look_up = || chain.steps.iter().map(|step| step_recipients(transaction, step)).collect();
        self.0.entry(page.chain.clone()).or_insert_with(look_up).as_slice()
    }
}

fn step_recipients(transaction: &Transaction, step: &EscalationStep) -> BTreeSet<PageRecipient> {
    let config = &transaction.config.on_call;
    let on_call = |name: &String| {
        config.schedules.get(name)?.on_call(&transaction.state.schedule_overrides(name), transaction.now_ms)
    };
    let mut recipients: BTreeSet<PageRecipient> = step
        .receivers
        .iter()
        .map(|receiver| PageRecipient { receiver: receiver.clone(), person: None })
        .collect();
    for name in step.schedules.iter().filter_map(on_call).chain(step.people.iter().cloned()) {
        let receivers = config.people.get(&name).into_iter().flat_map(|person| &person.receivers);
        recipients.extend(
            receivers
                .map(|receiver| PageRecipient { receiver: receiver.clone(), person: Some(name.clone()) }),
        );
    }
    recipients
}

/// Stores an active page after a change of its progress.
pub(super) fn store(transaction: &mut Transaction, mut page: Page) {
    page.sum_up_progress();
    transaction.state.active_pages.put(&page.group_id.clone(), page);
}

/// Returns the next deadline of a page. While it is muted, only acknowledgements expire.
pub(super) fn next_escalation_ms(page: &Page) -> Option<i64> {
    let timed = page.progress.escalations.iter().filter(|one| !page.is_muted || one.has_acknowledgement());
    timed.map(|escalation| escalation.due_ms).min()
}

/// Returns whether a page needs [`escalate`] although its alerts have not changed.
pub(super) fn needs_update(transaction: &Transaction, page: &Page, roster: &mut Roster) -> bool {
    let steps = roster.steps(transaction, page);
    page.progress.is_empty()
        || page.progress.is_summary_stale
        || next_escalation_ms(page).is_some_and(|due_ms| due_ms <= transaction.now_ms)
        || !page.is_muted && page.progress.reached != steps[..page.progress.passed_steps(steps.len())]
}

/// Runs the due steps of a page, notifies the people who have come on call, and stores the page.
pub(super) fn escalate(
    transaction: &mut Transaction,
    mut page: Page,
    alerts: &PageAlerts,
    roster: &mut Roster,
) {
    let steps = roster.steps(transaction, &page);
    restart_escalations(transaction, &mut page, steps);
    if page.is_muted {
        return store(transaction, page);
    }

    start_batch(transaction, &mut page, alerts);
    page.sum_up_progress();
    let due = page.progress.escalations.iter().filter(|escalation| escalation.due_ms <= transaction.now_ms);
    let due_episodes = due.flat_map(|escalation| escalation.episodes.keys().copied()).collect();

    let mut run = StepRun { alerts, steps, due_episodes, recipients: BTreeSet::new() };
    for index in 0..page.progress.escalations.len() {
        run.run_due_step(transaction, &mut page, index);
    }

    let passed = &steps[..page.progress.passed_steps(steps.len())];
    for index in 0..passed.len() {
        let newcomers =
            find_newcomers(&page, steps, index).filter(|recipient| !run.recipients.contains(*recipient));
        let newcomers = newcomers.cloned().collect();
        run.add_recipients(transaction, &page, newcomers, &format!("now on call for step {}", index + 1));
    }
    page.progress.reached = passed.to_vec();

    run.notify(transaction, &mut page);
    store(transaction, page);
}

/// Returns the current recipients of a step that it has not reached.
fn find_newcomers<'a>(
    page: &'a Page,
    steps: &'a [BTreeSet<PageRecipient>],
    index: usize,
) -> impl Iterator<Item = &'a PageRecipient> {
    let reached = page.progress.reached.get(index);
    steps[index].iter().filter(move |recipient| reached.is_none_or(|reached| !reached.contains(*recipient)))
}

/// Restarts the escalations whose acknowledgement or pause is over. A chain that has ended also resumes at the first step
/// for which someone has come on call.
fn restart_escalations(transaction: &mut Transaction, page: &mut Page, steps: &[BTreeSet<PageRecipient>]) {
    let now_ms = transaction.now_ms;
    let resumed_step = (0..steps.len()).find(|index| find_newcomers(page, steps, *index).next().is_some());

    let mut reasons = BTreeSet::new();
    for escalation in &mut page.progress.escalations {
        let is_due = escalation.due_ms <= now_ms;
        let (position, reason) = match (&escalation.stage, resumed_step) {
            (EscalationStage::Acknowledged(_), _) if is_due => (0, "the acknowledgement expired"),
            _ if page.is_muted => continue,
            (EscalationStage::Ended, _) if is_due => (0, "nobody acknowledged the page"),
            (EscalationStage::Ended, Some(index)) => (index, "someone came on call"),
            _ => continue,
        };
        escalation.enter(EscalationStage::Running(position), now_ms, 0);
        reasons.insert(reason);
    }
    for reason in reasons {
        transaction.record(page.event(EventKind::PageReopened, reason));
    }
}

/// Starts the waiting episodes if they are due, or if the first step runs anyway.
fn start_batch(transaction: &mut Transaction, page: &mut Page, alerts: &PageAlerts) {
    let (now_ms, progress) = (transaction.now_ms, &mut page.progress);
    let is_due = |stage: EscalationStage| {
        progress.escalations.iter().any(|one| one.stage == stage && one.due_ms <= now_ms)
    };
    let (is_batch_due, is_restart) = (is_due(EscalationStage::Waiting), is_due(EscalationStage::Running(0)));
    let waiting = progress.escalations.iter_mut().find(|one| one.stage == EscalationStage::Waiting);

    if !is_batch_due && !is_restart {
        if waiting.is_none() {
            progress.announced_revision = progress.revision;
        }
        return;
    }
    if let Some(waiting) = waiting {
        waiting.restart(now_ms);
    }

    let ranks = alerts.unmuted().map(|episode| episode.severity_rank(&transaction.config.on_call));
    let rank = ranks.max().unwrap_or(0);
    let has_risen = rank > progress.batch_severity_rank;
    (progress.announced_revision, progress.batch_ms, progress.batch_severity_rank) =
        (progress.revision, now_ms, rank);

    if !is_restart {
        let reason = if has_risen {
            format!("the severity rose to {}", page.summary.severity)
        } else {
            "new alerts are firing".to_owned()
        };
        transaction.record(page.event(EventKind::PageReopened, reason));
    }
}

/// Collects the recipients of the steps of a page that are due together.
struct StepRun<'a> {
    alerts: &'a PageAlerts,
    steps: &'a [BTreeSet<PageRecipient>],
    due_episodes: HashSet<EpisodeId>,
    recipients: BTreeSet<PageRecipient>,
}

impl StepRun<'_> {
    /// Runs the next step of one escalation if it is due. Steps that do nothing are skipped.
    fn run_due_step(&mut self, transaction: &mut Transaction, page: &mut Page, escalation_index: usize) {
        let (config, now_ms) = (Arc::clone(&transaction.config), transaction.now_ms);
        let escalation = &page.progress.escalations[escalation_index];
        let first_position = match escalation.stage {
            EscalationStage::Running(position) if escalation.due_ms <= now_ms => position,
            _ => return,
        };

        // Without a chain, the page goes to the last known fallback receiver.
        if let Some(chain) = page.find_chain(&config.on_call) {
            page.fallback_receiver.clone_from(&chain.fallback_receiver);
            for position in first_position..chain.steps.len() * (chain.repeat as usize + 1) {
                let index = position % chain.steps.len();
                if self.run_step(transaction, page, &chain.steps[index], index) {
                    let stage = EscalationStage::Running(position + 1);
                    return page.progress.escalations[escalation_index].enter(
                        stage,
                        now_ms,
                        chain.steps[index].wait_ms,
                    );
                }
            }
        }

        let fallback = PageRecipient { receiver: page.fallback_receiver.clone(), person: None };
        self.add_recipients(transaction, page, BTreeSet::from([fallback]), "the chain ended");
        let pause_ms = repeat_interval_ms(&config.on_call, page, self.alerts);
        page.progress.escalations[escalation_index].enter(EscalationStage::Ended, now_ms, pause_ms);
    }

    /// Returns whether the step reaches anyone or called a hook.
    fn run_step(
        &mut self,
        transaction: &mut Transaction,
        page: &mut Page,
        step: &EscalationStep,
        index: usize,
    ) -> bool {
        let config = Arc::clone(&transaction.config);
        let Some((name, hook)) = step.hook.as_ref().and_then(|name| config.on_call.hooks.get_key_value(name))
        else {
            let recipients = self.steps[index].clone();
            self.add_recipients(transaction, page, recipients, &format!("step {}", index + 1));
            return !self.steps[index].is_empty();
        };

        let is_called = !self.alerts.have_ended && admit_hook(transaction, page, name, hook);
        if is_called {
            page.step += 1;
            let destination = Destination::Hook(name.clone());
            let target = DeliveryTarget {
                destination,
                includes_resolved: false,
                page: page_reference(page, None, false),
            };
            let content = self.content(transaction, page);
            enqueue(transaction, page, content, vec![target]);
        }
        is_called
    }

    fn add_recipients(
        &mut self,
        transaction: &mut Transaction,
        page: &Page,
        recipients: BTreeSet<PageRecipient>,
        cause: &str,
    ) {
        if recipients.is_empty() {
            return;
        }
        let names: BTreeSet<&str> = recipients.iter().map(PageRecipient::name).collect();
        let message = format!("{cause}: notifying {}", Vec::from_iter(names).join(", "));
        transaction.record(page.event(EventKind::PageEscalated, message));
        self.recipients.extend(recipients);
    }

    /// Returns the announced alerts. The due and the most severe ones come first, so that truncation keeps them.
    fn content(&self, transaction: &Transaction, page: &Page) -> GroupContent {
        let tracked = page.progress.escalations.iter().flat_map(|escalation| &escalation.episodes);
        let announced: HashSet<EpisodeId> = tracked
            .filter(|(_, revision)| **revision <= page.progress.announced_revision)
            .map(|(id, _)| *id)
            .collect();

        let mut episodes: Vec<_> =
            self.alerts.unmuted().filter(|episode| announced.contains(&episode.id)).collect();
        episodes.sort_by_cached_key(|episode| {
            Reverse((
                self.due_episodes.contains(&episode.id),
                episode.severity_rank(&transaction.config.on_call),
            ))
        });
        pack_content(self.alerts.content(episodes.into_iter())).unpack()
    }

    fn notify(self, transaction: &mut Transaction, page: &mut Page) {
        if self.recipients.is_empty() {
            return;
        }
        page.step += 1;
        let content = self.content(transaction, page);
        notify_recipients(transaction, page, content, &self.recipients, false);

        for recipient in self.recipients {
            page.progress
                .notified_revisions
                .insert(recipient.name().to_owned(), page.progress.announced_revision);
            page.notified.insert(recipient);
        }
    }
}

fn page_reference(page: &Page, person: Option<String>, is_withdrawn: bool) -> Option<PageReference> {
    let revision = page.resolution.is_none().then_some(page.progress.announced_revision);
    Some(PageReference {
        id: page.id.clone(),
        chain: page.chain.clone(),
        step: page.step,
        person,
        revision,
        is_withdrawn,
    })
}

fn enqueue(transaction: &mut Transaction, page: &Page, content: GroupContent, targets: Vec<DeliveryTarget>) {
    let identity = format!("{}/{}/{}", page.id, page.step, page.state().as_str());
    let content = GroupContent { group_key: page.group_key.clone(), ..content };
    outbox::enqueue(transaction, &page.group_id, &identity, content, targets);
}

/// Notifies the integrations of `recipients`. A resolved page goes only to those with `send_resolved`, and a
/// withdrawn one only to the paging services among them.
pub(super) fn notify_recipients(
    transaction: &mut Transaction,
    page: &Page,
    content: GroupContent,
    recipients: &BTreeSet<PageRecipient>,
    is_withdrawn: bool,
) {
    let mut targets = Vec::new();
    for PageRecipient { receiver, person } in recipients {
        let destinations = receiver_destinations(&transaction.config, receiver);
        let integrations = transaction.config.integrations(receiver);
        for ((destination, send_resolved), integration) in destinations.into_iter().zip(integrations) {
            if page.resolution.is_none() || send_resolved && (!is_withdrawn || integration.merges_incidents())
            {
                targets.push(DeliveryTarget {
                    destination,
                    includes_resolved: true,
                    page: page_reference(page, person.clone(), is_withdrawn),
                });
            }
        }
    }
    enqueue(transaction, page, content, targets);
}

/// Counts a run of a hook if its cooldown and run limit allow it, and returns whether the hook must be called.
fn admit_hook(transaction: &mut Transaction, page: &Page, name: &str, hook: &RemediationHook) -> bool {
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
    true
}
