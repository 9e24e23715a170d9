//! The Loki HTTP API, as used by Grafana's Loki data source, Logs Drilldown and logcli.

mod cursor;
mod delete;
mod explain;
mod export;
mod fields;
mod labels;
mod params;
mod patterns;
mod query;
mod render;
mod response;
mod status;
mod streams;
mod tail;
mod volume;

use axum::Router;
use axum::response::{IntoResponse, Response};
use tricord_api::{BindEndpoint, routes};
use tricord_engine::Error;

use super::boxed_handler::{boxed, boxed_with_path};
use super::context::RequestContext;
use crate::state::Proxy;
use response::LokiError;

pub(super) use export::export;
pub(super) use status::empty_rules;
pub(super) use tail::http::tail_over_http;

pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .bind(&routes::loki::QUERY_RANGE, query::range_query)
        .bind(&routes::loki::QUERY, boxed(query::instant_query))
        .bind(&routes::loki::TAIL, tail::websocket::tail_over_websocket)
        .bind(&routes::loki::EXPLAIN, boxed(explain::explain))
        .bind(&routes::loki::LABELS, boxed(labels::label_names))
        .bind(&routes::loki::LABEL_VALUES, boxed_with_path(labels::label_values))
        .bind(&routes::loki::SERIES, boxed(labels::series))
        .bind(&routes::loki::DETECTED_LABELS, boxed(labels::detected_labels))
        .bind(&routes::loki::DETECTED_FIELDS, boxed(fields::detected_fields))
        .bind(&routes::loki::FIELD_VALUES, boxed_with_path(fields::detected_field_values))
        .bind(&routes::loki::INDEX_STATS, boxed(volume::index_stats))
        .bind(&routes::loki::VOLUME, boxed(volume::volume))
        .bind(&routes::loki::VOLUME_RANGE, boxed(volume::volume_range))
        .bind(&routes::loki::INDEX_SHARDS, status::index_shards)
        .bind(&routes::loki::PATTERNS, boxed(patterns::patterns))
        .bind(&routes::loki::FORMAT_QUERY, status::format_query)
        .bind(&routes::loki::BUILD_INFO, status::buildinfo)
        .bind(&routes::loki::DRILLDOWN_LIMITS, boxed(status::drilldown_limits))
        .bind(&routes::loki::DELETE_LOGS, boxed(delete::create))
        .bind(&routes::loki::LIST_DELETES, delete::list)
        .bind(&routes::loki::CANCEL_DELETE, delete::cancel)
        .bind(&routes::loki::READY, async || "ready")
}

pub(super) fn fuzz_parameters(context: &RequestContext) {
    let _ = params::parse_range(context).and_then(|range| params::parse_step(context, range));
    let _ = (params::parse_interval(&context.params), params::parse_line_limit(&context.params, "limit"));
}

/// Renders an error in this API's format.
pub(super) fn render_error(error: Error) -> Response {
    LokiError::from(error).into_response()
}
