//! Backups in the legacy layout, with one backup per directory, can still be checked and restored.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tricord_testkit::Single;

use super::{BINARY, check, command, restore, run, text};

/// A backup of two shards with the samples `kept{n="0"} 0` to `kept{n="9"} 9` at [`SAMPLE_TIME_S`].
const ARCHIVE: &str = "integration/backup/alone.tar.gz";
const AT_S: f64 = 1_767_225_600.0;

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_lies_alone_in_its_directory_is_restored() -> Result<()> {
    let archive = Path::new(&std::env::var("CARGO_MANIFEST_DIR")?).join(ARCHIVE);
    let dir = tempfile::tempdir()?;
    let status = Command::new("tar").arg("-xzf").arg(&archive).arg("-C").arg(dir.path()).status()?;
    ensure!(status.success(), "tar of {}: {status}", archive.display());
    let place = dir.path().join("alone");
    let output = run(check(&place)).await?;
    ensure!(output.status.code() == Some(0) && text(&output).contains("2 shards"), "{}", text(&output));

    let single = Single::builder(BINARY).flags(["--shards=2", "--retention=36500d"]).start().await?;
    let output = run(command("backup", single.rpc(), "--into", &place, &[])).await?;
    ensure!(!output.status.success() && text(&output).contains("is not empty"), "{}", text(&output));
    restore(single.rpc(), &place).await?;
    ensure!(single.client().value("sum(kept)", Some(AT_S)).await? == 45.0);

    let part = std::fs::read_dir(&place)?
        .filter_map(|entry| Some(entry.ok()?.path()))
        .find(|path| path.extension().is_some_and(|extension| extension == "part"))
        .context("a file")?;
    let mut bytes = std::fs::read(&part)?;
    bytes[0] ^= 1;
    std::fs::write(&part, bytes)?;
    let output = run(check(&place)).await?;
    ensure!(output.status.code() == Some(1) && text(&output).contains("checksum"), "{}", text(&output));
    Ok(())
}
