//! Seeded differential tests: random request streams go through hyper with and without the filter.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, Method, Request, Response, StatusCode, Version, header};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use percent_encoding::percent_decode;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio_util::io::StreamReader;

use super::RequestLineFilter;

const CASE_COUNT: u64 = 4_000;

/// Request targets before and after the filter. hyper accepts the first [`VALID_TARGET_COUNT`] unescaped.
const TARGETS: [(&[u8], &[u8]); 8] = [
    (b"/", b"/"),
    (b"/a?b=%20{c}", b"/a?b=%20{c}"),
    (b"/?\xc3\xa4", b"/?\xc3\xa4"),
    (b"/\"a\"", b"/%22a%22"),
    (b"/?`a`", b"/?%60a%60"),
    (b"/?a=\"b\"", b"/?a=%22b%22"),
    (b"/?<\xc3\xa4>", b"/?%3C\xc3\xa4%3E"),
    (b"/?\xff\x7f", b"/?%FF%7F"),
];
const VALID_TARGET_COUNT: usize = 5;

/// Body fragments that a filter with a framing bug would mistake for a request.
const BODY_FRAGMENTS: [&[u8]; 6] = [
    b"GET /\"x\" HTTP/1.1\r\n\r\n",
    b"GET /a b HTTP/1.1\n\n",
    b"POST /<> HTTP/1.1\r\nContent-Length: 3\r\n\r\n",
    b"\r\n",
    b"0\r\n\r\n",
    b"\"\xff",
];

fn pick<T: Copy>(rng: &mut SmallRng, items: &[T]) -> T {
    items[rng.random_range(0..items.len())]
}

fn line_end(rng: &mut SmallRng) -> &'static str {
    pick(rng, &["\r\n", "\r\n", "\n"])
}

/// A generated request, as sent and with its target escaped.
struct GeneratedRequest {
    raw: Vec<u8>,
    escaped: Vec<u8>,
}

fn generate_request(rng: &mut SmallRng, targets: &[(&[u8], &[u8])]) -> GeneratedRequest {
    let mut body = Vec::new();
    for _ in 0..rng.random_range(0..4) {
        body.extend_from_slice(pick(rng, &BODY_FRAGMENTS));
    }
    let length = format!("Content-Length: {}", body.len());
    let chunked = "Transfer-Encoding: chunked".to_owned();
    let mut method = pick(rng, &["GET ", "POST ", "PUT "]);
    let headers = match rng.random_range(0..20) {
        0 => vec![chunked.clone()],
        1 => vec!["Content-Length: 1".to_owned(), chunked.clone()],
        2 => vec![length.clone(), length],
        3 => vec![length, "Expect: 100-continue".to_owned()],
        4 => vec![format!("content-LENGTH:\t 0{} ", body.len())],
        // After an upgrade or CONNECT, `body` is the start of the tunnel.
        5 => vec!["Connection: upgrade".to_owned(), "Upgrade: websocket".to_owned()],
        6 => {
            method = "CONNECT ";
            vec![]
        }
        7..=10 => {
            body.clear();
            vec![]
        }
        _ => vec!["X-Content-Length: 1".to_owned(), length],
    };
    if headers.contains(&chunked) {
        let mut encoded = Vec::new();
        for chunk in body.chunks(rng.random_range(1..60)) {
            encoded.extend([format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, &b"\r\n"[..]].concat());
        }
        encoded.extend_from_slice(b"0\r\n\r\n");
        body = encoded;
    }
    let blank_line = if rng.random_bool(0.03) { line_end(rng) } else { "" };
    let start = [blank_line, method].concat();
    let mut rest = if rng.random_bool(0.03) { " HTTP/1.0" } else { " HTTP/1.1" }.to_owned();
    for line in headers.iter().map(String::as_str).chain(["Host: x", ""]) {
        rest.extend([line_end(rng), line]);
    }
    rest.push_str(line_end(rng));
    let with_target = |target: &[u8]| [start.as_bytes(), target, rest.as_bytes(), &body[..]].concat();
    let (raw, escaped) = pick(rng, targets);
    GeneratedRequest { raw: with_target(raw), escaped: with_target(escaped) }
}

fn generate_requests(rng: &mut SmallRng, targets: &[(&[u8], &[u8])]) -> Vec<GeneratedRequest> {
    let count: usize = rng.random_range(1..=5);
    (0..count).map(|_| generate_request(rng, targets)).collect()
}

/// Inserts, removes or replaces one byte.
fn mutate(rng: &mut SmallRng, bytes: &mut Vec<u8>) {
    let (offset, byte) = (rng.random_range(0..bytes.len()), pick(rng, b"\r\n\t :\"+019\0"));
    match rng.random_range(0..3) {
        0 => bytes.insert(offset, byte),
        1 => _ = bytes.remove(offset),
        _ => bytes[offset] = byte,
    }
}

/// Splits requests into reads of random sizes. Most reads stop at the end of a request, because the filter
/// passes everything through after a read that spans two.
fn split_into_reads(rng: &mut SmallRng, requests: &[GeneratedRequest]) -> Vec<Bytes> {
    let max_size: usize = pick(rng, &[1, 7, 60, 2_000]);
    let (mut reads, mut pending) = (Vec::new(), Vec::new());
    for (index, request) in requests.iter().enumerate() {
        pending.extend_from_slice(&request.raw);
        if index + 1 == requests.len() || rng.random_bool(0.8) {
            let mut bytes = Bytes::from(std::mem::take(&mut pending));
            while !bytes.is_empty() {
                let size = rng.random_range(1..=max_size).min(bytes.len());
                reads.push(bytes.split_to(size));
            }
        }
    }
    reads
}

/// Returns an in-memory socket that yields `reads` one by one and discards writes.
fn socket(reads: Vec<Bytes>) -> impl AsyncRead + AsyncWrite + Unpin + Send + 'static {
    let reads = futures::stream::iter(reads.into_iter().map(Ok::<Bytes, io::Error>));
    tokio::io::join(StreamReader::new(reads), tokio::io::sink())
}

#[derive(Debug, PartialEq)]
struct ParsedRequest {
    method: Method,
    /// Percent-decoded, because the filter also escapes a quote in the path and a backtick in the query,
    /// which hyper accepts.
    target: Vec<u8>,
    version: Version,
    headers: HeaderMap,
    /// `None` if the body is malformed or truncated.
    body: Option<Bytes>,
}

/// Returns the requests that hyper parses and the bytes after an upgrade, or `None` if it rejects the stream.
async fn parse_with_hyper(
    socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Option<(Vec<ParsedRequest>, Vec<u8>)> {
    let requests = Arc::new(Mutex::new(Vec::<ParsedRequest>::new()));
    let upgrade = Arc::new(Mutex::new(None::<hyper::upgrade::OnUpgrade>));
    let shared = (Arc::clone(&requests), Arc::clone(&upgrade));
    let service = service_fn(move |mut request: Request<Incoming>| {
        let (requests, upgrade) = shared.clone();
        *upgrade.lock() = Some(hyper::upgrade::on(&mut request));
        let mut response = Response::new(Body::empty());
        if request.headers().contains_key(header::UPGRADE) {
            *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        }
        async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await.ok().map(|body| body.to_bytes());
            let target = percent_decode(head.uri.to_string().as_bytes()).collect();
            let (method, version, headers) = (head.method, head.version, head.headers);
            requests.lock().push(ParsedRequest { method, target, version, headers, body });
            Ok::<_, Infallible>(response)
        }
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // The socket reaches its end before the last response is written.
    builder.http1().half_close(true);
    builder.serve_connection_with_upgrades(TokioIo::new(socket), service).await.ok()?;
    let (upgrade, mut tunnel) = (upgrade.lock().take(), Vec::new());
    if let Ok(upgraded) = upgrade?.await {
        TokioIo::new(upgraded).read_to_end(&mut tunnel).await.unwrap();
    }
    let requests = std::mem::take(&mut *requests.lock());
    requests.iter().all(|request| request.body.is_some()).then_some((requests, tunnel))
}

#[tokio::test]
async fn filter_preserves_parse_of_valid_streams() {
    let mut accepted = 0;
    for seed in 0..CASE_COUNT {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let mut requests = generate_requests(rng, &TARGETS[..VALID_TARGET_COUNT]);
        for request in &mut requests {
            if rng.random_bool(0.2) {
                mutate(rng, &mut request.raw);
            }
        }
        let reads = split_into_reads(rng, &requests);
        let Some(expected) = parse_with_hyper(socket(reads.clone())).await else { continue };
        let actual = parse_with_hyper(RequestLineFilter::new(socket(reads.clone()))).await;
        assert_eq!(actual, Some(expected), "seed {seed}: {reads:?}");
        accepted += 1;
    }
    assert!(accepted > CASE_COUNT / 3, "hyper accepted only {accepted} streams");
}

#[tokio::test]
async fn filter_changes_only_request_targets() {
    let mut escaped_after_first = 0;
    for seed in 0..CASE_COUNT {
        let rng = &mut SmallRng::seed_from_u64(seed);
        let requests = generate_requests(rng, &TARGETS);
        let reads = split_into_reads(rng, &requests);
        let mut output = Vec::new();
        RequestLineFilter::new(socket(reads.clone())).read_to_end(&mut output).await.unwrap();
        let mut rest = &output[..];
        for (index, GeneratedRequest { raw, escaped }) in requests.iter().enumerate() {
            let is_escaped = !rest.starts_with(raw);
            let expected = if is_escaped { escaped } else { raw };
            assert!(rest.starts_with(expected), "seed {seed}, request {index}: {reads:?}");
            rest = &rest[expected.len()..];
            escaped_after_first += u64::from(is_escaped && index > 0);
        }
        assert!(rest.is_empty(), "seed {seed}: {reads:?}");
    }
    assert!(escaped_after_first > CASE_COUNT / 10, "only {escaped_after_first} later requests were escaped");
}
