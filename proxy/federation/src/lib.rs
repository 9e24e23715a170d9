//! The connections from the entry point of a federation to its members.
//!
//! [`FederationConfig`] is the validated `--federation` file. It creates the engine's
//! [`Federation`](tricord_engine::federation::Federation), with one HTTP client per remote member. The
//! engine plans queries, adds the cluster label and merges the results.
//!
//! A Tricord member receives the fragment itself and returns its partials ([`protocol`]). For other products,
//! `tricord_foreign_backends` translates the fragment. Both use a transport that sends the credentials, checks
//! the health of each address and fails over between addresses.

mod client;
mod config;
mod endpoint;
mod foreign;
mod native;
pub mod protocol;
mod transport;

pub use config::{ConfigError, FederationConfig};

/// The request header that restricts a query to some members.
pub const CLUSTERS_HEADER: &str = "x-tricord-clusters";
