//! The JSON API of Jaeger's query service, as used by Grafana's Jaeger data source and the Jaeger UI. Newer
//! versions of the UI search with API v3, but still fetch a single trace with the older API. `storage`
//! implements the gRPC API for a Jaeger server that uses Tricord as its remote storage.

mod conditions;
mod convert;
mod envelope;
mod filter;
mod json_model;
mod pb;
mod search;
mod service_name;
mod services;
pub(super) mod storage;
mod transform;
mod v3;

use axum::Router;
use axum::http::Uri;
use axum::routing::{get, post};
use tricord_proxy_engine::Error;

use super::boxed_handler::{boxed, boxed_with_path};
use super::context::RequestContext;
use crate::state::Proxy;
use envelope::JaegerError;

/// The routes, relative to `/jaeger`.
pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .route("/api/services", get(boxed(services::list_services)))
        .route("/api/services/{service}/operations", get(boxed_with_path(services::list_operation_names)))
        .route("/api/operations", get(boxed(services::list_operations)))
        .route("/api/traces", get(boxed(search::find_traces)))
        .route("/api/traces/{id}", get(boxed_with_path(search::get_trace)))
        .route("/api/dependencies", get(boxed(search::get_dependencies)))
        .route("/api/transform", post(transform::transform))
        .nest("/api/v3", v3::routes())
        .route("/{*rest}", get(unknown_path))
}

pub(super) fn fuzz_parameters(context: &RequestContext) {
    let _ = (search::parse_search(context), v3::parse_search(context));
}

async fn unknown_path(uri: Uri) -> JaegerError {
    JaegerError(Error::NotFound(format!("unknown path {}", uri.path())))
}
