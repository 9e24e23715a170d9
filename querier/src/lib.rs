//! The data node: stores replicated shards and runs query fragments on them.
//!
//! Each shard is a replicated log. `write` validates a batch on the shard's primary, appends it to the WAL
//! and waits until all in-sync replicas have it. `replica` follows the shard map and drives the state
//! machines of `tricord_replication` over the store and the network. `execution` runs query fragments on
//! replicas that hold a read lease. `ha` elects the replicas of HA pairs. `service` exposes all of this as
//! the `DataNode` trait.
//!
//! Background tasks replay the WAL and compact the store (`maintenance`), derive metrics from spans
//! (`span_metrics`), apply trace sampling rules (`sampling`) and move old data to object storage (`cold`).
//! `expiry` decides which old data may be deleted. The WAL, memtables and RocksDB are in `tricord_storage`.
//! `tricord_querier_execution` evaluates the fragments, and `tricord_querier_span_metrics` counts the spans.
//!
//! [`start`] opens the store, registers the node and returns a running [`Querier`]. Other roles call it
//! through [`Querier::service`]. [`Config`] has the settings.
//!
//! `memory_guard` keeps resident memory near the memory limit, and `series_guard` decides whose new series do not fit.
//! `agent_states` holds the state of OpAMP agents for the control plane.
//! `store_mirror` keeps a copy of the configuration store on disk.
//! `reshard` converts a backup to writes for a cluster with another shard count.
//! `tenant_purge` removes the data of deleted tenants.

mod agent_states;
mod cancel;
mod check;
mod cold;
mod config;
mod error;
mod execution;
mod expiry;
mod ha;
mod maintenance;
mod memory_guard;
mod metrics;
mod node;
mod replica;
mod reshard;
mod sampling;
mod series_guard;
mod service;
mod size_limit;
mod span_metrics;
mod startup_gate;
mod store_mirror;
mod tenant_purge;
mod trace_rules;
mod write;

pub use check::check;
pub use config::{Config, Fsync};
pub use error::Error;
pub use node::{Querier, QuerierDeps, start, start_with_gate};
pub use reshard::{ShardCounts, StoreResharder};
pub use startup_gate::StartupGate;
pub use trace_rules::{TraceRule, TraceRules};
pub use tricord_querier_span_metrics::{Histograms, SpanMetricsConfig};
pub use tricord_storage::{CheckFinding, CheckProgress, CheckReport, CheckStats};
