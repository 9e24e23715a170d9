//! Tests of the cost of large responses: memory held for clients that stop reading, and work saved by the
//! `limit` parameter. Large traces are tested in `traces/large_traces.rs`.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{SingleProcess, TestStream, now_ns};

use crate::BINARY;
use crate::process_memory::memory_mib;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns `count` series with one sample each, in the text exposition format.
fn series_text(count: usize) -> String {
    (0..count)
        .map(|index| format!("many{{place=\"{index:06}\",pad=\"{}\"}} {index}\n", "x".repeat(80)))
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_clients_use_bounded_memory() -> Result<()> {
    let mut tricord = SingleProcess::builder(BINARY).flags(["--memory-limit=256MiB"]).start().await?;
    let client = tricord.client();
    client.import(&series_text(1_000)).await?;
    // Each response is about 20 MB, because the lookback repeats every sample at each of the 961 steps.
    let now_s = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_secs();
    let path = format!("/api/v1/query_range?query=many&start={now_s}&end={}&step=0.25", now_s + 240);
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let mut stalled = Vec::new();
    for _ in 0..60 {
        let mut stream = TcpStream::connect(tricord.http())?;
        stream.write_all(request.as_bytes())?;
        stalled.push(stream);
    }
    // Each client gets either its response or a 503 because the memory budget is exhausted.
    let (mut accepted, mut rejected) = (0, 0);
    for stream in &mut stalled {
        stream.set_read_timeout(Some(TIMEOUT))?;
        let mut head = [0; 12];
        stream.read_exact(&mut head)?;
        match &head[9..] {
            b"200" => accepted += 1,
            b"503" => rejected += 1,
            other => anyhow::bail!("status {}", String::from_utf8_lossy(other)),
        }
    }
    ensure!(accepted > 0 && rejected > 0, "{accepted} requests were accepted, {rejected} rejected");
    let reserved = client.metric_value("tricord_proxy_memory_bytes").await?;
    ensure!(reserved > 0.0 && reserved <= f64::from(64 << 20), "responses hold {reserved} bytes");
    let peak = memory_mib(tricord.process().pid(), "VmHWM")?;
    ensure!(peak < 700, "{peak} MiB were resident");
    ensure!(client.value("count(many)", None).await? == 1_000.0, "other queries must keep working");
    drop(stalled);
    client.wait_for_metric(TIMEOUT, "tricord_proxy_memory_bytes", 0.0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn limit_parameter_reduces_samples_read_and_bytes_sent() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    client.import(&series_text(20_000)).await?;
    let measure = async |query: &str, limit: &str| -> Result<(u64, u64, Vec<String>)> {
        let counts = async || {
            let samples = client.metric_value("tricord_proxy_samples_read_total").await?;
            Ok::<_, anyhow::Error>((samples, client.metric_value("tricord_proxy_partial_bytes_total").await?))
        };
        let before = counts().await?;
        let response = client.get_json("/api/v1/query", &[("query", query), ("limit", limit)]).await?;
        let after = counts().await?;
        let found = response["data"]["result"].as_array().context("result is not an array")?;
        let label_values =
            found.iter().map(|series| series["metric"]["place"].as_str().unwrap_or_default().to_owned());
        ensure!(response["warnings"].is_null() == (limit == "0"), "{}", response["warnings"]);
        Ok(((after.0 - before.0) as u64, (after.1 - before.1) as u64, label_values.collect()))
    };
    for (is_computed, query) in [(false, "many"), (false, "many[5m]"), (true, "many * 2"), (true, "-many")] {
        let (samples, bytes, unlimited) = measure(query, "0").await?;
        ensure!(
            samples == 20_000 && unlimited.len() == 20_000,
            "{query}: {samples} samples, {} series",
            unlimited.len()
        );
        let (limited_samples, limited_bytes, limited) = measure(query, "5").await?;
        ensure!(limited == unlimited[..5], "{query}: {limited:?}");
        ensure!(limited_bytes < bytes / 100, "{query}: {limited_bytes} bytes with a limit, {bytes} without");
        ensure!(
            is_computed || limited_samples < samples / 10,
            "{query}: {limited_samples} samples were read"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_tail_keeps_its_lines_reserved() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    let start_ns = now_ns() - 60_000_000_000;
    let lines = (0..1_000).map(|line| (start_ns + line, "x".repeat(100)));
    client.push_logs(&[TestStream::new(&[("app", "a")]).with_lines(lines)]).await?;

    // The template expands the lines to 20 MB, which exceeds the socket buffers.
    let query = "%7Bapp=%22a%22%7D%7Cline_format+%22%7B%7Brepeat+200+__line__%7D%7D%22";
    let request =
        format!("GET /api/v1/logs/tail?limit=1000&query={query} HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let mut stream = TcpStream::connect(tricord.http())?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(request.as_bytes())?;
    stream.read_exact(&mut [0; 4096])?;

    let reserved = client.metric_value("tricord_proxy_memory_bytes").await?;
    ensure!(reserved >= 20e6, "the tail holds {reserved} bytes");

    drop(stream);
    client.wait_for_metric(TIMEOUT, "tricord_proxy_memory_bytes", 0.0).await
}
