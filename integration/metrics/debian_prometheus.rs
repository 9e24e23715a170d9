//! Compares query results with Debian's Prometheus, which scrapes itself and a node exporter and
//! remote-writes the samples to Tricord.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;
use tricord_testkit::{SingleProcess, TestClient, TestProcess, eventually, free_ports};

use crate::BINARY;
use crate::prometheus_process::spawn_prometheus;

const TIMEOUT: Duration = Duration::from_secs(90);

struct ScrapeFixture {
    tricord: SingleProcess,
    prometheus: TestClient,
    prometheus_address: String,
    _children: Vec<TestProcess>,
    _dir: TempDir,
}

async fn start_scraping() -> Result<ScrapeFixture> {
    let tricord = SingleProcess::start(BINARY).await?;
    let dir = TempDir::new()?;
    let [port, exporter_port] = free_ports::<2>()?;
    let config = format!(
        "global: {{scrape_interval: 1s}}\n\
         scrape_configs:\n\
         - {{job_name: prometheus, static_configs: [{{targets: ['127.0.0.1:{port}']}}]}}\n\
         - {{job_name: node, static_configs: [{{targets: ['127.0.0.1:{exporter_port}']}}]}}\n\
         remote_write:\n\
         - {{url: 'http://{}/api/v1/write', queue_config: {{batch_send_deadline: 1s}}}}\n",
        tricord.http()
    );
    let file = dir.path().join("prometheus.yml");
    std::fs::write(&file, config)?;
    let exporter_args = [format!("--web.listen-address=127.0.0.1:{exporter_port}")];
    let (program, log) = ("prometheus-node-exporter", dir.path().join("node.log"));
    let exporter = TestProcess::start_with_exact_args(program, program.as_ref(), &exporter_args, &log)?;
    let (server, prometheus) = spawn_prometheus(&file, port, &[])?;
    Ok(ScrapeFixture {
        tricord,
        prometheus,
        prometheus_address: format!("127.0.0.1:{port}"),
        _children: vec![exporter, server],
        _dir: dir,
    })
}

/// Queries over the counters, gauges and classic histograms of both scrape targets.
const QUERIES: [&str; 44] = [
    "up",
    "sum(up)",
    "count by (job) (up)",
    "count({__name__=~\".+\"}) by (job)",
    "topk(2, sum by (mode) (node_cpu_seconds_total))",
    "bottomk(1, sum by (mode) (node_cpu_seconds_total{mode=~\"idle|user|system\"}))",
    "rate(node_cpu_seconds_total[15s])",
    "sum by (mode) (rate(node_cpu_seconds_total[15s]))",
    "avg without (cpu) (rate(node_cpu_seconds_total[15s]))",
    "sum(rate(node_cpu_seconds_total{mode!=\"idle\"}[15s])) / count(count by (cpu) (node_cpu_seconds_total))",
    "max by (mode) (irate(node_cpu_seconds_total[15s]))",
    "increase(prometheus_tsdb_head_samples_appended_total[15s])",
    "delta(node_memory_MemFree_bytes[15s])",
    "deriv(node_memory_MemFree_bytes[15s])",
    "predict_linear(node_memory_MemFree_bytes[15s], 60)",
    "idelta(node_memory_MemFree_bytes[15s])",
    "changes(node_memory_MemFree_bytes[15s])",
    "resets(prometheus_tsdb_head_samples_appended_total[15s])",
    "avg_over_time(node_load1[15s])",
    "max_over_time(node_memory_MemFree_bytes[15s]) - min_over_time(node_memory_MemFree_bytes[15s])",
    "stddev_over_time(node_memory_MemFree_bytes[15s])",
    "quantile_over_time(0.9, node_memory_MemFree_bytes[15s])",
    "count_over_time(up[15s])",
    "last_over_time(node_load1[15s])",
    "node_memory_MemFree_bytes / node_memory_MemTotal_bytes * 100",
    "100 * (1 - node_filesystem_avail_bytes / node_filesystem_size_bytes)",
    "node_memory_MemFree_bytes > bool 1e9",
    "node_network_receive_bytes_total and on (device) node_network_up == 1",
    "node_network_info * on (instance, device) group_left (operstate) node_network_up",
    "sum by (instance) (node_filesystem_size_bytes) unless on (instance) up{job=\"prometheus\"}",
    "histogram_quantile(0.9, sum by (le) (rate(prometheus_http_request_duration_seconds_bucket[15s])))",
    "histogram_quantile(0.5, rate(prometheus_http_request_duration_seconds_bucket{handler=\"/metrics\"}[15s]))",
    "sum by (handler) (prometheus_http_requests_total)",
    "label_replace(up, \"host\", \"$1\", \"instance\", \"(.*):.*\")",
    "label_join(up, \"both\", \"/\", \"job\", \"instance\")",
    "absent(no_such_metric{job=\"node\"})",
    "absent_over_time(up{job=\"node\"}[15s])",
    "scalar(count(up)) + 1",
    "sort_desc(sum by (mode) (node_cpu_seconds_total))",
    "quantile(0.5, node_cpu_seconds_total)",
    "stddev by (mode) (node_cpu_seconds_total)",
    "count_values(\"value\", up)",
    "max_over_time(rate(node_cpu_seconds_total{mode=\"user\"}[10s] offset $SUBQUERY_OFFSET)[15s:3s])",
    "avg_over_time(sum by (job) (up)[15s:5s] offset 2s)",
];

/// Parses a range query result into series, sorted by labels.
fn parse_series(data: &Value) -> Vec<(String, Vec<(f64, f64)>)> {
    let number = |value: &Value| value.as_str().and_then(|text| text.parse().ok()).unwrap_or(f64::NAN);
    let point = |pair: &Value| (pair[0].as_f64().unwrap_or_default(), number(&pair[1]));
    let parse_one = |series: &Value| {
        let mut labels: Vec<_> = series["metric"].as_object().into_iter().flatten().collect();
        labels.sort_by_key(|(name, _)| *name);
        (format!("{labels:?}"), series["values"].as_array().into_iter().flatten().map(point).collect())
    };
    let mut parsed: Vec<_> = data["result"].as_array().into_iter().flatten().map(parse_one).collect();
    parsed.sort_by(|a, b| a.0.cmp(&b.0));
    parsed
}

fn approx_eq(a: f64, b: f64) -> bool {
    (a.is_nan() && b.is_nan()) || a == b || (a - b).abs() <= 1e-9 * a.abs().max(b.abs())
}

fn ensure_same_result(query: &str, ours: &Value, theirs: &Value) -> Result<()> {
    let (ours, theirs) = (parse_series(ours), parse_series(theirs));
    let names = |series: &[(String, Vec<(f64, f64)>)]| {
        series.iter().map(|(name, _)| name.clone()).collect::<Vec<_>>()
    };
    ensure!(
        names(&ours) == names(&theirs),
        "{query}: series differ: Tricord has {:?}, Prometheus has {:?}",
        names(&ours),
        names(&theirs)
    );
    for ((name, our_points), (_, their_points)) in ours.iter().zip(&theirs) {
        let is_equal = our_points.len() == their_points.len()
            && our_points.iter().zip(their_points).all(|(a, b)| a.0 == b.0 && approx_eq(a.1, b.1));
        ensure!(is_equal, "{query} {name}: Tricord has {our_points:?}, Prometheus has {their_points:?}");
    }
    Ok(())
}

/// Returns an evaluation time up to which Tricord has all samples. Its millisecond part differs from that of
/// every scrape, because ranges are left-open in Prometheus 3 but closed in Debian's 2.42.
async fn choose_end_ms(client: &TestClient) -> Result<i64> {
    // Skip the newest scrapes, whose samples may still be in flight.
    let end_s = client.value("min(timestamp(up))", None).await? as i64 - 3;

    let scrapes = client.api("/api/v1/query", &[("query", "up[5m]")]).await?;
    let points = parse_series(&scrapes).into_iter().flat_map(|(_, points)| points);
    let used_ms: Vec<i64> = points.map(|(time_s, _)| (time_s * 1000.0).round() as i64 % 1000).collect();
    let unused_ms =
        (1..1000_i64).find(|ms| !used_ms.contains(ms)).context("every millisecond has a scrape")?;

    Ok(end_s * 1000 + unused_ms)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn query_results_match_prometheus() -> Result<()> {
    let fixture = start_scraping().await?;
    let client = fixture.tricord.client();
    let has_enough_scrapes = || async {
        for job in ["prometheus", "node"] {
            let count = client.value(&format!("count_over_time(up{{job=\"{job}\"}}[5m])"), None).await?;
            ensure!(count >= 30.0, "{count} scrapes of {job}");
        }
        Ok(())
    };
    eventually(TIMEOUT, has_enough_scrapes).await?;

    let end_ms = choose_end_ms(&client).await?;
    let [start, end] = [end_ms - 10_000, end_ms].map(|time_ms| format!("{:.3}", time_ms as f64 / 1000.0));
    // The steps of a subquery are whole seconds. This offset moves its ranges to the milliseconds of `end_ms`.
    let subquery_offset = format!("{}ms", 1000 - end_ms % 1000);

    for template in QUERIES {
        let query = template.replace("$SUBQUERY_OFFSET", &subquery_offset);
        let query = query.as_str();
        let parameters = [("query", query), ("start", start.as_str()), ("end", end.as_str()), ("step", "2")];
        let ours = client.api("/api/v1/query_range", &parameters).await.context(template)?;
        let theirs = fixture.prometheus.api("/api/v1/query_range", &parameters).await.context(template)?;
        ensure_same_result(query, &ours, &theirs)?;
    }
    compare_promtool_output(fixture.tricord.http(), &fixture.prometheus_address)?;
    client.ensure_no_slow_paths().await
}

/// A tenant that exceeds its rate limit must get a status that Prometheus retries. Prometheus drops samples
/// that are rejected with 429.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn rate_limited_tenant_loses_no_samples() -> Result<()> {
    // The rate is above the scrape rate, but the burst is smaller than one scrape. Debian's build does not
    // send the configured headers, so the limit applies to the default tenant.
    let flags = ["--ingester-limits-unnamed-rate=3000", "--ingester-limits-unnamed-burst=200"];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let dir = TempDir::new()?;
    let [port] = free_ports::<1>()?;
    let config = format!(
        "global: {{scrape_interval: 1s}}\n\
         scrape_configs: [{{job_name: prometheus, static_configs: [{{targets: ['127.0.0.1:{port}']}}]}}]\n\
         remote_write:\n\
         - {{url: 'http://{}/api/v1/write', queue_config: {{batch_send_deadline: 1s, max_samples_per_send: 100}}}}\n",
        tricord.http()
    );
    let file = dir.path().join("prometheus.yml");
    std::fs::write(&file, config)?;
    let (_prometheus, prometheus) = spawn_prometheus(&file, port, &[])?;
    let count = async |outcome: &str| {
        prometheus.value(&format!("sum(prometheus_remote_storage_samples_{outcome}_total)"), None).await
    };
    eventually(TIMEOUT, async || {
        let (retried, dropped) = (count("retried").await?, count("failed").await?);
        ensure!(retried > 0.0 || dropped > 0.0, "the rate limit has not been reached yet");
        Ok(())
    })
    .await?;
    let client = tricord.client();
    let has_enough_scrapes = || async {
        let scrapes = client.value("count_over_time(up[5m])", None).await?;
        ensure!(scrapes >= 8.0, "{scrapes} scrapes");
        Ok(())
    };
    eventually(TIMEOUT, has_enough_scrapes).await?;
    let dropped = count("failed").await?;
    ensure!(dropped == 0.0, "{dropped} samples were dropped");
    client.ensure_no_slow_paths().await
}

/// Checks that `promtool query instant` prints the same result for Tricord and Prometheus.
fn compare_promtool_output(tricord_address: &str, prometheus_address: &str) -> Result<()> {
    let run_query = |address: &str| -> Result<String> {
        let url = format!("http://{address}");
        let output = Command::new("promtool").args(["query", "instant", &url, "count(up)"]).output()?;
        ensure!(output.status.success(), "promtool: {}", String::from_utf8_lossy(&output.stderr));
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        Ok(text.split('@').next().unwrap_or_default().trim().to_owned())
    };
    let (ours, theirs) = (run_query(tricord_address)?, run_query(prometheus_address)?);
    ensure!(
        ours == theirs && ours.contains("=> 2"),
        "promtool printed {ours:?} for Tricord and {theirs:?} for Prometheus"
    );
    Ok(())
}
