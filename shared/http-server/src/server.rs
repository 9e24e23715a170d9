//! Serves HTTP/1 and HTTP/2 on every port, with connection limits, timeouts for slow clients, panic handling
//! and a drain on shutdown. gRPC uses the same server, because a tonic service is an HTTP service.

mod drain_body;
mod idle_timeout;
mod repoll;
mod service;
mod tls_accept;
mod wrong_protocol;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::Router;
use axum::extract::Request;
use futures::stream::{FuturesUnordered, StreamExt};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio_util::io::InspectReader;
use tricord_auth::{Authenticator, PeerRoles};
use tricord_runtime::{LogLimiter, Shutdown};

use crate::error::Error;
use crate::request_line::RequestLineFilter;
use crate::write_timeout::WriteTimeoutStream;
use idle_timeout::{IdleTracker, TimeoutKind};
use repoll::repoll_on_wake;
pub use service::panic_message;
use service::{ConnectionService, RouterProvider, fixed_routes};
use tls_accept::MaybeTlsStream;

pub use wrong_protocol::{grpc_only_response, grpc_unimplemented_response, is_grpc};

/// The limits and timeouts of one listener.
#[derive(Clone, Copy, Debug)]
pub struct ServerLimits {
    /// The maximum number of open connections. Further connections wait in the kernel's queue. When at most
    /// an eighth of the slots are free, connections that have been idle for `header_timeout` are closed.
    pub max_connections: usize,
    /// The timeout for receiving a request head, measured from its first byte.
    pub header_timeout: Duration,
    /// The idle timeout between HTTP/1 requests. It is long enough that the client closes the connection
    /// first, and so never writes to a connection that is being closed.
    pub idle_timeout: Duration,
    /// The maximum age of an HTTP/2 connection. After a random 50% to 100% of it, a GOAWAY frame makes the client send
    /// new requests over a new connection, which a load balancer may give to another server. Running streams
    /// continue without a limit. HTTP/1 has no such frame, so its connections are not affected.
    pub max_connection_age: Option<Duration>,
    /// The timeout for each part of a request body. It does not apply to gRPC, whose streams may be idle.
    pub body_timeout: Duration,
    /// How long a write may make no progress before the connection is closed.
    pub write_timeout: Duration,
    /// How long requests in flight may run after a shutdown before they are aborted.
    pub drain_timeout: Duration,
    /// The maximum number of concurrent streams on one HTTP/2 connection.
    pub max_streams: u32,
    /// Whether the listener serves gRPC, which requires HTTP/2.
    pub is_grpc: bool,
}

impl Default for ServerLimits {
    fn default() -> Self {
        Self {
            max_connections: 10_000,
            header_timeout: Duration::from_secs(10),
            // Exceeds the longest idle timeout of load balancers, which is 10 minutes.
            idle_timeout: Duration::from_secs(660),
            max_connection_age: Some(Duration::from_secs(300)),
            body_timeout: Duration::from_secs(120),
            write_timeout: Duration::from_secs(120),
            drain_timeout: Duration::from_secs(20),
            max_streams: 1024,
            is_grpc: false,
        }
    }
}

/// Listens on `HOST:PORT`. Port 0 selects any free port. `flag` names the setting in error messages.
///
/// # Errors
/// If the address cannot be parsed, resolved or bound.
pub async fn bind(address: &str, flag: &'static str) -> Result<TcpListener, Error> {
    let to_bind_error = |source: io::Error| match source.kind() {
        io::ErrorKind::AddrInUse => Error::AddressInUse { flag, address: address.to_owned() },
        io::ErrorKind::InvalidInput => {
            Error::InvalidAddress { flag, address: address.to_owned(), reason: source.to_string() }
        }
        _ => Error::Listen { flag, address: address.to_owned(), source },
    };
    let resolved = tokio::net::lookup_host(address).await.map_err(|error| Error::InvalidAddress {
        flag,
        address: address.to_owned(),
        reason: error.to_string(),
    })?;
    let resolved = resolved.collect::<Vec<_>>();

    let result = match (TcpListener::bind(resolved.as_slice()).await, resolved.as_slice()) {
        // `[::]` means all addresses of both families, so it must also work on a kernel without IPv6.
        (Err(error), [SocketAddr::V6(wildcard)])
            if wildcard.ip().is_unspecified() && error.kind() != io::ErrorKind::AddrInUse =>
        {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, wildcard.port())).await
        }
        (result, _) => result,
    };
    result.map_err(to_bind_error)
}

/// Serves a router with the default limits until shutdown, then drains.
///
/// # Errors
/// If the listener fails.
pub async fn serve_http(
    listener: TcpListener,
    router: Router,
    shutdown: Shutdown,
    authenticator: Authenticator,
) -> Result<(), Error> {
    serve_with_limits(listener, router, shutdown, ServerLimits::default(), authenticator).await
}

/// Like [`serve_http`], but calls `routes` for each request. Call `Router::with_state` on the router in
/// advance, because otherwise axum rebuilds its layers for every request.
///
/// # Errors
/// If the listener fails.
pub async fn serve_with_dynamic_routes(
    listener: TcpListener,
    routes: impl Fn(&Request) -> Router + Send + Sync + 'static,
    shutdown: Shutdown,
    authenticator: Authenticator,
) -> Result<(), Error> {
    serve_routes(listener, Arc::new(routes), shutdown, ServerLimits::default(), authenticator).await
}

/// Serves tonic services with the default limits until shutdown, then drains.
///
/// # Errors
/// If the listener fails.
pub async fn serve_grpc(
    listener: TcpListener,
    routes: tonic::service::Routes,
    shutdown: Shutdown,
    authenticator: Authenticator,
) -> Result<(), Error> {
    serve_grpc_with_limits(listener, routes, shutdown, ServerLimits::default(), authenticator).await
}

/// Like [`serve_grpc`], but connections have no maximum age, because each peer connects to a specific process.
///
/// # Errors
/// If the listener fails.
pub async fn serve_internal_rpc(
    listener: TcpListener,
    routes: tonic::service::Routes,
    shutdown: Shutdown,
    authenticator: Authenticator,
) -> Result<(), Error> {
    let limits = ServerLimits { max_connection_age: None, ..ServerLimits::default() };
    serve_grpc_with_limits(listener, routes, shutdown, limits, authenticator).await
}

async fn serve_grpc_with_limits(
    listener: TcpListener,
    routes: tonic::service::Routes,
    shutdown: Shutdown,
    limits: ServerLimits,
    authenticator: Authenticator,
) -> Result<(), Error> {
    let router = routes.into_axum_router().fallback(wrong_protocol::handle_unknown_path);
    // Streams that watch the shard map never end, so a shutdown must not wait for them.
    let limits = ServerLimits { drain_timeout: Duration::from_secs(5), is_grpc: true, ..limits };
    serve_with_limits(listener, router, shutdown, limits, authenticator).await
}

/// Serves a router with the given limits until shutdown, then drains. `authenticator` checks every request.
///
/// # Errors
/// If the listener fails.
pub async fn serve_with_limits(
    listener: TcpListener,
    router: Router,
    shutdown: Shutdown,
    limits: ServerLimits,
    authenticator: Authenticator,
) -> Result<(), Error> {
    serve_routes(listener, fixed_routes(router), shutdown, limits, authenticator).await
}

#[tricord_runtime::boxed_future]
async fn serve_routes(
    listener: TcpListener,
    routes: RouterProvider,
    shutdown: Shutdown,
    limits: ServerLimits,
    authenticator: Authenticator,
) -> Result<(), Error> {
    let authenticator = authenticator.with_loopback_listener(listener.local_addr()?.ip().is_loopback());
    let service = ConnectionService {
        routes,
        authenticator: authenticator.clone(),
        is_grpc: limits.is_grpc,
        roles: None,
    };
    let builder = Arc::new(connection_builder(limits));
    let connection_slots = Arc::new(Semaphore::new(limits.max_connections));
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            () = shutdown.cancelled() => break,
            accepted = accept(&listener, &connection_slots) => accepted,
            Some(_) = connections.join_next() => continue,
        };
        let (stream, permit) = match accepted {
            Ok(accepted) => accepted,
            Err(error) if is_transient(&error) => {
                // The usual cause is running out of file descriptors. Wait for connections to close instead
                // of spinning.
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        let state = ListenerState {
            service: service.clone(),
            builder: Arc::clone(&builder),
            connection_slots: Arc::clone(&connection_slots),
            limits,
            shutdown: shutdown.clone(),
        };
        let (tls, allows_plaintext) = (authenticator.tls(), authenticator.accepts_plaintext());
        connections.spawn(repoll_on_wake(async move {
            let _permit = permit;
            let Some(tls) = tls else {
                return state
                    .serve_connection(
                        WriteTimeoutStream::new(stream, limits.write_timeout),
                        log_unexpected_tls,
                    )
                    .await;
            };
            match tls_accept::accept(&tls, allows_plaintext, stream, limits).await {
                Some(MaybeTlsStream::Encrypted(stream)) => {
                    let roles = PeerRoles::from_certificates(stream.get_ref().1.peer_certificates());
                    state.with_roles(roles).serve_connection(*stream, || ()).await;
                }
                Some(MaybeTlsStream::Plain(stream)) => state.serve_connection(stream, || ()).await,
                None => {}
            }
        }));
    }
    drop(listener);
    let drained = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(limits.drain_timeout, drained).await.is_err() {
        tracing::warn!(connections = connections.len(), "drain timeout expired; closing active connections");
    }
    Ok(())
}

/// The state that all connections of a listener share.
struct ListenerState {
    service: ConnectionService,
    builder: Arc<auto::Builder<TokioExecutor>>,
    connection_slots: Arc<Semaphore>,
    limits: ServerLimits,
    shutdown: Shutdown,
}

impl ListenerState {
    /// Attaches the peer's roles to the requests of this connection.
    fn with_roles(self, roles: Option<PeerRoles>) -> Self {
        Self { service: ConnectionService { roles, ..self.service }, ..self }
    }

    /// Serves a connection until it ends.
    async fn serve_connection<S>(self, stream: S, on_tls_handshake: fn())
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let Self { service, builder, connection_slots, limits, shutdown } = self;
        let tracker = IdleTracker::new(on_tls_handshake);
        let read_tracker = tracker.clone();
        let stream = InspectReader::new(stream, move |bytes: &[u8]| read_tracker.record_read(bytes));
        let socket = TokioIo::new(RequestLineFilter::new(stream));
        let connection = builder
            .serve_connection_with_upgrades(socket, tracker.wrap_service(service, limits.body_timeout));
        tokio::pin!(connection);

        // The connection is polled several times per request. `FuturesUnordered` polls the timer and the shutdown
        // signal only when one of them wakes the task.
        let is_full = || connection_slots.available_permits() <= limits.max_connections / 8;
        let mut interruption = FuturesUnordered::new();
        interruption.push(async {
            tokio::select! {
                expired = tracker.wait_for_timeout(&limits, is_full) => expired,
                () = shutdown.cancelled() => TimeoutKind::Idle,
            }
        });

        let result = tokio::select! {
            result = connection.as_mut() => result,
            expired = interruption.next() => {
                if expired == Some(TimeoutKind::Head) {
                    return tracing::debug!("timed out reading the request head; closing the connection");
                }

                // A graceful shutdown still serves a request that is just arriving.
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = result {
            tracing::debug!(error, "connection ended");
        }
    }
}

fn connection_builder(limits: ServerLimits) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // hyper's header timeout also runs on idle connections, so the `idle_timeout` module implements both
    // timeouts.
    builder.http1().timer(TokioTimer::new()).header_read_timeout(None);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.max_streams)
        // A proxy that abandons a query cancels all of its requests together. By default, 20 resets in one
        // read close the connection and fail all other requests on it.
        .max_pending_accept_reset_streams(limits.max_streams as usize)
        .initial_stream_window_size(1 << 20)
        .initial_connection_window_size(8 << 20)
        .max_header_list_size(64 << 10)
        .keep_alive_interval(Duration::from_secs(20))
        .keep_alive_timeout(Duration::from_secs(10));
    builder
}

/// The maximum number of unsent response bytes in the kernel.
const MAX_UNSENT_BYTES: u32 = 256 << 10;

async fn accept(
    listener: &TcpListener,
    connection_slots: &Arc<Semaphore>,
) -> io::Result<(TcpStream, tokio::sync::OwnedSemaphorePermit)> {
    let permit = connection_slots.clone().acquire_owned().await.map_err(io::Error::other)?;
    let (stream, _) = listener.accept().await?;
    // Small responses must not wait for an ACK. The connection is served even if the option cannot be set.
    let _ = stream.set_nodelay(true);
    // Keeps the data for a slow client in this process, where it is accounted for, instead of in kernel
    // memory.
    tricord_platform::limit_unsent_bytes(stream.as_fd(), MAX_UNSENT_BYTES);
    Ok((stream, permit))
}

/// Logs that a client attempted TLS on a plaintext port. The client only sees an unintelligible response.
fn log_unexpected_tls() {
    static LOG_LIMITER: LazyLock<LogLimiter> = LazyLock::new(|| LogLimiter::new(Duration::from_secs(60)));
    if let Some(suppressed) = LOG_LIMITER.should_log() {
        tracing::warn!(
            suppressed,
            "received a TLS handshake on a plaintext port; configure the client with http:// \
             (OpenTelemetry Collector: `tls: {{insecure: true}}`)"
        );
    }
}

/// Returns whether an accept error is transient: the client disconnected, or file descriptors or memory ran
/// out. The numbers are Linux's `ENFILE`, `EMFILE`, `ENOBUFS` and `ENOMEM`.
fn is_transient(error: &io::Error) -> bool {
    use io::ErrorKind as K;
    matches!(error.kind(), K::ConnectionAborted | K::ConnectionReset | K::Interrupted | K::WouldBlock)
        || matches!(error.raw_os_error(), Some(23 | 24 | 105 | 12))
}

#[cfg(test)]
mod auth_tests;
#[cfg(test)]
mod tests;
