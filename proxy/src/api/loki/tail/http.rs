//! `/api/v1/logs/tail`: live tail as newline-delimited JSON, for clients such as browsers that cannot send
//! credentials with a WebSocket request.
//!
//! A task polls and passes chunks to the response body. Each chunk has the lines of one poll, followed by a
//! checkpoint, so a client that has received a checkpoint has also received all lines before it.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::response::IntoResponse;
use bytes::Bytes;
use futures::{Stream, stream};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tricord_api::Opaque;
use tricord_api::types::logs::LogTailParams;
use tricord_engine::Error;
use tricord_engine::resources::QueryResources;

use super::checkpoint::TailCheckpoint;
use super::poller::TailPoller;
use super::{POLL_INTERVAL, WRITE_TIMEOUT};
use crate::api::loki::cursor::format_cursor;
use crate::api::loki::render::{export_lines, format_timestamp};
use crate::api::typed_handler::{ApiCall, ApiResult, TypedReply};
use crate::panics::guard_task;
use crate::state::Proxy;

/// Maximum duration of a response.
const MAX_DURATION_MS: i64 = 300_000;
/// Maximum time without output.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// A tail that has sent this many lines without catching up skips to the present.
const MAX_BACKLOG_LINES: usize = 100_000;
const RESPONSE_HEADERS: [(&str, &str); 4] = [
    ("content-type", "application/x-ndjson"),
    ("cache-control", "no-store"),
    // Disables compression, both here and in reverse proxies, whose compressors hold back output.
    ("content-encoding", "identity"),
    // Disables response buffering in nginx.
    ("x-accel-buffering", "no"),
];

/// A chunk that counts toward the query budget until the connection has written it.
struct ReservedChunk {
    bytes: Vec<u8>,
    _memory: QueryResources,
}

impl AsRef<[u8]> for ReservedChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// `GET|POST /api/v1/logs/tail`
pub(in crate::api) async fn tail_over_http(call: ApiCall, params: LogTailParams) -> ApiResult<Opaque> {
    let ApiCall { proxy, context, .. } = call;
    let duration = response_duration(&params)?;
    let checkpoint = parse_checkpoint(&proxy, &params.resume)?;
    let mut poller = TailPoller::new(&proxy, context)?;
    if let Some(checkpoint) = checkpoint {
        poller.resume_from(checkpoint);
    }
    let (sender, receiver) = mpsc::channel(1);
    let task = run(proxy.clone(), poller, sender, duration);
    tokio::spawn(guard_task(task, proxy.metrics().panics.clone()));
    Ok(TypedReply::from_response(
        (RESPONSE_HEADERS, Body::from_stream(with_heartbeats(receiver))).into_response(),
    ))
}

fn parse_checkpoint(proxy: &Proxy, text: &str) -> Result<Option<TailCheckpoint>, Error> {
    if text.is_empty() {
        return Ok(None);
    }
    // The shard map has the key.
    proxy.ready().map_err(|reason| Error::Unavailable(format!("waiting for {reason}")))?;

    let checkpoint = TailCheckpoint::parse(text, &proxy.scatter().cluster().map().cluster_id);
    checkpoint.map(Some).ok_or_else(|| {
        let reason = format!("{text:?} is not a valid checkpoint: use the resume field of an earlier tail");
        Error::invalid_parameter("resume", reason)
    })
}

/// Returns only the cursor during an upgrade, because the client may reconnect to a proxy of release 0.3.0, which
/// rejects anything else.
fn format_checkpoint(proxy: &Proxy, checkpoint: &TailCheckpoint) -> String {
    let map = proxy.scatter().cluster().map();
    let mut proxies = map.nodes.iter().filter(|node| node.alive && node.role.as_str() == "proxy");
    if proxies.all(|node| node.version == env!("CARGO_PKG_VERSION")) {
        checkpoint.format(&map.cluster_id)
    } else {
        format_cursor(checkpoint.cursor)
    }
}

fn response_duration(params: &LogTailParams) -> Result<Duration, Error> {
    match params.duration.map_or(MAX_DURATION_MS, |duration| duration.0) {
        millis @ 1..=MAX_DURATION_MS => Ok(Duration::from_millis(millis.unsigned_abs())),
        _ => Err(Error::invalid_parameter("duration", "must be greater than zero and at most 5m")),
    }
}

/// Returns the received chunks, and a heartbeat whenever none arrives in time.
fn with_heartbeats(receiver: mpsc::Receiver<Bytes>) -> impl Stream<Item = Result<Bytes, Infallible>> {
    stream::unfold(receiver, |mut receiver| async move {
        let chunk = match timeout(HEARTBEAT_INTERVAL, receiver.recv()).await {
            Ok(chunk) => chunk?,
            Err(_) => Bytes::from_static(b"{\"heartbeat\":true}\n"),
        };
        Some((Ok::<_, Infallible>(chunk), receiver))
    })
}

/// Sends lines until the tail ends, and then the reason. Ending cancels a running poll.
async fn run(proxy: Proxy, poller: TailPoller, sender: mpsc::Sender<Bytes>, duration: Duration) {
    let end = tokio::select! {
        result = send_lines(&proxy, poller, &sender) => match result {
            Ok(()) => return,
            Err(error) => json!({ "end": "error", "error": error.to_string() }),
        },
        () = sleep(duration) => json!({ "end": "duration" }),
        () = proxy.shutdown().cancelled() => json!({ "end": "shutdown" }),
        () = sender.closed() => return,
    };
    send(&sender, Vec::new(), end, QueryResources::default()).await;
}

/// Polls and sends lines until the client stops reading, or a poll fails permanently.
async fn send_lines(
    proxy: &Proxy,
    mut poller: TailPoller,
    sender: &mpsc::Sender<Bytes>,
) -> Result<(), Error> {
    loop {
        let (chunk, failure) = match poller.poll().await {
            Ok(lines) if lines.lines.is_empty() => (Vec::new(), None),
            Ok(lines) => (tricord_runtime::blocking(move || export_lines(lines)).await, None),
            Err(error) if error.retryable() => (Vec::new(), Some(error.to_string())),
            Err(error) => return Err(error),
        };
        let mut status = json!({});
        if let Some(skipped) = poller.skip_backlog(MAX_BACKLOG_LINES) {
            status["dropped"] = json!({ "start": format_timestamp(skipped.start_ns), "end": format_timestamp(skipped.end_ns) });
        }
        if let Some(checkpoint) = poller.checkpoint() {
            status["resume"] = format_checkpoint(proxy, checkpoint).into();
            status["resume_timestamp"] = format_timestamp(checkpoint.cursor.time_ns).into();
        }
        if let Some(warning) = failure.as_deref().or(poller.warning()) {
            status["warning"] = warning.into();
        }
        if !send(sender, chunk, status, poller.take_memory()).await {
            return Ok(());
        }
        if failure.is_some() || !poller.has_backlog() {
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Sends rendered lines followed by a status object. Returns `false` if the client has disconnected or the
/// write timed out.
async fn send(
    sender: &mpsc::Sender<Bytes>,
    mut lines: Vec<u8>,
    status: Value,
    memory: QueryResources,
) -> bool {
    lines.extend_from_slice(format!("{status}\n").as_bytes());
    let chunk = Bytes::from_owner(ReservedChunk { bytes: lines, _memory: memory });
    sender.send_timeout(chunk, WRITE_TIMEOUT).await.is_ok()
}
