//! The API of Tempo, as Grafana's Tempo datasource calls it: a trace by its id, search, tags, and series made of spans.
//! Each module reads a request and answers it; `streaming` does the same for gRPC.

mod explain;
mod messages;
mod metrics;
pub(super) mod otlp;
mod partial_query;
mod render;
mod search;
mod steps;
pub(super) mod streaming;
mod tags;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use serde_json::json;

use super::RequestContext;
use super::reply::respond_trace;
use super::traces::trace_id;
use super::turn::ApiResponse;
use crate::Proxy;
use crate::error::Error;
use crate::merge::trace::grouped;

/// The routes, relative to `/tempo`.
pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .route("/api/echo", get(|| async { "echo" }))
        .route("/api/status/buildinfo", get(buildinfo))
        .route("/api/traces/{id}", get(trace_v1))
        .route("/api/v2/traces/{id}", get(trace_v2))
        .route("/api/search", get(search::search))
        .route("/api/metrics/query_range", get(metrics::query_range))
        .route("/api/metrics/query", get(metrics::query))
        .route("/api/explain", get(explain::explain).post(explain::explain))
        .route("/api/search/tags", get(tags::tags_v1))
        .route("/api/search/tag/{tag}/values", get(tags::values_v1))
        .route("/api/v2/search/tags", get(tags::tags_v2))
        .route("/api/v2/search/tag/{tag}/values", get(tags::values_v2))
        .route("/{*rest}", get(unknown))
}

pub(super) fn read_parameters(context: &RequestContext) {
    let _ = (search::read(context), metrics::range_grid(context), metrics::instant_grid(context));
}

async fn unknown(uri: Uri) -> Failure {
    Failure(Error::NotFound(format!("there is no {}", uri.path())))
}

async fn buildinfo() -> ApiResponse {
    let version = env!("CARGO_PKG_VERSION");
    ApiResponse::json(&json!({
        "version": version, "revision": "", "branch": "", "buildUser": "", "buildDate": "", "goVersion": ""
    }))
}

/// An error as Tempo tells it: a line of text.
pub(super) struct Failure(Error);

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self(error)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        respond_trace(&self.0, |_| self.0.to_string())
    }
}

/// `GET /api/traces/{id}`: the bare trace.
async fn trace_v1(
    state: State<Proxy>,
    id: Path<String>,
    headers: HeaderMap,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    trace(state, id, &headers, &context, otlp::TraceEnvelope::Bare).await
}

/// `GET /api/v2/traces/{id}`: the trace within an envelope.
async fn trace_v2(
    state: State<Proxy>,
    id: Path<String>,
    headers: HeaderMap,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    trace(state, id, &headers, &context, otlp::TraceEnvelope::Enveloped).await
}

async fn trace(
    State(proxy): State<Proxy>,
    Path(id): Path<String>,
    headers: &HeaderMap,
    context: &RequestContext,
    form: otlp::TraceEnvelope,
) -> Result<ApiResponse, Failure> {
    let answer = async {
        let id = trace_id(&id)?;
        // A range says where Tempo looks first; a trace that is found is whole.
        time_range(context)?;
        let queries = proxy.span_queries(context).await?;
        let trace = queries.trace(id).await?;
        if trace.spans.is_empty() {
            return Err(queries.no_trace(&id, || format!("there is no trace {id} in what is kept")));
        }
        let (mut groups, lack) = (grouped(&trace.spans), trace.warning());
        groups.iter_mut().for_each(otlp::fill_empty_resource);
        let answer = match wants_protobuf(headers) {
            true => ApiResponse::parts("application/protobuf", otlp::protobuf(groups, form, lack)),
            false => ApiResponse::parts("application/json", otlp::json(groups, form, lack)),
        };
        Ok(answer
            .with_missing_shards(queries.missing_shards(vec![]))
            .leaving_out(trace.left_out)
            .holding(queries))
    };
    Ok(proxy.observe_traces(answer).await?)
}

/// The error of a query that cannot be read.
fn wrong_query(error: tricord_traceql::ParseError) -> Error {
    Error::BadData(format!("invalid TraceQL query: {error}"))
}

fn wants_protobuf(headers: &HeaderMap) -> bool {
    let accept = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    accept.contains("application/protobuf") || accept.contains("application/x-protobuf")
}

/// `start` and `end` in seconds, as nanoseconds; an end of whole seconds includes its second, and 0 is no bound.
fn time_range(context: &RequestContext) -> Result<(u64, u64), Error> {
    let nanos = |ms: i64| u64::try_from(ms).unwrap_or(0).saturating_mul(1_000_000);
    let start_ns = context.params.time("start")?.map_or(0, nanos);
    let end_ns = match context.params.time("end")? {
        None | Some(0) => 0,
        Some(ms) if ms % 1000 == 0 => nanos(ms).saturating_add(999_999_999),
        Some(ms) => nanos(ms).saturating_add(999_999),
    };
    if end_ns > 0 && start_ns > end_ns {
        return Err(Error::parameter("end", "end must not be before start"));
    }
    Ok((start_ns, end_ns))
}
