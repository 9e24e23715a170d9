//! Time ranges and time units of correlation queries.

pub use tricord_model::period::Period;

pub use tricord_model::time_units::{DAY_MS, HOUR_MS, MINUTE_MS, NANOS_PER_MS};

/// A process without data for this long has stopped. This is the default interval of Prometheus' scrapes and of
/// OpenTelemetry's metric exports, plus a margin.
pub(crate) const REPORT_INTERVAL_MS: i64 = 75_000;
/// The longest supported time between two samples of a series, with a margin.
pub const MAX_SCRAPE_INTERVAL_MS: i64 = 310_000;
/// The ranges of the definitions, and the window of an inspection, need a sample at least this often.
pub const MAX_REGULAR_INTERVAL_MS: i64 = 80_000;
