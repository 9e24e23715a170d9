//! Executes LogQL queries, and the volume and pattern queries that are built on them.

mod caching;
mod changes;
mod executor;
mod patterns;
mod volume;

pub use changes::probe_log_changes;
pub use executor::LogQueryExecutor;
pub use patterns::{LogPattern, find_patterns};
pub use volume::VolumeRequest;
