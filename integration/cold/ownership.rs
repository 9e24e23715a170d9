//! Operating mistakes with cold storage: copied data directories, wrong locations and lost files.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess, eventually};

use super::batch::TestBatch;
use super::bucket::{ColdFiles, FIRST_BUCKET, TestObjectStorage};
use super::s3_proxy::{FaultEffect, S3Fault, S3Operation};
use super::{BINARY, TIMEOUT, data_node_clients, move_to_cold, shared_flags, three_replicas};
use crate::backup::{backup, restore_error};
use crate::faults::run_tricord;

const LISTINGS_METRIC: &str = r#"tricord_cold_requests_total{operation="list",outcome="success"}"#;

/// Starts a process with one shard. Its data directory is `name` in `dir`, and its cold storage is `cold`.
async fn start(dir: &TempDir, name: &str) -> Result<SingleProcess> {
    let paths = [
        format!("--data-dir={}", dir.path().join(name).display()),
        format!("--cold-storage={}", dir.path().join("cold").display()),
    ];
    let builder = SingleProcess::builder(BINARY).flags(shared_flags(dir.path())?).flags(paths);
    builder.flags(["--shards=1", "--querier-cold-delete-delay=1s"]).start().await
}

async fn write_cold(single: &SingleProcess, batch: TestBatch) -> Result<()> {
    let client = single.client();
    batch.write_floats(&client).await?;
    move_to_cold(&client, std::slice::from_ref(&client), 1).await
}

/// Starts a process in the directory `original`, and returns it with the cold file that has `batch`.
async fn start_original(dir: &TempDir, batch: TestBatch) -> Result<(SingleProcess, PathBuf)> {
    let single = start(dir, "original").await?;
    write_cold(&single, batch).await?;

    let cold = dir.path().join("cold");
    let files = ColdFiles::from_dir(&cold)?.wait_until_no_orphans(&[single.client()]).await?;
    let name = files.keys().next().context("no cold file")?;
    Ok((single, cold.join(name)))
}

async fn copy_original(dir: &TempDir) -> Result<()> {
    let mut command = tokio::process::Command::new("cp");
    let status = command.current_dir(dir.path()).args(["-R", "original", "copy"]).status().await?;
    ensure!(status.success(), "cannot copy the data directory");
    Ok(())
}

async fn check_merge_fails(single: &SingleProcess, expected: &str) -> Result<()> {
    let response = single.client().post("/api/v1/admin/merge", &[], "").await?;
    ensure!(response.text().contains(expected), "{}", response.text());
    Ok(())
}

async fn wait_until_deleted(file: &Path) -> Result<()> {
    eventually(TIMEOUT, || async {
        ensure!(!file.exists(), "{} was not deleted", file.display());
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_is_read_only_until_its_original_is_removed() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let batch = TestBatch::days_ago(10);
    let (mut original, _) = start_original(&dir, batch).await?;
    original.terminate().await?;
    copy_original(&dir).await?;
    let cold = ColdFiles::from_dir(&dir.path().join("cold"))?;
    let files = cold.list().await?;

    let mut copy = start(&dir, "copy").await?;
    batch.late_data().write_floats(&copy.client()).await?;
    eventually(TIMEOUT, || check_merge_fails(&copy, "is a copy")).await?;
    ensure!(cold.list().await? == files, "the copy changed the files");

    copy.kill().await?;
    std::fs::remove_dir_all(dir.path().join("original"))?;
    copy.restart().await?;
    let client = copy.client();
    eventually(TIMEOUT, || async {
        client.admin("merge").await?;
        ensure!(cold.list().await? != files, "the moved directory uploaded nothing");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_on_another_machine_deletes_nothing_while_the_original_runs() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let batch = TestBatch::days_ago(10);
    let (mut original, file) = start_original(&dir, batch).await?;
    original.terminate().await?;
    copy_original(&dir).await?;
    // Without this file, the copy cannot find the original, as on another machine.
    std::fs::remove_file(dir.path().join("copy/querier/origin.json"))?;

    // With the default delay, the original checks its claim once a minute, so a stall cannot make it appear
    // stopped. Write the result of its first check instead of waiting for it.
    let claims = file.ancestors().nth(2).context("no cluster directory")?.join("claims");
    std::fs::create_dir_all(&claims)?;
    std::fs::write(claims.join("shard-00000"), "0000000000000001 60\n")?;
    original.restart_with(&["--querier-cold-delete-delay=1d"]).await?;

    // The copy replaces the object. Four more sweeps take longer than its deletion delay.
    let copy = start(&dir, "copy").await?;
    let client = copy.client();
    write_cold(&copy, batch.late_data()).await?;
    let listings = eventually(TIMEOUT, || client.sum_metric(LISTINGS_METRIC)).await?;
    eventually(TIMEOUT, || async {
        ensure!(client.sum_metric(LISTINGS_METRIC).await? >= listings + 4.0);
        Ok(())
    })
    .await?;
    ensure!(file.exists(), "the copy deleted the object of the original");

    original.terminate().await?;
    original.restart_with(&["--querier-cold-delete-delay=1s"]).await?;
    eventually(TIMEOUT, || async {
        ensure!(client.sum_metric("tricord_cold_failures_total").await? > 0.0, "no conflict was reported");
        // The original reports a conflict only after the copy has replaced its new claim twice.
        ensure!(original.client().sum_metric("tricord_cold_failures_total").await? > 0.0);
        Ok(())
    })
    .await?;

    original.kill().await?;
    wait_until_deleted(&file).await
}

#[tokio::test(flavor = "multi_thread")]
async fn unmounted_location_is_rejected_and_released_layout_is_adopted() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (mut single, file) = start_original(&dir, TestBatch::days_ago(10)).await?;
    let cold = dir.path().join("cold");
    let unmounted = dir.path().join("unmounted");
    single.terminate().await?;
    // Released versions do not write the marker.
    let marker = file.ancestors().nth(2).context("no cluster directory")?.join("initialized");
    std::fs::remove_file(&marker)?;
    std::fs::rename(&cold, &unmounted)?;

    single.restart().await?;
    let client = single.client();
    TestBatch::days_ago(11).write_floats(&client).await?;
    eventually(TIMEOUT, || check_merge_fails(&single, "is mounted")).await?;
    ensure!(!cold.exists(), "the node wrote to the wrong location");

    std::fs::rename(&unmounted, &cold)?;
    move_to_cold(&client, std::slice::from_ref(&client), 2).await?;
    ensure!(marker.exists(), "the location was not adopted");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn partial_backup_omits_only_the_lost_file() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let lost = TestBatch::days_ago(10);
    let intact = TestBatch::days_ago(12);
    let warm = TestBatch::days_ago(2);
    let (source, file) = start_original(&dir, lost).await?;
    write_cold(&source, intact).await?;
    warm.write_floats(&source.client()).await?;
    std::fs::remove_file(file)?;

    let location = dir.path().join("backups");
    let output = backup(source.rpc(), &location, &["--partial"]).await?;
    ensure!(output.contains("missing cold files: 1"), "{output}");

    let target = start(&dir, "restored").await?;
    let error = restore_error(target.rpc(), &location).await?;
    ensure!(error.contains("missing cold storage file"), "{error}");
    let from = format!("--from={}", location.display());
    run_tricord(&["cluster", "restore", &from, "--partial", "--metadata", target.rpc()]).await?;

    let client = target.client();
    for (batch, expected) in [(intact, "host-0"), (warm, "host-0"), (lost, "cold storage is unavailable")] {
        let time = (batch.end_ms() / 1_000).to_string();
        let parameters = [("query", "sum_over_time(temperature[12h])"), ("time", time.as_str())];
        let response = client.get("/api/v1/query", &parameters).await?.text();
        ensure!(response.contains(expected), "{response}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO"]
async fn denied_read_of_the_missing_marker_is_not_an_outage() -> Result<()> {
    let storage = TestObjectStorage::start().await?;
    storage.proxy.set_fault(Some(S3Fault {
        effect: FaultEffect::Deny,
        // The probe file, which exists, is read with a range of one byte.
        applies_to: |request| request.operation == S3Operation::Probe && request.requested_bytes() > 1,
    }));

    let single = storage.start_single(FIRST_BUCKET, &["--shards=1"]).await?;
    let client = single.client();
    eventually(TIMEOUT, || client.admin("merge")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_moves_until_all_replicas_share_the_directory() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut topology = ClusterTopology { min_insync: 3, ..three_replicas(1) };
    topology.flags.extend(shared_flags(dir.path())?);
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let proxy = cluster.proxy()?;

    let nodes = data_node_clients(&cluster);
    for (name, directory) in [("querier-1", "unmounted"), ("querier-2", "cold"), ("querier-3", "cold")] {
        cluster.kill(name).await?;
        cluster
            .restart_with(name, &[], &[&format!("--cold-storage={}", dir.path().join(directory).display())])
            .await?;
    }

    let ingester = cluster.ingester()?;
    let sample = format!("orders 7 {}\n", tricord_runtime::now_ms() - 10 * 86_400_000);
    eventually(TIMEOUT, || ingester.import(&sample)).await?;
    eventually(TIMEOUT, || async {
        let response = proxy.post("/api/v1/admin/merge", &[], "").await?;
        ensure!(response.text().contains("cannot read what this node writes"), "{}", response.text());
        Ok(())
    })
    .await?;
    for node in &nodes {
        assert_eq!(node.sum_metric("tricord_cold_uploaded_bytes_total").await?, 0.0);
    }

    std::fs::rename(dir.path().join("unmounted"), dir.path().join("hidden"))?;
    std::os::unix::fs::symlink("cold", dir.path().join("unmounted"))?;
    move_to_cold(&proxy, &nodes, 1).await
}
