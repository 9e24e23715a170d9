//! Separate timeouts for an idle HTTP/1 connection and for an incomplete request head.
//!
//! hyper has one timeout for both. Clients keep idle connections open for minutes (Prometheus for 5, the
//! OpenTelemetry Collector for 1.5, load balancers for up to 10), and a shorter idle timeout would race with
//! their next request. A request head, in contrast, should arrive without delay. HTTP/2 uses pings instead.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::http::{Request, Response};
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::service::{Service as HttpService, service_fn};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use super::service::ConnectionService;
use super::tls_accept::TLS;
use super::{ServerLimits, drain_body};

/// The start of the HTTP/2 preface. No HTTP/1 method starts with it.
const HTTP2: &[u8] = b"PRI";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Waiting for the first byte of a request.
    Idle,
    /// Waiting for the rest of the request head.
    Head,
    /// Waiting for the server's response or for the rest of a request body.
    Active,
    /// The connection uses HTTP/2, which has its own streams and keepalive pings.
    Http2,
}

/// The timeout that expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TimeoutKind {
    /// The connection has been idle for too long, or its slot may be needed. It can be closed gracefully.
    Idle,
    /// A request head is incomplete.
    Head,
}

#[derive(Debug)]
struct State {
    phase: Phase,
    since: Instant,
    /// The number of live [`ActiveRequestGuard`]s.
    busy: usize,
    /// The number of [`HTTP2_PREFACE_START`] bytes received so far, or `None` after any other input.
    preface: Option<usize>,
    /// Called if the first byte starts a TLS handshake.
    speaks_tls: Option<fn()>,
}

/// The phase of one connection, shared by its socket, its service and its timeout check.
#[derive(Clone, Debug)]
pub(super) struct IdleTracker(Arc<Mutex<State>>);

/// Held by a request body or a response. The connection is not idle while a guard exists.
#[derive(Debug)]
pub(super) struct ActiveRequestGuard(IdleTracker);

impl Drop for ActiveRequestGuard {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.busy -= 1;
        if state.busy == 0 {
            state.enter(Phase::Idle);
        }
    }
}

impl State {
    fn enter(&mut self, phase: Phase) {
        self.since = Instant::now();
        if self.phase != Phase::Http2 {
            self.phase = phase;
        }
    }
}

impl IdleTracker {
    /// Creates the tracker for a new connection. `on_tls_handshake` is called if the client starts a TLS
    /// handshake.
    pub(super) fn new(speaks_tls: fn()) -> Self {
        let (phase, since, speaks_tls) = (Phase::Idle, Instant::now(), Some(speaks_tls));
        Self(Arc::new(Mutex::new(State { phase, since, busy: 0, preface: Some(0), speaks_tls })))
    }

    fn begin(&self) -> ActiveRequestGuard {
        let mut state = self.0.lock();
        state.busy += 1;
        state.enter(Phase::Active);
        ActiveRequestGuard(self.clone())
    }

    fn read(&self, bytes: &[u8]) {
        let Some(first) = bytes.first() else { return };
        let mut state = self.0.lock();
        if let Some(tell) = state.speaks_tls.take()
            && *first == TLS
        {
            tell();
        }
        if let Some(come) = state.preface {
            let expected = &HTTP2[come..];
            let same = expected.iter().zip(bytes).take_while(|(expected, byte)| expected == byte).count();
            if same == expected.len() {
                state.phase = Phase::Http2;
            }
            state.preface = (same == bytes.len() && same < expected.len()).then_some(come + same);
        }
        if state.phase == Phase::Idle {
            state.enter(Phase::Head);
        }
    }

    fn overdue(&self, now: Instant, limits: &ServerLimits, is_full: bool) -> Option<TimeoutKind> {
        let state = self.0.lock();
        let passed = now.saturating_duration_since(state.since);
        match state.phase {
            Phase::Idle if passed >= limits.idle_timeout => Some(TimeoutKind::Idle),
            Phase::Head if passed >= limits.header_timeout => Some(TimeoutKind::Head),
            Phase::Idle | Phase::Http2 if is_full && state.busy == 0 && passed >= limits.header_timeout => {
                Some(TimeoutKind::Idle)
            }
            _ => None,
        }
    }

    /// Completes when a timeout expires. The idle timeout is shorter while `is_full` reports that few
    /// connection slots are free. Polls every `header_timeout`, which is cheaper than resetting a timer for
    /// each request.
    pub(super) async fn too_long(&self, limits: &ServerLimits, is_full: impl Fn() -> bool) -> TimeoutKind {
        loop {
            tokio::time::sleep(limits.header_timeout.min(limits.idle_timeout)).await;
            if let Some(overdue) = self.overdue(Instant::now(), limits, is_full()) {
                return overdue;
            }
        }
    }

    /// Wraps `service` in a hyper service that records when requests are active.
    pub(super) fn observe(
        &self,
        answering: ConnectionService,
        body_timeout: Duration,
    ) -> impl HttpService<
        Request<Incoming>,
        Response = Response<TrackedBody>,
        Error = Infallible,
        Future: Send + 'static,
    > + Send
    + 'static {
        let (waiting, answering) = (self.clone(), Arc::new(answering));
        service_fn(move |request: Request<Incoming>| {
            let (busy, answering) = (waiting.begin(), Arc::clone(&answering));
            let request = drain_body::watched(request, waiting.begin(), body_timeout).map(Body::new);
            async move { Ok(answering.answer(request).await.map(|body| TrackedBody { body, _busy: busy })) }
        })
    }
}

/// A response body that keeps the connection active until it is dropped.
pub(super) struct TrackedBody {
    body: Body,
    _busy: ActiveRequestGuard,
}

impl HttpBody for TrackedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A socket that reports received bytes to its [`IdleTracker`].
pub(super) struct Socket<S> {
    pub(super) stream: S,
    pub(super) waiting: IdleTracker,
}

impl<S: AsyncRead + Unpin> AsyncRead for Socket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        self.waiting.read(&buffer.filled()[before..]);
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(reads: &[&[u8]]) -> Phase {
        let waiting = IdleTracker::new(|| ());
        reads.iter().for_each(|bytes| waiting.read(bytes));
        waiting.0.lock().phase
    }

    #[test]
    fn versions_are_told_apart_by_their_first_bytes() {
        assert_eq!(after(&[]), Phase::Idle);
        assert_eq!(after(&[b""]), Phase::Idle);
        assert_eq!(after(&[b"POST / HTTP/1.1\r\n"]), Phase::Head);
        assert_eq!(after(&[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"]), Phase::Http2);
        assert_eq!(after(&[b"P", b"R", b"I *"]), Phase::Http2);
        assert_eq!(after(&[b"P", b"OST / HTTP/1.1\r\n", b"PRI"]), Phase::Head);
    }

    #[test]
    fn each_wait_has_its_own_end() {
        let limits = ServerLimits {
            header_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(600),
            ..ServerLimits::default()
        };
        let waiting = IdleTracker::new(|| ());
        let at = |seconds, is_full| {
            waiting.overdue(Instant::now() + Duration::from_secs(seconds), &limits, is_full)
        };
        let after = |seconds| at(seconds, false);
        assert_eq!([after(500), after(601)], [None, Some(TimeoutKind::Idle)]);
        assert_eq!([at(5, true), at(11, true)], [None, Some(TimeoutKind::Idle)]);
        waiting.read(b"GET /");
        assert_eq!([after(5), after(11)], [None, Some(TimeoutKind::Head)]);
        // No timeout applies while the response or the rest of the request body is pending.
        let (answer, body) = (waiting.begin(), waiting.begin());
        assert_eq!([after(10_000), at(10_000, true)], [None, None]);
        drop(answer);
        assert_eq!(after(10_000), None);
        drop(body);
        assert_eq!([after(500), after(601)], [None, Some(TimeoutKind::Idle)]);
    }
}
