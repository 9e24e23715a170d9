//! Traces HTTP requests and records their latency.

use std::convert::Infallible;
use std::task::{Context, Poll};
use std::time::Instant;

use axum::Router;
use axum::extract::{MatchedPath, Request};
use axum::response::Response;
use axum::routing::Route;
use futures::future::BoxFuture;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use tower::Service;
use tower::layer::layer_fn;
use tracing::field::Empty;
use tracing::{Instrument, Span};
use tricord_auth::RouteOption;
use tricord_model::Tenant;
use tricord_runtime::{Metrics, latency_histogram};
use tricord_telemetry::is_collecting_spans;

use crate::write_sampler::should_trace_write;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct RouteLabels {
    method: &'static str,
    route: String,
    code: u16,
}

type LatencyHistograms = Family<RouteLabels, Histogram, fn() -> Histogram>;

/// Wraps a router so that each request creates a span (continuing the caller's `traceparent`) and is counted
/// by method, route and status in `tricord_http_request_duration_seconds`. The spans of writes are sampled.
pub fn instrument_router(router: Router, metrics: &Metrics) -> Router {
    let help = "HTTP request latency, measured until the response starts";
    let latencies: LatencyHistograms =
        metrics.family_with("tricord_http_request_duration_seconds", help, latency_histogram);
    router.layer(layer_fn(move |route| InstrumentedRoute { route, latencies: latencies.clone() }))
}

/// Returns the `method` label. Other methods share one value, which limits cardinality.
fn method_label(method: &axum::http::Method) -> &'static str {
    match method.as_str() {
        "GET" => "GET",
        "POST" => "POST",
        "PUT" => "PUT",
        "DELETE" => "DELETE",
        "HEAD" => "HEAD",
        "OPTIONS" => "OPTIONS",
        _ => "other",
    }
}

/// Returns whether a request gets a span. Only telemetry writes without a `traceparent` are sampled.
fn should_trace(request: &Request, route: &str) -> bool {
    let is_sampled = tricord_auth::Route::from_request(request)
        .is_some_and(|declared| declared.options.contains(&RouteOption::Ingestion));
    !is_sampled || request.headers().contains_key("traceparent") || should_trace_write(route)
}

fn request_span(request: &Request, method: &str, route: &str) -> Span {
    if !should_trace(request, route) {
        return Span::none();
    }

    let header = |name: &str| request.headers().get(name).and_then(|v| v.to_str().ok()).unwrap_or_default();
    let tenant = Some(header(Tenant::HEADER)).filter(|tenant| !tenant.is_empty()).unwrap_or(Tenant::DEFAULT);
    tracing::info_span!(
        target: "tricord::request",
        "http",
        otel.name = [method, " ", route].concat(),
        otel.kind = "server",
        traceparent = header("traceparent"),
        tenant,
        http.request.method = method,
        http.route = route,
        http.response.status_code = Empty,
        otel.status = Empty,
    )
}

/// A route whose requests are traced and counted.
#[derive(Clone)]
struct InstrumentedRoute {
    route: Route,
    latencies: LatencyHistograms,
}

impl Service<Request> for InstrumentedRoute {
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let method = method_label(request.method());
        let route =
            request.extensions().get::<MatchedPath>().map_or("unmatched", MatchedPath::as_str).to_owned();
        let span = request_span(&request, method, &route);

        let (start, latencies) = (Instant::now(), self.latencies.clone());
        let pending_response = self.route.call(request).instrument(span.clone());
        Box::pin(async move {
            let response = pending_response.await?;
            let status = response.status();
            // Nothing is logged after this point, so only self-monitoring traces need these fields.
            if is_collecting_spans() {
                span.record("http.response.status_code", u64::from(status.as_u16()));
                if status.is_server_error() {
                    span.record("otel.status", "error");
                }
            }
            let labels = RouteLabels { method, route, code: status.as_u16() };
            latencies.get_or_create(&labels).observe(start.elapsed().as_secs_f64());
            Ok(response)
        })
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::routing::get;
    use tower::ServiceExt;
    use tricord_auth::RouteAccess;

    use super::*;

    #[test]
    fn samples_only_writes_without_a_trace_context() {
        static READ: tricord_auth::Route = tricord_auth::Route::without_path(RouteAccess::Read, &[]);
        static WRITE: tricord_auth::Route =
            tricord_auth::Route::without_path(RouteAccess::Write, &[RouteOption::Ingestion]);
        static ALERTS: tricord_auth::Route = tricord_auth::Route::without_path(RouteAccess::Write, &[]);
        let is_always_traced = |route: &'static tricord_auth::Route, header: &str| {
            let request =
                Request::post("/").extension(route).header(header, "1").body(Body::empty()).unwrap();
            (0..10_000).all(|_| should_trace(&request, "/sampled"))
        };

        assert!(!is_always_traced(&WRITE, "accept"));
        assert!(is_always_traced(&WRITE, "traceparent"));
        assert!(is_always_traced(&READ, "accept"));
        assert!(is_always_traced(&ALERTS, "accept"));
    }

    #[tokio::test]
    async fn counts_by_route_and_status() {
        let metrics = Metrics::new();
        let router = instrument_router(Router::new().route("/items/{id}", get(async || "item")), &metrics);
        for path in ["/items/1", "/items/2", "/nowhere"] {
            let request = Request::get(path).body(Body::empty()).unwrap();
            router.clone().oneshot(request).await.unwrap();
        }
        let text = metrics.encode();
        let count = "tricord_http_request_duration_seconds_count";
        assert!(
            text.contains(&format!("{count}{{method=\"GET\",route=\"/items/{{id}}\",code=\"200\"}} 2")),
            "{text}"
        );
    }
}
