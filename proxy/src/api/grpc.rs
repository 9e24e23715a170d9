//! Shared code for the gRPC services on the HTTP port: request contexts, message size limits, response
//! streaming and the mapping of errors to status codes.
//!
//! A separate task produces each streamed response, and stops as soon as the client disconnects. No query
//! permit is held while a message waits for the client to read it.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use axum::Router;
use axum::body::Body;
use axum::extract::{OriginalUri, Request, State};
use axum::http::HeaderMap;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::post_service;
use futures::{Stream, stream};
use tokio::sync::mpsc;
use tonic::metadata::MetadataMap;
use tonic::server::NamedService;
use tonic::{Code, Status};
use tower::Service;
use tracing::Instrument;
use tricord_engine::scatter::MissingShard;
use tricord_engine::{Error, ErrorKind, QueryWarnings, TenantSet};

use super::context::{RequestContext, read_tenants};
use super::fallback::not_found_response;
use super::params::RequestParams;
use super::reply::{set_missing_shard_headers, set_omitted_spans_header, set_warning_headers};
use super::response::join_warnings;
use super::snapshot_reads::resolve_tenants;
use crate::panics::guard_task;
use crate::response_body::WRITE_TIMEOUT;
use crate::state::Proxy;

/// Large responses are split into messages of about this size.
pub(super) const TARGET_MESSAGE_BYTES: usize = 1 << 20;
/// Maximum message size, just below the 4 MiB that most clients accept by default.
pub(super) const MAX_MESSAGE_BYTES: usize = (4 << 20) - (64 << 10);

/// The messages of a streamed response.
pub(super) type MessageStream<M> = Pin<Box<dyn Stream<Item = Result<M, Status>> + Send>>;

/// Mounts a gRPC service at its path. Requests that are not gRPC get a 404 response.
pub(super) fn route<S>(proxy: &Proxy, service: S) -> Router
where
    S: Service<Request, Error = Infallible> + NamedService + Clone + Send + Sync + 'static,
    S::Response: IntoResponse,
    S::Future: Send + 'static,
{
    let path = format!("/{}/{{*call}}", S::NAME);
    Router::new()
        .route(&path, post_service(service))
        .route_layer(from_fn_with_state(proxy.clone(), prepare_request))
}

/// Rejects a request that is not gRPC, and adds the tenants that the request reads to its extensions.
async fn prepare_request(
    State(proxy): State<Proxy>,
    OriginalUri(uri): OriginalUri,
    request: Request,
    next: Next,
) -> Response {
    if !tricord_http_server::is_grpc(request.headers()) {
        return not_found_response(format!("{} accepts only gRPC requests", uri.path()));
    }
    let (mut parts, body) = request.into_parts();
    let tenants = match read_tenants(&parts.headers) {
        Ok(tenants) => resolve_tenants(&proxy, &parts, &RequestParams::default(), tenants).await,
        Err(error) => Err(error),
    };
    match tenants {
        Ok(tenants) => {
            parts.extensions.insert(tenants);
            next.run(Request::from_parts(parts, body)).await
        }
        Err(error) => error_to_status(&error).into_http::<Body>(),
    }
}

impl RequestContext {
    /// Creates the context of a gRPC request. Its metadata is used as the HTTP headers, and `params` holds
    /// its fields as the equivalent HTTP parameters. An empty value means that the parameter is not set.
    ///
    /// # Errors
    /// `INTERNAL` if the service was not mounted with [`route`].
    pub(super) fn from_grpc<T, const N: usize>(
        request: &tonic::Request<T>,
        params: [(&str, String); N],
    ) -> Result<Self, Status> {
        let tenants = request.extensions().get::<TenantSet>().cloned();
        let tenants = tenants.ok_or_else(|| Status::internal("the request has no tenant"))?;
        let params = params.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        let context = Self::from_headers_and_params(&request.metadata().clone().into_headers(), params);
        Ok(Self { tenants, ..context.map_err(|error| error_to_status(&error))? })
    }
}

/// Converts an error to the gRPC status that corresponds to its HTTP status in the same API.
pub(super) fn error_to_status(error: &Error) -> Status {
    let code = match error.kind() {
        ErrorKind::BadData | ErrorKind::Execution => Code::InvalidArgument,
        ErrorKind::Timeout => Code::DeadlineExceeded,
        ErrorKind::Canceled => Code::Cancelled,
        ErrorKind::Unavailable => Code::Unavailable,
        ErrorKind::NotFound => Code::NotFound,
        ErrorKind::Internal => Code::Internal,
    };
    Status::new(code, error.to_string())
}

/// Returns metadata that reports the missing shards, the number of spans omitted because of size limits, and a
/// warning.
fn partial_result_metadata(
    missing: &[MissingShard],
    omitted_spans: u64,
    warning: Option<&String>,
) -> MetadataMap {
    let mut headers = HeaderMap::new();
    set_missing_shard_headers(&mut headers, missing);
    set_omitted_spans_header(&mut headers, omitted_spans);
    set_warning_headers(&mut headers, warning);
    MetadataMap::from_headers(headers)
}

/// The sending side of a streamed response.
pub(super) struct ResponseSender<M> {
    sender: mpsc::Sender<Result<M, Status>>,
    omitted_spans: Arc<AtomicU64>,
    warning: Arc<OnceLock<String>>,
}

impl<M> ResponseSender<M> {
    /// Sends a message, waiting until the client has read the previous one.
    ///
    /// # Errors
    /// [`Error::Canceled`] if the client disconnects or does not read in time.
    pub(super) async fn send(&self, message: M) -> Result<(), Error> {
        match tokio::time::timeout(WRITE_TIMEOUT, self.sender.send(Ok(message))).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(client_disconnected()),
            Err(_) => Err(Error::Canceled("timeout waiting for the client to read the response".to_owned())),
        }
    }

    /// Records that `spans` spans were omitted because of size limits.
    pub(super) fn add_omitted_spans(&self, spans: u64) {
        self.omitted_spans.fetch_add(spans, Ordering::Relaxed);
    }

    /// Records a warning. Only the first is sent, because clients limit the size of metadata.
    pub(super) fn warn(&self, warning: String) {
        let _ = self.warning.set(warning);
    }
}

fn client_disconnected() -> Error {
    Error::Canceled("the client disconnected".to_owned())
}

/// Streams the messages that `work` sends. `work` returns the missing shards, and is dropped if the client
/// disconnects. The final status reports the `warnings` of its queries.
pub(super) fn respond_streaming<M, W>(
    proxy: &Proxy,
    warnings: QueryWarnings,
    work: impl FnOnce(ResponseSender<M>) -> W,
) -> tonic::Response<MessageStream<M>>
where
    M: Send + 'static,
    W: Future<Output = Result<Vec<MissingShard>, Error>> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(1);
    let omitted_spans = Arc::new(AtomicU64::new(0));
    let warning = Arc::new(OnceLock::new());
    let response_sender = ResponseSender {
        sender: sender.clone(),
        omitted_spans: Arc::clone(&omitted_spans),
        warning: Arc::clone(&warning),
    };
    let panics = proxy.metrics().panics.clone();
    let (proxy, work, started) = (proxy.clone(), work(response_sender), Instant::now());
    let task = async move {
        let result = tokio::select! {
            result = work => result,
            () = sender.closed() => Err(client_disconnected()),
        };
        proxy.record_query("trace", outcome_label(result.as_deref()), started);
        let warning = join_warnings(warning.get().cloned().into_iter().chain(warnings.to_vec()));
        let final_status = match result {
            // Send the final status as an `Err` even on success, because that is how it can carry trailing
            // metadata.
            Ok(missing) => Status::with_metadata(
                Code::Ok,
                "",
                partial_result_metadata(&missing, omitted_spans.load(Ordering::Relaxed), warning.as_ref()),
            ),
            Err(error) => error_to_status(&error),
        };
        let _ = tokio::time::timeout(WRITE_TIMEOUT, sender.send(Err(final_status))).await;
    };
    tokio::spawn(guard_task(task, panics).in_current_span());
    let messages = stream::unfold(Some(receiver), |receiver| async {
        let mut receiver = receiver?;
        match receiver.recv().await {
            Some(Ok(message)) => Some((Ok(message), Some(receiver))),
            Some(Err(final_status)) => Some((Err(final_status), None)),
            // The task ended without a status. The client must not mistake this for a complete response.
            None => {
                Some((Err(Status::internal("the response ended unexpectedly; see the server log")), None))
            }
        }
    });
    tonic::Response::new(Box::pin(messages))
}

/// Responds with a single message. `work` returns the message and the missing shards.
///
/// # Errors
/// The error of `work`, as a gRPC status.
pub(super) async fn respond_unary<M>(
    proxy: &Proxy,
    context: &RequestContext,
    work: impl Future<Output = Result<(M, Vec<MissingShard>), Error>>,
) -> Result<tonic::Response<M>, Status> {
    let work = async { work.await.map(|(message, missing)| (message, missing, context.warning())) };
    respond_with_warning(proxy, work).await
}

/// Like [`respond_unary`], for work that also returns a warning.
pub(super) async fn respond_with_warning<M>(
    proxy: &Proxy,
    work: impl Future<Output = Result<(M, Vec<MissingShard>, Option<String>), Error>>,
) -> Result<tonic::Response<M>, Status> {
    let started = Instant::now();
    let result = work.await;
    proxy.record_query(
        "trace",
        outcome_label(result.as_ref().map(|(_, missing, _)| missing.as_slice())),
        started,
    );
    let (message, missing, warning) = result.map_err(|error| error_to_status(&error))?;
    let mut response = tonic::Response::new(message);
    *response.metadata_mut() = partial_result_metadata(&missing, 0, warning.as_ref());
    Ok(response)
}

fn outcome_label(result: Result<&[MissingShard], &Error>) -> &'static str {
    match result {
        Ok([]) => "ok",
        Ok(_) => "partial",
        Err(error) => error.kind().as_str(),
    }
}

/// Splits `items` into batches that each fit in a message. Always returns at least one batch. An oversized
/// item gets its own batch.
pub(super) fn split_into_batches<T>(
    items: impl IntoIterator<Item = T>,
    size_of_item: impl Fn(&T) -> usize,
) -> Vec<Vec<T>> {
    let (mut batches, mut batch, mut size) = (Vec::new(), Vec::new(), 0);
    for item in items {
        let item_bytes = size_of_item(&item);
        if !batch.is_empty() && size + item_bytes > TARGET_MESSAGE_BYTES {
            batches.push(std::mem::take(&mut batch));
            size = 0;
        }
        size += item_bytes;
        batch.push(item);
    }
    if batches.is_empty() || !batch.is_empty() {
        batches.push(batch);
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn splits_items_at_target_message_size() {
        let sizes = |items: &[usize]| -> Vec<usize> {
            split_into_batches(items.iter().copied(), |bytes| *bytes).iter().map(Vec::len).collect()
        };
        assert_eq!(sizes(&[]), [0]);
        assert_eq!(sizes(&[TARGET_MESSAGE_BYTES]), [1]);
        assert_eq!(sizes(&[1, TARGET_MESSAGE_BYTES - 1, 1, 5 * TARGET_MESSAGE_BYTES, 2, 3]), [2, 1, 1, 2]);
    }
}
