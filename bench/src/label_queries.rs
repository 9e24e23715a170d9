//! Part `lists`: label, series and cardinality queries over a day with high series churn.

use std::path::Path;

use anyhow::{Context, Result};
use serde::Serialize;

use crate::ingest::{self, AckStats, CONNECTIONS};
use crate::load::WriteProtocol;
use crate::pods::{self, ChurningPods, SERIES_PER_POD};
use crate::proc;
use crate::queries::{self, MetricsQuery};
use crate::server::{MetricsServer, ServerBinaries, ServerKind};

const SCRAPES_PER_DAY: i64 = 144;
const SCRAPE_INTERVAL_MS: i64 = 600_000;
/// Each pod lives for half an hour.
const POD_LIFETIME_SCRAPES: i64 = 3;
/// The `limit` parameter that Grafana sends.
const RESULT_LIMIT: &str = "40000";

/// Measurements of writing the day to one server.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct DayIngestStats {
    pub(crate) server: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) series: usize,
    pub(crate) samples: u64,
    /// Total server CPU time, including flush and compaction.
    pub(crate) cpu_s: f64,
    pub(crate) highest_memory_bytes: u64,
    /// Anonymous memory after flush and compaction.
    pub(crate) anonymous_bytes: u64,
    pub(crate) disk_bytes: u64,
}

/// Timings of one query on one server.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct LabelQueryTiming {
    pub(crate) query: &'static str,
    pub(crate) server: &'static str,
    pub(crate) kind: &'static str,
    pub(crate) items: usize,
    /// Latency of the first run.
    pub(crate) first_ms: f64,
    pub(crate) wall_ms: Vec<f64>,
    /// Peak increase in resident memory during the runs.
    #[serde(rename = "grew_bytes")]
    pub(crate) memory_growth_bytes: u64,
}

/// Returns the length of the simulated day.
pub(crate) const fn duration_ms() -> i64 {
    SCRAPES_PER_DAY * SCRAPE_INTERVAL_MS
}

/// Returns pods that produce about `series` distinct series over the day.
fn churning_pods(series: usize) -> ChurningPods {
    let mut pods = ChurningPods {
        series: 0,
        lifetime_scrapes: POD_LIFETIME_SCRAPES,
        first_replacement: POD_LIFETIME_SCRAPES,
    };
    pods.series = (series / (SCRAPES_PER_DAY / POD_LIFETIME_SCRAPES) as usize).max(1);
    pods
}

/// Writes a day with about `series` distinct series to a new server, and returns the running server with the
/// measurements.
///
/// # Errors
/// Fails if the server does not start or rejects a request.
pub(crate) async fn write_day(
    kind: ServerKind,
    binaries: &ServerBinaries,
    data_dir: &Path,
    series: usize,
    start_ms: i64,
) -> Result<(MetricsServer, DayIngestStats)> {
    if data_dir.exists() {
        std::fs::remove_dir_all(data_dir).with_context(|| format!("cannot remove {}", data_dir.display()))?;
    }
    let pods = churning_pods(series);
    let server = MetricsServer::start(kind, binaries, data_dir).await?;
    let mut acks = AckStats::default();
    for tick in 0..SCRAPES_PER_DAY {
        let t_ms = start_ms + tick * SCRAPE_INTERVAL_MS;
        let batch = tokio::task::spawn_blocking(move || pods.scrape(tick, t_ms, CONNECTIONS)).await??;
        ingest::send_batch(&server, WriteProtocol::V1, batch, &mut acks)
            .await
            .with_context(|| server.process.log())?;
    }
    let disk_bytes = server.flush_and_compact().await.with_context(|| server.process.log())?;
    let memory = proc::memory(server.pid())?;
    let day = DayIngestStats {
        server: kind.name(),
        kind: "day",
        series: pods.distinct_series(SCRAPES_PER_DAY),
        samples: acks.samples,
        cpu_s: proc::cpu_s(server.pid())?,
        highest_memory_bytes: memory.peak,
        anonymous_bytes: memory.anonymous,
        disk_bytes,
    };
    Ok((server, day))
}

/// Returns the queries for the day that starts at `start_ms`.
pub(crate) fn build_queries(series: usize, start_ms: i64) -> Vec<MetricsQuery> {
    let (start, end) = (start_ms / 1000, (start_ms + duration_ms() - SCRAPE_INTERVAL_MS) / 1000);
    let list = |name, path, extra: &[(&'static str, &str)]| {
        let mut parameters = vec![("start", start.to_string()), ("end", end.to_string())];
        parameters.extend(extra.iter().map(|(name, value)| (*name, (*value).to_owned())));
        MetricsQuery { name, path, parameters }
    };
    let instant = |name, path, extra: &[(&'static str, &str)]| {
        let mut parameters = vec![("time", end.to_string())];
        parameters.extend(extra.iter().map(|(name, value)| (*name, (*value).to_owned())));
        MetricsQuery { name, path, parameters }
    };
    let pod_count = churning_pods(series).distinct_series(SCRAPES_PER_DAY) / SERIES_PER_POD;
    let one_pod = format!("{{pod=\"{}\"}}", pods::pod_name(pod_count / 2));
    let namespace_selector = format!("{{namespace=\"{}\"}}", pods::namespace_name(7));
    let service_selector = format!("http_requests_total{{job=\"{}\"}}", pods::workload_name(7));
    let (name_values_path, pod_values_path, job_values_path) =
        ("/api/v1/label/__name__/values", "/api/v1/label/pod/values", "/api/v1/label/job/values");
    let limit = ("limit", RESULT_LIMIT);
    vec![
        list("labels", "/api/v1/labels", &[limit]),
        list("labels of a namespace", "/api/v1/labels", &[("match[]", &namespace_selector), limit]),
        list("values of __name__", name_values_path, &[limit]),
        list(
            "values of __name__ in a namespace",
            name_values_path,
            &[("match[]", &namespace_selector), limit],
        ),
        list("values of job for a metric", job_values_path, &[("match[]", "up"), limit]),
        list("values of pod, limit 40,000", pod_values_path, &[limit]),
        list("values of pod, no limit", pod_values_path, &[]),
        list(
            "values of pod for a service's metric",
            pod_values_path,
            &[("match[]", &service_selector), limit],
        ),
        list("values of pod for a metric", pod_values_path, &[("match[]", "up"), limit]),
        list("series of a pod", "/api/v1/series", &[("match[]", &one_pod), limit]),
        list("series of a service's metric", "/api/v1/series", &[("match[]", &service_selector), limit]),
        list("series of a metric", "/api/v1/series", &[("match[]", "up"), limit]),
        list("series of any name", "/api/v1/series", &[("match[]", r#"{__name__=~".+"}"#), limit]),
        instant(
            "count by name, instant",
            "/api/v1/query",
            &[("query", r#"count by (__name__) ({__name__=~".+"})"#)],
        ),
        instant("status/tsdb", "/api/v1/status/tsdb", &[]),
        instant("cardinality/label_names", "/api/v1/cardinality/label_names", &[]),
        instant(
            "cardinality/label_values of __name__ and pod",
            "/api/v1/cardinality/label_values",
            &[("label_names[]", "__name__"), ("label_names[]", "pod")],
        ),
        instant(
            "cardinality/active_series of a service",
            "/api/v1/cardinality/active_series",
            &[("selector", &format!("{{job=\"{}\"}}", pods::workload_name(7)))],
        ),
    ]
}

/// Times the first run of a query, then `query_runs` further runs. Returns `None` if the server does not
/// support the endpoint.
///
/// # Errors
/// Fails if the query fails or the server's memory usage cannot be read.
pub(crate) async fn time_query(
    server: &MetricsServer,
    query: &MetricsQuery,
    query_runs: usize,
) -> Result<Option<LabelQueryTiming>> {
    if server.kind != ServerKind::Tricord && query.path.contains("/cardinality/")
        || server.kind == ServerKind::Prometheus && query.path.contains("/status/")
    {
        return Ok(None);
    }
    let (client, pid) = (server.client(), server.pid());
    proc::reset_peak_memory(pid)?;
    let memory_before = proc::memory(pid)?.peak;
    let (first_ms, items) = queries::run_query(&client, server.kind, query).await?;
    let mut wall_ms = Vec::with_capacity(query_runs);
    for _ in 0..query_runs {
        wall_ms.push(queries::run_query(&client, server.kind, query).await?.0);
    }
    let memory_growth_bytes = proc::memory(pid)?.peak.saturating_sub(memory_before);
    let (query, server) = (query.name, server.kind.name());
    Ok(Some(LabelQueryTiming { query, server, kind: "lists", items, first_ms, wall_ms, memory_growth_bytes }))
}
