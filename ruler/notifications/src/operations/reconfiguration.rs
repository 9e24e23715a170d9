//! Carries pending deliveries and active pages over a change of the configuration.

use std::collections::HashMap;
use std::sync::Arc;

use super::Transaction;
use super::escalation::{Roster, store};
use super::flush::receiver_destinations;
use super::outbox::{AttemptResult, record_attempt};
use crate::digest::hex_digest;
use crate::grouping::AlertGroup;
use crate::state::{Delivery, Destination, EscalationStage, PageSource};

/// Redirects each delivery whose integration can no longer be identified to all integrations of its receiver.
/// That can duplicate a notification, but does not lose it.
pub(super) fn redirect_deliveries(transaction: &mut Transaction) {
    let config = Arc::clone(&transaction.config);
    for delivery in transaction.state.deliveries.clone().values() {
        let Destination::Integration { receiver, .. } = &delivery.destination else { continue };
        if delivery.integration(&config).is_some() || transaction.is_full() {
            continue;
        }
        let destinations = receiver_destinations(&config, receiver);
        let (state, integration_count) = (&mut transaction.state, destinations.len());
        let content = state.messages.get(&delivery.message_id).map(|message| message.unpack());
        let is_firing = content.is_some_and(|content| content.alerts.iter().any(|alert| alert.is_firing()));
        let mut is_redirected = false;
        for (destination, includes_resolved) in destinations {
            if is_firing || includes_resolved && !delivery.is_withdrawn() {
                // All deliveries of the message to this receiver yield the same new ones.
                let key = hex_digest(&(&delivery.message_id, &destination, delivery.person()), 16);
                let redirected = Delivery {
                    key,
                    fingerprint: destination.fingerprint(&config),
                    destination,
                    includes_resolved,
                    integration_count,
                    failure: None,
                    ..Delivery::clone(delivery)
                };
                state.deliveries.put(&redirected.id(), redirected);
                is_redirected = true;
            }
        }
        if !is_redirected {
            let reason = "the integration was removed from the configuration".to_owned();
            record_attempt(transaction, &delivery.id(), AttemptResult::Abandoned(reason));
        } else if state.deliveries.get(&delivery.id()) == Some(delivery) {
            state.deliveries.remove(&delivery.id());
        }
    }
}

/// Moves the page of a group that no longer exists to a group with the same receiver and labels, and every page to the
/// current chain of its receiver. Acknowledgements stay in effect.
pub(super) fn move_pages(
    transaction: &mut Transaction,
    groups: &HashMap<&str, &AlertGroup<'_>>,
    roster: &mut Roster,
) {
    let (config, mut successors) = (Arc::clone(&transaction.config), None);
    for page in transaction.state.active_pages.clone().values() {
        let has_group = groups.contains_key(page.group_id.as_str());
        let has_chain = page.find_chain(&config.on_call).is_some();
        if page.source != PageSource::Group || has_group && has_chain || transaction.is_full() {
            continue;
        }

        let mut moved = page.to_tracked();
        let successors = successors.get_or_insert_with(|| {
            let identities = groups.values().map(|group| &group.identity);
            identities
                .map(|identity| ((&identity.route.receiver, &identity.labels), &identity.id))
                .collect::<HashMap<_, _>>()
        });
        if let Some(id) = successors.get(&(&page.receiver, &page.summary.group_labels))
            && !has_group
            && transaction.state.active_pages.get(id).is_none()
        {
            moved.group_id = id.to_string();
        }

        if let Some(chain) = config.on_call.chain_for_receiver(&page.receiver).filter(|_| !has_chain) {
            moved.chain = chain.to_owned();
            // A chain that was only renamed continues. Other responders are paged from their first step.
            if !roster.steps(transaction, &moved).starts_with(&moved.progress.reached) {
                for escalation in &mut moved.progress.escalations {
                    if matches!(escalation.stage, EscalationStage::Running(_) | EscalationStage::Ended) {
                        escalation.restart(transaction.now_ms);
                    }
                }
            }
        }

        if moved.group_id != page.group_id || moved.chain != page.chain {
            transaction.state.active_pages.remove(&page.group_id);
            store(transaction, moved);
        }
    }
}
