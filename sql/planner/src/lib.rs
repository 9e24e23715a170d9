//! SQL over metrics, logs and traces: the proxy's planner and executor, on top of Apache DataFusion.
//!
//! [`SqlEngine::execute`] takes a query through these steps:
//!
//! 1. `statement` parses the text, and rejects everything but a query of limited size.
//! 2. `session` creates a session that contains only the caller's tenant: the `stored_table`s, the other
//!    `tables`, those that `scheduled` queries write, and the `catalog` for PostgreSQL clients.
//! 3. `logical` binds the parameters and makes the order of rows deterministic.
//! 4. `physical` moves the operators above each table scan to the data nodes, and passes join keys to scans.
//! 5. The plan runs on a runtime of its own, and the caller reads a [`SqlResult`] and encodes it ([`output`]).
//!
//! The crate is a client of the query engine, so admission, limits, retries, hedging and missing shards work
//! as they do for the other query languages.

mod catalog;
mod cluster_condition;
mod dialect;
mod engine;
mod error;
mod filter_pushdown;
mod logical;
pub mod output;
pub mod parquet_upload;
mod physical;
mod predicates;
mod query;
mod result;
mod scan_future;
mod scheduled;
mod scheduled_job;
mod scope;
mod session;
mod spill;
mod statement;
mod stored_table;
mod tables;
mod traversal;

pub use datafusion;
pub use engine::{SqlEngine, SqlSettings};
pub use error::SqlError;
pub use query::{PostgresSession, QueryDescription, SettingStore, SqlQuery};
pub use result::SqlResult;
pub use scheduled_job::{ScheduledJob, additive_columns};
pub use scope::QueryReport;
