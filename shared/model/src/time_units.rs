//! Conversion factors between units of time.

/// One millisecond in nanoseconds.
pub const NANOS_PER_MS: i64 = 1_000_000;
/// One second in nanoseconds.
pub const NANOS_PER_SECOND: i64 = 1_000_000_000;
/// One minute in milliseconds.
pub const MINUTE_MS: i64 = 60_000;
/// One hour in milliseconds.
pub const HOUR_MS: i64 = 3_600_000;
/// One day in milliseconds.
pub const DAY_MS: i64 = 86_400_000;
