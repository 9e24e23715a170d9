//! Decompression bombs and invalid, oversized or truncated bodies get a clear error, and the server keeps
//! running.

mod slow_clients;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{SingleProcess, TestClient};

use crate::BINARY;

const PROTOBUF: (&str, &str) = ("Content-Type", "application/x-protobuf");
const JSON: (&str, &str) = ("Content-Type", "application/json");
const SNAPPY: (&str, &str) = ("Content-Encoding", "snappy");
const GZIP: (&str, &str) = ("Content-Encoding", "gzip");
const ZSTD: (&str, &str) = ("Content-Encoding", "zstd");

/// The decompressed size of a bomb, far above every limit.
const BOMB_BYTES: usize = 1 << 30;

fn gzip_bomb() -> Result<Vec<u8>> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    let zeros = vec![0; 1 << 20];
    for _ in 0..BOMB_BYTES >> 20 {
        encoder.write_all(&zeros)?;
    }
    Ok(encoder.finish()?)
}

fn zstd_bomb() -> Result<Vec<u8>> {
    let mut encoder = zstd::stream::Encoder::new(Vec::new(), 1)?;
    let zeros = vec![0; 1 << 20];
    for _ in 0..BOMB_BYTES >> 20 {
        encoder.write_all(&zeros)?;
    }
    Ok(encoder.finish()?)
}

/// Returns a Snappy block that declares 4 GiB but contains no data.
fn snappy_bomb() -> Vec<u8> {
    vec![0xff, 0xff, 0xff, 0xff, 0x0f, 0x00]
}

/// Returns JSON that is nested deeply enough to overflow the stack of a recursive decoder.
fn deeply_nested_json() -> String {
    let nested = "{\"arrayValue\":{\"values\":[".repeat(20_000);
    format!("{{\"resourceSpans\":[{{\"resource\":{{\"attributes\":[{{\"key\":\"a\",\"value\":{nested}")
}

async fn check_rejected(
    client: &TestClient,
    path: &str,
    headers: &[(&str, &str)],
    body: Vec<u8>,
    expected: &[u16],
) -> Result<()> {
    let description = format!("{path} {headers:?}, {} bytes", body.len());
    let response = client.post(path, headers, body).await.with_context(|| description.clone())?;
    ensure!(expected.contains(&response.status), "{description}: {} {}", response.status, response.text());
    ensure!(!response.body.is_empty(), "{description}: the response has no error message");
    // The OTLP port has no health endpoint, so any response counts as proof that the server is running.
    client.get("/", &[]).await.map(|_| ()).with_context(|| format!("after {description}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_malformed_bodies_without_crashing() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let (client, otlp) = (tricord.client(), TestClient::new(tricord.otlp_http()));
    client.import("before 1\n").await?;
    let garbage: Vec<u8> = (0..100_000u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect();

    let write = "/api/v1/write";
    check_rejected(&client, write, &[PROTOBUF, SNAPPY], snappy_bomb(), &[400, 413]).await?;
    check_rejected(&client, write, &[PROTOBUF, SNAPPY], garbage.clone(), &[400, 413]).await?;
    check_rejected(
        &client,
        write,
        &[PROTOBUF, SNAPPY],
        snap::raw::Encoder::new().compress_vec(&garbage)?,
        &[400],
    )
    .await?;
    check_rejected(&client, write, &[JSON, SNAPPY], vec![1], &[415]).await?;
    check_rejected(&client, write, &[PROTOBUF, GZIP], vec![1], &[415]).await?;
    for path in ["/v1/metrics", "/v1/traces"] {
        check_rejected(&otlp, path, &[PROTOBUF, GZIP], gzip_bomb()?, &[413]).await?;
        check_rejected(&otlp, path, &[PROTOBUF, ZSTD], zstd_bomb()?, &[413]).await?;
        check_rejected(&otlp, path, &[PROTOBUF], garbage.clone(), &[400]).await?;
        check_rejected(&otlp, path, &[JSON], garbage.clone(), &[400]).await?;
        check_rejected(&otlp, path, &[("Content-Type", "text/csv")], vec![b'a'], &[415]).await?;
        check_rejected(&otlp, path, &[PROTOBUF, GZIP], garbage.clone(), &[400]).await?;
        check_rejected(&otlp, path, &[PROTOBUF], vec![0; 80 << 20], &[413]).await?;
    }
    check_rejected(&otlp, "/v1/traces", &[JSON], deeply_nested_json().into_bytes(), &[400]).await?;
    check_rejected(&client, "/api/v1/import/prometheus", &[], b"} not { a metric\n".to_vec(), &[400]).await?;
    let nested = "(".repeat(200_000);
    let response = client.post_form("/api/v1/query", &[("query", &nested)]).await?;
    ensure!(response.status == 400, "deep query: {} {}", response.status, response.text());

    check_truncated_body_rejected(tricord.http())?;
    ensure!(client.value("before", None).await? == 1.0, "existing data was lost");
    Ok(())
}

/// Closes the connection in the middle of a request body, and checks that the request does not succeed.
fn check_truncated_body_rejected(address: &str) -> Result<()> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(20)))?;
    let head =
        "POST /api/v1/import/prometheus HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000\r\n\r\nhalf 1\n";
    stream.write_all(head.as_bytes())?;
    stream.shutdown(std::net::Shutdown::Write)?;
    let mut response = Vec::new();
    // An error status and a closed connection are both acceptable.
    let _ = stream.read_to_end(&mut response);
    ensure!(!String::from_utf8_lossy(&response).starts_with("HTTP/1.1 2"), "a truncated body was accepted");
    Ok(())
}
