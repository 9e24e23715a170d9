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
use axum::extract::OriginalUri;
use axum::routing::get;
use tricord_proxy_engine::Error;

use super::boxed_handler::{boxed, boxed_with_path, get_or_post};
use super::context::RequestContext;
use super::fallback::otlp_hint;
use super::rules::{RuleRoutes, rule_state_routes};
use crate::state::Proxy;
use response::LokiError;

pub(super) use export::export;
pub(super) use tail::http::tail_over_http;

/// The routes, relative to `/loki`.
pub(super) fn routes(rules: Option<&RuleRoutes>) -> Router<Proxy> {
    let rule_groups = match rules {
        Some(rules) => rules.loki.clone().with_state(()),
        None => Router::new().route("/", get(status::empty_rules)),
    };
    Router::new()
        .route("/ready", get(|| async { "ready" }))
        .nest("/api/v1", api_v1_routes())
        .nest("/api/v1/rules", rule_groups)
        .nest("/prometheus/api/v1", rule_state_routes(rules))
        .route("/{*rest}", get_or_post(unknown_path))
}

pub(super) fn fuzz_parameters(context: &RequestContext) {
    let _ = params::parse_range(context).and_then(|range| params::parse_step(context, range));
    let _ = (params::parse_interval(&context.params), params::parse_line_limit(&context.params, "limit"));
}

fn api_v1_routes() -> Router<Proxy> {
    Router::new()
        .route("/query", get_or_post(boxed(query::instant_query)))
        .route("/query_range", get_or_post(query::range_query))
        .route("/explain", get_or_post(boxed(explain::explain)))
        .route("/labels", get_or_post(boxed(labels::label_names)))
        .route("/label", get_or_post(boxed(labels::label_names)))
        .route("/label/{name}/values", get_or_post(boxed_with_path(labels::label_values)))
        .route("/series", get_or_post(boxed(labels::series)))
        .route("/detected_labels", get_or_post(boxed(labels::detected_labels)))
        .route("/index/stats", get_or_post(boxed(volume::index_stats)))
        .route("/index/volume", get_or_post(boxed(volume::volume)))
        .route("/index/volume_range", get_or_post(boxed(volume::volume_range)))
        .route("/index/shards", get_or_post(status::index_shards))
        .route("/detected_fields", get_or_post(boxed(fields::detected_fields)))
        .route("/detected_field/{name}/values", get_or_post(boxed_with_path(fields::detected_field_values)))
        .route("/tail", get(tail::websocket::tail_over_websocket))
        .route("/patterns", get_or_post(boxed(patterns::patterns)))
        .route("/format_query", get_or_post(status::format_query))
        .route("/status/buildinfo", get(status::buildinfo))
        .route("/drilldown-limits", get(boxed(status::drilldown_limits)))
        .route(
            "/delete",
            get(delete::list).post(boxed(delete::create)).put(boxed(delete::create)).delete(delete::cancel),
        )
}

async fn unknown_path(OriginalUri(uri): OriginalUri) -> LokiError {
    let path = uri.path();
    Error::NotFound(format!("unknown path {path}{}", otlp_hint(path))).into()
}
