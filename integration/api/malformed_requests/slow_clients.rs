//! Slow and abusive clients on all ports neither block other clients nor leak connections or memory.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tricord_testkit::{Client, Single, eventually, free_ports};

use crate::logs::shippers::finds;
use crate::security::web_config::{https, write_certificate};

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
const LIMIT: Duration = Duration::from_secs(90);
/// Request timeout of the well-behaved client.
const PATIENCE: Duration = Duration::from_secs(15);
/// Limit on the additional server memory that all misbehaving clients may cause.
const MAX_MIB: u64 = 512;

/// The test process also needs one file descriptor per connection.
fn have_files() {
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}

/// Returns the number of open sockets of a process.
fn sockets(pid: u32) -> Result<usize> {
    let files = std::fs::read_dir(format!("/proc/{pid}/fd"))?;
    let links = files.filter_map(|file| std::fs::read_link(file.ok()?.path()).ok());
    Ok(links.filter(|link| link.to_string_lossy().starts_with("socket:")).count())
}

fn mib(pid: u32) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS")?;
    Ok(line.trim().trim_end_matches(" kB").parse::<u64>()? >> 10)
}

async fn begin(address: &str, bytes: &[u8]) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    // The server may close the connection if the request is too large.
    let _ = stream.write_all(bytes).await;
    Ok(stream)
}

/// Waits until the server closes or resets the connection.
async fn is_ended(mut stream: TcpStream) {
    let _ = stream.read_to_end(&mut Vec::new()).await;
}

/// Sends request headers one byte at a time until the server closes the connection.
async fn drip(address: String) -> Result<()> {
    let (mut reader, mut writer) = begin(&address, b"GET / HTTP/1.1\r\nX: ").await?.into_split();
    let dripping = async {
        while writer.write_all(b"x").await.is_ok() {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    };
    let mut answer = Vec::new();
    tokio::select! {
        () = dripping => {}
        _ = reader.read_to_end(&mut answer) => {}
    }
    Ok(())
}

/// Sends the start of a request body, then waits for the server's response to the stall.
async fn stop_in_the_body(address: String) -> Result<()> {
    let head =
        "POST /api/v1/import/prometheus HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\nhalf 1\n";
    let mut stream = begin(&address, head.as_bytes()).await?;
    let mut answer = [0; 10];
    stream.read_exact(&mut answer).await?;
    ensure!(!answer.ends_with(b"2"), "half a body was taken for a whole one");
    Ok(())
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Returns the bytes of an HTTP/2 connection with many requests that are reset immediately, and many whose
/// bodies never arrive.
fn streams() -> Vec<u8> {
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const SETTINGS: u8 = 4;
    let path = b"/api/v1/import/prometheus";
    let post = [&b"\x83\x86\x41\x01x\x04"[..], &[path.len() as u8], path].concat();
    let mut sent = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(SETTINGS, 0, 0, &[])].concat();
    for stream in (1..2000).step_by(2) {
        sent.extend(frame(HEADERS, 0x5, stream, b"\x82\x86\x84\x41\x01x"));
        sent.extend(frame(RESET, 0, stream, &8_u32.to_be_bytes()));
    }
    for stream in (2001..3000).step_by(2) {
        sent.extend(frame(HEADERS, 0x4, stream, &post));
    }
    sent
}

/// Checks that a write and a query succeed in time.
async fn is_served(client: &Client, round: usize) -> Result<()> {
    let started = Instant::now();
    client.import(&format!("round {round}\n")).await.with_context(|| format!("round {round}"))?;
    ensure!(client.value("round", None).await? == round as f64, "round {round} is not there");
    ensure!(started.elapsed() < PATIENCE, "round {round} took {:?}", started.elapsed());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn others_are_served_beside_slow_and_greedy_clients() -> Result<()> {
    let [port] = free_ports()?;
    let syslog = format!("127.0.0.1:{port}");
    let flags = [format!("--syslog-listen={syslog}"), "--ingester-body-timeout=5s".to_owned()];
    let mut tricord = Single::builder(BINARY).flags(flags).start().await?;
    have_files();
    let (pid, client) = (tricord.process().pid(), tricord.client().within(PATIENCE));
    is_served(&client, 0).await?;
    let (sockets_before, mib_before) = (sockets(pid)?, mib(pid)?);

    // Clients that the server must disconnect.
    let mut slow = JoinSet::new();
    // Connections that the test holds until the end.
    let mut held = Vec::new();
    let ports = [tricord.http(), tricord.otlp_http(), tricord.otlp_grpc(), tricord.rpc()];
    for address in ports {
        for _ in 0..50 {
            slow.spawn(drip(address.to_owned()));
        }
        let huge = [b"GET / HTTP/1.1\r\nX: ", &[b'x'; 1 << 20][..]].concat();
        for _ in 0..5 {
            let stream = begin(address, &huge).await?;
            slow.spawn(async move {
                is_ended(stream).await;
                Ok(())
            });
            held.push(begin(address, &streams()).await?);
        }
        for _ in 0..300 {
            held.push(TcpStream::connect(address).await?);
        }
    }
    for address in [tricord.http(), tricord.otlp_http()] {
        for _ in 0..50 {
            slow.spawn(stop_in_the_body(address.to_owned()));
        }
    }
    let unread = b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n".repeat(500);
    for _ in 0..20 {
        held.push(begin(tricord.http(), &unread).await?);
    }
    // Exceed the syslog connection limit.
    for _ in 0..1100 {
        held.push(TcpStream::connect(&syslog).await?);
    }
    let datagrams = UdpSocket::bind("127.0.0.1:0").await?;
    for at in 0..2000_u32 {
        let noise: Vec<u8> = (0..1000).map(|n: u32| (at.wrapping_mul(n) >> 7) as u8).collect();
        let _ = datagrams.send_to(&noise, &syslog).await;
    }
    let mut patient = begin(&syslog, b"<13>1 - host patient - - - at last\n").await?;

    let (started, mut round) = (Instant::now(), 0);
    while !slow.is_empty() {
        round += 1;
        is_served(&client, round).await?;
        while let Some(ended) = slow.try_join_next() {
            ended??;
        }
        ensure!(started.elapsed() < LIMIT, "{} slow clients are never ended", slow.len());
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let taken = mib(pid)?.saturating_sub(mib_before);
    ensure!(taken < MAX_MIB, "{} clients take {taken} MiB", held.len());
    eventually(LIMIT, || finds(&client, "{app_name=\"patient\"}", &["at last"])).await?;

    patient.shutdown().await?;
    drop((held, patient));
    // Allow for the keep-alive connections of the well-behaved client.
    let gone = || async {
        let left = sockets(pid)?.saturating_sub(sockets_before);
        ensure!(left < 10, "{left} connections are left");
        Ok(())
    };
    eventually(LIMIT, gone).await?;
    ensure!(!tricord.log().contains("panicked"), "{}", tricord.log());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn handshakes_that_stop_are_ended_and_keep_nobody_out() -> Result<()> {
    let dir = tempfile::tempdir()?;
    write_certificate(dir.path())?;
    let file = dir.path().join("web.yaml");
    std::fs::write(&file, "")?;
    let flag = format!("--web-config={}", file.display());
    let tricord = Single::builder(BINARY).flags([flag]).start().await?;
    std::fs::write(&file, "tls_server_config:\n  cert_file: cert.pem\n  key_file: key.pem\n")?;
    let (url, client) = (format!("https://{}/health/ready", tricord.http()), https(dir.path())?);
    let ask = || async {
        let answer = client.get(&url).timeout(PATIENCE).send().await?.error_for_status()?;
        answer.text().await.context("no text")
    };
    eventually(LIMIT, ask).await?;

    let mut stopped = JoinSet::new();
    for sent in [&b""[..], b"\x16", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03half"] {
        for _ in 0..50 {
            stopped.spawn(is_ended(begin(tricord.http(), sent).await?));
        }
    }
    let started = Instant::now();
    while !stopped.is_empty() {
        ask().await?;
        while stopped.try_join_next().is_some() {}
        ensure!(started.elapsed() < LIMIT, "{} handshakes are never ended", stopped.len());
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}
