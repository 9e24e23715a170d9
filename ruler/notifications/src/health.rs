//! Decides which integrations are failing. The API, the cluster status and the web UI all show this result.

use std::collections::HashMap;

use tricord_api::types::on_call::{IntegrationStatus, ReceiverStatus};

use crate::config::TenantConfig;
use crate::state::{Delivery, Destination, TenantState};

/// An integration is reported if a delivery is older, because a destination that hangs fails only after minutes.
const MAX_DELIVERY_DELAY_MS: i64 = 30_000;

/// Returns each integration with the number of its deliveries in the outbox, and its error if it is failing.
pub(crate) fn receiver_statuses(
    state: &TenantState,
    config: &TenantConfig,
    now_ms: i64,
) -> Vec<ReceiverStatus> {
    let mut queues: HashMap<&Destination, Vec<&Delivery>> = HashMap::new();
    for delivery in state.deliveries.values() {
        queues.entry(&delivery.destination).or_default().push(delivery);
    }

    let mut statuses = Vec::new();
    for (receiver_name, receiver) in &config.alertmanager.receivers {
        let integrations = receiver.integrations.iter().map(|integration| {
            let name = integration.name().to_owned();
            let destination =
                Destination::Integration { receiver: receiver_name.clone(), name: name.clone() };
            let queue = queues.get(&destination).map(Vec::as_slice).unwrap_or_default();

            let last_error = integration
                .unavailable_reason()
                .map(str::to_owned)
                .or_else(|| queue_error(queue, now_ms))
                .or_else(|| state.failures.get(&destination.id()).map(|failure| failure.message.clone()));
            IntegrationStatus { name, pending: queue.len(), last_error }
        });
        statuses.push(ReceiverStatus { name: receiver_name.clone(), integrations: integrations.collect() });
    }
    statuses
}

/// Returns the error of a receiver's first failing integration.
pub(crate) fn first_error(receiver: &ReceiverStatus) -> Option<&String> {
    receiver.integrations.iter().find_map(|integration| integration.last_error.as_ref())
}

/// Returns the error of the newest delivery that has failed, or else reports that the oldest one is late.
fn queue_error(queue: &[&Delivery], now_ms: i64) -> Option<String> {
    if let Some(failure) = queue.iter().rev().find_map(|delivery| delivery.failure.as_ref()) {
        return Some(failure.message.clone());
    }

    let is_late = now_ms - queue.first()?.created_ms > MAX_DELIVERY_DELAY_MS;
    is_late.then(|| {
        format!("a notification has been waiting for more than {} seconds", MAX_DELIVERY_DELAY_MS / 1000)
    })
}
