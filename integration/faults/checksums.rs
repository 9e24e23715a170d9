//! A replica whose data differs from that of the others, although all of its files pass their checks.

use std::path::Path;

use anyhow::{Result, bail, ensure};
use tricord_model::time_units::DAY_MS;
use tricord_testkit::{ClusterTopology, LocalCluster, RemoteSeries, TestClient, eventually};

use super::oracle::{OracleWriter, check_readable, now_ms};
use super::{BINARY, TIMEOUT, check_healthy, ingester_and_proxy};

const VALUE: f64 = 1234.5678;
/// The CRC32C polynomial. Flipping these bits in a WAL record leaves its checksum unchanged.
const CRC_POLYNOMIAL: u64 = 0x1_05EC_76F1;

/// Changes the sample with [`VALUE`] in the WAL of a stopped node.
fn alter_sample(node: &Path) -> Result<()> {
    for entry in std::fs::read_dir(node.join("store/log"))? {
        let path = entry?.path();
        let mut bytes = std::fs::read(&path)?;
        if let Some(offset) = bytes.windows(8).position(|window| window == VALUE.to_le_bytes()) {
            bytes[offset..offset + 8].copy_from_slice(&(VALUE.to_bits() ^ CRC_POLYNOMIAL).to_le_bytes());
            return Ok(std::fs::write(path, bytes)?);
        }
    }
    bail!("the sample is not in the WAL")
}

#[tokio::test(flavor = "multi_thread")]
async fn diverged_replica_is_found_and_repaired_under_writes() -> Result<()> {
    let mut topology = ClusterTopology { metadata: 1, shards: 1, ..ClusterTopology::default() };
    topology.flags.push("--querier-checksum-interval=200ms".to_owned());
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (ingester, proxy) = ingester_and_proxy(&cluster)?;
    let metadata = cluster.metadata_addresses();
    eventually(TIMEOUT, || check_healthy(&metadata)).await?;

    let time_ms = now_ms() - DAY_MS;
    ingester
        .remote_write(&[RemoteSeries::new("balance", &[("job", "bank")]).with_sample(time_ms, VALUE)])
        .await?;
    eventually(TIMEOUT, || check_healthy(&metadata)).await?;

    cluster.kill("querier-3").await?;
    alter_sample(&cluster.data_dir().join("querier-3"))?;
    cluster.restart("querier-3").await?;

    let writer = OracleWriter::start(ingester).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;

    let diverged = TestClient::new(&cluster.member("querier-3")?.http);
    let check_repaired = async || {
        // Only flushed data is compared.
        proxy.flush().await?;
        ensure!(diverged.metric_value("tricord_replication_renewed_total").await? > 0.0, "no resync yet");
        check_healthy(&metadata).await
    };
    eventually(TIMEOUT, check_repaired).await?;

    let ack_log = writer.finish().await?;
    eventually(TIMEOUT, || ack_log.check_stored(&proxy)).await?;
    for name in ["querier-1", "querier-2"] {
        let intact = TestClient::new(&cluster.member(name)?.http);
        assert_eq!(intact.metric_value("tricord_replication_renewed_total").await?, 0.0, "{name}");
    }

    // The repaired replica must serve the query.
    eventually(TIMEOUT, || check_healthy(&metadata)).await?;
    cluster.kill("querier-1").await?;
    cluster.kill("querier-2").await?;
    let time_s = (time_ms / 1_000 + 1) as f64;
    assert_eq!(eventually(TIMEOUT, || proxy.value("balance", Some(time_s))).await?, VALUE);
    Ok(())
}
