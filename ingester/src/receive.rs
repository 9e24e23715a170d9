//! The receivers for all ingestion protocols.
//!
//! A receiver determines the tenant, reads and decompresses the body, passes it to a decoder, and renders the
//! outcome in the protocol's response format.

mod agents;
pub(crate) mod body;
mod elasticsearch;
mod grpc;
mod grpc_framing;
mod heartbeats;
mod import_target;
mod journald;
mod json_lines;
mod json_logs;
mod kafka;
mod listener;
mod logs;
mod loki;
mod not_found;
mod otlp;
mod otlp_profiles;
mod pipeline;
mod pushgateway;
mod pyroscope;
mod remote_write;
mod retry;
mod socket_queue;
mod status;
mod syslog;
mod text;
mod throttle_delay;
mod zipkin;

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use futures::FutureExt;
use http::HeaderMap;
use http::header::RETRY_AFTER;
use parking_lot::Mutex;
use tricord_api::{ApiError, BindEndpoint, routes};
use tricord_ingest_types::writable_tenant;
use tricord_model::Tenant;

use crate::decode::otlp::OtlpSignal;
use crate::error::Error;
use crate::ingester::Ingester;
use crate::metrics::{ProtocolLabel, RequestLabels};
use crate::pushed::GroupStore;
use crate::request_route::{RouteScope, with_route};

pub use grpc::routes as grpc_routes;
pub use import_target::ImportTarget;
pub use kafka::kafka_writer;
pub use listener::{ListenAddress, ListenerProtocol, ProtocolListener};
pub use not_found::{is_write_path, not_found};
pub(crate) use pyroscope::write_pulled_profile;
#[doc(hidden)]
pub use syslog::split_messages;

/// Returns the HTTP routes for remote write, OTLP, the Prometheus text format, Zipkin, the log protocols and
/// profiles. Every listener that uses this router serves all of the paths.
pub fn router(ingester: Arc<Ingester>) -> Router {
    let otlp = |signal: OtlpSignal| handler(move |ingester, request| otlp::export(ingester, signal, request));

    let group_routes: Router = Router::new()
        .bind(&routes::ingestion::PUSH_GROUP, handler(pushgateway::change))
        .bind(&routes::ingestion::LIST_GROUPS, handler(pushgateway::list))
        .bind(&routes::ingestion::SEND_HEARTBEAT, handler(heartbeats::change))
        .bind(&routes::ingestion::DELETE_HEARTBEAT, handler(heartbeats::change))
        .with_state(Arc::new(GroupStore::new(Arc::clone(&ingester))));

    let routes: Router = Router::new()
        .bind(&routes::ingestion::REMOTE_WRITE, handler(remote_write::write))
        .bind(&routes::ingestion::IMPORT_JSON, handler(json_lines::import))
        .bind(&routes::ingestion::IMPORT_TEXT, handler(text::import))
        .bind(&routes::ingestion::ZIPKIN, handler(zipkin::post_spans))
        .bind(&routes::ingestion::PYROSCOPE_PUSH, handler(pyroscope::push_profiles))
        .bind(&routes::ingestion::PYROSCOPE_INGEST, handler(pyroscope::ingest_profile))
        .bind(&routes::ingestion::LOKI_PUSH, handler(loki::push))
        .bind(&routes::ingestion::JSON_LOGS, handler(json_logs::insert_lines))
        .bind(&routes::ingestion::JOURNALD, handler(journald::upload))
        .bind(&routes::ingestion::ELASTICSEARCH, handler(elasticsearch::serve))
        .bind(&routes::ingestion::ELASTICSEARCH_WRITE, handler(elasticsearch::serve_unprefixed_write))
        .bind(&routes::ingestion::ELASTICSEARCH_HEALTH, handler(elasticsearch::serve))
        .bind(&routes::ingestion::HEALTH, async || "OK\n")
        .bind(&routes::ingestion::READY, async || "ready\n")
        .bind(&routes::ingestion::OTLP_METRICS, otlp(OtlpSignal::Metrics))
        .bind(&routes::ingestion::OTLP_TRACES, otlp(OtlpSignal::Traces))
        .bind(&routes::ingestion::OTLP_LOGS, otlp(OtlpSignal::Logs))
        .bind(&routes::ingestion::OTLP_PROFILES, handler(otlp_profiles::export))
        .with_state(Arc::clone(&ingester));
    ingester.config().cors().apply(routes.merge(group_routes))
}

/// Wraps a receiver in a handler that sets the current route and delays rate-limited responses. A router layer
/// could do the same, but would be boxed and cloned for every request.
fn handler<S, R, F>(receive: R) -> impl Fn(State<S>, Request) -> RouteScope + Clone + Send + Sync + 'static
where
    S: 'static,
    R: Fn(S, Request) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = Response> + Send + 'static,
{
    move |State(state), request| {
        with_route(request, |request| receive(state, request).then(throttle_delay::apply_delay))
    }
}

/// Returns the tenant in the `X-Scope-OrgID` header, or the default tenant if the header is absent.
fn tenant_from_headers(headers: &HeaderMap) -> Result<Tenant, Error> {
    let mut values = headers.get_all(Tenant::HEADER).iter();
    let Some(name) = values.next() else { return Ok(Tenant::default()) };
    if values.next().is_some() {
        return Err(Error::Invalid("request has more than one X-Scope-OrgID header".to_owned()));
    }
    let name = name
        .to_str()
        .map_err(|_| Error::Invalid("X-Scope-OrgID header must be printable ASCII".to_owned()))?;
    writable_tenant(name, "X-Scope-OrgID")
}

/// Counts a request as in flight until dropped, and records its duration, body size and response code.
struct RequestMetricsGuard<'a> {
    ingester: &'a Ingester,
    protocol: &'static str,
    started: Instant,
    /// Time spent on HA claims. It is excluded from the duration, because a standby's requests are held.
    claim_time: Mutex<Duration>,
}

impl<'a> RequestMetricsGuard<'a> {
    fn new(ingester: &'a Ingester, protocol: &'static str) -> Self {
        ingester.metrics.in_flight_requests.inc();
        Self { ingester, protocol, started: Instant::now(), claim_time: Mutex::default() }
    }

    /// Counts the request under its HTTP status or gRPC code.
    fn record_code(&self, code: String) {
        self.ingester.metrics.requests.get_or_create(&RequestLabels { protocol: self.protocol, code }).inc();
    }

    /// Counts a write that has no response code of its own.
    fn record_result<T>(self, result: Result<T, Error>) -> Result<T, Error> {
        self.record_code(if result.is_ok() { "ok" } else { "error" }.to_owned());
        result
    }

    fn record_response(&self, response: Response) -> Response {
        self.record_code(response.status().as_str().to_owned());
        response
    }

    fn record_body_size(&self, bytes: usize) {
        let label = ProtocolLabel { protocol: self.protocol };
        self.ingester.metrics.body_bytes.get_or_create(&label).observe(bytes as f64);
    }
}

impl Drop for RequestMetricsGuard<'_> {
    fn drop(&mut self) {
        // This also runs if the client disconnects.
        self.ingester.metrics.in_flight_requests.dec();
        let label = ProtocolLabel { protocol: self.protocol };
        let duration = self.started.elapsed().saturating_sub(*self.claim_time.get_mut());
        self.ingester.metrics.durations.get_or_create(&label).observe(duration.as_secs_f64());
    }
}

/// Returns a header's trimmed value, or an empty string if it is missing or not ASCII.
fn header_value<'a>(headers: &'a HeaderMap, name: &http::HeaderName) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().trim()
}

/// Builds an error response, with a `Retry-After` header if the error has a retry delay.
fn error_response(error: &Error, body: impl IntoResponse) -> Response {
    let mut response = body.into_response();
    if let Some(wait) = error.retry_after() {
        response.headers_mut().insert(RETRY_AFTER, retry_after_seconds(wait).into());
    }
    throttle_delay::delay_if_rate_limited(&mut response, error);
    response
}

/// Builds the response of a JSON API.
fn api_response(result: Result<impl IntoResponse, Error>) -> Response {
    match result {
        Ok(response) => response.into_response(),
        Err(error) => error_response(&error, ApiError::new(error.http_status(), error.to_string())),
    }
}

/// Rounds a delay up to whole seconds for `Retry-After`. The minimum is 1.
fn retry_after_seconds(wait: Duration) -> u64 {
    wait.as_secs_f64().ceil().max(1.0) as u64
}

#[cfg(test)]
mod tests;
