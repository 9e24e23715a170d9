//! Processes that shut down, are paused, or lose their disk.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, TestProcess, eventually};

use super::oracle::{OracleWriter, check_readable, write_probe};
use super::{BINARY, TIMEOUT, check_healthy, ingester_and_proxy};

/// No write fails during a rolling restart, because each node hands over its shards before it stops.
#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart_rejects_no_writes() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let writer = OracleWriter::start(ingester).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    let mut shutdown_periods = Vec::new();
    for node in ["querier-1", "querier-2", "querier-3"] {
        eventually(TIMEOUT, || check_healthy(&metadata)).await?;
        let process = cluster.process(node)?;
        let stopped = Instant::now();
        process.terminate(Duration::from_secs(60)).await?;
        shutdown_periods.push((stopped, Instant::now()));
        let log = process.log();
        ensure!(log.contains("handed over shards to other nodes"), "{node} did not hand over its shards");
        cluster.restart(node).await?;
    }
    eventually(TIMEOUT, || check_healthy(&metadata)).await?;
    let ack_log = writer.finish().await?;
    for (from, to) in shutdown_periods {
        println!("longest write gap during a shutdown: {:?}", ack_log.longest_gap(from, to));
    }
    ensure!(ack_log.errors.is_empty(), "writes were rejected: {:?}", ack_log.errors);
    ack_log.check_stored_when_leased(&proxy).await
}

/// A node that was paused for longer than its leases does not serve stale data.
#[tokio::test(flavor = "multi_thread")]
async fn paused_node_is_fenced_after_resuming() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let writer = OracleWriter::start(ingester.clone()).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    for node in ["querier-2", "metadata-1"] {
        cluster.process(node)?.pause()?;
        eventually(TIMEOUT, || write_probe(&ingester))
            .await
            .with_context(|| format!("while {node} is paused"))?;
        let response =
            proxy.post_form("/api/v1/query", &[("query", "count(serial)")]).await?.success()?.json()?;
        ensure!(
            response.get("warnings").is_none(),
            "unexpected warnings although replicas remain: {response}"
        );
        cluster.process(node)?.resume()?;
        // Every query must see the latest acknowledged write, even right after the node resumes.
        for round in 0..50 {
            let marker = format!("woken_{}{round}", node.replace('-', "_"));
            ingester.import(&format!("{marker} {round}\n")).await.with_context(|| marker.clone())?;
            let value = proxy.value(&format!("{marker} or vector(-1)"), None).await?;
            ensure!(value == f64::from(round), "{marker} was acknowledged, but the query returned {value}");
        }
        eventually(TIMEOUT, || check_healthy(&metadata)).await?;
    }
    writer.finish().await?.check_stored_when_leased(&proxy).await
}

/// Starts a data node on a small, empty file system that hides its previous data directory.
fn start_on_small_disk(cluster: &LocalCluster, name: &str) -> Result<TestProcess> {
    let args = cluster.member(name)?.args.clone();
    let dir = cluster.data_dir().join(name);
    let script = r#"mount -t tmpfs -o size=96m tmpfs "$1" && shift && exec "$@""#;
    let mut command = ["--map-root-user", "--mount", "sh", "-c", script, "sh"].map(str::to_owned).to_vec();
    command.push(dir.display().to_string());
    command.push(BINARY.to_owned());
    command.extend(args);
    // This flag makes the process exit with the test, even though it runs in another namespace.
    command.push(format!("--parent-pid={}", std::process::id()));
    let log = cluster.data_dir().join(format!("{name}.log"));
    TestProcess::start_with_exact_args(name, Path::new("unshare"), &command, &log)
}

/// A node that lost its disk rejoins as a new node. When its new disk is full, writes continue without it and
/// no data is lost.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces"]
async fn cluster_survives_lost_disk_and_full_disk() -> Result<()> {
    let topology = ClusterTopology { flags: fast_replacement_flags(), ..ClusterTopology::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let writer = OracleWriter::start(ingester.clone()).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    cluster.kill("querier-3").await?;
    let mut small_disk_node = start_on_small_disk(&cluster, "querier-3")?;
    let node = TestClient::new(&cluster.member("querier-3")?.http);
    // The lost node is considered gone after two seconds, and the new node replaces it.
    eventually(TIMEOUT, || check_healthy(&metadata)).await.context("replacing the lost replicas")?;
    eventually(TIMEOUT, || node.ready()).await?;

    let mount_path =
        format!("/proc/{}/root{}", small_disk_node.pid(), cluster.data_dir().join("querier-3").display());
    let fill = std::fs::write(Path::new(&mount_path).join("fill"), vec![1_u8; 100 << 20]);
    ensure!(fill.is_err(), "writing 100 MiB to a 96 MiB disk succeeded");
    eventually(TIMEOUT, || write_probe(&ingester)).await.context("writing while a disk is full")?;
    for _ in 0..20 {
        eventually(TIMEOUT, || write_probe(&ingester)).await.context("writing while a disk is full")?;
    }
    small_disk_node.signal(Signal::KILL)?;
    small_disk_node.wait_for_exit(Duration::from_secs(20)).await?;
    // Without the mount, the node sees its original data directory again, with the identity that was marked
    // as gone.
    cluster.restart("querier-3").await?;
    eventually(TIMEOUT, || check_healthy(&metadata))
        .await
        .context("after restarting on the original disk")?;
    writer.finish().await?.check_stored_when_leased(&proxy).await
}

/// Returns flags that replace a node after it has been unreachable for two seconds.
fn fast_replacement_flags() -> Vec<String> {
    let flags = ["--own-telemetry=false", "--node-gone-after=2s"];
    flags.map(str::to_owned).to_vec()
}
