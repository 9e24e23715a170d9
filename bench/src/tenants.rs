//! Part `tenants`: measures the latency of a well-behaved tenant (`modest`) while a noisy tenant (`greedy`)
//! writes at ten times its rate limit and runs expensive queries.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde::Serialize;
use tricord_testkit::{Client, RemoteSeries, Single};

use crate::noisy_tenant::{Flood, Sent};
use crate::report::{median, number};

/// Both tenants start with three hours of data, at one sample every 15 seconds.
const POINTS: i64 = 720;
const STEP_MS: i64 = 15_000;
const SERIES: [(&str, usize); 2] = [("modest", 1_000), ("greedy", 4_000)];
/// Measured dashboard refreshes in each phase, with or without the flood. Each refresh is followed by one
/// write.
const LOOKS: usize = 200;
/// Untimed refreshes on each server before a baseline phase. They warm the caches and let the work of the
/// previous flood finish.
const UNCOUNTED: usize = 25;
/// The flood runs for this long before measurement starts.
const WARM_UP: Duration = Duration::from_secs(10);
/// Interval between the well-behaved tenant's dashboard refreshes.
const EVERY: Duration = Duration::from_millis(100);
/// The noisy tenant's rate limit, in samples per second.
const RATE: u64 = 20_000;
/// The flood must offer at least this multiple of the rate limit.
const TIMES_LIMIT: f64 = 10.0;
/// The flood's rate in samples per second. It is 10% above the minimum, because only requests that complete
/// within a phase are counted.
const SENT: f64 = 1.1 * TIMES_LIMIT * RATE as f64;

const DASHBOARD: [&str; 6] = [
    "sum(rate(load[5m]))",
    "sum by (zone) (rate(load[5m]))",
    "topk(5, rate(load[5m]))",
    "max_over_time(load{n=\"7\"}[10m])",
    "count(load)",
    "quantile(0.9, load)",
];

/// The well-behaved tenant's latency for one request type, in milliseconds, without (`quiet`) and with the
/// flood.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Seen {
    what: &'static str,
    /// Number of requests without the flood. The number with the flood is the same.
    requests: usize,
    quiet_p50: f64,
    quiet_p99: f64,
    flood_p50: f64,
    flood_p99: f64,
}

/// Request latencies in milliseconds, collected over either all baseline phases or all flood phases.
#[derive(Default)]
struct Times {
    panels: Vec<f64>,
    writes: Vec<f64>,
}

/// Alternates baseline and flood phases `rounds` times. Returns the latencies and the statistics of each
/// flood.
///
/// # Errors
/// Fails if a server does not start or rejects a request of the well-behaved tenant.
pub(crate) async fn run(tricord: &Path, rounds: usize) -> Result<(Vec<Seen>, Vec<Sent>)> {
    // The baseline uses a second server that is never flooded. A server keeps a core free for a while after a
    // flood, which would slow the baseline.
    let (calm, server) = (filled(tricord).await?, filled(tricord).await?);
    let (alone, modest) = (calm.client().tenant("modest"), server.client().tenant("modest"));
    let (mut quiet, mut beside, mut floods) = (Times::default(), Times::default(), Vec::new());
    for _ in 0..rounds {
        look(&modest, UNCOUNTED, &mut Times::default()).await?;
        look(&alone, UNCOUNTED, &mut Times::default()).await?;
        look(&alone, LOOKS, &mut quiet).await?;
        let mut flood = Flood::begin(server.http(), "greedy", SENT)?;
        tokio::time::sleep(WARM_UP).await;
        flood.count_from_now().await?;
        look(&modest, LOOKS, &mut beside).await?;
        let sent = flood.end().await?;
        crate::say(&format!("the greedy one: {sent:?}"));
        floods.push(sent);
    }
    let seen = |what, quiet: &[f64], beside: &[f64]| Seen {
        what,
        requests: quiet.len(),
        quiet_p50: part(quiet, 0.5),
        quiet_p99: part(quiet, 0.99),
        flood_p50: part(beside, 0.5),
        flood_p99: part(beside, 0.99),
    };
    let panels = seen("six panels", &quiet.panels, &beside.panels);
    Ok((vec![panels, seen("a write of 500 samples", &quiet.writes, &beside.writes)], floods))
}

/// Starts a server with the data of both tenants and the noisy tenant's rate limit.
async fn filled(tricord: &Path) -> Result<Single> {
    let flags = ["--own-telemetry=false", "--retention=0"];
    let mut server = Single::builder(tricord).flags(flags).start().await?;
    let now_ms = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_millis() as i64;
    for (tenant, series) in SERIES {
        let client = server.client().tenant(tenant);
        for from in (0..series).step_by(100) {
            fill(&client, from..from + 100, now_ms).await?;
        }
    }
    server.client().post("/api/v1/admin/flush", &[], vec![]).await?.success()?;
    server.terminate().await?;
    server
        .restart_with(&[&format!("--ingester-limits-tenants={{greedy: {{rate: {RATE}, burst: {RATE}}}}}")])
        .await?;
    Ok(server)
}

/// Returns the lowest offered rate of any flood, as a multiple of the rate limit.
fn least_offered(floods: &[Sent]) -> f64 {
    floods.iter().map(Sent::offered_per_s).fold(f64::INFINITY, f64::min) / RATE as f64
}

/// Checks that the flood overloaded the noisy tenant's rate limit in every round.
///
/// # Errors
/// Fails if a flood's rate was too low or none of its writes were rejected.
pub(crate) fn check(floods: &[Sent]) -> Result<()> {
    let least = least_offered(floods);
    ensure!(
        least >= TIMES_LIMIT,
        "the flood offered {least:.1} times its limit, not {TIMES_LIMIT}: run it on a quiet machine"
    );
    ensure!(floods.iter().all(|sent| sent.refused > 0), "the greedy one was never refused");
    Ok(())
}

async fn fill(client: &Client, series: std::ops::Range<usize>, now_ms: i64) -> Result<()> {
    let series = series.map(|n| {
        let (name, zone) = (n.to_string(), (n % 10).to_string());
        let series = RemoteSeries::new("load", &[("n", &name), ("zone", &zone)]);
        (0..POINTS).fold(series, |series, at| series.at(now_ms - (POINTS - at) * STEP_MS, (at * 3) as f64))
    });
    let body: Vec<RemoteSeries> = series.collect();
    loop {
        match client.remote_write(&body).await {
            Err(error) if error.to_string().contains("503") => tokio::time::sleep(EVERY).await,
            written => return written,
        }
    }
}

/// Refreshes the dashboard and sends one write, `refreshes` times, and records the latencies.
async fn look(client: &Client, looks: usize, Times { panels, writes }: &mut Times) -> Result<()> {
    let body: String = (0..500).map(|n| format!("seen{{n=\"{n}\"}} 1\n")).collect();
    for _ in 0..looks {
        let asked = Instant::now();
        let now_s = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_secs();
        let (start, end) = ((now_s - 3_600).to_string(), now_s.to_string());
        let panel = async |query: &str| {
            let range = [("query", query), ("start", &start), ("end", &end), ("step", "15")];
            client.post_form("/api/v1/query_range", &range).await?.success().map(drop)
        };
        futures::future::try_join_all(DASHBOARD.iter().map(|query| panel(query))).await?;
        panels.push(asked.elapsed().as_secs_f64() * 1e3);
        let wrote = Instant::now();
        client.import(&body).await?;
        writes.push(wrote.elapsed().as_secs_f64() * 1e3);
        tokio::time::sleep(EVERY.saturating_sub(asked.elapsed())).await;
    }
    Ok(())
}

fn part(times: &[f64], part: f64) -> f64 {
    let mut times = times.to_vec();
    times.sort_by(f64::total_cmp);
    times
        .get(((times.len() as f64 * part) as usize).min(times.len().saturating_sub(1)))
        .copied()
        .unwrap_or(f64::NAN)
}

/// Renders the results as a Markdown table, followed by the flood's rates.
pub(crate) fn table(seen: &[Seen], floods: &[Sent]) -> String {
    let row = |of: &Seen| {
        format!(
            "| {} | {} | {:.1}, {:.1} | {:.1}, {:.1} | {:.2} × |",
            of.what,
            of.requests,
            of.quiet_p50,
            of.quiet_p99,
            of.flood_p50,
            of.flood_p99,
            of.flood_p99 / of.quiet_p99
        )
    };
    let rows: Vec<String> = seen.iter().map(row).collect();
    let times_limit =
        |rate: fn(&Sent) -> f64| number(median(floods.iter().map(|sent| rate(sent) / RATE as f64)));
    format!(
        "| ms, p50 and p99 | requests of each | alone | beside a flood | p99 |\n|---|---|---|---|---|\n{}\n\n\
         The greedy tenant offered {} × its limit ({:.1} × in its weakest round), and {} × was taken.",
        rows.join("\n"),
        times_limit(Sent::offered_per_s),
        least_offered(floods),
        times_limit(Sent::taken_per_s)
    )
}
