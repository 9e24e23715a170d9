//! The disk of a single process fills up. Writes fail with a retryable error, and no acknowledged write is
//! lost.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tricord_testkit::{Client, Process, eventually, free_ports};

use super::log_oracle::acknowledges_lines;
use super::oracle::{Writer, acknowledges, written};
use super::spans::acknowledges_spans;
use super::{BINARY, LIMIT};

/// Mounts a small tmpfs, then sleeps to keep its mount namespace alive.
const SMALL_DISK: &str = "mount -t tmpfs -o size=96m tmpfs \"$1\" && exec sleep infinity";

/// A Tricord process on a small file system that survives restarts of the process.
struct OnSmallDisk {
    tricord: Process,
    args: Vec<String>,
    log: PathBuf,
    client: Client,
    disk: Process,
    dir: TempDir,
}

impl OnSmallDisk {
    async fn start() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let (data, log) = (dir.path().join("data"), dir.path().join("tricord.log"));
        std::fs::create_dir(&data)?;
        let data = data.display().to_string();
        let by = ["--map-root-user", "--mount", "sh", "-c", SMALL_DISK, "sh", &data].map(str::to_owned);
        let disk = Process::start_as_given("disk", Path::new("unshare"), &by, &log)?;
        let seen = disk_of(&disk, Path::new(&data));
        let mounts = format!("/proc/{}/mounts", disk.pid());
        eventually(LIMIT, async || {
            ensure!(std::fs::read_to_string(&mounts)?.contains(&data), "{} is not there yet", seen.display());
            Ok(())
        })
        .await?;
        let ports = free_ports::<4>()?.map(|port| format!("127.0.0.1:{port}"));
        let names = ["--http-listen", "--otlp-grpc-listen", "--otlp-http-listen", "--rpc-listen"];
        let mut args =
            ["--user", "--mount", "--preserve-credentials", "--target"].map(str::to_owned).to_vec();
        args.extend([disk.pid().to_string(), BINARY.to_owned(), "all".to_owned()]);
        args.extend([format!("--data-dir={data}"), "--own-telemetry=false".to_owned()]);
        args.extend(names.iter().zip(&ports).map(|(name, address)| format!("{name}={address}")));
        let tricord = Process::start("tricord", Path::new("nsenter"), &args, &log)?;
        let client = Client::new(&ports[0]);
        let started = Self { tricord, args, log, client, disk, dir };
        started.ready().await?;
        Ok(started)
    }

    async fn ready(&self) -> Result<()> {
        eventually(LIMIT, || self.client.ready()).await.with_context(|| self.tricord.log())
    }

    /// Returns the path of the file that fills the disk, as seen from outside the mount namespace.
    fn filler(&self) -> PathBuf {
        disk_of(&self.disk, &self.dir.path().join("data")).join("others-data")
    }

    async fn restart(&mut self) -> Result<()> {
        self.tricord.terminate(Duration::from_secs(60)).await?;
        self.tricord = Process::start("tricord", Path::new("nsenter"), &self.args, &self.log)?;
        self.ready().await
    }
}

fn disk_of(holder: &Process, dir: &Path) -> PathBuf {
    PathBuf::from(format!("/proc/{}/root{}", holder.pid(), dir.display()))
}

/// Checks that a write failed with status 503, so that the client retries it.
fn is_to_be_repeated(answer: Result<()>) -> Result<()> {
    let refused = answer.err().context("there is still room")?;
    ensure!(format!("{refused:#}").contains("status 503"), "{refused:#}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn senders_keep_what_a_full_disk_does_not_take() -> Result<()> {
    let mut single = OnSmallDisk::start().await?;
    let client = single.client.clone();
    let writer = Writer::start(client.clone());
    eventually(LIMIT, || written(client.clone())).await?;
    eventually(LIMIT, || acknowledges_lines(&client)).await?;
    eventually(LIMIT, || acknowledges_spans(&client)).await?;

    let fill = std::fs::write(single.filler(), vec![1_u8; 100 << 20]);
    ensure!(fill.is_err(), "100 MiB fit into 96");
    eventually(LIMIT, async || is_to_be_repeated(acknowledges_lines(&client).await)).await?;
    eventually(LIMIT, async || is_to_be_repeated(acknowledges_spans(&client).await)).await?;
    eventually(LIMIT, async || is_to_be_repeated(acknowledges(&client).await)).await?;

    std::fs::remove_file(single.filler())?;
    single.restart().await?;
    eventually(LIMIT, || acknowledges_lines(&client)).await?;
    eventually(LIMIT, || acknowledges_spans(&client)).await?;
    eventually(LIMIT, || acknowledges(&client)).await?;
    writer.finish().await?.check_kept(&client).await
}
