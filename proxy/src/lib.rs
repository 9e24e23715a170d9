//! The query proxy: the HTTP and gRPC query APIs of Prometheus, Loki, Tempo and Jaeger.
//!
//! A handler in [`api`] parses a request, calls an entry point of `tricord_proxy_engine` and renders the
//! result. Admission control, planning, sending fragments to data nodes and merging belong to the engine. All
//! handlers share one [`Proxy`].
//!
//! Large results are rendered while they are sent, so the complete response text is never in memory.
//! [`render`] writes Prometheus' JSON format and `explain` output, and [`analysis`] computes the critical
//! path and other properties of a trace. The crate also serves Prometheus remote read and the cluster status
//! page.

pub mod analysis;
pub mod api;
mod config;
mod http_status;
mod metrics;
mod panics;
mod remote_read;
pub mod render;
mod response_body;
mod state;
mod status;
mod stored_spans;

pub use api::{RuleRoutes, not_found, not_found_response};
pub use config::Config;
#[doc(hidden)]
pub use remote_read::is_read_request;
pub use state::{Proxy, ProxyDeps};

#[cfg(test)]
mod tests;
