//! The query engine: admission, planning, scatter and merge for PromQL, LogQL, TraceQL and profiles.
//!
//! A client, such as an HTTP handler or the ruler, creates a [`QueryContext`] with [`Engine::context`] and passes it to an
//! entry point:
//!
//! | Module | Queries |
//! |---|---|
//! | [`promql`] | PromQL queries and their plans |
//! | [`logql`] | log lines, metric queries, stream labels, volumes and patterns |
//! | [`traceql`] | trace lookups, searches, metric queries and tags |
//! | [`profiles`] | profile series, totals and merged call trees |
//! | [`lookup`] | series, labels, metadata, exemplars and cardinality of metrics |
//! | [`catalog`] | the resources that produced data, and selectors for their data |
//! | [`tags`] | tag tables, and lookups in which their columns act as labels |
//! | [`sql`] | the table scans of SQL queries |
//! | [`series_reader`] | raw samples, one selector at a time |
//! | [`rules`] | complete results for the ruler |
//! | [`member_query`] | the fragments that the entry point of a [`federation`] sends to this cluster |
//! | [`delete`], [`deletion_log`] | deletes and trace pins, and the record of deletes for backups |
//! | [`write`](mod@write), [`documents`] | writes to archives, and small named documents stored there |
//! | [`journal`], [`scheduled_jobs`] | the results and progress of scheduled SQL and roll-ups |
//!
//! Every query waits for a permit ([`admission`]), is split into fragments ([`plan`]), runs on one replica of each shard
//! ([`scatter`]) and has its partials combined ([`merge`]). Planning and merging are synchronous. A result comes with its
//! [`resources::QueryResources`], which the client keeps until it has sent the result. Dropping a query's future cancels
//! the query on all data nodes.
//!
//! The engine knows no client protocol. Its only state is the shard map, the admission queue, recent latencies
//! and the caches of documents, results and summaries.
//!
//! `plan::pushdown` is the table of pushdown rules.

pub mod admission;
pub mod catalog;
mod cluster_name;
mod context;
pub mod delete;
mod delete_command;
pub mod deletion_log;
mod document_cache;
pub mod documents;
pub mod edit_lock;
mod engine;
pub mod erasure;
mod error;
pub mod execution_stats;
pub mod expiry;
mod fair_cache;
pub mod federation;
pub mod journal;
mod limits;
pub mod logql;
pub mod lookup;
pub mod member_query;
pub mod merge;
mod metrics;
pub mod operation_stats;
pub mod plan;
pub mod profiles;
pub mod promql;
pub mod resources;
mod result_cache;
pub mod rules;
pub mod scatter;
pub mod scheduled_jobs;
pub mod series_reader;
mod session;
mod settings;
pub mod sql;
mod step_reuse;
pub mod stored_tenants;
mod summary_cache;
pub mod summary_reuse;
pub mod tags;
mod tenant_fanout;
mod tenants;
pub mod traceql;
pub mod write;

pub use cluster_name::ClusterName;
pub use context::{QueryContext, QueryWarnings};
pub use engine::Engine;
pub use error::{Error, ErrorKind};
pub use metrics::EngineMetrics;
pub use settings::EngineSettings;
pub use tenants::TenantSet;
