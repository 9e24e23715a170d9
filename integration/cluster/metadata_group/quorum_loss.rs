//! Permanent loss of the metadata quorum: backing up directly from the data nodes, rebuilding the group from
//! their state, and fencing the old group if it returns.

use anyhow::{Context, Result, ensure};
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess, TestClient, eventually};

use super::{BINARY, TIMEOUT, expect_failure, expect_success};
use crate::faults::oracle::{AckLog, OracleWriter, check_readable, now_ms, write_probe};
use crate::faults::run_tricord;

const MEMBERS: [&str; 3] = ["metadata-1", "metadata-2", "metadata-3"];

/// Changes the suffix of a member's data directory, to simulate removing or reattaching its disk.
fn rename_data_dir(cluster: &LocalCluster, name: &str, from: &str, to: &str) -> Result<()> {
    let path_with = |suffix: &str| cluster.data_dir().join(format!("{name}{suffix}"));
    std::fs::rename(path_with(from), path_with(to))
        .with_context(|| format!("cannot rename the data directory of {name}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn recovers_metadata_group_from_data_nodes() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let metadata = cluster.metadata_addresses();
    let node_address = cluster.member("querier-2")?.rpc.clone().context("no address")?;
    let (ingester, proxy) = (cluster.ingester()?, cluster.proxy()?);
    let create_token = [
        "tenant",
        "token",
        "web",
        "--tenants=shop",
        "--origins=https://shop.example",
        "--metadata",
        &metadata,
    ];
    eventually(TIMEOUT, || run_tricord(&create_token)).await?;
    let acks_before = OracleWriter::with_rate(ingester.clone(), 1_000.0).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    let acks_before = acks_before.finish().await?;
    // Wait until the timestamps of the next writer cannot overlap those of the first.
    let end_ms = acks_before.start_ms + acks_before.acknowledged.last().map_or(0, |serial| *serial as i64);
    eventually(TIMEOUT, || async {
        ensure!(now_ms() > end_ms, "the clock has not passed the last written timestamp");
        Ok(())
    })
    .await?;
    let writer = OracleWriter::with_rate(ingester.clone(), 1_000.0).await?;

    let recover = ["recover", "--metadata", &metadata, "--data-nodes", &node_address];
    for name in &MEMBERS[..2] {
        cluster.kill(name).await?;
        rename_data_dir(&cluster, name, "", ".old")?;
        cluster.respawn(name, &[], &[])?;
    }
    // The data nodes keep serving and can supply a complete backup.
    let dir = tempfile::tempdir()?;
    let location = dir.path().join("backup");
    let location = location.to_string_lossy();
    let printed = expect_success(&["backup", "--into", &location, "--data-nodes", &node_address]).await?;
    ensure!(printed.contains("16 shards"), "{printed}");
    check_backup_restores(&location, &acks_before).await?;

    // `init` must not create a second cluster, and `recover` must not bypass the surviving member.
    let lost_addresses = metadata.split(',').take(2).collect::<Vec<_>>().join(",");
    let error =
        eventually(TIMEOUT, || async { expect_failure(&["init", "--metadata", &lost_addresses]).await })
            .await?;
    ensure!(error.contains("already exists"), "{error}");
    let error = expect_failure(&recover).await?;
    ensure!(error.contains("has the data directory of member 3"), "{error}");
    cluster.kill(MEMBERS[2]).await?;
    rename_data_dir(&cluster, MEMBERS[2], "", ".old")?;
    cluster.respawn(MEMBERS[2], &[], &[])?;

    // Without `--confirm`, nothing changes.
    let preview = eventually(TIMEOUT, || async {
        let preview = expect_failure(&recover).await?;
        ensure!(preview.contains("nothing was changed; if the old metadata group"), "{preview}");
        Ok(preview)
    })
    .await?;
    let id = preview.split("--confirm ").nth(1).context("no id")?.trim().to_owned();
    let error = expect_failure(&[&recover[..], &["--confirm", "another"]].concat()).await?;
    ensure!(error.contains("nothing was changed"), "{error}");
    let recovered = expect_success(&[&recover[..], &["--confirm", &id]].concat()).await?;
    ensure!(recovered.contains(&id) && recovered.contains("3 voting members"), "{recovered}");
    let error = expect_failure(&[&recover[..], &["--confirm", &id]].concat()).await?;
    ensure!(error.contains("has the data directory of member 1001"), "{error}");
    let tokens = run_tricord(&["tenant", "tokens", "--metadata", &metadata]).await?;
    ensure!(tokens.contains("browser(https://shop.example)"), "{tokens}");

    // The new group handles a failover and registers a new node.
    cluster.kill("querier-1").await?;
    eventually(TIMEOUT, || write_probe(&ingester)).await.context("writing without querier-1")?;
    cluster.restart("querier-1").await?;
    cluster.add_node().await?;

    // The old members return with their disks and are permanently fenced.
    for name in &MEMBERS[..2] {
        cluster.kill(name).await?;
        rename_data_dir(&cluster, name, "", ".new")?;
        rename_data_dir(&cluster, name, ".old", "")?;
    }
    for name in &MEMBERS[..2] {
        cluster.respawn(name, &[], &[])?;
        let http = TestClient::new(&cluster.member(name)?.http);
        eventually(TIMEOUT, || async {
            let ready = http.get("/health/ready", &[]).await?.text();
            ensure!(ready.contains("recovered without this member"), "{ready}");
            Ok(())
        })
        .await?;
    }
    for name in &MEMBERS[..2] {
        cluster.kill(name).await?;
        rename_data_dir(&cluster, name, "", ".old")?;
        rename_data_dir(&cluster, name, ".new", "")?;
        cluster.respawn(name, &[], &[])?;
    }
    eventually(TIMEOUT, || write_probe(&ingester)).await?;
    let acks_after = writer.finish().await?;
    eventually(TIMEOUT, || acks_after.check_stored(&proxy)).await?;
    eventually(TIMEOUT, || acks_before.check_stored(&proxy)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn recovers_local_cluster_that_lost_metadata_while_stopped() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let metadata = cluster.metadata_addresses();
    let node_address = cluster.member("querier-2")?.rpc.clone().context("no address")?;
    let proxy = cluster.proxy()?;
    let writer = OracleWriter::with_rate(cluster.ingester()?, 1_000.0).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    let acks_before = writer.finish().await?;
    let status = expect_success(&["status", "--json", "--metadata", &metadata]).await?;
    let status: serde_json::Value = serde_json::from_str(&status)?;
    let id = status["cluster_id"].as_str().context("no id")?;
    cluster.terminate().await?;
    for name in MEMBERS {
        rename_data_dir(&cluster, name, "", ".old")?;
    }
    // Data nodes report the state on their disks while they wait for the metadata group.
    let recover = ["recover", "--metadata", &metadata, "--data-nodes", &node_address, "--confirm", id];
    let recovered = eventually(TIMEOUT, || expect_success(&recover));
    let (started, recovered) = tokio::join!(cluster.restart_all(), recovered);
    ensure!(recovered?.contains("recovered the metadata group"), "the metadata group was not recovered");
    started?;
    eventually(TIMEOUT, || acks_before.check_stored(&proxy)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_replaces_the_cluster_that_members_created_on_empty_disks() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let metadata = cluster.metadata_addresses();
    let node_address = cluster.member("querier-2")?.rpc.clone().context("no address")?;
    let cluster_id = async || -> Result<String> {
        let status = expect_success(&["status", "--json", "--metadata", &metadata]).await?;
        let status: serde_json::Value = serde_json::from_str(&status)?;
        Ok(status["cluster_id"].as_str().context("no id")?.to_owned())
    };
    let proxy = cluster.proxy()?;
    let writer = OracleWriter::with_rate(cluster.ingester()?, 1_000.0).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    let acks_before = writer.finish().await?;
    let original_id = cluster_id().await?;
    cluster.terminate().await?;

    // The metadata members start with empty disks before any data node, so nothing indicates that a cluster
    // exists.
    for name in MEMBERS {
        rename_data_dir(&cluster, name, "", ".old")?;
        cluster.respawn(name, &[], &["--create-cluster"])?;
    }
    let second_id = eventually(TIMEOUT, cluster_id).await?;
    ensure!(second_id != original_id, "the members kept the cluster ID");
    for name in ["querier-1", "querier-2", "querier-3"] {
        cluster.respawn(name, &[], &[])?;
    }
    let recover =
        ["recover", "--metadata", &metadata, "--data-nodes", &node_address, "--confirm", &original_id];
    let output = eventually(TIMEOUT, || expect_success(&recover)).await?;
    ensure!(output.contains(&format!("cluster {second_id} was discarded")), "{output}");
    cluster.restart("proxy-1").await?;
    eventually(TIMEOUT, || acks_before.check_stored(&proxy)).await?;

    // The recovered cluster survives a restart, and has data, so it is never discarded.
    for name in MEMBERS {
        cluster.kill(name).await?;
        cluster.respawn(name, &[], &["--create-cluster"])?;
    }
    ensure!(eventually(TIMEOUT, cluster_id).await? == original_id, "the cluster ID changed");
    let error = expect_failure(&recover).await?;
    ensure!(error.contains("has the data directory of member 1001"), "{error}");
    Ok(())
}

/// Restores a backup into a single process, and checks that it contains all writes in `ack_log`.
async fn check_backup_restores(from: &str, ack_log: &AckLog) -> Result<()> {
    run_tricord(&["check", from]).await?;
    let single = SingleProcess::builder(BINARY).flags(["--shards=16"]).start().await?;
    expect_success(&["restore", "--from", from, "--metadata", single.rpc()]).await?;
    ack_log.check_stored_when_leased(&single.client()).await
}
