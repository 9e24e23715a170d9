//! A shared limit on bytes per second, used for snapshot transfers, compaction and backups.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Maximum idle time that is credited toward a burst.
const BURST: Duration = Duration::from_millis(250);

/// A byte rate limiter. Callers reserve each chunk before they process it.
#[derive(Debug)]
pub struct ByteThrottle {
    bytes_per_s: u64,
    /// The time at which all bytes reserved so far will have been processed at the configured rate.
    next_free_at: Mutex<Option<Instant>>,
}

impl ByteThrottle {
    /// Creates a throttle of `bytes_per_s`. 0 means unlimited.
    #[must_use]
    pub fn new(bytes_per_s: u64) -> Self {
        Self { bytes_per_s, next_free_at: Mutex::new(None) }
    }

    /// Reserves `bytes` and returns how long the caller must wait before it processes them.
    pub fn reserve(&self, now: Instant, bytes: usize) -> Duration {
        if self.bytes_per_s == 0 {
            return Duration::ZERO;
        }
        let cost = Duration::from_secs_f64(bytes as f64 / self.bytes_per_s as f64);
        let mut next_free_at = self.next_free_at.lock();
        let start = next_free_at.unwrap_or(now).max(now.checked_sub(BURST).unwrap_or(now));
        *next_free_at = Some(start + cost);
        start.saturating_duration_since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_chunks_to_match_rate() {
        let throttle = ByteThrottle::new(1_000);
        let start = Instant::now();
        let delay_ms = |now| throttle.reserve(now, 500).as_millis();
        assert_eq!((delay_ms(start), delay_ms(start), delay_ms(start)), (0, 500, 1_000));
        // One second later, one chunk is still outstanding. After a long idle time, only the burst is free.
        assert_eq!(delay_ms(start + Duration::from_secs(1)), 500);
        let later = start + Duration::from_secs(60);
        assert_eq!((delay_ms(later), delay_ms(later)), (0, 250));
        assert_eq!(ByteThrottle::new(0).reserve(start, usize::MAX), Duration::ZERO);
    }
}
