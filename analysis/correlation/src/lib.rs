//! Correlation of metrics, logs, traces and profiles.
//!
//! Everything here is a client of the query engine, so it has the engine's tenant isolation, limits, pushdown
//! and reporting of missing shards. A request creates a [`CorrelationSession`], which runs its queries and
//! collects their warnings. The crate knows no client protocol.
//!
//! Each feature is a module. `correlate`, `services`, `tags` and `trace_completion` connect data to its context.
//! `causes`, `compare`, `impact`, `changes` and `verdict` analyze incidents and deployments, and `snapshots`
//! preserves their data. `alerts` has the lookups for alert enrichment. `entities`, `causes` and `verdict` get their
//! series from one `reader`, which `definitions` configure.

pub mod alerts;
pub mod causes;
pub mod changes;
mod cluster_events;
pub mod compare;
pub mod correlate;
pub mod definitions;
pub mod deletion;
pub mod downtime;
pub mod entities;
pub mod impact;
mod log_fields;
pub mod missed_requests;
pub mod period;
pub mod reader;
mod remote_calls;
pub mod resource;
mod service_graph;
pub mod services;
pub mod session;
pub mod significance;
pub mod snapshots;
pub mod tags;
pub mod trace_completion;
pub mod verdict;
pub mod wording;

pub use definitions::EntityDefinitions;
pub use period::Period;
pub use resource::ServiceId;
pub use session::{CorrelationSession, SessionOutcome, foreign_members_warning};
pub use tricord_api::types::correlation::QueryLanguage;
