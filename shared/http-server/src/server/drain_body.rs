//! Drains unread request bodies and times out stalled ones.
//!
//! Most clients read the response only after sending their last byte. If the server responds early (to a
//! wrong path, for example) and closes the connection, they see a reset instead of the error and retry
//! forever.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::BoxError;
use axum::body::{Bytes, HttpBody};
use axum::http::{Request, header};
use hyper::body::{Frame, Incoming, SizeHint};
use tokio::runtime::Handle;
use tokio::time::{Sleep, sleep};

use super::idle_timeout::ActiveRequestGuard;
use super::wrong_protocol::is_grpc;

/// Draining stops after this many bytes or after [`DRAIN_TIMEOUT`].
const MAX_DRAIN_BYTES: usize = 256 << 20;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// A request body that is drained in the background if it is dropped before its end.
pub(super) struct DrainOnDropBody {
    body: Option<Incoming>,
    /// gRPC bodies are not drained, because they may be endless and their clients expect early responses.
    /// Other HTTP/2 bodies are drained, because curl discards the response if the stream is reset.
    is_grpc: bool,
    /// Whether the client waits for `100 Continue`. Such a client sees the response without any draining.
    expects_continue: bool,
    guard: Option<ActiveRequestGuard>,
    /// The timeout for the next frame. `None` for gRPC, whose streams may be idle.
    frame_timeout: Option<Duration>,
    /// The timer that runs while the next frame is pending.
    timer: Option<Pin<Box<Sleep>>>,
}

/// Wraps the request body so that it is drained on drop and fails if a frame takes longer than
/// `frame_timeout`.
pub(super) fn wrap_request(
    request: Request<Incoming>,
    guard: ActiveRequestGuard,
    frame_timeout: Duration,
) -> Request<DrainOnDropBody> {
    let is_grpc = is_grpc(request.headers());
    let expects_continue = request.headers().contains_key(header::EXPECT);
    let frame_timeout = (!is_grpc).then_some(frame_timeout);
    request.map(|body| DrainOnDropBody {
        body: Some(body),
        is_grpc,
        expects_continue,
        guard: Some(guard),
        frame_timeout,
        timer: None,
    })
}

impl Drop for DrainOnDropBody {
    fn drop(&mut self) {
        let should_drain = !self.is_grpc && !self.expects_continue;
        let rest = self.body.take().filter(|body| should_drain && !body.is_end_stream());
        if let (Some(rest), Ok(runtime)) = (rest, Handle::try_current()) {
            runtime.spawn(drain(rest, self.guard.take()));
        }
    }
}

async fn drain(mut body: Incoming, _guard: Option<ActiveRequestGuard>) {
    let mut remaining = MAX_DRAIN_BYTES;
    let read_to_end = async {
        while let Some(Ok(frame)) = std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
            remaining = remaining.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
            if remaining == 0 {
                return;
            }
        }
    };
    // The connection is closed if the client has not finished by then.
    let _ = tokio::time::timeout(DRAIN_TIMEOUT, read_to_end).await;
}

impl HttpBody for DrainOnDropBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let Poll::Ready(frame) = Pin::new(body).poll_frame(cx) else {
            let Some(frame_timeout) = self.frame_timeout else { return Poll::Pending };
            ready!(self.timer.get_or_insert_with(|| Box::pin(sleep(frame_timeout))).as_mut().poll(cx));
            self.body = None;
            return Poll::Ready(Some(Err("timed out reading the request body".into())));
        };
        self.timer = None;
        match frame {
            Some(Ok(_)) => self.expects_continue = false,
            _ => self.body = None,
        }
        Poll::Ready(frame.map(|frame| frame.map_err(BoxError::from)))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(HttpBody::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or(SizeHint::with_exact(0), HttpBody::size_hint)
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::routing::post;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;
    use tricord_auth::Authenticator;
    use tricord_runtime::Shutdown;

    use crate::{bind, serve_http};

    #[tokio::test]
    async fn client_reads_early_error_after_sending_large_body() {
        let listener = bind("127.0.0.1:0", "--http-listen").await.unwrap();
        let address = listener.local_addr().unwrap();
        let router = Router::new().route("/", post(async |body: String| format!("<{}>", body.len())));
        tokio::spawn(serve_http(listener, router, Shutdown::new(), Authenticator::default()));
        let mut stream = TcpStream::connect(address).await.unwrap();
        let body = vec![b'x'; 16 << 20];
        for (path, status) in [("/wrong", "404"), ("/wrong", "404"), ("/", "413"), ("/", "413")] {
            let head = format!("POST {path} HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n", body.len());
            stream.write_all(head.as_bytes()).await.unwrap();
            stream.write_all(&body).await.unwrap();
            let mut response = vec![0; 4096];
            let size = stream.read(&mut response).await.unwrap();
            let response = String::from_utf8_lossy(&response[..size]).into_owned();
            assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{response}");
        }
    }

    #[tokio::test]
    async fn early_http2_response_does_not_reset_stream() {
        let listener = bind("127.0.0.1:0", "--http-listen").await.unwrap();
        let mut stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        tokio::spawn(serve_http(listener, Router::new(), Shutdown::new(), Authenticator::default()));
        let frame = |kind: u8, flags: u8, stream: u32, payload: &[u8]| {
            let length = (payload.len() as u32).to_be_bytes();
            [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
        };
        let (data, headers, reset, settings, ping) = (0, 1, 3, 4, 6);
        let preface = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(settings, 0, 0, &[])].concat();
        stream.write_all(&preface).await.unwrap();
        // The headers of `POST http://x/`. The body follows later.
        stream.write_all(&frame(headers, 0x4, 1, b"\x83\x86\x84\x41\x01x")).await.unwrap();
        loop {
            let mut head = [0; 9];
            stream.read_exact(&mut head).await.unwrap();
            let mut payload = vec![0; usize::from(head[1]) << 8 | usize::from(head[2])];
            stream.read_exact(&mut payload).await.unwrap();
            let (kind, is_last) = (head[3], head[4] & 1 == 1);
            assert_ne!(kind, reset, "curl discards the response if the stream is reset");
            if is_last && kind == ping {
                break;
            }
            if is_last && (kind == headers || kind == data) {
                let rest = [frame(data, 1, 1, b"body"), frame(ping, 0, 0, &[7; 8])].concat();
                stream.write_all(&rest).await.unwrap();
            }
        }
    }
}
