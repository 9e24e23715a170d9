//! The query engine: admission, planning, scatter and merge for PromQL, LogQL and TraceQL.
//!
//! A client, such as an HTTP handler or the ruler, creates a [`QueryContext`] with [`Engine::context`] and passes it to an
//! entry point:
//!
//! | Module | Queries |
//! |---|---|
//! | [`promql`] | PromQL queries and their plans |
//! | [`logql`] | log lines, metric queries, stream labels, volumes and patterns |
//! | [`traceql`] | trace lookups, searches, metric queries and tags |
//! | [`lookup`] | series, labels, metadata, exemplars and cardinality of metrics |
//! | [`tags`] | tag tables, and lookups in which their columns act as labels |
//! | [`series_reader`] | raw samples, one selector at a time |
//! | [`rules`], [`alert_evidence`] | complete results for the ruler |
//! | [`delete`] | deletes and trace pins |
//!
//! Every query waits for a permit ([`admission`]), is split into fragments ([`plan`]), runs on one replica of each shard
//! ([`scatter`]) and has its partials combined ([`merge`]). Planning and merging are synchronous. A result comes with its
//! [`resources::QueryResources`], which the client keeps until it has sent the result. Dropping a query's future cancels
//! the query on all data nodes.
//!
//! The engine knows no client protocol. Its only state is the shard map, the admission queue and recent latencies.

pub mod admission;
pub mod alert_evidence;
mod context;
pub mod delete;
mod engine;
mod error;
pub mod execution_stats;
mod limits;
pub mod logql;
pub mod lookup;
pub mod merge;
mod metrics;
pub mod plan;
pub mod promql;
pub mod resources;
pub mod rules;
pub mod scatter;
pub mod series_reader;
mod session;
mod settings;
pub mod tags;
mod tenant_fanout;
mod tenants;
pub mod traceql;

pub use context::QueryContext;
pub use engine::Engine;
pub use error::{Error, ErrorKind};
pub use metrics::EngineMetrics;
pub use settings::EngineSettings;
pub use tenants::TenantSet;
