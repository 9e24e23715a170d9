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
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tricord_api::{BindEndpoint, routes};
use tricord_engine::Error;

use super::boxed_handler::{boxed, boxed_with_path};
use super::context::RequestContext;
use super::response::ApiResponse;
use crate::state::Proxy;
use error::TempoError;

pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .bind(&routes::tempo::TRACE, trace::trace_v1)
        .bind(&routes::tempo::TRACE_V2, trace::trace_v2)
        .bind(&routes::tempo::SEARCH, boxed(search::search))
        .bind(&routes::tempo::TAGS, boxed(tags::tags_v1))
        .bind(&routes::tempo::TAGS_V2, boxed(tags::tags_v2))
        .bind(&routes::tempo::TAG_VALUES, boxed_with_path(tags::values_v1))
        .bind(&routes::tempo::TAG_VALUES_V2, boxed_with_path(tags::values_v2))
        .bind(&routes::tempo::QUERY, boxed(metrics::query))
        .bind(&routes::tempo::QUERY_RANGE, boxed(metrics::query_range))
        .bind(&routes::tempo::EXPLAIN, boxed(explain::explain))
        .bind(&routes::tempo::FORMAT_QUERY, format::format_query)
        .bind(&routes::tempo::ECHO, async || "echo")
        .bind(&routes::tempo::BUILD_INFO, buildinfo)
}

/// Runs the request parsers and discards their results, for fuzzing.
pub(super) fn fuzz_parameters(context: &RequestContext) {
    let _ = (search::parse_search(context), metrics::range_grid(context), metrics::instant_grid(context));
}

/// Renders an error in this API's format.
pub(super) fn render_error(error: Error) -> Response {
    TempoError(error).into_response()
}

async fn buildinfo() -> ApiResponse {
    let version = env!("CARGO_PKG_VERSION");
    ApiResponse::json(&json!({
        "version": version, "revision": "", "branch": "", "buildUser": "", "buildDate": "", "goVersion": ""
    }))
}
