//! Tests that heavy queries stay within the memory limit while writes and ordinary queries continue.

use std::io::Write;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use futures::future::join_all;
use tricord_testkit::{
    ClusterTopology, HttpResponse, LocalCluster, SingleProcess, TestClient, TestSpan, TestStream,
    log_push_body, now_ns, resource_spans, trace_export_body,
};

use super::memory_limit::{peak_resident_mib, post_with_retries};
use crate::BINARY;

const REQUESTS: &str = include_str!("heavy_queries/requests.txt");
const LIMIT_MIB: u64 = 512;
const QUERY_TIMEOUT: Duration = Duration::from_secs(180);
const PROBE_INTERVAL: Duration = Duration::from_millis(50);
const RANGE_S: u64 = 3_600;
const SAMPLE_INTERVAL_S: usize = 240;
const NANOS_PER_S: u64 = 1_000_000_000;
const ITEMS_PER_WRITE: u64 = 1_000;

#[derive(Clone, Copy)]
struct DataSize {
    series: u64,
    lines: u64,
    spans: u64,
}

const SMALL: DataSize = DataSize { series: 4_000, lines: 20_000, spans: 10_000 };
const FULL: DataSize = DataSize { series: 20_000, lines: 300_000, spans: 150_000 };

/// A single process or a cluster, with one hour of data.
struct Deployment {
    writer: TestClient,
    reader: TestClient,
    pids: Vec<u32>,
    start_s: u64,
}

fn split_into_writes(count: u64) -> impl Iterator<Item = Range<u64>> {
    (0..count / ITEMS_PER_WRITE).map(|write| write * ITEMS_PER_WRITE..(write + 1) * ITEMS_PER_WRITE)
}

fn log_line(id: u64) -> String {
    format!(r#"{{"level":"info","id":"{id:032x}","took":{},"path":"/api/orders/{id}"}}"#, id % 997)
}

fn span(id: u64, time_ns: u64) -> TestSpan {
    TestSpan::new(id / 10 + 1, id + 1, "work", time_ns, time_ns + (id % 997 + 1) * 10_000)
        .with_attributes(&[("request", &format!("request-{id}"))])
}

impl Deployment {
    fn new(writer: TestClient, reader: TestClient, pids: Vec<u32>) -> Self {
        let reader = reader.with_timeout(QUERY_TIMEOUT).without_compression();
        Self { writer, reader, pids, start_s: now_ns() / NANOS_PER_S - RANGE_S }
    }

    async fn write_data(&self, size: DataSize) -> Result<()> {
        for time_s in (self.start_s..self.start_s + RANGE_S).step_by(SAMPLE_INTERVAL_S) {
            let sample = |id: u64| format!("heavy{{id=\"{id}\",group=\"{}\"}} {id} {time_s}000\n", id % 100);
            let body: String = (0..size.series).map(sample).collect();
            post_with_retries(&self.writer, "/api/v1/import/prometheus", "text/plain", body.as_bytes())
                .await?;
        }

        let time_ns = |id: u64, count: u64| self.start_s * NANOS_PER_S + RANGE_S * NANOS_PER_S / count * id;
        for ids in split_into_writes(size.lines) {
            let pod = (ids.start / ITEMS_PER_WRITE % 20).to_string();
            let lines = ids.map(|id| (time_ns(id, size.lines), log_line(id)));
            let body =
                log_push_body(&[TestStream::new(&[("app", "heavy"), ("pod", &pod)]).with_lines(lines)]);
            post_with_retries(&self.writer, "/loki/api/v1/push", "application/json", body.as_bytes()).await?;
        }

        for ids in split_into_writes(size.spans) {
            let spans: Vec<_> = ids.map(|id| span(id, time_ns(id, size.spans))).collect();
            let body = trace_export_body(&[resource_spans(&[], &spans)]);
            post_with_retries(&self.writer, "/v1/traces", "application/json", body.as_bytes()).await?;
        }
        Ok(())
    }

    async fn query(&self, api: &str, step: &str, query: &str) -> Result<HttpResponse> {
        let start = self.start_s.to_string();
        let end = (self.start_s + RANGE_S).to_string();
        let parameters = [
            ("query", query),
            ("start", start.as_str()),
            ("end", end.as_str()),
            ("step", step),
            ("limit", "5000"),
        ];

        match api {
            "promql" => self.reader.get("/api/v1/query_range", &parameters[..4]).await,
            "logql" => self.reader.get("/loki/api/v1/query_range", &parameters).await,
            "traceql" => self.reader.get("/tempo/api/metrics/query_range", &parameters[..4]).await,
            "sql" => self.reader.post_form("/api/v1/sql", &parameters[..1]).await,
            _ => bail!("unknown API {api}"),
        }
    }

    /// Repeats a write and an ordinary query in each language until `is_done` is set. None is retried.
    async fn probe(&self, is_done: &AtomicBool) -> Result<()> {
        while !is_done.load(Ordering::Relaxed) {
            self.writer.import("probe 1").await?;
            for (api, query) in [
                ("promql", r#"sum(rate(heavy{group="1"}[10m]))"#),
                ("logql", r#"sum(count_over_time({pod="1"}[1m]))"#),
                ("traceql", "{} | rate()"),
                ("sql", "SELECT count(*) FROM logs"),
            ] {
                self.query(api, "60s", query).await?.success()?;
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
        Ok(())
    }

    /// Sends one line of [`REQUESTS`], prints its outcome and returns the requirements that it violated.
    async fn run_request(&self, line: &str) -> Result<Vec<String>> {
        let fields: Vec<&str> = line.splitn(5, ' ').collect();
        let [name, copies, api, step, query] = fields[..] else { bail!("expected five fields") };
        let copies: usize = copies.parse()?;

        for pid in &self.pids {
            // Reset the peak to the current resident size.
            std::fs::write(format!("/proc/{pid}/clear_refs"), "5")?;
        }

        let started = Instant::now();
        let is_done = AtomicBool::new(false);
        let heavy_queries = async {
            let responses = join_all((0..copies).map(|_| self.query(api, step, query))).await;
            is_done.store(true, Ordering::Relaxed);
            responses
        };
        let (responses, probe) = tokio::join!(heavy_queries, self.probe(&is_done));

        let mut peak_mib = 0;
        for pid in &self.pids {
            peak_mib = peak_resident_mib(*pid)?.max(peak_mib);
        }
        let statuses: Vec<u16> = responses.iter().flatten().map(|response| response.status).collect();
        let seconds = started.elapsed().as_secs_f64();
        writeln!(std::io::stderr(), "{name:28} {peak_mib:5} MiB {seconds:6.1} s {statuses:?}")?;

        let mut failures = Vec::new();
        if peak_mib > LIMIT_MIB * 5 / 4 {
            failures.push(format!("{name}: {peak_mib} MiB were resident"));
        }
        if let Err(error) = probe {
            failures.push(format!("{name}: a write or an ordinary query failed: {error:#}"));
        }
        if let Err(error) = responses.into_iter().try_for_each(|response| check_response(&response?)) {
            failures.push(format!("{name}: {error:#}"));
        }
        Ok(failures)
    }

    async fn check(&self, size: DataSize) -> Result<()> {
        self.write_data(size).await?;

        // Each parsed line has its own labels, which must not outlive the lines that the limit excludes.
        let searches = (0..4).map(|_| self.query("logql", "60s", r#"{app="heavy"} | json"#));
        for response in join_all(searches).await {
            response?.success()?;
        }

        let mut failures = Vec::new();
        for line in REQUESTS.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            let outcome = self.run_request(line).await;
            failures.extend(outcome.unwrap_or_else(|error| vec![format!("{line}: {error:#}")]));
        }
        ensure!(failures.is_empty(), "{}", failures.join("\n"));

        // Rejected queries must have returned their memory to the budget.
        self.query("promql", "60s", "count(sum by (id) (heavy))").await?.success().map(drop)
    }
}

/// Checks that a query succeeded, or that its error names a limit.
fn check_response(response: &HttpResponse) -> Result<()> {
    if response.status == 200 {
        return Ok(());
    }

    let text = response.text();
    let limits = ["memory_limit", "max_samples", "max_partial_bytes", "MiB per"];
    let names_limit = limits.iter().any(|limit| text.contains(limit));
    ensure!(
        names_limit && matches!(response.status, 400 | 422 | 429 | 503),
        "status {}: {text}",
        response.status
    );
    Ok(())
}

async fn start_single_process() -> Result<(SingleProcess, Deployment)> {
    let flags = [format!("--memory-limit={LIMIT_MIB}MiB")];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let pids = vec![tricord.process().pid()];
    let deployment = Deployment::new(tricord.client(), tricord.client(), pids);
    Ok((tricord, deployment))
}

#[tokio::test(flavor = "multi_thread")]
async fn heavy_queries_stay_within_memory_limit() -> Result<()> {
    let (_tricord, deployment) = start_single_process().await?;
    deployment.check(SMALL).await
}

#[tokio::test(flavor = "multi_thread")]
async fn streamed_sql_result_may_exceed_the_query_budget() -> Result<()> {
    let (_tricord, deployment) = start_single_process().await?;
    let query = "SELECT lpad(value::text, 500) FROM range(300000)";
    let response = deployment.query("sql", "-", query).await?.success()?;
    ensure!(response.body.len() > 150_000_000, "the result has only {} bytes", response.body.len());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test"]
async fn heavy_queries_stay_within_memory_limit_at_full_scale() -> Result<()> {
    let (_tricord, deployment) = start_single_process().await?;
    deployment.check(FULL).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test"]
async fn heavy_queries_stay_within_memory_limit_in_a_cluster() -> Result<()> {
    let flags = vec![format!("--memory-limit={LIMIT_MIB}MiB")];
    let cluster =
        LocalCluster::start(BINARY, &ClusterTopology { flags, ..ClusterTopology::default() }).await?;

    let pids = cluster.members().map(|member| member.pid).collect();
    Deployment::new(cluster.ingester()?, cluster.proxy()?, pids).check(FULL).await
}
