//! Polling with a deadline.

use std::future::Future;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// Timeout for process startup, sized for a busy machine.
pub const START_LIMIT: Duration = Duration::from_secs(90);

/// Calls `attempt` repeatedly until it succeeds, and returns its value.
///
/// # Errors
/// The last error if `timeout` elapses.
pub async fn eventually<T, F, Asked>(limit: Duration, mut ask: F) -> Result<T>
where
    F: FnMut() -> Asked,
    Asked: Future<Output = Result<T>>,
{
    let deadline = Instant::now() + limit;
    loop {
        let error = match ask().await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        if Instant::now() >= deadline {
            bail!("not within {limit:?}: {error:#}");
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
