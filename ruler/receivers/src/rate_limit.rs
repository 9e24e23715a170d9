//! Sliding-window rate limits, shared by all integrations of the process that have the same destination.
//!
//! The services count requests in windows, and a token bucket would allow up to twice the limit in one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tricord_http_client::InlineOrFile;

/// The limiters by the hash of their destination. An entry outlives its integrations until it is idle.
static LIMITERS: Mutex<BTreeMap<[u8; 32], Arc<RateLimiter>>> = Mutex::new(BTreeMap::new());

/// A limit on the number of requests in any period of a given length.
#[derive(Debug)]
pub(crate) struct RateWindow {
    max_requests: usize,
    period: Duration,
}

impl RateWindow {
    /// Creates a window that is 5% longer than the service's, because requests vary in their transit time.
    pub(crate) const fn new(max_requests: usize, seconds: u64) -> Self {
        Self { max_requests, period: Duration::from_millis(seconds * 1_050) }
    }
}

/// The rate limit of one destination.
pub(crate) struct RateLimiter {
    windows: &'static [RateWindow],
    state: Mutex<LimiterState>,
}

#[derive(Default)]
struct LimiterState {
    /// The times of the requests that are still in a window, oldest first.
    requests: VecDeque<Instant>,
    blocked_until: Option<Instant>,
}

impl RateLimiter {
    /// Returns the limiter of the destination that `kind` and `address` identify. A file is identified by
    /// its path.
    pub(crate) fn shared(kind: &str, address: &[&InlineOrFile], windows: &'static [RateWindow]) -> Arc<Self> {
        let mut hash = Sha256::new_with_prefix(kind);
        for part in address {
            hash.update([0]);
            hash.update(match part {
                InlineOrFile::Inline(text) => text.0.as_bytes(),
                InlineOrFile::File(path) => path.as_os_str().as_encoded_bytes(),
            });
        }
        let now = Instant::now();
        let mut limiters = LIMITERS.lock();
        limiters.retain(|_, limiter| Arc::strong_count(limiter) > 1 || !limiter.is_idle(now));
        let create = || Arc::new(Self { windows, state: Mutex::default() });
        Arc::clone(limiters.entry(hash.finalize().into()).or_insert_with(create))
    }

    /// Counts a request and returns how many more are allowed now, or returns the time until one is allowed.
    pub(crate) fn try_acquire(&self, now: Instant) -> Result<usize, Duration> {
        let mut state = self.state.lock();
        state.expire(self.windows, now);
        let mut allowed_at = state.blocked_until;
        let mut remaining = usize::MAX;
        for RateWindow { max_requests, period } in self.windows {
            let count = state.requests.iter().filter(|time| now < **time + *period).count();
            remaining = remaining.min(max_requests.saturating_sub(count));
            if count >= *max_requests {
                allowed_at =
                    allowed_at.max(Some(state.requests[state.requests.len() - max_requests] + *period));
            }
        }
        if let Some(allowed_at) = allowed_at {
            return Err(allowed_at - now);
        }
        state.requests.push_back(now);
        Ok(remaining - 1)
    }

    /// Allows no requests before `time`.
    pub(crate) fn block_until(&self, time: Instant) {
        let mut state = self.state.lock();
        state.blocked_until = state.blocked_until.max(Some(time));
    }

    fn is_idle(&self, now: Instant) -> bool {
        let mut state = self.state.lock();
        state.expire(self.windows, now);
        state.requests.is_empty() && state.blocked_until.is_none()
    }
}

impl LimiterState {
    fn expire(&mut self, windows: &[RateWindow], now: Instant) {
        self.requests.retain(|time| windows.iter().any(|window| now < *time + window.period));
        self.blocked_until = self.blocked_until.filter(|until| now < *until);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOWS: &[RateWindow] = &[RateWindow::new(3, 60), RateWindow::new(2, 1)];

    fn limiter(address: &str) -> Arc<RateLimiter> {
        RateLimiter::shared("test", &[&InlineOrFile::Inline(address.to_owned().into())], WINDOWS)
    }

    #[test]
    fn every_window_slides() {
        let (limiter, start) = (limiter("sliding"), Instant::now());
        for (time_ms, expected) in [
            (0, Ok(1)),
            (500, Ok(0)),
            (600, Err(450)),
            (30_000, Ok(0)),
            (40_000, Err(23_000)),
            (63_000, Ok(0)),
            (63_100, Err(400)),
        ] {
            let result = limiter.try_acquire(start + Duration::from_millis(time_ms));
            assert_eq!(result, expected.map_err(Duration::from_millis), "at {time_ms} ms");
        }
    }

    #[test]
    fn state_belongs_to_the_destination_and_outlives_its_users() {
        let (now, block) = (Instant::now(), Duration::from_secs(600));
        assert_eq!(limiter("first").try_acquire(now), Ok(1));
        assert_eq!(limiter("first").try_acquire(now), Ok(0));
        limiter("second").block_until(now + block);
        assert_eq!(limiter("second").try_acquire(now), Err(block));
        assert_eq!(limiter("second").try_acquire(now + block), Ok(1));
    }
}
