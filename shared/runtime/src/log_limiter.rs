//! Rate limiting for log messages that could otherwise repeat thousands of times per second.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Allows one log message per interval and counts the suppressed ones.
#[derive(Debug)]
pub struct LogLimiter {
    interval: Duration,
    state: Mutex<LimiterState>,
}

#[derive(Debug, Default)]
struct LimiterState {
    last: Option<Instant>,
    suppressed: u64,
}

impl LogLimiter {
    /// Creates a limiter that allows at most one message per `interval`.
    #[must_use]
    pub fn new(interval: Duration) -> Self {
        Self { interval, state: Mutex::default() }
    }

    /// Records an event. If it should be logged, returns the number suppressed since the last logged one.
    pub fn should_log(&self) -> Option<u64> {
        let mut state = self.state.lock();
        if state.last.is_some_and(|last| last.elapsed() < self.interval) {
            state.suppressed += 1;
            return None;
        }
        state.last = Some(Instant::now());
        Some(std::mem::take(&mut state.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_one_message_per_interval() {
        let limiter = LogLimiter::new(Duration::from_secs(3600));
        assert_eq!(limiter.should_log(), Some(0));
        assert_eq!((limiter.should_log(), limiter.should_log()), (None, None));
        let always = LogLimiter::new(Duration::ZERO);
        assert_eq!((always.should_log(), always.should_log()), (Some(0), Some(0)));
    }
}
