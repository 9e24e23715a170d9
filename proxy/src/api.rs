//! The HTTP faces of the proxy. Each request becomes a [`RequestContext`], each answer a [`Reply`] or an [`Error`].

mod analysis;
pub(crate) mod context;
mod examples;
mod form;
mod grpc;
mod jaeger;
mod loki;
mod panics;
pub mod params;
mod pin;
mod prometheus;
mod ran;
mod reply;
pub(crate) mod rules;
mod serving;
mod tempo;
mod traces;
mod turn;
mod ui;

use axum::Router;
use axum::extract::OriginalUri;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use axum::routing::{get, post};

use crate::Proxy;
use crate::error::Error;

pub use context::{Origin, RequestContext};
pub use examples::FoundTrace;
pub(crate) use panics::guard_task;
pub(crate) use reply::{Reply, missing_text, respond};
pub use rules::RuleRoutes;

/// Reads the parameters of a request as each API does, and asks nothing: for random input.
#[doc(hidden)]
pub fn read_parameters(context: &RequestContext) {
    jaeger::read_parameters(context);
    loki::read_parameters(context);
    tempo::read_parameters(context);
}

/// Shards for people, with runs written as ranges.
pub(crate) fn shard_numbers(shards: &[tricord_model::ShardId]) -> String {
    reply::numbers(shards, ", ")
}

/// All routes of the proxy, with those of a ruler where there is one.
pub(crate) fn router(proxy: &Proxy, rules: Option<RuleRoutes>) -> Router {
    let routes = Router::new()
        .merge(prometheus::routes("/api/v1", rules.as_ref()))
        .route("/api/v1/logs/export", get(loki::export).post(loki::export))
        .route("/api/v1/traces/{id}/analysis", get(analysis::analysis))
        .route("/api/v1/traces/pin", post(pin::pin).put(pin::pin))
        .merge(prometheus::routes("/prometheus/api/v1", rules.as_ref()))
        .nest("/tempo", tempo::routes())
        .nest("/jaeger", jaeger::routes())
        .nest("/loki", loki::routes(rules.as_ref()))
        .merge(ui::routes())
        .with_state(proxy.clone())
        .method_not_allowed_fallback(wrong_method);
    let routes =
        serving::around(routes, proxy.settings().config.cors().layer(), proxy.metrics().panics.clone());
    routes.merge(tempo::streaming::route(proxy)).merge(jaeger::storage::routes(proxy))
}

/// The answer for a path that nobody knows, as JSON: Grafana shows anything else as a parse error.
pub async fn not_found(OriginalUri(uri): OriginalUri) -> Response {
    let path = uri.path();
    // Whoever wants to write is at the wrong process, or has the path of another product.
    let meant = match path.trim_end_matches('/').rsplit('/').next() {
        Some("write" | "push" | "receive") => {
            " here: remote write goes to /api/v1/write of an ingester, or of a process with all roles"
        }
        _ => otlp_hint(path),
    };
    missing(format!("there is no {path}{meant}"))
}

/// The answer for something that is not there, and why.
#[must_use]
pub fn missing(text: String) -> Response {
    respond(&Error::NotFound(text))
}

/// The answer for a known path and a method that it does not take.
pub async fn wrong_method(method: Method, OriginalUri(uri): OriginalUri) -> Response {
    let text = format!("{} does not take {method}; the header Allow names what it takes", uri.path());
    let mut response = respond(&Error::BadData(text));
    *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
    response
}

/// Returns a suffix for a 404 message if the path ends like an OTLP path, otherwise an empty string. OTLP exporters
/// append their path to the configured endpoint, which may be that of another protocol.
fn otlp_hint(path: &str) -> &'static str {
    if ["/v1/metrics", "/v1/traces", "/v1/logs"].iter().any(|suffix| path.ends_with(*suffix)) {
        "; to send OTLP, use /v1/metrics, /v1/traces and /v1/logs on an ingester, without a prefix"
    } else {
        ""
    }
}
