//! Permanent loss of the metadata quorum: backing up directly from the data nodes, rebuilding the group from
//! their state, and fencing the old group if it returns.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{Client, LocalCluster, Shape, Single, eventually};

use super::{BINARY, LIMIT, fails, succeeds, text};
use crate::faults::oracle::{Writer, Written, acknowledges, now_ms, written};

const MEMBERS: [&str; 3] = ["metadata-1", "metadata-2", "metadata-3"];

/// Changes the suffix of a member's data directory, to simulate removing or reattaching its disk.
fn change_disk(cluster: &LocalCluster, name: &str, from: &str, to: &str) -> Result<()> {
    let at = |place: &str| cluster.data_dir().join(format!("{name}{place}"));
    std::fs::rename(at(from), at(to)).with_context(|| format!("the disk of {name}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_gets_a_new_metadata_group_from_its_data_nodes() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &Shape::default()).await?;
    let metadata = cluster.metadata_addresses();
    let node = cluster.member("querier-2")?.rpc.clone().context("no address")?;
    let (ingester, proxy) = (cluster.ingester()?, cluster.proxy()?);
    let before = Writer::start(ingester.clone());
    eventually(LIMIT, || written(proxy.clone())).await?;
    let before = before.finish().await?;
    // Wait until the timestamps of the next writer cannot overlap those of the first.
    let end_ms = before.start_ms + before.acknowledged.last().map_or(0, |serial| *serial as i64);
    eventually(LIMIT, || async {
        ensure!(now_ms() > end_ms, "not yet");
        Ok(())
    })
    .await?;
    let writer = Writer::start(ingester.clone());

    let recover = ["recover", "--metadata", &metadata, "--data-nodes", &node];
    for name in &MEMBERS[..2] {
        cluster.kill(name).await?;
        change_disk(&cluster, name, "", ".old")?;
        cluster.start_again(name, &[], &[])?;
    }
    // The data nodes keep serving and can supply a complete backup.
    let dir = tempfile::tempdir()?;
    let into = dir.path().join("backup");
    let into = into.to_string_lossy();
    let said = succeeds(&["backup", "--into", &into, "--data-nodes", &node]).await?;
    ensure!(said.contains("16 shards"), "{said}");
    comes_back(&into, &before).await?;

    // `init` must not create a second cluster, and `recover` must not bypass the surviving member.
    let lost = metadata.split(',').take(2).collect::<Vec<_>>().join(",");
    let refused = eventually(LIMIT, || async { fails(&["init", "--metadata", &lost]).await }).await?;
    ensure!(refused.contains("exists already"), "{refused}");
    let refused = fails(&recover).await?;
    ensure!(refused.contains("has the directory of member 3"), "{refused}");
    cluster.kill(MEMBERS[2]).await?;
    change_disk(&cluster, MEMBERS[2], "", ".old")?;
    cluster.start_again(MEMBERS[2], &[], &[])?;

    // Without `--confirm`, nothing changes.
    let told = eventually(LIMIT, || async {
        let told = fails(&recover).await?;
        ensure!(told.contains("nothing is changed yet"), "{told}");
        Ok(told)
    })
    .await?;
    let id = told.split("--confirm ").nth(1).context("no id")?.trim().to_owned();
    let refused = fails(&[&recover[..], &["--confirm", "another"]].concat()).await?;
    ensure!(refused.contains("nothing is changed"), "{refused}");
    let formed = succeeds(&[&recover[..], &["--confirm", &id]].concat()).await?;
    ensure!(formed.contains(&id) && formed.contains("3 members vote"), "{formed}");
    let refused = fails(&[&recover[..], &["--confirm", &id]].concat()).await?;
    ensure!(refused.contains("has the directory of member 1001"), "{refused}");

    // The new group handles a failover and registers a new node.
    cluster.kill("querier-1").await?;
    eventually(LIMIT, || acknowledges(&ingester)).await.context("writing without querier-1")?;
    cluster.restart("querier-1").await?;
    cluster.add_node().await?;

    // The old members return with their disks and are permanently fenced.
    for name in &MEMBERS[..2] {
        cluster.kill(name).await?;
        change_disk(&cluster, name, "", ".new")?;
        change_disk(&cluster, name, ".old", "")?;
    }
    for name in &MEMBERS[..2] {
        cluster.start_again(name, &[], &[])?;
        let http = Client::new(&cluster.member(name)?.http);
        eventually(LIMIT, || async {
            let ready = http.get("/health/ready", &[]).await?.text();
            ensure!(ready.contains("formed anew without this member"), "{ready}");
            Ok(())
        })
        .await?;
    }
    for name in &MEMBERS[..2] {
        cluster.kill(name).await?;
        change_disk(&cluster, name, "", ".old")?;
        change_disk(&cluster, name, ".new", "")?;
        cluster.start_again(name, &[], &[])?;
    }
    eventually(LIMIT, || acknowledges(&ingester)).await?;
    let since = writer.finish().await?;
    eventually(LIMIT, || since.check_kept(&proxy)).await?;
    eventually(LIMIT, || before.check_kept(&proxy)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_local_cluster_that_lost_its_metadata_while_it_was_off_stays_the_same() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &Shape::default()).await?;
    let metadata = cluster.metadata_addresses();
    let node = cluster.member("querier-2")?.rpc.clone().context("no address")?;
    let proxy = cluster.proxy()?;
    let writer = Writer::start(cluster.ingester()?);
    eventually(LIMIT, || written(proxy.clone())).await?;
    let before = writer.finish().await?;
    let status = succeeds(&["status", "--json", "--metadata", &metadata]).await?;
    let status: serde_json::Value = serde_json::from_str(&status)?;
    let id = status["cluster_id"].as_str().context("no id")?;
    cluster.terminate().await?;
    for name in MEMBERS {
        change_disk(&cluster, name, "", ".old")?;
    }
    // Data nodes report the state on their disks while they wait for the metadata group.
    let recover = ["recover", "--metadata", &metadata, "--data-nodes", &node, "--confirm", id];
    let formed = eventually(LIMIT, || succeeds(&recover));
    let (started, formed) = tokio::join!(cluster.restart_all(), formed);
    ensure!(formed?.contains("has a metadata group again"), "another cluster");
    started?;
    eventually(LIMIT, || before.check_kept(&proxy)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_replaces_the_cluster_that_members_created_on_empty_disks() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &Shape::default()).await?;
    let metadata = cluster.metadata_addresses();
    let node = cluster.member("querier-2")?.rpc.clone().context("no address")?;
    let cluster_id = async || -> Result<String> {
        let status = succeeds(&["status", "--json", "--metadata", &metadata]).await?;
        let status: serde_json::Value = serde_json::from_str(&status)?;
        Ok(status["cluster_id"].as_str().context("no id")?.to_owned())
    };
    let proxy = cluster.proxy()?;
    let writer = Writer::start(cluster.ingester()?);
    eventually(LIMIT, || written(proxy.clone())).await?;
    let before = writer.finish().await?;
    let original = cluster_id().await?;
    cluster.terminate().await?;

    // The members start first, so nothing indicates that a cluster exists.
    for name in MEMBERS {
        change_disk(&cluster, name, "", ".old")?;
        cluster.start_again(name, &[], &["--create-cluster"])?;
    }
    let second = eventually(LIMIT, cluster_id).await?;
    ensure!(second != original, "the members kept the cluster ID");
    for name in ["querier-1", "querier-2", "querier-3"] {
        cluster.start_again(name, &[], &[])?;
    }
    let recover = ["recover", "--metadata", &metadata, "--data-nodes", &node, "--confirm", &original];
    let output = eventually(LIMIT, || succeeds(&recover)).await?;
    ensure!(output.contains(&format!("cluster {second} is discarded")), "{output}");
    cluster.restart("proxy-1").await?;
    eventually(LIMIT, || before.check_kept(&proxy)).await?;

    // The recovered cluster survives a restart, and has data, so it is never discarded.
    for name in MEMBERS {
        cluster.kill(name).await?;
        cluster.start_again(name, &[], &["--create-cluster"])?;
    }
    ensure!(eventually(LIMIT, cluster_id).await? == original, "the cluster ID changed");
    let refused = fails(&recover).await?;
    ensure!(refused.contains("has the directory of member 1001"), "{refused}");
    Ok(())
}

/// Restores a backup into a single process, and checks that it contains all writes in `ack_log`.
async fn comes_back(from: &str, written: &Written) -> Result<()> {
    let checked = std::process::Command::new(BINARY).arg("check").arg(Path::new(from)).output()?;
    ensure!(checked.status.success(), "{}", text(&checked));
    let single = Single::builder(BINARY).flags(["--shards=16"]).start().await?;
    succeeds(&["restore", "--from", from, "--metadata", single.rpc()]).await?;
    written.check_kept(&single.client()).await
}
