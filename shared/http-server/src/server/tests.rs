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
    let ended = shutdown.clone();
    let task = tokio::spawn(async move {
        serve_with(listener, router, ended, limits, Authenticator::default()).await.unwrap()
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
    let (address, shutdown, task) = serve(Router::new().route("/slow", slow), ServerLimits::default()).await;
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
    // Returns when the server closes the connection, with or without a response.
    stream.read_to_end(&mut answer).await.unwrap();
}

/// Sends one request on a keep-alive connection and returns the response, including its body.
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
        // When this connection is closed, the header timeout has elapsed.
        let mut slow = TcpStream::connect(address).await.unwrap();
        slow.write_all(b"GET / HTTP/1.1\r\nHost").await.unwrap();
        // Both a graceful close and a reset are acceptable.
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
    let limits =
        ServerLimits { connections: 3, header_timeout: Duration::from_millis(50), ..ServerLimits::default() };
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
    // Reading until EOF also checks that the connection is closed.
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 400"), "{answer}");
}

#[tokio::test]
async fn who_expects_tls_is_told_so_in_http() {
    let (address, ..) = serve(Router::new(), ServerLimits::default()).await;
    let mut stream = TcpStream::connect(address).await.unwrap();
    // The start of a ClientHello. Go's client reports a helpful error if the response starts with `HTTP/`.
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
