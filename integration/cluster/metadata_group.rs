//! The metadata group as operators meet it: lost disks, bootstrap, wrong addresses, and the way back from a lost majority.

mod addresses;
mod members;
mod quorum_loss;

use std::process::{Command, Output};
use std::time::Duration;

use anyhow::{Result, ensure};
use tricord_testkit::LocalCluster;

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
const LIMIT: Duration = Duration::from_secs(60);

/// Runs `tricord cluster …` to its end.
async fn command(args: &[&str]) -> Result<Output> {
    let mut command = Command::new(BINARY);
    command.arg("cluster").args(args);
    Ok(tokio::task::spawn_blocking(move || command.output()).await??)
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// What a command says that must succeed.
async fn succeeds(args: &[&str]) -> Result<String> {
    let output = command(args).await?;
    ensure!(output.status.success(), "{args:?}: {}", text(&output));
    Ok(text(&output))
}

/// What a command says that must fail.
async fn fails(args: &[&str]) -> Result<String> {
    let output = command(args).await?;
    ensure!(!output.status.success(), "{args:?} succeeded: {}", text(&output));
    Ok(text(&output))
}

/// Ends a member and takes its disk; then it may be started again at its address.
async fn lose(cluster: &mut LocalCluster, name: &str) -> Result<()> {
    cluster.kill(name).await?;
    Ok(std::fs::remove_dir_all(cluster.data_dir().join(name))?)
}
