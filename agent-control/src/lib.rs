//! The control plane for agents: policies that configure OpAMP agents and remote samplers, and their rollouts.
//!
//! A policy (`spec`, `policy`) has a current revision, which a percentage of agents gets, and a previous
//! revision for the others. Policies are documents of the tenant (`encoding`, `store`), so they are replicated and
//! backed up with its data.
//!
//! The state of a tenant's agents (`agent`) is in the memory of one data node (`registry`), so an agent may send
//! each message (`opamp`, `exchange`) to any proxy. A heartbeat costs one call to that node. The state includes the
//! agent's experience with its revision (`observation`).
//!
//! Each proxy runs a task per active tenant (`watcher`) that caches the policies, stores new observations as the
//! evidence of their revision, and halts failing revisions (`rollout`, `silence`). The response to a message waits
//! for its evidence, so a restart or failover loses no report. An observation period ends only when a check has
//! stored its end (`checkpoint`), so an outage extends it. Proxies need no leader, because they see the same agents
//! and their writes are idempotent.
//!
//! Only `control_plane`, `registry`, `store` and `watcher` do I/O or read a clock.

mod agent;
mod checkpoint;
mod control_plane;
mod encoding;
mod exchange;
mod observation;
mod opamp;
mod policy;
mod registry;
mod report;
mod rollout;
mod silence;
mod span_counts;
mod spec;
mod store;
mod watcher;

pub use control_plane::ControlPlane;
pub use opamp::{AgentMessage, MAX_MESSAGE_BYTES, ServerMessage, encode_error};
pub use span_counts::{CountSource, find_scanned_counts, reads_span_metrics, selects_span_metrics};
pub use spec::{MAX_POLICY_BYTES, parse_policy};
pub use store::PolicyChange;

#[cfg(test)]
mod tests;
