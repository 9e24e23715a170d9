//! A noisy tenant that writes far above its rate limit and runs expensive queries.
//!
//! The queries come from a child process at idle priority, so that reading their responses does not take CPU
//! time from the server or the measured tenant. The writes come from this process, because an idle-priority
//! process cannot sustain their rate.

use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;
use tricord_testkit::TestClient;

const DISTINCT_BODIES: usize = 8;
/// Each in-flight write uses one connection.
const MAX_IN_FLIGHT_WRITES: usize = 500;
const QUERY_CLIENTS: usize = 16;
const SAMPLES_PER_WRITE: usize = 2_000;

const EXPENSIVE_QUERIES: [&str; 4] = [
    "quantile_over_time(0.99, load[2h:15s])",
    "sum by (n) (rate(load[1h])) / on (n) group_right () rate(load[2h])",
    "count(load * on (n) group_left () load) > 0",
    "stddev_over_time(rate(load[10m])[2h:30s])",
];

/// A running flood of writes and queries.
pub(crate) struct TenantFlood {
    query_process: Child,
    write_task: JoinSet<()>,
    write_counts: RequestCounts,
    since: Instant,
}

/// Counts of successful (index 0) and failed (index 1) requests.
type RequestCounts = Arc<[AtomicU64; 2]>;

/// Returns both counts and resets them to zero.
fn take_counts(counts: &RequestCounts) -> [u64; 2] {
    counts.each_ref().map(|count| count.swap(0, Ordering::Relaxed))
}

/// The outcomes of a flood's writes and queries.
#[derive(Debug, Serialize)]
pub(crate) struct FloodStats {
    #[serde(rename = "taken")]
    pub(crate) accepted_writes: u64,
    #[serde(rename = "refused")]
    pub(crate) rejected_writes: u64,
    #[serde(rename = "answered")]
    pub(crate) successful_queries: u64,
    #[serde(rename = "unanswered")]
    pub(crate) failed_queries: u64,
    /// The length of the counting period.
    pub(crate) seconds: f64,
}

impl FloodStats {
    /// Returns the rate of samples sent, whether accepted or rejected.
    pub(crate) fn offered_per_s(&self) -> f64 {
        (self.accepted_writes + self.rejected_writes) as f64 * SAMPLES_PER_WRITE as f64 / self.seconds
    }

    /// Returns the rate of accepted samples.
    pub(crate) fn accepted_per_s(&self) -> f64 {
        self.accepted_writes as f64 * SAMPLES_PER_WRITE as f64 / self.seconds
    }
}

impl TenantFlood {
    /// Starts the query process and the write task.
    pub(crate) fn start(server: &str, tenant: &str, samples_per_s: f64) -> Result<Self> {
        let binary = std::env::current_exe()?;
        let mut command = Command::new("chrt");
        command.args(["--idle", "0"]).arg(binary).args(["flood", server, tenant]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let query_process = command.spawn().context("cannot start the flood's query process with chrt")?;
        let (mut write_task, write_counts) = (JoinSet::new(), RequestCounts::default());
        write_task.spawn(write_at_rate(
            TestClient::new(server).with_tenant(tenant),
            samples_per_s,
            Arc::clone(&write_counts),
        ));
        Ok(Self { query_process, write_task, write_counts, since: Instant::now() })
    }

    /// Resets the write and query counts, and starts a new counting period.
    pub(crate) async fn reset_counts(&mut self) -> Result<()> {
        take_counts(&self.write_counts);
        self.since = Instant::now();
        let input = self.query_process.stdin.as_mut().context("the flood's query process has no stdin")?;
        input.write_all(b"\n").await.context("the flood's query process has exited")
    }

    /// Stops the flood and returns its counts.
    pub(crate) async fn stop(mut self) -> Result<FloodStats> {
        let ([accepted_writes, rejected_writes], seconds) =
            (take_counts(&self.write_counts), self.since.elapsed().as_secs_f64());
        self.write_task.shutdown().await;
        drop(self.query_process.stdin.take());
        let output = self.query_process.wait_with_output().await?;
        ensure!(output.status.success(), "the flood's query process failed with {}", output.status);
        let [successful_queries, failed_queries] = serde_json::from_slice::<[u64; 2]>(&output.stdout)?;
        Ok(FloodStats { accepted_writes, rejected_writes, successful_queries, failed_queries, seconds })
    }
}

/// Writes at a fixed rate without waiting for responses. The server delays rejections, which would slow down
/// a client that waits.
async fn write_at_rate(client: TestClient, samples_per_s: f64, counts: RequestCounts) {
    let body =
        |index| (0..SAMPLES_PER_WRITE).map(|n| format!("load{{n=\"{n}\",w=\"{index}\"}} 1\n")).collect();
    let bodies: Vec<String> = (0..DISTINCT_BODIES).map(body).collect();
    let mut ticker = tokio::time::interval(Duration::from_secs_f64(SAMPLES_PER_WRITE as f64 / samples_per_s));
    let mut in_flight = JoinSet::new();
    for body in bodies.iter().cycle() {
        ticker.tick().await;
        while in_flight.try_join_next().is_some() {}
        if in_flight.len() >= MAX_IN_FLIGHT_WRITES {
            continue;
        }
        let (client, counts, body) = (client.clone(), Arc::clone(&counts), body.clone().into_bytes());
        in_flight.spawn(async move {
            // A request that gets no response does not count as offered.
            if let Ok(response) =
                client.post("/api/v1/import/prometheus", &[("Content-Type", "text/plain")], body).await
            {
                counts[usize::from(response.status >= 300)].fetch_add(1, Ordering::Relaxed);
            }
        });
    }
}

/// Entry point of the query process. Runs queries until stdin closes, then prints the counts as JSON. Each
/// byte on stdin resets the counts.
pub(crate) async fn run_query_process(server: &str, tenant: &str) -> Result<()> {
    let (counts, mut query_tasks) = (RequestCounts::default(), JoinSet::new());
    for index in 0..QUERY_CLIENTS {
        let client = TestClient::new(server)
            .without_compression()
            .with_tenant(tenant)
            .with_timeout(Duration::from_secs(120));
        let counts = Arc::clone(&counts);
        query_tasks.spawn(async move {
            loop {
                // Retry immediately after a rejection or timeout.
                let response = client
                    .get("/api/v1/query", &[("query", EXPENSIVE_QUERIES[index % EXPENSIVE_QUERIES.len()])])
                    .await;
                // Do not parse the response. That would use a third of a core, which a real client would not
                // share with the server.
                let response = response.and_then(|response| response.success());
                counts[usize::from(response.is_err())].fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    let mut input = tokio::io::stdin();
    while input.read_u8().await.is_ok() {
        take_counts(&counts);
    }
    query_tasks.shutdown().await;
    crate::print_result(&serde_json::to_string(&take_counts(&counts))?);
    Ok(())
}
