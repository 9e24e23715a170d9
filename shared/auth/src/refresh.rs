//! Coalesces and rate-limits refreshes of tokens and keys. A request with an unknown credential waits for a
//! refresh, because clients drop their data after a rejection.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// The minimum interval between refreshes, so that invalid tokens cannot flood the source with requests.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_millis(200);
/// How long refreshes are skipped after a failure.
const FAILURE_BACKOFF: Duration = Duration::from_secs(1);

/// The future that a refresh callback returns.
pub(crate) type RefreshFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Serializes the refreshes from one source.
#[derive(Debug)]
pub(crate) struct RefreshCoalescer {
    last_refresh: Mutex<LastRefresh>,
    min_interval: Duration,
    failure_backoff: Duration,
}

impl Default for RefreshCoalescer {
    fn default() -> Self {
        Self {
            last_refresh: Mutex::default(),
            min_interval: MIN_REFRESH_INTERVAL,
            failure_backoff: FAILURE_BACKOFF,
        }
    }
}

#[derive(Debug, Default)]
struct LastRefresh {
    /// The start time of the last successful refresh.
    succeeded_at: Option<Instant>,
    failed_at: Option<Instant>,
}

impl RefreshCoalescer {
    /// Runs `refresh`, unless `is_cached` returns `true` or a refresh that started at or after `since` has
    /// succeeded. One refresh serves all waiting callers. Returns `false` if the refresh fails, or is skipped
    /// because of a recent failure.
    pub(crate) async fn ensure_fresh(
        &self,
        since: Instant,
        is_cached: impl Fn() -> bool,
        refresh: impl AsyncFnOnce() -> bool,
    ) -> bool {
        let mut last_refresh = self.last_refresh.lock().await;
        if last_refresh.succeeded_at.is_some_and(|instant| instant >= since) || is_cached() {
            return true;
        }
        if last_refresh.failed_at.is_some_and(|instant| instant.elapsed() < self.failure_backoff) {
            return false;
        }
        if let Some(last) = last_refresh.succeeded_at {
            sleep_until(last + self.min_interval).await;
        }
        let now = Instant::now();
        let succeeded = refresh().await;
        if succeeded {
            last_refresh.succeeded_at = Some(now)
        } else {
            last_refresh.failed_at = Some(Instant::now())
        }
        succeeded
    }
}

#[cfg(test)]
impl RefreshCoalescer {
    /// Creates a refresher that never delays a refresh.
    pub(crate) fn without_backoff() -> Self {
        Self { min_interval: Duration::ZERO, failure_backoff: Duration::ZERO, ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn coalesces_concurrent_refreshes() {
        let (refresher, refreshes) = (RefreshCoalescer::without_backoff(), AtomicUsize::new(0));
        let refresh = async || refreshes.fetch_add(1, Ordering::SeqCst) < 100;
        let now = Instant::now();
        let not_cached = || false;
        let results =
            futures::future::join_all((0..50).map(|_| refresher.ensure_fresh(now, not_cached, refresh)))
                .await;
        assert!(results.iter().all(|is_fresh| *is_fresh) && refreshes.load(Ordering::SeqCst) == 1);
        while Instant::now() == now {}
        assert!(refresher.ensure_fresh(Instant::now(), || true, refresh).await);
        assert_eq!(refreshes.load(Ordering::SeqCst), 1, "a cached credential must not trigger a refresh");
        assert!(refresher.ensure_fresh(Instant::now(), not_cached, refresh).await);
        assert_eq!(refreshes.load(Ordering::SeqCst), 2);
    }

    #[tokio::test]
    async fn backs_off_after_failure() {
        for (refresher, expected) in
            [(RefreshCoalescer::default(), 1), (RefreshCoalescer::without_backoff(), 2)]
        {
            let refreshes = AtomicUsize::new(0);
            let refresh = async || {
                refreshes.fetch_add(1, Ordering::SeqCst);
                false
            };
            for _ in 0..2 {
                assert!(!refresher.ensure_fresh(Instant::now(), || false, refresh).await);
            }
            assert_eq!(refreshes.load(Ordering::SeqCst), expected);
        }
    }
}
