//! Time ranges and time units of correlation queries.

pub use tricord_model::period::Period;

pub(crate) const NANOS_PER_MS: i64 = 1_000_000;
pub(crate) const MINUTE_MS: i64 = 60_000;
