//! Forty queries from three dashboards of the simulated fleet, with the ranges and steps that Grafana would
//! send. The `traffic` module runs them.

use crate::queries::MetricsQuery;

use PanelKind::{Graph, Instant, Stat};

/// A panel's visualization, which determines the query step.
#[derive(Clone, Copy)]
enum PanelKind {
    /// A graph of half the screen width, with about 1,000 points. The step is at least the scrape interval.
    Graph,
    /// A single value with a sparkline of about 100 points.
    Stat,
    /// A gauge or table, which uses an instant query.
    Instant,
}

/// A panel's title, kind and query. In the query, `$host` is replaced with one host's matchers, `$rate` with
/// Grafana's `$__rate_interval`, and `$range` with the dashboard's range.
type DashboardPanel = (&'static str, PanelKind, &'static str);

/// A dashboard's time range and the steps that Grafana chooses for it, in seconds.
struct DashboardRange {
    length: i64,
    graph_step: i64,
    stat_step: i64,
}

const HOUR: DashboardRange = DashboardRange { length: 3_600, graph_step: 15, stat_step: 30 };
const SIX_HOURS: DashboardRange = DashboardRange { length: 21_600, graph_step: 20, stat_step: 300 };
const SCRAPE_INTERVAL_S: i64 = 15;

const HOST_PANELS: [DashboardPanel; 16] = [
    ("host: CPU cores", Instant, "count(count by (cpu) (node_cpu_seconds_total{$host}))"),
    ("host: uptime", Instant, "time() - node_boot_time_seconds{$host}"),
    ("host: busy", Instant, r#"1 - avg(rate(node_cpu_seconds_total{$host,mode="idle"}[$rate]))"#),
    (
        "host: memory in use",
        Stat,
        "1 - node_memory_MemAvailable_bytes{$host} / node_memory_MemTotal_bytes{$host}",
    ),
    ("host: CPU by mode", Graph, "avg by (mode) (rate(node_cpu_seconds_total{$host}[$rate]))"),
    ("host: I/O wait", Graph, r#"avg(irate(node_cpu_seconds_total{$host,mode="iowait"}[$rate]))"#),
    ("host: load", Graph, "node_load1{$host}"),
    (
        "host: application memory",
        Graph,
        "node_memory_MemTotal_bytes{$host} - node_memory_MemFree_bytes{$host} - node_memory_Cached_bytes{$host}",
    ),
    ("host: page cache", Graph, "node_memory_Cached_bytes{$host} + node_memory_Buffers_bytes{$host}"),
    (
        "host: bits received",
        Graph,
        r#"8 * rate(node_network_receive_bytes_total{$host,device!="lo"}[$rate])"#,
    ),
    ("host: network errors", Graph, "rate(node_network_receive_errs_total{$host}[$rate])"),
    ("host: disk reads", Graph, "irate(node_disk_reads_completed_total{$host}[$rate])"),
    (
        "host: bytes written",
        Graph,
        r#"rate(node_disk_written_bytes_total{$host,device=~"nvme.+|sd.+"}[$rate])"#,
    ),
    ("host: disks busy", Graph, "rate(node_disk_io_time_seconds_total{$host}[$rate])"),
    (
        "host: file systems",
        Graph,
        r#"1 - node_filesystem_avail_bytes{$host,fstype!="tmpfs"} / node_filesystem_size_bytes{$host}"#,
    ),
    ("host: context switches", Graph, "rate(node_context_switches_total{$host}[$rate])"),
];

const FLEET_PANELS: [DashboardPanel; 12] = [
    ("fleet: hosts up", Instant, r#"count(up{job="node"} > 0)"#),
    ("fleet: memory", Instant, "sum(node_memory_MemTotal_bytes)"),
    (
        "fleet: fullest file systems",
        Instant,
        "bottomk(10, node_filesystem_avail_bytes / node_filesystem_size_bytes)",
    ),
    (
        "fleet: predicted free space",
        Instant,
        r#"predict_linear(node_filesystem_avail_bytes{mountpoint="/"}[$range], 86400)"#,
    ),
    ("fleet: busy", Stat, r#"1 - avg(rate(node_cpu_seconds_total{mode="idle"}[$rate]))"#),
    ("fleet: CPU by mode", Graph, "sum by (mode) (rate(node_cpu_seconds_total[$rate]))"),
    (
        "fleet: busy by host",
        Graph,
        r#"1 - avg by (instance) (rate(node_cpu_seconds_total{mode="idle"}[$rate]))"#,
    ),
    (
        "fleet: load per core",
        Graph,
        r#"node_load5 / on (instance) count by (instance) (node_cpu_seconds_total{mode="idle"})"#,
    ),
    ("fleet: memory by host", Graph, "1 - node_memory_MemAvailable_bytes / node_memory_MemTotal_bytes"),
    ("fleet: bytes sent", Graph, r#"sum(rate(node_network_transmit_bytes_total{device!="lo"}[$rate]))"#),
    (
        "fleet: bytes received by host",
        Graph,
        r#"sum by (instance) (rate(node_network_receive_bytes_total{device!="lo"}[$rate]))"#,
    ),
    ("fleet: busiest disks", Graph, "topk(10, rate(node_disk_io_time_seconds_total[$rate]))"),
];

/// `$http` is replaced with the histogram's name. The fleet has no status codes, so slow requests take the
/// role of errors.
const SERVICE_PANELS: [DashboardPanel; 12] = [
    ("service: total requests", Instant, "sum by (handler) (increase($http_count[$range]))"),
    ("service: requests", Stat, "sum(rate($http_count[$rate]))"),
    (
        "service: within objective",
        Stat,
        r#"sum(rate($http_bucket{le="0.5"}[$rate])) / sum(rate($http_count[$rate]))"#,
    ),
    ("service: requests by handler", Graph, "sum by (handler) (rate($http_count[$rate]))"),
    (
        "service: requests by host",
        Graph,
        r#"sum by (instance) (rate($http_count{handler!="/healthz"}[$rate]))"#,
    ),
    (
        "service: too slow by handler",
        Graph,
        r#"1 - sum by (handler) (rate($http_bucket{le="2.5"}[$rate])) / sum by (handler) (rate($http_count[$rate]))"#,
    ),
    (
        "service: mean by handler",
        Graph,
        "sum by (handler) (rate($http_sum[$rate])) / sum by (handler) (rate($http_count[$rate]))",
    ),
    ("service: p50", Graph, "histogram_quantile(0.5, sum by (le) (rate($http_bucket[$rate])))"),
    (
        "service: p99 by handler",
        Graph,
        "histogram_quantile(0.99, sum by (le, handler) (rate($http_bucket[$rate])))",
    ),
    (
        "service: p90 by host",
        Graph,
        "histogram_quantile(0.9, sum by (le, instance) (rate($http_bucket[$rate])))",
    ),
    ("service: heat map", Graph, r#"sum by (le) (increase($http_bucket{handler=~"/api/.*"}[$rate]))"#),
    ("service: CPU by host", Graph, "rate(process_cpu_seconds_total[$rate])"),
];

/// Returns the queries of all panels, as Grafana would send them at `end` (Unix seconds).
pub(super) fn build_queries(end: i64) -> Vec<MetricsQuery> {
    let dashboards: [(&[DashboardPanel], &DashboardRange); 3] =
        [(&HOST_PANELS, &SIX_HOURS), (&FLEET_PANELS, &SIX_HOURS), (&SERVICE_PANELS, &HOUR)];
    dashboards
        .into_iter()
        .flat_map(|(panels, range)| panels.iter().map(move |panel| panel_query(*panel, range, end)))
        .collect()
}

fn panel_query((name, kind, expr): DashboardPanel, range: &DashboardRange, end: i64) -> MetricsQuery {
    let step = if matches!(kind, Stat) { range.stat_step } else { range.graph_step };
    let expr = expr
        .replace("$host", r#"job="node",instance="host-00003:9100""#)
        .replace("$http", "http_request_duration_seconds")
        .replace("$rate", &format!("{}s", (step + SCRAPE_INTERVAL_S).max(4 * SCRAPE_INTERVAL_S)))
        .replace("$range", &format!("{}s", range.length));
    // Grafana aligns a range to its step.
    let aligned = end / step * step;
    let (path, times) = match kind {
        Instant => ("/api/v1/query", vec![("time", end)]),
        Graph | Stat => {
            ("/api/v1/query_range", vec![("start", aligned - range.length), ("end", aligned), ("step", step)])
        }
    };
    let mut parameters = vec![("query", expr)];
    parameters.extend(times.into_iter().map(|(name, seconds)| (name, seconds.to_string())));
    MetricsQuery { name, path, parameters }
}
