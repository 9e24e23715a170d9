//! Adds notifications to the outbox, and records the results of sending them.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use super::Transaction;
use crate::digest::hex_digest;
use crate::history::EventKind;
use crate::state::{
    Delivery, DeliveryFailure, Destination, GroupContent, GroupRecord, IntegrationFailure, PageIncidents,
    PageReference, TenantState, alert_names,
};

/// Maximum size of a message after compression. That is enough for the maximum number of typical alerts.
const MAX_MESSAGE_BYTES: usize = 768 << 10;
const MAX_OUTBOX_BYTES: usize = 12 << 20;
/// The approximate size of a delivery's own record.
const DELIVERY_BYTES: usize = 400;
/// A destination with this many deliveries is congested.
const MAX_QUEUED_DELIVERIES: usize = 2_000;
/// Maximum number of incidents per page and recipient that failed attempts may have opened.
const MAX_OPEN_INCIDENTS: usize = 20;
/// How long a delivery is retried.
const DELIVERY_TIMEOUT_MS: i64 = 24 * 3_600_000;

/// One destination of a new notification.
pub(super) struct DeliveryTarget {
    pub(super) destination: Destination,
    pub(super) includes_resolved: bool,
    pub(super) page: Option<PageReference>,
}

/// Adds a notification. `identity` must be unique to it; the idempotency keys are derived from it.
pub(super) fn enqueue(
    transaction: &mut Transaction,
    group_id: &str,
    identity: &str,
    content: GroupContent,
    targets: Vec<DeliveryTarget>,
) {
    if targets.is_empty() {
        return;
    }
    let state = &mut transaction.state;
    // A message must sort after the older ones, even if the clock of another proxy is ahead.
    let last_id = state.messages.iter().next_back().and_then(|(id, _)| id.get(..16)?.parse::<i64>().ok());
    let position = last_id.map_or(0, |last| last + 1).max(transaction.now_ms * 1000);
    let message_id = format!("{position:016}-{}", hex_digest(&identity, 4));
    let firing = content.alerts.iter().filter(|alert| alert.is_firing()).count();
    let resolved = content.alerts.len() - firing;
    let alertnames = alert_names(content.alerts.iter().map(|alert| &alert.labels));
    for DeliveryTarget { destination, includes_resolved, page } in targets {
        let person = page.as_ref().map(|page| &page.person);
        let integration_count = match &destination {
            Destination::Integration { receiver, .. } => transaction.config.integrations(receiver).len(),
            Destination::Hook(_) => 0,
        };
        let delivery = Delivery {
            integration_count,
            fingerprint: destination.fingerprint(&transaction.config),
            message_id: message_id.clone(),
            key: hex_digest(&(transaction.tenant.as_str(), identity, &destination, person), 16),
            destination,
            group_id: group_id.to_owned(),
            created_ms: transaction.now_ms,
            includes_resolved,
            alertnames: alertnames.clone(),
            description: format!(
                "{firing} firing, {} resolved",
                if includes_resolved { resolved } else { 0 }
            ),
            page,
            failure: None,
        };
        state.deliveries.put(&delivery.id(), delivery);
    }
    state.messages.put(&message_id, content.pack(MAX_MESSAGE_BYTES));
}

/// The result of an attempt to send a delivery.
#[derive(Clone, Debug)]
pub(crate) enum AttemptResult {
    /// The destination accepted it. The text is an optional remark for the history.
    Delivered(String),
    /// It stays in the outbox.
    Failed(DeliveryFailure),
    /// It will not be sent, for the given reason.
    Abandoned(String),
    /// A hook did not respond within its timeout. It may still be running, so it is not called again.
    HookTimeout(String),
}

/// Records the result of an attempt. Does nothing if another process has finished the delivery.
pub(crate) fn record_attempt(transaction: &mut Transaction, id: &str, result: AttemptResult) {
    let Some(delivery) = transaction.state.deliveries.get(id).cloned() else { return };
    record_incident(transaction, &delivery, &result);

    let is_hook = matches!(delivery.destination, Destination::Hook(_));
    let (kind, message) = match result {
        AttemptResult::Delivered(remark) if is_hook => (EventKind::HookCalled, remark),
        AttemptResult::Delivered(remark) if remark.is_empty() => {
            (EventKind::NotificationSent, delivery.description.clone())
        }
        AttemptResult::Delivered(remark) => {
            (EventKind::NotificationSent, format!("{}; {remark}", delivery.description))
        }
        AttemptResult::Abandoned(reason) => {
            let kind = match (is_hook, &delivery.failure) {
                (true, None) => EventKind::HookSkipped,
                (true, Some(_)) => EventKind::HookFailed,
                (false, _) => EventKind::NotificationFailed,
            };
            let cause = delivery.failure.as_ref().map(|failure| format!(": {}", failure.message));
            (kind, reason + &cause.unwrap_or_default())
        }
        AttemptResult::HookTimeout(reason) => (EventKind::HookFailed, reason),
        AttemptResult::Failed(failure) => {
            transaction.record(delivery.event(EventKind::NotificationRetrying, failure.message.clone()));
            return transaction
                .state
                .deliveries
                .put(id, Delivery { failure: Some(failure), ..Delivery::clone(&delivery) });
        }
    };

    let has_failed = kind == EventKind::NotificationFailed && delivery.failure.is_some();
    if (has_failed || kind == EventKind::NotificationSent)
        && delivery.integration(&transaction.config).is_some()
    {
        record_health(transaction, delivery.destination.clone(), has_failed.then(|| message.clone()));
    }

    transaction.record(delivery.event(kind, message));
    transaction.state.deliveries.remove(id);
    if !transaction.state.deliveries.has_id_prefix(&delivery.message_id) {
        transaction.state.messages.remove(&delivery.message_id);
    }
}

/// Records the incident that an attempt may have opened in a paging service, so that a later delivery closes it.
fn record_incident(transaction: &mut Transaction, delivery: &Delivery, result: &AttemptResult) {
    let integration = delivery.integration(&transaction.config);
    let closes_incidents = integration.is_some_and(|one| one.merges_incidents() && one.send_resolved());
    let Some(page) = delivery.page.as_ref().filter(|_| closes_incidents) else { return };

    let mut record = match transaction.state.page_incidents.get(&page.id) {
        Some(record) => PageIncidents::clone(record),
        None => PageIncidents { first_step: page.step, keys: BTreeMap::new() },
    };
    let keys = record.keys.entry(delivery.recipient_id()).or_default();
    match result {
        // The delivery has closed the previous incidents.
        AttemptResult::Delivered(_) => keys.clear(),
        AttemptResult::Failed(_) if keys.len() < MAX_OPEN_INCIDENTS && !keys.contains(&delivery.key) => {}
        _ => return,
    }
    keys.push(delivery.key.clone());
    transaction.state.page_incidents.put(&page.id, record);
}

/// Stores the `error` of an integration, or clears it after a success.
pub(crate) fn record_health(transaction: &mut Transaction, destination: Destination, error: Option<String>) {
    let (id, failures) = (destination.id(), &mut transaction.state.failures);
    match error.zip(destination.fingerprint(&transaction.config)) {
        Some((message, fingerprint)) => {
            failures.put(&id, IntegrationFailure { destination, fingerprint, message })
        }
        None => failures.remove(&id),
    }
}

/// The deliveries of each destination at the start of a transaction.
pub(super) struct OutboxIndex<'a> {
    /// The deliveries by destination, oldest first.
    queues: HashMap<&'a Destination, VecDeque<&'a Delivery>>,
    groups: HashSet<(&'a Destination, &'a str)>,
}

impl<'a> OutboxIndex<'a> {
    pub(super) fn new(state: &'a TenantState) -> Self {
        let mut index = Self { queues: HashMap::new(), groups: HashSet::new() };
        for delivery in state.deliveries.values() {
            index.queues.entry(&delivery.destination).or_default().push_back(delivery);
            index.groups.insert((&delivery.destination, &delivery.group_id));
        }
        index
    }

    pub(super) fn is_congested(&self, destination: &Destination) -> bool {
        self.queues.get(destination).is_some_and(|queue| queue.len() >= MAX_QUEUED_DELIVERIES)
    }

    pub(super) fn has_delivery(&self, destination: &Destination, group_id: &str) -> bool {
        self.groups.contains(&(destination, group_id))
    }

    /// Abandons the deliveries that have timed out or block newer ones, and makes room if the outbox is full.
    pub(super) fn abandon_deliveries(self, transaction: &mut Transaction) {
        for queue in self.queues.values() {
            let mut newer = HashSet::new();
            for delivery in queue.iter().rev() {
                let has_newer = !newer.insert(delivery.ordering_key());
                match &delivery.failure {
                    _ if transaction.is_full() => return,
                    Some(_) if transaction.now_ms - delivery.created_ms >= DELIVERY_TIMEOUT_MS => {
                        abandon(transaction, delivery, "not delivered within 24 hours");
                    }
                    Some(failure) if has_newer && !failure.is_retryable => {
                        let reason = "rejected, and superseded by a newer notification".to_owned();
                        record_attempt(transaction, &delivery.id(), AttemptResult::Abandoned(reason));
                    }
                    _ => {}
                }
            }
        }
        let is_over_limit =
            |state: &TenantState| state.messages.bytes() + state.deliveries.bytes() > MAX_OUTBOX_BYTES;
        if !is_over_limit(&transaction.state) {
            return;
        }
        // Taking from the largest queue keeps a failing destination from displacing the others.
        let messages = transaction.state.messages.clone();
        let size = |delivery: &&Delivery| {
            DELIVERY_BYTES + messages.get(&delivery.message_id).map_or(0, |message| message.bytes())
        };
        let mut queues: Vec<(usize, VecDeque<&Delivery>)> =
            self.queues.into_values().map(|queue| (queue.iter().map(size).sum(), queue)).collect();
        while is_over_limit(&transaction.state)
            && !transaction.is_full()
            && let Some((bytes, queue)) = queues.iter_mut().max_by_key(|(bytes, _)| *bytes)
            && let Some(delivery) = queue.pop_front()
        {
            *bytes -= size(&delivery);
            abandon(transaction, delivery, "the outbox is full");
        }
    }
}

/// Gives up on a delivery. If its alerts are still firing, the group's next flush notifies the destination again.
fn abandon(transaction: &mut Transaction, delivery: &Delivery, reason: &str) {
    record_attempt(transaction, &delivery.id(), AttemptResult::Abandoned(reason.to_owned()));
    if let Some(record) = transaction.state.groups.get(&delivery.group_id).filter(|_| delivery.page.is_none())
    {
        let mut record = GroupRecord::clone(record);
        if record.logs[usize::from(delivery.includes_resolved)]
            .integrations
            .remove(&delivery.destination.to_string())
        {
            transaction.state.groups.put(&delivery.group_id, record);
        }
    }
}
