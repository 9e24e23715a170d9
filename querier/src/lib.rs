//! The data node: replicated shard logs, the head, RocksDB, and the execution of query fragments.
//!
//! [`start`] opens the store, registers the node and gives back a running [`Querier`], whose [`Querier::service`] is
//! what other roles talk to. Settings are [`Config`]'s; serving gRPC in a process of its own is [`run`]'s.

mod check;
mod config;
mod door;
mod error;
mod execution;
mod maintain;
mod metrics;
mod node;
mod replica;
mod sampling;
mod service;
mod span_metrics;
mod write;

pub use check::check;
pub use config::{Config, Fsync};
pub use door::Door;
pub use error::Error;
pub use node::{Deps, Querier, run, start, start_behind};
pub use sampling::{TraceRule, TraceRules};
pub use span_metrics::{Histograms, SpanMetricsConfig};
pub use tricord_storage::{CheckProgress, CheckReport, Finding, Looked};
