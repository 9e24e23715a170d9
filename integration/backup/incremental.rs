//! Several backups in one location: later backups write only new data, each can be restored independently,
//! and old backups expire.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_model::time_units::HOUR_MS;
use tricord_testkit::{
    RemoteSeries, SingleProcess, TestClient, TestProcess, eventually, free_ports, output_text,
};

use super::{
    ADMIN_API_FLAG, BINARY, TIMEOUT, backup, backup_dirs, check_command, cluster_command, manifest_files,
    newest_manifest, restore, run,
};
use crate::faults::oracle::now_ms;

const HOURS: i64 = 6;
const TOTAL_QUERY: &str = "sum(sum_over_time(load[8h]))";

/// Returns several hours of series with incompressible values.
fn load_series(from_ms: i64) -> Vec<RemoteSeries> {
    let series_for = |n: i64| {
        let series = RemoteSeries::new("load", &[("job", "load"), ("instance", &n.to_string())]);
        (0..HOURS * 60).fold(series, |series, minute| {
            let value = ((n * 7_919 + minute * 104_729) % 1_000_003) as f64 / 3.0;
            series.with_sample(from_ms + minute * 60_000, value)
        })
    };
    (0..200).map(series_for).collect()
}

/// Starts a single process, writes and compacts data in past windows, and backs it up.
async fn start_with_backup(location: &Path) -> Result<SingleProcess> {
    let single = SingleProcess::builder(BINARY).flags(["--shards=2", ADMIN_API_FLAG]).start().await?;
    let client = single.client();
    client.remote_write(&load_series(now_ms() - (HOURS + 1) * HOUR_MS)).await?;
    client.admin("merge").await?;
    backup(single.rpc(), location, &[]).await?;
    Ok(single)
}

/// Writes a sample that earlier backups do not contain.
async fn write_new_sample(client: &TestClient, value: f64) -> Result<()> {
    client.remote_write(&[RemoteSeries::new("new", &[]).with_sample(now_ms(), value)]).await
}

/// Returns the JSON output of `tricord cluster backups`.
async fn list_backups(location: &Path) -> Result<Vec<Value>> {
    let mut command = std::process::Command::new(BINARY);
    command.args(["cluster", "backups", "--json", "--in"]).arg(location);
    let output = run(command).await?;
    ensure!(output.status.success(), "{}", output_text(&output));
    Ok(serde_json::from_slice(&output.stdout)?)
}

fn backup_name(backup: &Value) -> &str {
    backup["name"].as_str().unwrap_or_default()
}

/// Starts a single process and restores a backup into it.
async fn start_restored(from: &Path) -> Result<SingleProcess> {
    let single = SingleProcess::builder(BINARY).flags(["--shards=2"]).start().await?;
    restore(single.rpc(), from).await?;
    Ok(single)
}

async fn check_intact(location: &Path) -> Result<()> {
    let output = run(check_command(location)).await?;
    ensure!(output.status.code() == Some(0), "{}", output_text(&output));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn incremental_backups_are_small_and_restore_independently() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let location = dir.path().join("place");
    let single = start_with_backup(&location).await?;
    let expected = single.client().value(TOTAL_QUERY, None).await?;
    write_new_sample(&single.client(), 1.0).await?;
    backup(single.rpc(), &location, &[]).await?;

    let backups = list_backups(&location).await?;
    ensure!(backups.len() == 2 && backups.iter().all(|backup| backup["state"] == "whole"), "{backups:?}");
    let size = |entry: &Value, field: &str| entry[field].as_u64().context("missing size");
    ensure!(size(&backups[0], "new_bytes")? == size(&backups[0], "bytes")?, "{backups:?}");
    ensure!(size(&backups[1], "new_bytes")? * 10 < size(&backups[1], "bytes")?, "{backups:?}");
    check_intact(&location).await?;

    let first = start_restored(&location.join(backup_name(&backups[0]))).await?;
    ensure!(first.client().value(TOTAL_QUERY, None).await? == expected);
    ensure!(
        first.client().query("new", None).await?.is_empty(),
        "the first backup contains data that was written after it"
    );
    let last = start_restored(&location).await?;
    ensure!(last.client().value(TOTAL_QUERY, None).await? == expected);
    ensure!(last.client().value("new", None).await? == 1.0);

    // A third backup with `--keep=1` deletes the first two, but retains the files that it shares with them.
    backup(single.rpc(), &location, &["--keep=1"]).await?;
    let remaining = list_backups(&location).await?;
    ensure!(remaining.len() == 1 && backup_name(&remaining[0]) > backup_name(&backups[1]), "{remaining:?}");
    check_intact(&location).await?;
    let restored = start_restored(&location).await?;
    ensure!(restored.client().value(TOTAL_QUERY, None).await? == expected);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn corrupt_file_is_detected_and_rewritten_after_deletion() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let location = dir.path().join("place");
    let single = start_with_backup(&location).await?;
    backup(single.rpc(), &location, &[]).await?;
    let manifest = newest_manifest(&location)?;
    let newest_name = manifest["name"].as_str().context("missing backup name")?;
    let shared = manifest_files(&manifest).into_iter().filter_map(|file| file["name"].as_str());
    let shared = shared
        .filter(|file| !file.starts_with(newest_name))
        .max()
        .context("no file is shared with the first backup")?;
    let path = location.join(shared);
    let mut bytes = std::fs::read(&path)?;
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&path, bytes)?;
    let output = run(check_command(&location)).await?;
    let printed = output_text(&output);
    ensure!(
        output.status.code() == Some(1) && printed.contains(shared) && printed.contains("1 finding"),
        "{printed}"
    );

    std::fs::remove_file(&path)?;
    backup(single.rpc(), &location, &[]).await?;
    let repaired = newest_manifest(&location)?["name"].as_str().context("missing backup name")?.to_owned();
    check_intact(&location.join(repaired)).await?;
    let output = run(check_command(&location)).await?;
    ensure!(
        output.status.code() == Some(1) && output_text(&output).contains("file not found"),
        "{}",
        output_text(&output)
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_backups_do_not_interfere() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let location = dir.path().join("place");
    let single = start_with_backup(&location).await?;
    let expected = single.client().value(TOTAL_QUERY, None).await?;
    let run_backup = || backup(single.rpc(), &location, &["--keep=1"]);
    for _ in 0..3 {
        let (first, second, third) = tokio::join!(run_backup(), run_backup(), run_backup());
        first.and(second).and(third)?;
        check_intact(&location).await?;
    }
    let restored = start_restored(&location).await?;
    ensure!(restored.client().value(TOTAL_QUERY, None).await? == expected);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn scheduled_backups_continue_after_errors() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let location = dir.path().join("place");
    let mut single = start_with_backup(&location).await?;
    write_new_sample(&single.client(), 1.0).await?;
    let first = backup_dirs(&location)?.pop().context("no backup directory")?;
    let [port] = free_ports::<1>()?;
    let address = format!("127.0.0.1:{port}");
    let command = cluster_command(
        "backup",
        single.rpc(),
        "--into",
        &location,
        &["--every=1s", "--keep=2", "--timeout=5s"],
    );
    let mut args: Vec<String> = command.get_args().map(|arg| arg.to_string_lossy().into_owned()).collect();
    args.push(format!("--http-listen={address}"));
    let log = dir.path().join("backup.log");
    let mut process = TestProcess::start_with_exact_args("backup", Path::new(BINARY), &args, &log)?;
    let client = TestClient::new(&address);
    eventually(TIMEOUT, async || {
        ensure!(client.sum_metric("tricord_backup_written_bytes_total").await? > 0.0);
        ensure!(
            !first.exists()
                || super::sorted_entries(&first)?.iter().all(|file| !file.ends_with("backup.json"))
        );
        Ok(())
    })
    .await?;
    client.get("/health/live", &[]).await?.success()?;
    let own = single.client().with_tenant("tricord");
    eventually(TIMEOUT, async || {
        let query =
            "tricord_backup_last_success_timestamp_seconds > 0 and tricord_backup_interval_seconds == 1";
        ensure!(own.query(query, None).await?.len() == 1);
        Ok(())
    })
    .await?;
    let complete_count =
        list_backups(&location).await?.into_iter().filter(|backup| backup["state"] == "whole").count();
    ensure!((1..=3).contains(&complete_count), "expected 1 to 3 complete backups, found {complete_count}");

    single.kill().await?;
    eventually(TIMEOUT, async || {
        ensure!(client.sum_metric("tricord_backup_failures_total").await? > 0.0);
        Ok(())
    })
    .await?;
    ensure!(process.log().contains("backup failed"), "{}", process.log());
    let last_success_s = client.sum_metric("tricord_backup_last_success_timestamp_seconds").await?;
    single.restart().await?;
    eventually(TIMEOUT, async || {
        ensure!(client.sum_metric("tricord_backup_last_success_timestamp_seconds").await? > last_success_s);
        Ok(())
    })
    .await?;
    let status = process.terminate(TIMEOUT).await?.context("no exit status")?;
    ensure!(status.success(), "{}", process.log());
    check_intact(&location).await
}
