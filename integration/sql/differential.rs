//! Compares SQL results with DuckDB's, on one process and on three data nodes. The data, the queries and the
//! comparison are in `integration/clients/sql_differential`.

use anyhow::{Result, ensure};
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess};

use super::support::BINARY;
use crate::api::otel_sdk::run_script;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Python clients"]
async fn results_equal_duckdb_with_and_without_pushdown() -> Result<()> {
    let topology =
        ClusterTopology { metadata: 1, shards: 7, replicas: 1, min_insync: 1, ..ClusterTopology::default() };
    let (single, cluster) = tokio::try_join!(
        SingleProcess::builder(BINARY).flags(["--shards=4"]).start(),
        LocalCluster::start(BINARY, &topology),
    )?;
    let single_url = single.client().url("");
    let cluster_urls = format!("{},{}", cluster.proxy()?.url(""), cluster.ingester()?.url(""));
    let summary = run_script("sql_differential/run.py", &["load,check", &single_url, &cluster_urls])?;
    ensure!(summary["queries"].as_u64() >= Some(110), "{summary}");
    Ok(())
}
