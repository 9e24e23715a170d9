//! Compares SQL results with DuckDB's, on one process and on three data nodes, and generated expressions with
//! PostgreSQL's. The scripts are `sql_differential` and `postgres_differential` in `integration/clients`.

use anyhow::{Result, ensure};
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess, env_number, free_ports};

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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and the Python clients"]
async fn generated_expressions_equal_postgres() -> Result<()> {
    let [port] = free_ports::<1>()?;
    let flags = [format!("--postgres-listen=127.0.0.1:{port}")];
    let _tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;

    let url = format!("--tricord=postgresql://postgres@127.0.0.1:{port}/default");
    let seed = format!("--seed={}", env_number("SQL_EXPRESSION_SEED", 1_u64));
    let count = format!("--count={}", env_number("SQL_EXPRESSION_COUNT", 10_000_u64));
    let summary = run_script("postgres_differential/run.py", &[&url, &seed, &count])?;
    ensure!(summary["entry_equal"].as_u64() > Some(0), "{summary}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and the Python clients"]
async fn generated_queries_equal_postgres() -> Result<()> {
    let [port] = free_ports::<1>()?;
    let flags = [format!("--postgres-listen=127.0.0.1:{port}"), "--shards=3".to_owned()];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;

    let count = env_number("SQL_QUERY_COUNT", 300_u64);
    let arguments = [
        format!("--tricord=postgresql://postgres@127.0.0.1:{port}/default"),
        format!("--write-url={}", tricord.client().url("")),
        format!("--seed={}", env_number("SQL_QUERY_SEED", 1_u64)),
        format!("--count={count}"),
    ];
    let summary =
        run_script("postgres_differential/run_queries.py", &arguments.each_ref().map(String::as_str))?;
    ensure!(summary["equal"].as_u64() >= Some(count * 97 / 100), "{summary}");
    Ok(())
}
