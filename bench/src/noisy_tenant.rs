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
use tricord_testkit::Client;

const WRITERS: usize = 8;
/// Each in-flight write uses one connection.
const MAX_UNDER_WAY: usize = 500;
const ASKERS: usize = 16;
const SAMPLES: usize = 2_000;

const WORST: [&str; 4] = [
    "quantile_over_time(0.99, load[2h:15s])",
    "sum by (n) (rate(load[1h])) / on (n) group_right () rate(load[2h])",
    "count(load * on (n) group_left () load) > 0",
    "stddev_over_time(rate(load[10m])[2h:30s])",
];

/// A running flood of writes and queries.
pub(crate) struct Flood {
    asking: Child,
    writing: JoinSet<()>,
    writes: Counts,
    since: Instant,
}

/// Counts of successful (index 0) and failed (index 1) requests.
type Counts = Arc<[AtomicU64; 2]>;

/// Returns both counts and resets them to zero.
fn take(counts: &Counts) -> [u64; 2] {
    counts.each_ref().map(|count| count.swap(0, Ordering::Relaxed))
}

/// The outcomes of a flood's writes and queries.
#[derive(Debug, Serialize)]
pub(crate) struct Sent {
    pub(crate) taken: u64,
    pub(crate) refused: u64,
    pub(crate) answered: u64,
    pub(crate) unanswered: u64,
    /// The length of the counting period.
    pub(crate) seconds: f64,
}

impl Sent {
    /// Returns the rate of samples sent, whether accepted or rejected.
    pub(crate) fn offered_per_s(&self) -> f64 {
        (self.taken + self.refused) as f64 * SAMPLES as f64 / self.seconds
    }

    /// Returns the rate of accepted samples.
    pub(crate) fn taken_per_s(&self) -> f64 {
        self.taken as f64 * SAMPLES as f64 / self.seconds
    }
}

impl Flood {
    /// Starts the query process and the write task.
    pub(crate) fn begin(server: &str, tenant: &str, samples_per_s: f64) -> Result<Self> {
        let program = std::env::current_exe()?;
        let mut command = Command::new("chrt");
        command.args(["--idle", "0"]).arg(program).args(["flood", server, tenant]);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let asking = command.spawn().context("cannot start the flood")?;
        let (mut writing, writes) = (JoinSet::new(), Counts::default());
        writing.spawn(write(Client::new(server).tenant(tenant), samples_per_s, Arc::clone(&writes)));
        Ok(Self { asking, writing, writes, since: Instant::now() })
    }

    /// Resets the write and query counts, and starts a new counting period.
    pub(crate) async fn count_from_now(&mut self) -> Result<()> {
        take(&self.writes);
        self.since = Instant::now();
        let input = self.asking.stdin.as_mut().context("the flood has no input")?;
        input.write_all(b"\n").await.context("the flood has ended")
    }

    /// Stops the flood and returns its counts.
    pub(crate) async fn end(mut self) -> Result<Sent> {
        let ([taken, refused], seconds) = (take(&self.writes), self.since.elapsed().as_secs_f64());
        self.writing.shutdown().await;
        drop(self.asking.stdin.take());
        let output = self.asking.wait_with_output().await?;
        ensure!(output.status.success(), "the flood ended with {}", output.status);
        let [answered, unanswered] = serde_json::from_slice::<[u64; 2]>(&output.stdout)?;
        Ok(Sent { taken, refused, answered, unanswered, seconds })
    }
}

/// Writes at a fixed rate without waiting for responses. The server delays rejections, which would slow down
/// a client that waits.
async fn write(client: Client, samples_per_s: f64, counts: Counts) {
    let body = |at| (0..SAMPLES).map(|n| format!("load{{n=\"{n}\",w=\"{at}\"}} 1\n")).collect();
    let bodies: Vec<String> = (0..WRITERS).map(body).collect();
    let mut clock = tokio::time::interval(Duration::from_secs_f64(SAMPLES as f64 / samples_per_s));
    let mut under_way = JoinSet::new();
    for body in bodies.iter().cycle() {
        clock.tick().await;
        while under_way.try_join_next().is_some() {}
        if under_way.len() >= MAX_UNDER_WAY {
            continue;
        }
        let (client, counts, body) = (client.clone(), Arc::clone(&counts), body.clone().into_bytes());
        under_way.spawn(async move {
            // A request that gets no response does not count as offered.
            if let Ok(answer) =
                client.post("/api/v1/import/prometheus", &[("Content-Type", "text/plain")], body).await
            {
                counts[usize::from(answer.status >= 300)].fetch_add(1, Ordering::Relaxed);
            }
        });
    }
}

/// The body of the query process. Runs queries until stdin closes, then prints the counts as JSON. Each byte
/// on stdin resets the counts.
pub(crate) async fn run(server: &str, tenant: &str) -> Result<()> {
    let (counts, mut greedy) = (Counts::default(), JoinSet::new());
    for at in 0..ASKERS {
        let client =
            Client::new(server).without_compression().tenant(tenant).within(Duration::from_secs(120));
        let counts = Arc::clone(&counts);
        greedy.spawn(async move {
            loop {
                // Retry immediately after a rejection or timeout.
                let answer = client.get("/api/v1/query", &[("query", WORST[at % WORST.len()])]).await;
                // Do not parse the response. That would use a third of a core, which a real client would not
                // share with the server.
                let answer = answer.and_then(|answer| answer.success());
                counts[usize::from(answer.is_err())].fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    let mut input = tokio::io::stdin();
    while input.read_u8().await.is_ok() {
        take(&counts);
    }
    greedy.shutdown().await;
    crate::print(&serde_json::to_string(&take(&counts))?);
    Ok(())
}
