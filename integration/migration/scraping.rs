//! Compares the scraper with Debian's Prometheus under one configuration, and checks its buffer.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;
use tricord_testkit::{
    ClusterTopology, LocalCluster, SingleProcess, TestClient, TestProcess, eventually, free_ports,
};

use crate::BINARY;
use crate::mock_server::serve;
use crate::prometheus_process::spawn_prometheus;

const TIMEOUT: Duration = Duration::from_secs(60);
const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0";
const TARGET_FIELDS: &[&str] =
    &["scrapePool", "labels", "discoveredLabels", "scrapeUrl", "health", "scrapeTimeout"];

/// An HTTP server with a changeable response for each path.
#[derive(Clone, Default)]
pub(super) struct MockExporter(Arc<Mutex<BTreeMap<String, String>>>);

impl MockExporter {
    pub(super) async fn start() -> Result<(Self, String)> {
        let exporter = Self::default();
        let router = axum::Router::new().fallback(Self::respond).with_state(exporter.clone());
        Ok((exporter, serve(router).await?.to_string()))
    }

    pub(super) fn set(&self, path: &str, body: &str) {
        self.0.lock().insert(path.to_owned(), body.to_owned());
    }

    async fn respond(
        State(exporter): State<Self>,
        uri: Uri,
        headers: HeaderMap,
    ) -> Result<([(&'static str, &'static str); 1], String), StatusCode> {
        if uri.path() == "/slow" {
            std::future::pending::<()>().await;
        }
        // The credentials are user:secret.
        let is_authenticated =
            headers.get("authorization").is_some_and(|value| value == "Basic dXNlcjpzZWNyZXQ=");
        if uri.path() == "/private" && !is_authenticated {
            return Err(StatusCode::UNAUTHORIZED);
        }
        let body = exporter.0.lock().get(&uri.to_string()).cloned().ok_or(StatusCode::NOT_FOUND)?;
        Ok(([("content-type", if body.ends_with("# EOF\n") { OPENMETRICS } else { "text/plain" })], body))
    }
}

/// Returns the jobs that scrape the mock exporter. `team` is a label value that a reload changes.
fn mock_jobs(address: &str, team: &str) -> Vec<Value> {
    let job = |name: &str, path: &str, mut settings: Value| {
        (settings["job_name"], settings["metrics_path"]) = (name.into(), path.into());
        settings["static_configs"] = json!([{"targets": [address], "labels": {"zone": "a"}}]);
        settings
    };
    let probe = json!([
        {"source_labels": ["zone"], "target_label": "__param_target", "replacement": "host-$1"},
        {"source_labels": ["__param_target"], "target_label": "instance"},
    ]);
    let metric_rules = json!([
        {"source_labels": ["__name__"], "regex": "leaves", "action": "drop"},
        {"source_labels": ["__name__"], "regex": "stays", "target_label": "team", "replacement": team},
    ]);
    vec![
        job("plain", "/app", json!({})),
        job("honor", "/app", json!({"honor_labels": true})),
        job("relabeled", "/app", json!({"metric_relabel_configs": metric_rules})),
        job("probe", "/probe", json!({"params": {"module": ["tcp"]}, "relabel_configs": probe})),
        job("dropped", "/app", json!({"relabel_configs": [{"regex": "", "action": "drop"}]})),
        job("openmetrics", "/openmetrics", json!({})),
        job("breaks", "/breaks", json!({})),
        job("private", "/private", json!({"basic_auth": {"username": "user", "password": "secret"}})),
        job("unauthenticated", "/private", json!({})),
        job("slow", "/slow", json!({"scrape_timeout": "200ms"})),
        job("sample_limit", "/app", json!({"sample_limit": 2})),
        job("label_limit", "/app", json!({"label_limit": 4})),
        job("body_limit", "/app", json!({"body_size_limit": "10B"})),
        json!({"job_name": "file", "metrics_path": "/app", "file_sd_configs": [{"files": ["targets.json"]}]}),
    ]
}

fn write_config(path: &Path, jobs: &[Value]) -> Result<()> {
    let global = json!({"scrape_interval": "1s", "external_labels": {"region": "eu"}});
    Ok(std::fs::write(path, json!({"global": global, "scrape_configs": jobs}).to_string())?)
}

/// Starts a Prometheus that accepts reload requests and discovers new targets quickly.
pub(super) fn start_prometheus(config: &Path) -> Result<(TestProcess, TestClient)> {
    let [port] = free_ports::<1>()?;
    spawn_prometheus(config, port, &["--web.enable-lifecycle", "--scrape.discovery-reload-interval=100ms"])
}

/// Returns the `fields` of the targets and the current series, without the values that differ between two
/// scrapers.
async fn scrape_state(client: &TestClient, fields: &[&str]) -> Result<Vec<String>> {
    let targets = client.get_json("/api/v1/targets", &[]).await?["data"].take();
    let list = |key: &str| targets[key].as_array().cloned().unwrap_or_default().into_iter();
    let describe =
        |target: Value| fields.iter().map(|field| format!("{} ", target[*field])).collect::<String>();
    let mut state: Vec<_> = list("activeTargets").map(describe).collect();
    state.extend(
        list("droppedTargets")
            .map(|target| describe(json!({"discoveredLabels": target["discoveredLabels"]}))),
    );
    for (series, value) in client.query("{__name__=~\".+\"}", None).await? {
        let is_timing = series.starts_with("scrape_duration_seconds");
        let varies =
            is_timing || series.contains("job=\"node\"") || series.starts_with("scrape_series_added");
        state.push(if varies { series } else { format!("{series} {value}") });
    }
    state.sort();
    Ok(state)
}

/// Waits until both servers have the same state, in which `query` returns `expected`.
pub(super) async fn wait_until_equal(
    ours: &TestClient,
    theirs: &TestClient,
    fields: &[&str],
    query: &str,
    expected: f64,
) -> Result<()> {
    eventually(TIMEOUT, || async {
        let value = ours.value(query, None).await?;
        ensure!(value == expected, "{query} is {value}");
        let (ours, theirs) = (scrape_state(ours, fields).await?, scrape_state(theirs, fields).await?);
        let only =
            |a: &[String], b: &[String]| a.iter().filter(|x| !b.contains(x)).take(20).cloned().collect();
        let (only_ours, only_theirs): (Vec<_>, Vec<_>) = (only(&ours, &theirs), only(&theirs, &ours));
        ensure!(ours == theirs, "only in Tricord: {only_ours:#?}\nonly in Prometheus: {only_theirs:#?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn targets_and_series_equal_those_of_prometheus() -> Result<()> {
    let (dir, (exporter, address)) = (TempDir::new()?, MockExporter::start().await?);
    let conflicts = "conflict{job=\"own\",exported_job=\"older\",zone=\"\"} 3\n";
    exporter.set("/app", &format!("# HELP stays Stays.\n# TYPE stays gauge\nstays 1\nleaves 2\n{conflicts}"));
    exporter.set("/probe?module=tcp&target=host-a", "probe_success 1\nescaped{a=\"\\\"}\\n# ü\"} NaN\n");
    exporter.set("/openmetrics", "# TYPE hits counter\nhits_total 7 # {trace_id=\"abc\"} 1\n# EOF\n");
    exporter.set("/breaks", "first 1\nsecond 2\n");
    exporter.set("/private", "private 1\n");
    let (config, targets) = (dir.path().join("prometheus.yml"), dir.path().join("targets.json"));
    let group = |name: &str| json!({"targets": [address], "labels": {"replica": name}});
    std::fs::write(&targets, json!([group("a"), group("b"), group("b")]).to_string())?;
    let [node] = free_ports::<1>()?.map(|port| format!("127.0.0.1:{port}"));
    let node_job = json!({"job_name": "node", "static_configs": [{"targets": [node]}]});
    write_config(&config, &[mock_jobs(&address, "red"), vec![node_job.clone()]].concat())?;
    let (program, args) = ("prometheus-node-exporter", [format!("--web.listen-address={node}")]);
    let _node =
        TestProcess::start_with_exact_args(program, Path::new(program), &args, &dir.path().join("log"))?;
    let (_prometheus, theirs) = start_prometheus(&config)?;
    let flag = format!("--scrape-config={}", config.display());
    let tricord = SingleProcess::builder(BINARY).flags([flag]).start().await?;
    let ours = tricord.client();
    // Targets move while the hosts of a cluster start, and a new owner cannot end the series that it has never seen.
    let settled_targets = "count(up == 1 and count_over_time(up[1m]) >= 5)";
    wait_until_equal(&ours, &theirs, TARGET_FIELDS, settled_targets, 10.0).await?;
    ensure!(ours.value("count({job=\"node\"})", None).await? > 200.0);
    let metadata = ours.get("/api/v1/metadata", &[("metric", "stays")]).await?.json()?;
    ensure!(metadata["data"]["stays"][0]["help"] == "Stays.", "{metadata}");
    let exemplars = ours.api("/api/v1/query_exemplars", &[("query", "hits_total")]).await?;
    ensure!(exemplars[0]["exemplars"][0]["labels"]["trace_id"] == "abc", "{exemplars}");

    // A series and a target disappear, a response becomes invalid, and a relabeling rule changes.
    exporter.set("/app", &format!("stays 1\narrives 4\n{conflicts}"));
    exporter.set("/breaks", "third 3\nsecond invalid\n");
    std::fs::write(&targets, json!([group("a")]).to_string())?;
    write_config(&config, &[mock_jobs(&address, "blue"), vec![node_job.clone()]].concat())?;
    theirs.request("POST", "/-/reload", "").await?.success()?;
    wait_until_equal(&ours, &theirs, TARGET_FIELDS, "count(up == 1)", 8.0).await?;
    ensure!(ours.query("leaves or first or stays{team=\"red\"}", None).await?.is_empty());
    ensure!(ours.query("count_over_time(third[5m])", None).await?.is_empty(), "a failed scrape was stored");

    // Unlike Prometheus 2, Tricord also marks the series of removed jobs as stale.
    write_config(&config, &[node_job])?;
    eventually(TIMEOUT, || async {
        let remaining = ours.query("{__name__=~\".+\", job!=\"node\"}", None).await?;
        ensure!(remaining.is_empty(), "{remaining:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn protobuf_and_text_formats_yield_the_same_series() -> Result<()> {
    let (dir, [port]) = (TempDir::new()?, free_ports::<1>()?);
    let (program, args) = ("prometheus-node-exporter", [format!("--web.listen-address=127.0.0.1:{port}")]);
    let _node =
        TestProcess::start_with_exact_args(program, Path::new(program), &args, &dir.path().join("log"))?;
    let jobs = ["PrometheusProto", "PrometheusText0.0.4"].map(|protocol| {
        let targets = json!([{"targets": [format!("127.0.0.1:{port}")]}]);
        json!({"job_name": protocol, "scrape_protocols": [protocol], "static_configs": targets})
    });
    let config = dir.path().join("prometheus.yml");
    write_config(&config, &jobs)?;
    let flags =
        [format!("--scrape-config={}", config.display()), "--ingester-scrape-normalize-buckets=true".into()];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    eventually(TIMEOUT, || async {
        let mut series = client.query("{__name__=~\".+\"}", None).await?;
        let text = series.extract_if(.., |(name, _)| name.contains("PrometheusText"));
        let text: Vec<_> = text.map(|(name, _)| name.replace("Text0.0.4", "Proto")).collect();
        ensure!(text.len() > 200 && text.iter().any(|name| name.contains("quantile=\"1.0\"")), "{text:?}");
        ensure!(!client.query("{quantile=\"1\"}", None).await?.is_empty(), "quantiles are compared as text");
        ensure!(series.len() == text.len() && series.iter().all(|(name, _)| text.contains(name)));
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn scrapes_are_buffered_while_the_data_node_is_down() -> Result<()> {
    let (dir, (exporter, address)) = (TempDir::new()?, MockExporter::start().await?);
    exporter.set("/metrics", "requests_total 1\n");
    let config = dir.path().join("prometheus.yml");
    write_config(&config, &[json!({"job_name": "app", "static_configs": [{"targets": [address]}]})])?;
    let mut topology = ClusterTopology {
        metadata: 1,
        data_nodes: 1,
        replicas: 1,
        min_insync: 1,
        ..ClusterTopology::default()
    };
    topology.flags.push(format!("--scrape-config={}", config.display()));
    topology.flags.push("--ingester-request-timeout=500ms".to_owned());
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (proxy, ingester) = (cluster.proxy()?, cluster.ingester()?);
    eventually(TIMEOUT, || proxy.value("requests_total", None)).await?;
    let data_node =
        cluster.members().find(|member| member.role == "querier").map(|member| member.name.clone());
    let data_node = data_node.unwrap_or_default();
    cluster.kill(&data_node).await?;
    exporter.set("/metrics", "requests_total 2\nnew_series 1\n");
    let metric = async |name: &str| -> Result<f64> {
        let text = ingester.metrics_text().await?;
        Ok(text.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim().parse()?)
    };
    let scrapes_before = metric("tricord_scrapes_total").await?;
    eventually(TIMEOUT, || async {
        ensure!(metric("tricord_scrapes_total").await? >= scrapes_before + 4.0);
        ensure!(metric("tricord_scrape_buffered_bytes").await? > 0.0);
        Ok(())
    })
    .await?;
    cluster.restart(&data_node).await?;
    let scrapes = metric("tricord_scrapes_total").await?;
    eventually(TIMEOUT, || async {
        ensure!(metric("tricord_scrape_buffered_bytes").await? == 0.0);
        let scrapes_now = metric("tricord_scrapes_total").await?;
        let stored = proxy.value("count_over_time(requests_total[10m])", None).await?;
        ensure!(stored >= scrapes_now && stored > scrapes, "{stored} of {scrapes_now} scrapes are stored");
        Ok(())
    })
    .await?;
    ensure!(proxy.value("count_over_time(new_series[10m])", None).await? >= 3.0);
    ensure!(metric("tricord_scrape_dropped_samples_total").await? == 0.0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn scrape_over_the_memory_limit_fails_and_rejected_series_are_logged() -> Result<()> {
    let (dir, (exporter, address)) = (TempDir::new()?, MockExporter::start().await?);
    let labels: String = (0..300).map(|index| format!("label{index}=\"a\",")).collect();
    exporter.set("/metrics", &format!("requests_total 1\nwide{{{labels}}} 1\n"));
    let config = dir.path().join("prometheus.yml");
    write_config(&config, &[json!({"job_name": "app", "static_configs": [{"targets": [address]}]})])?;
    let scrape_config = format!("--scrape-config={}", config.display());
    let flags = [scrape_config.as_str(), "--ingester-max-in-flight-bytes=8MiB"];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    eventually(TIMEOUT, || async {
        let log = tricord.log();
        ensure!(log.lines().any(|line| line.contains("samples were rejected") && line.contains(&address)));
        Ok(())
    })
    .await?;

    exporter.set("/metrics", &(0..30_000).map(|index| format!("s{index} 1\n")).collect::<String>());
    eventually(TIMEOUT, || async {
        let targets = client.get("/api/v1/targets", &[]).await?.text();
        ensure!(targets.contains("exceed the memory limit"), "{targets}");
        ensure!(client.value("up", None).await? == 0.0);
        Ok(())
    })
    .await?;

    exporter.set("/metrics", "requests_total 2\n");
    client.wait_for_value(TIMEOUT, "requests_total * up", 2.0).await
}
