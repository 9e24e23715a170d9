//! Listening and serving: HTTP/1 and HTTP/2 on every port, with bounds on connections and on slow clients, panics
//! turned into answers, and a drain on shutdown. gRPC is served the same way, since a tonic service is an HTTP service.

mod begin;
mod doors;
mod unread;
mod waiting;

use std::any::Any;
use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderValue, Response, StatusCode, header};
use axum::{Extension, Router};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
#[cfg(target_os = "linux")]
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tower_http::catch_panic::CatchPanicLayer;

use crate::error::Error;
use crate::request_line::RequestLines;
use crate::seldom::Seldom;
use crate::shutdown::Shutdown;
use crate::stalled::Stalled;
use crate::web::{Roles, Web};
use begin::Begun;
use waiting::{Overdue, Socket, Waiting};

pub use doors::{grpc_only, grpc_unimplemented, is_grpc};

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
    web: Web,
) -> Result<(), Error> {
    let router = router.layer(CatchPanicLayer::custom(http_panic));
    serve_with(listener, router, shutdown, ServerLimits::default(), web).await
}

/// Serves tonic services with the default limits until shutdown, then drains.
///
/// # Errors
/// When the listener breaks.
pub async fn serve_grpc(
    listener: TcpListener,
    routes: tonic::service::Routes,
    shutdown: Shutdown,
    web: Web,
) -> Result<(), Error> {
    let router = routes.into_axum_router().fallback(doors::no_service);
    let router = router.layer(CatchPanicLayer::custom(grpc_panic));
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
    web: Web,
) -> Result<(), Error> {
    // Until it has its state, a router puts the layers around a handler together anew for each request.
    let router = web.guard(router).with_state(());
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
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        let served = Served {
            router: router.clone(),
            builder: Arc::clone(&builder),
            room: Arc::clone(&room),
            limits,
            shutdown: shutdown.clone(),
        };
        let (tls, takes_plain) = (web.tls(), web.takes_plain());
        connections.spawn(async move {
            let _permit = permit;
            let Some(tls) = tls else {
                return served.converse(Stalled::new(stream, limits.write_timeout), speaks_tls).await;
            };
            match begin::begin(&tls, takes_plain, stream, limits).await {
                Some(Begun::Encrypted(stream)) => {
                    let roles = Roles::of(stream.get_ref().1.peer_certificates());
                    served.called_by(roles).converse(*stream, || ()).await;
                }
                Some(Begun::Plain(stream)) => served.converse(stream, || ()).await,
                None => {}
            }
        });
    }
    drop(listener);
    let drained = async { while connections.join_next().await.is_some() {} };
    if tokio::time::timeout(limits.drain_timeout, drained).await.is_err() {
        tracing::warn!(
            connections = connections.len(),
            "connections still busy after the drain time are cut"
        );
    }
    Ok(())
}

/// What all connections of a listener have in common.
struct Served {
    router: Router,
    builder: Arc<auto::Builder<TokioExecutor>>,
    room: Arc<Semaphore>,
    limits: ServerLimits,
    shutdown: Shutdown,
}

impl Served {
    /// Lets requests know which roles their sender has.
    fn called_by(self, roles: Option<Roles>) -> Self {
        match roles {
            Some(roles) => Self { router: self.router.layer(Extension(roles)), ..self },
            None => self,
        }
    }

    /// Serves a connection until it ends.
    async fn converse<S>(self, stream: S, speaks_tls: fn())
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let Self { router, builder, room, limits, shutdown } = self;
        let waiting = Waiting::new(speaks_tls);
        let socket = TokioIo::new(RequestLines::new(Socket { stream, waiting: waiting.clone() }));
        let connection =
            builder.serve_connection_with_upgrades(socket, waiting.observe(router, limits.body_timeout));
        tokio::pin!(connection);
        let result = tokio::select! {
            result = connection.as_mut() => result,
            overdue = waiting.too_long(&limits, || room.available_permits() <= limits.connections / 8) => match overdue {
                Overdue::Head => return tracing::debug!("a request's head did not end: its connection is closed"),
                Overdue::Idle => {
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
            tracing::debug!(error, "connection ended");
        }
    }
}

fn connection_builder(limits: ServerLimits) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // hyper's own timeout of heads also runs while there is no request: `waiting` has both.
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
    static TOLD: LazyLock<Seldom> = LazyLock::new(|| Seldom::every(Duration::from_secs(60)));
    if let Some(others) = TOLD.happened() {
        tracing::warn!(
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

fn panic_text(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("?")
}

fn http_panic(panic: Box<dyn Any + Send + 'static>) -> Response<Body> {
    tracing::error!(panic = panic_text(&*panic), "a request handler panicked");
    let body = r#"{"status":"error","errorType":"internal","error":"internal error: this is a bug, see the server's log"}"#;
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn grpc_panic(panic: Box<dyn Any + Send + 'static>) -> Response<Body> {
    tracing::error!(panic = panic_text(&*panic), "a gRPC handler panicked");
    let mut response = Response::new(Body::empty());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert("grpc-status", HeaderValue::from_static("13"));
    headers.insert("grpc-message", HeaderValue::from_static("internal error: this is a bug"));
    response
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::routing::{get, post};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::sync::Notify;

    use super::*;

    async fn serve(
        router: Router,
        limits: ServerLimits,
    ) -> (std::net::SocketAddr, Shutdown, tokio::task::JoinHandle<()>) {
        let listener = bind("127.0.0.1:0", "--http-listen").await.unwrap();
        let (address, shutdown) = (listener.local_addr().unwrap(), Shutdown::new());
        let ended = shutdown.clone();
        let router = router.layer(CatchPanicLayer::custom(http_panic));
        let task = tokio::spawn(async move {
            serve_with(listener, router, ended, limits, Web::default()).await.unwrap()
        });
        (address, shutdown, task)
    }

    async fn ask(address: std::net::SocketAddr, path: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream
            .write_all(format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").as_bytes())
            .await
            .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    #[tokio::test]
    async fn finishes_what_is_in_flight_and_takes_nothing_new() {
        let (reached, go_on) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let (seen, waited) = (reached.clone(), go_on.clone());
        let slow = get(move || {
            let (seen, waited) = (seen.clone(), waited.clone());
            async move {
                seen.notify_one();
                waited.notified().await;
                "done"
            }
        });
        let (address, shutdown, task) =
            serve(Router::new().route("/slow", slow), ServerLimits::default()).await;
        let in_flight = tokio::spawn(ask(address, "/slow"));
        reached.notified().await;
        shutdown.trigger();
        while TcpStream::connect(address).await.is_ok() {
            tokio::task::yield_now().await;
        }
        go_on.notify_one();
        assert!(in_flight.await.unwrap().ends_with("done"));
        task.await.unwrap();
    }

    #[tokio::test]
    async fn answers_a_panic_and_goes_on() {
        let boom = get(async || -> &'static str { panic!("boom") });
        let router = Router::new().route("/boom", boom).route("/fine", get(async || "fine"));
        let (address, ..) = serve(router, ServerLimits::default()).await;
        let answer = ask(address, "/boom").await;
        assert!(answer.starts_with("HTTP/1.1 500") && answer.contains("this is a bug"), "{answer}");
        assert!(ask(address, "/fine").await.ends_with("fine"));
    }

    #[tokio::test]
    async fn cuts_clients_that_send_no_head() {
        let limits = ServerLimits { header_timeout: Duration::from_millis(50), ..ServerLimits::default() };
        let (address, ..) = serve(Router::new(), limits).await;
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\nHost").await.unwrap();
        let mut answer = Vec::new();
        // Ends, with an answer or without: the server has closed the connection.
        stream.read_to_end(&mut answer).await.unwrap();
    }

    /// One request on a connection that stays open; answers what came up to the answer's body.
    async fn ask_on(stream: &mut TcpStream) -> String {
        stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
        let mut answer = Vec::new();
        while !answer.ends_with(b"fine") {
            let read = stream.read_buf(&mut answer).await.unwrap();
            assert!(read > 0, "closed after {:?}", String::from_utf8_lossy(&answer));
        }
        String::from_utf8(answer).unwrap()
    }

    #[tokio::test]
    async fn idle_connections_outlive_the_time_for_a_head() {
        let limits = ServerLimits { header_timeout: Duration::from_millis(50), ..ServerLimits::default() };
        let router = Router::new().route("/", get(async || "fine"));
        let (address, ..) = serve(router, limits).await;
        let mut kept = TcpStream::connect(address).await.unwrap();
        let mut unused = TcpStream::connect(address).await.unwrap();
        for _ in 0..3 {
            assert!(ask_on(&mut kept).await.starts_with("HTTP/1.1 200"));
            // That this one is closed tells that the time for a head has passed since.
            let mut slow = TcpStream::connect(address).await.unwrap();
            slow.write_all(b"GET / HTTP/1.1\r\nHost").await.unwrap();
            // Whether it ends in order or with a reset does not matter.
            let _ = slow.read_to_end(&mut Vec::new()).await;
        }
        assert!(ask_on(&mut kept).await.starts_with("HTTP/1.1 200"));
        assert!(ask_on(&mut unused).await.starts_with("HTTP/1.1 200"));
    }

    #[tokio::test]
    async fn connections_that_nobody_uses_are_closed() {
        let limits = ServerLimits { idle_timeout: Duration::from_millis(50), ..ServerLimits::default() };
        let (address, ..) = serve(Router::new().route("/", get(async || "fine")), limits).await;
        let mut stream = TcpStream::connect(address).await.unwrap();
        ask_on(&mut stream).await;
        assert_eq!(stream.read(&mut [0; 16]).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn who_says_nothing_gives_way_when_all_places_are_taken() {
        let limits = ServerLimits {
            connections: 3,
            header_timeout: Duration::from_millis(50),
            ..ServerLimits::default()
        };
        let (address, ..) = serve(Router::new().route("/", get(async || "fine")), limits).await;
        let mut silent = Vec::new();
        for _ in 0..limits.connections {
            silent.push(TcpStream::connect(address).await.unwrap());
        }
        silent[0].write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        assert!(ask(address, "/").await.ends_with("fine"));
    }

    #[tokio::test]
    async fn a_body_that_stops_ends_its_request() {
        let limits = ServerLimits { body_timeout: Duration::from_millis(50), ..ServerLimits::default() };
        let (address, ..) = serve(Router::new().route("/", post(async |body: String| body)), limits).await;
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nhalf").await.unwrap();
        let mut answer = String::new();
        // To the end: the connection is closed too.
        stream.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 400"), "{answer}");
    }

    #[tokio::test]
    async fn who_expects_tls_is_told_so_in_http() {
        let (address, ..) = serve(Router::new(), ServerLimits::default()).await;
        let mut stream = TcpStream::connect(address).await.unwrap();
        // The begin of a ClientHello. Go's client looks for `HTTP/` in what comes back, and says what is wrong.
        stream.write_all(b"\x16\x03\x01\x00\xf4\x01\x00\x00\xf0\x03\x03").await.unwrap();
        stream.write_all(&[7; 300]).await.unwrap();
        let mut answer = Vec::new();
        while answer.len() < 12 && stream.read_buf(&mut answer).await.unwrap() > 0 {}
        assert!(answer.starts_with(b"HTTP/1.1 400"), "{:?}", String::from_utf8_lossy(&answer));
    }

    #[tokio::test]
    async fn many_cancelled_requests_leave_the_others_on_their_connection_alone() {
        let router = Router::new().route("/", get(async || "fine"));
        let (address, ..) = serve(router, ServerLimits::default()).await;
        let frame = |kind: u8, flags: u8, stream: u32, payload: &[u8]| {
            let length = (payload.len() as u32).to_be_bytes();
            [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
        };
        let (headers, reset, settings) = (1, 3, 4);
        // `GET http://x/`, and that nothing follows it.
        let get = |stream| frame(headers, 0x5, stream, b"\x82\x86\x84\x41\x01x");
        let mut sent = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(settings, 0, 0, &[])].concat();
        for stream in (1..400).step_by(2) {
            sent.extend(get(stream));
            sent.extend(frame(reset, 0, stream, &8_u32.to_be_bytes()));
        }
        sent.extend(get(401));
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(&sent).await.unwrap();
        let mut answer = Vec::new();
        while !answer.ends_with(b"fine") {
            let read = stream.read_buf(&mut answer).await.unwrap();
            assert!(read > 0, "closed after {:?}", String::from_utf8_lossy(&answer));
        }
    }

    #[tokio::test]
    async fn a_taken_port_is_named_with_its_flag() {
        let first = bind("127.0.0.1:0", "--rpc-listen").await.unwrap();
        let address = first.local_addr().unwrap().to_string();
        let error = bind(&address, "--rpc-listen").await.unwrap_err().to_string();
        assert!(error.contains(&address) && error.contains("--rpc-listen"), "{error}");
    }
}
