//! A rolling upgrade from the previous release under load, with crashes while versions are mixed, and in an order of
//! roles that the manual does not recommend. `bench/rehearsal/rollback.py` tests the documented procedure.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, eventually};

use super::log_oracle::write_probe_lines;
use super::oracle::{OracleWriter, check_readable, write_probe};
use super::{BINARY, TIMEOUT, check_healthy, ingester_and_proxy};

/// Checks that a query succeeds without warnings.
async fn check_complete_query(proxy: &TestClient) -> Result<()> {
    let response =
        proxy.post_form("/api/v1/query", &[("query", "count(serial)")]).await?.success()?.json()?;
    ensure!(response.get("warnings").is_none(), "unexpected warnings although replicas remain: {response}");
    Ok(())
}

/// Restarts the ingester and the proxy.
async fn restart_stateless_roles(cluster: &mut LocalCluster) -> Result<()> {
    for name in ["ingester-1", "proxy-1"] {
        cluster.process(name)?.terminate(Duration::from_secs(60)).await?;
        cluster.restart(name).await?;
    }
    Ok(())
}

/// `SOAK_OLD_BINARY` is the path of the previous release.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak test; needs SOAK_OLD_BINARY"]
async fn upgrades_in_any_order_despite_crashes() -> Result<()> {
    let old_binary = std::env::var("SOAK_OLD_BINARY").context("SOAK_OLD_BINARY is not set")?;
    for (stateless_first, order) in [(false, ["metadata", "querier"]), (true, ["querier", "metadata"])] {
        let mut cluster = LocalCluster::start(&old_binary, &ClusterTopology::default()).await?;
        let (ingester, proxy) = ingester_and_proxy(&cluster)?;
        let metadata = cluster.metadata_addresses();
        cluster.set_binary(BINARY);
        if stateless_first {
            restart_stateless_roles(&mut cluster).await?;
        }
        let writer = OracleWriter::start(ingester.clone()).await?;
        eventually(TIMEOUT, || check_readable(proxy.clone())).await?;

        for name in order.iter().flat_map(|role| (1..=3).map(move |n| format!("{role}-{n}"))) {
            eventually(TIMEOUT, || check_healthy(&metadata))
                .await
                .with_context(|| format!("before {name}"))?;
            cluster.process(&name)?.terminate(Duration::from_secs(60)).await?;
            eventually(TIMEOUT, || write_probe(&ingester))
                .await
                .with_context(|| format!("without {name}"))?;
            check_complete_query(&proxy).await?;
            cluster.restart(&name).await?;
            // A cluster with mixed versions must also survive a crash.
            if name.ends_with('2') {
                eventually(TIMEOUT, || check_healthy(&metadata))
                    .await
                    .with_context(|| format!("after {name}"))?;
                cluster.kill(&name).await?;
                eventually(TIMEOUT, || write_probe(&ingester))
                    .await
                    .with_context(|| format!("after killing {name}"))?;
                cluster.restart(&name).await?;
            }
        }

        eventually(TIMEOUT, || check_healthy(&metadata)).await?;
        let ack_log = writer.finish().await?;
        println!("{order:?}: {} samples, {} writes rejected", ack_log.sample_count(), ack_log.errors.len());
        let is_retryable = |error: &String| error.contains("503") || error.contains("429");
        ensure!(ack_log.errors.iter().all(is_retryable), "{:?}", ack_log.errors);

        restart_stateless_roles(&mut cluster).await?;
        eventually(TIMEOUT, || ack_log.check_stored(&proxy)).await?;
        write_probe(&ingester).await?;
        write_probe_lines(&ingester).await?;
    }
    Ok(())
}
