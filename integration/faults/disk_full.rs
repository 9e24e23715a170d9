//! The disk of a single process fills up. Writes fail with a retryable error and resume when space is free, and
//! no acknowledged write is lost.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tempfile::NamedTempFile;
use tricord_testkit::{TestClient, TestProcess, eventually, free_ports};

use super::log_oracle::write_probe_lines;
use super::oracle::{OracleWriter, check_readable, now_ms, write_probe};
use super::small_disk::SmallDisk;
use super::spans::write_probe_spans;
use super::{BINARY, TIMEOUT};
use crate::storage::expiry::{PENDING_RECORDS, STORED_SAMPLES, confirm, wait_for_metric, write_history};
use crate::storage::retention::count_samples;

const RULES: &str = "/prometheus/config/v1/rules/shop";

/// A Tricord process on a small file system.
struct SmallDiskServer {
    tricord: TestProcess,
    command: Vec<String>,
    log: NamedTempFile,
    client: TestClient,
    rpc: String,
    disk: SmallDisk,
}

impl SmallDiskServer {
    async fn start() -> Result<Self> {
        Self::start_with(96, &[]).await
    }

    async fn start_with(disk_mib: usize, flags: &[&str]) -> Result<Self> {
        let disk = SmallDisk::mount(disk_mib).await?;
        let ports = free_ports::<4>()?.map(|port| format!("127.0.0.1:{port}"));
        let names = ["--http-listen", "--otlp-grpc-listen", "--otlp-http-listen", "--rpc-listen"];

        let mut command = disk.wrapper();
        command.extend([BINARY, "all", "--own-telemetry=false"].map(str::to_owned));
        command.push(disk.data_dir_flag());
        command.extend(names.iter().zip(&ports).map(|(name, address)| format!("{name}={address}")));
        command.extend(flags.iter().copied().map(str::to_owned));

        let log = NamedTempFile::new()?;
        let tricord = spawn(&command, log.path())?;
        let client = TestClient::new(&ports[0]);
        eventually(TIMEOUT, || client.ready()).await.with_context(|| tricord.log())?;
        Ok(Self { tricord, command, log, client, rpc: ports[3].clone(), disk })
    }

    /// Checks that the process has noticed the full disk.
    fn check_waiting(&self) -> Result<()> {
        let log = self.tricord.log();
        ensure!(log.contains("waiting for free space"), "{log}");
        Ok(())
    }
}

fn spawn(command: &[String], log: &Path) -> Result<TestProcess> {
    TestProcess::start("tricord", Path::new(&command[0]), &command[1..], log)
}

/// Checks that a write failed with status 503, so that the client retries it.
fn check_retryable(result: Result<()>) -> Result<()> {
    let error = result.err().context("the write succeeded although the disk should be full")?;
    ensure!(format!("{error:#}").contains("status 503"), "{error:#}");
    Ok(())
}

/// Stores a new version of a rule group. It is large, so that it uses up RocksDB's preallocated space quickly.
async fn store_rule_group(client: &TestClient, name: &str) -> Result<()> {
    let text = format!("at {}", now_ms()).repeat(10_000);
    let rule = json!({"alert": "Never", "expr": "vector(0) > 1", "annotations": {"text": text}});
    let group = json!({"name": name, "rules": [rule]});
    client.request("POST", RULES, group.to_string()).await?.success().map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces"]
async fn full_disk_rejects_writes_until_space_is_free_and_loses_nothing() -> Result<()> {
    let single = SmallDiskServer::start().await?;
    let client = single.client.clone();
    let writer = OracleWriter::start(client.clone()).await?;
    eventually(TIMEOUT, || check_readable(client.clone())).await?;
    eventually(TIMEOUT, || write_probe_lines(&client)).await?;
    eventually(TIMEOUT, || write_probe_spans(&client)).await?;

    single.disk.fill()?;
    eventually(TIMEOUT, async || check_retryable(write_probe_lines(&client).await)).await?;
    eventually(TIMEOUT, async || check_retryable(write_probe_spans(&client).await)).await?;
    eventually(TIMEOUT, async || check_retryable(write_probe(&client).await)).await?;

    single.disk.free()?;
    eventually(TIMEOUT, || write_probe_lines(&client)).await.with_context(|| single.tricord.log())?;
    eventually(TIMEOUT, || write_probe_spans(&client)).await?;
    eventually(TIMEOUT, || write_probe(&client)).await?;
    writer.finish().await?.check_stored_when_leased(&client).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces"]
async fn metadata_member_resumes_when_space_is_free() -> Result<()> {
    let single = SmallDiskServer::start().await?;
    let client = single.client.clone().with_timeout(Duration::from_secs(3));
    eventually(TIMEOUT, || store_rule_group(&client, "before")).await?;

    single.disk.fill()?;
    eventually(TIMEOUT, || async {
        ensure!(store_rule_group(&client, "during").await.is_err(), "the Raft log still has space");
        single.check_waiting()
    })
    .await?;

    single.disk.free()?;
    eventually(TIMEOUT, || store_rule_group(&client, "after")).await.with_context(|| single.tricord.log())?;
    eventually(TIMEOUT, || async { client.get(&format!("{RULES}/before"), &[]).await?.success().map(drop) })
        .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces"]
async fn startup_on_a_full_disk_waits_for_free_space() -> Result<()> {
    let mut single = SmallDiskServer::start().await?;
    let client = single.client.clone();
    client.import("kept 1\n").await?;
    single.tricord.terminate(TIMEOUT).await?;

    single.disk.fill()?;
    single.tricord = spawn(&single.command, single.log.path())?;
    eventually(TIMEOUT, || async { single.check_waiting() }).await?;

    single.disk.free()?;
    eventually(TIMEOUT, || write_probe(&client)).await.with_context(|| single.tricord.log())?;
    eventually(TIMEOUT, || client.value("kept", None)).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces"]
async fn ballast_lets_a_shorter_retention_delete_data_on_a_full_disk() -> Result<()> {
    // The ballast file is created only while at least 512 MiB are free.
    let mut single = SmallDiskServer::start_with(704, &["--shards=2", "--retention=400d"]).await?;
    let client = single.client.clone();
    write_history(&client, &client).await?;

    let ballast = single.disk.path().join("store/BALLAST");
    eventually(TIMEOUT, || async {
        ensure!(std::fs::metadata(&ballast)?.len() == 256 << 20, "the ballast file is incomplete");
        Ok(())
    })
    .await?;

    single.disk.fill()?;
    eventually(TIMEOUT, async || check_retryable(write_probe_lines(&client).await)).await?;

    single.tricord.terminate(TIMEOUT).await?;
    std::fs::remove_file(&ballast)?;
    single.command.retain(|argument| argument != "--retention=400d");
    single.command.push("--retention=30d".to_owned());
    single.tricord = spawn(&single.command, single.log.path())?;
    eventually(TIMEOUT, || client.ready()).await.with_context(|| single.tricord.log())?;
    wait_for_metric(&client, PENDING_RECORDS, 1.0).await?;

    confirm(&single.rpc).await?;
    wait_for_metric(&client, STORED_SAMPLES, 1.0).await?;
    eventually(TIMEOUT, || write_probe_lines(&client)).await?;
    ensure!(count_samples(&client).await? == 1.0, "the recent sample is lost");
    ensure!(!ballast.exists(), "the ballast file has taken back the freed space");
    Ok(())
}
