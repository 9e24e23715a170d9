//! Calls a remediation hook: takes a snapshot of the incident, and then posts to the hook's webhook.

use std::time::Duration;

use serde_json::json;
use tricord_receivers::{DeliveryError, Notification, webhook_body};
use tricord_runtime::now_ms;

use super::notification::{look_up_context, sample_alerts};
use crate::operations::outbox::AttemptResult;
use crate::state::Delivery;
use crate::tenant::TenantHandle;

/// How long a hook is retried. A remediation that comes much later than planned can do harm.
const MAX_RETRY_AGE_MS: i64 = 10 * 60_000;
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn call(
    handle: &TenantHandle,
    name: &str,
    delivery: &Delivery,
    notification: &mut Notification,
) -> Result<AttemptResult, DeliveryError> {
    let Some(hook) = handle.config().on_call.hooks.get(name).cloned().filter(|hook| !hook.dry_run) else {
        return Ok(AttemptResult::Abandoned("the hook was removed or set to dry_run".to_owned()));
    };
    if let Some(abandoned) = check_still_needed(handle, delivery).await? {
        return Ok(abandoned);
    }
    look_up_context(handle, notification).await;
    let mut body = webhook_body(notification);
    (body["hook"], body["idempotencyKey"]) = (json!(name), json!(delivery.key));
    let mut remark = String::new();
    if hook.snapshot_range_ms > 0 {
        (body["snapshot"], remark) =
            match take_snapshot(handle, delivery, notification, hook.snapshot_range_ms).await {
                Ok(name) => (json!({ "name": name }), format!("snapshot {name}")),
                Err(error) if hook.require_snapshot => {
                    return Err(retryable(format!("cannot take the required snapshot: {error}")));
                }
                Err(error) => (json!({ "error": error }), format!("without a snapshot: {error}")),
            };
        if let Some(abandoned) = check_still_needed(handle, delivery).await? {
            return Ok(abandoned);
        }
    }

    match tokio::time::timeout(hook.timeout, hook.endpoint.post_json(&delivery.key, &body)).await {
        Ok(result) => result.map(|()| AttemptResult::Delivered(remark)),
        Err(_) => Ok(AttemptResult::HookTimeout(format!(
            "timeout after {:?}; the hook may still be running, so the call is not repeated",
            hook.timeout
        ))),
    }
}

fn retryable(message: String) -> DeliveryError {
    DeliveryError { message, is_retryable: true, retry_after: None }
}

/// Returns the result to record if the hook must not be called. Unlike a notification, a hook needs a quorum
/// to confirm that.
async fn check_still_needed(
    handle: &TenantHandle,
    delivery: &Delivery,
) -> Result<Option<AttemptResult>, DeliveryError> {
    let snapshot = handle.read().await.ok().filter(|snapshot| !snapshot.is_detached && handle.may_send());
    let state =
        snapshot.ok_or_else(|| retryable("cannot confirm that the page is still open".to_owned()))?.state;
    let page_id = delivery.page.as_ref().map(|page| &page.id);
    let reason = match state.active_pages.get(&delivery.group_id).filter(|page| Some(&page.id) == page_id) {
        _ if state.deliveries.get(&delivery.id()).is_none() => "another process has finished the call",
        None => "the page is resolved",
        Some(page) if page.acknowledgement.is_some() => "the page is acknowledged",
        Some(page) if page.is_muted => "the alerts are muted",
        Some(_) if now_ms() - delivery.created_ms >= MAX_RETRY_AGE_MS => "not called within 10 minutes",
        Some(_) => return Ok(None),
    };
    Ok(Some(AttemptResult::Abandoned(reason.to_owned())))
}

async fn take_snapshot(
    handle: &TenantHandle,
    delivery: &Delivery,
    notification: &Notification,
    range_ms: i64,
) -> Result<String, String> {
    let (name, alerts) = (format!("hook-{}", delivery.key), sample_alerts(notification));
    let range_ms = delivery.created_ms.saturating_sub(range_ms)..now_ms();
    let create = handle.deps.backend.create_snapshot(&handle.tenant, &name, &alerts, range_ms);
    match tokio::time::timeout(SNAPSHOT_TIMEOUT, create).await {
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!("timeout after {} seconds", SNAPSHOT_TIMEOUT.as_secs())),
    }
}
