//! Backups in the legacy layout, with one backup per directory, can still be checked and restored.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{SingleProcess, output_text};

use super::{BINARY, check_command, cluster_command, restore, run};

/// A backup of two shards with the samples `kept{n="0"} 0` to `kept{n="9"} 9` at [`SAMPLE_TIME_S`].
const ARCHIVE: &str = "integration/backup/alone.tar.gz";
const SAMPLE_TIME_S: f64 = 1_767_225_600.0;

#[tokio::test(flavor = "multi_thread")]
async fn checks_and_restores_legacy_backup() -> Result<()> {
    let archive = Path::new(&std::env::var("CARGO_MANIFEST_DIR")?).join(ARCHIVE);
    let dir = tempfile::tempdir()?;
    let status = Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(dir.path()).status()?;
    ensure!(status.success(), "tar of {}: {status}", archive.display());
    let location = dir.path().join("alone");
    let output = run(check_command(&location)).await?;
    ensure!(
        output.status.code() == Some(0) && output_text(&output).contains("2 shards"),
        "{}",
        output_text(&output)
    );

    let single = SingleProcess::builder(BINARY).flags(["--shards=2", "--retention=36500d"]).start().await?;
    let output = run(cluster_command("backup", single.rpc(), "--into", &location, &[])).await?;
    ensure!(
        !output.status.success() && output_text(&output).contains("is not empty"),
        "{}",
        output_text(&output)
    );
    restore(single.rpc(), &location).await?;
    ensure!(single.client().value("sum(kept)", Some(SAMPLE_TIME_S)).await? == 45.0);

    let part = std::fs::read_dir(&location)?
        .filter_map(|entry| Some(entry.ok()?.path()))
        .find(|path| path.extension().is_some_and(|extension| extension == "part"))
        .context("no part file")?;
    let mut bytes = std::fs::read(&part)?;
    bytes[0] ^= 1;
    std::fs::write(&part, bytes)?;
    let output = run(check_command(&location)).await?;
    ensure!(
        output.status.code() == Some(1) && output_text(&output).contains("checksum"),
        "{}",
        output_text(&output)
    );
    Ok(())
}
