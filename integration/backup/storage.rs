//! Backup and restore against a real object storage server, MinIO.

use std::path::PathBuf;
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use tricord_testkit::{RemoteSeries, SingleProcess, output_text};

use super::{BINARY, check_command, cluster_command, run};
use crate::faults::oracle::now_ms;
use crate::minio_server::{MinioServer, SECRET_KEY, client_variables};

const BUCKET: &str = "backups";

impl MinioServer {
    /// Runs a command with this server's endpoint and the given secret key.
    async fn run(&self, mut command: Command, secret: &str) -> Result<Output> {
        command.envs(client_variables(&self.address)).env("AWS_SECRET_ACCESS_KEY", secret);
        run(command).await
    }

    async fn run_ok(&self, command: Command) -> Result<String> {
        let output = self.run(command, SECRET_KEY).await?;
        ensure!(output.status.success(), "{}", output_text(&output));
        Ok(output_text(&output))
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MinIO"]
async fn backs_up_and_restores_with_object_storage() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let storage = MinioServer::start(dir.path(), &[BUCKET]).await?;
    let single = SingleProcess::builder(BINARY).flags(["--shards=2"]).start().await?;
    let write = async |name: &str| {
        let series_for = |n: i64| {
            let series = RemoteSeries::new(name, &[("instance", &n.to_string())]);
            (0..100).fold(series, |series, i| series.with_sample(now_ms() - i * 1_000, (n * i) as f64 / 3.0))
        };
        single.client().remote_write(&(0..100).map(series_for).collect::<Vec<_>>()).await
    };
    let location = PathBuf::from(format!("s3://{BUCKET}/a/b"));
    let backup = || cluster_command("backup", single.rpc(), "--into", &location, &[]);
    write("first").await?;
    storage.run_ok(backup()).await?;
    write("second").await?;
    let printed = storage.run_ok(backup()).await?;
    ensure!(printed.contains("in s3://backups/a/b: 2 shards"), "{printed}");

    let mut list = Command::new(BINARY);
    list.args(["cluster", "backups", "--in"]).arg(&location);
    let printed = storage.run_ok(list).await?;
    let names: Vec<&str> = printed.lines().skip(1).filter_map(|line| line.split(' ').next()).collect();
    ensure!(names.len() == 2, "{printed}");
    let printed = storage.run_ok(check_command(&location)).await?;
    ensure!(printed.contains("2 backups") && printed.contains("no corruption found"), "{printed}");

    for (from, second_count) in [(location.join(names[0]), 0), (location.clone(), 100)] {
        let empty = SingleProcess::builder(BINARY).flags(["--shards=2"]).start().await?;
        storage.run_ok(cluster_command("restore", empty.rpc(), "--from", &from, &[])).await?;
        ensure!(empty.client().query("first", None).await?.len() == 100);
        ensure!(empty.client().query("second", None).await?.len() == second_count);
    }

    // Expired backups and their files are deleted from object storage too.
    let printed =
        storage.run_ok(cluster_command("backup", single.rpc(), "--into", &location, &["--keep=1"])).await?;
    ensure!(printed.contains("2 older backups removed"), "{printed}");
    storage.run_ok(check_command(&location)).await?;

    // Error messages do not contain the secret key.
    let output = storage.run(backup(), "another-secret").await?;
    let printed = output_text(&output);
    ensure!(!output.status.success() && printed.contains("cannot list s3://backups/a/b"), "{printed}");
    ensure!(!printed.contains("another-secret"), "{printed}");

    // A missing object is reported. MinIO stores each object as a directory.
    let part = super::part_files(&storage.data.join(BUCKET).join("a/b"))?.pop().context("no part file")?;
    std::fs::remove_dir_all(&part)?;
    let output = storage.run(check_command(&location), SECRET_KEY).await?;
    let name = part.file_name().context("no file name")?.to_string_lossy().into_owned();
    ensure!(
        output.status.code() == Some(1) && output_text(&output).contains(&name),
        "{}",
        output_text(&output)
    );
    Ok(())
}
