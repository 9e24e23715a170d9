//! Streaming response bodies. A body is rendered in chunks as the client reads it, so a large response is
//! never held in memory in full. The query's resources are held until the last chunk has been sent.
//!
//! A slow client may keep reading, but its query loses its permit after [`TURN_ENDS_AFTER`] and then holds
//! only memory. If the client reads nothing for [`PATIENCE`], the response is aborted and the memory is
//! released too.

use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::body::Body;
use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt};
use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::resources::{QueryResources, drop_aside};

/// Renders a body incrementally. Each call appends the next part to the buffer, or returns `false` if none is
/// left.
pub(crate) type Parts = Box<dyn FnMut(&mut Vec<u8>) -> Result<bool, Error> + Send>;

/// Minimum size of every chunk except the last. A smaller body is sent without streaming.
const PIECE_BYTES: usize = 64 << 10;
/// Time after which a response that is still being sent releases its permit, so that queued queries can run.
pub(crate) const TURN_ENDS_AFTER: Duration = Duration::from_secs(2);
/// A response is aborted if the client reads nothing for this long. A client that keeps reading, even slowly,
/// is not affected.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

/// Returns a writer for bytes that are already rendered.
pub(crate) fn whole(text: Vec<u8>) -> Parts {
    let mut at = 0;
    Box::new(move |out| {
        let part = &text[at..text.len().min(at + PIECE_BYTES)];
        at += part.len();
        out.extend_from_slice(part);
        Ok(!part.is_empty())
    })
}

/// Returns a writer that writes `first` and then `second`.
pub(crate) fn chain(mut first: Parts, mut second: Parts) -> Parts {
    let (mut is_first, mut written) = (true, 0);
    Box::new(move |out| {
        let before = out.len();
        if is_first && first(out)? {
            written += out.len().saturating_sub(before);
            return Ok(true);
        }
        if is_first {
            is_first = false;
            // Free a large result as soon as it has been written.
            let done = std::mem::replace(&mut first, Box::new(|_| Ok(false)));
            if written > 4 * PIECE_BYTES {
                drop_aside(done);
            }
        }
        second(out)
    })
}

/// Returns a writer for a JSON array. `write` renders one item.
pub(crate) fn list<T: Send + 'static>(
    items: Vec<T>,
    mut write: impl FnMut(&mut Vec<u8>, T) + Send + 'static,
) -> Parts {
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
pub(crate) fn lists(items: Vec<Parts>) -> Parts {
    let mut items = items.into_iter();
    let (mut item, mut separator) = (None::<Parts>, b'[');
    let mut is_open = true;
    Box::new(move |out| {
        if let Some(parts) = &mut item {
            if parts(out)? {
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
fn fill(parts: &mut Parts, out: &mut Vec<u8>) -> Result<bool, Error> {
    out.reserve(PIECE_BYTES / 4);
    while out.len() < PIECE_BYTES {
        if !parts(out)? {
            return Ok(false);
        }
        if out.len() >= PIECE_BYTES / 8 && out.capacity() <= PIECE_BYTES {
            // The chunk is likely to fill up. Reserve its full size to avoid repeated reallocation.
            out.reserve_exact(PIECE_BYTES + PIECE_BYTES / 4 - out.len());
        }
    }
    Ok(true)
}

/// Creates a body that is rendered as the client reads it.
///
/// # Errors
/// Returns the writer's error if the first chunk fails. A later error aborts the body.
pub(crate) fn body(parts: Parts, held: QueryResources) -> Result<Body, Error> {
    body_within(parts, held, PATIENCE)
}

fn body_within(mut parts: Parts, held: QueryResources, patience: Duration) -> Result<Body, Error> {
    let mut first = Vec::new();
    if !fill(&mut parts, &mut first)? {
        return Ok(Body::from(first));
    }
    let state = State { first, source: Source::Parts(parts), held, taken: Instant::now() };
    let shared = Arc::new(Shared { state: Mutex::new(state), watch: Mutex::default() });
    *shared.watch.lock() = Some(tokio::spawn(watch(Arc::downgrade(&shared), patience)).abort_handle());
    // Yield after each chunk. Otherwise a fast client would starve this thread's other connections until the
    // body ends.
    let by_turns = |piece| tokio::task::yield_now().map(|()| piece);
    Ok(Body::from_stream(Outgoing(shared).then(by_turns)))
}

/// The source of the remaining chunks.
enum Source {
    Parts(Parts),
    Nothing,
    GivenUp,
}

struct State {
    /// The chunk that was rendered before streaming began.
    first: Vec<u8>,
    source: Source,
    held: QueryResources,
    /// When the client last read a chunk.
    taken: Instant,
}

/// State shared by a body and its chunks. The last chunks may still be waiting to be sent after the body is
/// dropped.
struct Shared {
    state: Mutex<State>,
    watch: Mutex<Option<AbortHandle>>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        if let Some(watch) = self.watch.get_mut() {
            watch.abort();
        }
    }
}

/// Releases the permit of a slow response, and aborts the response if the client stops reading.
async fn watch(shared: Weak<Shared>, patience: Duration) {
    let mut next = TURN_ENDS_AFTER.min(patience);
    loop {
        tokio::time::sleep(next).await;
        let Some(shared) = shared.upgrade() else { return };
        let mut state = shared.state.lock();
        state.held.release_permit();
        next = patience.saturating_sub(state.taken.elapsed());
        if next.is_zero() {
            tracing::info!("a client took nothing of its answer for {patience:?}, and is given up");
            state.source = Source::GivenUp;
            state.first = Vec::new();
            state.held = QueryResources::default();
            return;
        }
    }
}

/// A chunk that was passed to the HTTP server, which drops it after sending it.
struct Piece {
    bytes: Vec<u8>,
    answer: Arc<Shared>,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        self.answer.state.lock().taken = Instant::now();
    }
}

struct Outgoing(Arc<Shared>);

impl Stream for Outgoing {
    type Item = Result<Bytes, Error>;

    fn poll_next(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let state = &mut *self.0.state.lock();
        let parts = match &mut state.source {
            Source::Parts(parts) => parts,
            Source::Nothing => return Poll::Ready(None),
            Source::GivenUp => {
                let text = "the answer was not taken for too long".to_owned();
                return Poll::Ready(Some(Err(Error::Canceled(text))));
            }
        };
        let mut bytes = std::mem::take(&mut state.first);
        let goes_on = if bytes.is_empty() { fill(parts, &mut bytes) } else { Ok(true) };
        if !matches!(goes_on, Ok(true)) {
            state.source = Source::Nothing;
        }
        state.taken = Instant::now();
        Poll::Ready(match goes_on {
            Err(error) => Some(Err(error)),
            Ok(_) if bytes.is_empty() => None,
            Ok(_) => Some(Ok(Bytes::from_owner(Piece { bytes, answer: Arc::clone(&self.0) }))),
        })
    }
}

#[cfg(test)]
mod tests {
    use tricord_proxy_engine::Metrics;
    use tricord_proxy_engine::admission::AdmissionLimit;
    use tricord_runtime::MemoryBudget;

    use super::*;

    async fn held(admission: &AdmissionLimit, budget: &MemoryBudget) -> QueryResources {
        let permit = admission.enter("a", 9, Instant::now() + Duration::from_secs(30)).await.unwrap();
        let mut held = QueryResources::new(permit);
        held.resize(1 << 20, budget).unwrap();
        held
    }

    fn numbers(count: u32) -> Parts {
        list((0..count).collect(), |out, number| out.extend_from_slice(number.to_string().as_bytes()))
    }

    #[tokio::test]
    async fn lists_are_written_whole_whatever_their_length() {
        for count in [0, 1, 2, 50_000] {
            let text = chain(whole(b"{\"a\":".to_vec()), chain(numbers(count), whole(b"}".to_vec())));
            let body = body(text, QueryResources::default()).unwrap();
            let bytes = axum::body::to_bytes(body, usize::MAX).await.unwrap();
            let expected = serde_json::json!({ "a": (0..count).collect::<Vec<_>>() });
            assert_eq!(serde_json::from_slice::<serde_json::Value>(&bytes).unwrap(), expected);
        }
    }

    #[tokio::test]
    async fn an_answer_holds_its_turn_and_memory_until_its_last_piece_has_left() {
        let (metrics, budget) = (Metrics::new(&tricord_runtime::Metrics::new()), MemoryBudget::new(1 << 30));
        let admission = AdmissionLimit::new(1, 1, metrics.clone());
        let small = body(numbers(10), held(&admission, &budget).await).unwrap();
        assert_eq!((metrics.running.get(), budget.usage()), (0, 0), "it is sent as a whole");
        drop(small);
        let mut stream = body(numbers(50_000), held(&admission, &budget).await).unwrap().into_data_stream();
        let mut pieces = Vec::new();
        while let Some(piece) = stream.next().await {
            pieces.push(piece.unwrap());
            assert_eq!((metrics.running.get(), budget.usage()), (1, 1 << 20));
        }
        drop(stream);
        assert!(pieces.len() > 3, "{} pieces", pieces.len());
        let last = pieces.pop();
        drop(pieces);
        assert_eq!((metrics.running.get(), budget.usage()), (1, 1 << 20));
        drop(last);
        assert_eq!((metrics.running.get(), budget.usage()), (0, 0));
    }

    #[tokio::test]
    async fn a_reader_that_takes_nothing_is_given_up() {
        let (metrics, budget) = (Metrics::new(&tricord_runtime::Metrics::new()), MemoryBudget::new(1 << 30));
        let admission = AdmissionLimit::new(1, 1, metrics.clone());
        let held = held(&admission, &budget).await;
        let patience = Duration::from_millis(50);
        let mut stream = body_within(numbers(100_000), held, patience).unwrap().into_data_stream();
        let piece = stream.next().await.unwrap().unwrap();
        let deadline = Instant::now() + Duration::from_secs(30);
        while (metrics.running.get(), budget.usage()) != (0, 0) {
            assert!(Instant::now() < deadline, "it is waited for as long as it likes");
            tokio::task::yield_now().await;
        }
        drop(piece);
        assert!(stream.next().await.unwrap().is_err(), "the answer does not look as if it were whole");
    }
}
