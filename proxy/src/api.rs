//! The HTTP and gRPC APIs. A handler gets a [`RequestContext`], starts a query through `session`, and returns
//! a `JsonReply` (with the Prometheus envelope) or an `ApiResponse` (without it). The root module of each API
//! only lists its routes, and handlers do not import from it.

mod agents;
mod analysis;
mod boxed_handler;
mod context;
mod correlation;
mod explain;
mod fallback;
mod federation;
mod form;
mod grpc;
mod jaeger;
mod loki;
mod middleware;
mod otlp;
pub mod params;
mod pin;
mod prometheus;
mod pyroscope;
mod reply;
mod request_body;
mod response;
mod rules;
mod sampling;
mod session;
mod snapshot_reads;
mod sql;
mod targets;
mod tempo;
mod traces;

use axum::Router;
use axum::routing::{get, post};

use self::boxed_handler::{boxed, boxed_with_path, get_or_post};
use crate::state::Proxy;

pub use context::{GrafanaOrigin, RequestContext};
pub use fallback::{method_not_allowed, not_found, not_found_response};
#[doc(hidden)]
pub use pyroscope::fuzz_connect_request;
pub use rules::RuleRoutes;
pub use targets::target_routes;

/// Fuzzing entry point. Parses the request's parameters as the Jaeger, Loki, Tempo and profile APIs do,
/// without running a query.
#[doc(hidden)]
pub fn fuzz_parameters(context: &RequestContext) {
    jaeger::fuzz_parameters(context);
    loki::fuzz_parameters(context);
    pyroscope::fuzz_parameters(context);
    tempo::fuzz_parameters(context);
}

impl Proxy {
    /// Returns all routes, with compression and panic handling. Unknown paths outside the proxy's prefixes
    /// are left to the caller's fallback handler, which can respond with [`not_found`].
    pub fn router(&self) -> Router {
        build_router(self, None)
    }

    /// Like [`Proxy::router`], but with the rules API, for a process that evaluates rules.
    pub fn router_with_rules(&self, rules: RuleRoutes) -> Router {
        build_router(self, Some(rules))
    }
}

fn build_router(proxy: &Proxy, rules: Option<RuleRoutes>) -> Router {
    let local_routes = Router::new()
        .route("/api/v1/sql", get_or_post(sql::query))
        .merge(correlation::routes())
        .merge(pyroscope::routes());
    let routes = Router::new()
        .merge(prometheus::routes("/api/v1", rules.as_ref()))
        .route("/api/v1/logs/export", get_or_post(loki::export))
        .route("/api/v1/logs/tail", get_or_post(loki::tail_over_http))
        .route("/api/v1/traces/{id}/analysis", get(boxed_with_path(analysis::analyze_trace)))
        .route("/api/v1/traces/pin", post(boxed(pin::pin_traces)).put(boxed(pin::pin_traces)))
        .merge(agents::routes())
        .merge(federation::routes())
        .merge(federation::local_only(proxy, local_routes))
        .merge(prometheus::routes("/prometheus/api/v1", rules.as_ref()))
        .nest("/tempo", tempo::routes())
        .nest("/jaeger", jaeger::routes())
        .nest("/loki", loki::routes(rules.as_ref()))
        .with_state(proxy.clone())
        .method_not_allowed_fallback(fallback::method_not_allowed);
    let routes = middleware::with_middleware(
        routes,
        proxy.scheduler().clone(),
        proxy.config().cors().layer(),
        proxy.metrics().panics.clone(),
    );
    routes.merge(tempo::streaming::route(proxy)).merge(jaeger::storage::routes(proxy))
}
