//! Time ranges and time units of correlation queries.

pub use tricord_model::period::Period;

pub(crate) use tricord_model::time_units::{MINUTE_MS, NANOS_PER_MS};
