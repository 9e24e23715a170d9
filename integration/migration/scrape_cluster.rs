//! Ingesters share scrape targets, a proxy lists them, and they move when an ingester stops.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use axum::Router;
use axum::routing::get;
use serde_json::{Value, json};
use tempfile::TempDir;
use tricord_runtime::now_ms;
use tricord_testkit::remote_read::{ReadQuery, SAMPLES, decode_samples, remote_read_body};
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, eventually};

use crate::BINARY;
use crate::mock_server::serve;

const TIMEOUT: Duration = Duration::from_secs(60);
const TENANT: &str = "shop";
const TARGETS: usize = 40;
const INTERVAL_MS: i64 = 5_000;

/// Starts an exporter and returns its address.
async fn start_exporter() -> Result<String> {
    let metrics = get(|| async { ([("content-type", "text/plain; version=0.0.4")], "queue_length 7\n") });
    let routes: Router = Router::new().route("/metrics", metrics);
    Ok(serve(routes).await?.to_string())
}

/// Returns a configuration with `TARGETS` active targets and one dropped target.
fn scrape_config(address: &str) -> Result<String> {
    let groups: Vec<Value> = (0..=TARGETS)
        .map(|index| json!({"targets": [address], "labels": {"queue": index.to_string()}}))
        .collect();
    let config = json!({
        "global": {"scrape_interval": "5s", "scrape_timeout": "4s"},
        "scrape_configs": [{
            "job_name": "queues",
            "static_configs": groups,
            "relabel_configs": [{"source_labels": ["queue"], "regex": "0", "action": "drop"}],
        }],
    });
    Ok(serde_json::to_string_pretty(&config)?)
}

async fn active_targets(client: &TestClient) -> Result<Vec<Value>> {
    let response = client.get_json("/api/v1/targets", &[]).await?;
    ensure!(response["warnings"].is_null(), "{response}");
    response["data"]["activeTargets"].as_array().cloned().context("no activeTargets")
}

/// Waits until every ingester has targets and each target has exactly one scraper.
async fn wait_until_shared(ingesters: &[TestClient]) -> Result<()> {
    eventually(TIMEOUT, || async {
        let mut queues = Vec::new();
        for ingester in ingesters {
            let targets = active_targets(ingester).await?;
            ensure!(!targets.is_empty(), "an ingester has no targets");
            queues.extend(targets.iter().map(|target| target["labels"]["queue"].to_string()));
        }
        let distinct: BTreeSet<&String> = queues.iter().collect();
        ensure!(queues.len() == TARGETS && distinct.len() == TARGETS, "{queues:?}");
        Ok(())
    })
    .await
}

/// Waits until every target has a sample after `until_ms`. Checks that no target lost more than `max_lost`
/// scrapes from its last sample before `since_ms` on, and that no stale marker is stored.
async fn check_samples(proxy: &TestClient, since_ms: i64, until_ms: i64, max_lost: i64) -> Result<()> {
    let queries = ["up", "queue_length"]
        .map(|name| ReadQuery::for_metric(name, since_ms - 600_000, until_ms + 600_000));
    let body = remote_read_body(&queries, &[SAMPLES])?;
    let all_series = eventually(TIMEOUT, || async {
        let headers = [("Content-Type", "application/x-protobuf"), ("Content-Encoding", "snappy")];
        let response = proxy.post("/api/v1/read", &headers, body.clone()).await?.success()?;
        let all_series = decode_samples(&response.body)?.concat();
        let current =
            all_series.iter().filter(|series| series.floats.iter().any(|(ms, _)| *ms > until_ms)).count();
        ensure!(current == 2 * TARGETS, "only {current} series are current");
        Ok(all_series)
    })
    .await?;
    for series in all_series {
        ensure!(series.floats.iter().all(|(_, value)| *value >= 1.0), "stale or down: {series:?}");
        let first = series.floats.iter().rposition(|(ms, _)| *ms <= since_ms).context("no earlier sample")?;
        let samples = &series.floats[first..];
        let gaps: Vec<i64> = samples.windows(2).map(|pair| pair[1].0 - pair[0].0).collect();
        ensure!(
            gaps.iter().all(|gap| gap % INTERVAL_MS == 0),
            "scrapers disagree on the schedule: {series:?}"
        );
        let lost: i64 = gaps.iter().map(|gap| gap / INTERVAL_MS - 1).sum();
        ensure!(lost <= max_lost, "lost {lost} scrapes after {since_ms}: {series:?}");
    }
    Ok(())
}

async fn check_api(proxy: &TestClient, scrapers: &[String]) -> Result<()> {
    let targets = eventually(TIMEOUT, || async {
        let targets = active_targets(proxy).await?;
        let up = targets.iter().filter(|target| target["health"] == "up").count();
        ensure!(targets.len() == TARGETS && up == TARGETS, "{up} of {} targets are up", targets.len());
        Ok(targets)
    })
    .await?;
    for scraper in scrapers {
        ensure!(targets.iter().any(|target| target["scraper"] == scraper.as_str()), "{scraper} is missing");
    }
    let target = &targets[0];
    ensure!(target["scrapeInterval"] == "5s" && target["lastSamplesScraped"] == 1, "{target}");
    ensure!(target["discoveredLabels"]["__metrics_path__"] == "/metrics", "{target}");

    let dropped = proxy.get_json("/prometheus/api/v1/targets", &[("state", "dropped")]).await?;
    let data = &dropped["data"];
    ensure!(
        data["activeTargets"] == json!([]) && data["droppedTargetCounts"] == json!({"queues": 1}),
        "{data}"
    );
    ensure!(data["droppedTargets"][0]["discoveredLabels"]["queue"] == "0", "{data}");
    ensure!(data["droppedTargets"][1].is_null(), "{data}");
    let other_pool = proxy.get_json("/api/v1/targets", &[("scrapePool", "other")]).await?;
    ensure!(other_pool["data"]["activeTargets"] == json!([]), "{other_pool}");
    let pools = proxy.get_json("/api/v1/scrape_pools", &[]).await?;
    ensure!(pools["data"] == json!({"scrapePools": ["queues"]}), "{pools}");
    Ok(())
}

fn two_ingesters() -> ClusterTopology {
    ClusterTopology {
        metadata: 1,
        data_nodes: 1,
        ingesters: 2,
        shards: 4,
        replicas: 1,
        min_insync: 1,
        ..ClusterTopology::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ingester_without_the_secret_key_yields_the_jobs_that_need_it() -> Result<()> {
    const JOBS: usize = 16;
    let dir = TempDir::new()?;
    let key = dir.path().join("key");
    std::fs::write(&key, "k".repeat(32))?;

    let mut cluster = LocalCluster::start(BINARY, &two_ingesters()).await?;
    for name in ["proxy-1", "ingester-1"] {
        cluster.kill(name).await?;
        cluster.restart_with(name, &[], &[&format!("--secret-key-file={}", key.display())]).await?;
    }

    let proxy = cluster.proxy()?;
    let settings = json!({"targets": start_exporter().await?});
    for (prefix, secrets) in [("secret", json!({"authorization.credentials": "hidden"})), ("open", json!({}))]
    {
        let job = json!({"kind": "static", "settings": settings, "secrets": secrets});
        for index in 0..JOBS {
            let path = format!("/api/v1/admin/scrape-jobs/{prefix}-{index}");
            eventually(TIMEOUT, || async { proxy.put_json(&path, &job).await?.success() }).await?;
        }
    }

    let keyless = &cluster.member("ingester-2")?.http;
    eventually(TIMEOUT, || async {
        let response = proxy.get_json("/api/v1/targets", &[]).await?;
        let targets = response["data"]["activeTargets"].as_array().context("no activeTargets")?;
        ensure!(targets.len() == 2 * JOBS, "{response}");
        ensure!(targets.iter().any(|target| target["scraper"] == keyless.as_str()), "{response}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ingesters_share_targets_and_take_over_without_stale_markers() -> Result<()> {
    let dir = TempDir::new()?;
    let config = dir.path().join("prometheus.yml");
    std::fs::write(&config, scrape_config(&start_exporter().await?)?)?;
    let mut topology = two_ingesters();
    topology.flags.push(format!("--scrape-config={TENANT}@{}", config.display()));
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let proxy = cluster.proxy()?.with_tenant(TENANT);
    let addresses = [cluster.member("ingester-1")?.http.clone(), cluster.member("ingester-2")?.http.clone()];
    let ingesters = addresses.each_ref().map(|address| TestClient::new(address).with_tenant(TENANT));
    wait_until_shared(&ingesters).await?;
    check_api(&proxy, &addresses).await?;
    for client in [cluster.proxy()?, cluster.ingester()?.with_tenant("other")] {
        let response = client.get_json("/api/v1/targets", &[]).await?;
        let empty = json!({"activeTargets": [], "droppedTargets": [], "droppedTargetCounts": {}});
        ensure!(response["data"] == empty, "{response}");
    }
    proxy.wait_for_value(TIMEOUT, "count(queue_length)", TARGETS as f64).await?;

    let killed_ms = now_ms();
    cluster.kill("ingester-1").await?;
    // The lease outlives the process by at least three seconds.
    let partial = proxy.get_json("/api/v1/targets", &[("partial_response", "allow")]).await?;
    ensure!(partial["warnings"].to_string().contains(&addresses[0]), "{}", partial["warnings"]);
    ensure!(proxy.get("/api/v1/targets", &[]).await?.status == 503);
    check_samples(&proxy, killed_ms, killed_ms + INTERVAL_MS, 1).await?;

    // Neither a join nor a graceful stop loses a scrape.
    let restarted_ms = now_ms();
    cluster.restart("ingester-1").await?;
    wait_until_shared(&ingesters).await?;
    cluster.process("ingester-2")?.terminate(TIMEOUT).await?;
    check_samples(&proxy, restarted_ms, now_ms(), 0).await?;
    wait_until_shared(&ingesters[..1]).await
}
