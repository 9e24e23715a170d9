//! Serves HTTP/1 and HTTP/2 on every port, with connection limits, timeouts for slow clients, panic handling
//! and a drain on shutdown. gRPC uses the same server, because a tonic service is an HTTP service.

mod drain_body;
mod idle_timeout;
mod service;
mod tls_accept;
mod wrong_protocol;

use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::Router;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
#[cfg(target_os = "linux")]
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tricord_auth::{Authenticator, Roles};
use tricord_runtime::{LogLimiter, Shutdown};

use crate::error::Error;
use crate::request_line::RequestLineFilter;
use crate::write_timeout::WriteTimeoutStream;
use idle_timeout::{IdleTracker, Socket, TimeoutKind};
pub use service::panic_text;
use service::{ConnectionService, Routes, fixed};
use tls_accept::MaybeTlsStream;

pub use wrong_protocol::{grpc_only, grpc_unimplemented, is_grpc};

/// Differs from the module path so that existing `--log` filters keep matching.
const LOG_TARGET: &str = "tricord_runtime::server";

/// Bounds of one listener.
#[derive(Clone, Copy, Debug)]
pub struct ServerLimits {
    /// Connections open at once; further ones wait in the kernel's queue. Of the last eighth of places those give way that have
    /// been idle for `header_timeout`.
    pub connections: usize,
    /// How long a client may take to send its request's head, from its first byte.
    pub header_timeout: Duration,
    /// How long an HTTP/1 connection may lie idle between two requests. Whoever sends closes it first then, and never
    /// writes into a connection that is just being closed.
    pub idle_timeout: Duration,
    /// How long the next part of a request's body may take, but for gRPC, whose streams may rest.
    pub body_timeout: Duration,
    /// How long a client may take nothing of what is sent to it before its connection is ended.
    pub write_timeout: Duration,
    /// How long requests in flight may take after a shutdown before they are cut.
    pub drain_timeout: Duration,
    /// Streams at once on one HTTP/2 connection.
    pub streams: u32,
    /// Whether clients cannot do without HTTP/2.
    pub is_grpc: bool,
}

impl Default for ServerLimits {
    fn default() -> Self {
        Self {
            connections: 10_000,
            header_timeout: Duration::from_secs(10),
            // Longer than the ten minutes of the most patient load balancers.
            idle_timeout: Duration::from_secs(660),
            body_timeout: Duration::from_secs(120),
            write_timeout: Duration::from_secs(120),
            drain_timeout: Duration::from_secs(20),
            streams: 1024,
            is_grpc: false,
        }
    }
}

/// Listens on `HOST:PORT`; `flag` is the setting that named it, for the error text. Port 0 takes any free port.
///
/// # Errors
/// When the address cannot be parsed or resolved, or when the system refuses it.
pub async fn bind(address: &str, flag: &'static str) -> Result<TcpListener, Error> {
    let refused = |source: io::Error| match source.kind() {
        io::ErrorKind::AddrInUse => Error::PortTaken { flag, address: address.to_owned() },
        io::ErrorKind::InvalidInput => {
            Error::Address { flag, address: address.to_owned(), reason: source.to_string() }
        }
        _ => Error::Listen { flag, address: address.to_owned(), source },
    };
    let resolved = tokio::net::lookup_host(address).await.map_err(|error| Error::Address {
        flag,
        address: address.to_owned(),
        reason: error.to_string(),
    })?;
    let resolved = resolved.collect::<Vec<_>>();
    TcpListener::bind(resolved.as_slice()).await.map_err(refused)
}

/// Serves a router with the default limits until shutdown, then drains.
///
/// # Errors
/// When the listener breaks.
pub async fn serve_http(
    listener: TcpListener,
    router: Router,
    shutdown: Shutdown,
    web: Authenticator,
) -> Result<(), Error> {
    serve_with(listener, router, shutdown, ServerLimits::default(), web).await
}

/// As [`serve_http`], with the router that `routes` gives when a request comes. It should have its state already.
///
/// # Errors
/// When the listener breaks.
pub async fn serve_changing(
    listener: TcpListener,
    routes: impl Fn() -> Router + Send + Sync + 'static,
    shutdown: Shutdown,
    web: Authenticator,
) -> Result<(), Error> {
    serve_routes(listener, Arc::new(routes), shutdown, ServerLimits::default(), web).await
}

/// Serves tonic services with the default limits until shutdown, then drains.
///
/// # Errors
/// When the listener breaks.
pub async fn serve_grpc(
    listener: TcpListener,
    routes: tonic::service::Routes,
    shutdown: Shutdown,
    web: Authenticator,
) -> Result<(), Error> {
    let router = routes.into_axum_router().fallback(wrong_protocol::no_service);
    // Streams that follow the shard map never end by themselves: a peer that goes away must not wait for them.
    let limits =
        ServerLimits { drain_timeout: Duration::from_secs(5), is_grpc: true, ..ServerLimits::default() };
    serve_with(listener, router, shutdown, limits, web).await
}

/// Serves a router under the given limits until shutdown, then drains. Clients come in as `web` says.
///
/// # Errors
/// When the listener breaks.
pub async fn serve_with(
    listener: TcpListener,
    router: Router,
    shutdown: Shutdown,
    limits: ServerLimits,
    web: Authenticator,
) -> Result<(), Error> {
    serve_routes(listener, fixed(router), shutdown, limits, web).await
}

async fn serve_routes(
    listener: TcpListener,
    routes: Routes,
    shutdown: Shutdown,
    limits: ServerLimits,
    web: Authenticator,
) -> Result<(), Error> {
    let answering = ConnectionService { routes, web: web.clone(), is_grpc: limits.is_grpc, roles: None };
    let builder = Arc::new(connection_builder(limits));
    let room = Arc::new(Semaphore::new(limits.connections));
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            () = shutdown.cancelled() => break,
            accepted = accept(&listener, &room) => accepted,
            Some(_) = connections.join_next() => continue,
        };
        let (stream, permit) = match accepted {
            Ok(accepted) => accepted,
            Err(error) if is_passing(&error) => {
                // Out of file descriptors, mostly: wait for connections to close instead of spinning.
                tracing::warn!(target: LOG_TARGET, %error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        let served = ListenerState {
            answering: answering.clone(),
            builder: Arc::clone(&builder),
            room: Arc::clone(&room),
            limits,
            shutdown: shutdown.clone(),
        };
        let (tls, takes_plain) = (web.tls(), web.takes_plain());
        connections.spawn(async move {
            let _permit = permit;
            let Some(tls) = tls else {
                return served
                    .serve_connection(WriteTimeoutStream::new(stream, limits.write_timeout), speaks_tls)
                    .await;
            };
            match tls_accept::begin(&tls, takes_plain, stream, limits).await {
                Some(MaybeTlsStream::Encrypted(stream)) => {
                    let roles = Roles::from_certificates(stream.get_ref().1.peer_certificates());
                    served.called_by(roles).serve_connection(*stream, || ()).await;
                }
                Some(MaybeTlsStream::Plain(stream)) => served.serve_connection(stream, || ()).await,
                None => {}
            }
        });
    }
    drop(listener);
    let drained = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(limits.drain_timeout, drained).await.is_err() {
        tracing::warn!(
            target: LOG_TARGET,
            connections = connections.len(),
            "connections still busy after the drain time are cut"
        );
    }
    Ok(())
}

/// What all connections of a listener have in common.
struct ListenerState {
    answering: ConnectionService,
    builder: Arc<auto::Builder<TokioExecutor>>,
    room: Arc<Semaphore>,
    limits: ServerLimits,
    shutdown: Shutdown,
}

impl ListenerState {
    /// Lets requests know which roles their sender has.
    fn called_by(self, roles: Option<Roles>) -> Self {
        Self { answering: ConnectionService { roles, ..self.answering }, ..self }
    }

    /// Serves a connection until it ends.
    async fn serve_connection<S>(self, stream: S, speaks_tls: fn())
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let Self { answering, builder, room, limits, shutdown } = self;
        let waiting = IdleTracker::new(speaks_tls);
        let socket = TokioIo::new(RequestLineFilter::new(Socket { stream, waiting: waiting.clone() }));
        let connection =
            builder.serve_connection_with_upgrades(socket, waiting.observe(answering, limits.body_timeout));
        tokio::pin!(connection);
        let result = tokio::select! {
            result = connection.as_mut() => result,
            overdue = waiting.too_long(&limits, || room.available_permits() <= limits.connections / 8) => match overdue {
                TimeoutKind::Head => return tracing::debug!(
                    target: LOG_TARGET,
                    "a request's head did not end: its connection is closed"
                ),
                TimeoutKind::Idle => {
                    // A request that comes at this moment is still answered.
                    connection.as_mut().graceful_shutdown();
                    connection.await
                }
            },
            () = shutdown.cancelled() => {
                connection.as_mut().graceful_shutdown();
                connection.await
            }
        };
        if let Err(error) = result {
            tracing::debug!(target: LOG_TARGET, error, "connection ended");
        }
    }
}

fn connection_builder(limits: ServerLimits) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // hyper's own timeout of heads also runs while there is no request: `idle_timeout` has both.
    builder.http1().timer(TokioTimer::new()).header_read_timeout(None);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.streams)
        // A proxy that gives up a query cancels its requests all at once. By default 20 of them in one read end the
        // connection, and with it the requests of everybody else on it.
        .max_pending_accept_reset_streams(limits.streams as usize)
        .initial_stream_window_size(1 << 20)
        .initial_connection_window_size(8 << 20)
        .max_header_list_size(64 << 10)
        .keep_alive_interval(Duration::from_secs(20))
        .keep_alive_timeout(Duration::from_secs(10));
    builder
}

/// What the kernel may hold of an answer that the network does not take yet, in bytes.
#[cfg(target_os = "linux")]
const UNSENT_BYTES: u32 = 256 << 10;

async fn accept(
    listener: &TcpListener,
    room: &Arc<Semaphore>,
) -> io::Result<(TcpStream, tokio::sync::OwnedSemaphorePermit)> {
    let permit = room.clone().acquire_owned().await.map_err(io::Error::other)?;
    let (stream, _) = listener.accept().await?;
    // Small answers must not wait for an acknowledgement; a socket that refuses the option is served anyway.
    let _ = stream.set_nodelay(true);
    // What a slow client has not taken yet stays here, where it is counted, and not in the kernel's memory.
    #[cfg(target_os = "linux")]
    let _ = SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES);
    Ok((stream, permit))
}

/// Tells people that a client expects TLS: it only sees something that it does not understand.
fn speaks_tls() {
    static LOG_LIMITER: LazyLock<LogLimiter> = LazyLock::new(|| LogLimiter::new(Duration::from_secs(60)));
    if let Some(others) = LOG_LIMITER.should_log() {
        tracing::warn!(
            target: LOG_TARGET,
            others,
            "a client speaks TLS to a port without it: give it http:// (an OpenTelemetry Collector `tls: {{insecure: true}}`)"
        );
    }
}

/// Whether accepting may work again soon: a client that went away, or no file descriptors left.
fn is_passing(error: &io::Error) -> bool {
    use io::ErrorKind as K;
    matches!(error.kind(), K::ConnectionAborted | K::ConnectionReset | K::Interrupted | K::WouldBlock)
        || matches!(error.raw_os_error(), Some(23 | 24 | 105 | 12))
}

#[cfg(test)]
mod auth_tests;
#[cfg(test)]
mod tests;
