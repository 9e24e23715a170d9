//! The HTTP and gRPC APIs. A handler gets a [`RequestContext`], starts a query through `session`, and returns
//! a `JsonReply` (with the Prometheus envelope) or an `ApiResponse` (without it). The root module of each API
//! only lists its routes, and handlers do not import from it.

mod agents;
mod analysis;
mod boxed_handler;
mod context;
mod correlation;
mod deletion;
mod erasure;
mod explain;
mod fallback;
mod federation;
mod form;
mod grafana;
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
mod typed_handler;
mod views;

use axum::Router;
use tricord_api::routes;

use self::typed_handler::BindTyped;
use crate::state::Proxy;

pub use context::{GrafanaOrigin, RequestContext};
pub use fallback::{not_found, not_found_response};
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
    /// Returns the proxy's and the ruler's routes, with compression and panic handling. Unknown paths are left
    /// to the caller's fallback handler, which can respond with [`not_found`].
    pub fn router(&self, rules: RuleRoutes) -> Router {
        let router = Router::new()
            .bind_typed(&routes::sql::QUERY, sql::query)
            .bind_typed(&routes::signals::EXPORT_LOGS, loki::export)
            .bind_typed(&routes::signals::TAIL_LOGS, loki::tail_over_http)
            .bind_typed(&routes::signals::ANALYZE_TRACE, analysis::analyze_trace)
            .bind_typed(&routes::signals::PIN_TRACES, pin::pin_traces)
            .bind_typed(&routes::admin::ERASE_TRACES, erasure::erase_traces)
            .bind_typed(&routes::admin::ERASURE_STATUS, erasure::status)
            .merge(prometheus::routes(rules.is_editable))
            .merge(agents::routes())
            .merge(grafana::routes())
            .merge(views::routes())
            .merge(federation::routes())
            .merge(correlation::routes())
            .merge(pyroscope::routes())
            .merge(tempo::routes())
            .merge(jaeger::routes())
            .merge(loki::routes())
            .with_state(self.clone())
            .merge(rules.router);

        let router = middleware::with_middleware(
            router,
            self.scheduler().clone(),
            self.config().cors().layer(),
            self.metrics().panics.clone(),
        );
        router.merge(tempo::streaming::route(self)).merge(jaeger::storage::routes(self))
    }
}
