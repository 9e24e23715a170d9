//! The control plane for agents: policies that configure OpAMP agents and remote samplers, and their rollouts.
//!
//! A policy (`spec`, `policy`) has a current revision, which a percentage of agents gets, and a previous
//! revision for the others. Policies are documents of the tenant (`store`), so they are replicated and backed
//! up with its data. The halt of a revision is a separate document, which cannot overwrite a concurrent update
//! of the policy.
//!
//! The state of a tenant's agents (`agent`) is in the memory of one data node (`registry`), so an agent may send
//! each message (`opamp`) to any proxy. A heartbeat costs one call to that node. Each proxy runs a task per
//! active tenant (`watcher`) that caches the policies and halts failing rollouts (`rollout`). Proxies need no
//! leader, because they see the same agents and halting is idempotent.

mod agent;
mod control_plane;
mod opamp;
mod policy;
mod registry;
mod report;
mod rollout;
mod spec;
mod store;
mod watcher;

pub use control_plane::ControlPlane;
pub use opamp::{AgentMessage, MAX_MESSAGE_BYTES, ServerMessage, encode_error};
pub use spec::{MAX_POLICY_BYTES, parse_policy};
pub use store::PolicyChange;

#[cfg(test)]
mod tests;
