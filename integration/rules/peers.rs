//! Rule evaluation and listings on proxies with different rule files.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, eventually, items};

use super::{BINARY, TIMEOUT, YAML_CONTENT_TYPE, always_firing_rules, write_file};
use crate::faults::run_tricord;

const FILE_GROUPS: usize = 20;
const STORED_GROUPS: usize = 24;

/// Checks that a proxy lists every group once, with its alert.
async fn check_listings(proxy: &TestClient) -> Result<()> {
    let listing = proxy.get_json("/api/v1/alerts", &[]).await?;
    let alerts = items(&listing["data"]["alerts"]);
    let names = BTreeSet::from_iter(alerts.iter().map(|alert| alert["labels"]["alertname"].as_str()));
    ensure!(names.len() == FILE_GROUPS + STORED_GROUPS && alerts.len() == names.len(), "{listing}");
    ensure!(listing["warnings"].is_null(), "{listing}");

    let listing = proxy.get_json("/api/v1/rules", &[]).await?;
    let groups = items(&listing["data"]["groups"]);
    ensure!(groups.len() == names.len(), "{listing}");
    ensure!(groups.iter().all(|group| group["rules"][0]["state"] == "firing"), "{listing}");
    Ok(())
}

/// Returns the number of groups that a proxy evaluates itself.
async fn count_evaluated_groups(proxy: &TestClient) -> Result<usize> {
    let metrics = proxy.metrics_text().await?;
    Ok(metrics.lines().filter(|line| line.contains("_rule_group_interval_seconds{")).count())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_group_runs_once_and_every_proxy_lists_it() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let rules = write_file(dir.path(), "rules.yaml", &always_firing_rules(FILE_GROUPS))?;
    let rule_files = format!("--rule-files={}", rules.display());

    let topology = ClusterTopology {
        metadata: 1,
        data_nodes: 1,
        proxies: 4,
        shards: 1,
        replicas: 1,
        min_insync: 1,
        flags: ["--own-telemetry=false", "--metadata-service-rule-lease=3s"].map(str::to_owned).into(),
        ..ClusterTopology::default()
    };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    for (name, flag) in [("proxy-1", rule_files.as_str()), ("proxy-4", "--rules-enabled=false")] {
        cluster.process(name)?.terminate(TIMEOUT).await?;
        cluster.restart_with(name, &[], &[flag]).await?;
    }
    let proxies = cluster.members().filter(|member| member.role == "proxy");
    let proxies = Vec::from_iter(proxies.map(|member| TestClient::new(&member.http)));

    // Stored groups make the proxies without the file request leases too.
    for index in 0..STORED_GROUPS {
        let group =
            format!("{{name: s{index}, interval: 1s, rules: [{{alert: S{index}, expr: vector(1)}}]}}");
        proxies[0].post("/prometheus/config/v1/rules/team", &[YAML_CONTENT_TYPE], group).await?.success()?;
    }

    eventually(TIMEOUT, || async {
        let mut counts = Vec::new();
        for proxy in &proxies {
            counts.push(count_evaluated_groups(proxy).await?);
            check_listings(proxy).await?;
        }
        ensure!(counts.iter().sum::<usize>() == FILE_GROUPS + STORED_GROUPS, "{counts:?}");
        ensure!(counts[1] > 0 && counts[2] > 0 && counts[3] == 0, "{counts:?}");
        Ok(())
    })
    .await?;

    // The status names the proxies without the file, except for the one that evaluates nothing.
    let metadata = cluster.metadata_addresses();
    let address = |name: &str| cluster.member(name).map(|member| member.http.clone());
    let (without_file, query_only) = (address("proxy-2")?, address("proxy-4")?);
    eventually(TIMEOUT, || async {
        let status = run_tricord(&["cluster", "status", "--json", "--metadata", &metadata]).await?;
        let (_, rest) = status.split_once("`rule_files` is absent on").context(status.clone())?;
        let (absent, _) = rest.split_once("but present").context(status.clone())?;
        ensure!(absent.contains(&without_file) && !absent.contains(&query_only), "{status}");
        Ok(())
    })
    .await?;

    // Without a metadata leader, the killed proxy keeps its groups.
    cluster.kill("metadata-1").await?;
    cluster.kill("proxy-1").await?;
    for path in ["/api/v1/alerts", "/api/v1/rules"] {
        let denied = proxies[1].get(path, &[]).await?;
        ensure!(denied.status == 503, "{}", denied.text());

        let partial = proxies[1].get_json(path, &[("partial_response", "allow")]).await?;
        ensure!(partial["warnings"].to_string().contains(&cluster.member("proxy-1")?.http), "{partial}");
    }
    Ok(())
}
