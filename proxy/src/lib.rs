//! The query proxy: the HTTP and gRPC query APIs of Prometheus, Loki, Tempo, Jaeger and Pyroscope.
//!
//! A handler in [`api`] parses a request, calls an entry point of `tricord_engine` and renders the
//! result. Admission control, planning, sending fragments to data nodes and merging belong to the engine. All
//! handlers share one [`Proxy`].
//!
//! Large results are rendered while they are sent, so the complete response text is never in memory.
//! [`render`] writes Prometheus' JSON format and `explain` output. The crate also serves Prometheus remote
//! read, the cluster status, dashboards and the APIs of `tricord_correlation`.
//!
//! `api::pyroscope` has both Pyroscope's and Tricord's profile APIs.

pub mod api;
mod config;
mod dashboards;
mod http_status;
mod metrics;
mod panics;
mod remote_read;
pub mod render;
mod response_body;
mod state;
mod status;
mod stored_spans;
mod target_collector;

pub use api::{RuleRoutes, not_found, not_found_response, target_routes};
pub use config::Config;
pub use dashboards::{DashboardDocument, DashboardStore, ProvisionedDashboard};
#[doc(hidden)]
pub use remote_read::is_read_request;
pub use state::{Proxy, ProxyDeps};
pub use target_collector::{LocalScraper, TargetCollector};

#[cfg(test)]
mod tests;
