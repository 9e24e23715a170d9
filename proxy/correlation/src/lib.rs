//! Correlation of metrics, logs and traces.
//!
//! Everything here is a client of the query engine, so it has the engine's tenant isolation, limits, pushdown
//! and reporting of missing shards. A request creates a [`CorrelationSession`], which runs its queries and
//! collects their warnings. The crate knows no client protocol.

pub mod causes;
pub mod compare;
pub mod correlate;
pub mod impact;
mod log_fields;
mod period;
mod resource;
mod session;
mod significance;
pub mod source_links;
pub mod trace_analysis;

pub use period::Period;
pub use resource::ServiceId;
pub use session::{CorrelationSession, SessionOutcome};
