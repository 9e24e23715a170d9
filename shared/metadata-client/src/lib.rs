//! How every role meets the metadata service: the watched shard map, registration and the identity on disk,
//! heartbeats from a thread of their own, proposals, and the clients for data nodes.
//!
//! [`Cluster`] is the one handle. When metadata is away the last map stays in use: metadata is not on the data path.
//! What the map says is decided by the metadata service; this crate only carries it. What people
//! see of a cluster is worked out by [`view`].

mod cluster;
pub mod convert;
mod dial;
mod heartbeat;
mod identity;
mod members;
mod metrics;
mod nodes;
mod primaries;
mod reach;
mod rules;
mod survey;
mod visitor;
mod watch;

pub use cluster::{Cluster, Proposal, RuleLeases};
pub use dial::{Dial, Tcp, call_with, channel};
pub use heartbeat::{Heartbeat, Report};
pub use identity::{Identity, IdentityError};
pub use primaries::{OnFailure, PrimaryMessage, PrimaryRequest, ShardPart, may_pass};
pub use rules::{RULE_BUCKETS, RuleBuckets, RuleGroup, RuleGroups, RuleKey, RuleLease};
pub use survey::{Survey, survey};
pub use tricord_view::{self as view, disk};
pub use tricord_wire::proto::metadata::{CredentialUse, NodeAddress, RefusedItems, ReplicaReport, TenantUse};
pub use tricord_wire::{Error, ErrorKind};
