//! Correlation of metrics, logs, traces and profiles.
//!
//! Everything here is a client of the query engine, so it has the engine's tenant isolation, limits, pushdown
//! and reporting of missing shards. A request creates a [`CorrelationSession`], which runs its queries and
//! collects their warnings. The crate knows no client protocol.
//!
//! Each feature is a module. `correlate`, `services`, `tags` and `source_links` connect data to its context.
//! `causes`, `compare`, `impact`, `changes` and `verdict` analyze incidents and deployments, and `snapshots`
//! preserves their data. `trace_analysis`, `trace_completion` and `trace_repair` work on loaded traces, and
//! `alerts` has the lookups for alert enrichment. `entities`, `causes` and `verdict` get their series from one `reader`,
//! which `definitions` configure. `inspection` finds problems without rules, including those of `slos`, and `incidents`
//! tracks them over time.

pub mod alerts;
pub mod causes;
pub mod changes;
mod cluster_events;
pub mod compare;
pub mod correlate;
mod definitions;
pub mod entities;
pub mod erasure;
pub mod impact;
pub mod incidents;
pub mod inspection;
mod log_fields;
mod period;
mod reader;
mod remote_calls;
mod resource;
mod service_graph;
pub mod services;
mod session;
mod significance;
pub mod slos;
pub mod snapshots;
pub mod source_links;
pub mod tags;
pub mod trace_analysis;
pub mod trace_completion;
pub mod trace_repair;
mod union_find;
pub mod verdict;
mod wording;

pub use definitions::EntityDefinitions;
pub use period::Period;
pub use resource::ServiceId;
pub use session::{CorrelationSession, SessionOutcome, foreign_members_warning};
pub use tricord_api::types::correlation::QueryLanguage;
