//! Tests of what happens after a backup: a file becomes corrupt, or a tenant or data is deleted.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context, Result, ensure};
use tricord_engine::journal::{Journal, JournalEntry};
use tricord_engine::{Engine, deletion_log, scheduled_jobs};
use tricord_metadata_client::ClusterHandle;
use tricord_model::time_units::DAY_MS;
use tricord_model::{HumanDuration, Tenant};
use tricord_runtime::{MemoryBudget, Metrics, now_ms};
use tricord_testkit::{SingleProcess, TestClient, TestSpan, eventually, now_ns};

use super::{ADMIN_API_FLAG, TIMEOUT, backup, backup_dirs, part_files, restore, restore_error};
use crate::BINARY;
use crate::faults::run_tricord;

async fn start() -> Result<SingleProcess> {
    // Span metrics retain the WAL for a minute, which would delay the deletion of a tenant.
    let flags = ["--shards=1", ADMIN_API_FLAG, "--querier-span-metrics-enabled=false"];
    SingleProcess::builder(BINARY).flags(flags).start().await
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

async fn delete_series(client: &TestClient, name: &str) -> Result<()> {
    client.post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", name)]).await?.success().map(drop)
}

async fn start_engine(server: &SingleProcess) -> Result<Engine> {
    let cluster = ClusterHandle::connect(&[server.rpc().to_owned()])?;
    cluster.wait_ready(TIMEOUT).await?;
    let config = tricord_proxy::Config { retention: HumanDuration::ZERO, ..tricord_proxy::Config::default() };
    Ok(Engine::new(config.engine_settings()?, cluster, &Metrics::new(), MemoryBudget::new(1 << 30)))
}

async fn append_to_deletion_log(engine: &Engine, time_ms: i64, body: &'static str) -> Result<()> {
    let context = engine.context(Tenant::self_monitoring().into(), now_ms());
    let journal = Journal::new(engine, &context, "deletions")?;
    journal.append("deletions", &JournalEntry { time_ms, body: body.into() }).await?;
    Ok(())
}

/// Returns whether the series `mistake` and any trace exist.
async fn find_deleted_data(client: &TestClient) -> Result<(bool, bool)> {
    let traces = client.get("/tempo/api/search", &[("q", "{}")]).await?.success()?;
    Ok((!client.query("mistake", None).await?.is_empty(), traces.text().contains("traceID")))
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_repeats_the_deletions_that_later_backups_record() -> Result<()> {
    let source = start().await?;
    let location = source.dir().join("backup");
    for tenant in ["deleted", "scheduled"] {
        source.client().with_tenant(tenant).import("orders 7\n").await?;
    }
    for token in ["leaked", "trusted"] {
        run_tricord(&[
            "tenant",
            "token",
            token,
            "--tenants=shop",
            "--rights=read",
            "--metadata",
            source.rpc(),
        ])
        .await?;
    }
    let client = source.client();
    client.import("rewritten 1\n").await?;
    delete_series(&client, "rewritten").await?;
    client.import("rewritten 2\nmistake 1\n").await?;
    client
        .export_spans(&[("service.name", "shop")], &[TestSpan::new(1, 1, "GET", now_ns(), now_ns())])
        .await?;
    backup(source.rpc(), &location, &[]).await?;
    let first = backup_dirs(&location)?.pop().context("no backup")?;

    for (tenant, grace) in [("deleted", "--grace=0s"), ("scheduled", "--grace=1d")] {
        run_tricord(&["tenant", "delete", tenant, grace, "--yes", "--metadata", source.rpc()]).await?;
    }
    run_tricord(&["tenant", "revoke", "leaked", "--metadata", source.rpc()]).await?;
    delete_series(&client, "mistake").await?;
    client.post_form("/api/v1/admin/traces/erase", &[("q", "{}")]).await?.success()?;
    backup(source.rpc(), &location, &[]).await?;

    let target = start().await?;
    let later_manifest = backup_dirs(&location)?.pop().context("no backup")?.join("backup.json");
    let intact = fs::read(&later_manifest)?;
    fs::write(&later_manifest, "{")?;
    let error = restore_error(target.rpc(), &first).await?;
    ensure!(error.contains("is corrupt") && error.contains("--keep-deleted-data"), "{error}");

    let output = tokio::process::Command::new(BINARY).arg("check").arg(&location).output().await?;
    let advice = String::from_utf8(output.stdout)?;
    ensure!(advice.contains("create another backup") && advice.contains("revoked credentials"), "{advice}");

    // This succeeds only if the failed restore has left the cluster empty.
    fs::write(&later_manifest, intact)?;
    restore(target.rpc(), &first).await?;
    assert_eq!(find_deleted_data(&target.client()).await?, (false, false));
    assert_eq!(target.client().value("rewritten", None).await?, 2.0, "an earlier delete was repeated");
    let tokens = run_tricord(&["tenant", "tokens", "--metadata", target.rpc()]).await?;
    ensure!(tokens.contains("trusted") && !tokens.contains("leaked"), "{tokens}");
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

    // A backup that cannot read the deletion log fails, is kept, and expires no other backup.
    append_to_deletion_log(&start_engine(&source).await?, now_ms(), "corrupt").await?;
    let failed = backup(source.rpc(), &location, &["--keep=1"]).await;
    ensure!(failed.is_err(), "{failed:?}");
    let list = run_tricord(&["cluster", "backups", &format!("--in={}", location.display())]).await?;
    ensure!(list.matches("whole").count() == 2 && list.contains("lacks the deletion log"), "{list}");

    let target = start().await?;
    let error = restore_error(target.rpc(), &first).await?;
    ensure!(error.contains("lacks the deletion log") && error.contains("--keep-deleted-data"), "{error}");

    let from = format!("--from={}", first.display());
    let (tenants, data) = ("--keep-deleted-tenants", "--keep-deleted-data");
    let output =
        run_tricord(&["cluster", "restore", &from, tenants, data, "--metadata", target.rpc()]).await?;
    assert_eq!(find_deleted_data(&target.client()).await?, (true, true));
    let tokens = run_tricord(&["tenant", "tokens", "--metadata", target.rpc()]).await?;
    ensure!(tokens.contains("leaked"), "{tokens}");
    let list = run_tricord(&["tenant", "list", "--metadata", target.rpc()]).await?;
    ensure!(!list.contains("will be deleted"), "{output}{list}");
    assert_eq!(target.client().with_tenant("deleted").value("orders", None).await?, 7.0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn deletion_log_keeps_its_entries_for_35_days() -> Result<()> {
    let server = start().await?;
    let engine = start_engine(&server).await?;
    append_to_deletion_log(&engine, now_ms() - 37 * DAY_MS, "expired 00").await?;
    append_to_deletion_log(&engine, now_ms() - 34 * DAY_MS, "recent 00").await?;
    assert_eq!(deletion_log::read(&engine).await?.len(), 2);

    eventually(TIMEOUT, || async {
        scheduled_jobs::remove_expired(&engine, &Tenant::self_monitoring(), &BTreeMap::new()).await?;
        let entries = deletion_log::read(&engine).await?;
        ensure!(entries.len() == 1 && entries[0].tenant == "recent", "{entries:?}");
        Ok(())
    })
    .await
}
