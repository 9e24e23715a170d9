//! Backup and restore against a real object storage server, MinIO.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use tricord_testkit::{Client, Process, RemoteSeries, Single, eventually, free_ports};

use super::{BINARY, LIMIT, check, command, run, text};
use crate::faults::oracle::now_ms;

const USER: &str = "backup-user";
const SECRET: &str = "backup-secret-1";
const BUCKET: &str = "backups";

/// A MinIO process that starts with one empty bucket.
struct Storage {
    _process: Process,
    address: String,
    data: PathBuf,
}

impl Storage {
    async fn start(dir: &Path) -> Result<Self> {
        let cache =
            std::env::var("TRICORD_CACHE").context("run by `make test`, which installs the server")?;
        let server = format!("{cache}/s3/bin/minio");
        let [port] = free_ports::<1>()?;
        let (address, data) = (format!("127.0.0.1:{port}"), dir.join("storage"));
        std::fs::create_dir_all(data.join(BUCKET))?;
        let settings =
            [("ROOT_USER", USER), ("ROOT_PASSWORD", SECRET), ("UPDATE", "off"), ("BROWSER", "off")];
        let mut args: Vec<String> =
            settings.iter().map(|(name, value)| format!("MINIO_{name}={value}")).collect();
        args.extend([
            server,
            "server".to_owned(),
            format!("--address={address}"),
            data.display().to_string(),
        ]);
        let process = Process::start_as_given("minio", Path::new("env"), &args, &dir.join("storage.log"))?;
        let client = Client::new(&address);
        eventually(LIMIT, async || {
            client.get("/minio/health/live", &[]).await?.success()?;
            Ok(())
        })
        .await?;
        Ok(Self { _process: process, address, data })
    }

    /// Runs a command with this server's endpoint and the given secret key.
    async fn run(&self, mut command: Command, secret: &str) -> Result<Output> {
        command
            .env("AWS_ENDPOINT", format!("http://{}", self.address))
            .env("AWS_REGION", "us-east-1")
            .env("AWS_ACCESS_KEY_ID", USER)
            .env("AWS_SECRET_ACCESS_KEY", secret);
        run(command).await
    }

    async fn succeeds(&self, command: Command) -> Result<String> {
        let output = self.run(command, SECRET).await?;
        ensure!(output.status.success(), "{}", text(&output));
        Ok(text(&output))
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO, which make test installs and uses where there is micromamba"]
async fn object_storage_keeps_backups_as_a_directory_does() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let storage = Storage::start(dir.path()).await?;
    let single = Single::builder(BINARY).flags(["--shards=2"]).start().await?;
    let write = async |name: &str| {
        let one = |n: i64| {
            let series = RemoteSeries::new(name, &[("instance", &n.to_string())]);
            (0..100).fold(series, |series, i| series.at(now_ms() - i * 1_000, (n * i) as f64 / 3.0))
        };
        single.client().remote_write(&(0..100).map(one).collect::<Vec<_>>()).await
    };
    let place = PathBuf::from(format!("s3://{BUCKET}/a/b"));
    let backup = || command("backup", single.rpc(), "--into", &place, &[]);
    write("first").await?;
    storage.succeeds(backup()).await?;
    write("second").await?;
    let told = storage.succeeds(backup()).await?;
    ensure!(told.contains("in s3://backups/a/b: 2 shards"), "{told}");

    let mut list = Command::new(BINARY);
    list.args(["cluster", "backups", "--in"]).arg(&place);
    let told = storage.succeeds(list).await?;
    let names: Vec<&str> = told.lines().skip(1).filter_map(|line| line.split(' ').next()).collect();
    ensure!(names.len() == 2, "{told}");
    let told = storage.succeeds(check(&place)).await?;
    ensure!(told.contains("2 backups") && told.contains("nothing is damaged"), "{told}");

    for (from, second) in [(place.join(names[0]), 0), (place.clone(), 100)] {
        let empty = Single::builder(BINARY).flags(["--shards=2"]).start().await?;
        storage.succeeds(command("restore", empty.rpc(), "--from", &from, &[])).await?;
        ensure!(empty.client().query("first", None).await?.len() == 100);
        ensure!(empty.client().query("second", None).await?.len() == second);
    }

    // Expired backups and their files are deleted from object storage too.
    let told = storage.succeeds(command("backup", single.rpc(), "--into", &place, &["--keep=1"])).await?;
    ensure!(told.contains("2 older backups removed"), "{told}");
    storage.succeeds(check(&place)).await?;

    // Error messages do not contain the secret key.
    let output = storage.run(backup(), "another-secret").await?;
    let told = text(&output);
    ensure!(!output.status.success() && told.contains("cannot look at s3://backups/a/b"), "{told}");
    ensure!(!told.contains("another-secret"), "{told}");

    // A missing object is reported. MinIO stores each object as a directory.
    let part = super::parts(&storage.data.join(BUCKET).join("a/b"))?.pop().context("a file")?;
    std::fs::remove_dir_all(&part)?;
    let output = storage.run(check(&place), SECRET).await?;
    let name = part.file_name().context("a name")?.to_string_lossy().into_owned();
    ensure!(output.status.code() == Some(1) && text(&output).contains(&name), "{}", text(&output));
    Ok(())
}
