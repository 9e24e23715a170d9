//! Sends pages to the services that merge notifications by an incident key, such as PagerDuty.
//!
//! A merged notification does not page, so each delivery opens an incident under its own idempotency key. It then
//! closes the recipient's previous incidents. Reusing a key after closing it would race in services that process
//! requests asynchronously.

use tricord_receivers::{DeliveryError, Integration, Notification};
use tricord_runtime::now_ms;

use crate::digest::hex_digest;
use crate::state::{Delivery, TenantState};

/// Opens an incident if the page is firing, and closes those that are obsolete. Repeating the call is safe.
pub(super) async fn send_page(
    integration: &Integration,
    state: &TenantState,
    delivery: &Delivery,
    notification: &Notification,
) -> Result<(), DeliveryError> {
    let is_firing = notification.is_firing();
    if is_firing {
        integration.send(&for_incident(notification, Some(delivery.key.clone()))).await?;
    }

    let record = delivery.page.as_ref().and_then(|page| state.page_incidents.get(&page.id));
    let known_keys = record.and_then(|record| record.keys.get(&delivery.recipient_id()));
    let other_keys = known_keys.into_iter().flatten().filter(|key| **key != delivery.key);
    let mut obsolete: Vec<Option<String>> = other_keys.cloned().map(Some).collect();
    // Release 0.3.0 opens every incident under the key of the group, and records nothing.
    let is_fully_recorded = !obsolete.is_empty() && record.is_some_and(|record| record.first_step <= 1);
    // After a change of the routes, that key may belong to an incident of a receiver without a chain.
    if !is_firing && !is_fully_recorded && !delivery.is_withdrawn() {
        obsolete.push(None);
    }

    for incident_key in obsolete {
        let key = hex_digest(&(&delivery.key, &incident_key), 16);
        let mut closing = Notification { key, ..for_incident(notification, incident_key) };
        for alert in &mut closing.alerts {
            alert.ends_at_ms.get_or_insert_with(now_ms);
        }
        integration.send(&closing).await?;
    }
    Ok(())
}

fn for_incident(notification: &Notification, incident_key: Option<String>) -> Notification {
    let mut notification = notification.clone();
    if let Some(page) = &mut notification.page {
        page.incident_key = incident_key;
    }
    notification
}
