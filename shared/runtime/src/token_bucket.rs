//! Named token buckets for rate limits. The caller passes the time.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;

/// The maximum number of buckets. Full buckets are evicted first, because they are equivalent to new ones.
const MAX_BUCKETS: usize = 10_000;

/// The parameters of a token bucket.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TokenRate {
    /// The sustained rate per second. Must be positive.
    pub rate: f64,
    /// The capacity of the bucket.
    pub burst: f64,
}

impl TokenRate {
    /// Creates a rate whose burst is the number of tokens that accrue in `seconds`.
    #[must_use]
    pub fn with_burst_seconds(rate: f64, seconds: f64) -> Self {
        Self { rate, burst: rate * seconds }
    }
}

/// The available tokens as of `refilled_at`.
#[derive(Clone, Copy, Debug)]
struct TokenBucket {
    tokens: f64,
    refilled_at: Duration,
    limit: TokenRate,
}

impl TokenBucket {
    fn refilled(self, limit: TokenRate, now: Duration) -> Self {
        let elapsed_s = now.saturating_sub(self.refilled_at).as_secs_f64();
        let tokens = (self.tokens + elapsed_s * limit.rate).min(limit.burst);
        Self { tokens, refilled_at: now.max(self.refilled_at), limit }
    }
}

/// Token buckets by name. A new bucket starts full.
#[derive(Debug, Default)]
pub struct TokenBuckets(Mutex<HashMap<String, TokenBucket>>);

impl TokenBuckets {
    /// Takes `items` tokens from the bucket `name`. `now` is any monotonic time. A request for more than the
    /// burst succeeds if the bucket is full, and leaves it with a negative balance.
    ///
    /// # Errors
    /// The time until enough tokens are available.
    pub fn take(&self, name: &str, items: u64, limit: TokenRate, now: Duration) -> Result<(), Duration> {
        let mut buckets = self.0.lock();
        if buckets.len() >= MAX_BUCKETS && !buckets.contains_key(name) {
            buckets.retain(|_, bucket| bucket.refilled(bucket.limit, now).tokens < bucket.limit.burst);
        }
        let full = TokenBucket { tokens: limit.burst, refilled_at: now, limit };
        let bucket = buckets.get(name).map_or(full, |bucket| bucket.refilled(limit, now));
        let items = items as f64;
        let missing = items.min(limit.burst) - bucket.tokens;
        if missing > 0.0 {
            return Err(Duration::try_from_secs_f64(missing / limit.rate).unwrap_or(Duration::MAX));
        }
        let updated = TokenBucket { tokens: bucket.tokens - items, ..bucket };
        if let Some(existing) = buckets.get_mut(name) {
            *existing = updated;
        } else if buckets.len() < MAX_BUCKETS {
            buckets.insert(name.to_owned(), updated);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: TokenRate = TokenRate { rate: 10.0, burst: 100.0 };

    #[test]
    fn buckets_refill_and_allow_debt() {
        let buckets = TokenBuckets::default();
        let take = |name, items, seconds| buckets.take(name, items, LIMIT, Duration::from_secs(seconds));
        assert_eq!(take("a", 100, 5), Ok(()));
        assert_eq!(take("a", 20, 6), Err(Duration::from_secs(1)));
        assert_eq!((take("a", 20, 7), take("b", 1, 7)), (Ok(()), Ok(())));
        assert_eq!((take("a", 200, 16), take("a", 200, 17)), (Err(Duration::from_secs(1)), Ok(())));
        assert_eq!(take("a", 1, 17), Err(Duration::from_millis(10_100)));
    }

    #[test]
    fn evicts_full_buckets_first() {
        let buckets = TokenBuckets::default();
        for index in 0..MAX_BUCKETS {
            buckets.take(&index.to_string(), 1, LIMIT, Duration::ZERO).unwrap();
        }
        buckets.take("0", 100, LIMIT, Duration::from_secs(1)).unwrap();
        buckets.take("new", 100, LIMIT, Duration::from_secs(1)).unwrap();
        assert!(buckets.take("new", 1, LIMIT, Duration::from_secs(1)).is_err());
        assert!(buckets.take("0", 1, LIMIT, Duration::from_secs(1)).is_err());
    }
}
