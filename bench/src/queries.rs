//! Typical dashboard queries over scenario A and over 30 days of history, and their timing with warm and cold
//! caches.

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use serde::Serialize;
use tricord_testkit::TestClient;

use crate::load::LoadScenario;
use crate::proc;
use crate::server::{MetricsServer, ServerBinaries, ServerKind};

/// Untimed runs of each query before the timed runs.
const WARMUP_RUNS: usize = 2;
/// CPU time per query is averaged over this many consecutive runs.
const CPU_RUNS: usize = 30;
/// A named request to the Prometheus HTTP API.
#[derive(Clone, Debug)]
pub(crate) struct MetricsQuery {
    pub(crate) name: &'static str,
    pub(crate) path: &'static str,
    pub(crate) parameters: Vec<(&'static str, String)>,
}

/// Timings of one query on one server.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct MetricsQueryTiming {
    pub(crate) query: &'static str,
    pub(crate) server: &'static str,
    /// `warm` or `cold` without the result cache, or `refresh` with it.
    pub(crate) kind: &'static str,
    pub(crate) wall_ms: Vec<f64>,
    /// Server CPU time per run. `None` for cold queries and refreshes.
    pub(crate) cpu_ms: Option<f64>,
    /// Number of series or label values in the result.
    pub(crate) items: usize,
}

/// Returns the queries for a scenario that starts at `start_ms`.
pub(crate) fn build_queries(scenario: LoadScenario, start_ms: i64) -> Vec<MetricsQuery> {
    let (start, end) = (start_ms / 1000, (start_ms + scenario.duration_ms()) / 1000 - 15);
    let instant = |name, query: &str| MetricsQuery {
        name,
        path: "/api/v1/query",
        parameters: vec![("query", query.to_owned()), ("time", end.to_string())],
    };
    let range = |name, query: &str, hours: i64, step: i64| MetricsQuery {
        name,
        path: "/api/v1/query_range",
        parameters: vec![
            ("query", query.to_owned()),
            ("start", (end - hours * 3_600).to_string()),
            ("end", end.to_string()),
            ("step", step.to_string()),
        ],
    };
    let list = |name, path, selector: Option<&str>| {
        let mut parameters = vec![("start", start.to_string()), ("end", end.to_string())];
        parameters.extend(selector.map(|selector| ("match[]", selector.to_owned())));
        MetricsQuery { name, path, parameters }
    };
    if scenario.name == LoadScenario::MONTH.name {
        let one_series = r#"node_network_receive_bytes_total{instance="host-00001:9100",device="eth0"}"#;
        return vec![
            range("one series, 30 d", one_series, 720, 3_600),
            range("rate of one series, 30 d", &format!("rate({one_series}[1h])"), 720, 3_600),
            range(
                "daily increase for one host's network links, 30 d",
                r#"sum by (device) (increase(node_network_receive_bytes_total{instance="host-00001:9100"}[1d]))"#,
                720,
                86_400,
            ),
        ];
    }
    let modes = "sum by (mode) (rate(node_cpu_seconds_total[5m]))";
    let busy = r#"avg by (instance) (rate(node_cpu_seconds_total{mode!="idle"}[5m]))"#;
    let quantile =
        "histogram_quantile(0.99, sum by (le, handler) (rate(http_request_duration_seconds_bucket[5m])))";
    let top_hosts = "topk(5, sum by (instance) (rate(node_network_receive_bytes_total[5m])))";
    vec![
        instant("CPU by mode, instant", modes),
        range("CPU by mode, 1 h", modes, 1, 15),
        range("CPU by mode, 6 h", modes, 6, 60),
        range("busy CPU by host, 6 h", busy, 6, 60),
        range("p99 request latency, 1 h", quantile, 1, 15),
        range("p99 request latency, 6 h", quantile, 6, 60),
        instant("five busiest links, instant", "topk(5, rate(node_network_receive_bytes_total[5m]))"),
        range("five busiest hosts, 1 h", top_hosts, 1, 30),
        instant("count of series by name regex", r#"count({__name__=~"node_.*"})"#),
        instant("count of all series by name", r#"count by (__name__) ({__name__=~".+"})"#),
        range("p95 over 30 minutes, 6 h", "quantile_over_time(0.95, node_load1[30m])", 6, 60),
        instant("maximum over 6 h", "max_over_time(node_disk_io_now[6h])"),
        range(
            "memory utilization, 6 h",
            "1 - node_memory_MemAvailable_bytes / node_memory_MemTotal_bytes",
            6,
            60,
        ),
        range(
            "one series, 6 h",
            r#"rate(node_network_receive_bytes_total{instance="host-00003:9100",device="eth0"}[5m])"#,
            6,
            15,
        ),
        range("one metric of all hosts, 6 h", "node_load1", 6, 60),
        range("all metrics of one host, 6 h", r#"{instance="host-00003:9100"}"#, 6, 60),
        range(
            "sum with regex matchers, 1 h",
            r#"sum by (device) (rate(node_disk_written_bytes_total{device=~"nvme.*",instance=~"host-0000[0-9]:9100"}[5m]))"#,
            1,
            15,
        ),
        list("values of instance", "/api/v1/label/instance/values", None),
        list("values of __name__", "/api/v1/label/__name__/values", None),
        list("series of a metric", "/api/v1/series", Some("node_cpu_seconds_total")),
    ]
}

/// JSON pointers to the result array in the responses of the different endpoints. The first match is used.
const RESULT_POINTERS: [&str; 5] =
    ["/data/result", "/data", "/data/seriesCountByMetricName", "/cardinality", "/labels"];

/// Runs a query once without the result cache, and returns its latency in milliseconds and the number of items
/// in the result.
///
/// # Errors
/// Fails if the query fails or its result is empty.
pub(crate) async fn run_query(
    client: &TestClient,
    kind: ServerKind,
    query: &MetricsQuery,
) -> Result<(f64, usize)> {
    run_with_parameters(client, kind, query, kind.no_cache_parameters()).await
}

/// Like [`run_query`], but adds only `extra_parameters` to the query's parameters.
pub(crate) async fn run_with_parameters(
    client: &TestClient,
    kind: ServerKind,
    query: &MetricsQuery,
    extra_parameters: &[(&str, &str)],
) -> Result<(f64, usize)> {
    let mut parameters: Vec<(&str, &str)> =
        query.parameters.iter().map(|(name, value)| (*name, value.as_str())).collect();
    parameters.extend_from_slice(extra_parameters);
    let started = Instant::now();
    let response = client.get(query.path, &parameters).await?.success()?;
    let latency_ms = started.elapsed().as_secs_f64() * 1e3;
    let data = response.json()?;
    let list = RESULT_POINTERS.iter().find_map(|path| data.pointer(path)?.as_array());
    let items = list.with_context(|| format!("response has no result array: {}", response.text()))?.len();
    if items == 0 {
        bail!("{} returned an empty result for {}", kind.name(), query.name);
    }
    Ok((latency_ms, items))
}

/// A server or cluster that receives queries.
pub(crate) struct QueryTarget {
    pub(crate) name: &'static str,
    pub(crate) kind: ServerKind,
    pub(crate) client: TestClient,
    /// The processes whose CPU time is measured.
    pub(crate) pids: Vec<u32>,
}

impl QueryTarget {
    pub(crate) fn from_server(server: &MetricsServer) -> Self {
        Self {
            name: server.kind.name(),
            kind: server.kind,
            client: server.client(),
            pids: vec![server.pid()],
        }
    }

    fn cpu_s(&self) -> Result<f64> {
        self.pids.iter().copied().map(proc::cpu_s).sum()
    }
}

/// Times a query on running servers with warm caches.
///
/// # Errors
/// Fails if a query fails or its result is empty.
pub(crate) async fn time_warm(
    servers: &[MetricsServer],
    query: &MetricsQuery,
    query_runs: usize,
) -> Result<Vec<MetricsQueryTiming>> {
    time_interleaved(&servers.iter().map(QueryTarget::from_server).collect::<Vec<_>>(), query, query_runs)
        .await
}

/// Times a query on each target after a warm-up. Wall time is measured with the targets interleaved, and CPU
/// time over consecutive runs.
///
/// # Errors
/// Fails if a query fails or its result is empty.
pub(crate) async fn time_interleaved(
    targets: &[QueryTarget],
    query: &MetricsQuery,
    query_runs: usize,
) -> Result<Vec<MetricsQueryTiming>> {
    let mut timings = Vec::new();
    for target in targets {
        let mut items = 0;
        for _ in 0..WARMUP_RUNS {
            items = run_query(&target.client, target.kind, query).await?.1;
        }
        let (query, server) = (query.name, target.name);
        timings.push(MetricsQueryTiming {
            query,
            server,
            kind: "warm",
            wall_ms: vec![],
            cpu_ms: None,
            items,
        });
    }
    for _ in 0..query_runs {
        for (target, timing) in targets.iter().zip(&mut timings) {
            timing.wall_ms.push(run_query(&target.client, target.kind, query).await?.0);
        }
    }
    for (target, timing) in targets.iter().zip(&mut timings) {
        let cpu_before = target.cpu_s()?;
        for _ in 0..CPU_RUNS {
            run_query(&target.client, target.kind, query).await?;
        }
        timing.cpu_ms = Some((target.cpu_s()? - cpu_before) * 1e3 / CPU_RUNS as f64);
    }
    Ok(timings)
}

/// Times a query with cold caches. Before each run, the server's files are dropped from the page cache and
/// the server is restarted.
///
/// # Errors
/// Fails if a server does not start or a query fails.
pub(crate) async fn time_cold(
    servers: &[(ServerKind, PathBuf)],
    binaries: &ServerBinaries,
    query: &MetricsQuery,
    query_runs: usize,
) -> Result<Vec<MetricsQueryTiming>> {
    let empty_timing = |(kind, _): &(ServerKind, PathBuf)| MetricsQueryTiming {
        query: query.name,
        server: kind.name(),
        kind: "cold",
        wall_ms: vec![],
        cpu_ms: None,
        items: 0,
    };
    let mut timings: Vec<MetricsQueryTiming> = servers.iter().map(empty_timing).collect();
    for _ in 0..query_runs {
        for ((kind, data_dir), timing) in servers.iter().zip(&mut timings) {
            proc::drop_page_cache(data_dir);
            let server = MetricsServer::start(*kind, binaries, data_dir).await?;
            let (latency_ms, items) = run_query(&server.client(), *kind, query).await?;
            timing.wall_ms.push(latency_ms);
            timing.items = items;
            server.stop().await?;
        }
    }
    Ok(timings)
}
