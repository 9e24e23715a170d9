//! Network partitions: full, from the other data nodes only, from the metadata group only, and one-way.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{Client, eventually};

use super::network::{FAULT, NetCluster};
use super::oracle::{Writer, acknowledges, written};
use super::{LIMIT, healthy};

/// The connections that a partition blocks.
#[derive(Clone, Copy, Debug)]
pub(super) enum Partition {
    /// A data node is isolated from all processes.
    Whole,
    /// A data node is isolated from the other data nodes only.
    DataOnly,
    /// A data node is isolated from the metadata group only.
    MetadataOnly,
    /// Packets from one data node to the other data nodes are dropped.
    OneWay,
    /// A metadata member is isolated from all processes.
    Member,
}

impl Partition {
    pub(super) const ALL: [Self; 5] =
        [Self::Whole, Self::DataOnly, Self::MetadataOnly, Self::OneWay, Self::Member];

    fn begin(self, cluster: &NetCluster) -> Result<()> {
        let of = |begin: &[&str]| cluster.others("querier-2", begin);
        match self {
            Self::Whole => cluster.part("querier-2", &of(&["metadata", "querier", "ingester", "proxy"])),
            Self::DataOnly => cluster.part("querier-2", &of(&["querier"])),
            Self::MetadataOnly => cluster.part("querier-2", &of(&["metadata"])),
            Self::OneWay => of(&["querier"]).iter().try_for_each(|other| cluster.cut("querier-2", other)),
            Self::Member => {
                let all = ["metadata", "querier", "ingester", "proxy"];
                cluster.part("metadata-1", &cluster.others("metadata-1", &all))
            }
        }
    }
}

/// Checks throughout a partition that each acknowledged write is visible to the next query, unless that query
/// fails or has a warning.
async fn reads_what_was_acknowledged(ingester: &Client, proxy: &Client, marker: &str) -> Result<()> {
    let began = Instant::now();
    let mut round = 0_u32;
    while began.elapsed() < FAULT {
        round += 1;
        if ingester.import(&format!("{marker} {round}\n")).await.is_err() {
            continue;
        }
        let parameters = [("query", marker)];
        let answer = proxy.post_form("/api/v1/query", &parameters).await?;
        let body = answer.json()?;
        let complete = answer.status == 200 && body.get("warnings").is_none();
        let value = &body["data"]["result"][0]["value"][1];
        ensure!(!complete || *value == round.to_string().as_str(), "{round} was acknowledged: {body}");
    }
    ensure!(round > 0, "nothing was tried");
    Ok(())
}

/// Applies and heals each of `partitions` in turn, under load.
pub(super) async fn run(partitions: &[Partition]) -> Result<()> {
    let cluster = NetCluster::start().await?;
    let (ingester, proxy) = (cluster.client("ingester-1")?, cluster.client("proxy-1")?);
    let metadata = cluster.metadata_addresses();
    let writer = Writer::start(ingester.clone());
    eventually(LIMIT, || written(proxy.clone())).await?;
    for (round, partition) in partitions.iter().enumerate() {
        partition.begin(&cluster)?;
        eventually(LIMIT, || acknowledges(&ingester)).await.with_context(|| format!("{partition:?}"))?;
        let marker = format!("partition_{round}");
        reads_what_was_acknowledged(&ingester, &proxy, &marker)
            .await
            .with_context(|| format!("{partition:?}"))?;
        cluster.mend()?;
        eventually(LIMIT, || healthy(&metadata)).await.with_context(|| format!("after {partition:?}"))?;
    }
    writer.finish().await?.check_kept(&proxy).await
}

/// Without root, the test that pauses a process approximates a partition.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs networks of its own; make test runs it for root"]
async fn a_data_node_in_its_own_network_is_left_out_when_cut_off_and_comes_back() -> Result<()> {
    run(&[Partition::Whole, Partition::OneWay]).await
}
