//! With a wrong `--metadata` address, every role reports the address and the error in its log and its
//! readiness endpoint.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, eventually};

use super::{BINARY, TIMEOUT, expect_failure};

#[tokio::test(flavor = "multi_thread")]
async fn every_role_reports_wrong_metadata_address() -> Result<()> {
    let topology = ClusterTopology {
        metadata: 1,
        data_nodes: 1,
        replicas: 1,
        min_insync: 1,
        shards: 2,
        ..ClusterTopology::default()
    };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let address = |cluster: &LocalCluster, name: &str, is_rpc: bool| -> Result<String> {
        let member = cluster.member(name)?;
        if is_rpc { member.rpc.clone().context("no address") } else { Ok(member.http.clone()) }
    };
    // A closed port, an HTTP port, and the RPC port of another role.
    let closed_port = "127.0.0.1:9".to_owned();
    let wrong_addresses = [
        (closed_port, "Connection refused"),
        (address(&cluster, "metadata-1", false)?, "another kind of port"),
        (address(&cluster, "querier-1", true)?, "another kind of port"),
    ];
    for (address, expected_error) in &wrong_addresses {
        let started = Instant::now();
        let printed = expect_failure(&["status", "--metadata", address]).await?;
        ensure!(printed.contains(address.as_str()) && printed.contains(expected_error), "{printed}");
        ensure!(started.elapsed() < TIMEOUT / 2, "the command took {:?}", started.elapsed());
        for name in ["ingester-1", "proxy-1"] {
            check_role_reports_error(&mut cluster, name, address, expected_error).await?;
        }
    }
    for (address, expected_error) in &wrong_addresses[..2] {
        check_role_reports_error(&mut cluster, "querier-1", address, expected_error).await?;
    }
    // A wrong address is skipped if the list also has correct ones.
    let mixed = format!("--metadata={},{}", wrong_addresses[1].0, cluster.metadata_addresses());
    cluster.kill("querier-1").await?;
    for name in ["querier-1", "ingester-1", "proxy-1"] {
        if name != "querier-1" {
            cluster.kill(name).await?;
        }
        cluster.restart_with(name, &[], &[&mixed]).await.with_context(|| format!("{name} with {mixed}"))?;
    }

    // The address belongs to a member of another cluster.
    let other_cluster = LocalCluster::start(BINARY, &topology).await?;
    let foreign_metadata = other_cluster.metadata_addresses();
    cluster.kill("querier-1").await?;
    cluster.respawn("querier-1", &[], &[&format!("--metadata={foreign_metadata}")])?;
    cluster.process("querier-1")?.wait_for_exit(TIMEOUT).await?;
    let log = cluster.process("querier-1")?.log();
    ensure!(log.contains("the caller belongs to cluster"), "{log}");
    let mixed = format!("--metadata={foreign_metadata},{}", cluster.metadata_addresses());
    cluster.restart_with("querier-1", &[], &[&mixed]).await
}

/// Restarts a process with a wrong address, and checks that its readiness endpoint and its log report
/// `expected_error`.
async fn check_role_reports_error(
    cluster: &mut LocalCluster,
    name: &str,
    address: &str,
    expected_error: &str,
) -> Result<()> {
    cluster.kill(name).await?;
    cluster.respawn(name, &[], &[&format!("--metadata={address}")])?;
    let http = TestClient::new(&cluster.member(name)?.http);
    eventually(TIMEOUT, || async {
        let ready = http.get("/health/ready", &[]).await?;
        let text = ready.text();
        ensure!(ready.status == 503 && text.contains(address) && text.contains(expected_error), "{text}");
        Ok(())
    })
    .await
    .with_context(|| format!("{name} with {address}"))?;
    let address_prefix = format!("{address}: ");
    let cluster = &*cluster;
    let log = cluster.data_dir().join(format!("{name}.log"));
    eventually(TIMEOUT, || async {
        let log = std::fs::read_to_string(&log)?;
        ensure!(log.contains(&address_prefix) && log.contains(expected_error), "{log}");
        Ok(())
    })
    .await
}
