//! Tests of what happens after a backup: a file becomes corrupt, or a tenant is deleted.

use std::fs;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{SingleProcess, eventually};

use super::{TIMEOUT, backup, backup_dirs, part_files, restore};
use crate::BINARY;
use crate::faults::run_tricord;

async fn start() -> Result<SingleProcess> {
    SingleProcess::builder(BINARY).flags(["--shards=1"]).start().await
}

#[tokio::test(flavor = "multi_thread")]
async fn next_backup_does_not_reuse_corrupt_files() -> Result<()> {
    let source = start().await?;
    let location = source.dir().join("backup");
    source.client().import("orders 7\n").await?;
    source.client().flush().await?;
    backup(source.rpc(), &location, &[]).await?;

    let first = backup_dirs(&location)?.pop().context("no backup")?;
    for file in
        fs::read_dir(&first)?.flatten().filter(|file| file.file_name().to_string_lossy().starts_with("shard"))
    {
        fs::write(file.path(), vec![0; usize::try_from(file.metadata()?.len())?])?;
    }
    let output = backup(source.rpc(), &location, &[]).await?;

    let target = start().await?;
    let from = format!("--from={}", first.display());
    let nothing = run_tricord(&["cluster", "restore", &from, "--partial", "--metadata", target.rpc()]).await;
    ensure!(format!("{nothing:?}").contains("no shard of backup"), "{nothing:?}");

    restore(target.rpc(), &location).await?;
    assert_eq!(target.client().value("orders", None).await?, 7.0);
    ensure!(output.contains("is corrupt"), "{output}");

    part_files(&location)?.iter().try_for_each(fs::remove_file)?;
    let list = run_tricord(&["cluster", "backups", &format!("--in={}", location.display())]).await?;
    ensure!(list.matches("lacks").count() == 2, "{list}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_repeats_the_deletions_that_later_backups_record() -> Result<()> {
    let source = start().await?;
    let location = source.dir().join("backup");
    for tenant in ["deleted", "scheduled"] {
        source.client().with_tenant(tenant).import("orders 7\n").await?;
    }
    backup(source.rpc(), &location, &[]).await?;
    let first = backup_dirs(&location)?.pop().context("no backup")?;

    for (tenant, grace) in [("deleted", "--grace=0s"), ("scheduled", "--grace=1d")] {
        run_tricord(&["tenant", "delete", tenant, grace, "--yes", "--metadata", source.rpc()]).await?;
    }
    backup(source.rpc(), &location, &[]).await?;

    let target = start().await?;
    restore(target.rpc(), &first).await?;
    eventually(TIMEOUT, || async {
        let list = run_tricord(&["tenant", "list", "--metadata", target.rpc()]).await?;
        ensure!(
            list.contains("scheduled will be deleted in") && list.contains("deleted is deleted"),
            "{list}"
        );
        Ok(())
    })
    .await?;
    assert_eq!(target.client().with_tenant("scheduled").value("orders", None).await?, 7.0);

    let target = start().await?;
    let from = format!("--from={}", first.display());
    let output =
        run_tricord(&["cluster", "restore", &from, "--keep-deleted-tenants", "--metadata", target.rpc()])
            .await?;
    let list = run_tricord(&["tenant", "list", "--metadata", target.rpc()]).await?;
    ensure!(!list.contains("will be deleted"), "{output}{list}");
    assert_eq!(target.client().with_tenant("deleted").value("orders", None).await?, 7.0);
    Ok(())
}
