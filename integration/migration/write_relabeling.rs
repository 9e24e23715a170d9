//! Write relabeling in a cluster: changes at run time, collisions, dry runs, restarts and backups.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;
use tricord_model::{Labels, SeriesPoints};
use tricord_testkit::{
    ClusterTopology, LocalCluster, RemoteSeries, SingleProcess, TestClient, eventually, otlp_attributes,
};

use crate::BINARY;
use crate::faults::oracle::now_ms;
use crate::faults::run_tricord;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The documented time within which a change applies.
const ACTIVATION_TIMEOUT: Duration = Duration::from_secs(10);
const PATH: &str = "/api/v1/write_relabel_configs";
const RULES: &str =
    "- {action: labeldrop, regex: pod}\n- {action: drop, source_labels: [__name__], regex: debug_.*}\n";
const COLLISIONS: &str = "tricord_ingester_relabel_collisions_total";

/// Writes `name{pod="a"}` with remote write, which uses the label cache, and checks the labels under which the
/// new sample is stored.
async fn check_stored_as(ingester: &TestClient, proxy: &TestClient, name: &str, labels: &str) -> Result<()> {
    let time_ms = now_ms();
    let series = RemoteSeries::new(name, &[("pod", "a")]).with_sample(time_ms, time_ms as f64);
    ingester.remote_write(&[series]).await?;
    let stored = proxy.query(&format!("{name} == {time_ms}"), Some((time_ms + 1000) as f64 / 1000.0)).await?;
    ensure!(stored.len() == 1 && stored[0].0 == format!("{name}{labels}"), "{stored:?}");
    Ok(())
}

async fn check_dry_run(ingester: &TestClient, proxy: &TestClient) -> Result<()> {
    ingester.import("trial{pod=\"a\"} 1\ntrial{pod=\"b\"} 1\ntrial_kept 1\ndebug_trial 1\n").await?;
    let parameters = [("rules", RULES), ("match[]", "{__name__=~\".*trial.*\"}")];
    let report = proxy.api(&format!("{PATH}/dry_run"), &parameters).await?;
    let counts = ["series_before", "series_after", "dropped", "changed", "colliding"]
        .map(|name| report[name].as_u64());
    ensure!(counts == [4, 2, 1, 2, 1].map(Some), "{report}");
    ensure!(report["examples"].as_array().map(Vec::len) == Some(3), "{report}");
    let stored = proxy.get(PATH, &[]).await?.json()?;
    ensure!(stored["data"]["revision"] == 0, "the dry run stored the rules: {stored}");
    Ok(())
}

async fn check_collisions(ingester: &TestClient, proxy: &TestClient) -> Result<()> {
    let (time_ms, before) = (now_ms(), ingester.metric_value(COLLISIONS).await?);
    let series =
        |pod: &str, value: f64| RemoteSeries::new("merged", &[("pod", pod)]).with_sample(time_ms, value);
    ingester.remote_write(&[series("a", 1.0), series("b", 2.0)]).await?;
    ingester.remote_write(&[series("b", 3.0)]).await?;
    // A retry is not a collision.
    ingester.remote_write(&[series("a", 1.0)]).await?;
    let collisions = ingester.metric_value(COLLISIONS).await? - before;
    ensure!(collisions == 2.0, "counted {collisions} collisions");
    ensure!(proxy.value("merged", None).await? == 1.0, "the first sample must win");

    // A data node would reject the second increment of an interval.
    let (start_ns, time_ns) = (((time_ms - 1000) * 1_000_000).to_string(), (time_ms * 1_000_000).to_string());
    for (pod, value) in [("a", 5.0), ("b", 7.0)] {
        let attributes = otlp_attributes(&[("pod", pod)]);
        let point = json!({
            "startTimeUnixNano": start_ns, "timeUnixNano": time_ns, "asDouble": value, "attributes": attributes,
        });
        let sum = json!({ "aggregationTemporality": 1, "isMonotonic": true, "dataPoints": [point] });
        let scope = json!({ "metrics": [{ "name": "jobs", "sum": sum }] });
        let body = json!({ "resourceMetrics": [{ "scopeMetrics": [scope] }] }).to_string();
        let response = ingester.post("/v1/metrics", &[("Content-Type", "application/json")], body).await?;
        let response = response.success()?.text();
        ensure!(!response.contains("rejected"), "{response}");
    }
    ensure!(
        proxy.value("{__name__=~\"jobs.*\", pod=\"\"}", None).await? == 5.0,
        "the first increment must win"
    );
    Ok(())
}

async fn check_dropped(ingester: &TestClient, proxy: &TestClient) -> Result<()> {
    // The second request finds the series in the label cache.
    for _ in 0..2 {
        let points = SeriesPoints { t_ms: vec![now_ms()], floats: vec![1.0], ..SeriesPoints::default() };
        // This fails unless the response reports the sample as written.
        ingester.remote_write_v2(&[(Labels::from_pairs([("__name__", "debug_noise")]), points)]).await?;
    }
    ensure!(proxy.query("debug_noise", None).await?.is_empty(), "a dropped series was stored");
    ensure!(ingester.metric_value("tricord_ingester_relabel_dropped_samples_total").await? == 2.0);
    Ok(())
}

async fn check_invalid_changes(proxy: &TestClient) -> Result<()> {
    for (query, rules, status, message) in [
        ("", "[{action: labeldrop, regex: le}]", 400, "the label le"),
        ("", "", 400, "empty"),
        ("?revision=0", "[]", 409, "modified concurrently"),
    ] {
        let response = proxy.request("PUT", &format!("{PATH}{query}"), rules).await?;
        ensure!(response.status == status && response.text().contains(message), "{}", response.text());
    }
    Ok(())
}

async fn check_backup(cluster: &LocalCluster, directory: &str) -> Result<()> {
    run_tricord(&["cluster", "backup", "--into", directory, "--metadata", &cluster.metadata_addresses()])
        .await?;
    let flags = ["--own-telemetry=false", "--shards=2"];
    let restored = SingleProcess::builder(BINARY).flags(flags).start().await?;
    run_tricord(&["cluster", "restore", "--from", directory, "--metadata", restored.rpc()]).await?;
    let shop = restored.client().with_tenant("shop");
    eventually(TIMEOUT, || check_stored_as(&shop, &shop, "restored", "{}")).await?;
    let response = shop.request("DELETE", PATH, "").await?;
    ensure!(response.text().contains("admin APIs disabled"), "{}", response.text());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_apply_on_every_ingester_and_survive_restarts() -> Result<()> {
    let topology = ClusterTopology {
        metadata: 1,
        data_nodes: 1,
        ingesters: 2,
        shards: 2,
        replicas: 1,
        min_insync: 1,
        flags: ["--own-telemetry=false", "--proxy-enable-admin-api=true"].map(str::to_owned).to_vec(),
        ..ClusterTopology::default()
    };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let proxy = cluster.proxy()?.with_tenant("shop");
    let first = TestClient::new(&cluster.member("ingester-1")?.http).with_tenant("shop");
    let second = TestClient::new(&cluster.member("ingester-2")?.http).with_tenant("shop");
    let ingesters = [(&first, "first"), (&second, "second")];
    for (ingester, name) in ingesters {
        eventually(TIMEOUT, || check_stored_as(ingester, &proxy, name, "{pod=\"a\"}")).await?;
    }
    check_dry_run(&first, &proxy).await?;

    let directory = tempfile::tempdir()?;
    let root = directory.path().display().to_string();
    let (file, url) = (format!("{root}/rules.yaml"), proxy.url(""));
    std::fs::write(&file, RULES)?;
    let relabel = async |arguments: &[&str]| {
        run_tricord(&[&["relabel"][..], arguments, &["--url", url.as_str(), "--tenant", "shop"][..]].concat())
            .await
    };
    let report = relabel(&["set", &file, "--dry-run", "--match", "trial"]).await?;
    ensure!(report.starts_with("2 series before, 1 after"), "{report}");
    relabel(&["set", file.as_str(), "--revision", "0"]).await?;
    ensure!(relabel(&["get"]).await? == RULES);
    for (ingester, name) in ingesters {
        eventually(ACTIVATION_TIMEOUT, || check_stored_as(ingester, &proxy, name, "{}")).await?;
    }
    let (other_ingester, other_proxy) =
        (cluster.ingester()?.with_tenant("pay"), cluster.proxy()?.with_tenant("pay"));
    check_stored_as(&other_ingester, &other_proxy, "first", "{pod=\"a\"}").await?;
    check_collisions(&first, &proxy).await?;
    check_dropped(&first, &proxy).await?;
    check_invalid_changes(&proxy).await?;
    check_backup(&cluster, &format!("{root}/backup")).await?;

    cluster.kill("metadata-1").await?;
    check_stored_as(&first, &proxy, "without_quorum", "{}").await?;
    cluster.restart("metadata-1").await?;
    cluster.kill("ingester-2").await?;
    cluster.restart("ingester-2").await?;
    eventually(TIMEOUT, || check_stored_as(&second, &proxy, "restarted", "{}")).await?;
    ensure!(
        proxy.query("restarted{pod=\"a\"}", None).await?.is_empty(),
        "an ingester wrote without the rules"
    );

    eventually(TIMEOUT, || relabel(&["delete"])).await?;
    eventually(ACTIVATION_TIMEOUT, || check_stored_as(&first, &proxy, "first", "{pod=\"a\"}")).await
}
