//! The finalization of an upgrade, starting from a data directory of the previous release.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{SingleProcess, eventually};

use crate::BINARY;
use crate::faults::{cluster_status, run_tricord};
use crate::storage::released::{archive_path, start_from_archive};

const TIMEOUT: Duration = Duration::from_secs(60);
const PREVIOUS_FORMAT: u32 = 9;
const FINALIZED_FORMAT: u32 = 10;

/// Waits until the status has the upgrade state `state`, and then until the data directory has `format`.
async fn wait_for_state(single: &SingleProcess, state: &str, format: u32) -> Result<()> {
    eventually(TIMEOUT, || async {
        let status = cluster_status(single.rpc()).await?;
        ensure!(status["upgrade"]["state"] == state && status["level"] == "ok", "{status}");

        let text = std::fs::read_to_string(single.data_dir().join("store/FORMAT"))?;
        ensure!(text.lines().any(|line| line == format!("format={format}")), "{text}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn upgrade_stays_reversible_until_the_command_finalizes_it() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (mut single, _) =
        start_from_archive(&archive_path(PREVIOUS_FORMAT), &dir.path().join("config.yaml")).await?;
    wait_for_state(&single, "reversible", PREVIOUS_FORMAT).await?;

    let client = single.client();
    eventually(TIMEOUT, || client.import("upgraded 1\n")).await?;
    for path in ["/api/v1/heartbeats/early?period=1d", "/metrics/job/early"] {
        let response = client.post(path, &[], "").await?;
        ensure!(response.status == 400 && response.text().contains("finalized"), "{}", response.text());
    }
    let written = client.query(r#"{heartbeat="early"} or {job="early"}"#, None).await?;
    ensure!(written.is_empty(), "{written:?}");

    for path in ["/api/v1/admin/flush", "/api/v1/admin/merge"] {
        client.post(path, &[], "").await?.success()?;
    }
    single.terminate().await?;
    single.restart().await?;
    wait_for_state(&single, "reversible", PREVIOUS_FORMAT).await?;

    let text = run_tricord(&["cluster", "status", "--metadata", single.rpc()]).await?;
    ensure!(text.contains("`tricord cluster finalize`, or automatically in 72 h"), "{text}");

    // The second run changes nothing.
    for _ in 0..2 {
        run_tricord(&["cluster", "finalize", "--metadata", single.rpc()]).await?;
        wait_for_state(&single, "finalized", FINALIZED_FORMAT).await?;
    }

    single.kill().await?;
    single.restart().await?;
    wait_for_state(&single, "finalized", FINALIZED_FORMAT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn upgrade_is_finalized_after_the_configured_running_time() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (mut single, _) =
        start_from_archive(&archive_path(PREVIOUS_FORMAT), &dir.path().join("config.yaml")).await?;
    single.terminate().await?;
    single.restart_with(&["--metadata-service-finalize-after=2s"]).await?;

    wait_for_state(&single, "finalized", FINALIZED_FORMAT).await?;
    eventually(TIMEOUT, || async {
        single
            .log()
            .contains("finalized the upgrade")
            .then_some(())
            .context("the finalization was not logged")
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn tenant_with_data_moves_to_a_longer_class_only_after_finalization() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let config = dir.path().join("config.yaml");
    let (mut single, _) = start_from_archive(&archive_path(PREVIOUS_FORMAT), &config).await?;
    let assign = |default_class: &str| {
        let settings = format!(
            "retention: 36500d\nretention_classes: {{long: 36500d, longer: 40000d}}\ningester:\n  limits:\n    tenants:\n      \
             archive: {{retention_class: long}}\n      empty: {{retention_class: longer}}\n      \
             default: {{retention_class: {default_class}}}\n"
        );
        std::fs::write(&config, settings)
    };

    single.terminate().await?;
    assign("longer")?;
    let error = format!("{:#}", single.restart().await.expect_err("0.3.0 would expire the data early"));
    ensure!(error.contains("longer retention class for the tenant default until the upgrade"), "{error}");

    // The rejected class is not stored, so omitting it is enough. A tenant without data can have any class.
    assign("''")?;
    single.restart().await?;
    wait_for_state(&single, "reversible", PREVIOUS_FORMAT).await?;
    run_tricord(&["cluster", "finalize", "--metadata", single.rpc()]).await?;
    wait_for_state(&single, "finalized", FINALIZED_FORMAT).await?;

    single.terminate().await?;
    assign("longer")?;
    single.restart().await
}

#[tokio::test(flavor = "multi_thread")]
async fn new_installation_is_finalized() -> Result<()> {
    let single = SingleProcess::start(BINARY).await?;
    let status = cluster_status(single.rpc()).await?;
    ensure!(status["upgrade"]["state"] == "finalized", "{status}");
    wait_for_state(&single, "finalized", FINALIZED_FORMAT).await
}
