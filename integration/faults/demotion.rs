//! Manual demotion, flapping, and settings that differ between processes.

use anyhow::{Context, Result, ensure};
use tricord_testkit::{ClusterTopology, LocalCluster, eventually};

use super::oracle::write_probe;
use super::{BINARY, TIMEOUT, check_not_in_sync, check_reported, find_primary, run_tricord};

async fn start_cluster(ingesters: u16) -> Result<LocalCluster> {
    LocalCluster::start(
        BINARY,
        &ClusterTopology { metadata: 1, shards: 6, ingesters, ..ClusterTopology::default() },
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_takes_a_node_out_of_service() -> Result<()> {
    let cluster = start_cluster(1).await?;
    let metadata = cluster.metadata_addresses();
    let run =
        async |args: &[&str]| run_tricord(&[&["cluster"], args, &["--metadata", &metadata]].concat()).await;
    let address = cluster.member("querier-1")?.rpc.as_deref().context("no address")?;
    let node = eventually(TIMEOUT, || find_primary(&metadata, address)).await?;
    eventually(TIMEOUT, || run(&["status", "--check"])).await?;

    eventually(TIMEOUT, async || run(&["demote", address]).await).await?;
    check_not_in_sync(&metadata, node).await?;
    check_reported(&metadata, &[address, "an operator"]).await?;
    write_probe(&cluster.ingester()?).await?;
    ensure!(run(&["status", "--check"]).await.is_err());

    let second = run(&["demote", &cluster.member("querier-2")?.id.to_string()]).await;
    ensure!(second.is_err_and(|error| error.to_string().contains("min_insync")));

    run(&["demote", address, "--undo"]).await?;
    eventually(TIMEOUT, || run(&["status", "--check"])).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn flapping_node_stays_out_of_service() -> Result<()> {
    let mut cluster = start_cluster(1).await?;
    let metadata = cluster.metadata_addresses();
    let ingester = cluster.ingester()?;
    let address = cluster.member("querier-1")?.rpc.clone().context("no address")?;
    let node = eventually(TIMEOUT, || find_primary(&metadata, &address)).await?;
    let process = &*cluster.process("querier-1")?;

    eventually(TIMEOUT, async || {
        process.pause()?;
        eventually(TIMEOUT, || check_reported(&metadata, &["is unreachable at"])).await?;
        process.resume()?;
        eventually(TIMEOUT, async || {
            check_reported(&metadata, &["is unreachable at"]).await.err().context("still dead")
        })
        .await?;
        check_reported(&metadata, &[&address, "times in"]).await
    })
    .await?;

    eventually(TIMEOUT, || check_not_in_sync(&metadata, node)).await?;
    write_probe(&ingester).await
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_processes_with_other_settings_or_files() -> Result<()> {
    let mut cluster = start_cluster(2).await?;
    let metadata = cluster.metadata_addresses();
    let dir = cluster.data_dir();
    let rules = |name: &str| dir.join(format!("{name}.yaml"));
    let jobs = |name: &str| dir.join(format!("{name}-jobs.yaml"));
    for name in ["ingester-1", "ingester-2"] {
        std::fs::write(rules(name), "rules: []")?;
        std::fs::write(jobs(name), format!("scrape_configs: [{{job_name: {name}}}]"))?;
        cluster.process(name)?.terminate(TIMEOUT).await?;
        let flags = [
            format!("--log-rules={}", rules(name).display()),
            format!("--ingester-ha-cluster-label={}", name.replace('-', "_")),
            format!("--scrape-config={name}@{}", jobs(name).display()),
        ];
        cluster.restart_with(name, &[], &[&flags[0], &flags[1], &flags[2]]).await?;
    }

    let parts = ["`ingester.ha_cluster_label`", &cluster.member("ingester-2")?.http];
    eventually(TIMEOUT, || check_reported(&metadata, &parts)).await?;
    ensure!(check_reported(&metadata, &["`log_rules`"]).await.is_err(), "only the paths differ");
    ensure!(check_reported(&metadata, &["scrape_config"]).await.is_err(), "the tenants differ");

    std::fs::write(rules("ingester-2"), "rules: [] # edited")?;
    eventually(TIMEOUT, || check_reported(&metadata, &["`log_rules`"])).await
}
