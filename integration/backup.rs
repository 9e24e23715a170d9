//! Backup and restore of clusters and single processes. A restore reproduces the original data, and rejects
//! incomplete or corrupt backups.

mod incremental;
mod internal_writers;
mod later_changes;
mod legacy_format;
mod live;
mod reshard;
mod storage;
mod storage_faults;

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_testkit::{
    ClusterTopology, LocalCluster, RemoteSeries, SingleProcess, TestClient, eventually, output_text,
    rpc_tls_flag,
};

use crate::BINARY;
use crate::all_signals_fixture::{self, AllSignalsFixture};
use crate::faults::oracle::now_ms;

const TIMEOUT: Duration = Duration::from_secs(60);
const ADMIN_API_FLAG: &str = "--proxy-enable-admin-api=true";

/// Builds the command `tricord cluster NAME FLAG DIR`.
fn cluster_command(name: &str, metadata: &str, flag: &str, dir: &Path, flags: &[&str]) -> Command {
    let mut command = Command::new(BINARY);
    command.args(["cluster", name, flag]).arg(dir).arg(format!("--metadata={metadata}")).args(flags);
    command.args(rpc_tls_flag(&[metadata]));
    command
}

async fn run(mut command: Command) -> Result<Output> {
    Ok(tokio::task::spawn_blocking(move || command.output()).await??)
}

/// Runs a command that must succeed, and returns its stdout and stderr.
async fn run_ok(command: Command) -> Result<String> {
    let output = run(command).await?;
    ensure!(output.status.success(), "{}", output_text(&output));
    Ok(output_text(&output))
}

pub(crate) async fn backup(metadata: &str, dir: &Path, flags: &[&str]) -> Result<String> {
    run_ok(cluster_command("backup", metadata, "--into", dir, flags)).await
}

pub(crate) async fn restore(metadata: &str, dir: &Path) -> Result<String> {
    run_ok(cluster_command("restore", metadata, "--from", dir, &[])).await
}

/// Runs `tricord tenant` and returns its output.
async fn run_tenant_command(cluster: &LocalCluster, arguments: &[&str]) -> Result<String> {
    let mut command = Command::new(BINARY);
    command.arg("tenant").args(arguments).arg(format!("--metadata={}", cluster.metadata_addresses()));
    run_ok(command).await
}

/// Runs a restore that must fail, and returns its output.
pub(crate) async fn restore_error(metadata: &str, dir: &Path) -> Result<String> {
    let output = run(cluster_command("restore", metadata, "--from", dir, &[])).await?;
    ensure!(!output.status.success(), "the restore succeeded unexpectedly: {}", output_text(&output));
    Ok(output_text(&output))
}

fn sorted_entries(dir: &Path) -> Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(dir)?.collect::<std::io::Result<Vec<_>>>()?;
    let mut paths: Vec<PathBuf> = entries.iter().map(std::fs::DirEntry::path).collect();
    paths.sort();
    Ok(paths)
}

/// Returns the directories of all backups in a location.
pub(crate) fn backup_dirs(location: &Path) -> Result<Vec<PathBuf>> {
    Ok(sorted_entries(location)?.into_iter().filter(|path| path.is_dir()).collect())
}

/// Returns the part files of all backups in a location.
fn part_files(location: &Path) -> Result<Vec<PathBuf>> {
    let mut parts = Vec::new();
    for backup_dir in backup_dirs(location)? {
        parts.extend(sorted_entries(&backup_dir)?);
    }
    parts.retain(|path| path.extension().is_some_and(|extension| extension == "part"));
    Ok(parts)
}

fn newest_manifest(location: &Path) -> Result<Value> {
    let text = std::fs::read(location.join("backup.json"))?;
    Ok(serde_json::from_slice::<Value>(&text)?["backup"].clone())
}

fn manifest_files(manifest: &Value) -> Vec<&Value> {
    let copies = manifest["copies"].as_array().into_iter().flatten();
    copies.flat_map(|copy| copy["files"].as_array().into_iter().flatten()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn restores_cluster_onto_different_nodes() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let config = dir.path().join("tricord.yaml");
    all_signals_fixture::write_config(&config, "30d", "400d")?;
    let topology = |data_nodes: u16| {
        let mut flags = ClusterTopology::default().flags;
        flags.extend([ADMIN_API_FLAG.to_owned(), format!("--config={}", config.display())]);
        let replicas = u32::from(data_nodes).min(3);
        ClusterTopology {
            metadata: 1,
            data_nodes,
            shards: 8,
            replicas,
            min_insync: 2,
            flags,
            ..ClusterTopology::default()
        }
    };
    let mut cluster = LocalCluster::start(BINARY, &topology(3)).await?;
    let (writer, reader) = (cluster.ingester()?, cluster.proxy()?);
    let fixture = AllSignalsFixture::write(&writer, &reader, all_signals_fixture::NOISE_BYTES).await?;
    let expected = fixture.run_queries(&reader).await?;

    run_tenant_command(&cluster, &["limits", "shop", "--max-series=70000"]).await?;
    run_tenant_command(&cluster, &["token", "ci", "--tenants=shop", "--rights=read"]).await?;
    run_tenant_command(&cluster, &["token", "web", "--tenants=shop", "--origins=https://shop.example"])
        .await?;

    // One replica per shard is enough, so the backup succeeds while a node is down.
    cluster.kill("querier-2").await?;
    let complete_backup = dir.path().join("whole");
    let printed = backup(&cluster.metadata_addresses(), &complete_backup, &["--part-bytes=65536"]).await?;
    ensure!(printed.contains("8 shards"), "{printed}");
    ensure!(part_files(&complete_backup)?.len() > 8, "shards were not split into several files: {printed}");
    let manifest = newest_manifest(&complete_backup)?;
    let sources = ["querier-1", "querier-3"]
        .map(|node| cluster.member(node).map(|member| TestClient::new(&member.http)));
    let mut sent_bytes = 0.0;
    for node in sources {
        sent_bytes += node?.sum_metric("tricord_backup_bytes_total").await?;
    }
    let stored_bytes: u64 = manifest_files(&manifest).iter().filter_map(|file| file["length"].as_u64()).sum();
    ensure!(
        sent_bytes == stored_bytes as f64,
        "{sent_bytes} bytes were sent, but the backup has {stored_bytes}"
    );
    cluster.kill_all().await?;
    drop(cluster);

    // With two nodes and `min_insync` 2, both need all restored data before the cluster accepts writes.
    let mut target = LocalCluster::start(BINARY, &topology(2)).await?;
    let printed = restore(&target.metadata_addresses(), &complete_backup).await?;
    ensure!(printed.contains("8 shards from the backup"), "{printed}");
    for node in ["querier-1", "querier-2"] {
        let log = target.process(node)?.log();
        ensure!(!log.contains("corrupt"), "{log}");
    }
    let limits = run_tenant_command(&target, &["limits", "--json"]).await?;
    let tokens = run_tenant_command(&target, &["tokens"]).await?;
    ensure!(limits.contains("70000") && tokens.contains("ci"), "{limits}{tokens}");
    ensure!(tokens.contains("browser(https://shop.example)"), "{tokens}");
    let (writer, reader) = (target.ingester()?, target.proxy()?);
    fixture.check(&reader, &expected).await.context("after the restore")?;
    let error = restore_error(&target.metadata_addresses(), &complete_backup).await?;
    ensure!(error.contains("needs an empty cluster"), "{error}");
    let other_tenant = [writer, reader.clone()].map(|client| client.with_tenant("new"));
    let new = RemoteSeries::new("new", &[("job", "load")]).with_sample(now_ms(), 1.0);
    eventually(TIMEOUT, || other_tenant[0].remote_write(std::slice::from_ref(&new))).await?;
    ensure!(other_tenant[1].value("sum(new)", None).await? == 1.0);

    target.kill_all().await?;
    target.restart_all().await?;
    eventually(TIMEOUT, || fixture.check(&reader, &expected)).await.context("after killing all processes")?;
    // Each node has all the data.
    for node in ["querier-1", "querier-2"] {
        target.kill(node).await?;
        eventually(TIMEOUT, || fixture.check(&reader, &expected))
            .await
            .with_context(|| format!("without {node}"))?;
        target.restart(node).await?;
    }
    target.kill_all().await?;

    // A single process can restore a cluster's backup too.
    let flags =
        ["--shards=8".to_owned(), ADMIN_API_FLAG.to_owned(), format!("--config={}", config.display())];
    let single = SingleProcess::builder(BINARY).flags(flags).start().await?;
    restore(single.rpc(), &complete_backup).await?;
    fixture.check(&single.client(), &expected).await.context("in one process")
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_corrupt_or_incomplete_backup_without_changing_cluster() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let config = dir.path().join("tricord.yaml");
    all_signals_fixture::write_config(&config, "30d", "400d")?;
    let flags = |shards: u32| {
        [ADMIN_API_FLAG.to_owned(), format!("--config={}", config.display()), format!("--shards={shards}")]
    };
    let single = SingleProcess::builder(BINARY).flags(flags(4)).start().await?;
    let fixture =
        AllSignalsFixture::write(&single.client(), &single.client(), all_signals_fixture::NOISE_BYTES)
            .await?;
    let expected = fixture.run_queries(&single.client()).await?;
    let complete_backup = dir.path().join("whole");
    backup(single.rpc(), &complete_backup, &[]).await?;
    // A backup must not be written to a directory with unrelated files.
    let output = run(cluster_command("backup", single.rpc(), "--into", single.dir(), &[])).await?;
    ensure!(
        !output.status.success() && output_text(&output).contains("is not empty"),
        "{}",
        output_text(&output)
    );

    // A rate limit that is low enough to make data nodes time out is rejected.
    let unused_dir = dir.path().join("none");
    let output =
        run(cluster_command("backup", single.rpc(), "--into", &unused_dir, &["--max-bytes-per-s=131071"]))
            .await?;
    ensure!(
        !output.status.success() && output_text(&output).contains("131071 is below the minimum of 131072"),
        "{}",
        output_text(&output)
    );
    ensure!(!unused_dir.exists());

    // Kill a backup before it finishes.
    let interrupted = dir.path().join("half");
    let mut slow_backup =
        cluster_command("backup", single.rpc(), "--into", &interrupted, &["--max-bytes-per-s=131072"]);
    let mut slow_backup = slow_backup.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    eventually(TIMEOUT, || async {
        ensure!(!part_files(&interrupted)?.is_empty(), "no file yet");
        Ok(())
    })
    .await?;
    slow_backup.kill()?;
    slow_backup.wait()?;

    let empty = SingleProcess::builder(BINARY).flags(flags(4)).start().await?;
    let metadata = empty.rpc();
    let printed = restore_error(metadata, &interrupted).await?;
    ensure!(printed.contains("half is not a complete backup"), "{printed}");
    let check_output = run(check_command(&interrupted)).await?;
    ensure!(
        check_output.status.code() == Some(2) && output_text(&check_output).contains("not a complete backup"),
        "{}",
        output_text(&check_output)
    );
    let check_output = run(check_command(&complete_backup)).await?;
    ensure!(
        check_output.status.code() == Some(0) && output_text(&check_output).contains("no corruption found"),
        "{}",
        output_text(&check_output)
    );

    // The error names the file, whether it has a flipped bit, is truncated or is missing.
    let part = part_files(&complete_backup)?.pop().context("no part file")?;
    let name = part.file_name().unwrap().to_string_lossy().into_owned();
    let original = std::fs::read(&part)?;
    let mut flipped = original.clone();
    flipped[original.len() / 2] ^= 4;
    for corrupted in [Some(flipped.as_slice()), Some(&original[..original.len() - 1]), None] {
        match corrupted {
            Some(corrupted) => std::fs::write(&part, corrupted)?,
            None => std::fs::remove_file(&part)?,
        }
        let printed = restore_error(metadata, &complete_backup).await?;
        ensure!(printed.contains(&name), "{printed}");
        let check_output = run(check_command(&complete_backup)).await?;
        ensure!(
            check_output.status.code() == Some(1) && output_text(&check_output).contains(&name),
            "{}",
            output_text(&check_output)
        );
    }
    std::fs::write(&part, &original)?;

    // A manifest with a future version or a modified value is rejected.
    let manifest = backup_dirs(&complete_backup)?.pop().context("no backup directory")?.join("backup.json");
    let original = std::fs::read_to_string(&manifest)?;
    let mut future_version: Value = serde_json::from_str(&original)?;
    future_version["version"] = 3.into();
    let mut changed: Value = serde_json::from_str(&original)?;
    changed["backup"]["copies"][0]["seq"] = 1_000_000.into();
    for (corrupted, expected_error) in
        [(future_version, "has version 3"), (changed, "backup.json is corrupt")]
    {
        std::fs::write(&manifest, corrupted.to_string())?;
        let printed = restore_error(metadata, &complete_backup).await?;
        ensure!(printed.contains(expected_error), "{printed}");
    }
    std::fs::write(&manifest, &original)?;

    let without_retention_class = SingleProcess::builder(BINARY).flags(["--shards=4"]).start().await?;
    let printed = restore_error(without_retention_class.rpc(), &complete_backup).await?;
    ensure!(printed.contains("retention class \"long\""), "{printed}");
    let printed = restore_error(single.rpc(), &complete_backup).await?;
    ensure!(printed.contains("needs an empty cluster"), "{printed}");
    fixture.check(&single.client(), &expected).await.context("after a rejected restore")?;

    // The rejected restores did not change the empty server.
    restore(metadata, &complete_backup).await?;
    fixture.check(&empty.client(), &expected).await
}

fn check_command(dir: &Path) -> Command {
    let mut command = Command::new(BINARY);
    command.arg("check").arg(dir);
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_shard_fails_backup_unless_partial() -> Result<()> {
    let mut single = SingleProcess::builder(BINARY).flags(["--shards=4"]).start().await?;
    let series_for = |n: usize| {
        let series = RemoteSeries::new("load", &[("job", "load"), ("instance", &n.to_string())]);
        (0..50).fold(series, |series, index| {
            series.with_sample(now_ms() - 60_000 + index * 1_000, (n * 7919) as f64 / 3.0)
        })
    };
    single.client().remote_write(&(0..400).map(series_for).collect::<Vec<_>>()).await?;
    ensure!(single.terminate().await?.success(), "{}", single.log());
    let rocks = single.data_dir().join("store/rocks");
    let files = std::fs::read_dir(rocks)?.collect::<std::io::Result<Vec<_>>>()?;
    let sst_files =
        files.iter().map(std::fs::DirEntry::path).filter(|path| path.extension().is_some_and(|e| e == "sst"));
    let largest = sst_files
        .max_by_key(|path| path.metadata().map_or(0, |metadata| metadata.len()))
        .context("no SST file")?;
    let mut bytes = std::fs::read(&largest)?;
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&largest, bytes)?;
    single.restart().await?;

    let dir = tempfile::tempdir()?;
    let (failed, partial) = (dir.path().join("failed"), dir.path().join("partial"));
    let output = run(cluster_command("backup", single.rpc(), "--into", &failed, &[])).await?;
    let printed = output_text(&output);
    ensure!(!output.status.success() && printed.contains("cannot be copied: node 1"), "{printed}");
    ensure!(!failed.join("backup.json").exists(), "{printed}");
    let printed = backup(single.rpc(), &partial, &["--partial"]).await?;
    ensure!(printed.contains("is skipped") && printed.contains("missing shards: "), "{printed}");

    let check_output = run(check_command(&partial)).await?;
    let printed = output_text(&check_output);
    ensure!(check_output.status.code() == Some(1) && printed.contains("is not in this backup"), "{printed}");

    let empty = SingleProcess::builder(BINARY).flags(["--shards=4"]).start().await?;
    let error = restore_error(empty.rpc(), &partial).await?;
    ensure!(error.contains("is missing shards"), "{error}");
    let output = run(cluster_command("restore", empty.rpc(), "--from", &partial, &["--partial"])).await?;
    ensure!(output.status.success(), "{}", output_text(&output));
    let restored = empty.client().value("count(load)", None).await?;
    ensure!(0.0 < restored && restored < 400.0, "{restored} of 400 series");
    Ok(())
}
