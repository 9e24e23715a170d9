//! `tricord tenant delete`: the grace period, and the removal of a tenant's bytes from all disks and the bucket.

pub(crate) mod markers;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_model::time_units::DAY_MS;
use tricord_testkit::{ClusterTopology, FakeClock, LocalCluster, SingleProcess, TestClient, eventually};

use super::{
    BINARY, SHORT_DELETE_DELAY_FLAG, SPAN_METRICS_FLAGS, TIMEOUT, data_node_clients, move_to_cold,
    shared_flags,
};
use crate::faults::oracle::now_ms;
use crate::faults::{cluster_status, replace_data_node, run_tricord};
use markers::{check_all_found, read_signals, search, signal_markers, write_configuration, write_signals};

const DELETED: &str = "shop";
/// The deleted tenant's name is a prefix of this one.
const KEPT: &str = "shop-eu";

async fn tenant_command(metadata: &str, args: &[&str]) -> Result<String> {
    run_tricord(&[&["tenant"][..], args, &["--metadata", metadata]].concat()).await
}

async fn check_rejected(metadata: &str, args: &[&str], expected: &str) -> Result<()> {
    let error = tenant_command(metadata, args).await.err().with_context(|| format!("{args:?} succeeded"))?;
    ensure!(error.to_string().contains(expected), "{args:?}: {error}");
    Ok(())
}

/// Waits until the only deletion in `tricord tenant list` satisfies `predicate`.
async fn wait_for_deletion(metadata: &str, predicate: impl Fn(&Value) -> bool) -> Result<()> {
    eventually(2 * TIMEOUT, || async {
        let list: Value = serde_json::from_str(&tenant_command(metadata, &["list", "--json"]).await?)?;
        ensure!(predicate(&list["deletions"][0]), "{list}");
        Ok(())
    })
    .await
}

fn server_flags(dir: &Path) -> Result<Vec<String>> {
    let mut flags = shared_flags(dir)?;
    flags.push(format!("--cold-storage={}", dir.join("cold").display()));
    flags.extend(SPAN_METRICS_FLAGS.into_iter().chain([SHORT_DELETE_DELAY_FLAG]).map(str::to_owned));
    Ok(flags)
}

/// Two tenants that have configuration, and data in shared cold objects, in RocksDB and in the WAL.
struct TwoTenants {
    reader: TestClient,
    times_ms: [i64; 3],
    /// The parents of the data directories and of the bucket.
    dirs: [PathBuf; 2],
    deleted_markers: Vec<String>,
    kept_markers: Vec<String>,
    kept_results: Vec<String>,
}

impl TwoTenants {
    async fn write(
        [writer, reader]: [TestClient; 2],
        nodes: &[TestClient],
        metadata: &str,
        dirs: [PathBuf; 2],
    ) -> Result<Self> {
        let now_ms = now_ms();
        let times_ms = [10 * DAY_MS, 120_000, 0].map(|age_ms| now_ms - age_ms);
        let mut deleted_markers = write_configuration(&reader, metadata, DELETED).await?;
        let kept_markers = write_configuration(&reader, metadata, KEPT).await?;

        // No other tenant has data on this day, so its objects become empty.
        let unshared_ms = now_ms - 12 * DAY_MS;
        write_signals(&writer, DELETED, unshared_ms).await?;

        for (tier, time_ms) in times_ms.into_iter().enumerate() {
            write_signals(&writer, DELETED, time_ms).await?;
            write_signals(&writer, KEPT, time_ms).await?;

            if tier == 0 {
                move_to_cold(&reader, nodes, 2).await?;
            } else if tier == 1 {
                reader.flush().await?;
            }
        }

        // A deleted snapshot has copies until the daily cleanup.
        let owner = reader.clone().with_tenant(DELETED);
        let start = (times_ms[1] / 1_000 - 60).to_string();
        let snapshot = [("name", "outage"), ("service", "shop"), ("start", &start)];
        let created = owner.post_form("/api/v1/snapshots", &snapshot).await?.success()?.json()?;
        ensure!(created["data"]["size"]["bytes"].as_u64() > Some(0), "{created}");
        owner.request("DELETE", "/api/v1/snapshots/outage", "").await?.success()?;

        deleted_markers.extend(times_ms[1..].iter().flat_map(|time_ms| signal_markers(DELETED, *time_ms)));

        // The search can only prove the absence of markers that it finds now.
        let cold_markers =
            [unshared_ms, times_ms[0]].map(|time_ms| signal_markers(DELETED, time_ms)).concat();
        eventually(TIMEOUT, || async { check_all_found(&dirs[1], &cold_markers) }).await?;
        eventually(TIMEOUT, || async { check_all_found(&dirs[0], &deleted_markers) }).await?;
        deleted_markers.extend(cold_markers);

        let mut fixture =
            Self { reader, times_ms, dirs, deleted_markers, kept_markers, kept_results: Vec::new() };
        fixture.kept_results = fixture.read_all(KEPT).await?;
        Ok(fixture)
    }

    /// Returns a tenant's query results, which must have all markers.
    async fn read_all(&self, tenant: &str) -> Result<Vec<String>> {
        let mut results = Vec::new();
        for time_ms in self.times_ms {
            let text = read_signals(&self.reader, tenant, time_ms).await?;
            ensure!(signal_markers(tenant, time_ms).iter().all(|marker| text.contains(marker)), "{text}");
            results.push(text);
        }
        Ok(results)
    }

    async fn check_only_deleted_tenant_is_gone(&self) -> Result<()> {
        for dir in &self.dirs {
            let found = eventually(TIMEOUT, || async { search(dir, &self.deleted_markers) }).await?;
            ensure!(found.is_empty(), "{found:#?} of {:?}", self.deleted_markers);
        }

        eventually(TIMEOUT, || async { check_all_found(&self.dirs[0], &self.kept_markers) }).await?;
        ensure!(eventually(TIMEOUT, || self.read_all(KEPT)).await? == self.kept_results);
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_removes_all_bytes_of_one_tenant_and_frees_its_name() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut server =
        SingleProcess::builder(BINARY).flags(server_flags(dir.path())?).flags(["--shards=2"]).start().await?;
    let client = server.client();
    let metadata = &server.rpc().to_owned();
    let dirs = [server.data_dir(), dir.path().to_owned()];
    let tenants =
        TwoTenants::write([client.clone(), client.clone()], &[server.client()], metadata, dirs).await?;

    check_rejected(metadata, &["delete", "tricord", "--yes"], "self-monitoring").await?;
    check_rejected(metadata, &["delete", DELETED, "--cancel"], "has no deletion").await?;

    // The grace period changes nothing.
    let results = tenants.read_all(DELETED).await?;
    tenant_command(metadata, &["delete", DELETED, "--yes"]).await?;
    ensure!(cluster_status(metadata).await?.to_string().contains("tenant shop will be deleted in 24 h"));
    client.clone().with_tenant(DELETED).import("up 1\n").await?;
    check_rejected(metadata, &["delete", DELETED, "--release"], "not completely deleted").await?;
    tenant_command(metadata, &["delete", DELETED, "--cancel"]).await?;
    ensure!(tenants.read_all(DELETED).await? == results);
    server.wait_for_log(TIMEOUT, "action: Cancel").await?;

    tenant_command(metadata, &["delete", DELETED, "--yes", "--grace=1s"]).await?;
    wait_for_deletion(metadata, |deletion| deletion["state"] != "scheduled").await?;
    server.kill().await?;
    server.restart().await?;
    wait_for_deletion(metadata, |deletion| deletion["state"] == "deleted").await?;
    tenants.check_only_deleted_tenant_is_gone().await?;

    let time_ms = tenants.times_ms[2];
    let write = write_signals(&client, DELETED, time_ms).await;
    for result in [write, read_signals(&client, DELETED, time_ms).await.map(drop)] {
        let error = format!("{:#}", result.err().context("a deleted tenant is served")?);
        ensure!(error.contains("400") && error.contains("tenant shop was deleted"), "{error}");
    }
    for path in ["/pyroscope/render?query=process_cpu:cpu:nanoseconds:cpu:nanoseconds{}", "/api/v1/services"]
    {
        let response = client.clone().with_tenant(DELETED).get(path, &[]).await?;
        let error = String::from_utf8_lossy(&response.body);
        ensure!(response.status == 400 && error.contains("tenant shop was deleted"), "{path}: {error}");
    }
    check_rejected(metadata, &["limits", DELETED, "--rate=5"], "was deleted").await?;
    check_rejected(metadata, &["delete", DELETED, "--cancel"], "past its grace period").await?;

    // The new tenant is empty, and the old tenant's requests do not make its requests count as retries.
    tenant_command(metadata, &["delete", DELETED, "--release"]).await?;
    for time_ms in tenants.times_ms {
        let text = eventually(TIMEOUT, || read_signals(&client, DELETED, time_ms)).await?;
        ensure!(!tenants.deleted_markers.iter().any(|marker| text.contains(marker)), "{text}");
    }

    for time_ms in tenants.times_ms {
        write_signals(&client, DELETED, time_ms).await?;
    }
    server.kill().await?;
    server.restart().await?;
    ensure!(tenants.read_all(DELETED).await? == results);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_waits_for_a_data_node_and_a_member_that_were_down() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let topology =
        ClusterTopology { shards: 2, flags: server_flags(dir.path())?, ..ClusterTopology::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let metadata = &cluster.metadata_addresses();
    let clients = [cluster.ingester()?, cluster.proxy()?];
    let dirs = [cluster.data_dir(), dir.path().to_owned()];
    let tenants = TwoTenants::write(clients, &data_node_clients(&cluster), metadata, dirs).await?;

    replace_data_node(&mut cluster, "querier-2").await?;

    let node = cluster.member("querier-1")?.id;
    cluster.kill("querier-1").await?;
    tenant_command(metadata, &["delete", DELETED, "--yes", "--grace=1s"]).await?;
    cluster.kill("metadata-1").await?;

    let waits_only_for = async |text: &str| {
        wait_for_deletion(metadata, |deletion| deletion["waits_for"] == serde_json::json!([text])).await
    };
    waits_only_for(&format!("data node {node} is unreachable")).await?;
    cluster.restart("querier-1").await?;
    waits_only_for("metadata member 1 has not purged its log").await?;
    cluster.restart("metadata-1").await?;

    wait_for_deletion(metadata, |deletion| deletion["state"] == "deleted").await?;
    tenants.check_only_deleted_tenant_is_gone().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn clock_jump_does_not_shorten_the_grace_period() -> Result<()> {
    let clock = FakeClock::new()?;
    let server = SingleProcess::builder(BINARY).clock(&clock).flags(["--shards=1"]).start().await?;
    tenant_command(server.rpc(), &["delete", DELETED, "--yes", "--grace=10m"]).await?;
    clock.set_offset(86_400)?;

    // The second deletion proves that the leader has counted time since the jump.
    tenant_command(server.rpc(), &["delete", KEPT, "--yes", "--grace=1s", "--wait"]).await?;
    tenant_command(server.rpc(), &["delete", DELETED, "--cancel"]).await.map(drop)
}
