//! The disk of a single process fills up. Writes fail with a retryable error, and no acknowledged write is
//! lost.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tricord_testkit::{TestClient, TestProcess, eventually, free_ports};

use super::log_oracle::write_probe_lines;
use super::oracle::{OracleWriter, check_readable, write_probe};
use super::spans::write_probe_spans;
use super::{BINARY, TIMEOUT};

/// Mounts a small tmpfs, then sleeps to keep its mount namespace alive.
const SMALL_DISK_SCRIPT: &str = "mount -t tmpfs -o size=96m tmpfs \"$1\" && exec sleep infinity";

/// A Tricord process on a small file system that survives restarts of the process.
struct SmallDiskServer {
    tricord: TestProcess,
    args: Vec<String>,
    log: PathBuf,
    client: TestClient,
    mount_holder: TestProcess,
    dir: TempDir,
}

impl SmallDiskServer {
    async fn start() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let (data, log) = (dir.path().join("data"), dir.path().join("tricord.log"));
        std::fs::create_dir(&data)?;
        let data = data.display().to_string();
        let unshare_args =
            ["--map-root-user", "--mount", "sh", "-c", SMALL_DISK_SCRIPT, "sh", &data].map(str::to_owned);
        let mount_holder =
            TestProcess::start_with_exact_args("disk", Path::new("unshare"), &unshare_args, &log)?;
        let mount_path = path_in_namespace(&mount_holder, Path::new(&data));
        let mounts = format!("/proc/{}/mounts", mount_holder.pid());
        eventually(TIMEOUT, async || {
            ensure!(
                std::fs::read_to_string(&mounts)?.contains(&data),
                "{} is not mounted yet",
                mount_path.display()
            );
            Ok(())
        })
        .await?;
        let ports = free_ports::<4>()?.map(|port| format!("127.0.0.1:{port}"));
        let names = ["--http-listen", "--otlp-grpc-listen", "--otlp-http-listen", "--rpc-listen"];
        let mut args =
            ["--user", "--mount", "--preserve-credentials", "--target"].map(str::to_owned).to_vec();
        args.extend([mount_holder.pid().to_string(), BINARY.to_owned(), "all".to_owned()]);
        args.extend([format!("--data-dir={data}"), "--own-telemetry=false".to_owned()]);
        args.extend(names.iter().zip(&ports).map(|(name, address)| format!("{name}={address}")));
        let tricord = TestProcess::start("tricord", Path::new("nsenter"), &args, &log)?;
        let client = TestClient::new(&ports[0]);
        let started = Self { tricord, args, log, client, mount_holder, dir };
        started.wait_ready().await?;
        Ok(started)
    }

    async fn wait_ready(&self) -> Result<()> {
        eventually(TIMEOUT, || self.client.ready()).await.with_context(|| self.tricord.log())
    }

    /// Returns the path of the file that fills the disk, as seen from outside the mount namespace.
    fn filler_path(&self) -> PathBuf {
        path_in_namespace(&self.mount_holder, &self.dir.path().join("data")).join("others-data")
    }

    async fn restart(&mut self) -> Result<()> {
        self.tricord.terminate(Duration::from_secs(60)).await?;
        self.tricord = TestProcess::start("tricord", Path::new("nsenter"), &self.args, &self.log)?;
        self.wait_ready().await
    }
}

fn path_in_namespace(holder: &TestProcess, dir: &Path) -> PathBuf {
    PathBuf::from(format!("/proc/{}/root{}", holder.pid(), dir.display()))
}

/// Checks that a write failed with status 503, so that the client retries it.
fn check_retryable(result: Result<()>) -> Result<()> {
    let error = result.err().context("the write succeeded although the disk should be full")?;
    ensure!(format!("{error:#}").contains("status 503"), "{error:#}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs user namespaces"]
async fn full_disk_rejects_writes_as_retryable_and_loses_nothing() -> Result<()> {
    let mut single = SmallDiskServer::start().await?;
    let client = single.client.clone();
    let writer = OracleWriter::start(client.clone());
    eventually(TIMEOUT, || check_readable(client.clone())).await?;
    eventually(TIMEOUT, || write_probe_lines(&client)).await?;
    eventually(TIMEOUT, || write_probe_spans(&client)).await?;

    let fill = std::fs::write(single.filler_path(), vec![1_u8; 100 << 20]);
    ensure!(fill.is_err(), "writing 100 MiB to a 96 MiB disk succeeded");
    eventually(TIMEOUT, async || check_retryable(write_probe_lines(&client).await)).await?;
    eventually(TIMEOUT, async || check_retryable(write_probe_spans(&client).await)).await?;
    eventually(TIMEOUT, async || check_retryable(write_probe(&client).await)).await?;

    std::fs::remove_file(single.filler_path())?;
    single.restart().await?;
    eventually(TIMEOUT, || write_probe_lines(&client)).await?;
    eventually(TIMEOUT, || write_probe_spans(&client)).await?;
    eventually(TIMEOUT, || write_probe(&client)).await?;
    writer.finish().await?.check_stored(&client).await
}
