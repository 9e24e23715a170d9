//! Property test of the result cache: after any sequence of changes, a response equals the uncached response.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use serde_json::Value;
use tricord_testkit::{
    ClusterTopology, FakeClock, LocalCluster, RemoteSeries, START_TIMEOUT, TestClient, TestSpan, TestStream,
    env_number, eventually, now_ns, resource_spans,
};

use crate::BINARY;

const SECOND_NS: u64 = 1_000_000_000;
const STEP_S: u64 = 60;
const RANGE_S: u64 = 20 * STEP_S;
const WINDOW_S: u64 = 1800;
const RETENTION_S: u64 = 3 * 3600;
const HITS: &str = "tricord_proxy_result_cache_hits_total";

const PROMQL: &str = "/api/v1/query_range";
const LOGQL: &str = "/loki/api/v1/query_range";
const TRACEQL: &str = "/tempo/api/metrics/query_range";

/// The path and the text of a query.
type Panel = (&'static str, &'static str);

const CACHED_PANELS: [Panel; 10] = [
    (PROMQL, "work_total"),
    (PROMQL, "sort_desc(work_total)"),
    (PROMQL, "sum by (job) (rate(work_total[5m])) / on () group_left () count(work_total offset 2m)"),
    (PROMQL, "topk(2, max_over_time(work_total[3m:45s]))"),
    (LOGQL, r#"sum by (service_name) (count_over_time({service_name=~".+"}[2m]))"#),
    (LOGQL, r#"topk(1, bytes_rate({service_name=~".+"}[30s] offset 1m))"#),
    (TRACEQL, "{} | rate() by (resource.service.name)"),
    (TRACEQL, "{} | avg_over_time(duration) by (resource.service.name) with(exemplars=false)"),
    (TRACEQL, "{} | max_over_time(duration) by (name) with(exemplars=false)"),
    (TRACEQL, "{} | histogram_over_time(duration) with(exemplars=false)"),
];

/// Queries whose steps depend on later data, on the range or on a tag table.
const OTHER_PANELS: [Panel; 6] = [
    (PROMQL, "work_total offset -5m"),
    (PROMQL, "work_total @ end()"),
    (PROMQL, "sum by (tag_team) (work_total)"),
    (LOGQL, r#"sum by (tag_team) (count_over_time({service_name=~".+"}[2m]))"#),
    (TRACEQL, "{} | rate() by (resource.tag_team)"),
    (TRACEQL, "{ traceDuration > 5m } | rate() with(exemplars=false)"),
];

const CLOCK_PANEL: Panel =
    (LOGQL, r#"count_over_time({service_name=~".+"} | label_format at="{{ now | unixEpoch }}" [2m])"#);

#[derive(Clone, Copy, Debug)]
enum Change {
    Advance,
    LateWrite,
    DeleteSamples,
    DeleteLines,
    ReplaceTags,
    Flush,
    Failover,
}

struct Dashboard {
    cluster: LocalCluster,
    /// A client of the proxy that does not bypass the cache.
    proxy: TestClient,
    rng: StdRng,
    start_s: u64,
}

impl Dashboard {
    /// Writes a sample, a line and a span for each of `times_s`.
    async fn write(&mut self, times_s: &[u64]) -> Result<()> {
        let mut series = Vec::new();
        let mut streams = Vec::new();
        let mut resources = Vec::new();
        for time_s in times_s {
            let service = format!("service-{}", self.rng.random_range(0..4));
            let value: u64 = self.rng.random_range(1..1_000_000);
            let time_ns = time_s * SECOND_NS;

            let labels = [("job", service.as_str()), ("instance", "a")];
            series.push(
                RemoteSeries::new("work_total", &labels).with_sample(*time_s as i64 * 1000, value as f64),
            );

            streams.push(
                TestStream::new(&[("service_name", &service)]).with_line(time_ns, &format!("value={value}")),
            );

            let name = format!("operation-{}", value % 20);
            let span = TestSpan::new(1 + value % 30, value, &name, time_ns, time_ns + value * 1000);
            resources.push(resource_spans(&[("service.name", &service)], &[span]));
        }

        let ingester = self.cluster.ingester()?;
        eventually(START_TIMEOUT, || async {
            ingester.remote_write(&series).await?;
            ingester.push_logs(&streams).await?;
            ingester.export_traces(&resources).await
        })
        .await
    }

    async fn post(&self, path: &str, form: &[(&str, &str)]) -> Result<()> {
        eventually(START_TIMEOUT, || async { self.proxy.post_form(path, form).await?.success().map(drop) })
            .await
    }

    async fn apply(&mut self, change: Change) -> Result<()> {
        // A third of these times are exactly at a step.
        let time_s = self.start_s + self.rng.random_range(0..RANGE_S / 20) * 20;
        let start = time_s.to_string();
        let end = (time_s + 2 * STEP_S).to_string();

        match change {
            Change::Advance => {
                self.start_s += STEP_S;
                let end_s = self.start_s + RANGE_S;
                self.write(&[end_s - 31, end_s - 1]).await
            }
            Change::LateWrite => self.write(&[time_s + 207, time_s]).await,
            Change::DeleteSamples => {
                let form = [("match[]", "work_total"), ("start", start.as_str()), ("end", end.as_str())];
                self.post("/api/v1/admin/tsdb/delete_series", &form).await
            }
            Change::DeleteLines => {
                let form =
                    [("query", r#"{service_name=~".+"}"#), ("start", start.as_str()), ("end", end.as_str())];
                self.post("/loki/api/v1/delete", &form).await
            }
            Change::ReplaceTags => {
                let table = format!("service,team\nservice-{},team-{time_s}\n", self.rng.random_range(0..4));
                eventually(START_TIMEOUT, || async {
                    self.proxy
                        .request("PUT", "/api/v1/tags/owners", table.as_str())
                        .await?
                        .success()
                        .map(drop)
                })
                .await
            }
            Change::Flush => self.post("/api/v1/admin/flush", &[]).await,
            Change::Failover => {
                self.cluster.kill("querier-1").await?;
                self.write(&[time_s + 3]).await?;
                self.compare_panels().await?;
                self.cluster.restart("querier-1").await
            }
        }
    }

    /// Returns the first complete response to a query.
    async fn query(&self, client: &TestClient, (path, query): Panel, nocache: &str) -> Result<String> {
        let start = self.start_s.to_string();
        let end = (self.start_s + RANGE_S).to_string();
        let step = format!("{STEP_S}s");
        let parameters = [
            ("query", query),
            ("start", start.as_str()),
            ("end", end.as_str()),
            ("step", step.as_str()),
            ("nocache", nocache),
        ];
        let response = eventually(START_TIMEOUT, || async { client.get(path, &parameters).await?.success() });
        Ok(response.await?.text())
    }

    async fn compare(&self, client: &TestClient, panel: Panel) -> Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            let before = self.query(client, panel, "1").await?;
            let cached = self.query(client, panel, "0").await?;
            if cached == before {
                return Ok(());
            }

            // The retention horizon may have passed a record between the two queries.
            let after = self.query(client, panel, "1").await?;
            if cached == after {
                return Ok(());
            }

            // A second query fetches the exemplars, and omits those of a briefly unavailable shard. The horizon
            // can also move between the two. Any other difference fails immediately.
            let values = parse_without_exemplars(&cached)?;
            let has_same_values =
                values == parse_without_exemplars(&before)? || values == parse_without_exemplars(&after)?;
            let should_retry = has_same_values && Instant::now() < deadline;
            ensure!(should_retry, "{panel:?} returned\n{cached}\ninstead of\n{after}");
        }
    }

    async fn compare_panels(&self) -> Result<()> {
        for panel in CACHED_PANELS.into_iter().chain(OTHER_PANELS) {
            self.compare(&self.proxy, panel).await?;
        }
        Ok(())
    }

    /// Waits until each cacheable panel has a hit, so that the next change has entries to invalidate.
    async fn wait_for_hits(&self) -> Result<()> {
        for panel in CACHED_PANELS {
            self.wait_for_hit(panel).await?;
        }
        Ok(())
    }

    async fn wait_for_hit(&self, panel: Panel) -> Result<()> {
        let hits = self.proxy.metric_value(HITS).await?;
        eventually(START_TIMEOUT, || async {
            self.query(&self.proxy, panel, "0").await?;
            ensure!(self.proxy.metric_value(HITS).await? > hits, "{panel:?} had no cache hit");
            Ok(())
        })
        .await
    }
}

/// Parses a response, and removes the exemplars of its TraceQL series.
fn parse_without_exemplars(response: &str) -> Result<Value> {
    let mut body: Value = serde_json::from_str(response)?;
    let series = body.get_mut("series").and_then(Value::as_array_mut);
    for fields in series.into_iter().flatten().filter_map(Value::as_object_mut) {
        fields.remove("exemplars");
    }
    Ok(body)
}

/// Starts a cluster with data in the dashboard's range. The proxy runs with the command-line prefix `wrapper`.
async fn start_dashboard(wrapper: &[&str]) -> Result<Dashboard> {
    let mut topology = ClusterTopology { metadata: 1, shards: 3, ..ClusterTopology::default() };
    topology.flags.push(format!("--retention={RETENTION_S}s"));
    topology.flags.push("--proxy-enable-admin-api=true".to_owned());
    topology.flags.push("--querier-span-metrics-enabled=false".to_owned());
    // Several data nodes would outvote the proxy's clock.
    if !wrapper.is_empty() {
        topology = ClusterTopology { data_nodes: 1, replicas: 1, min_insync: 1, ..topology };
    }

    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    if !wrapper.is_empty() {
        cluster.kill("proxy-1").await?;
        cluster.restart_with("proxy-1", wrapper, &[]).await?;
    }

    // A window ends at the same step in every run, so that a seed reproduces the division of the data.
    let horizon_s = now_ns() / SECOND_NS - RETENTION_S;
    let start_s = (horizon_s + WINDOW_S / 2).next_multiple_of(WINDOW_S) + WINDOW_S / 2;

    let rng = StdRng::seed_from_u64(env_number("RESULT_CACHE_SEED", 1));
    let proxy = cluster.proxy()?.with_result_cache();
    let mut dashboard = Dashboard { cluster, proxy, rng, start_s };

    let history_s: Vec<u64> = (start_s + 5..start_s + RANGE_S).step_by(20).collect();
    dashboard.write(&history_s).await?;
    Ok(dashboard)
}

#[tokio::test(flavor = "multi_thread")]
async fn cached_responses_equal_uncached_responses_after_random_changes() -> Result<()> {
    let mut dashboard = start_dashboard(&[]).await?;

    let mut changes = [Change::Advance, Change::LateWrite].repeat(5);
    changes.extend([Change::DeleteSamples, Change::DeleteLines, Change::Flush, Change::Failover]);
    changes.extend([Change::ReplaceTags; 2]);
    changes.shuffle(&mut dashboard.rng);
    for change in changes {
        dashboard.wait_for_hits().await?;
        dashboard.apply(change).await.with_context(|| format!("during {change:?}"))?;
        dashboard.compare_panels().await.with_context(|| format!("after {change:?}"))?;
    }

    // There is no hit for another tenant, a request that bypasses the cache, or a query that reads the clock.
    dashboard.wait_for_hits().await?;
    let panel = CACHED_PANELS[0];
    let hits = dashboard.proxy.metric_value(HITS).await?;
    dashboard.compare(&dashboard.proxy.clone().with_tenant("other"), panel).await?;
    dashboard.query(&dashboard.cluster.proxy()?, panel, "0").await?;
    for _ in 0..2 {
        dashboard.query(&dashboard.proxy, CLOCK_PANEL, "0").await?;
    }
    ensure!(dashboard.proxy.metric_value(HITS).await? == hits, "unexpected cache hit");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn counter_info_is_cached_and_lasts_while_its_series_is_in_the_range() -> Result<()> {
    let mut dashboard = start_dashboard(&[]).await?;
    let panel = (PROMQL, "rate(packets[1m])");
    let times_s = (dashboard.start_s..dashboard.start_s + RANGE_S).step_by(15);
    let samples = times_s.map(|time_s| (time_s as i64 * 1000, time_s as f64)).collect();
    let series = [RemoteSeries { samples, ..RemoteSeries::new("packets", &[("job", "router")]) }];

    let ingester = dashboard.cluster.ingester()?;
    eventually(START_TIMEOUT, || ingester.remote_write(&series)).await?;
    dashboard.wait_for_hit(panel).await?;

    // The series is first only in the reusable steps, and then only in cached steps before the range.
    for has_info in [true, false] {
        dashboard.start_s += RANGE_S * 3 / 4;
        let cached = dashboard.query(&dashboard.proxy, panel, "0").await?;
        ensure!(cached.contains("might not be a counter") == has_info, "{cached}");
        ensure!(cached == dashboard.query(&dashboard.proxy, panel, "1").await?, "{cached}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn cached_steps_expire_with_their_data() -> Result<()> {
    let clock = FakeClock::new()?;
    let dashboard = start_dashboard(&clock.wrapper()).await?;
    dashboard.wait_for_hits().await?;

    let panel = CACHED_PANELS[0];
    let retained = dashboard.query(&dashboard.proxy, panel, "1").await?;

    // The retention horizon moves to the middle of the cached range.
    let now_s = now_ns() / SECOND_NS;
    clock.set_offset((dashboard.start_s + RANGE_S / 2 + RETENTION_S - now_s) as i64)?;
    eventually(START_TIMEOUT, || async {
        ensure!(dashboard.query(&dashboard.proxy, panel, "1").await? != retained, "no sample has expired");
        Ok(())
    })
    .await?;
    dashboard.compare_panels().await.context("after samples expired")
}
