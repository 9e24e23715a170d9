//! A tenant that sends far more than it may and asks the worst that it can. Its queries come from a process of its own: reading
//! their answers is not the server's cost, so the system prefers it less than those who are measured. Its writes have to keep
//! their rate, which such a process cannot, and come from this one.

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
/// Writes without an answer at most; each takes a connection.
const MAX_UNDER_WAY: usize = 500;
const ASKERS: usize = 16;
/// Samples of each request.
const SAMPLES: usize = 2_000;

const WORST: [&str; 4] = [
    "quantile_over_time(0.99, load[2h:15s])",
    "sum by (n) (rate(load[1h])) / on (n) group_right () rate(load[2h])",
    "count(load * on (n) group_left () load) > 0",
    "stddev_over_time(rate(load[10m])[2h:30s])",
];

/// A flood under way.
pub(crate) struct Flood {
    asking: Child,
    writing: JoinSet<()>,
    /// Writes that were taken, and those that were refused.
    writes: Counts,
    since: Instant,
}

/// Requests that succeeded, and those that did not.
type Counts = Arc<[AtomicU64; 2]>;

/// Reads both counts, and starts them anew.
fn take(counts: &Counts) -> [u64; 2] {
    counts.each_ref().map(|count| count.swap(0, Ordering::Relaxed))
}

/// What became of its requests.
#[derive(Debug, Serialize)]
pub(crate) struct Sent {
    pub(crate) taken: u64,
    pub(crate) refused: u64,
    pub(crate) answered: u64,
    pub(crate) unanswered: u64,
    /// The time in which they were counted.
    pub(crate) seconds: f64,
}

impl Sent {
    /// Samples that it offered per second, taken or not.
    pub(crate) fn offered_per_s(&self) -> f64 {
        (self.taken + self.refused) as f64 * SAMPLES as f64 / self.seconds
    }

    /// Samples that were taken per second.
    pub(crate) fn taken_per_s(&self) -> f64 {
        self.taken as f64 * SAMPLES as f64 / self.seconds
    }
}

impl Flood {
    /// Starts it.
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

    /// Has it forget what it has counted so far.
    pub(crate) async fn count_from_now(&mut self) -> Result<()> {
        take(&self.writes);
        self.since = Instant::now();
        let input = self.asking.stdin.as_mut().context("the flood has no input")?;
        input.write_all(b"\n").await.context("the flood has ended")
    }

    /// Ends it.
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

/// Sends by the clock, without waiting for answers: the server delays refusals, which would slow a sender that waits.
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
            // What the server has not answered does not count as offered.
            if let Ok(answer) =
                client.post("/api/v1/import/prometheus", &[("Content-Type", "text/plain")], body).await
            {
                counts[usize::from(answer.status >= 300)].fetch_add(1, Ordering::Relaxed);
            }
        });
    }
}

/// What the process does, until its standard input ends. Each byte of that input starts the counts anew.
pub(crate) async fn run(server: &str, tenant: &str) -> Result<()> {
    let (counts, mut greedy) = (Counts::default(), JoinSet::new());
    for at in 0..ASKERS {
        let client =
            Client::new(server).without_compression().tenant(tenant).within(Duration::from_secs(120));
        let counts = Arc::clone(&counts);
        greedy.spawn(async move {
            loop {
                // What is refused or takes too long is tried again at once.
                let answer = client.get("/api/v1/query", &[("query", WORST[at % WORST.len()])]).await;
                // It is not parsed: that would take a third of a processor, which a real sender has of its own.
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
