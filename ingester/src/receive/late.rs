//! Refusals of tenants that are over their rate come late: a sender that tries again at once would take from others what it costs
//! to refuse him.

use std::time::Duration;

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;

use crate::error::Error;

/// No sender waits longer than that for a refusal; their own limits are 5 seconds and more.
const MOST: Duration = Duration::from_secs(1);

/// How long an answer waits.
#[derive(Clone, Copy)]
struct Late(Duration);

/// Has the answer wait if its sender is over the rate, until trying again makes sense.
pub(super) fn mark(response: &mut Response, error: &Error) {
    if let Error::RateLimited { retry_after, .. } = error {
        response.extensions_mut().insert(Late((*retry_after).min(MOST)));
    }
}

/// Gives answers when they are due. Nothing of their requests is held any more.
pub(super) async fn answer(request: Request, next: Next) -> Response {
    let response = next.run(request).await;
    if let Some(Late(wait)) = response.extensions().get() {
        tokio::time::sleep(*wait).await;
    }
    response
}
