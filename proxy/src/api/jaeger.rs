//! The JSON API of Jaeger's query service, as used by Grafana's Jaeger data source and the Jaeger UI. Newer
//! versions of the UI search with API v3, but still fetch a single trace with the older API. `storage`
//! implements the gRPC API for a Jaeger server that uses Tricord as its remote storage.

mod conditions;
mod convert;
mod dependencies;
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
use axum::response::{IntoResponse, Response};
use tricord_api::{BindEndpoint, routes};
use tricord_engine::Error;

use super::boxed_handler::{boxed, boxed_with_path};
use super::context::RequestContext;
use crate::state::Proxy;
use envelope::JaegerError;

pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .bind(&routes::jaeger::SERVICES, boxed(services::list_services))
        .bind(&routes::jaeger::OPERATION_NAMES, boxed_with_path(services::list_operation_names))
        .bind(&routes::jaeger::OPERATIONS, boxed(services::list_operations))
        .bind(&routes::jaeger::SEARCH, boxed(search::find_traces))
        .bind(&routes::jaeger::TRACE, boxed_with_path(search::get_trace))
        .bind(&routes::jaeger::DEPENDENCIES, boxed(dependencies::get_dependencies))
        .bind(&routes::jaeger::TRANSFORM, transform::transform)
        .merge(v3::routes())
}

pub(super) fn fuzz_parameters(context: &RequestContext) {
    let _ = (search::parse_search(context), v3::parse_search(context));
}

/// Renders an error in this API's format.
pub(super) fn render_error(error: Error) -> Response {
    JaegerError(error).into_response()
}
