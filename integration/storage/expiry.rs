//! Tests that a wrong or omitted retention setting and a wrong clock delete no data before the grace period ends.

use std::time::Duration;

use anyhow::{Result, ensure};
use tricord_metadata_client::{ClusterHandle, StoredRetention, read_size_cutoff};
use tricord_testkit::{ClusterTopology, FakeClock, LocalCluster, SingleProcess, TestClient, eventually};

use super::retention::{count_samples, write_samples};
use crate::BINARY;
use crate::faults::run_tricord;

const TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const PENDING_RECORDS: &str = "tricord_querier_expiry_pending_records";
const SIZE_CUTOFF: &str = "tricord_querier_size_cutoff_timestamp_seconds";
pub(crate) const STORED_SAMPLES: &str = "tricord_querier_class_samples";

/// Writes and flushes a current sample and one that is 100 days old.
pub(crate) async fn write_history(ingester: &TestClient, proxy: &TestClient) -> Result<()> {
    write_samples(ingester, &[100, 0]).await?;
    proxy.flush().await?;
    Ok(())
}

pub(crate) async fn wait_for_metric(client: &TestClient, name: &str, expected: f64) -> Result<()> {
    eventually(TIMEOUT, || async {
        let found = client.sum_metric(name).await?;
        ensure!(found == expected, "{name} is {found}, expected {expected}");
        Ok(())
    })
    .await
}

async fn wait_for_history(client: &TestClient) -> Result<()> {
    wait_for_visible_samples(client, 2.0).await
}

async fn wait_for_visible_samples(client: &TestClient, expected: f64) -> Result<()> {
    eventually(TIMEOUT, || async {
        let found = count_samples(client).await?;
        ensure!(found == expected, "{found} samples are visible, expected {expected}");
        Ok(())
    })
    .await
}

pub(crate) async fn confirm(metadata: &str) -> Result<()> {
    let arguments = ["cluster", "confirm-expiry", "--metadata", metadata];
    eventually(TIMEOUT, || async { run_tricord(&arguments).await.map(drop) }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn shorter_retention_hides_data_until_it_is_confirmed() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("tricord.yaml");
    std::fs::write(&file, "retention: 400d\n")?;
    let builder = SingleProcess::builder(BINARY).flags([format!("--config={}", file.display())]);
    let mut server = builder.flags(["--shards=1", "--proxy-enable-admin-api=true"]).start().await?;
    let client = server.client();
    write_history(&client, &client).await?;

    std::fs::write(&file, "{}\n")?;
    server.kill().await?;
    server.restart().await?;
    ensure!(count_samples(&client).await? == 2.0, "an omitted setting shortened the retention");

    server.kill().await?;
    server.restart_with(&["--retention=30d"]).await?;
    wait_for_metric(&client, PENDING_RECORDS, 1.0).await?;
    ensure!(count_samples(&client).await? == 1.0, "the old sample is not hidden");
    ensure!(client.sum_metric(STORED_SAMPLES).await? == 2.0, "the old sample was deleted");

    client.admin("confirm_expiry").await?;
    wait_for_metric(&client, STORED_SAMPLES, 1.0).await?;
    ensure!(server.log().contains("tricord cluster confirm-expiry"), "{}", server.log());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn size_limit_hides_old_days_and_can_be_undone_until_it_is_confirmed() -> Result<()> {
    let mut server = SingleProcess::builder(BINARY).flags(["--shards=2", "--retention=400d"]).start().await?;
    let client = server.client();
    write_history(&client, &client).await?;

    server.kill().await?;
    server.restart_with(&["--retention-size=1B"]).await?;
    wait_for_metric(&client, PENDING_RECORDS, 1.0).await?;
    wait_for_visible_samples(&client, 1.0).await?;

    server.kill().await?;
    server.restart_with(&["--retention-size=1GB"]).await?;
    let cluster = ClusterHandle::connect(&[server.rpc().to_owned()])?;
    eventually(TIMEOUT, || async {
        let cutoff = read_size_cutoff(&cluster).await?;
        ensure!(cutoff.is_some_and(|cutoff| cutoff.before_ms == i64::MIN), "{cutoff:?}");
        Ok(())
    })
    .await?;
    wait_for_history(&client).await?;

    server.kill().await?;
    server.restart_with(&["--retention-size=1B"]).await?;
    wait_for_metric(&client, PENDING_RECORDS, 1.0).await?;
    ensure!(client.sum_metric(SIZE_CUTOFF).await? > 0.0, "the cutoff is not reported");
    ensure!(client.sum_metric(STORED_SAMPLES).await? == 2.0, "the old sample was deleted");

    confirm(server.rpc()).await?;
    wait_for_metric(&client, STORED_SAMPLES, 1.0).await?;
    wait_for_visible_samples(&client, 1.0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn confirmation_from_the_command_line_is_audited() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--shards=1"]).start().await?;
    confirm(server.rpc()).await?;

    server.wait_for_log(TIMEOUT, "action=confirm-expiry").await
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_keeps_the_retention_of_the_backup() -> Result<()> {
    let original = SingleProcess::builder(BINARY).flags(["--shards=1", "--retention=400d"]).start().await?;
    write_history(&original.client(), &original.client()).await?;
    // This appends the first expiry entry, which would otherwise take a minute.
    confirm(original.rpc()).await?;

    let cluster = ClusterHandle::connect(&[original.rpc().to_owned()])?;
    eventually(TIMEOUT, || async {
        ensure!(StoredRetention::read(&cluster).await?.is_some(), "the retention is not stored");
        Ok(())
    })
    .await?;

    let location = original.dir().join("backup").display().to_string();
    run_tricord(&["cluster", "backup", "--metadata", original.rpc(), "--into", &location]).await?;

    let restored = SingleProcess::builder(BINARY).flags(["--shards=1"]).start().await?;
    run_tricord(&["cluster", "restore", "--metadata", restored.rpc(), "--from", &location]).await?;
    confirm(restored.rpc()).await?;
    wait_for_history(&restored.client()).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test"]
async fn replicas_delete_only_what_the_primary_decides() -> Result<()> {
    let mut topology =
        ClusterTopology { metadata: 1, data_nodes: 2, shards: 1, replicas: 2, ..ClusterTopology::default() };
    topology.flags.push("--retention=400d".to_owned());
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let proxy = cluster.proxy()?;
    write_history(&cluster.ingester()?, &proxy).await?;

    let mut nodes = Vec::new();
    for name in ["querier-1", "querier-2"] {
        cluster.kill(name).await?;
        cluster.restart_with(name, &[], &["--retention=30d"]).await?;
        nodes.push(TestClient::new(&cluster.member(name)?.http));
    }

    eventually(TIMEOUT, || async {
        proxy.flush().await?;
        let mut pending = 0.0;
        for node in &nodes {
            pending += node.sum_metric(PENDING_RECORDS).await?;
            ensure!(node.sum_metric(STORED_SAMPLES).await? == 2.0, "a replica lacks a sample");
        }
        ensure!(pending == 1.0, "{pending} records are pending");
        Ok(())
    })
    .await?;
    wait_for_history(&proxy).await?;

    confirm(&cluster.metadata_addresses()).await?;
    for node in &nodes {
        wait_for_metric(node, STORED_SAMPLES, 1.0).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs faketime"]
async fn clock_that_jumps_ahead_deletes_nothing() -> Result<()> {
    let clock = FakeClock::new()?;
    let builder = SingleProcess::builder(BINARY).clock(&clock);
    let mut server = builder.flags(["--shards=1", "--retention=400d"]).start().await?;
    let client = server.client();
    write_history(&client, &client).await?;
    confirm(server.rpc()).await?;

    clock.set_offset(350 * 86_400)?;
    wait_for_metric(&client, PENDING_RECORDS, 1.0).await?;

    server.kill().await?;
    clock.set_offset(1_000 * 86_400)?;
    server.restart().await?;
    wait_for_metric(&client, PENDING_RECORDS, 2.0).await?;

    clock.set_offset(0)?;
    wait_for_metric(&client, PENDING_RECORDS, 0.0).await?;
    wait_for_history(&client).await
}
