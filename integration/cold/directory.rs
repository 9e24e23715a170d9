//! A single process with a directory as its cold storage.

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tricord_testkit::{SingleProcess, eventually};

use super::batch::{STEPS, TestBatch};
use super::bucket::{ColdFiles, is_archive_file, is_file_of_day};
use super::comparison::ServerComparison;
use super::{BINARY, SHORT_DELETE_DELAY_FLAG, SPAN_METRICS_FLAGS, TIMEOUT, move_to_cold, shared_flags};
use crate::faults::run_tricord;
use crate::storage::released::{parse_stored_results, released_archives, start_from_archive};

fn cold_storage_flag(dir: &TempDir) -> String {
    format!("--cold-storage={}", dir.path().join("cold").display())
}

/// Starts a process with two shards and cold storage in `dir`, and a reference server.
async fn start_servers(dir: &TempDir) -> Result<(SingleProcess, ServerComparison, ColdFiles)> {
    let flags = shared_flags(dir.path())?;
    let builder = SingleProcess::builder(BINARY).flags(flags.clone()).flags([cold_storage_flag(dir)]);
    let single = builder.flags(["--shards=2", SHORT_DELETE_DELAY_FLAG]).start().await?;
    let servers = ServerComparison::start(&flags, single.client(), single.client()).await?;
    Ok((single, servers, ColdFiles::from_dir(&dir.path().join("cold"))?))
}

#[tokio::test(flavor = "multi_thread")]
async fn cold_data_survives_restarts_until_it_expires() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (mut single, servers, cold) = start_servers(&dir).await?;
    let nodes = [single.client()];
    let (expiring, retained, warm) =
        (TestBatch::days_ago(14), TestBatch::days_ago(10), TestBatch::days_ago(5));
    let batches = [expiring, retained, warm, expiring.for_archive()];
    servers.write(&batches).await?;
    move_to_cold(&servers.reader, &nodes, 6).await?;
    let files = cold.wait_until_no_orphans(&nodes).await?;
    ensure!(
        !files.keys().any(|name| is_file_of_day(name, warm.day_ms())),
        "a day moved too early: {files:#?}"
    );
    single.kill().await?;
    single.restart().await?;
    servers.check(&batches).await.context("after a crash")?;

    single.terminate().await?;
    let report = run_tricord(&["check", &single.data_dir().display().to_string()]).await?;
    ensure!(report.contains("no corruption found"), "{report}");
    let error =
        single.restart_with(&["--cold-storage="]).await.err().context("started without cold storage")?;
    ensure!(format!("{error:#}").contains("set --cold-storage"), "{error:#}");

    single
        .restart_with(&[&cold_storage_flag(&dir), "--retention=12d", "--querier-retention-grace=0"])
        .await?;
    let is_kept = |name: &&String| is_archive_file(name) || !is_file_of_day(name, expiring.day_ms());
    let expected: Vec<&String> = files.keys().filter(is_kept).collect();
    ensure!(expected.len() == 4, "{files:#?}");
    eventually(TIMEOUT, || async {
        let remaining = cold.wait_until_no_orphans(&nodes).await?;
        ensure!(remaining.keys().eq(expected.iter().copied()), "{remaining:#?}");
        Ok(())
    })
    .await?;
    servers.check(&batches[1..]).await.context("after a day has expired")
}

#[tokio::test(flavor = "multi_thread")]
async fn span_metrics_warn_about_spans_for_a_cold_day() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let builder =
        SingleProcess::builder(BINARY).flags(shared_flags(dir.path())?).flags([cold_storage_flag(&dir)]);
    let mut single = builder.flags(["--shards=2"]).start().await?;
    let batch = TestBatch::days_ago(10);
    batch.write(&single.client()).await?;
    move_to_cold(&single.client(), &[single.client()], 2).await?;
    single.kill().await?;
    single.restart_with(&SPAN_METRICS_FLAGS).await?;

    let client = single.client();
    for (batch, has_warning) in [(TestBatch::recent(1), false), (batch, true)] {
        batch.write(&client).await?;
        eventually(TIMEOUT, || async {
            let query = [("query", "traces_spanmetrics_calls_total")];
            let text = client.get("/api/v1/query", &query).await?.success()?.text();
            ensure!(text.contains("checkout") && text.contains("cold storage") == has_warning, "{text}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn downsampling_applies_to_cold_data() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (mut single, mut servers, cold) = start_servers(&dir).await?;
    let (client, nodes) = (single.client(), [single.client()]);
    // The first day is cold before the rule exists. The second moves afterwards.
    let batches = [11, 10].map(|days| TestBatch { step_ms: 15_000, ..TestBatch::days_ago(days) });
    servers.write(&batches[..1]).await?;
    move_to_cold(&client, &nodes, 2).await?;
    let raw_files = cold.wait_until_no_orphans(&nodes).await?;
    servers.write(&batches[1..]).await?;
    for server in [&mut single, &mut servers.reference] {
        server.kill().await?;
        server
            .restart_with(&["--downsampling=[{selector: '{job=\"shop\"}', after: 1d, interval: 5m}]"])
            .await?;
    }
    for batch in batches {
        servers.check(&[batch]).await.context("before the cleanup")?;
    }

    move_to_cold(&client, &nodes, 4).await?;
    eventually(TIMEOUT, || client.admin("tsdb/clean_tombstones")).await?;
    let files = cold.wait_until_no_orphans(&nodes).await?;
    ensure!(raw_files.keys().all(|name| !files.contains_key(name)), "raw objects remain: {files:#?}");

    // Without the rule, only the objects can supply the resolution and the number of dropped samples.
    single.kill().await?;
    single.restart_with(&["--downsampling=[]"]).await?;
    for batch in batches {
        let time = (batch.start_ms / 1_000 + 1_800).to_string();
        let query = async |expression: &str| {
            let parameters = [("query", expression), ("time", time.as_str())];
            client.get_json("/api/v1/query", &parameters).await
        };
        let count = query("count_over_time(temperature{instance=\"host-0\"}[1h])").await?;
        ensure!(count["data"]["result"][0]["value"][1] == STEPS.to_string().as_str(), "{count}");
        ensure!(count["infos"].to_string().contains("downsampled to a resolution of 5m"), "{count}");
        let kept = query("requests_total{instance=\"host-0\"}[1h]").await?;
        let kept_samples = kept["data"]["result"][0]["values"].as_array().map_or(0, Vec::len);
        ensure!((1..=6).contains(&kept_samples), "{kept}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn data_of_released_versions_returns_same_results_from_cold_storage() -> Result<()> {
    for archive in released_archives()? {
        let dir = tempfile::tempdir()?;
        let (mut single, stored) = start_from_archive(&archive, &dir.path().join("config.yaml")).await?;
        let (fixture, results) = parse_stored_results(&stored)?;
        single.terminate().await?;
        single.restart_with(&[&cold_storage_flag(&dir), "--cold-after=1h"]).await?;
        let client = single.client();
        move_to_cold(&client, std::slice::from_ref(&client), 1).await?;
        fixture.check(&client, &results).await.with_context(|| archive.display().to_string())?;
        ensure!(client.sum_metric("tricord_cold_cache_bytes").await? > 0.0, "the queries read no object");
    }
    Ok(())
}
