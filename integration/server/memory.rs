//! Tests of the cost of large responses: memory held for clients that stop reading, and work saved by the
//! `limit` parameter. Large traces are tested in `traces/large_traces.rs`.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{Client, Single, eventually};

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
const LIMIT: Duration = Duration::from_secs(60);

/// Returns the value of one series from `/metrics`.
pub(crate) async fn metric(client: &Client, name: &str) -> Result<f64> {
    let text = client.get("/metrics", &[]).await?.success()?.text();
    let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.with_context(|| format!("no metric {name}"))?.trim().parse().context("no number")
}

/// Returns the peak resident memory of a process, in MiB.
fn peak_mib(pid: u32) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("no VmHWM")?;
    Ok(line.trim().trim_end_matches(" kB").parse::<u64>()? >> 10)
}

/// Returns `count` series with one sample each, in the text exposition format.
fn series(count: usize) -> String {
    (0..count).map(|at| format!("many{{place=\"{at:06}\",pad=\"{}\"}} {at}\n", "x".repeat(80))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_stop_reading_take_a_bounded_part_of_memory() -> Result<()> {
    let mut tricord = Single::builder(BINARY).flags(["--memory-limit=256MiB"]).start().await?;
    let client = tricord.client();
    client.import(&series(1_000)).await?;
    // Each response is about 20 MB, because the lookback repeats every sample at each of the 961 steps.
    let now_s = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_secs();
    let path = format!("/api/v1/query_range?query=many&start={now_s}&end={}&step=0.25", now_s + 240);
    let request = format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n");
    let mut stalled = Vec::new();
    for _ in 0..60 {
        let mut stream = TcpStream::connect(tricord.http())?;
        stream.write_all(request.as_bytes())?;
        stalled.push(stream);
    }
    // Each client gets either its response or a 503 because the memory budget is exhausted.
    let (mut answered, mut refused) = (0, 0);
    for stream in &mut stalled {
        stream.set_read_timeout(Some(LIMIT))?;
        let mut head = [0; 12];
        stream.read_exact(&mut head)?;
        match &head[9..] {
            b"200" => answered += 1,
            b"503" => refused += 1,
            other => anyhow::bail!("status {}", String::from_utf8_lossy(other)),
        }
    }
    ensure!(answered > 0 && refused > 0, "{answered} are answered, {refused} refused");
    let held = metric(&client, "tricord_proxy_memory_bytes").await?;
    ensure!(held > 0.0 && held <= f64::from(64 << 20), "answers hold {held} bytes");
    let peak = peak_mib(tricord.process().pid())?;
    ensure!(peak < 700, "{peak} MiB were resident");
    ensure!(client.value("count(many)", None).await? == 1_000.0, "others are answered meanwhile");
    drop(stalled);
    eventually(LIMIT, async || {
        let held = metric(&client, "tricord_proxy_memory_bytes").await?;
        ensure!(held == 0.0, "{held} bytes are still held");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_saves_reading_and_sending() -> Result<()> {
    let tricord = Single::start(BINARY).await?;
    let client = tricord.client();
    client.import(&series(20_000)).await?;
    let costs = async |query: &str, limit: &str| -> Result<(u64, u64, Vec<String>)> {
        let counts = async || {
            let samples = metric(&client, "tricord_proxy_samples_read_total").await?;
            Ok::<_, anyhow::Error>((samples, metric(&client, "tricord_proxy_partial_bytes_total").await?))
        };
        let before = counts().await?;
        let answer =
            client.get("/api/v1/query", &[("query", query), ("limit", limit)]).await?.success()?.json()?;
        let after = counts().await?;
        let found = answer["data"]["result"].as_array().context("no list")?;
        let places = found.iter().map(|one| one["metric"]["place"].as_str().unwrap_or_default().to_owned());
        ensure!(answer["warnings"].is_null() == (limit == "0"), "{}", answer["warnings"]);
        Ok(((after.0 - before.0) as u64, (after.1 - before.1) as u64, places.collect()))
    };
    for (is_computed, query) in [(false, "many"), (false, "many[5m]"), (true, "many * 2"), (true, "-many")] {
        let (samples, bytes, all) = costs(query, "0").await?;
        ensure!(samples == 20_000 && all.len() == 20_000, "{query}: {samples} samples, {} series", all.len());
        let (few_samples, few_bytes, few) = costs(query, "5").await?;
        ensure!(few == all[..5], "{query}: {few:?}");
        ensure!(few_bytes < bytes / 100, "{query}: {few_bytes} bytes with a limit, {bytes} without");
        ensure!(is_computed || few_samples < samples / 10, "{query}: {few_samples} samples are read");
    }
    Ok(())
}
