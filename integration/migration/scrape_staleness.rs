//! Staleness markers when a series moves to another target or write relabeling changes its labels.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::json;
use tempfile::TempDir;
use tricord_testkit::{SingleProcess, TestClient, eventually};

use super::scraping::MockExporter;
use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(60);
/// A marker causes a gap only between targets with different scrape offsets, which some of these pairs have.
const TARGET_COUNT: usize = 8;

/// Replaces the discovered targets. Target `n` of every generation has the path `/n`.
fn deploy(dir: &Path, address: &str, generations: &[&str]) -> Result<()> {
    let mut groups = Vec::new();
    for generation in generations {
        for index in 0..TARGET_COUNT {
            let labels =
                json!({"instance": format!("{generation}-{index}"), "__metrics_path__": format!("/{index}")});
            groups.push(json!({"targets": [address], "labels": labels}));
        }
    }
    std::fs::write(dir.join("next"), serde_json::to_string(&groups)?)?;
    Ok(std::fs::rename(dir.join("next"), dir.join("targets.json"))?)
}

pub(super) async fn wait_for_count(client: &TestClient, selector: &str, expected: usize) -> Result<()> {
    eventually(TIMEOUT, || async {
        let series = client.query(selector, None).await?;
        ensure!(series.len() == expected, "{selector}: {series:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn moved_series_have_no_gap_and_rewritten_series_end() -> Result<()> {
    let dir = TempDir::new()?;
    let (exporter, address) = MockExporter::start().await?;
    for index in 0..TARGET_COUNT {
        exporter.set(&format!("/{index}"), &format!("moved{{instance=\"db{index}\"}} 1\nown 1\n"));
    }
    deploy(dir.path(), &address, &["old"])?;

    let config = dir.path().join("prometheus.yml");
    let job =
        "{job_name: j, scrape_interval: 1s, honor_labels: true, file_sd_configs: [{files: [targets.json]}]}";
    std::fs::write(&config, format!("scrape_configs: [{job}]"))?;
    let flag = format!("--scrape-config={}", config.display());
    let tricord =
        SingleProcess::builder(BINARY).flags([flag.as_str(), "--proxy-enable-admin-api"]).start().await?;
    let client = tricord.client();

    wait_for_count(&client, "moved", TARGET_COUNT).await?;
    let started = Instant::now();
    deploy(dir.path(), &address, &["old", "new"])?;
    wait_for_count(&client, "own", 2 * TARGET_COUNT).await?;
    deploy(dir.path(), &address, &["new"])?;
    wait_for_count(&client, "own{instance=~'old.*'}", 0).await?;

    // A failed scrape also ends the series, so a gap counts only if no target was down.
    let window_ms = started.elapsed().as_millis();
    let lowest = format!("min_over_time((count(moved) or vector(0))[{window_ms}ms:50ms])");
    let counts = client.query(&format!("{lowest} unless on () min_over_time(up[1m]) == 0"), None).await?;
    ensure!(counts.iter().all(|(_, count)| count.parse::<usize>() == Ok(TARGET_COUNT)), "{counts:?}");

    // Adding and removing a rule ends the series that it rewrites, including `up`.
    let path = "/api/v1/write_relabel_configs";
    client.request("PUT", path, "[{target_label: site, replacement: east}]").await?.success()?;
    wait_for_count(&client, "{job='j', site=''}", 0).await?;
    wait_for_count(&client, "moved{site='east'}", TARGET_COUNT).await?;
    client.request("DELETE", path, "").await?.success()?;
    wait_for_count(&client, "{job='j', site='east'}", 0).await?;
    wait_for_count(&client, "moved", TARGET_COUNT).await
}
