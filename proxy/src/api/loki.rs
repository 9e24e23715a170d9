//! The HTTP API of Loki, as Grafana's datasource, its Logs Drilldown and logcli call it.

mod ask;
mod delete;
mod explain;
mod export;
mod fields;
mod labels;
mod params;
mod patterns;
mod query;
mod render;
mod status;
mod tail;
mod volume;

use std::borrow::Borrow;

use axum::Router;
use axum::extract::OriginalUri;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use tricord_logql::ParseError;

pub(super) use export::export;
pub(super) use query::{newest as newest_lines, value as numbers};

use super::prometheus::state_of_rules;
use super::reply::respond_trace;
use super::{RequestContext, RuleRoutes, otlp_hint};
use crate::Proxy;
use crate::error::{Error, ErrorKind};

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
    // Clients send what may grow long as a form.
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

/// An error as Loki tells it: a line of text, and its own choice of statuses.
#[derive(Debug)]
struct Failure {
    error: Error,
    status: StatusCode,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let status = match (&error, error.kind()) {
            (Error::Overloaded { .. }, _) => StatusCode::TOO_MANY_REQUESTS,
            (_, ErrorKind::Execution) => StatusCode::BAD_REQUEST,
            (_, ErrorKind::Timeout) => StatusCode::GATEWAY_TIMEOUT,
            (_, kind) => StatusCode::from_u16(kind.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
        };
        Self { error, status }
    }
}

impl From<ParseError> for Failure {
    fn from(error: ParseError) -> Self {
        Error::from(error).into()
    }
}

impl From<ParseError> for Error {
    fn from(error: ParseError) -> Self {
        Self::BadData(error.0)
    }
}

impl Borrow<Error> for Failure {
    fn borrow(&self) -> &Error {
        &self.error
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let mut response = respond_trace(&self.error, |_| self.error.to_string());
        *response.status_mut() = self.status;
        response
    }
}
