//! Tests of the request line filter, mostly over real sockets.

use axum::Router;
use axum::extract::RawQuery;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tricord_auth::Authenticator;
use tricord_runtime::Shutdown;

use super::*;
use crate::{bind, serve_http};

/// Sends each input on one connection and waits until the received data ends with its expected suffix.
/// Returns everything received.
async fn exchange(steps: &[(&[u8], &str)]) -> String {
    let listener = bind("127.0.0.1:0", "--http-listen").await.unwrap();
    let address = listener.local_addr().unwrap();
    let echo =
        async |RawQuery(query): RawQuery, body: String| format!("<{}|{body}>", query.unwrap_or_default());
    tokio::spawn(serve_http(
        listener,
        Router::new().fallback(echo),
        Shutdown::new(),
        Authenticator::default(),
    ));
    let mut stream = TcpStream::connect(address).await.unwrap();
    let mut received = String::new();
    for (input, expected_suffix) in steps {
        stream.write_all(input).await.unwrap();
        while !received.ends_with(expected_suffix) {
            let mut bytes = [0; 1024];
            let size = stream.read(&mut bytes).await.unwrap();
            assert!(size > 0, "closed after {received}");
            received.push_str(&String::from_utf8_lossy(&bytes[..size]));
        }
    }
    received
}

#[tokio::test]
async fn escapes_targets_throughout_keep_alive_connection() {
    let body = b"POST /?a<b> HTTP/1.1\r\nHost: x\r\nContent-Length: 24\r\n\r\nGET /?\"c\" HTTP/1.1\r\n\r\n..";
    let received = exchange(&[
        (b"GET /?match[]=up{job=\"old\"} HTTP/1.1\r\nHost: x\r\n\r\n", "=up{job=%22old%22}|>"),
        (body, "<a%3Cb%3E|GET /?\"c\" HTTP/1.1\r\n\r\n..>"),
        (b"GET /?\"d", ""),
        (b"\" HTTP/1.1\r\nHost", ""),
        (b": x\r\n\r\n", "<%22d%22|>"),
        (b"GET /?plain HTTP/1.1\r\nHost: x\r\n\r\n", "<plain|>"),
        (b"GET /?\xff` HTTP/1.1\r\nHost: x\r\n\r\n", "<%FF%60|>"),
        (
            b"POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n\"\"\r\n0\r\n\r\n",
            "<|\"\">",
        ),
        (b"GET /?after HTTP/1.1\r\nHost: x\r\n\r\n", "<after|>"),
    ])
    .await;
    assert_eq!(received.matches("HTTP/1.1 200 OK").count(), 7, "{received}");
}

#[tokio::test]
async fn accepts_bare_line_feeds() {
    let received = exchange(&[
        (b"GET /?a HTTP/1.1\nHost: x\n\n", "<a|>"),
        (b"POST /?\"b\" HTTP/1.1\nHost: x\nContent-Length: 2\n\n\n\n", "<%22b%22|\n\n>"),
        (b"GET /?c HTTP/1.1\nHost: x\n\r\n", "<c|>"),
    ])
    .await;
    assert_eq!(received.matches("HTTP/1.1 200 OK").count(), 3, "{received}");
}

#[tokio::test]
async fn rejects_space_in_url_with_explanation() {
    let received = exchange(&[(b"GET /?query=a b HTTP/1.1\r\nHost: x\r\n\r\n", "}")]).await;
    assert!(received.starts_with("HTTP/1.1 400") && received.contains("%20"), "{received}");
    assert_eq!(received.matches("HTTP/1.1").count(), 1, "{received}");
}

#[test]
fn passes_through_if_framing_is_ambiguous() {
    let passthrough = ParsedHead::Unchanged(ParserState::Passthrough);
    assert_eq!(parse_head(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"), passthrough);
    assert_eq!(parse_head(b"\x16\x03\x01"), passthrough);
    assert_eq!(parse_head(&vec![b'A'; MAX_HEAD_BYTES + 1]), passthrough);
    assert_eq!(parse_head(b"GET / HTTP/1.1\r\nHost"), ParsedHead::Partial);
    let head = |lines: &str| parse_head(format!("POST / HTTP/1.1\r\n{lines}\r\n\r\nab").as_bytes());
    assert_eq!(head("content-length: 5"), ParsedHead::Unchanged(ParserState::Body(3)));
    assert_eq!(head("Content-Length: 2"), ParsedHead::Unchanged(ParserState::Head));
    for lines in [
        "a: b",
        "Content-Length: 1",
        "Content-Length: 2\r\nContent-Length: 2",
        "Expect: 100-continue",
        "Content-Length: +2",
    ] {
        assert_eq!(head(lines), passthrough, "{lines}");
    }
}
