//! The Tempo API, as Grafana's Tempo data source uses it: trace lookup by ID, search, tags and TraceQL
//! metrics.
//!
//! Each endpoint's module parses the request and renders the response. `streaming` serves the same queries
//! over gRPC.

mod error;
mod explain;
mod format;
mod legacy_tags;
mod messages;
mod metrics;
mod params;
mod partial_query;
mod render;
mod search;
pub(super) mod streaming;
mod tags;
mod trace;

use axum::Router;
use axum::http::Uri;
use axum::routing::get;
use serde_json::json;
use tricord_proxy_engine::Error;

use super::boxed_handler::{boxed, boxed_with_path, get_or_post};
use super::context::RequestContext;
use super::response::ApiResponse;
use crate::state::Proxy;
use error::TempoError;

/// Returns the routes, relative to `/tempo`.
pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .route("/api/echo", get(|| async { "echo" }))
        .route("/api/status/buildinfo", get(buildinfo))
        .route("/api/traces/{id}", get(trace::trace_v1))
        .route("/api/v2/traces/{id}", get(trace::trace_v2))
        .route("/api/search", get(boxed(search::search)))
        .route("/api/metrics/query_range", get(boxed(metrics::query_range)))
        .route("/api/metrics/query", get(boxed(metrics::query)))
        .route("/api/explain", get_or_post(boxed(explain::explain)))
        .route("/api/format_query", get_or_post(format::format_query))
        .route("/api/search/tags", get(boxed(tags::tags_v1)))
        .route("/api/search/tag/{tag}/values", get(boxed_with_path(tags::values_v1)))
        .route("/api/v2/search/tags", get(boxed(tags::tags_v2)))
        .route("/api/v2/search/tag/{tag}/values", get(boxed_with_path(tags::values_v2)))
        .route("/{*rest}", get(unknown_path))
}

/// Runs the request parsers and discards their results, for fuzzing.
pub(super) fn fuzz_parameters(context: &RequestContext) {
    let _ = (search::parse_search(context), metrics::range_grid(context), metrics::instant_grid(context));
}

async fn unknown_path(uri: Uri) -> TempoError {
    TempoError(Error::NotFound(format!("unknown path {}", uri.path())))
}

async fn buildinfo() -> ApiResponse {
    let version = env!("CARGO_PKG_VERSION");
    ApiResponse::json(&json!({
        "version": version, "revision": "", "branch": "", "buildUser": "", "buildDate": "", "goVersion": ""
    }))
}
