//! The wall clock. It can jump, so deadlines and leases must use a monotonic clock instead.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A smaller difference between the wall clock and the monotonic clock is not reported as a jump.
const MIN_JUMP_MS: i64 = 10_000;

/// Returns the time since the Unix epoch, or zero if the system clock is set to an earlier time.
#[must_use]
pub fn since_epoch() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Returns the milliseconds since the Unix epoch, the unit of sample timestamps.
#[must_use]
pub fn now_ms() -> i64 {
    i64::try_from(since_epoch().as_millis()).unwrap_or(i64::MAX)
}

/// Detects jumps of the wall clock by comparing it with the monotonic clock. Resuming a suspended machine can
/// also appear as a forward jump.
#[derive(Debug)]
pub struct ClockJumpDetector {
    checked: Instant,
    checked_ms: i64,
}

impl Default for ClockJumpDetector {
    fn default() -> Self {
        Self { checked: Instant::now(), checked_ms: now_ms() }
    }
}

impl ClockJumpDetector {
    /// Returns the wall-clock time of the last check. Unlike [`now_ms`], it includes no unreported jump.
    #[must_use]
    pub fn checked_ms(&self) -> i64 {
        self.checked_ms
    }

    /// Returns how far the wall clock has jumped since the last call. The result is negative if the clock was
    /// set back, and 0 for less than 10 seconds.
    pub fn take_jump_ms(&mut self) -> i64 {
        let previous = std::mem::take(self);
        let elapsed_ms = self.checked.duration_since(previous.checked).as_millis() as i64;
        let jump_ms = self.checked_ms - previous.checked_ms - elapsed_ms;

        if jump_ms.abs() < MIN_JUMP_MS { 0 } else { jump_ms }
    }
}
