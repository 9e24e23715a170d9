//! `/api/v1/sql`: runs a query and streams its result.
//!
//! The status is sent only after the result is complete or [`READ_AHEAD_BYTES`] of it are encoded, so most
//! failures get an ordinary error response. A later failure aborts the connection, so that a client cannot
//! mistake a truncated file for a complete one.

mod encoding;
mod params;

use std::time::Instant;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::IntoResponse;
use bytes::Bytes;
use tokio::sync::mpsc;
use tricord_api::types::sql::{SqlParams, SqlResult};
use tricord_engine::Error;
use tricord_engine::scatter::describe_missing;
use tricord_fragment::sql::SerializedPlan;
use tricord_runtime::fair_scheduler;
use tricord_sql_planner::output::OutputFormat;

use self::encoding::EncodedResult;
use self::params::SqlRequest;
use crate::api::context::RequestContext;
use crate::api::reply::{set_missing_shard_headers, set_warning_headers};
use crate::api::session::context_with_timeout;
use crate::api::typed_handler::{ApiCall, ApiResult, TypedReply};
use crate::panics::guard_task;
use crate::render::SuccessEnvelope;
use crate::response_body::{CHUNK_BYTES, WRITE_TIMEOUT, build_body, bytes_writer, receiver_stream};
use crate::state::Proxy;

const READ_AHEAD_BYTES: usize = 1 << 20;
/// Maximum number of chunks that are buffered for a slow client.
const MAX_QUEUED_CHUNKS: usize = 4;

type ChunkSender = mpsc::Sender<Result<Bytes, Error>>;

/// `GET|POST /api/v1/sql`
pub(in crate::api) async fn query(call: ApiCall, params: SqlParams) -> ApiResult<SqlResult> {
    let recorder = OutcomeRecorder { proxy: call.proxy, context: call.context, started: Instant::now() };
    let read = read_ahead(&recorder.proxy, &recorder.context, params).await;
    let (result, first) = read.inspect_err(|error| recorder.record(None, Some(error)))?;
    let headers = response_headers(&result);
    let body = if result.is_finished() {
        recorder.record(Some(&result), None);
        build_body(bytes_writer(first), result.into_memory())?
    } else {
        stream_body(result, first, recorder)
    };
    Ok(TypedReply::from_response((headers, body).into_response()))
}

/// Returns the plan that the data nodes may run for the entry point of a federation, if any.
pub(in crate::api) async fn sanitize_plan(
    proxy: &Proxy,
    plan: SerializedPlan,
    scan_width: usize,
) -> Option<SerializedPlan> {
    proxy.sql().sanitize_plan(plan, scan_width).await
}

/// Starts the query and returns it with the beginning of the body.
async fn read_ahead(
    proxy: &Proxy,
    context: &RequestContext,
    params: SqlParams,
) -> Result<(EncodedResult, Vec<u8>), Error> {
    let request = SqlRequest::parse(params)?;
    let query_context = context_with_timeout(proxy, context)?;
    let mut result = EncodedResult::start(proxy, query_context, request).await?;
    let mut first = result.next_chunk(READ_AHEAD_BYTES).await?;
    if result.format == OutputFormat::Json {
        first = [SuccessEnvelope::PREFIX, first.as_slice()].concat();
    }
    Ok((result, first))
}

fn response_headers(result: &EncodedResult) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(result.format.content_type()));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    set_missing_shard_headers(&mut headers, &result.report.missing);
    if result.format != OutputFormat::Json {
        set_warning_headers(&mut headers, &result.report.warnings);
    }
    headers
}

/// Returns a body that a task fills. Unlike a stream that the connection polls, the task can end the query
/// while the client is not reading.
fn stream_body(mut result: EncodedResult, first: Vec<u8>, recorder: OutcomeRecorder) -> Body {
    let (sender, receiver) = mpsc::channel(MAX_QUEUED_CHUNKS);
    let tenant = recorder.proxy.scheduler().context(&recorder.context.tenants.to_string());
    let panics = recorder.proxy.metrics().panics.clone();
    let sending = async move {
        let sent = tokio::select! {
            biased;
            sent = send_all(&mut result, first, &sender) => sent,
            () = sender.closed() => Err(client_disconnected()),
        };
        recorder.record(Some(&result), sent.as_ref().err());
        if let Err(error) = sent {
            tracing::info!(%error, "aborting an incomplete SQL response");
        }
    };
    tokio::spawn(guard_task(fair_scheduler::with_tenant(tenant, sending), panics));
    Body::from_stream(receiver_stream(receiver))
}

/// Sends the body and the end marker, without which the receiver aborts the connection.
async fn send_all(result: &mut EncodedResult, first: Vec<u8>, sender: &ChunkSender) -> Result<(), Error> {
    let (mut chunk, announced_shards) = (Bytes::from(first), result.report.missing.clone());
    loop {
        while !chunk.is_empty() {
            let length = chunk.len().min(CHUNK_BYTES);

            // A cancelled query must free its rows without waiting for a slow client.
            tokio::select! {
                biased;
                sent = send(sender, chunk.split_to(length)) => sent?,
                error = result.out_of_memory() => return Err(error),
            }
        }
        if result.is_finished() {
            return send(sender, Bytes::new()).await;
        }
        chunk = Bytes::from(result.next_chunk(CHUNK_BYTES).await?);
        // JSON ends with a warning. The other formats report missing shards only in the headers.
        if result.format != OutputFormat::Json && result.report.missing != announced_shards {
            return Err(Error::Unavailable(describe_missing(&result.report.missing)));
        }
    }
}

async fn send(sender: &ChunkSender, chunk: Bytes) -> Result<(), Error> {
    match tokio::time::timeout(WRITE_TIMEOUT, sender.send(Ok(chunk))).await {
        Ok(sent) => sent.map_err(|_| client_disconnected()),
        Err(_) => Err(Error::Canceled("write timeout: the client stopped reading the response".to_owned())),
    }
}

fn client_disconnected() -> Error {
    Error::Canceled("client disconnected".to_owned())
}

/// Reports the end of a request to the metrics and the slow query log.
struct OutcomeRecorder {
    proxy: Proxy,
    context: RequestContext,
    started: Instant,
}

impl OutcomeRecorder {
    fn record(&self, result: Option<&EncodedResult>, error: Option<&Error>) {
        let outcome = match error {
            Some(error) => error.kind().as_str(),
            None if result.is_some_and(|result| !result.report.missing.is_empty()) => "partial",
            None => "ok",
        };
        self.proxy.record_query("sql", outcome, self.started);
        let (elapsed, origin) = (self.started.elapsed(), &self.context.origin);
        if self.proxy.config().slow_query_threshold().is_some_and(|limit| elapsed >= limit) {
            let text: String = self.context.params.get("query").chars().take(2000).collect();
            tracing::warn!(
                query = text,
                tenant = self.context.tenants.to_string(),
                seconds = elapsed.as_secs_f64(),
                rows = result.map_or(0, EncodedResult::scanned_rows),
                outcome,
                dashboard = origin.dashboard,
                panel = origin.panel,
                org = origin.org,
                "slow query"
            );
        }
    }
}
