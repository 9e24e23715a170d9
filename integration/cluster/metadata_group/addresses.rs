//! With a wrong `--metadata` address, every role reports the address and the error in its log and its
//! readiness endpoint.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{Client, LocalCluster, Shape, eventually};

use super::{BINARY, LIMIT, fails};

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_metadata_address_is_told_by_every_role() -> Result<()> {
    let shape =
        Shape { metadata: 1, data_nodes: 1, replicas: 1, min_insync: 1, shards: 2, ..Shape::default() };
    let mut cluster = LocalCluster::start(BINARY, &shape).await?;
    let address = |cluster: &LocalCluster, name: &str, rpc: bool| -> Result<String> {
        let member = cluster.member(name)?;
        if rpc { member.rpc.clone().context("no address") } else { Ok(member.http.clone()) }
    };
    // A closed port, an HTTP port, and the RPC port of another role.
    let nobody = "127.0.0.1:9".to_owned();
    let wrong = [
        (nobody, "Connection refused"),
        (address(&cluster, "metadata-1", false)?, "another kind of port"),
        (address(&cluster, "querier-1", true)?, "another kind of port"),
    ];
    for (address, back) in &wrong {
        let asked = Instant::now();
        let said = fails(&["status", "--metadata", address]).await?;
        ensure!(said.contains(address.as_str()) && said.contains(back), "{said}");
        ensure!(asked.elapsed() < LIMIT / 2, "it asked for {:?}", asked.elapsed());
        for name in ["ingester-1", "proxy-1"] {
            tell(&mut cluster, name, address, back).await?;
        }
    }
    for (address, back) in &wrong[..2] {
        tell(&mut cluster, "querier-1", address, back).await?;
    }
    // A wrong address is skipped if the list also has correct ones.
    let mixed = format!("--metadata={},{}", wrong[1].0, cluster.metadata_addresses());
    cluster.kill("querier-1").await?;
    for name in ["querier-1", "ingester-1", "proxy-1"] {
        if name != "querier-1" {
            cluster.kill(name).await?;
        }
        cluster.restart_with(name, &[], &[&mixed]).await.with_context(|| format!("{name} with {mixed}"))?;
    }

    // The address belongs to a member of another cluster.
    let other = LocalCluster::start(BINARY, &shape).await?;
    let strange = other.metadata_addresses();
    cluster.kill("querier-1").await?;
    cluster.start_again("querier-1", &[], &[&format!("--metadata={strange}")])?;
    cluster.process("querier-1")?.wait_ended(LIMIT).await?;
    let log = cluster.process("querier-1")?.log();
    ensure!(log.contains("the caller belongs to cluster"), "{log}");
    let mixed = format!("--metadata={strange},{}", cluster.metadata_addresses());
    cluster.restart_with("querier-1", &[], &[&mixed]).await
}

/// Restarts a process with a wrong address, and checks that its readiness endpoint and its log report
/// `expected_error`.
async fn tell(cluster: &mut LocalCluster, name: &str, address: &str, back: &str) -> Result<()> {
    cluster.kill(name).await?;
    cluster.start_again(name, &[], &[&format!("--metadata={address}")])?;
    let http = Client::new(&cluster.member(name)?.http);
    eventually(LIMIT, || async {
        let ready = http.get("/health/ready", &[]).await?;
        let text = ready.text();
        ensure!(ready.status == 503 && text.contains(address) && text.contains(back), "{text}");
        Ok(())
    })
    .await
    .with_context(|| format!("{name} with {address}"))?;
    let wanted = format!("{address}: ");
    let cluster = &*cluster;
    let log = cluster.data_dir().join(format!("{name}.log"));
    eventually(LIMIT, || async {
        let log = std::fs::read_to_string(&log)?;
        ensure!(log.contains(&wanted) && log.contains(back), "{log}");
        Ok(())
    })
    .await
}
