//! Tests that a revoked credential ends its open connections, and no others.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tricord_testkit::SingleProcess;

use super::browsers::{send, write_auth_files};
use super::identity_provider::MockProvider;
use super::sessions::{QUERY_PATH, SESSION_PATH, UI_HEADER, sign_in};
use super::whoami::basic_auth;
use crate::BINARY;

/// This is less than the time after which the server closes any of these connections for another reason.
const TIMEOUT: Duration = Duration::from_secs(30);
const HTTP_TAIL: &str = "GET /api/v1/logs/tail?query=%7Bjob%3D%22a%22%7D";
const WEBSOCKET_TAIL: &str = "GET /loki/api/v1/tail?query=%7Bjob%3D%22a%22%7D";
const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
    Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==";

/// Reads until `text` arrives, and fails if the connection ends first.
async fn expect_text(stream: &mut TcpStream, text: &str) -> Result<()> {
    let mut received = Vec::new();
    while !String::from_utf8_lossy(&received).contains(text) {
        let result = timeout(TIMEOUT, stream.read_buf(&mut received)).await;
        ensure!(matches!(result, Ok(Ok(1..))), "no {text:?} in {}", String::from_utf8_lossy(&received));
    }
    Ok(())
}

async fn expect_end(mut stream: TcpStream, limit: Duration) -> Result<()> {
    timeout(limit, stream.read_to_end(&mut Vec::new())).await.context("the connection is still open")??;
    Ok(())
}

/// Sends the head of a request, and waits for the status.
async fn open(address: &str, request: &str, headers: &[&str], status: u16) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    let head = format!("{request} HTTP/1.1\r\nHost: {address}\r\n{}\r\n\r\n", headers.join("\r\n"));
    stream.write_all(head.as_bytes()).await?;

    expect_text(&mut stream, &format!("HTTP/1.1 {status}")).await?;
    Ok(stream)
}

#[tokio::test(flavor = "multi_thread")]
async fn revocation_ends_tails_uploads_and_agent_sockets() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let flags = write_auth_files(dir.path())?;
    let access = dir.path().join("access.yaml");
    std::fs::write(&access, std::fs::read_to_string(&access)?.replace("[tricord]", "[shop]"))?;
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let address = tricord.http();

    let cookie = sign_in(address, &basic_auth("operator")).await?;
    let session = format!("Cookie: {cookie}\r\nX-Tricord-UI: https");
    let operator = format!("Authorization: {}", basic_auth("operator"));
    let reader = format!("Authorization: {}\r\nX-Scope-OrgID: shop", basic_auth("reader"));
    let writer = "Authorization: Bearer abc";

    let mut kept = open(address, WEBSOCKET_TAIL, &[&operator, UPGRADE], 101).await?;
    let upload_headers = [writer, "Content-Length: 100", "Expect: 100-continue"];
    let mut upload = open(address, "POST /api/v1/import/prometheus", &upload_headers, 100).await?;
    let revoked = [
        ("WebSocket tail", open(address, WEBSOCKET_TAIL, &[&reader, UPGRADE], 101).await?),
        ("HTTP tail", open(address, HTTP_TAIL, &[&session], 200).await?),
        ("OpAMP", open(address, "GET /v1/opamp", &[writer, UPGRADE], 101).await?),
    ];

    send(address, "DELETE", SESSION_PATH, &[UI_HEADER, ("Cookie", &cookie)]).await?.success()?;
    std::fs::write(access, "users: {operator: {tenants: ['*'], rights: [read, write]}}")?;

    for (name, stream) in revoked {
        expect_end(stream, TIMEOUT).await.context(name)?;
    }
    expect_text(&mut upload, "HTTP/1.1 503").await?;

    let client = tricord.client().with_basic_auth("operator", "secret");
    client.push_line(&[("job", "a")], tricord_runtime::now_ms() * 1_000_000, "still open").await?;
    timeout(TIMEOUT, expect_text(&mut kept, "still open")).await?
}

#[tokio::test(flavor = "multi_thread")]
async fn first_user_ends_anonymous_connections() -> Result<()> {
    let dir = tempfile::tempdir()?;
    write_auth_files(dir.path())?;
    let file = dir.path().join("open.yaml");
    std::fs::write(&file, "{}")?;
    let tricord =
        SingleProcess::builder(BINARY).flags([format!("--web-config={}", file.display())]).start().await?;
    let tail = open(tricord.http(), WEBSOCKET_TAIL, &[UPGRADE], 101).await?;

    std::fs::rename(dir.path().join("web.yaml"), file)?;
    expect_end(tail, TIMEOUT).await
}

#[cfg(feature = "sql")]
#[tokio::test(flavor = "multi_thread")]
async fn revocation_ends_a_postgres_connection() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let [port] = tricord_testkit::free_ports()?;
    let flags =
        write_auth_files(dir.path())?.into_iter().chain([format!("--postgres-listen=127.0.0.1:{port}")]);
    let _tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;

    // These are the startup message and the password. The server ends its response with ReadyForQuery.
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
    stream.write_all(b"\0\0\0\x23\0\x03\0\0user\0reader\0database\0shop\0\0").await?;
    stream.write_all(b"p\0\0\0\x0bsecret\0").await?;
    expect_text(&mut stream, "Z\0\0\0\x05I").await?;

    std::fs::write(dir.path().join("access.yaml"), "users: {reader: {tenants: [pay], rights: [read]}}")?;
    expect_text(&mut stream, "is denied").await?;
    expect_end(stream, TIMEOUT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn withdrawn_signing_key_ends_a_tail_without_further_requests() -> Result<()> {
    let provider =
        MockProvider::start(&["{claim: sub, value: '1', tenants: [shop], rights: [read]}"]).await?;
    let address = provider.tricord.http();
    let bearer = format!("Bearer {}", provider.token(json!({}))?);
    let tail = open(address, WEBSOCKET_TAIL, &[&format!("Authorization: {bearer}"), UPGRADE], 101).await?;

    // The keys are refreshed once a minute.
    provider.respond("/keys", [json!({"keys": []})]);
    expect_end(tail, Duration::from_secs(60) + TIMEOUT).await?;

    let status = send(address, "GET", QUERY_PATH, &[("Authorization", &bearer)]).await?.status;
    ensure!(status == 401, "{status}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tail_of_the_default_tenant_ends_when_its_user_gets_another_tenant() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let tricord = SingleProcess::builder(BINARY).flags(write_auth_files(dir.path())?).start().await?;
    let operator = format!("Authorization: {}", basic_auth("operator"));
    let tail = open(tricord.http(), WEBSOCKET_TAIL, &[&operator, UPGRADE], 101).await?;

    std::fs::write(dir.path().join("access.yaml"), "users: {operator: {tenants: [pay], rights: [read]}}")?;
    expect_end(tail, TIMEOUT).await
}
