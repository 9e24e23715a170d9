//! Slow and abusive clients on all ports neither block other clients nor leak connections or memory.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tricord_testkit::{SingleProcess, TestClient, eventually, free_ports};

use crate::BINARY;
use crate::logs::shippers::check_lines;
use crate::process_memory::memory_mib;
use crate::security::web_config::{https_client, write_certificate};

const TIMEOUT: Duration = Duration::from_secs(90);
/// Request timeout of the well-behaved client.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Limit on the additional server memory that all misbehaving clients may cause.
const MAX_MEMORY_GROWTH_MIB: u64 = 512;

/// The test process also needs one file descriptor per connection.
fn raise_open_file_limit() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}

/// Returns the number of open sockets of a process.
fn socket_count(pid: u32) -> Result<usize> {
    let files = std::fs::read_dir(format!("/proc/{pid}/fd"))?;
    let links = files.filter_map(|file| std::fs::read_link(file.ok()?.path()).ok());
    Ok(links.filter(|link| link.to_string_lossy().starts_with("socket:")).count())
}

async fn connect_and_send(address: &str, bytes: &[u8]) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    // The server may close the connection if the request is too large.
    let _ = stream.write_all(bytes).await;
    Ok(stream)
}

/// Waits until the server closes or resets the connection.
async fn wait_until_closed(mut stream: TcpStream) {
    let _ = stream.read_to_end(&mut Vec::new()).await;
}

/// Sends request headers one byte at a time until the server closes the connection.
async fn send_headers_slowly(address: String) -> Result<()> {
    let (mut reader, mut writer) = connect_and_send(&address, b"GET / HTTP/1.1\r\nX: ").await?.into_split();
    let sending = async {
        while writer.write_all(b"x").await.is_ok() {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    let mut response = Vec::new();
    tokio::select! {
        () = sending => {}
        _ = reader.read_to_end(&mut response) => {}
    }
    Ok(())
}

/// Sends the start of a request body, then waits for the server's response to the stall.
async fn stall_in_body(address: String) -> Result<()> {
    let head = "POST /api/v1/import/prometheus HTTP/1.1\r\nHost: localhost\r\nContent-Length: 1000000\r\n\r\nhalf 1\n";
    let mut stream = connect_and_send(&address, head.as_bytes()).await?;
    let mut response = [0; 10];
    stream.read_exact(&mut response).await?;
    ensure!(!response.ends_with(b"2"), "a truncated body was accepted");
    Ok(())
}

fn http2_frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Returns the bytes of an HTTP/2 connection with many requests that are reset immediately, and many whose
/// bodies never arrive.
fn http2_stream_flood() -> Vec<u8> {
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const SETTINGS: u8 = 4;
    let path = b"/api/v1/import/prometheus";
    let post = [&b"\x83\x86\x41\x01x\x04"[..], &[path.len() as u8], path].concat();
    let mut bytes = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), http2_frame(SETTINGS, 0, 0, &[])].concat();
    for stream in (1..2000).step_by(2) {
        bytes.extend(http2_frame(HEADERS, 0x5, stream, b"\x82\x86\x84\x41\x01x"));
        bytes.extend(http2_frame(RESET, 0, stream, &8_u32.to_be_bytes()));
    }
    for stream in (2001..3000).step_by(2) {
        bytes.extend(http2_frame(HEADERS, 0x4, stream, &post));
    }
    bytes
}

/// Checks that a write and a query succeed in time.
async fn check_served(client: &TestClient, round: usize) -> Result<()> {
    let started = Instant::now();
    client.import(&format!("round {round}\n")).await.with_context(|| format!("round {round}"))?;
    ensure!(client.value("round", None).await? == round as f64, "the sample of round {round} is missing");
    ensure!(started.elapsed() < REQUEST_TIMEOUT, "round {round} took {:?}", started.elapsed());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_and_abusive_clients_do_not_block_others() -> Result<()> {
    let [port] = free_ports()?;
    let syslog = format!("127.0.0.1:{port}");
    let flags = [format!("--syslog-listen={syslog}"), "--ingester-body-timeout=5s".to_owned()];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    raise_open_file_limit();
    let (pid, client) = (tricord.process().pid(), tricord.client().with_timeout(REQUEST_TIMEOUT));
    check_served(&client, 0).await?;
    let (sockets_before, mib_before) = (socket_count(pid)?, memory_mib(pid, "VmRSS")?);

    // Clients that the server must disconnect.
    let mut slow_clients = JoinSet::new();
    // Connections that the test holds until the end.
    let mut open_connections = Vec::new();
    let addresses = [tricord.http(), tricord.otlp_http(), tricord.otlp_grpc(), tricord.rpc()];
    for address in addresses {
        for _ in 0..50 {
            slow_clients.spawn(send_headers_slowly(address.to_owned()));
        }
        let oversized_header = [b"GET / HTTP/1.1\r\nX: ", &[b'x'; 1 << 20][..]].concat();
        for _ in 0..5 {
            let stream = connect_and_send(address, &oversized_header).await?;
            slow_clients.spawn(async move {
                wait_until_closed(stream).await;
                Ok(())
            });
            open_connections.push(connect_and_send(address, &http2_stream_flood()).await?);
        }
        for _ in 0..300 {
            open_connections.push(TcpStream::connect(address).await?);
        }
    }
    for address in [tricord.http(), tricord.otlp_http()] {
        for _ in 0..50 {
            slow_clients.spawn(stall_in_body(address.to_owned()));
        }
    }
    // These clients never read their responses.
    let pipelined_requests = b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(500);
    for _ in 0..20 {
        open_connections.push(connect_and_send(tricord.http(), &pipelined_requests).await?);
    }
    // Exceed the syslog connection limit.
    for _ in 0..1100 {
        open_connections.push(TcpStream::connect(&syslog).await?);
    }
    let datagrams = UdpSocket::bind("127.0.0.1:0").await?;
    for index in 0..2000_u32 {
        let noise: Vec<u8> = (0..1000).map(|n: u32| (index.wrapping_mul(n) >> 7) as u8).collect();
        let _ = datagrams.send_to(&noise, &syslog).await;
    }
    let mut queued_client = connect_and_send(&syslog, b"<13>1 - host patient - - - at last\n").await?;

    let (started, mut round) = (Instant::now(), 0);
    while !slow_clients.is_empty() {
        round += 1;
        check_served(&client, round).await?;
        while let Some(result) = slow_clients.try_join_next() {
            result??;
        }
        ensure!(started.elapsed() < TIMEOUT, "{} slow clients were never disconnected", slow_clients.len());
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let growth_mib = memory_mib(pid, "VmRSS")?.saturating_sub(mib_before);
    ensure!(
        growth_mib < MAX_MEMORY_GROWTH_MIB,
        "{} clients use {growth_mib} MiB of server memory",
        open_connections.len()
    );
    eventually(TIMEOUT, || check_lines(&client, "{app_name=\"patient\"}", &["at last"])).await?;

    queued_client.shutdown().await?;
    drop((open_connections, queued_client));
    // Allow for the keep-alive connections of the well-behaved client.
    let connections_closed = || async {
        let remaining = socket_count(pid)?.saturating_sub(sockets_before);
        ensure!(remaining < 10, "{remaining} connections are still open");
        Ok(())
    };
    eventually(TIMEOUT, connections_closed).await?;
    ensure!(!tricord.log().contains("panicked"), "{}", tricord.log());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_tls_handshakes_time_out_without_blocking_others() -> Result<()> {
    let dir = tempfile::tempdir()?;
    write_certificate(dir.path())?;
    let file = dir.path().join("web.yaml");
    std::fs::write(&file, "")?;
    let flag = format!("--web-config={}", file.display());
    let tricord = SingleProcess::builder(BINARY).flags([flag]).start().await?;
    std::fs::write(&file, "tls_server_config:\n  cert_file: cert.pem\n  key_file: key.pem\n")?;
    let (url, client) = (format!("https://{}/health/ready", tricord.http()), https_client(dir.path())?);
    let check_ready = || async {
        let response = client.get(&url).timeout(REQUEST_TIMEOUT).send().await?.error_for_status()?;
        response.text().await.context("cannot read the response body")
    };
    eventually(TIMEOUT, check_ready).await?;

    let mut stalled = JoinSet::new();
    for bytes in [&b""[..], b"\x16", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03half"] {
        for _ in 0..50 {
            stalled.spawn(wait_until_closed(connect_and_send(tricord.http(), bytes).await?));
        }
    }
    let started = Instant::now();
    while !stalled.is_empty() {
        check_ready().await?;
        while stalled.try_join_next().is_some() {}
        ensure!(started.elapsed() < TIMEOUT, "{} stalled handshakes never timed out", stalled.len());
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}
