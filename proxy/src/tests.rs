//! Tests that send HTTP and gRPC requests to a proxy backed by in-process fake data nodes.

mod api;
mod cluster;
mod deletes;
mod failures;
mod grpc;
mod limits;
mod logs;
mod regex_budget;
mod remote_read;
mod resources;
mod shard_equivalence;
mod stats;
mod tenants;
mod traces;
