//! Part `tenants`: measures the latency of a well-behaved tenant (`modest`) while a noisy tenant (`greedy`)
//! writes at ten times its rate limit and runs expensive queries.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde::Serialize;
use tricord_testkit::{RemoteSeries, SingleProcess, TestClient};

use crate::noisy_tenant::{FloodStats, TenantFlood};
use crate::report::{format_number, median};

/// Both tenants start with three hours of data, at one sample every 15 seconds.
const SAMPLES_PER_SERIES: i64 = 720;
const SCRAPE_INTERVAL_MS: i64 = 15_000;
const SERIES_BY_TENANT: [(&str, usize); 2] = [("modest", 1_000), ("greedy", 4_000)];
/// Measured dashboard refreshes in each phase, with or without the flood. Each refresh is followed by one
/// write.
const REFRESHES_PER_PHASE: usize = 200;
/// Untimed refreshes on each server before a baseline phase. They warm the caches and let the work of the
/// previous flood finish.
const WARMUP_REFRESHES: usize = 25;
/// The flood runs for this long before measurement starts.
const FLOOD_WARMUP: Duration = Duration::from_secs(10);
/// Interval between the well-behaved tenant's dashboard refreshes.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// The noisy tenant's rate limit, in samples per second.
const RATE_LIMIT: u64 = 20_000;
/// The flood must offer at least this multiple of the rate limit.
const MIN_OVERLOAD_FACTOR: f64 = 10.0;
/// The flood's rate in samples per second. It is 10% above the minimum, because only requests that complete
/// within a phase are counted.
const FLOOD_RATE: f64 = 1.1 * MIN_OVERLOAD_FACTOR * RATE_LIMIT as f64;

const DASHBOARD_QUERIES: [&str; 6] = [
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
pub(crate) struct TenantLatencies {
    #[serde(rename = "what")]
    request_type: &'static str,
    /// Number of requests without the flood. The number with the flood is the same.
    requests: usize,
    quiet_p50: f64,
    quiet_p99: f64,
    flood_p50: f64,
    flood_p99: f64,
}

/// Request latencies in milliseconds, collected over either all baseline phases or all flood phases.
#[derive(Default)]
struct LatencySamples {
    panels: Vec<f64>,
    writes: Vec<f64>,
}

/// Alternates baseline and flood phases `rounds` times. Returns the latencies and the statistics of each
/// flood.
///
/// # Errors
/// Fails if a server does not start or rejects a request of the well-behaved tenant.
pub(crate) async fn run(tricord: &Path, rounds: usize) -> Result<(Vec<TenantLatencies>, Vec<FloodStats>)> {
    // The baseline uses a second server that is never flooded. After a flood, the CPU fairness scheduler
    // stays active for a while, which would slow the baseline.
    let (baseline_server, server) = (start_with_data(tricord).await?, start_with_data(tricord).await?);
    let (baseline_client, client) =
        (baseline_server.client().with_tenant("modest"), server.client().with_tenant("modest"));
    let (mut baseline, mut flooded, mut floods) =
        (LatencySamples::default(), LatencySamples::default(), Vec::new());
    for _ in 0..rounds {
        refresh_dashboard(&client, WARMUP_REFRESHES, &mut LatencySamples::default()).await?;
        refresh_dashboard(&baseline_client, WARMUP_REFRESHES, &mut LatencySamples::default()).await?;
        refresh_dashboard(&baseline_client, REFRESHES_PER_PHASE, &mut baseline).await?;
        let mut flood = TenantFlood::start(server.http(), "greedy", FLOOD_RATE)?;
        tokio::time::sleep(FLOOD_WARMUP).await;
        flood.reset_counts().await?;
        refresh_dashboard(&client, REFRESHES_PER_PHASE, &mut flooded).await?;
        let stats = flood.stop().await?;
        crate::print_progress(&format!("noisy tenant: {stats:?}"));
        floods.push(stats);
    }
    let summarize = |request_type, baseline: &[f64], flooded: &[f64]| TenantLatencies {
        request_type,
        requests: baseline.len(),
        quiet_p50: percentile(baseline, 0.5),
        quiet_p99: percentile(baseline, 0.99),
        flood_p50: percentile(flooded, 0.5),
        flood_p99: percentile(flooded, 0.99),
    };
    let panels = summarize("six panels", &baseline.panels, &flooded.panels);
    Ok((vec![panels, summarize("write of 500 samples", &baseline.writes, &flooded.writes)], floods))
}

/// Starts a server with the data of both tenants and the noisy tenant's rate limit.
async fn start_with_data(tricord: &Path) -> Result<SingleProcess> {
    let flags = ["--own-telemetry=false", "--retention=0"];
    let mut server = SingleProcess::builder(tricord).flags(flags).start().await?;
    let now_ms = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_millis() as i64;
    for (tenant, series) in SERIES_BY_TENANT {
        let client = server.client().with_tenant(tenant);
        for from in (0..series).step_by(100) {
            write_history(&client, from..from + 100, now_ms).await?;
        }
    }
    server.client().post("/api/v1/admin/flush", &[], vec![]).await?.success()?;
    server.terminate().await?;
    server
        .restart_with(&[&format!(
            "--ingester-limits-tenants={{greedy: {{rate: {RATE_LIMIT}, burst: {RATE_LIMIT}}}}}"
        )])
        .await?;
    Ok(server)
}

/// Returns the lowest offered rate of any flood, as a multiple of the rate limit.
fn min_overload_factor(floods: &[FloodStats]) -> f64 {
    floods.iter().map(FloodStats::offered_per_s).fold(f64::INFINITY, f64::min) / RATE_LIMIT as f64
}

/// Checks that the flood overloaded the noisy tenant's rate limit in every round.
///
/// # Errors
/// Fails if a flood's rate was too low or none of its writes were rejected.
pub(crate) fn check_floods(floods: &[FloodStats]) -> Result<()> {
    let factor = min_overload_factor(floods);
    ensure!(
        factor >= MIN_OVERLOAD_FACTOR,
        "the flood reached only {factor:.1} times the rate limit instead of {MIN_OVERLOAD_FACTOR}; \
         rerun on an idle machine"
    );
    ensure!(floods.iter().all(|stats| stats.rejected_writes > 0), "a flood had no rejected writes");
    Ok(())
}

async fn write_history(client: &TestClient, series: std::ops::Range<usize>, now_ms: i64) -> Result<()> {
    let series = series.map(|n| {
        let (name, zone) = (n.to_string(), (n % 10).to_string());
        let series = RemoteSeries::new("load", &[("n", &name), ("zone", &zone)]);
        (0..SAMPLES_PER_SERIES).fold(series, |series, index| {
            series.with_sample(now_ms - (SAMPLES_PER_SERIES - index) * SCRAPE_INTERVAL_MS, (index * 3) as f64)
        })
    });
    let body: Vec<RemoteSeries> = series.collect();
    loop {
        match client.remote_write(&body).await {
            Err(error) if error.to_string().contains("503") => tokio::time::sleep(REFRESH_INTERVAL).await,
            result => return result,
        }
    }
}

/// Refreshes the dashboard and sends one write, `refreshes` times, and records the latencies.
async fn refresh_dashboard(
    client: &TestClient,
    refreshes: usize,
    LatencySamples { panels, writes }: &mut LatencySamples,
) -> Result<()> {
    let body: String = (0..500).map(|n| format!("seen{{n=\"{n}\"}} 1\n")).collect();
    for _ in 0..refreshes {
        let refresh_started = Instant::now();
        let now_s = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH)?.as_secs();
        let (start, end) = ((now_s - 3_600).to_string(), now_s.to_string());
        let panel = async |query: &str| {
            let range =
                [("query", query), ("start", &start), ("end", &end), ("step", "15"), ("nocache", "1")];
            client.post_form("/api/v1/query_range", &range).await?.success().map(drop)
        };
        futures::future::try_join_all(DASHBOARD_QUERIES.iter().map(|query| panel(query))).await?;
        panels.push(refresh_started.elapsed().as_secs_f64() * 1e3);
        let write_started = Instant::now();
        client.import(&body).await?;
        writes.push(write_started.elapsed().as_secs_f64() * 1e3);
        tokio::time::sleep(REFRESH_INTERVAL.saturating_sub(refresh_started.elapsed())).await;
    }
    Ok(())
}

fn percentile(latencies: &[f64], quantile: f64) -> f64 {
    let mut latencies = latencies.to_vec();
    latencies.sort_by(f64::total_cmp);
    latencies
        .get(((latencies.len() as f64 * quantile) as usize).min(latencies.len().saturating_sub(1)))
        .copied()
        .unwrap_or(f64::NAN)
}

/// Renders the results as a Markdown table, followed by the flood's rates.
pub(crate) fn render_table(latencies: &[TenantLatencies], floods: &[FloodStats]) -> String {
    let row = |stats: &TenantLatencies| {
        format!(
            "| {} | {} | {:.1}, {:.1} | {:.1}, {:.1} | {:.2} × |",
            stats.request_type,
            stats.requests,
            stats.quiet_p50,
            stats.quiet_p99,
            stats.flood_p50,
            stats.flood_p99,
            stats.flood_p99 / stats.quiet_p99
        )
    };
    let rows: Vec<String> = latencies.iter().map(row).collect();
    let median_factor = |rate: fn(&FloodStats) -> f64| {
        format_number(median(floods.iter().map(|stats| rate(stats) / RATE_LIMIT as f64)))
    };
    format!(
        "| p50 and p99, ms | requests per case | without flood | with flood | ratio of p99 \
         |\n|---|---|---|---|---|\n{}\n\nThe noisy tenant offered {} × its rate limit ({:.1} × in its \
         slowest round), and {} × was accepted.",
        rows.join("\n"),
        median_factor(FloodStats::offered_per_s),
        min_overload_factor(floods),
        median_factor(FloodStats::accepted_per_s)
    )
}
