//! The wall clock, in the unit of span and log timestamps.

use std::time::{SystemTime, UNIX_EPOCH};

/// Returns the Unix time in nanoseconds.
#[must_use]
pub fn now_ns() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as u64
}
