//! Makes one request to a destination: a notification, a digest or a hook call.

use std::sync::Arc;

use tricord_receivers::{DeliveryError, Integration};

use super::{hook, notification, paging_service};
use crate::operations::outbox::AttemptResult;
use crate::state::{Delivery, Destination, TenantState};
use crate::tenant::TenantHandle;

/// The result of one request: the deliveries that it covered, and whether they were delivered or abandoned.
pub(super) struct RequestOutcome {
    pub(super) deliveries: Vec<Arc<Delivery>>,
    pub(super) result: Result<AttemptResult, DeliveryError>,
}

/// One request to a destination.
pub(super) struct OutgoingRequest {
    pub(super) handle: Arc<TenantHandle>,
    pub(super) state: TenantState,
    /// `None` for a hook.
    pub(super) integration: Option<Arc<Integration>>,
    /// Several deliveries are sent as a digest, as far as they fit.
    pub(super) deliveries: Vec<Arc<Delivery>>,
    pub(super) looks_up_context: bool,
}

impl OutgoingRequest {
    pub(super) async fn send(self) -> RequestOutcome {
        let Self { handle, state, integration, mut deliveries, looks_up_context } = self;
        let mut notifications: Vec<_> =
            deliveries.iter().map_while(|delivery| notification::build(&handle, &state, delivery)).collect();
        deliveries.truncate(notifications.len().max(1));
        let result = match (&deliveries[0].destination, &integration, notifications.as_mut_slice()) {
            (Destination::Hook(name), _, [notification, ..]) => {
                hook::call(&handle, name, &deliveries[0], notification).await
            }
            (.., []) | (_, None, _) => {
                Ok(AttemptResult::Abandoned("the notification is incomplete".to_owned()))
            }
            (_, Some(integration), [notification]) => {
                if looks_up_context && (notification.page.is_some() || integration.kind() != "webhook") {
                    notification::look_up_context(&handle, notification).await;
                }
                let result = if notification.page.is_some() && integration.merges_incidents() {
                    paging_service::send_page(integration, &state, &deliveries[0], notification).await
                } else {
                    integration.send(notification).await
                };
                result.map(|()| AttemptResult::Delivered(String::new()))
            }
            (_, Some(integration), notifications) => {
                let count = integration.digest_capacity(notifications);
                deliveries.truncate(count);
                let result = integration.send_digest(&notifications[..count]).await;
                result.map(|()| AttemptResult::Delivered(format!("in a digest of {count}")))
            }
        };
        if matches!(result, Err(_) | Ok(AttemptResult::HookTimeout(_))) {
            handle.metrics.count_failed_attempt(integration.map_or("hook", |integration| integration.kind()));
        }
        RequestOutcome { deliveries, result }
    }
}
