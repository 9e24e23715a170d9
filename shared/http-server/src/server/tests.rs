//! Tests of timeouts, connection limits, panics and shutdown over real sockets.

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
    let server_shutdown = shutdown.clone();
    let task = tokio::spawn(async move {
        serve_with_limits(listener, router, server_shutdown, limits, Authenticator::default()).await.unwrap()
    });
    (address, shutdown, task)
}

async fn send_request(address: std::net::SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream
        .write_all(format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").as_bytes())
        .await
        .unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn shutdown_drains_requests_and_stops_accepting() {
    let (reached, resume) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
    let (reached_handler, resume_handler) = (reached.clone(), resume.clone());
    let slow = get(move || {
        let (reached_handler, resume_handler) = (reached_handler.clone(), resume_handler.clone());
        async move {
            reached_handler.notify_one();
            resume_handler.notified().await;
            "done"
        }
    });
    let (address, shutdown, task) = serve(Router::new().route("/slow", slow), ServerLimits::default()).await;
    let in_flight = tokio::spawn(send_request(address, "/slow"));
    reached.notified().await;
    shutdown.trigger();
    while TcpStream::connect(address).await.is_ok() {
        tokio::task::yield_now().await;
    }
    resume.notify_one();
    assert!(in_flight.await.unwrap().ends_with("done"));
    task.await.unwrap();
}

#[tokio::test]
async fn handler_panic_returns_500_and_server_survives() {
    let boom = get(async || -> &'static str { panic!("boom") });
    let router = Router::new().route("/boom", boom).route("/fine", get(async || "fine"));
    let (address, ..) = serve(router, ServerLimits::default()).await;
    let response = send_request(address, "/boom").await;
    assert!(response.starts_with("HTTP/1.1 500") && response.contains("this is a bug"), "{response}");
    assert!(send_request(address, "/fine").await.ends_with("fine"));
}

#[tokio::test]
async fn header_timeout_closes_connection() {
    let limits = ServerLimits { header_timeout: Duration::from_millis(50), ..ServerLimits::default() };
    let (address, ..) = serve(Router::new(), limits).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nHost").await.unwrap();
    let mut response = Vec::new();
    // Returns when the server closes the connection, with or without a response.
    stream.read_to_end(&mut response).await.unwrap();
}

/// Sends one request on a keep-alive connection and returns the response, including its body.
async fn send_keep_alive_request(stream: &mut TcpStream) -> String {
    stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\n\r\n").await.unwrap();
    let mut response = Vec::new();
    while !response.ends_with(b"fine") {
        let read = stream.read_buf(&mut response).await.unwrap();
        assert!(read > 0, "closed after {:?}", String::from_utf8_lossy(&response));
    }
    String::from_utf8(response).unwrap()
}

#[tokio::test]
async fn header_timeout_does_not_close_idle_connections() {
    let limits = ServerLimits { header_timeout: Duration::from_millis(50), ..ServerLimits::default() };
    let router = Router::new().route("/", get(async || "fine"));
    let (address, ..) = serve(router, limits).await;
    let mut reused = TcpStream::connect(address).await.unwrap();
    let mut unused = TcpStream::connect(address).await.unwrap();
    for _ in 0..3 {
        assert!(send_keep_alive_request(&mut reused).await.starts_with("HTTP/1.1 200"));
        // This connection serves as a timer: the server closes it after the header timeout.
        let mut slow = TcpStream::connect(address).await.unwrap();
        slow.write_all(b"GET / HTTP/1.1\r\nHost").await.unwrap();
        // Both a graceful close and a reset are acceptable.
        let _ = slow.read_to_end(&mut Vec::new()).await;
    }
    assert!(send_keep_alive_request(&mut reused).await.starts_with("HTTP/1.1 200"));
    assert!(send_keep_alive_request(&mut unused).await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn idle_timeout_closes_connection() {
    let limits = ServerLimits { idle_timeout: Duration::from_millis(50), ..ServerLimits::default() };
    let (address, ..) = serve(Router::new().route("/", get(async || "fine")), limits).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    send_keep_alive_request(&mut stream).await;
    assert_eq!(stream.read(&mut [0; 16]).await.unwrap(), 0);
}

#[tokio::test]
async fn closes_idle_connections_at_connection_limit() {
    let limits = ServerLimits {
        max_connections: 3,
        header_timeout: Duration::from_millis(50),
        ..ServerLimits::default()
    };
    let (address, ..) = serve(Router::new().route("/", get(async || "fine")), limits).await;
    let mut idle_connections = Vec::new();
    for _ in 0..limits.max_connections {
        idle_connections.push(TcpStream::connect(address).await.unwrap());
    }
    idle_connections[0].write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    assert!(send_request(address, "/").await.ends_with("fine"));
}

#[tokio::test]
async fn body_timeout_fails_stalled_request() {
    let limits = ServerLimits { body_timeout: Duration::from_millis(50), ..ServerLimits::default() };
    let (address, ..) = serve(Router::new().route("/", post(async |body: String| body)), limits).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nhalf").await.unwrap();
    let mut response = String::new();
    // Reading until EOF also checks that the connection is closed.
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 400"), "{response}");
}

#[tokio::test]
async fn tls_client_on_plaintext_port_gets_http_400() {
    let (address, ..) = serve(Router::new(), ServerLimits::default()).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    // The start of a ClientHello. Go's client reports a helpful error if the response starts with `HTTP/`.
    stream.write_all(b"\x16\x03\x01\x00\xf4\x01\x00\x00\xf0\x03\x03").await.unwrap();
    stream.write_all(&[7; 300]).await.unwrap();
    let mut response = Vec::new();
    while response.len() < 12 && stream.read_buf(&mut response).await.unwrap() > 0 {}
    assert!(response.starts_with(b"HTTP/1.1 400"), "{:?}", String::from_utf8_lossy(&response));
}

/// Encodes an HTTP/2 frame.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Reads HTTP/2 frames until one has the type `kind`, and returns its payload.
async fn read_frame(stream: &mut TcpStream, kind: u8) -> Vec<u8> {
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.unwrap();
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        stream.read_exact(&mut payload).await.unwrap();
        if head[3] == kind {
            return payload;
        }
    }
}

#[tokio::test]
async fn old_http2_connection_gets_goaway_and_finishes_its_streams() {
    let limits = ServerLimits {
        header_timeout: Duration::from_millis(50),
        max_connection_age: Some(Duration::from_millis(200)),
        ..ServerLimits::default()
    };
    let router = Router::new().route("/", get(async || "fine").post(async |body: String| body));
    let (address, ..) = serve(router, limits).await;
    let mut http1 = TcpStream::connect(address).await.unwrap();
    send_keep_alive_request(&mut http1).await;

    // The second connection outlasts the maximum age of the HTTP/1 connection.
    for _ in 0..2 {
        let (data, headers, settings, ping, goaway) = (0, 1, 4, 6, 7);
        let mut stream = TcpStream::connect(address).await.unwrap();
        // The headers of `POST http://x/`, without the END_STREAM flag.
        let request = frame(headers, 0x4, 1, b"\x83\x86\x84\x41\x01x");
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        stream.write_all(&[preface, frame(settings, 0, 0, &[]), request].concat()).await.unwrap();

        // The first GOAWAY still allows requests in transit. The second follows a round trip, and names the last stream.
        assert_eq!(read_frame(&mut stream, goaway).await, [0x7f, 0xff, 0xff, 0xff, 0, 0, 0, 0]);
        let payload = read_frame(&mut stream, ping).await;
        stream.write_all(&frame(ping, 0x1, 0, &payload)).await.unwrap();
        assert_eq!(read_frame(&mut stream, goaway).await, [0, 0, 0, 1, 0, 0, 0, 0]);

        stream.write_all(&frame(data, 0x1, 1, b"late")).await.unwrap();
        assert_eq!(read_frame(&mut stream, data).await, b"late");
    }

    assert!(send_keep_alive_request(&mut http1).await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn many_stream_resets_do_not_close_connection() {
    let router = Router::new().route("/", get(async || "fine"));
    let (address, ..) = serve(router, ServerLimits::default()).await;
    let (headers, reset, settings) = (1, 3, 4);
    // The headers of `GET http://x/`, with the END_STREAM flag.
    let get = |stream| frame(headers, 0x5, stream, b"\x82\x86\x84\x41\x01x");
    let mut sent = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(settings, 0, 0, &[])].concat();
    for stream in (1..400).step_by(2) {
        sent.extend(get(stream));
        sent.extend(frame(reset, 0, stream, &8_u32.to_be_bytes()));
    }
    sent.extend(get(401));
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(&sent).await.unwrap();
    let mut response = Vec::new();
    while !response.ends_with(b"fine") {
        let read = stream.read_buf(&mut response).await.unwrap();
        assert!(read > 0, "closed after {:?}", String::from_utf8_lossy(&response));
    }
}

#[tokio::test]
async fn bind_error_names_address_and_flag() {
    let first = bind("127.0.0.1:0", "--rpc-listen").await.unwrap();
    let address = first.local_addr().unwrap().to_string();
    let error = bind(&address, "--rpc-listen").await.unwrap_err().to_string();
    assert!(error.contains(&address) && error.contains("--rpc-listen"), "{error}");
}
