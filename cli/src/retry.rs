//! Retries the HTTP requests of long-running commands after transient errors.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use axum::body::Bytes;
use reqwest::header::HeaderMap;
use reqwest::{Response, StatusCode};
use tricord_api::client::error_message;
use tricord_runtime::{Backoff, LogLimiter};

use crate::progress;

/// Timeout of one attempt.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
const INITIAL_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// Upper limit on the delay that a `Retry-After` header can request.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(300);
/// Total time for which a request is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(900);
/// Minimum interval between the retry messages of [`send`].
const REPORT_INTERVAL: Duration = Duration::from_secs(60);
/// Error messages from the server are truncated to this length.
const MAX_ERROR_CHARS: usize = 1000;
const MAX_ERROR_BODY_BYTES: usize = 64 << 10;

/// Limits the retry messages of all requests together, because a rate limit delays most of them.
static REPORT_LIMITER: LazyLock<LogLimiter> = LazyLock::new(|| LogLimiter::new(REPORT_INTERVAL));

/// The delays between the attempts of one request.
pub(crate) struct RetrySchedule {
    started: Instant,
    backoff: Backoff,
    has_reported: bool,
}

impl RetrySchedule {
    pub(crate) fn new() -> Self {
        Self {
            started: Instant::now(),
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
            has_reported: false,
        }
    }

    /// Waits before the next attempt and reports the first failure. Fails after [`RETRY_TIMEOUT`].
    pub(crate) async fn wait(&mut self, message: &str, retry_after: Option<Duration>) -> Result<()> {
        if self.started.elapsed() > RETRY_TIMEOUT {
            bail!("{message}; still failing after {} minutes of retries", RETRY_TIMEOUT.as_secs() / 60);
        }
        if !std::mem::replace(&mut self.has_reported, true) {
            progress::print_message(&format!("request failed, retrying: {message}"));
        }
        let delay = self.backoff.next_delay();
        tokio::time::sleep(retry_after.unwrap_or(delay)).await;
        Ok(())
    }
}

/// Sends a request until it gets a response whose status is not 408, 429 or 5xx.
pub(crate) async fn send<F: Future<Output = Result<Response>>>(attempt: impl Fn() -> F) -> Result<Response> {
    let mut retries = RetrySchedule::new();
    loop {
        let (message, delay) = match tokio::time::timeout(REQUEST_TIMEOUT, attempt()).await {
            Err(_) => (format!("request timed out after {} s", REQUEST_TIMEOUT.as_secs()), None),
            Ok(Err(error)) => (format!("{error:#}"), None),
            Ok(Ok(response)) if !matches!(response.status().as_u16(), 408 | 429 | 500..) => {
                return Ok(response);
            }
            Ok(Ok(response)) => {
                let delay = retry_after(response.headers());
                (read_error(response).await, delay)
            }
        };
        retries.has_reported = REPORT_LIMITER.should_log().is_none();
        retries.wait(&message, delay).await?;
    }
}

/// Returns the delay that a `Retry-After` header requests.
pub(crate) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let seconds = headers.get("retry-after")?.to_str().ok()?.trim().parse().ok()?;
    Some(Duration::from_secs(seconds).min(MAX_RETRY_AFTER))
}

/// Reads the body of a response within [`REQUEST_TIMEOUT`].
pub(crate) async fn read_body(response: Response) -> Result<Bytes> {
    let body = tokio::time::timeout(REQUEST_TIMEOUT, response.bytes()).await;
    Ok(body.context("timeout while reading the response")?.map_err(reqwest::Error::without_url)?)
}

/// Reads and describes an error response.
pub(crate) async fn read_error(mut response: Response) -> String {
    let mut body = Vec::new();
    while body.len() < MAX_ERROR_BODY_BYTES
        && let Ok(Ok(Some(chunk))) = tokio::time::timeout(REQUEST_TIMEOUT, response.chunk()).await
    {
        body.extend_from_slice(&chunk);
    }
    describe_error(response.status(), &body)
}

/// Formats the message of an error response, which is JSON or plain text, followed by its status.
pub(crate) fn describe_error(status: StatusCode, body: &[u8]) -> String {
    format!("{} ({status})", error_message(body).chars().take(MAX_ERROR_CHARS).collect::<String>())
}
