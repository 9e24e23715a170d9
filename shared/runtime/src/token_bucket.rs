//! Named token buckets for rate limits. The caller passes the time.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;

/// The maximum number of buckets. Full buckets are evicted first, because they are equivalent to new ones.
const MAX_BUCKETS: usize = 10_000;

/// The parameters of a token bucket.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rate {
    /// The sustained rate per second. Must be positive.
    pub rate: f64,
    /// The capacity of the bucket.
    pub burst: f64,
}

impl Rate {
    /// Creates a rate whose burst equals `seconds` at that rate.
    #[must_use]
    pub fn with_seconds(rate: f64, seconds: f64) -> Self {
        Self { rate, burst: rate * seconds }
    }
}

/// The available tokens as of `refilled_at`.
#[derive(Clone, Copy, Debug)]
struct Bucket {
    tokens: f64,
    at: Duration,
    allowed: Rate,
}

impl Bucket {
    fn refilled(self, allowed: Rate, now: Duration) -> Self {
        let passed = now.saturating_sub(self.at).as_secs_f64();
        let tokens = (self.tokens + passed * allowed.rate).min(allowed.burst);
        Self { tokens, at: now.max(self.at), allowed }
    }
}

/// Token buckets by name. A new bucket starts full.
#[derive(Debug, Default)]
pub struct TokenBuckets(Mutex<HashMap<String, Bucket>>);

impl TokenBuckets {
    /// Takes `items` tokens from the bucket `name`. `now` is any monotonic time. A full bucket admits more
    /// than the burst and goes into debt.
    ///
    /// # Errors
    /// The time until enough tokens are available.
    pub fn take(&self, name: &str, items: u64, allowed: Rate, now: Duration) -> Result<(), Duration> {
        let mut buckets = self.0.lock();
        if buckets.len() >= MAX_BUCKETS && !buckets.contains_key(name) {
            buckets.retain(|_, bucket| bucket.refilled(bucket.allowed, now).tokens < bucket.allowed.burst);
        }
        let full = Bucket { tokens: allowed.burst, at: now, allowed };
        let bucket = buckets.get(name).map_or(full, |bucket| bucket.refilled(allowed, now));
        let items = items as f64;
        let missing = items.min(allowed.burst) - bucket.tokens;
        if missing > 0.0 {
            return Err(Duration::try_from_secs_f64(missing / allowed.rate).unwrap_or(Duration::MAX));
        }
        let taken = Bucket { tokens: bucket.tokens - items, ..bucket };
        if let Some(known) = buckets.get_mut(name) {
            *known = taken;
        } else if buckets.len() < MAX_BUCKETS {
            buckets.insert(name.to_owned(), taken);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALLOWED: Rate = Rate { rate: 10.0, burst: 100.0 };

    #[test]
    fn buckets_refill_and_bear_a_debt() {
        let rates = TokenBuckets::default();
        let take = |name, items, seconds| rates.take(name, items, ALLOWED, Duration::from_secs(seconds));
        assert_eq!(take("a", 100, 5), Ok(()));
        assert_eq!(take("a", 20, 6), Err(Duration::from_secs(1)));
        assert_eq!((take("a", 20, 7), take("b", 1, 7)), (Ok(()), Ok(())));
        assert_eq!((take("a", 200, 16), take("a", 200, 17)), (Err(Duration::from_secs(1)), Ok(())));
        assert_eq!(take("a", 1, 17), Err(Duration::from_millis(10_100)));
    }

    #[test]
    fn full_buckets_are_forgotten_first() {
        let rates = TokenBuckets::default();
        for at in 0..MAX_BUCKETS {
            rates.take(&at.to_string(), 1, ALLOWED, Duration::ZERO).unwrap();
        }
        rates.take("0", 100, ALLOWED, Duration::from_secs(1)).unwrap();
        rates.take("new", 100, ALLOWED, Duration::from_secs(1)).unwrap();
        assert!(rates.take("new", 1, ALLOWED, Duration::from_secs(1)).is_err());
        assert!(rates.take("0", 1, ALLOWED, Duration::from_secs(1)).is_err());
    }
}
