//! Tests that the data directories of released versions still open and return the same query results. Each
//! `released/format-N.tar.gz` contains a data directory in format N and the results that the released version
//! returned.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::Single;

use crate::all_signals_fixture::{Data, settings};

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");

fn folder() -> PathBuf {
    PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it"))
        .join("integration/storage/released")
}

fn tar(args: &[&str], archive: &Path, dir: &Path) -> Result<()> {
    let status = Command::new("tar").args(args).arg(archive).arg("-C").arg(dir).arg("data").status()?;
    ensure!(status.success(), "tar of {}: {status}", archive.display());
    Ok(())
}

/// Starts a process with a retention of 100 years, so that the archived data does not expire.
async fn start(binary: &str, config: &Path) -> Result<Single> {
    settings(config, "36500d", "36500d")?;
    Single::builder(binary)
        .flags(["--proxy-enable-admin-api=true".to_owned(), format!("--config={}", config.display())])
        .start()
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_released_builds_is_answered_as_it_was() -> Result<()> {
    let (dir, mut count) = (tempfile::tempdir()?, 0);
    for entry in std::fs::read_dir(folder())? {
        let archive = entry?.path();
        if archive.extension().is_none_or(|extension| extension != "gz") {
            continue;
        }
        let mut single = start(BINARY, &dir.path().join("config.yaml")).await?;
        single.terminate().await?;
        std::fs::remove_dir_all(single.data_dir())?;
        tar(&["-xzf"], &archive, single.dir())?;
        single.restart().await?;
        let stored: Value = serde_json::from_slice(&std::fs::read(single.data_dir().join("answers.json"))?)?;
        let at_ms = stored["at_ms"].as_i64().context("at_ms")?;
        let data = Data { at_ms, has_logs: stored["has_logs"] == true };
        // Released versions returned no status for a span that was sent without one.
        let answers =
            stored["answers"].to_string().replace(r#""status":null"#, r#""status":{"code":0,"message":""}"#);
        let answers: Vec<(String, Value)> = serde_json::from_str(&answers)?;
        let name = archive.display().to_string();
        data.check(&single.client(), &answers).await.with_context(|| name.clone())?;
        // Compaction rewrites the data in the current format.
        single.client().post("/api/v1/admin/merge", &[], "").await?.success()?;
        data.check(&single.client(), &answers).await.with_context(|| format!("{name}, merged"))?;
        count += 1;
    }
    ensure!(count > 0, "there is no archive");
    Ok(())
}

/// Creates the archive of a released version: `RELEASED_BINARY=… RELEASED_FORMAT=… cargo test …
/// write_an_archive -- --ignored`.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "only for a build that is about to be released, whose format has none yet"]
async fn write_an_archive() -> Result<()> {
    let binary = std::env::var("RELEASED_BINARY").context("RELEASED_BINARY")?;
    let format = std::env::var("RELEASED_FORMAT").context("RELEASED_FORMAT")?;
    let dir = tempfile::tempdir()?;
    let mut single = start(&binary, &dir.path().join("config.yaml")).await?;
    let data = Data::write(&single.client(), &single.client(), 0).await?;
    let answers = data.answers(&single.client()).await?;
    single.terminate().await?;
    let stored = json!({ "at_ms": data.at_ms, "has_logs": data.has_logs, "answers": answers });
    std::fs::write(single.data_dir().join("answers.json"), stored.to_string())?;
    for log in ["metadata/LOG", "store/rocks/LOG"] {
        std::fs::write(single.data_dir().join(log), "")?;
    }
    tar(&["-czf"], &folder().join(format!("format-{format}.tar.gz")), single.dir())
}
