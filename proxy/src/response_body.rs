//! Streaming response bodies. A body is rendered in chunks as the client reads it, so a large response is
//! never held in memory in full. The query's resources are held until the last chunk has been sent.
//!
//! A slow client may keep reading, but its query loses its permit after [`PERMIT_RELEASE_DELAY`] and then
//! holds only memory. If the client reads nothing for [`WRITE_TIMEOUT`], the response is aborted and the
//! memory is released too.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::body::Body;
use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tricord_engine::Error;
use tricord_engine::resources::{QueryResources, drop_in_background};

/// Renders a body incrementally. Each call appends the next part to the buffer, or returns `false` if none is
/// left.
pub(crate) type BodyWriter = Box<dyn FnMut(&mut Vec<u8>) -> Result<bool, Error> + Send>;

/// Minimum size of every chunk except the last. A smaller body is sent without streaming.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;
/// Time after which a response that is still being sent releases its permit, so that queued queries can run.
pub(crate) const PERMIT_RELEASE_DELAY: Duration = Duration::from_secs(2);
/// A response is aborted if the client reads nothing for this long. A client that keeps reading, even slowly,
/// is not affected.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns a writer for bytes that are already rendered.
pub(crate) fn bytes_writer(text: Vec<u8>) -> BodyWriter {
    let mut offset = 0;
    Box::new(move |out| {
        let part = &text[offset..text.len().min(offset + CHUNK_BYTES)];
        offset += part.len();
        out.extend_from_slice(part);
        Ok(!part.is_empty())
    })
}

/// Returns a writer that writes `first` and then `second`.
pub(crate) fn chain(mut first: BodyWriter, mut second: BodyWriter) -> BodyWriter {
    let (mut is_first, mut written) = (true, 0);
    Box::new(move |out| {
        let start_len = out.len();
        if is_first && first(out)? {
            written += out.len().saturating_sub(start_len);
            return Ok(true);
        }
        if is_first {
            is_first = false;
            // Free a large result as soon as it has been written.
            let finished = std::mem::replace(&mut first, Box::new(|_| Ok(false)));
            if written > 4 * CHUNK_BYTES {
                drop_in_background(finished);
            }
        }
        second(out)
    })
}

/// Returns a writer for a JSON array. `write` renders one item.
pub(crate) fn array_writer<T: Send + 'static>(
    items: Vec<T>,
    mut write: impl FnMut(&mut Vec<u8>, T) + Send + 'static,
) -> BodyWriter {
    let mut items = items.into_iter();
    let (mut separator, mut is_open) = (b'[', true);
    Box::new(move |out| {
        let next = items.next();
        if next.is_some() || (is_open && separator == b'[') {
            out.push(separator);
            separator = b',';
        }
        match next {
            Some(item) => write(out, item),
            None if is_open => {
                out.push(b']');
                is_open = false;
            }
            None => return Ok(false),
        }
        Ok(true)
    })
}

/// Returns a writer for a JSON array whose items are themselves rendered incrementally.
pub(crate) fn nested_array_writer(items: Vec<BodyWriter>) -> BodyWriter {
    let mut items = items.into_iter();
    let (mut item, mut separator) = (None::<BodyWriter>, b'[');
    let mut is_open = true;
    Box::new(move |out| {
        if let Some(writer) = &mut item {
            if writer(out)? {
                return Ok(true);
            }
            item = None;
        }
        if !is_open {
            return Ok(false);
        }
        item = items.next();
        if item.is_some() || separator == b'[' {
            out.push(std::mem::replace(&mut separator, b','));
        }
        if item.is_none() {
            out.push(b']');
            is_open = false;
        }
        Ok(true)
    })
}

/// Runs `writer` until `out` holds a full chunk. Returns `false` if the writer has finished.
fn fill_chunk(writer: &mut BodyWriter, out: &mut Vec<u8>) -> Result<bool, Error> {
    out.reserve(CHUNK_BYTES / 4);
    while out.len() < CHUNK_BYTES {
        if !writer(out)? {
            return Ok(false);
        }
        if out.len() >= CHUNK_BYTES / 8 && out.capacity() <= CHUNK_BYTES {
            // The chunk is likely to fill up. Reserve its full size to avoid repeated reallocation.
            out.reserve_exact(CHUNK_BYTES + CHUNK_BYTES / 4 - out.len());
        }
    }
    Ok(true)
}

/// Creates a body that is rendered as the client reads it.
///
/// # Errors
/// Returns the writer's error if the first chunk fails. A later error aborts the body.
pub(crate) fn build_body(writer: BodyWriter, resources: QueryResources) -> Result<Body, Error> {
    build_body_with_timeout(writer, resources, WRITE_TIMEOUT)
}

fn build_body_with_timeout(
    mut writer: BodyWriter,
    resources: QueryResources,
    write_timeout: Duration,
) -> Result<Body, Error> {
    let mut first_chunk = Vec::new();
    if !fill_chunk(&mut writer, &mut first_chunk)? {
        return Ok(Body::from(first_chunk));
    }
    let state = BodyState {
        first_chunk,
        source: BodySource::Writing(writer),
        resources,
        last_read_at: Instant::now(),
    };
    let shared = Arc::new(SharedBody { state: Mutex::new(state), watchdog: Mutex::default() });
    *shared.watchdog.lock() =
        Some(tokio::spawn(run_watchdog(Arc::downgrade(&shared), write_timeout)).abort_handle());
    // Yield after each chunk. Otherwise a fast client would starve this thread's other connections until the
    // body ends.
    let yield_after = |chunk| tokio::task::yield_now().map(|()| chunk);
    Ok(Body::from_stream(StreamingBody(shared).then(yield_after)))
}

/// Yields chunks until the empty chunk that marks the end. Without that marker, the stream ends with an
/// error, so that the client cannot mistake a truncated response for a complete one.
pub(crate) fn receiver_stream(
    receiver: mpsc::Receiver<Result<Bytes, Error>>,
) -> impl Stream<Item = Result<Bytes, Error>> {
    futures::stream::unfold(Some(receiver), |receiver| async {
        let mut receiver = receiver?;
        match receiver.recv().await {
            Some(Ok(chunk)) if chunk.is_empty() => None,
            Some(Ok(chunk)) => Some((Ok(chunk), Some(receiver))),
            Some(Err(error)) => Some((Err(error), None)),
            None => Some((Err(Error::Internal("the response ended unexpectedly".to_owned())), None)),
        }
    })
}

/// The source of the remaining chunks.
enum BodySource {
    Writing(BodyWriter),
    Finished,
    TimedOut,
}

struct BodyState {
    /// The chunk that was rendered before streaming began.
    first_chunk: Vec<u8>,
    source: BodySource,
    resources: QueryResources,
    /// When the client last read a chunk.
    last_read_at: Instant,
}

/// State shared by a body and its chunks. The last chunks may still be waiting to be sent after the body is
/// dropped.
struct SharedBody {
    state: Mutex<BodyState>,
    watchdog: Mutex<Option<AbortHandle>>,
}

impl Drop for SharedBody {
    fn drop(&mut self) {
        if let Some(watchdog) = self.watchdog.get_mut() {
            watchdog.abort();
        }
    }
}

/// Releases the permit of a slow response, and aborts the response if the client stops reading.
async fn run_watchdog(shared: Weak<SharedBody>, write_timeout: Duration) {
    let mut delay = PERMIT_RELEASE_DELAY.min(write_timeout);
    loop {
        tokio::time::sleep(delay).await;
        let Some(shared) = shared.upgrade() else { return };
        let mut state = shared.state.lock();
        state.resources.release_permit();
        delay = write_timeout.saturating_sub(state.last_read_at.elapsed());
        if delay.is_zero() {
            tracing::info!(
                "write timeout: aborting a response because the client read nothing for {write_timeout:?}"
            );
            state.source = BodySource::TimedOut;
            state.first_chunk = Vec::new();
            state.resources = QueryResources::default();
            return;
        }
    }
}

/// A chunk that was passed to the HTTP server, which drops it after sending it.
struct BodyChunk {
    bytes: Vec<u8>,
    body: Arc<SharedBody>,
}

impl AsRef<[u8]> for BodyChunk {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for BodyChunk {
    fn drop(&mut self) {
        self.body.state.lock().last_read_at = Instant::now();
    }
}

struct StreamingBody(Arc<SharedBody>);

impl Stream for StreamingBody {
    type Item = Result<Bytes, Error>;

    fn poll_next(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let state = &mut *self.0.state.lock();
        let writer = match &mut state.source {
            BodySource::Writing(writer) => writer,
            BodySource::Finished => return Poll::Ready(None),
            BodySource::TimedOut => {
                let text = "write timeout: the client stopped reading the response".to_owned();
                return Poll::Ready(Some(Err(Error::Canceled(text))));
            }
        };
        let mut bytes = std::mem::take(&mut state.first_chunk);
        let has_more = if bytes.is_empty() { fill_chunk(writer, &mut bytes) } else { Ok(true) };
        if !matches!(has_more, Ok(true)) {
            state.source = BodySource::Finished;
        }
        state.last_read_at = Instant::now();
        Poll::Ready(match has_more {
            Err(error) => Some(Err(error)),
            Ok(_) if bytes.is_empty() => None,
            Ok(_) => Some(Ok(Bytes::from_owner(BodyChunk { bytes, body: Arc::clone(&self.0) }))),
        })
    }
}

#[cfg(test)]
mod tests {
    use tricord_engine::EngineMetrics;
    use tricord_engine::admission::AdmissionLimit;
    use tricord_runtime::MemoryBudget;

    use super::*;

    async fn acquire_resources(admission: &AdmissionLimit, budget: &MemoryBudget) -> QueryResources {
        let permit = admission.acquire("a", 9, Instant::now() + Duration::from_secs(30)).await.unwrap();
        let mut resources = QueryResources::new(permit);
        resources.resize(1 << 20, budget).unwrap();
        resources
    }

    fn number_array(count: u32) -> BodyWriter {
        array_writer((0..count).collect(), |out, number| out.extend_from_slice(number.to_string().as_bytes()))
    }

    #[tokio::test]
    async fn writes_complete_arrays_of_any_length() {
        for count in [0, 1, 2, 50_000] {
            let writer = chain(
                bytes_writer(b"{\"a\":".to_vec()),
                chain(number_array(count), bytes_writer(b"}".to_vec())),
            );
            let body = build_body(writer, QueryResources::default()).unwrap();
            let bytes = axum::body::to_bytes(body, usize::MAX).await.unwrap();
            let expected = serde_json::json!({ "a": (0..count).collect::<Vec<_>>() });
            assert_eq!(serde_json::from_slice::<serde_json::Value>(&bytes).unwrap(), expected);
        }
    }

    #[tokio::test]
    async fn holds_permit_and_memory_until_last_chunk_is_sent() {
        let (metrics, budget) =
            (EngineMetrics::new(&tricord_runtime::Metrics::new()), MemoryBudget::new(1 << 30));
        let admission = AdmissionLimit::new(1, 1, metrics.clone());
        let small = build_body(number_array(10), acquire_resources(&admission, &budget).await).unwrap();
        assert_eq!(
            (metrics.running.get(), budget.usage()),
            (0, 0),
            "a small body must release its resources immediately"
        );
        drop(small);
        let mut stream = build_body(number_array(50_000), acquire_resources(&admission, &budget).await)
            .unwrap()
            .into_data_stream();
        let mut chunks = Vec::new();
        while let Some(chunk) = stream.next().await {
            chunks.push(chunk.unwrap());
            assert_eq!((metrics.running.get(), budget.usage()), (1, 1 << 20));
        }
        drop(stream);
        assert!(chunks.len() > 3, "{} chunks", chunks.len());
        let last = chunks.pop();
        drop(chunks);
        assert_eq!((metrics.running.get(), budget.usage()), (1, 1 << 20));
        drop(last);
        assert_eq!((metrics.running.get(), budget.usage()), (0, 0));
    }

    #[tokio::test]
    async fn stalled_client_times_out() {
        let (metrics, budget) =
            (EngineMetrics::new(&tricord_runtime::Metrics::new()), MemoryBudget::new(1 << 30));
        let admission = AdmissionLimit::new(1, 1, metrics.clone());
        let resources = acquire_resources(&admission, &budget).await;
        let write_timeout = Duration::from_millis(50);
        let mut stream = build_body_with_timeout(number_array(100_000), resources, write_timeout)
            .unwrap()
            .into_data_stream();
        let chunk = stream.next().await.unwrap().unwrap();
        let deadline = Instant::now() + Duration::from_secs(30);
        while (metrics.running.get(), budget.usage()) != (0, 0) {
            assert!(Instant::now() < deadline, "the stalled response never released its resources");
            tokio::task::yield_now().await;
        }
        drop(chunk);
        assert!(stream.next().await.unwrap().is_err(), "an aborted body must end with an error");
    }
}
