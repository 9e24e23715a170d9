//! The proxy's front ends: the HTTP and gRPC APIs of Prometheus, Loki, Tempo and Jaeger.
//!
//! A handler in [`api`] parses a request, calls an entry point of `tricord_proxy_engine` and renders the result. Large results
//! are rendered while they are sent. Admission, planning, scatter and merge belong to the engine.

pub mod analysis;
pub mod api;
mod config;
mod http_status;
mod metrics;
mod outgoing;
mod panics;
mod remote_read;
pub mod render;
mod state;
mod status;
mod stored_spans;

pub use api::{RuleRoutes, missing, not_found};
pub use config::Config;
#[doc(hidden)]
pub use remote_read::is_read_request;
pub use state::{Deps, Proxy};

#[cfg(test)]
mod tests;
