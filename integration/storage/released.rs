//! Tests that the data directories of released versions still open and return the same query results. Each
//! `released/format-N.tar.gz` contains a data directory in format N and the results that the released version
//! returned.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_model::time_units::DAY_MS;
use tricord_testkit::SingleProcess;

use crate::BINARY;
use crate::all_signals_fixture::{AllSignalsFixture, write_config};
use crate::faults::oracle::now_ms;

fn archive_dir() -> PathBuf {
    PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it"))
        .join("integration/storage/released")
}

/// Returns the path of the archive of a data format.
pub(crate) fn archive_path(format: u32) -> PathBuf {
    archive_dir().join(format!("format-{format}.tar.gz"))
}

fn run_tar(args: &[&str], archive: &Path, dir: &Path) -> Result<()> {
    let status = Command::new("tar").args(args).arg(archive).arg("-C").arg(dir).arg("data").status()?;
    ensure!(status.success(), "tar failed on {}: {status}", archive.display());
    Ok(())
}

/// Starts a process with a retention of 100 years, so that the archived data does not expire.
async fn start_with_long_retention(binary: &str, config: &Path) -> Result<SingleProcess> {
    write_config(config, "36500d", "36500d")?;
    SingleProcess::builder(binary)
        .flags(["--proxy-enable-admin-api=true".to_owned(), format!("--config={}", config.display())])
        .start()
        .await
}

/// Returns the paths of all archives. Fails if there are none.
pub(crate) fn released_archives() -> Result<Vec<PathBuf>> {
    let mut archives = Vec::new();
    for entry in std::fs::read_dir(archive_dir())? {
        archives.push(entry?.path());
    }
    archives.retain(|archive| archive.extension().is_some_and(|extension| extension == "gz"));
    ensure!(!archives.is_empty(), "no archives found");
    Ok(archives)
}

/// Starts a process on the data directory in `archive`, and returns it with the stored results. Writes the
/// configuration of the process to `config`.
pub(crate) async fn start_from_archive(archive: &Path, config: &Path) -> Result<(SingleProcess, Value)> {
    let mut single = start_with_long_retention(BINARY, config).await?;
    single.terminate().await?;
    std::fs::remove_dir_all(single.data_dir())?;
    run_tar(&["-xzf"], archive, single.dir())?;
    single.restart().await?;
    let stored = serde_json::from_slice(&std::fs::read(single.data_dir().join("answers.json"))?)?;
    Ok((single, stored))
}

/// Returns the data set of an archive and the results that its queries must have.
pub(crate) fn parse_stored_results(stored: &Value) -> Result<(AllSignalsFixture, Vec<(String, Value)>)> {
    let at_ms = stored["at_ms"].as_i64().context("at_ms")?;
    let data = AllSignalsFixture { time_ms: at_ms, has_logs: stored["has_logs"] == true };
    // Released versions returned numbers for a span's kind and status code, and some omitted an unset status.
    let results = stored["answers"]
        .to_string()
        .replace(r#""status":null"#, r#""status":{"code":0,"message":""}"#)
        .replace(r#""code":0"#, r#""code":"STATUS_CODE_UNSET""#)
        .replace(r#""kind":2"#, r#""kind":"SPAN_KIND_SERVER""#);
    Ok((data, serde_json::from_str(&results)?))
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_released_versions_returns_same_results() -> Result<()> {
    let dir = tempfile::tempdir()?;
    for archive in released_archives()? {
        let (single, stored) = start_from_archive(&archive, &dir.path().join("config.yaml")).await?;
        let (data, results) = parse_stored_results(&stored)?;
        let name = archive.display().to_string();
        data.check(&single.client(), &results).await.with_context(|| name.clone())?;
        // Compaction rewrites the data in the current format.
        single.client().post("/api/v1/admin/merge", &[], "").await?.success()?;
        data.check(&single.client(), &results).await.with_context(|| format!("{name}, after compaction"))?;
    }
    Ok(())
}

/// Creates the archive of a released version: `RELEASED_BINARY=… RELEASED_FORMAT=… cargo test …
/// write_an_archive -- --ignored`.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "run manually when releasing a format that has no archive yet"]
async fn write_an_archive() -> Result<()> {
    let binary = std::env::var("RELEASED_BINARY").context("RELEASED_BINARY")?;
    let format: u32 = std::env::var("RELEASED_FORMAT").context("RELEASED_FORMAT")?.parse()?;
    let dir = tempfile::tempdir()?;
    let mut single = start_with_long_retention(&binary, &dir.path().join("config.yaml")).await?;
    // Only days that have ended can move to the cold tier, which is also tested on each archive.
    let time_ms = now_ms() - 2 * DAY_MS;
    let data = AllSignalsFixture::write_at(time_ms, &single.client(), &single.client(), 0).await?;
    let results = data.run_queries(&single.client()).await?;
    single.terminate().await?;
    let stored = json!({ "at_ms": data.time_ms, "has_logs": data.has_logs, "answers": results });
    std::fs::write(single.data_dir().join("answers.json"), stored.to_string())?;
    for log in ["metadata/LOG", "store/rocks/LOG"] {
        std::fs::write(single.data_dir().join(log), "")?;
    }
    run_tar(&["-czf"], &archive_path(format), single.dir())
}
