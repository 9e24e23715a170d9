//! Span ingestion under faults. Acknowledged spans are stored exactly once and assembled into complete
//! traces, regardless of client retries, flushes and compactions.

use anyhow::{Context, Result};
use tokio::task::JoinSet;
use tricord_testkit::{ClusterTopology, LocalCluster, eventually};

use super::sender_group::SenderGroup;
use super::spans::{SpanOracle, write_probe_spans};
use super::{BINARY, TIMEOUT, check_healthy, ingester_and_proxy};

/// The number of concurrent senders.
const SENDERS: usize = 3;
/// The verification searches all spans for each part, so its cost is quadratic in the rate and in the duration of the kills.
const SPANS_PER_S_PER_SENDER: f64 = if cfg!(debug_assertions) { 250.0 } else { 1_000.0 };

/// Kills processes in turn while spans arrive. Flushes and compactions in between split traces across
/// memtables and generations.
#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_spans_are_stored_once_despite_kills() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &ClusterTopology::default()).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let mut group = SenderGroup::default();
    let mut senders = JoinSet::new();
    for _ in 0..SENDERS {
        senders.spawn(SpanOracle::send(ingester.clone(), SPANS_PER_S_PER_SENDER, group.add("spans")));
    }
    group.wait_for_acks().await?;

    for (node, operation) in [("querier-1", "flush"), ("querier-3", "merge"), ("ingester-1", "flush")] {
        eventually(TIMEOUT, || write_probe_spans(&ingester))
            .await
            .with_context(|| format!("before {node}"))?;
        proxy.post(&format!("/api/v1/admin/{operation}"), &[], "").await?.success()?;
        cluster.kill(node).await?;
        cluster.restart(node).await?;
        eventually(TIMEOUT, || check_healthy(&metadata)).await?;
    }
    eventually(TIMEOUT, || write_probe_spans(&ingester)).await?;
    group.stop();
    let mut oracles = Vec::new();
    while let Some(oracle) = senders.join_next().await {
        oracles.push(oracle?);
    }
    // The results must be the same before and after a flush and a compaction.
    for operation in ["flush", "merge"] {
        for oracle in &oracles {
            eventually(TIMEOUT, || oracle.check_stored(&proxy))
                .await
                .with_context(|| format!("before {operation}"))?;
        }
        proxy.post(&format!("/api/v1/admin/{operation}"), &[], "").await?.success()?;
    }
    for oracle in &oracles {
        eventually(TIMEOUT, || oracle.check_stored(&proxy)).await?;
    }
    println!(
        "{} spans are stored exactly once",
        oracles.iter().map(|oracle| oracle.acknowledged).sum::<u64>()
    );
    Ok(())
}
