//! Live tail over HTTP: late lines, resuming after a restart or a failover, and in-band status reports.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{
    ClusterTopology, LocalCluster, SingleProcess, TestClient, TestStream, eventually, http_client_builder,
    now_ns,
};

use crate::BINARY;

const TAIL_PATH: &str = "/api/v1/logs/tail";
const QUERY: (&str, &str) = ("query", "{service_name=\"shop\"}");
const SECOND_NS: i64 = 1_000_000_000;
const HOUR_NS: i64 = 3600 * SECOND_NS;
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Pushes the lines `NAME 0`, `NAME 1` and so on. Every ten lines share a timestamp.
async fn push(client: &TestClient, name: &str, first_ns: i64, count: i64) -> Result<()> {
    let lines = (0..count).map(|index| (first_ns + index / 10, format!("{name} {index}")));
    let stream = TestStream::new(&[("service_name", "shop")]).with_lines(lines);
    let streams = [stream];
    eventually(WRITE_TIMEOUT, || client.push_logs(&streams)).await
}

/// An open tail response.
struct TailResponse {
    response: reqwest::Response,
    buffer: Vec<u8>,
    /// The start of the unread part of `buffer`.
    offset: usize,
}

impl TailResponse {
    async fn open(client: &TestClient, parameters: &[(&str, &str)]) -> Result<Self> {
        let http = http_client_builder().timeout(Duration::from_secs(120)).build()?;
        let request = http.get(client.url(TAIL_PATH)).query(&[QUERY]).query(parameters);
        let response = request.header("Accept-Encoding", "gzip").send().await?.error_for_status()?;
        ensure!(response.headers()["x-accel-buffering"] == "no", "{:?}", response.headers());
        Ok(Self { response, buffer: Vec::new(), offset: 0 })
    }

    async fn next_object(&mut self) -> Result<Value> {
        loop {
            let unread = &self.buffer[self.offset..];
            if let Some(length) = unread.iter().position(|byte| *byte == b'\n') {
                let object = serde_json::from_slice(&unread[..length])?;
                self.offset += length + 1;
                return Ok(object);
            }
            let chunk = self.response.chunk().await?.context("the tail ended")?;
            self.buffer.extend_from_slice(&chunk);
        }
    }

    /// Reads up to the first status object that has `field`. Returns the lines before it, and the object.
    async fn read_until(&mut self, field: &str) -> Result<(Vec<Value>, Value)> {
        let mut lines = Vec::new();
        loop {
            let object = self.next_object().await?;
            if object["line"].is_string() {
                lines.push(object);
            } else if !object[field].is_null() {
                return Ok((lines, object));
            }
        }
    }
}

/// A client that resumes as the documentation describes.
#[derive(Default)]
struct ResumingClient {
    cursors: HashSet<String>,
    lines: Vec<Value>,
    resume: String,
}

impl ResumingClient {
    /// Reads up to the next checkpoint, and further until it has `total` lines. Returns the number of
    /// duplicates that it discarded.
    async fn read(&mut self, tail: &mut TailResponse, total: usize) -> Result<usize> {
        let mut duplicates = 0;
        loop {
            let (lines, checkpoint) = tail.read_until("resume").await?;
            for line in lines {
                if self.cursors.insert(line["cursor"].to_string()) {
                    self.lines.push(line)
                } else {
                    duplicates += 1
                }
            }
            self.resume = checkpoint["resume"].as_str().context("invalid checkpoint")?.to_owned();
            if self.lines.len() >= total {
                return Ok(duplicates);
            }
        }
    }

    /// Compares the lines, including their cursors, with an export of the last day.
    async fn check_export(&self, client: &TestClient) -> Result<()> {
        let export = client.get("/api/v1/logs/export", &[QUERY, ("since", "24h")]).await?.success()?.text();
        let exported = export.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
        let to_set = |objects: &[Value]| -> HashSet<String> {
            objects.iter().filter(|object| object["line"].is_string()).map(Value::to_string).collect()
        };
        ensure!(to_set(&self.lines) == to_set(&exported), "the tail and the export returned different lines");
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn resumed_tail_returns_the_same_lines_as_an_export() -> Result<()> {
    let mut single = SingleProcess::start(BINARY).await?;
    let mut reader = ResumingClient::default();
    let mut tail = TailResponse::open(&single.client(), &[]).await?;
    reader.read(&mut tail, 0).await?;
    let first_ns = now_ns().cast_signed();
    push(&single.client(), "busy", first_ns, 3500).await?;
    ensure!(reader.read(&mut tail, 3500).await? == 0, "one response repeated a line");

    single.kill().await?;
    single.restart().await?;
    // These lines are written while the client is disconnected, and are older than lines that it has.
    push(&single.client(), "missed", first_ns + 5, 20).await?;
    let mut tail = TailResponse::open(&single.client(), &[("resume", reader.resume.as_str())]).await?;
    push(&single.client(), "new", now_ns().cast_signed(), 1).await?;
    reader.read(&mut tail, 3521).await?;
    // Several pages of newer lines have been sent when this line arrives.
    push(&single.client(), "late", first_ns + 1, 1).await?;
    ensure!(reader.read(&mut tail, 3522).await? == 0, "one response repeated a line");

    // These lines move the window past the line that follows them.
    let burst_ns = now_ns().cast_signed();
    for batch in 0..3 {
        push(&single.client(), "burst", burst_ns + batch * 1000, 9000).await?;
    }
    ensure!(reader.read(&mut tail, 30_522).await? == 0, "the burst repeated a line");
    push(&single.client(), "during the burst", burst_ns + 1, 1).await?;
    ensure!(reader.read(&mut tail, 30_523).await? == 0, "the late scan repeated a line");

    reader.check_export(&single.client()).await?;

    let (status, end) = tokio::join!(single.terminate(), tail.read_until("end"));
    ensure!(status?.success() && end?.1 == json!({"end": "shutdown"}), "the shutdown did not end the tail");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lines_that_are_hours_late_are_sent_once_across_a_failover() -> Result<()> {
    let topology = ClusterTopology { metadata: 1, shards: 3, ..ClusterTopology::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (ingester, proxy) = (cluster.ingester()?, cluster.proxy()?);
    let late_ns = now_ns().cast_signed() - 3 * HOUR_NS;
    push(&ingester, "prompt", now_ns().cast_signed(), 1).await?;

    let mut reader = ResumingClient::default();
    let mut tail = TailResponse::open(&proxy, &[]).await?;
    reader.read(&mut tail, 1).await?;
    push(&ingester, "several pages", late_ns, 10_500).await?;
    ensure!(reader.read(&mut tail, 10_501).await? == 0, "one response repeated a line");

    // A resumed tail does not know the earlier lines with the timestamps of these lines.
    drop(tail);
    push(&ingester, "disconnected", late_ns + 1, 15).await?;
    let mut tail = TailResponse::open(&proxy, &[("resume", reader.resume.as_str())]).await?;
    ensure!(reader.read(&mut tail, 10_516).await? <= 1, "the resumed tail repeated a late line");

    cluster.kill("querier-1").await?;
    push(&ingester, "failover", late_ns + HOUR_NS, 5).await?;
    let duplicates = reader.read(&mut tail, 10_521).await? + reader.read(&mut tail, 10_521).await?;
    // Only the prompt line is after the checkpoint, so it is sent again.
    ensure!(duplicates <= 1, "the failover repeated {duplicates} lines");
    reader.check_export(&proxy).await
}

#[tokio::test(flavor = "multi_thread")]
async fn starts_with_newest_lines_and_reports_dropped_backlog() -> Result<()> {
    let single = SingleProcess::start(BINARY).await?;
    let (client, first_ns) = (single.client(), now_ns().cast_signed() - 600 * SECOND_NS);
    for batch in 0..11 {
        push(&client, &batch.to_string(), first_ns + batch * SECOND_NS, 10_000).await?;
    }
    let (lines, _) = TailResponse::open(&client, &[("limit", "2")]).await?.read_until("resume").await?;
    ensure!(
        lines.iter().map(|line| line["line"].as_str()).eq([Some("10 9998"), Some("10 9999")]),
        "{lines:?}"
    );

    let mut tail = TailResponse::open(&client, &[("resume", format!("{first_ns}_0_0").as_str())]).await?;
    let (lines, status) = tail.read_until("dropped").await?;
    ensure!(lines.len() == 100_000, "{} lines before {status}", lines.len());
    ensure!(status["dropped"]["start"] == lines[99_999]["timestamp"], "{status}");
    ensure!(status["dropped"]["end"] == status["resume_timestamp"], "{status}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_invalid_requests_and_the_reason_for_ending() -> Result<()> {
    let single = SingleProcess::builder(BINARY).flags(["--proxy-max-partial-bytes=2000"]).start().await?;
    let client = single.client();
    for (parameters, expected) in [
        ([QUERY, ("resume", "yesterday")], "not a valid checkpoint"),
        ([QUERY, ("duration", "6m")], "at most 5m"),
        ([QUERY, ("delay_for", "6")], "at most 5 seconds"),
        ([("query", "rate({a=\"b\"}[1m])"), ("limit", "1")], "requires a log query"),
    ] {
        let response = client.get(TAIL_PATH, &parameters).await?;
        ensure!(response.status == 400 && response.text().contains(expected), "{}", response.text());
    }
    let body = client.post_form(TAIL_PATH, &[QUERY, ("duration", "100ms")]).await?.success()?.text();
    ensure!(body.ends_with("{\"end\":\"duration\"}\n"), "{body}");

    push(&client, &"long ".repeat(100), now_ns().cast_signed() - SECOND_NS, 100).await?;
    let (_, end) = TailResponse::open(&client, &[]).await?.read_until("end").await?;
    ensure!(end["end"] == "error" && end["error"].to_string().contains("max_partial_bytes"), "{end}");
    Ok(())
}
