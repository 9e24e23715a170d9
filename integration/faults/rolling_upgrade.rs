//! A rolling upgrade from an older version to this one, one process at a time and under load.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{Client, LocalCluster, Shape, eventually};

use super::log_oracle::acknowledges_lines;
use super::oracle::{Writer, acknowledges, written};
use super::{BINARY, LIMIT, faces, healthy};

/// Checks that a query succeeds without warnings.
async fn answers(proxy: &Client) -> Result<()> {
    let answer = proxy.post_form("/api/v1/query", &[("query", "count(serial)")]).await?.success()?.json()?;
    ensure!(answer.get("warnings").is_none(), "copies remain, yet {answer}");
    Ok(())
}

/// Restarts the ingester and the proxy.
async fn replace_faces(cluster: &mut LocalCluster) -> Result<()> {
    for name in ["ingester-1", "proxy-1"] {
        cluster.process(name)?.terminate(Duration::from_secs(60)).await?;
        cluster.restart(name).await?;
    }
    Ok(())
}

/// `SOAK_OLD_BINARY` is the path of the older binary. If the ingester and the proxy are upgraded first, log
/// lines reach data nodes that may not support logs. Clients must then get retryable errors until all nodes
/// are upgraded.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an older build: SOAK_OLD_BINARY=… make soak"]
async fn an_older_build_is_replaced_under_load() -> Result<()> {
    let old = std::env::var("SOAK_OLD_BINARY").context("SOAK_OLD_BINARY names no older build")?;
    for (faces_first, order) in [(false, ["metadata", "querier"]), (true, ["querier", "metadata"])] {
        let mut cluster = LocalCluster::start(&old, &Shape::default()).await?;
        let (ingester, proxy) = faces(&cluster)?;
        let metadata = cluster.metadata_addresses();
        cluster.use_binary(BINARY);
        let writer = if faces_first {
            replace_faces(&mut cluster).await?;
            Writer::start(ingester.clone())
        } else {
            Writer::of_samples(ingester.clone())
        };
        eventually(LIMIT, || written(proxy.clone())).await?;
        for name in order.iter().flat_map(|role| (1..=3).map(move |n| format!("{role}-{n}"))) {
            eventually(LIMIT, || healthy(&metadata)).await.with_context(|| format!("before {name}"))?;
            cluster.process(&name)?.terminate(Duration::from_secs(60)).await?;
            eventually(LIMIT, || acknowledges(&ingester)).await.with_context(|| format!("without {name}"))?;
            answers(&proxy).await?;
            cluster.restart(&name).await?;
            // A cluster with mixed versions must also survive a crash.
            if name.ends_with('2') {
                eventually(LIMIT, || healthy(&metadata)).await.with_context(|| format!("after {name}"))?;
                cluster.kill(&name).await?;
                eventually(LIMIT, || acknowledges(&ingester))
                    .await
                    .with_context(|| format!("{name} died"))?;
                cluster.restart(&name).await?;
            }
        }
        eventually(LIMIT, || healthy(&metadata)).await?;
        if faces_first {
            eventually(LIMIT, || acknowledges_lines(&ingester)).await.context("log lines at the end")?;
        }
        let written = writer.finish().await?;
        println!("{order:?}: {} samples, {} refused", written.samples(), written.refusals.len());
        let retryable = |why: &&String| why.contains("503") || why.contains("429");
        ensure!(written.refusals.iter().all(|why| retryable(&why)), "{:?}", written.refusals);
        replace_faces(&mut cluster).await?;
        eventually(LIMIT, || written.check_kept(&proxy)).await?;
        acknowledges(&ingester).await?;
        acknowledges_lines(&ingester).await?;
    }
    Ok(())
}
