//! The JSON API of Jaeger's query service, as Grafana's Jaeger datasource and Jaeger's UI call it. The newer UI finds
//! traces by version 3, and shows one by the older API still. `storage` is for a Jaeger that stores its traces here.

mod conditions;
mod convert;
mod filter;
mod search;
pub(super) mod storage;
mod transform;
mod v3;

use std::collections::BTreeSet;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::Uri;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use serde_json::{Value, json};
use tricord_fragment::trace::TraceSummary;
use tricord_model::TraceId;

use super::RequestContext;
use super::reply::{missing_text, respond_trace};
use super::traces::{TraceQueryExecutor, trace_id};
use super::turn::ApiResponse;
use crate::Proxy;
use crate::error::Error;
use crate::outgoing::{Parts, chain, lists, whole};
use crate::scatter::MissingShard;
use convert::Trace;

/// How spans without `service.name` are called, as Jaeger does.
pub(super) const NO_SERVICE: &str = "OTLPResourceNoServiceName";
/// How many traces are loaded at once.
const MAX_CONCURRENT_LOADS: usize = 16;

/// The routes, relative to `/jaeger`.
pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .route("/api/services", get(services))
        .route("/api/services/{service}/operations", get(operation_names))
        .route("/api/operations", get(operations))
        .route("/api/traces", get(search::traces))
        .route("/api/traces/{id}", get(trace))
        .route("/api/dependencies", get(search::dependencies))
        .route("/api/transform", post(transform::transform))
        .nest("/api/v3", v3::routes())
        .route("/{*rest}", get(unknown))
}

pub(super) fn read_parameters(context: &RequestContext) {
    let _ = (search::query(context), v3::query(context));
}

async fn unknown(uri: Uri) -> Failure {
    Failure(Error::NotFound(format!("there is no {}", uri.path())))
}

/// An error in Jaeger's envelope.
pub(super) struct Failure(Error);

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self(error)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        respond_trace(&self.0, |status| {
            ApiResponse::json(&json!({
                "data": null, "total": 0, "limit": 0, "offset": 0,
                "errors": [{ "code": status.as_u16(), "msg": self.0.to_string() }],
            }))
        })
    }
}

/// Data in Jaeger's envelope; what an answer lacks is an error beside the data there.
fn enveloped(data: &[Value], limit: u64, missing: Vec<MissingShard>) -> ApiResponse {
    let text = Value::from(data).to_string().into_bytes();
    in_envelope(whole(text), data.len(), limit, missing)
}

/// Traces in Jaeger's envelope.
fn enveloped_traces(traces: Vec<Trace>, limit: u64, missing: Vec<MissingShard>) -> ApiResponse {
    let total = traces.len();
    in_envelope(lists(traces.into_iter().map(Trace::into_parts).collect()), total, limit, missing)
}

fn in_envelope(data: Parts, total: usize, limit: u64, missing: Vec<MissingShard>) -> ApiResponse {
    let errors = match missing.is_empty() {
        true => Value::Null,
        false => json!([{ "code": 503, "msg": missing_text(&missing) }]),
    };
    let end = format!(",\"total\":{total},\"limit\":{limit},\"offset\":0,\"errors\":{errors}}}");
    let text = chain(whole(b"{\"data\":".to_vec()), chain(data, whole(end.into_bytes())));
    ApiResponse::parts("application/json", text).with_missing_shards(missing)
}

fn shown_service(name: &str) -> &str {
    if name.is_empty() { NO_SERVICE } else { name }
}

/// The service that a trace begins at; empty where its root is missing.
fn root_service(trace: &TraceSummary) -> &str {
    if trace.root_name.is_empty() { &trace.root_service } else { shown_service(&trace.root_service) }
}

fn asked_service(name: &str) -> &str {
    if name == NO_SERVICE { "" } else { name }
}

/// `GET /api/services`
async fn services(State(proxy): State<Proxy>, context: RequestContext) -> Result<ApiResponse, Failure> {
    let answer = async {
        let found = proxy.span_queries(&context).await?.services().await?;
        let names: Vec<Value> = service_names(&found.items).into_iter().map(Value::from).collect();
        Ok(enveloped(&names, 0, found.missing))
    };
    Ok(proxy.observe_traces(answer).await?)
}

/// Services as they are shown.
fn service_names(names: &[String]) -> BTreeSet<&str> {
    names.iter().map(|name| shown_service(name)).collect()
}

/// `GET /api/services/{service}/operations`
async fn operation_names(
    State(proxy): State<Proxy>,
    Path(service): Path<String>,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    let answer = async {
        let service = asked_service(&service);
        let found = proxy.span_queries(&context).await?.operations(service).await?;
        let of_service = found.items.iter().filter(|operation| operation.service == service);
        let names: BTreeSet<&str> = of_service.map(|operation| operation.name.as_str()).collect();
        let names: Vec<Value> = names.into_iter().map(Value::from).collect();
        Ok(enveloped(&names, 0, found.missing))
    };
    Ok(proxy.observe_traces(answer).await?)
}

/// `GET /api/operations?service=…&spanKind=…`
async fn operations(State(proxy): State<Proxy>, context: RequestContext) -> Result<ApiResponse, Failure> {
    let answer = async {
        let service = context.params.get("service");
        if service.is_empty() {
            return Err(Error::parameter("service", "name a service"));
        }
        let (service, kind) = (asked_service(service), context.params.get("spanKind"));
        let found = proxy.span_queries(&context).await?.operations(service).await?;
        let of_service = found.items.iter().filter(|operation| operation.service == service);
        let of_kind = of_service.filter(|operation| kind.is_empty() || operation.kind == kind);
        let operations: Vec<Value> =
            of_kind.map(|operation| json!({ "name": operation.name, "spanKind": operation.kind })).collect();
        Ok(enveloped(&operations, 0, found.missing))
    };
    Ok(proxy.observe_traces(answer).await?)
}

/// `GET /api/traces/{id}`. A range of time that comes along is a hint for storages that need one. It is not heeded here:
/// Grafana sends it in milliseconds, while Jaeger's own clients have microseconds.
async fn trace(
    State(proxy): State<Proxy>,
    Path(id): Path<String>,
    context: RequestContext,
) -> Result<ApiResponse, Failure> {
    let answer = async {
        let id = trace_id(&id)?;
        let queries = proxy.span_queries(&context).await?;
        match load(&queries, id).await? {
            Some(trace) => Ok(enveloped_traces(vec![trace], 0, queries.missing_shards(vec![]))
                .leaving_out(queries.left_out())
                .holding(queries)),
            None => Err(queries.no_trace(&id, || "trace not found".to_owned())),
        }
    };
    Ok(proxy.observe_traces(answer).await?)
}

/// A trace in Jaeger's form; `None` where there is none.
async fn load(queries: &TraceQueryExecutor<'_>, id: TraceId) -> Result<Option<Trace>, Error> {
    let found = queries.trace(id).await?;
    if found.spans.is_empty() {
        return Ok(None);
    }
    let trace = Trace::new(id, &found.spans)?;
    Ok(Some(trace.warned(found.warning())))
}
