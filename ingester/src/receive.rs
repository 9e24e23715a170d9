//! The receivers for all ingestion protocols.
//!
//! A receiver determines the tenant, reads and decompresses the body, passes it to a decoder, and renders the
//! outcome in the protocol's response format.

mod arrived;
mod body;
mod door;
mod elasticsearch;
mod grpc;
mod journald;
mod late;
mod logs;
mod otlp;
mod push;
mod remote_write;
mod status;
mod syslog;
mod text;
mod zipkin;

use std::sync::Arc;
use std::time::Instant;

use axum::Router;
use axum::extract::{DefaultBodyLimit, OriginalUri};
use axum::middleware::from_fn;
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use http::HeaderMap;
use http::header::RETRY_AFTER;
use tricord_model::Tenant;

use crate::decode::otlp::Signal;
use crate::error::Error;
use crate::ingester::Ingester;
use crate::metrics::{ProtocolLabel, RequestLabel};

pub use door::{is_for_writes, not_found};
pub use grpc::routes as grpc_routes;
pub(crate) use syslog::run_syslog;
#[doc(hidden)]
pub use syslog::split_messages;
pub use syslog::{SyslogAddress, SyslogListener};

/// Returns the HTTP routes for remote write, OTLP, the Prometheus text format, Zipkin and the log protocols.
/// Every listener that uses this router serves all of the paths.
pub fn router(ingester: Arc<Ingester>) -> Router {
    let otlp = |signal: Signal| {
        let ingester = Arc::clone(&ingester);
        post(move |request| otlp::export(ingester, signal, request))
    };
    let (written, imported) = (Arc::clone(&ingester), Arc::clone(&ingester));
    let (pushed, uploaded) = (Arc::clone(&ingester), Arc::clone(&ingester));
    let traced = Arc::clone(&ingester);
    let elasticsearch = || {
        let ingester = Arc::clone(&ingester);
        any(move |request| elasticsearch::serve(ingester, request))
    };
    let cors = ingester.config().cors();
    let routes = Router::new()
        .route("/api/v1/write", post(move |request| remote_write::write(written, request)))
        .route("/api/v1/import/prometheus", post(move |request| text::import(imported, request)))
        // Vector checks this before its first push. It always succeeds: if the process is not ready, writes
        // fail and /health/ready reports the reason.
        .route("/ready", get(async || "ready\n"))
        .route("/loki/api/v1/push", post(move |request| push::push(pushed, request)))
        .route("/journald/upload", post(move |request| journald::upload(uploaded, request)))
        .route(elasticsearch::PREFIX, elasticsearch())
        .route(&format!("{}/", elasticsearch::PREFIX), elasticsearch())
        .route(&format!("{}/{{*path}}", elasticsearch::PREFIX), elasticsearch())
        .route("/api/v2/spans", post(move |request| zipkin::spans(traced, request)))
        .route("/v1/metrics", otlp(Signal::Metrics))
        .route("/v1/traces", otlp(Signal::Traces))
        .route("/v1/logs", otlp(Signal::Logs))
        .route("/api/v1/otlp/v1/metrics", otlp(Signal::Metrics))
        .route("/api/v1/otlp/v1/traces", otlp(Signal::Traces))
        .route("/api/v1/otlp/v1/logs", otlp(Signal::Logs))
        .route("/otlp/v1/metrics", otlp(Signal::Metrics))
        .route("/otlp/v1/traces", otlp(Signal::Traces))
        .route("/otlp/v1/logs", otlp(Signal::Logs))
        .method_not_allowed_fallback(wrong_method)
        // Each receiver enforces its own body size limit.
        .layer(DefaultBodyLimit::disable())
        .layer(from_fn(late::answer));
    cors.on(routes)
}

/// Returns the tenant in the `X-Scope-OrgID` header, or the default tenant if the header is absent.
fn tenant(headers: &HeaderMap) -> Result<Tenant, Error> {
    let mut named = headers.get_all(Tenant::HEADER).iter();
    let Some(name) = named.next() else { return Ok(Tenant::default()) };
    if named.next().is_some() {
        return Err(Error::Invalid("X-Scope-OrgID is given twice".to_owned()));
    }
    let name = name.to_str().map_err(|_| Error::Invalid("X-Scope-OrgID is not plain text".to_owned()))?;
    writable(name, "X-Scope-OrgID")
}

/// Parses a tenant name and checks that clients may write to the tenant. `source` describes the name's origin
/// for the error message.
fn writable(name: &str, given: &str) -> Result<Tenant, Error> {
    let tenant = Tenant::new(name).map_err(|error| Error::Invalid(error.to_string()))?;
    if tenant == Tenant::own() {
        let text = format!(
            "tenant {tenant} holds Tricord's own telemetry, which nobody else writes: choose another {given}"
        );
        return Err(Error::Invalid(text));
    }
    Ok(tenant)
}

/// Responds to a request for a known path with an unsupported method.
async fn wrong_method(method: http::Method, OriginalUri(uri): OriginalUri) -> Response {
    let text = format!("{} takes POST, not {method}\n", uri.path());
    (http::StatusCode::METHOD_NOT_ALLOWED, text).into_response()
}

/// Counts a request as in flight until dropped, and records its duration, body size and response code.
struct Observed<'a> {
    ingester: &'a Ingester,
    protocol: &'static str,
    started: Instant,
}

impl<'a> Observed<'a> {
    fn new(ingester: &'a Ingester, protocol: &'static str) -> Self {
        ingester.metrics.in_flight_requests.inc();
        Self { ingester, protocol, started: Instant::now() }
    }

    /// Counts the request under its HTTP status or gRPC code.
    fn answered(&self, code: String) {
        self.ingester.metrics.requests.get_or_create(&RequestLabel { protocol: self.protocol, code }).inc();
    }

    fn response(&self, response: Response) -> Response {
        self.answered(response.status().as_u16().to_string());
        response
    }

    fn body(&self, bytes: usize) {
        let label = ProtocolLabel { protocol: self.protocol };
        self.ingester.metrics.body_bytes.get_or_create(&label).observe(bytes as f64);
    }
}

impl Drop for Observed<'_> {
    fn drop(&mut self) {
        // This also runs if the client disconnects.
        self.ingester.metrics.in_flight_requests.dec();
        let label = ProtocolLabel { protocol: self.protocol };
        self.ingester.metrics.durations.get_or_create(&label).observe(self.started.elapsed().as_secs_f64());
    }
}

/// Returns a header's trimmed value, or an empty string if it is missing or not ASCII.
fn header<'a>(headers: &'a HeaderMap, name: &http::HeaderName) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().trim()
}

/// Builds an error response, with a `Retry-After` header if the error has a retry delay.
fn failed(error: &Error, answer: impl IntoResponse) -> Response {
    let mut response = answer.into_response();
    if let Some(wait) = error.retry_after() {
        response.headers_mut().insert(RETRY_AFTER, retry_after_seconds(wait).into());
    }
    late::mark(&mut response, error);
    response
}

/// Rounds a delay up to whole seconds for `Retry-After`. The minimum is 1.
fn retry_after_seconds(wait: std::time::Duration) -> u64 {
    wait.as_secs_f64().ceil().max(1.0) as u64
}

#[cfg(test)]
mod tests;
