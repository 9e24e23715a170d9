//! Several backups in one location: later backups write only new data, each can be restored independently,
//! and old backups expire.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_testkit::{Client, Process, RemoteSeries, Single, eventually, free_ports};

use super::{ADMIN, BINARY, LIMIT, backup, check, command, files, folders, newest, restore, run, text};
use crate::faults::oracle::now_ms;
use crate::metrics::prometheus_api::metric;

const HOUR_MS: i64 = 3_600_000;
const HOURS: i64 = 6;
const EVERYTHING: &str = "sum(sum_over_time(load[8h]))";

/// Returns several hours of series with incompressible values.
fn load(from_ms: i64) -> Vec<RemoteSeries> {
    let one = |n: i64| {
        let series = RemoteSeries::new("load", &[("job", "load"), ("instance", &n.to_string())]);
        (0..HOURS * 60).fold(series, |series, minute| {
            let value = ((n * 7_919 + minute * 104_729) % 1_000_003) as f64 / 3.0;
            series.at(from_ms + minute * 60_000, value)
        })
    };
    (0..200).map(one).collect()
}

/// Starts a single process, writes and compacts data in past windows, and backs it up.
async fn with_a_backup(place: &Path) -> Result<Single> {
    let single = Single::builder(BINARY).flags(["--shards=2", ADMIN]).start().await?;
    let client = single.client();
    client.remote_write(&load(now_ms() - (HOURS + 1) * HOUR_MS)).await?;
    client.post("/api/v1/admin/merge", &[], "").await?.success()?;
    backup(single.rpc(), place, &[]).await?;
    Ok(single)
}

/// Writes a sample that earlier backups do not contain.
async fn write_new(client: &Client, value: f64) -> Result<()> {
    client.remote_write(&[RemoteSeries::new("new", &[]).at(now_ms(), value)]).await
}

/// Returns the JSON output of `tricord cluster backups`.
async fn listed(place: &Path) -> Result<Vec<Value>> {
    let mut command = std::process::Command::new(BINARY);
    command.args(["cluster", "backups", "--json", "--in"]).arg(place);
    let output = run(command).await?;
    ensure!(output.status.success(), "{}", text(&output));
    Ok(serde_json::from_slice(&output.stdout)?)
}

fn name(backup: &Value) -> &str {
    backup["name"].as_str().unwrap_or_default()
}

/// Starts a single process and restores a backup into it.
async fn restored(from: &Path) -> Result<Single> {
    let single = Single::builder(BINARY).flags(["--shards=2"]).start().await?;
    restore(single.rpc(), from).await?;
    Ok(single)
}

async fn is_clean(place: &Path) -> Result<()> {
    let output = run(check(place)).await?;
    ensure!(output.status.code() == Some(0), "{}", text(&output));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_backup_writes_what_is_new_and_each_comes_back_alone() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let place = dir.path().join("place");
    let single = with_a_backup(&place).await?;
    let expected = single.client().value(EVERYTHING, None).await?;
    write_new(&single.client(), 1.0).await?;
    backup(single.rpc(), &place, &[]).await?;

    let backups = listed(&place).await?;
    ensure!(backups.len() == 2 && backups.iter().all(|backup| backup["state"] == "whole"), "{backups:?}");
    let size = |of: &Value, what: &str| of[what].as_u64().context("a size");
    ensure!(size(&backups[0], "new_bytes")? == size(&backups[0], "bytes")?, "{backups:?}");
    ensure!(size(&backups[1], "new_bytes")? * 10 < size(&backups[1], "bytes")?, "{backups:?}");
    is_clean(&place).await?;

    let first = restored(&place.join(name(&backups[0]))).await?;
    ensure!(first.client().value(EVERYTHING, None).await? == expected);
    ensure!(first.client().query("new", None).await?.is_empty(), "the first backup has what came later");
    let last = restored(&place).await?;
    ensure!(last.client().value(EVERYTHING, None).await? == expected);
    ensure!(last.client().value("new", None).await? == 1.0);

    // A third backup with `--keep=1` deletes the first two, but retains the files that it shares with them.
    backup(single.rpc(), &place, &["--keep=1"]).await?;
    let left = listed(&place).await?;
    ensure!(left.len() == 1 && name(&left[0]) > name(&backups[1]), "{left:?}");
    is_clean(&place).await?;
    let alone = restored(&place).await?;
    ensure!(alone.client().value(EVERYTHING, None).await? == expected);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_file_is_found_and_written_anew_once_it_is_removed() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let place = dir.path().join("place");
    let single = with_a_backup(&place).await?;
    backup(single.rpc(), &place, &[]).await?;
    let manifest = newest(&place)?;
    let own = manifest["name"].as_str().context("a name")?;
    let shared = files(&manifest).into_iter().filter_map(|file| file["name"].as_str());
    let shared = shared.filter(|file| !file.starts_with(own)).max().context("a file of the first backup")?;
    let path = place.join(shared);
    let mut bytes = std::fs::read(&path)?;
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&path, bytes)?;
    let output = run(check(&place)).await?;
    let told = text(&output);
    ensure!(output.status.code() == Some(1) && told.contains(shared) && told.contains("1 finding"), "{told}");

    std::fs::remove_file(&path)?;
    backup(single.rpc(), &place, &[]).await?;
    let whole = newest(&place)?["name"].as_str().context("a name")?.to_owned();
    is_clean(&place.join(whole)).await?;
    let output = run(check(&place)).await?;
    ensure!(output.status.code() == Some(1) && text(&output).contains("not there"), "{}", text(&output));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn backups_at_the_same_time_leave_each_other_alone() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let place = dir.path().join("place");
    let single = with_a_backup(&place).await?;
    let expected = single.client().value(EVERYTHING, None).await?;
    let take = || backup(single.rpc(), &place, &["--keep=1"]);
    for _ in 0..3 {
        let (one, other, third) = tokio::join!(take(), take(), take());
        one.and(other).and(third)?;
        is_clean(&place).await?;
    }
    let back = restored(&place).await?;
    ensure!(back.client().value(EVERYTHING, None).await? == expected);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_process_takes_backups_for_ever_and_goes_on_after_errors() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let place = dir.path().join("place");
    let mut single = with_a_backup(&place).await?;
    write_new(&single.client(), 1.0).await?;
    let first = folders(&place)?.pop().context("a backup")?;
    let [port] = free_ports::<1>()?;
    let address = format!("127.0.0.1:{port}");
    let command =
        command("backup", single.rpc(), "--into", &place, &["--every=1s", "--keep=2", "--timeout=5s"]);
    let mut args: Vec<String> = command.get_args().map(|arg| arg.to_string_lossy().into_owned()).collect();
    args.push(format!("--http-listen={address}"));
    let log = dir.path().join("backup.log");
    let mut process = Process::start_as_given("backup", Path::new(BINARY), &args, &log)?;
    let client = Client::new(&address);
    eventually(LIMIT, async || {
        ensure!(metric(&client, "tricord_backup_written_bytes_total").await? > 0.0);
        ensure!(!first.exists() || super::entries(&first)?.iter().all(|file| !file.ends_with("backup.json")));
        Ok(())
    })
    .await?;
    client.get("/health/live", &[]).await?.success()?;
    let whole = listed(&place).await?.into_iter().filter(|backup| backup["state"] == "whole").count();
    ensure!((1..=3).contains(&whole), "{whole} backups are kept");

    single.kill().await?;
    eventually(LIMIT, async || {
        ensure!(metric(&client, "tricord_backup_failures_total").await? > 0.0);
        Ok(())
    })
    .await?;
    ensure!(process.log().contains("there is no backup"), "{}", process.log());
    let last = metric(&client, "tricord_backup_last_success_timestamp_seconds").await?;
    single.restart().await?;
    eventually(LIMIT, async || {
        ensure!(metric(&client, "tricord_backup_last_success_timestamp_seconds").await? > last);
        Ok(())
    })
    .await?;
    let ended = process.terminate(LIMIT).await?.context("it is a child")?;
    ensure!(ended.success(), "{}", process.log());
    is_clean(&place).await
}
