//! The metadata service client that every role uses.
//!
//! [`ClusterHandle`] is the entry point. It watches the shard map in the background, registers the node with
//! the identity stored on disk, and sends heartbeats from a dedicated thread. It also forwards proposals and
//! administrative calls to the metadata leader, renews rule leases, and provides clients for data nodes and
//! shard primaries.
//!
//! The metadata service is not on the data path: while it is unavailable, the last shard map stays in use.
//! This crate only distributes the map; the metadata service makes all placement decisions. [`view`] derives
//! the cluster status that users see.
//!
//! [`namespaces`] lists the contents of the configuration store, and [`ObjectCollection`] is its typed client.

mod cluster;
mod commands;
mod connectivity;
pub mod convert;
mod data_nodes;
mod dialer;
mod heartbeat;
mod identity;
mod members;
mod metrics;
pub mod namespaces;
mod node_discovery;
mod object_collection;
mod precondition;
mod primaries;
pub mod probes;
mod profile_request;
mod rules;
mod size_cutoff;
mod stateless_heartbeat;
mod stored_retention;
mod watch;

pub use cluster::{ClusterHandle, DiskProbe, ProposalResponse, RuleLeases};
pub use commands::{DeleteCommand, WriteCommand};
pub use dialer::{Dialer, TcpDialer, lazy_channel, set_peer_tls};
pub use heartbeat::{ABSENT_FILE_DIGEST, HeartbeatHandle, HeartbeatReport};
pub use identity::{IdentityError, NodeIdentity};
pub use node_discovery::{NodeReports, discover_nodes};
pub use object_collection::{ObjectCollection, StoredObject};
pub use precondition::{ETag, Precondition};
pub use primaries::{FailureAction, PrimaryMessage, PrimaryRequest, ShardPart, is_transient};
pub use profile_request::ProfileRequest;
pub use rules::{RULE_BUCKETS, RuleBuckets, RuleGroup, RuleGroups, RuleKey, RuleLease};
pub use size_cutoff::{read_size_cutoff, update_size_cutoff};
pub use stored_retention::StoredRetention;
pub use tricord_cluster_status::{self as view, disk};
pub use tricord_wire::proto::metadata::{
    CredentialUse, NodeAddress, RecordChange, RecordChanges, RefusedItems, ReplicaReport, TenantUse,
};
pub use tricord_wire::{Error, ErrorKind};
