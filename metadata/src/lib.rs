//! The metadata service: a small Raft group that stores the registered nodes, the shard map and its epochs,
//! per-tenant limits, tokens, rule groups and the state of notifications. It is not on the data path, so
//! healthy shards keep serving while it is unavailable.
//!
//! The replicated state is a deterministic state machine in [`state`], which validates and applies the
//! commands in the Raft log. Heartbeats and leases are not replicated. The leader keeps them in memory and
//! writes a command only when something must change, for example when a node dies. A new leader rebuilds this
//! information from the next heartbeats.
//!
//! The decisions are made by synchronous code that takes the time as an argument: `leader` tracks node
//! liveness, [`health`] demotes faulty nodes, [`placement`] assigns replicas and primaries to nodes, `ruler_leases` distributes rule
//! evaluation, `scraper_leases` tracks the live scrapers, and `finalization_timer` ends the period in which an upgrade can be
//! undone. `service` runs them in a loop and implements the RPCs for the other roles. `raft` is the only module that uses openraft.

mod config;
mod drain;
mod finalization_timer;
pub mod health;
mod leader;
mod metrics;
pub mod placement;
mod process_registry;
mod raft;
mod ruler_leases;
mod scraper_leases;
mod service;
pub mod state;

pub use config::Config;
pub use raft::check;
pub use service::{MemberDeps, MetadataMember, start};
pub use tricord_wire::{Error, ErrorKind};
