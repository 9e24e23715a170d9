//! Processes are killed with `kill -9`. Acknowledged writes survive, and queries report missing shards.

use std::pin::pin;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess, TestClient, eventually};

use crate::BINARY;
use crate::faults::oracle::{ORACLE_SERIES, OracleWriter, check_readable, write_probe};

const TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn single_process_keeps_acknowledged_writes_after_kill() -> Result<()> {
    let mut tricord = SingleProcess::start(BINARY).await?;
    let writer = OracleWriter::start(tricord.client()).await?;
    for _ in 0..3 {
        eventually(TIMEOUT, || check_readable(tricord.client())).await?;
        tricord.kill().await?;
        tricord.restart().await?;
    }
    let ack_log = writer.finish().await?;
    ack_log.check_stored_when_leased(&tricord.client()).await
}

/// Waits until a write succeeds. Every query in the meantime must succeed at the first attempt.
async fn query_until_writable(ingester: &TestClient, proxy: &TestClient) -> Result<()> {
    let mut write = pin!(eventually(TIMEOUT, || write_probe(ingester)));
    let mut polls = tokio::time::interval(Duration::from_millis(50));
    loop {
        let query = async {
            polls.tick().await;
            check_readable(proxy.clone()).await
        };
        tokio::select! {
            written = &mut write => return written.context("writing"),
            read = query => read.context("querying during the failover")?,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_keeps_acknowledged_writes_after_kills() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (ingester, proxy) = (cluster.ingester()?, cluster.proxy()?);
    let writer = OracleWriter::start(ingester.clone()).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;

    // Kill and restart each data node in turn. Writes continue while it is down.
    for node in ["querier-1", "querier-2", "querier-3"] {
        cluster.kill(node).await?;
        query_until_writable(&ingester, &proxy).await.with_context(|| format!("without {node}"))?;
        let response =
            proxy.post_form("/api/v1/query", &[("query", "count(serial)")]).await?.success()?.json()?;
        ensure!(
            response.get("warnings").is_none(),
            "unexpected warnings although replicas remain: {response}"
        );
        cluster.restart(node).await.with_context(|| format!("restarting {node}"))?;
    }
    // The failover may also have to wait for an election.
    cluster.kill("metadata-1").await?;
    cluster.kill("querier-1").await?;
    query_until_writable(&ingester, &proxy).await.context("without metadata-1 and querier-1")?;
    cluster.restart("metadata-1").await?;
    cluster.restart("querier-1").await?;

    let ack_log = writer.finish().await?;
    eventually(TIMEOUT, || ack_log.check_stored(&proxy)).await?;

    cluster.kill_all().await?;
    cluster.restart_all().await?;
    let proxy = cluster.proxy()?;
    eventually(TIMEOUT, || ack_log.check_stored(&proxy)).await.context("after killing all processes")
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_report_missing_shards() -> Result<()> {
    let topology = ClusterTopology { replicas: 1, min_insync: 1, ..ClusterTopology::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (ingester, proxy) = (cluster.ingester()?, cluster.proxy()?);
    eventually(TIMEOUT, || write_probe(&ingester)).await?;
    ensure!(
        proxy.value("count(probe)", None).await? as usize == ORACLE_SERIES * 4,
        "some series are missing"
    );
    cluster.kill("querier-2").await?;
    eventually(TIMEOUT, || check_missing_shards_reported(proxy.clone())).await?;
    let denied = proxy.post_form("/api/v1/query", &[("query", "count(probe)")]).await?;
    ensure!(denied.status == 503, "expected 503 by default, got {}: {}", denied.status, denied.text());
    let command = |extra_args: &[&str]| {
        let args = ["query", "--url", &proxy.url(""), "count(probe)"];
        Command::new(BINARY).args(args).args(extra_args).output()
    };
    let output = command(&[])?;
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    ensure!(!output.status.success() && stderr.contains("is missing the data of shards"), "{stderr}");
    ensure!(command(&["--allow-partial"])?.status.success(), "--allow-partial must accept a partial result");
    cluster.restart("querier-2").await?;
    eventually(TIMEOUT, || check_complete_result(proxy.clone())).await
}

async fn check_missing_shards_reported(proxy: TestClient) -> Result<()> {
    let response = proxy
        .post_form("/api/v1/query", &[("query", "count(probe)"), ("partial_response", "allow")])
        .await?
        .success()?;
    let header = response.headers.get("x-tricord-missing-shards").cloned();
    let body = response.json()?;
    let warning = body["warnings"][0].as_str().unwrap_or_default().to_owned();
    match header {
        Some(shards) => ensure!(warning.contains("shard") && !shards.is_empty(), "{warning}"),
        None => bail!("no missing shard is reported: {body}"),
    }
    Ok(())
}

async fn check_complete_result(proxy: TestClient) -> Result<()> {
    let response = proxy.post_form("/api/v1/query", &[("query", "count(probe)")]).await?.success()?.json()?;
    ensure!(response.get("warnings").is_none(), "{response}");
    let expected_count = (ORACLE_SERIES * 4).to_string();
    ensure!(response["data"]["result"][0]["value"][1] == expected_count.as_str(), "{response}");
    Ok(())
}
