//! Answers on their way out: written piece by piece as their reader takes them, so that a large one is never in memory
//! as a whole text, and what they hold is held until they have gone out.
//!
//! A reader that takes its time is waited for, but soon without a permit: it costs nothing but memory. One that takes
//! nothing for [`PATIENCE`] is given up, and all that is held for it with it.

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

/// Text that is written part by part: appends the next part, and says whether there was one.
pub(crate) type Parts = Box<dyn FnMut(&mut Vec<u8>) -> Result<bool, Error> + Send>;

/// A piece has at least so many bytes, but for the last one. What fits one piece is sent as a whole.
const PIECE_BYTES: usize = 64 << 10;
/// How long an answer may take to go out before its query no longer keeps others waiting for their permit.
pub(crate) const TURN_ENDS_AFTER: Duration = Duration::from_secs(2);
/// A reader that takes nothing for so long is given up. Whoever takes a few bytes a second never meets it.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

/// The parts of a text that is there already.
pub(crate) fn whole(text: Vec<u8>) -> Parts {
    let mut at = 0;
    Box::new(move |out| {
        let part = &text[at..text.len().min(at + PIECE_BYTES)];
        at += part.len();
        out.extend_from_slice(part);
        Ok(!part.is_empty())
    })
}

/// One text behind the other.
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
            // Large lists go as soon as they are written.
            let done = std::mem::replace(&mut first, Box::new(|_| Ok(false)));
            if written > 4 * PIECE_BYTES {
                drop_aside(done);
            }
        }
        second(out)
    })
}

/// The parts of a list between brackets.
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

/// The parts of a list whose items have parts themselves.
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

/// Writes parts until a piece is full; whether there may be more.
fn fill(parts: &mut Parts, out: &mut Vec<u8>) -> Result<bool, Error> {
    out.reserve(PIECE_BYTES / 4);
    while out.len() < PIECE_BYTES {
        if !parts(out)? {
            return Ok(false);
        }
        if out.len() >= PIECE_BYTES / 8 && out.capacity() <= PIECE_BYTES {
            // It is a long one: growing step by step would copy it over and over.
            out.reserve_exact(PIECE_BYTES + PIECE_BYTES / 4 - out.len());
        }
    }
    Ok(true)
}

/// A body of text that is written as its reader takes it.
///
/// # Errors
/// What the first piece fails with; what fails later breaks the body off.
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
    // A quick reader would keep this thread from all other connections until the last piece is written.
    let by_turns = |piece| tokio::task::yield_now().map(|()| piece);
    Ok(Body::from_stream(Outgoing(shared).then(by_turns)))
}

/// What is still to be written.
enum Source {
    Parts(Parts),
    Nothing,
    GivenUp,
}

struct State {
    /// What was written before the body began.
    first: Vec<u8>,
    source: Source,
    held: QueryResources,
    /// When the reader last took something.
    taken: Instant,
}

/// Lives as long as the body and all of its pieces: the last of them may wait for the reader when the body is gone.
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

/// Looks after a reader until the answer has gone out.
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

/// A piece that was handed over, and may not have left yet.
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
