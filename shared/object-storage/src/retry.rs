//! Retries object storage requests, so that a short outage or a stalled connection does not abort a backup or
//! a restore.
//!
//! The storage client has built-in retries, but they stop after a few seconds, are not logged, and do not
//! cover deletes that time out or listings that are interrupted. All requests are idempotent, so
//! [`RequestRetrier`] repeats the entire request.

use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use object_store::client::HttpError;
use tokio::time::{sleep, timeout};
use tricord_runtime::Backoff;

/// Maximum time to retry a request after its first failure. It is shorter than the 10 minutes that data nodes
/// wait for a stalled backup.
const RETRY_TIMEOUT: Duration = Duration::from_secs(300);
const MIN_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(15);
/// Timeout of the first attempt, excluding the time to transfer the data. The timeout doubles after each
/// attempt that times out.
const MIN_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(15);
/// The transfer rate that the timeout of the first attempt assumes.
const MIN_BYTES_PER_S: u64 = 128 << 10;
/// Cap on the transfer size that the timeout of the first attempt assumes, because readers may know only a
/// generous upper limit.
const MAX_EXPECTED_BYTES: u64 = 8 << 20;

/// Retries the requests to one object store after transient errors.
#[derive(Debug)]
pub(crate) struct RequestRetrier {
    retry_timeout: Duration,
    /// Set when a request has exhausted its retries, and cleared by the next success. While it is set, each
    /// request gets one attempt, so that a long outage does not cost the full retry timeout for each
    /// remaining file.
    is_exhausted: AtomicBool,
}

impl Default for RequestRetrier {
    fn default() -> Self {
        Self { retry_timeout: RETRY_TIMEOUT, is_exhausted: AtomicBool::new(false) }
    }
}

impl RequestRetrier {
    /// Runs `request` until it succeeds, fails permanently or has exhausted its retries. `bytes` is the
    /// maximum amount of file data that it transfers, and `url` identifies its target in log messages.
    pub(crate) async fn run<T, F>(
        &self,
        url: &str,
        bytes: u64,
        request: impl Fn() -> F,
    ) -> object_store::Result<T>
    where
        F: Future<Output = object_store::Result<T>>,
    {
        let mut attempt_timeout =
            MIN_ATTEMPT_TIMEOUT + Duration::from_secs(bytes.min(MAX_EXPECTED_BYTES) / MIN_BYTES_PER_S);
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        let mut first_failure = None::<Instant>;
        loop {
            let error = match timeout(attempt_timeout, request()).await {
                Ok(Ok(value)) => {
                    self.is_exhausted.store(false, Ordering::Relaxed);
                    return Ok(value);
                }
                Ok(Err(error)) if is_transient(&error) => error,
                Ok(Err(error)) => return Err(error),
                Err(_) => {
                    let source = format!("request timeout after {} s", attempt_timeout.as_secs()).into();
                    attempt_timeout *= 2;
                    object_store::Error::Generic { store: "storage", source }
                }
            };
            let failing_for = first_failure.get_or_insert_with(Instant::now).elapsed();
            if failing_for >= self.retry_timeout || self.is_exhausted.load(Ordering::Relaxed) {
                self.is_exhausted.store(true, Ordering::Relaxed);
                return Err(error);
            }
            tracing::warn!(url, %error, "object storage request failed; retrying");
            sleep(backoff.next_delay()).await;
        }
    }
}

/// Whether a retry can succeed: after network errors, server errors and throttling, but not after errors in
/// the request or its credentials.
fn is_transient(error: &object_store::Error) -> bool {
    // The client exposes the HTTP status and S3's error code only in its error message. The status alone is
    // not enough: S3 sends `RequestTimeout` with status 400, and can send `InternalError` and `SlowDown` with
    // status 200.
    const MARKERS: [&str; 9] = [
        "status code: 408",
        "status code: 429",
        "status code: 500",
        "status code: 502",
        "status code: 503",
        "status code: 504",
        "RequestTimeout",
        "InternalError",
        "SlowDown",
    ];
    let mut cause = error.source();
    while let Some(inner) = cause {
        if inner.is::<HttpError>() {
            return true;
        }
        cause = inner.source();
    }
    let message = error.to_string();
    MARKERS.iter().any(|marker| message.contains(marker))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use object_store::client::HttpErrorKind;

    use super::*;

    fn connection_reset() -> object_store::Error {
        let source = HttpError::new(HttpErrorKind::Interrupted, std::io::Error::other("connection reset"));
        object_store::Error::Generic { store: "S3", source: Box::new(source) }
    }

    fn forbidden() -> object_store::Error {
        object_store::Error::Generic { store: "S3", source: "status code: 403 Forbidden".into() }
    }

    /// Runs a request that fails `failures` times, and returns whether it succeeded and the number of
    /// attempts.
    async fn run(retrier: &RequestRetrier, failures: u32, error: fn() -> object_store::Error) -> (bool, u32) {
        let attempts = Cell::new(0);
        let request = || {
            attempts.set(attempts.get() + 1);
            std::future::ready(if attempts.get() > failures { Ok(()) } else { Err(error()) })
        };
        let result = retrier.run("s3://bucket/file", 0, request).await;
        (result.is_ok(), attempts.get())
    }

    #[tokio::test]
    async fn retries_only_transient_errors_and_fails_fast_during_an_outage() {
        let retrier = RequestRetrier { retry_timeout: MIN_BACKOFF, ..RequestRetrier::default() };
        assert_eq!(run(&retrier, 1, forbidden).await, (false, 1));
        assert_eq!(run(&retrier, u32::MAX, connection_reset).await, (false, 2));
        assert_eq!(run(&retrier, u32::MAX, connection_reset).await, (false, 1));
        assert_eq!(run(&retrier, 0, connection_reset).await, (true, 1));
        assert_eq!(run(&retrier, 1, connection_reset).await, (true, 2));
    }
}
