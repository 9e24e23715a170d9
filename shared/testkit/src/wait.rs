//! Polling with a deadline.

use std::future::Future;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// Timeout for process startup, sized for a busy machine.
pub const START_TIMEOUT: Duration = Duration::from_secs(90);

/// Calls `attempt` repeatedly until it succeeds, and returns its value.
///
/// # Errors
/// The last error if `timeout` elapses.
pub async fn eventually<T, F, Fut>(timeout: Duration, mut attempt: F) -> Result<T>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T>>,
{
    let deadline = Instant::now() + timeout;
    loop {
        let error = match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        if Instant::now() >= deadline {
            bail!("timeout after {timeout:?}: {error:#}");
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
