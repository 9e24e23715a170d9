//! Metadata group operations: bootstrap, lost disks, wrong addresses and recovery from quorum loss.

mod addresses;
mod members;
mod quorum_loss;

use std::process::{Command, Output};
use std::time::Duration;

use anyhow::{Result, ensure};
use tricord_testkit::{LocalCluster, output_text};

use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs `tricord cluster` with `args` and waits for it to exit.
async fn run_cluster_command(args: &[&str]) -> Result<Output> {
    let mut command = Command::new(BINARY);
    command.arg("cluster").args(args);
    Ok(tokio::task::spawn_blocking(move || command.output()).await??)
}

/// Runs a cluster command that must succeed, and returns its output.
async fn expect_success(args: &[&str]) -> Result<String> {
    let output = run_cluster_command(args).await?;
    ensure!(output.status.success(), "{args:?}: {}", output_text(&output));
    Ok(output_text(&output))
}

/// Runs a cluster command that must fail, and returns its output.
async fn expect_failure(args: &[&str]) -> Result<String> {
    let output = run_cluster_command(args).await?;
    ensure!(!output.status.success(), "{args:?} succeeded: {}", output_text(&output));
    Ok(output_text(&output))
}

/// Kills a member and deletes its data directory. It can then be restarted at the same address.
async fn kill_and_wipe(cluster: &mut LocalCluster, name: &str) -> Result<()> {
    cluster.kill(name).await?;
    Ok(std::fs::remove_dir_all(cluster.data_dir().join(name))?)
}
