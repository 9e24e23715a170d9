//! Coalesces and rate-limits refreshes of tokens and keys. A request with an unknown credential waits for a
//! refresh, because clients drop their data after a rejection.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// The minimum interval between refreshes, so that invalid tokens cannot flood the source with requests.
const PAUSE: Duration = Duration::from_millis(200);
/// How long refreshes are skipped after a failure.
const FAILURE_BACKOFF: Duration = Duration::from_secs(1);

/// The future that a refresh callback returns.
pub(crate) type RefreshFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Serializes the refreshes from one source.
#[derive(Debug)]
pub(crate) struct Refresher {
    asked: Mutex<LastRefresh>,
    pause: Duration,
    failed_for: Duration,
}

impl Default for Refresher {
    fn default() -> Self {
        Self { asked: Mutex::default(), pause: PAUSE, failed_for: FAILURE_BACKOFF }
    }
}

#[derive(Debug, Default)]
struct LastRefresh {
    /// The start time of the last successful refresh.
    answered: Option<Instant>,
    failed: Option<Instant>,
}

impl Refresher {
    /// Runs `refresh`, unless a successful refresh started at or after `since` or `is_cached` returns `true`.
    /// One refresh serves all waiting callers. Returns `false` if the refresh fails or a recent failure
    /// prevents it.
    pub(crate) async fn since(
        &self,
        time: Instant,
        is_there: impl Fn() -> bool,
        ask: impl AsyncFnOnce() -> bool,
    ) -> bool {
        let mut asked = self.asked.lock().await;
        if asked.answered.is_some_and(|at| at >= time) || is_there() {
            return true;
        }
        if asked.failed.is_some_and(|at| at.elapsed() < self.failed_for) {
            return false;
        }
        if let Some(last) = asked.answered {
            sleep_until(last + self.pause).await;
        }
        let now = Instant::now();
        let is_answered = ask().await;
        match is_answered {
            true => asked.answered = Some(now),
            false => asked.failed = Some(Instant::now()),
        }
        is_answered
    }
}

/// Runs a refresh that no request waits for.
pub(crate) fn spawn_background(work: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(work);
}

#[cfg(test)]
impl Refresher {
    /// Creates a refresher that never delays a refresh.
    pub(crate) fn without_backoff() -> Self {
        Self { pause: Duration::ZERO, failed_for: Duration::ZERO, ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn one_question_serves_all_who_came_before_it() {
        let (renewal, asked) = (Refresher::without_backoff(), AtomicUsize::new(0));
        let ask = async || asked.fetch_add(1, Ordering::SeqCst) < 100;
        let now = Instant::now();
        let no = || false;
        let all = futures::future::join_all((0..50).map(|_| renewal.since(now, no, ask))).await;
        assert!(all.iter().all(|is_new| *is_new) && asked.load(Ordering::SeqCst) == 1);
        while Instant::now() == now {}
        assert!(renewal.since(Instant::now(), || true, ask).await);
        assert_eq!(asked.load(Ordering::SeqCst), 1, "it is there already");
        assert!(renewal.since(Instant::now(), no, ask).await);
        assert_eq!(asked.load(Ordering::SeqCst), 2);
    }

    #[tokio::test]
    async fn who_does_not_answer_is_left_alone_for_a_moment() {
        for (renewal, expected) in [(Refresher::default(), 1), (Refresher::without_backoff(), 2)] {
            let asked = AtomicUsize::new(0);
            let ask = async || {
                asked.fetch_add(1, Ordering::SeqCst);
                false
            };
            for _ in 0..2 {
                assert!(!renewal.since(Instant::now(), || false, ask).await);
            }
            assert_eq!(asked.load(Ordering::SeqCst), expected);
        }
    }
}
