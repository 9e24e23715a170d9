//! Polling with a deadline.

use std::future::Future;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use crate::client::TestClient;

/// Timeout for process startup, sized for a busy machine.
pub const START_TIMEOUT: Duration = Duration::from_secs(90);

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Calls `attempt` repeatedly until it succeeds, and returns its value. The interval grows with the time already spent,
/// because frequent attempts during a long wait take CPU time from the other tests.
///
/// # Errors
/// The last error if `timeout` elapses.
pub async fn eventually<T, F, Fut>(timeout: Duration, mut attempt: F) -> Result<T>
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Result<T>>,
{
    let started = Instant::now();
    loop {
        let error = match attempt().await {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        if started.elapsed() >= timeout {
            bail!("timeout after {timeout:?}: {error:#}");
        }

        let interval = (started.elapsed() / 10).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL);
        tokio::time::sleep(interval).await;
    }
}

impl TestClient {
    /// Waits until an instant query has a single result with the value `expected`.
    ///
    /// # Errors
    /// Fails if `timeout` elapses.
    pub async fn wait_for_value(&self, timeout: Duration, query: &str, expected: f64) -> Result<()> {
        eventually(timeout, || async {
            let value = self.value(query, None).await?;
            ensure!(value == expected, "{query} is {value}, expected {expected}");
            Ok(())
        })
        .await
    }

    /// Waits until a series of `/metrics`, given by its name with labels, has the value `expected`.
    ///
    /// # Errors
    /// Fails if `timeout` elapses.
    pub async fn wait_for_metric(&self, timeout: Duration, series: &str, expected: f64) -> Result<()> {
        eventually(timeout, || async {
            let value = self.metric_value(series).await?;
            ensure!(value == expected, "{series} is {value}, expected {expected}");
            Ok(())
        })
        .await
    }
}
