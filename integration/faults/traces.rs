//! Span ingestion under faults. Acknowledged spans are stored exactly once and assembled into complete
//! traces, regardless of client retries, flushes and compactions.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result};
use tokio::task::JoinSet;
use tricord_testkit::{LocalCluster, Shape, eventually};

use super::spans::{Spans, acknowledges_spans};
use super::{BINARY, LIMIT, faces, healthy};

/// The number of concurrent senders.
const SENDERS: usize = 3;
const EACH_PER_S: f64 = 1_000.0;

/// Kills processes in turn while spans arrive. Flushes and compactions in between split traces across
/// memtables and generations.
#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_spans_are_there_once_whoever_is_killed() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &Shape::default()).await?;
    let (ingester, proxy) = faces(&cluster)?;
    let metadata = cluster.metadata_addresses();
    let (stop, mut senders) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
    for _ in 0..SENDERS {
        senders.spawn(Spans::send(ingester.clone(), EACH_PER_S, stop.clone()));
    }
    for (node, what) in [("querier-1", "flush"), ("querier-3", "merge"), ("ingester-1", "flush")] {
        eventually(LIMIT, || acknowledges_spans(&ingester))
            .await
            .with_context(|| format!("before {node}"))?;
        proxy.post(&format!("/api/v1/admin/{what}"), &[], "").await?.success()?;
        cluster.kill(node).await?;
        cluster.restart(node).await?;
        eventually(LIMIT, || healthy(&metadata)).await?;
    }
    eventually(LIMIT, || acknowledges_spans(&ingester)).await?;
    stop.store(true, Ordering::Relaxed);
    let mut all = Vec::new();
    while let Some(spans) = senders.join_next().await {
        all.push(spans?);
    }
    // The results must be the same before and after a flush and a compaction.
    for what in ["flush", "merge"] {
        for spans in &all {
            eventually(LIMIT, || spans.check_kept(&proxy)).await.with_context(|| format!("before {what}"))?;
        }
        proxy.post(&format!("/api/v1/admin/{what}"), &[], "").await?.success()?;
    }
    for spans in &all {
        eventually(LIMIT, || spans.check_kept(&proxy)).await?;
    }
    println!("{} spans are there once", all.iter().map(|spans| spans.taken).sum::<u64>());
    Ok(())
}
