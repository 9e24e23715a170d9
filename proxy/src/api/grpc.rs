//! Shared code for the gRPC services on the HTTP port: request contexts, message size limits, response
//! streaming and the mapping of errors to status codes.
//!
//! A separate task produces each streamed response, and stops as soon as the client disconnects. No query
//! permit is held while a message waits for the client to read it.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use axum::Router;
use axum::extract::{OriginalUri, Request};
use axum::http::HeaderMap;
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use futures::{Stream, stream};
use tokio::sync::mpsc;
use tonic::metadata::MetadataMap;
use tonic::server::NamedService;
use tonic::{Code, Status};
use tower::Service;
use tracing::Instrument;
use tricord_proxy_engine::scatter::MissingShard;
use tricord_proxy_engine::{Error, ErrorKind};

use super::context::RequestContext;
use super::fallback::missing;
use super::reply::{name_left_out, name_missing};
use crate::outgoing::PATIENCE;
use crate::panics::guard_task;
use crate::state::Proxy;

/// Large responses are split into messages of about this size.
pub(super) const MESSAGE_BYTES: usize = 1 << 20;
/// Maximum message size, just below the 4 MiB that most clients accept by default.
pub(super) const MAX_MESSAGE_BYTES: usize = (4 << 20) - (64 << 10);

/// The messages of a streamed response.
pub(super) type Messages<M> = Pin<Box<dyn Stream<Item = Result<M, Status>> + Send>>;

/// Mounts a gRPC service at its path. Requests that are not gRPC get a 404 response.
pub(super) fn route<S>(service: S) -> Router
where
    S: Service<Request, Error = Infallible> + NamedService + Clone + Send + Sync + 'static,
    S::Response: IntoResponse,
    S::Future: Send + 'static,
{
    let path = format!("/{}/{{*call}}", S::NAME);
    Router::new().route_service(&path, service).route_layer(from_fn(grpc_only))
}

async fn grpc_only(OriginalUri(uri): OriginalUri, request: Request, next: Next) -> Response {
    match tricord_http_server::is_grpc(request.headers()) {
        true => next.run(request).await,
        false => missing(format!("{} takes gRPC alone", uri.path())),
    }
}

impl RequestContext {
    /// Creates the context of a gRPC request. `metadata` is used as the HTTP headers, and `params` holds the
    /// request's fields as the equivalent HTTP parameters. An empty value means that the parameter is not
    /// set.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if a tenant name is invalid.
    pub(super) fn of_grpc<const N: usize>(
        metadata: &MetadataMap,
        params: [(&str, String); N],
    ) -> Result<Self, Status> {
        let params = params.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        Self::of(&metadata.clone().into_headers(), params).map_err(|error| status(&error))
    }
}

/// Converts an error to the gRPC status that corresponds to its HTTP status in the same API.
pub(super) fn status(error: &Error) -> Status {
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

/// Returns metadata that reports the missing shards and the number of spans omitted because of size limits.
fn partial_metadata(missing: &[MissingShard], left_out: u64) -> MetadataMap {
    let mut headers = HeaderMap::new();
    name_missing(&mut headers, missing);
    name_left_out(&mut headers, left_out);
    MetadataMap::from_headers(headers)
}

/// The sending side of a streamed response.
pub(super) struct Outbox<M> {
    sender: mpsc::Sender<Result<M, Status>>,
    left_out: Arc<AtomicU64>,
}

impl<M> Outbox<M> {
    /// Sends a message, waiting until the client has read the previous one.
    ///
    /// # Errors
    /// [`Error::Canceled`] if the client disconnects or does not read in time.
    pub(super) async fn send(&self, message: M) -> Result<(), Error> {
        match tokio::time::timeout(PATIENCE, self.sender.send(Ok(message))).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(gone()),
            Err(_) => Err(Error::Canceled("the answer was not taken for too long".to_owned())),
        }
    }

    /// Records that `spans` spans were omitted because of size limits.
    pub(super) fn leave_out(&self, spans: u64) {
        self.left_out.fetch_add(spans, Ordering::Relaxed);
    }
}

fn gone() -> Error {
    Error::Canceled("the client has gone".to_owned())
}

/// Streams the messages that `work` sends. `work` returns the missing shards, and is dropped if the client
/// disconnects.
pub(super) fn answer<M, W>(proxy: &Proxy, work: impl FnOnce(Outbox<M>) -> W) -> tonic::Response<Messages<M>>
where
    M: Send + 'static,
    W: Future<Output = Result<Vec<MissingShard>, Error>> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(1);
    let left_out = Arc::new(AtomicU64::new(0));
    let outbox = Outbox { sender: sender.clone(), left_out: Arc::clone(&left_out) };
    let panics = proxy.metrics().panics.clone();
    let (proxy, work, started) = (proxy.clone(), work(outbox), Instant::now());
    let answering = async move {
        let result = tokio::select! {
            result = work => result,
            () = sender.closed() => Err(gone()),
        };
        proxy.count("trace", outcome(result.as_deref()), started);
        let end = match result {
            // Send the final status as an `Err` even on success, because that is how it can carry trailing
            // metadata.
            Ok(missing) => Status::with_metadata(
                Code::Ok,
                "",
                partial_metadata(&missing, left_out.load(Ordering::Relaxed)),
            ),
            Err(error) => status(&error),
        };
        let _ = tokio::time::timeout(PATIENCE, sender.send(Err(end))).await;
    };
    tokio::spawn(guard_task(answering, panics).in_current_span());
    let messages = stream::unfold(Some(receiver), |receiver| async {
        let mut receiver = receiver?;
        match receiver.recv().await {
            Some(Ok(message)) => Some((Ok(message), Some(receiver))),
            Some(Err(end)) => Some((Err(end), None)),
            // The task ended without a status. The client must not mistake this for a complete response.
            None => Some((Err(Status::internal("the answer broke off: see the server's log")), None)),
        }
    });
    tonic::Response::new(Box::pin(messages))
}

/// Responds with a single message. `work` returns the message and the missing shards.
///
/// # Errors
/// The error of `work`, as a gRPC status.
pub(super) async fn answer_once<M>(
    proxy: &Proxy,
    work: impl Future<Output = Result<(M, Vec<MissingShard>), Error>>,
) -> Result<tonic::Response<M>, Status> {
    let started = Instant::now();
    let result = work.await;
    proxy.count("trace", outcome(result.as_ref().map(|(_, missing)| missing.as_slice())), started);
    let (message, missing) = result.map_err(|error| status(&error))?;
    let mut response = tonic::Response::new(message);
    *response.metadata_mut() = partial_metadata(&missing, 0);
    Ok(response)
}

fn outcome(result: Result<&[MissingShard], &Error>) -> &'static str {
    match result {
        Ok([]) => "ok",
        Ok(_) => "partial",
        Err(error) => error.kind().as_str(),
    }
}

/// Splits `items` into batches that each fit in a message. Always returns at least one batch. An oversized
/// item gets its own batch.
pub(super) fn parts<T>(items: impl IntoIterator<Item = T>, bytes: impl Fn(&T) -> usize) -> Vec<Vec<T>> {
    let (mut parts, mut part, mut size) = (Vec::new(), Vec::new(), 0);
    for item in items {
        let bytes = bytes(&item);
        if !part.is_empty() && size + bytes > MESSAGE_BYTES {
            parts.push(std::mem::take(&mut part));
            size = 0;
        }
        size += bytes;
        part.push(item);
    }
    if parts.is_empty() || !part.is_empty() {
        parts.push(part);
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_cut_where_a_message_is_full() {
        let sizes = |items: &[usize]| -> Vec<usize> {
            parts(items.iter().copied(), |bytes| *bytes).iter().map(Vec::len).collect()
        };
        assert_eq!(sizes(&[]), [0]);
        assert_eq!(sizes(&[MESSAGE_BYTES]), [1]);
        assert_eq!(sizes(&[1, MESSAGE_BYTES - 1, 1, 5 * MESSAGE_BYTES, 2, 3]), [2, 1, 1, 2]);
    }
}
