//! Network partitions: full, from the other data nodes only, from one other role only, and one-way.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{TestClient, eventually};

use super::network::{NamespacedCluster, PARTITION_DURATION};
use super::oracle::{OracleWriter, check_readable, write_probe};
use super::{TIMEOUT, check_healthy, find_primary};

/// The connections that a partition blocks.
#[derive(Clone, Copy, Debug)]
pub(super) enum PartitionKind {
    /// A data node is isolated from all processes.
    Full,
    /// A data node is isolated from the other data nodes only.
    DataOnly,
    /// A data node is isolated from the metadata group only.
    MetadataOnly,
    /// A data node is isolated from the ingester and the proxy only.
    ClientsOnly,
    /// Packets from one data node to the other data nodes are dropped.
    OneWay,
    /// A metadata member is isolated from all processes.
    MetadataMember,
}

impl PartitionKind {
    pub(super) const ALL: [Self; 6] = [
        Self::Full,
        Self::DataOnly,
        Self::MetadataOnly,
        Self::ClientsOnly,
        Self::OneWay,
        Self::MetadataMember,
    ];

    fn apply(self, cluster: &NamespacedCluster) -> Result<()> {
        let peers = |prefixes: &[&str]| cluster.other_processes("querier-2", prefixes);
        match self {
            Self::Full => {
                cluster.partition("querier-2", &peers(&["metadata", "querier", "ingester", "proxy"]))
            }
            Self::DataOnly => cluster.partition("querier-2", &peers(&["querier"])),
            Self::MetadataOnly => cluster.partition("querier-2", &peers(&["metadata"])),
            Self::ClientsOnly => cluster.partition("querier-2", &peers(&["ingester", "proxy"])),
            Self::OneWay => {
                peers(&["querier"]).iter().try_for_each(|other| cluster.block_one_way("querier-2", other))
            }
            Self::MetadataMember => {
                let all = ["metadata", "querier", "ingester", "proxy"];
                cluster.partition("metadata-1", &cluster.other_processes("metadata-1", &all))
            }
        }
    }
}

/// Checks throughout a partition that each acknowledged write is visible to the next query, unless that query
/// fails or has a warning.
async fn check_read_your_writes(ingester: &TestClient, proxy: &TestClient, marker: &str) -> Result<()> {
    let started = Instant::now();
    let mut round = 0_u32;
    while started.elapsed() < PARTITION_DURATION {
        round += 1;
        if ingester.import(&format!("{marker} {round}\n")).await.is_err() {
            continue;
        }
        let parameters = [("query", marker)];
        let response = proxy.post_form("/api/v1/query", &parameters).await?;
        let body = response.json()?;
        let complete = response.status == 200 && body.get("warnings").is_none();
        let value = &body["data"]["result"][0]["value"][1];
        ensure!(
            !complete || *value == round.to_string().as_str(),
            "value {round} was acknowledged, but the query returned {body}"
        );
    }
    ensure!(round > 0, "no write was attempted");
    Ok(())
}

/// Applies and heals each of `partitions` in turn, under load.
pub(super) async fn run_partitions(partitions: &[PartitionKind]) -> Result<()> {
    let cluster = NamespacedCluster::start().await?;
    let (ingester, proxy) = (cluster.client("ingester-1")?, cluster.client("proxy-1")?);
    let metadata = cluster.metadata_addresses();
    let writer = OracleWriter::start(ingester.clone()).await?;
    eventually(TIMEOUT, || check_readable(proxy.clone())).await?;
    let victim = cluster.rpc_address("querier-2")?;
    for (round, partition) in partitions.iter().enumerate() {
        eventually(TIMEOUT, || find_primary(&metadata, &victim)).await?;
        partition.apply(&cluster)?;
        eventually(TIMEOUT, || write_probe(&ingester)).await.with_context(|| format!("{partition:?}"))?;
        let marker = format!("partition_{round}");
        check_read_your_writes(&ingester, &proxy, &marker).await.with_context(|| format!("{partition:?}"))?;
        cluster.heal()?;
        eventually(TIMEOUT, || check_healthy(&metadata))
            .await
            .with_context(|| format!("after {partition:?}"))?;
    }
    writer.finish().await?.check_stored_when_leased(&proxy).await
}

/// Needs root. Without root, `paused_node_is_fenced_after_resuming` is the closest substitute.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs network namespaces"]
async fn data_node_in_its_own_network_survives_partitions() -> Result<()> {
    run_partitions(&[PartitionKind::OneWay, PartitionKind::ClientsOnly, PartitionKind::Full]).await
}
