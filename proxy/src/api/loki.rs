//! The Loki HTTP API, as used by Grafana's Loki data source, Logs Drilldown and logcli.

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
use axum::routing::{MethodRouter, get};
use tricord_proxy_engine::Error;

use super::context::RequestContext;
use super::fallback::otlp_hint;
use super::rules::{RuleRoutes, state_of_rules};
use crate::state::Proxy;
use response::Failure;

pub(super) use export::export;

/// The routes, relative to `/loki`.
pub(super) fn routes(rules: Option<&RuleRoutes>) -> Router<Proxy> {
    let groups = match rules {
        Some(rules) => rules.loki.clone().with_state(()),
        None => Router::new().route("/", get(status::rules)),
    };
    Router::new()
        .route("/ready", get(|| async { "ready" }))
        .nest("/api/v1", queries())
        .nest("/api/v1/rules", groups)
        .nest("/prometheus/api/v1", state_of_rules(rules))
        .route("/{*rest}", get(unknown).post(unknown))
}

pub(super) fn read_parameters(context: &RequestContext) {
    let _ = params::range(context).and_then(|range| params::step(context, range));
    let _ = (params::interval(&context.params), params::lines(&context.params, "limit"));
}

fn queries() -> Router<Proxy> {
    // Clients send long queries as a form POST.
    macro_rules! both {
        ($handler:expr) => {
            MethodRouter::new().get($handler).post($handler)
        };
    }
    Router::new()
        .route("/query", both!(query::instant))
        .route("/query_range", both!(query::range))
        .route("/explain", both!(explain::explain))
        .route("/labels", both!(labels::names))
        .route("/label", both!(labels::names))
        .route("/label/{name}/values", both!(labels::values))
        .route("/series", both!(labels::series))
        .route("/detected_labels", both!(labels::detected))
        .route("/index/stats", both!(volume::stats))
        .route("/index/volume", both!(volume::volume))
        .route("/index/volume_range", both!(volume::volume_range))
        .route("/index/shards", both!(status::shards))
        .route("/detected_fields", both!(fields::fields))
        .route("/detected_field/{name}/values", both!(fields::values))
        .route("/tail", get(tail::tail))
        .route("/patterns", both!(patterns::patterns))
        .route("/format_query", both!(status::format_query))
        .route("/status/buildinfo", get(status::buildinfo))
        .route("/drilldown-limits", get(status::drilldown_limits))
        .route("/delete", get(delete::list).post(delete::begin).put(delete::begin).delete(delete::cancel))
}

async fn unknown(OriginalUri(uri): OriginalUri) -> Failure {
    let path = uri.path();
    Error::NotFound(format!("there is no {path}{}", otlp_hint(path))).into()
}
