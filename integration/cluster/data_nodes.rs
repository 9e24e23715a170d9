//! Data node operations: querying the last surviving node, replacing a lost node, draining with little free
//! disk space, and stopping drained nodes in a local cluster.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_testkit::{ClusterTopology, LocalCluster, RemoteSeries, TestClient, eventually};

use crate::BINARY;
use crate::faults::oracle::{ORACLE_SERIES, OracleWriter, check_readable, now_ms, write_probe};
use crate::faults::small_disk::SmallDisk;
use crate::faults::{check_healthy, cluster_status, run_tricord};

const TIMEOUT: Duration = Duration::from_secs(90);

/// Checks that the last of three nodes returns `expected` series, and that the response reports shards that
/// may be stale.
///
/// Not every shard is reported. If the first failed node left a shard's in-sync set before the second failure
/// was detected, every later write needed the surviving node, so its replica cannot be stale.
async fn check_stale_read(proxy: &TestClient, expected: usize) -> Result<()> {
    let response = proxy
        .post_form("/api/v1/query", &[("query", "count(probe)"), ("partial_response", "allow")])
        .await?
        .success()?;
    let stale_shards = response.headers.get("x-tricord-behind-shards").cloned();
    let body = response.json()?;
    ensure!(body["data"]["result"][0]["value"][1] == expected.to_string().as_str(), "{body}");
    ensure!(stale_shards.is_some(), "{body}");
    ensure!(body["warnings"].to_string().contains("may be missing the newest writes"), "{body}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn last_surviving_node_serves_queries_with_staleness_warning() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (ingester, proxy) = (cluster.ingester()?, cluster.proxy()?);
    let writer = OracleWriter::start(ingester.clone()).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    eventually(TIMEOUT, || write_probe(&ingester)).await?;
    let killed = ["querier-1", "querier-3"];
    for node in killed {
        cluster.process(node)?.signal(rustix::process::Signal::KILL)?;
    }
    eventually(TIMEOUT, || check_stale_read(&proxy, ORACLE_SERIES * 4)).await?;
    let denied = proxy.post_form("/api/v1/query", &[("query", "count(probe)")]).await?;
    ensure!(denied.status == 503, "expected 503 by default, got {}: {}", denied.status, denied.text());
    let url = format!("http://{}", cluster.member("proxy-1")?.http);
    let query = ["query", "--url", &url, "count(probe)"];
    let error = run_tricord(&query)
        .await
        .err()
        .context("a possibly stale result was accepted as complete")?
        .to_string();
    ensure!(error.contains("possibly the newest writes of shards"), "{error}");
    run_tricord(&[&query[..], &["--allow-partial"]].concat()).await?;
    for node in killed {
        cluster.process(node)?.wait_for_exit(TIMEOUT).await?;
        cluster.respawn(node, &[], &[])?;
    }
    let ack_log = writer.finish().await?;
    eventually(TIMEOUT, || ack_log.check_stored(&proxy)).await
}

/// Writes incompressible samples to all shards, so that the replicas use significant disk space.
async fn write_bulk_data(client: &TestClient) -> Result<()> {
    let start_ms = now_ms() - 600_000;
    for batch in 0..10_i64 {
        let series = |n: u64| {
            let series = RemoteSeries::new("bulk", &[("n", &n.to_string())]);
            (0..200_i64).fold(series, |series, index| {
                let serial = (batch * 200 + index) as u64;
                let value = (n * 1_000_003 + serial).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 11;
                series.with_sample(start_ms + serial as i64 * 100, value as f64)
            })
        };
        let series: Vec<RemoteSeries> = (0..200).map(series).collect();
        eventually(TIMEOUT, || client.remote_write(&series)).await?;
    }
    Ok(())
}

fn status_messages(view: &Value) -> String {
    format!("{} {}", view["headline"], view["notes"])
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces"]
async fn gone_command_replaces_lost_node_and_drain_checks_free_space() -> Result<()> {
    let flags = vec!["--own-telemetry=false".to_owned(), "--ingester-limits-named-rate=0".to_owned()];
    let topology = ClusterTopology { data_nodes: 4, flags, ..ClusterTopology::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (ingester, proxy, metadata) = (cluster.ingester()?, cluster.proxy()?, cluster.metadata_addresses());
    write_bulk_data(&ingester).await?;
    let writer = OracleWriter::with_rate(ingester.clone(), 500.0).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    let node_id = |name: &str| cluster.member(name).map(|member| member.id.to_string());
    let (live_node, lost_node) = (node_id("querier-1")?, node_id("querier-4")?);
    let mark_gone = |node: String| {
        let metadata = metadata.clone();
        async move { run_tricord(&["cluster", "gone", &node, "--metadata", &metadata]).await }
    };
    let error =
        mark_gone(live_node.clone()).await.err().context("a live node was marked as gone")?.to_string();
    ensure!(error.contains("is alive") && error.contains("drain"), "{error}");

    cluster.kill("querier-4").await?;
    eventually(TIMEOUT, async || {
        let messages = status_messages(&cluster_status(&metadata).await?);
        ensure!(messages.contains(&format!("`tricord cluster gone {lost_node}`")), "{messages}");
        Ok(())
    })
    .await?;
    let printed = mark_gone(cluster.member("querier-4")?.rpc.clone().context("no address")?).await?;
    ensure!(printed.contains("replicas are being recreated on other data nodes"), "{printed}");
    eventually(TIMEOUT, || check_healthy(&metadata))
        .await
        .context("the lost replicas must be replaced immediately")?;

    // Replace the node's disk with an empty one that has little free space.
    let disk = SmallDisk::mount(64).await?;
    disk.fill_except(8_000)?;
    disk.respawn_member(&mut cluster, "querier-4")?;
    eventually(TIMEOUT, async || {
        let view = cluster_status(&metadata).await?;
        let nodes = view["nodes"].as_array().context("nodes")?;
        ensure!(nodes.len() == 4, "the new node has not taken the place of the lost one yet");
        let new_node = nodes
            .iter()
            .find(|node| node["disk_total_bytes"] == 64 << 20)
            .context("no node reports the small disk")?;
        ensure!(
            new_node["disk_room_bytes"].as_u64().is_some_and(|available| available < 4 << 20),
            "{new_node}"
        );
        ensure!(status_messages(&view).contains("is nearly full"), "{}", status_messages(&view));
        Ok(())
    })
    .await?;

    // Only the node with the small disk could receive the replicas of a drained node.
    let drain = ["cluster", "drain", &live_node, "--no-wait", "--metadata", &metadata];
    let error = run_tricord(&drain)
        .await
        .err()
        .context("the drain was accepted despite insufficient disk space")?
        .to_string();
    ensure!(
        error.contains("does not fit on any other data node") && error.contains("has capacity for"),
        "{error}"
    );
    check_healthy(&metadata).await?;
    let ack_log = writer.finish().await?;
    ack_log.check_stored_when_leased(&proxy).await
}

/// Returns the name, node ID and process ID of each data node in `cluster.json`.
fn listed_data_nodes(dir: &Path) -> Result<Vec<(String, u64, u64)>> {
    let list: Value = serde_json::from_slice(&std::fs::read(dir.join("cluster.json"))?)?;
    let parse_node = |member: &Value| {
        let name = member["name"].as_str()?.to_owned();
        name.starts_with("querier").then_some((name, member["id"].as_u64()?, member["pid"].as_u64()?))
    };
    Ok(list.as_array().context("cluster.json is not an array")?.iter().filter_map(parse_node).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn local_cluster_does_not_restart_drained_nodes() -> Result<()> {
    let topology = ClusterTopology { data_nodes: 4, auto_restart: true, ..ClusterTopology::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (dir, metadata) = (cluster.data_dir(), cluster.metadata_addresses());
    let before = listed_data_nodes(&dir)?;
    let ids = before.iter().map(|(name, id, _)| (name.as_str(), *id)).collect::<Vec<_>>();
    ensure!(ids == [("querier-1", 1), ("querier-2", 2), ("querier-3", 3), ("querier-4", 4)], "{ids:?}");
    run_tricord(&["cluster", "drain", "2", "--wait", "60s", "--metadata", &metadata]).await?;
    cluster.process("querier-2")?.signal(rustix::process::Signal::TERM)?;
    let names = |list: &[(String, u64, u64)]| list.iter().map(|(name, ..)| name.clone()).collect::<Vec<_>>();
    let remaining = ["querier-1", "querier-3", "querier-4"];
    eventually(TIMEOUT, async || {
        let current = names(&listed_data_nodes(&dir)?);
        ensure!(current == remaining, "{current:?}");
        Ok(())
    })
    .await
    .context("the drained node must stay stopped")?;
    // A node that crashes without being drained is restarted.
    cluster.kill("querier-3").await?;
    eventually(TIMEOUT, async || {
        let current = listed_data_nodes(&dir)?;
        ensure!(names(&current) == remaining && current[1].2 != before[2].2, "{current:?}");
        Ok(())
    })
    .await?;
    cluster.terminate().await?;
    cluster.restart_all().await?;
    let current = names(&listed_data_nodes(&dir)?);
    ensure!(current == remaining, "after restarting the cluster: {current:?}");
    Ok(())
}
