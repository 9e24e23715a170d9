//! Separate timeouts for an idle HTTP/1 connection and for an incomplete request head.
//!
//! hyper has one timeout for both. Clients keep idle connections open for minutes (Prometheus for 5, the
//! OpenTelemetry Collector for 1.5, load balancers for up to 10), and a shorter idle timeout would race with
//! their next request. A request head, in contrast, should arrive without delay. HTTP/2 uses pings instead,
//! and has a maximum connection age.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::http::{Request, Response};
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::service::{Service as HttpService, service_fn};
use parking_lot::Mutex;
use tokio::time::Instant;
use tricord_runtime::Backoff;

use super::service::ConnectionService;
use super::tls_accept::TLS_HANDSHAKE_BYTE;
use super::{ServerLimits, drain_body};

/// The start of the HTTP/2 preface. No HTTP/1 method starts with it.
const HTTP2_PREFACE_START: &[u8] = b"PRI";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ConnectionPhase {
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
    /// The connection has been idle for too long, has reached its maximum age, or its slot may be needed. It can be
    /// closed gracefully.
    Idle,
    /// A request head is incomplete.
    Head,
}

#[derive(Debug)]
struct ConnectionState {
    phase: ConnectionPhase,
    since: Instant,
    /// The number of live [`ActiveRequestGuard`]s.
    active_guards: usize,
    /// The number of [`HTTP2_PREFACE_START`] bytes received so far, or `None` after any other input.
    preface_len: Option<usize>,
    /// Called if the first byte starts a TLS handshake.
    on_tls_handshake: Option<fn()>,
}

/// The phase of one connection, shared by its socket, its service and its timeout check.
#[derive(Clone, Debug)]
pub(super) struct IdleTracker(Arc<Mutex<ConnectionState>>);

/// Held by a request body or a response. The connection is not idle while a guard exists.
#[derive(Debug)]
pub(super) struct ActiveRequestGuard(IdleTracker);

impl Drop for ActiveRequestGuard {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.active_guards -= 1;
        if state.active_guards == 0 {
            state.enter(ConnectionPhase::Idle);
        }
    }
}

impl ConnectionState {
    fn enter(&mut self, phase: ConnectionPhase) {
        self.since = Instant::now();
        if self.phase != ConnectionPhase::Http2 {
            self.phase = phase;
        }
    }
}

impl IdleTracker {
    /// Creates the tracker for a new connection. `on_tls_handshake` is called if the client starts a TLS
    /// handshake.
    pub(super) fn new(on_tls_handshake: fn()) -> Self {
        let (phase, since, on_tls_handshake) =
            (ConnectionPhase::Idle, Instant::now(), Some(on_tls_handshake));
        Self(Arc::new(Mutex::new(ConnectionState {
            phase,
            since,
            active_guards: 0,
            preface_len: Some(0),
            on_tls_handshake,
        })))
    }

    fn begin_request(&self) -> ActiveRequestGuard {
        let mut state = self.0.lock();
        state.active_guards += 1;
        state.enter(ConnectionPhase::Active);
        ActiveRequestGuard(self.clone())
    }

    /// Advances the phase for the bytes that one read of the socket returned.
    pub(super) fn record_read(&self, bytes: &[u8]) {
        let Some(first) = bytes.first() else { return };
        let mut state = self.0.lock();
        if let Some(callback) = state.on_tls_handshake.take()
            && *first == TLS_HANDSHAKE_BYTE
        {
            callback();
        }
        if let Some(received) = state.preface_len {
            let expected = &HTTP2_PREFACE_START[received..];
            let matched = expected.iter().zip(bytes).take_while(|(expected, byte)| expected == byte).count();
            if matched == expected.len() {
                state.phase = ConnectionPhase::Http2;
            }
            state.preface_len =
                (matched == bytes.len() && matched < expected.len()).then_some(received + matched);
        }
        if state.phase == ConnectionPhase::Idle {
            state.enter(ConnectionPhase::Head);
        }
    }

    fn expired_timeout(&self, now: Instant, limits: &ServerLimits, is_full: bool) -> Option<TimeoutKind> {
        let state = self.0.lock();
        let elapsed = now.saturating_duration_since(state.since);
        match state.phase {
            ConnectionPhase::Idle if elapsed >= limits.idle_timeout => Some(TimeoutKind::Idle),
            ConnectionPhase::Head if elapsed >= limits.header_timeout => Some(TimeoutKind::Head),
            ConnectionPhase::Idle | ConnectionPhase::Http2
                if is_full && state.active_guards == 0 && elapsed >= limits.header_timeout =>
            {
                Some(TimeoutKind::Idle)
            }
            _ => None,
        }
    }

    /// Completes when a timeout expires. The idle timeout is shorter while `is_full` reports that few
    /// connection slots are free. Polls every `header_timeout`, which is cheaper than resetting a timer for
    /// each request.
    pub(super) async fn wait_for_timeout(
        &self,
        limits: &ServerLimits,
        is_full: impl Fn() -> bool,
    ) -> TimeoutKind {
        // The jitter keeps clients that connected together from reconnecting together.
        let max_age = limits.max_connection_age.map(|age| Backoff::with_jitter(age, age).next_delay());
        let opened = Instant::now();

        loop {
            tokio::time::sleep(limits.header_timeout.min(limits.idle_timeout)).await;

            let is_too_old = max_age.is_some_and(|age| opened.elapsed() >= age);
            if is_too_old && self.0.lock().phase == ConnectionPhase::Http2 {
                return TimeoutKind::Idle;
            }
            if let Some(kind) = self.expired_timeout(Instant::now(), limits, is_full()) {
                return kind;
            }
        }
    }

    /// Wraps `service` in a hyper service that records when requests are active.
    pub(super) fn wrap_service(
        &self,
        service: ConnectionService,
        body_timeout: Duration,
    ) -> impl HttpService<
        Request<Incoming>,
        Response = Response<TrackedBody>,
        Error = Infallible,
        Future: Send + 'static,
    > + Send
    + 'static {
        let (tracker, service) = (self.clone(), Arc::new(service));
        service_fn(move |request: Request<Incoming>| {
            let (guard, service) = (tracker.begin_request(), Arc::clone(&service));
            let request =
                drain_body::wrap_request(request, tracker.begin_request(), body_timeout).map(Body::new);
            async move { Ok(service.handle(request).await.map(|body| TrackedBody { body, _guard: guard })) }
        })
    }
}

/// A response body that keeps the connection active until it is dropped.
pub(super) struct TrackedBody {
    body: Body,
    _guard: ActiveRequestGuard,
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

#[cfg(test)]
mod tests {
    use super::*;

    fn phase_after(reads: &[&[u8]]) -> ConnectionPhase {
        let tracker = IdleTracker::new(|| ());
        reads.iter().for_each(|bytes| tracker.record_read(bytes));
        tracker.0.lock().phase
    }

    #[test]
    fn detects_http_version_from_first_bytes() {
        assert_eq!(phase_after(&[]), ConnectionPhase::Idle);
        assert_eq!(phase_after(&[b""]), ConnectionPhase::Idle);
        assert_eq!(phase_after(&[b"POST / HTTP/1.1\r\n"]), ConnectionPhase::Head);
        assert_eq!(phase_after(&[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"]), ConnectionPhase::Http2);
        assert_eq!(phase_after(&[b"P", b"R", b"I *"]), ConnectionPhase::Http2);
        assert_eq!(phase_after(&[b"P", b"OST / HTTP/1.1\r\n", b"PRI"]), ConnectionPhase::Head);
    }

    #[test]
    fn each_phase_has_its_own_timeout() {
        let limits = ServerLimits {
            header_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(600),
            ..ServerLimits::default()
        };
        let tracker = IdleTracker::new(|| ());
        let timeout_at = |seconds, is_full| {
            tracker.expired_timeout(Instant::now() + Duration::from_secs(seconds), &limits, is_full)
        };
        let after = |seconds| timeout_at(seconds, false);
        assert_eq!([after(500), after(601)], [None, Some(TimeoutKind::Idle)]);
        assert_eq!([timeout_at(5, true), timeout_at(11, true)], [None, Some(TimeoutKind::Idle)]);
        tracker.record_read(b"GET /");
        assert_eq!([after(5), after(11)], [None, Some(TimeoutKind::Head)]);
        // No timeout applies while the response or the rest of the request body is pending.
        let (response, body) = (tracker.begin_request(), tracker.begin_request());
        assert_eq!([after(10_000), timeout_at(10_000, true)], [None, None]);
        drop(response);
        assert_eq!(after(10_000), None);
        drop(body);
        assert_eq!([after(500), after(601)], [None, Some(TimeoutKind::Idle)]);
    }
}
