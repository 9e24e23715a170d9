//! Runs the manual's flags for Thanos buckets against blocks from promtool.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use tricord_model::time_units::HOUR_MS;
use tricord_testkit::SingleProcess;

use super::{check_import, copy_block, read, run};

const MANUAL: &str = include_str!("../../../docs/reference/import.md");
/// The label sets of `ovens`. Two series have a `replica` label of their own.
const LABELS: [&str; 3] = ["", r#"{replica="b"}"#, r#"{replica="c"}"#];

/// Returns the first flags in a row of the manual's table, without shell quotes.
fn recipe(source: &str) -> Result<String> {
    let row = MANUAL.lines().find(|line| line.starts_with(&format!("| {source}"))).context("no such row")?;
    Ok(row.split('`').nth(1).context("no flags")?.replace('\'', ""))
}

/// Creates a block with one sample of each series.
async fn create_block(dir: &Path, t_ms: i64) -> Result<PathBuf> {
    let mut text = String::new();
    for labels in LABELS {
        writeln!(text, "ovens{labels} 4 {}", t_ms / 1000)?;
    }
    std::fs::write(dir.join("ovens.txt"), text + "# EOF\n")?;

    let args = format!("tsdb create-blocks-from openmetrics ovens.txt {t_ms}");
    let (is_success, output) = run("promtool", &args, dir).await?;
    ensure!(is_success, "{output}");
    let mut entries = std::fs::read_dir(dir.join(t_ms.to_string()))?.flatten().map(|entry| entry.path());
    entries.find(|path| path.join("index").exists()).context("no block")
}

/// Checks that all series have kept their own labels and have `count` samples.
async fn check_series(server: &SingleProcess, tenant: &str, count: usize) -> Result<()> {
    let series = read(server, tenant, "ovens").await?;
    let label_count: usize = series.iter().map(|series| series.labels.len()).sum();
    ensure!(series.len() == LABELS.len() && label_count == 5, "{series:?}");
    ensure!(series.iter().all(|series| series.floats.len() == count), "{series:?}");
    Ok(())
}

pub(super) async fn check(server: &SingleProcess, dir: &Path, start_ms: i64) -> Result<()> {
    let old = create_block(dir, start_ms).await?;
    let new = create_block(dir, start_ms + 4 * HOUR_MS).await?;

    // The compactor has deduplicated the old block.
    copy_block(&old, &dir.join(format!("pair/{:026}", 0)), &[])?;
    for replica in ["a", "b"] {
        copy_block(&new, &dir.join(format!("pair/{replica}{:025}", 0)), &[("replica", replica)])?;
        copy_block(&new, &dir.join(format!("receive/{replica}{:025}", 0)), &[("receive_replica", replica)])?;
    }

    let args = format!("tsdb pair --tenant pair {}", recipe("A Prometheus HA pair")?);
    check_import(server, dir, &args, true, "6 samples imported").await?;
    check_series(server, "pair", 2).await?;

    let args = r#"tsdb pair --tenant newest --match {replica="a"} --drop-label replica"#;
    let warning = r#"no series for --match '{replica="a"}': 1, with the external labels {},"#;
    check_import(server, dir, args, true, warning).await?;

    let args = format!("tsdb receive --tenant receive {}", recipe("Thanos Receive")?);
    check_import(server, dir, &args, true, "6 samples imported").await?;
    check_series(server, "receive", 1).await
}
