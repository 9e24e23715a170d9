//! The wall clock. It can jump, so deadlines and leases must use a monotonic clock instead.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A smaller difference between the wall clock and the monotonic clock is not reported as a jump.
const MIN_JUMP_MS: i64 = 10_000;

/// A clock is wrong if it differs from the majority of the data nodes by more than this.
pub const MAX_CLOCK_OFFSET_MS: u64 = 30_000;

/// The majority's time at [`monotonic_ms`] 0, or 0 if there is no majority. A jump of the system clock does not affect
/// it, so the jump is corrected at once.
static REFERENCE_ORIGIN_MS: AtomicI64 = AtomicI64::new(0);

/// Returns the milliseconds since the first call in this process.
#[must_use]
pub fn monotonic_ms() -> u64 {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    ORIGIN.elapsed().as_millis() as u64
}

/// Sets the Unix time at [`monotonic_ms`] 0 on which most data nodes agree, if they do.
pub fn set_reference_clock(origin_ms: Option<i64>) {
    REFERENCE_ORIGIN_MS.store(origin_ms.unwrap_or(0), Ordering::Relaxed);
}

fn system_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Like [`now_ms`], but never uses the reference clock.
#[must_use]
pub fn system_time_ms() -> i64 {
    i64::try_from(system_time().as_millis()).unwrap_or(i64::MAX)
}

/// Returns the time since the Unix epoch, or zero if the system clock is set to an earlier time. While the system
/// clock is wrong, returns the time of the reference clock.
#[must_use]
pub fn since_epoch() -> Duration {
    let system = system_time();
    let origin_ms = REFERENCE_ORIGIN_MS.load(Ordering::Relaxed);
    if origin_ms <= 0 {
        return system;
    }

    let reference = Duration::from_millis(origin_ms.unsigned_abs() + monotonic_ms());
    if system.abs_diff(reference) > Duration::from_millis(MAX_CLOCK_OFFSET_MS) { reference } else { system }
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
