//! Backup under load, and restore into a cluster while its rules and self-monitoring are running.

use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context, Result, ensure};
use tricord_testkit::{
    ClusterTopology, LocalCluster, RemoteSeries, SingleProcess, TestClient, eventually, output_text,
};

use super::{BINARY, TIMEOUT, backup, cluster_command, restore, restore_error, run};
use crate::faults::oracle::now_ms;
use crate::traces::span_metrics::{
    SHORT_INTERVAL_FLAG, SPANS_PER_PURCHASE, metric_span_counts, purchase_traces, traceql_span_counts,
};

const TENANTS: [&str; 2] = ["default", "shop"];
const TRACES_PER_BATCH: u32 = 20;
const RULES: &str = "
groups:
  - name: live
    interval: 1s
    rules:
      - record: constant:one
        expr: vector(1)
      - record: batches:count
        expr: count(batch)
";

fn server_flags(dir: &Path) -> Result<Vec<String>> {
    let rules = dir.join("rules.yaml");
    std::fs::write(&rules, RULES)?;
    let flags =
        [SHORT_INTERVAL_FLAG, "--own-telemetry=true", "--own-telemetry-interval=1s"].map(str::to_owned);
    Ok([&flags[..], &[format!("--rule-files={}", rules.display())]].concat())
}

/// Writes one series, one log line and some traces.
async fn write_batch(client: &TestClient, batch: u32) -> Result<()> {
    let series = RemoteSeries::new("batch", &[("n", &batch.to_string())]).with_sample(now_ms(), 1.0);
    client.remote_write(&[series]).await?;
    let app = format!("app-{}", batch % 8);
    client.push_line(&[("app", &app)], now_ms() * 1_000_000, &format!("batch {batch}")).await?;
    client.export_traces(&purchase_traces(batch * TRACES_PER_BATCH, TRACES_PER_BATCH)).await
}

/// Takes a backup while all tenants write. Returns the number of batches acknowledged before it began.
async fn backup_under_load(location: &Path, flags: Vec<String>) -> Result<u32> {
    let source = SingleProcess::builder(BINARY).flags(flags).flags(["--shards=8"]).start().await?;
    let (client, acknowledged) = (source.client(), Arc::new(AtomicU32::new(0)));
    let counter = Arc::clone(&acknowledged);
    let load = async {
        for batch in 0..2_000 {
            for tenant in TENANTS {
                write_batch(&client.clone().with_tenant(tenant), batch).await?;
            }
            counter.store(batch + 1, Ordering::Release);
            // Paces the load, so that the size of the backup does not depend on the machine.
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
        anyhow::bail!("the backup did not finish")
    };
    let run_backup = async {
        eventually(TIMEOUT, || client.value("sum(traces_spanmetrics_calls_total)", None)).await?;
        eventually(TIMEOUT, || client.value("batches:count", None)).await?;
        let before = acknowledged.load(Ordering::Acquire);
        // The rate limit slows the backup down, so that span metrics intervals end while it is copying the
        // shards.
        backup(source.rpc(), location, &["--max-bytes-per-s=1MiB"]).await?;
        Ok(before)
    };
    tokio::select! {
        failed = load => failed,
        before = run_backup => before,
    }
}

/// Checks that acknowledged data is restored and that span metrics count every stored span once.
async fn check_restored(client: &TestClient, batches: u32) -> Result<()> {
    for tenant in TENANTS {
        let client = client.clone().with_tenant(tenant);
        let series = client.value("count(last_over_time(batch[1h]))", None).await?;
        let lines = client.count_lines(r#"{app=~".+"}"#).await? as f64;
        let (stored, counted) = (traceql_span_counts(&client).await?, metric_span_counts(&client).await?);
        let span_batches = stored.values().sum::<f64>() / f64::from(TRACES_PER_BATCH * SPANS_PER_PURCHASE);
        let found = [series, lines, span_batches];
        ensure!(found.iter().all(|count| *count >= f64::from(batches)), "{tenant}: {found:?} of {batches}");
        ensure!(stored == counted, "{tenant}: stored spans are {stored:?}, span metrics are {counted:?}");
    }
    Ok(())
}

/// Waits until rules and self-monitoring have written data.
async fn wait_for_internal_writes(client: &TestClient) -> Result<()> {
    eventually(TIMEOUT, || client.value("constant:one", None)).await?;
    let self_monitoring = client.clone().with_tenant("tricord");
    eventually(TIMEOUT, || self_monitoring.value(r#"count({__name__=~"tricord_.+"})"#, None)).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn restores_backup_taken_under_load() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (location, flags) = (dir.path().join("backup"), server_flags(dir.path())?);
    let batches = backup_under_load(&location, flags.clone()).await?;

    // Data from rules and self-monitoring must not prevent a restore, even after a restart has flushed that
    // data from the WAL.
    let mut single =
        SingleProcess::builder(BINARY).flags(flags.clone()).flags(["--shards=8"]).start().await?;
    let client = single.client();
    wait_for_internal_writes(&client).await?;
    single.terminate().await?;
    single.restart().await?;
    restore(single.rpc(), &location).await?;
    eventually(TIMEOUT, || check_restored(&client, batches)).await.context("in one process")?;
    let error = restore_error(single.rpc(), &location).await?;
    ensure!(error.contains("needs an empty cluster"), "{error}");
    single.kill().await?;

    let topology = ClusterTopology { metadata: 1, shards: 8, flags, ..ClusterTopology::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (ingester, proxy, metadata) = (cluster.ingester()?, cluster.proxy()?, cluster.metadata_addresses());
    wait_for_internal_writes(&proxy).await?;
    interrupt_restore(&cluster, &location).await?;
    restore(&metadata, &location).await?;
    eventually(TIMEOUT, || check_restored(&proxy, batches)).await.context("in a cluster")?;

    // Clients and rules write again, and every replica has discarded its data from before the restore.
    let restored = proxy.value("count(last_over_time(batch[1h]))", None).await?;
    eventually(TIMEOUT, || async { write_batch(&ingester, 5_000).await }).await?;
    let restored_at_s = now_ms() / 1000;
    let fresh_result_query = format!("timestamp(batches:count) > {restored_at_s}");
    eventually(TIMEOUT, || proxy.value(&fresh_result_query, None)).await?;
    ensure!(proxy.value("count(last_over_time(batch[1h]))", None).await? == restored + 1.0);
    for node in ["querier-1", "querier-2", "querier-3"] {
        eventually(TIMEOUT, || crate::faults::check_healthy(&metadata)).await?;
        cluster.kill(node).await?;
        eventually(TIMEOUT, || check_restored(&proxy, batches))
            .await
            .with_context(|| format!("without {node}"))?;
        cluster.restart(node).await?;
    }
    Ok(())
}

/// Kills a restore after its first shard, and checks that the cluster serves nothing from the partial data.
async fn interrupt_restore(cluster: &LocalCluster, location: &Path) -> Result<()> {
    let metadata = cluster.metadata_addresses();
    let mut slow_restore =
        cluster_command("restore", &metadata, "--from", location, &["--max-bytes-per-s=512KiB"]);
    let mut slow_restore = slow_restore.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let nodes = cluster.members().filter(|member| member.role == "querier");
    let nodes: Vec<TestClient> = nodes.map(|member| TestClient::new(&member.http)).collect();
    let first_shard = eventually(TIMEOUT, || async {
        let mut restored = 0.0;
        for node in &nodes {
            restored += node.sum_metric("tricord_restored_shards_total").await?;
        }
        ensure!(restored > 0.0, "no shard is restored yet");
        Ok(())
    });
    let first_shard = first_shard.await;
    slow_restore.kill()?;
    slow_restore.wait()?;
    first_shard?;

    let mut status = std::process::Command::new(BINARY);
    status.args(["cluster", "status", "--metadata", &metadata]);
    let status = output_text(&run(status).await?);
    ensure!(status.contains("is being restored"), "{status}");
    let response = cluster.proxy()?.get("/api/v1/query", &[("query", "count(batch)")]).await?;
    ensure!(response.status == 503 && response.text().contains("being restored"), "{}", response.text());
    let write = cluster.ingester()?.post("/api/v1/import/prometheus", &[], "early 1\n").await?;
    ensure!(write.status == 503 && write.text().contains("being restored"), "{}", write.text());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_never_replaces_client_data() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let location = dir.path().join("backup");
    let builder = SingleProcess::builder(BINARY).flags(server_flags(dir.path())?).flags(["--shards=2"]);
    let mut single = builder.start().await?;
    let client = single.client();
    wait_for_internal_writes(&client).await?;
    backup(single.rpc(), &location, &[]).await?;
    client.import("kept 1").await?;
    // The write is first in memory, then in the WAL only, then in SST files only.
    for restart in ["none", "kill", "terminate"] {
        match restart {
            "kill" => single.kill().await?,
            "terminate" => drop(single.terminate().await?),
            _ => {}
        }
        if restart != "none" {
            single.restart().await?;
        }
        let error = restore_error(single.rpc(), &location).await?;
        ensure!(error.contains("needs an empty cluster"), "after {restart}: {error}");
        ensure!(client.value("kept", None).await? == 1.0);
    }
    Ok(())
}
