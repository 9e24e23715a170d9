//! Accepts a connection on a TLS port: performs the handshake, or handles a plaintext client.

use std::io;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy, sink};
use tokio::net::TcpStream;
use tokio_rustls::server::TlsStream;
use tricord_auth::ServerTls;
use tricord_runtime::LogLimiter;

use super::ServerLimits;
use crate::write_timeout::WriteTimeoutStream;

/// The first byte of a TLS handshake.
pub(super) const TLS_HANDSHAKE_BYTE: u8 = 0x16;
/// The response to a plaintext client on a TLS port.
const TLS_REQUIRED_RESPONSE: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
    This port requires HTTPS: use https://\n";

/// How long a rejected client has to read the reason.
const CLOSE_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// An accepted connection that is ready for requests.
pub(super) enum MaybeTlsStream {
    Plain(WriteTimeoutStream<TcpStream>),
    Encrypted(Box<TlsStream<WriteTimeoutStream<TcpStream>>>),
}

/// Detects whether the client uses TLS and performs the handshake. Returns `None` if the client disconnects
/// or is rejected.
pub(super) async fn accept(
    tls: &ServerTls,
    allows_plaintext: bool,
    stream: TcpStream,
    limits: ServerLimits,
) -> Option<MaybeTlsStream> {
    let client = stream.peer_addr();
    // The handshake has the same timeout as a request head.
    let result =
        tokio::time::timeout(limits.header_timeout, handshake(tls, allows_plaintext, stream, limits)).await;
    let timeout_error = |_| Err(io::Error::new(io::ErrorKind::TimedOut, "handshake timed out"));
    result.unwrap_or_else(timeout_error).unwrap_or_else(|error| {
        log_failed_handshake(client, &error);
        None
    })
}

async fn handshake(
    tls: &ServerTls,
    allows_plaintext: bool,
    mut stream: TcpStream,
    limits: ServerLimits,
) -> io::Result<Option<MaybeTlsStream>> {
    let mut first = [0];
    if stream.peek(&mut first).await? == 0 {
        // Load balancer health checks connect and close without sending anything.
        return Ok(None);
    }
    if first == [TLS_HANDSHAKE_BYTE] {
        let stream = WriteTimeoutStream::new(stream, limits.write_timeout);
        return match tls.acceptor(limits.is_grpc).accept(stream).into_fallible().await {
            Ok(stream) => Ok(Some(MaybeTlsStream::Encrypted(Box::new(stream)))),
            Err((error, stream)) => {
                // A TLS alert with the reason has already been sent.
                close_gracefully(stream).await;
                Err(error)
            }
        };
    }
    if allows_plaintext {
        return Ok(Some(MaybeTlsStream::Plain(WriteTimeoutStream::new(stream, limits.write_timeout))));
    }
    stream.write_all(TLS_REQUIRED_RESPONSE).await?;
    close_gracefully(stream).await;
    Err(io::Error::other("the client sent plaintext to a TLS port"))
}

/// Closes a connection so that the client can read the last response. Pending input must be drained, because
/// otherwise the kernel resets the connection and the client loses the response.
async fn close_gracefully(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    if stream.shutdown().await.is_ok() {
        let _ = tokio::time::timeout(CLOSE_GRACE_PERIOD, copy(&mut stream, &mut sink())).await;
    }
}

/// Logs a failed handshake at a limited rate. The client may have no certificate, or may not trust the
/// server's.
fn log_failed_handshake(client: io::Result<SocketAddr>, error: &io::Error) {
    static LOG_LIMITER: LazyLock<LogLimiter> = LazyLock::new(|| LogLimiter::new(Duration::from_secs(60)));
    if let Some(suppressed) = LOG_LIMITER.should_log() {
        let client = client.map_or_else(|_| "unknown".to_owned(), |address| address.to_string());
        tracing::warn!(
            client,
            suppressed,
            %error,
            "TLS handshake failed"
        );
    }
}
