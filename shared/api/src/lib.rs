//! The definition of Tricord's HTTP API, which servers and clients share.
//!
//! [`routes`] declares each route once, with its methods, path, permission and types. The roles attach handlers
//! to these declarations with [`BindEndpoint`], and the authenticator enforces the permissions. The OpenAPI
//! document, the route reference and the web UI's types are generated from the same table.

#[cfg(test)]
mod authorization_tests;
pub mod client;
mod endpoint;
mod envelope;
pub mod openapi;
pub mod parameters;
mod partial_response;
pub mod routes;
pub mod time;
pub mod types;
mod undeclared;

pub use endpoint::{BindEndpoint, Endpoint, Opaque, RouteEntry, RouteGroup};
pub use envelope::{ApiError, Envelope};
pub use partial_response::allows_partial;
pub use undeclared::{RouterSelector, declared_only};
