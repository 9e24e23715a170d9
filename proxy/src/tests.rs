//! The proxy over a cluster of fake data nodes in this process: whole requests in, whole answers out.

mod answers;
mod api;
mod cluster;
mod deletes;
mod failures;
mod grpc;
mod held;
mod limits;
mod logs;
mod regex_budget;
mod remote_read;
mod stats;
mod tenants;
mod traces;
