//! Delays the responses to rate-limited requests. Otherwise, a client that retries immediately would use up
//! other tenants' resources with its rejected requests.

use std::time::Duration;

use axum::response::Response;

use crate::error::Error;

/// Well below client timeouts, which are at least 5 seconds.
const MAX_DELAY: Duration = Duration::from_secs(1);

/// A response extension that [`apply_delay`] reads.
#[derive(Clone, Copy)]
struct ResponseDelay(Duration);

/// If `error` is a rate limit error, marks the response to be delayed until a retry can succeed, but by at
/// most [`MAX_DELAY`].
pub(super) fn delay_if_rate_limited(response: &mut Response, error: &Error) {
    if let Error::RateLimited { retry_after, .. } = error {
        response.extensions_mut().insert(ResponseDelay((*retry_after).min(MAX_DELAY)));
    }
}

/// Delays a response if it is marked. The request's memory has been released before the delay starts.
pub(super) async fn apply_delay(response: Response) -> Response {
    if let Some(ResponseDelay(wait)) = response.extensions().get() {
        tokio::time::sleep(*wait).await;
    }
    response
}
