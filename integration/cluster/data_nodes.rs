//! Data node operations: querying the last surviving node, replacing a lost node, draining with little free
//! disk space, and stopping drained nodes in a local cluster.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_testkit::{Client, LocalCluster, RemoteSeries, Shape, eventually};

use crate::faults::oracle::{SERIES, Writer, acknowledges, now_ms, written};
use crate::faults::{healthy, status, tricord};

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
const LIMIT: Duration = Duration::from_secs(90);

/// Checks that the last of three nodes returns `expected` series, and that the response reports shards that
/// may be stale.
///
/// Not every shard is reported. If one failed node left a shard's in-sync set before the second failure was
/// detected, the other nodes cannot have accepted newer writes for that shard.
async fn survivor_answers(proxy: &Client, expected: usize) -> Result<()> {
    let answer = proxy.post_form("/api/v1/query", &[("query", "count(probe)")]).await?.success()?;
    let behind = answer.headers.get("x-tricord-behind-shards").cloned();
    let body = answer.json()?;
    ensure!(body["data"]["result"][0]["value"][1] == expected.to_string().as_str(), "{body}");
    ensure!(behind.is_some(), "{body}");
    ensure!(body["warnings"].to_string().contains("may lack the newest writes"), "{body}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_of_three_data_nodes_answers_and_says_what_that_is_worth() -> Result<()> {
    let mut cluster = LocalCluster::start(BINARY, &Shape::default()).await?;
    let (ingester, proxy) = (cluster.ingester()?, cluster.proxy()?);
    let writer = Writer::start(ingester.clone());
    eventually(LIMIT, || written(proxy.clone())).await?;
    eventually(LIMIT, || acknowledges(&ingester)).await?;
    let two = ["querier-1", "querier-3"];
    for node in two {
        cluster.process(node)?.signal(rustix::process::Signal::KILL)?;
    }
    eventually(LIMIT, || survivor_answers(&proxy, SERIES * 4)).await?;
    let deny = [("query", "count(probe)"), ("partial_response", "deny")];
    let denied = proxy.post_form("/api/v1/query", &deny).await?;
    ensure!(denied.status == 503, "denied with {}: {}", denied.status, denied.text());
    let url = format!("http://{}", cluster.member("proxy-1")?.http);
    let query = ["query", "--url", &url, "count(probe)"];
    let refused = tricord(&query).await.err().context("it is taken for whole")?.to_string();
    ensure!(refused.contains("perhaps the newest writes of shards"), "{refused}");
    tricord(&[&query[..], &["--allow-partial"]].concat()).await?;
    for node in two {
        cluster.process(node)?.wait_ended(LIMIT).await?;
        cluster.start_again(node, &[], &[])?;
    }
    let written = writer.finish().await?;
    eventually(LIMIT, || written.check_kept(&proxy)).await
}

/// Mounts a 64 MiB tmpfs on the directory `$1`, leaves `$2` KiB of it free, and runs the remaining arguments
/// as a command.
const SMALL_DISK: &str = r#"
    dir=$1 free=$2; shift 2
    mount -t tmpfs -o size=64m tmpfs "$dir" || exit 1
    head -c $(( (65536 - free) * 1024 )) /dev/zero > "$dir/others-data"
    exec "$@"
"#;

/// Writes incompressible samples to all shards, so that the replicas use significant disk space.
async fn fill(client: &Client) -> Result<()> {
    let start_ms = now_ms() - 600_000;
    for part in 0..10_i64 {
        let series = |n: u64| {
            let series = RemoteSeries::new("bulk", &[("n", &n.to_string())]);
            (0..200_i64).fold(series, |series, at| {
                let serial = (part * 200 + at) as u64;
                let value = (n * 1_000_003 + serial).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 11;
                series.at(start_ms + serial as i64 * 100, value as f64)
            })
        };
        let series: Vec<RemoteSeries> = (0..200).map(series).collect();
        eventually(LIMIT, || client.remote_write(&series)).await?;
    }
    Ok(())
}

fn notes(view: &Value) -> String {
    format!("{} {}", view["headline"], view["notes"])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_node_is_replaced_at_a_word_and_a_drain_fills_no_disk() -> Result<()> {
    let flags = vec!["--own-telemetry=false".to_owned(), "--ingester-limits-named-rate=0".to_owned()];
    let shape = Shape { data_nodes: 4, flags, ..Shape::default() };
    let mut cluster = LocalCluster::start(BINARY, &shape).await?;
    let (ingester, proxy, metadata) = (cluster.ingester()?, cluster.proxy()?, cluster.metadata_addresses());
    fill(&ingester).await?;
    let writer = Writer::at_rate(ingester.clone(), 500.0);
    eventually(LIMIT, || written(proxy.clone())).await?;
    let of = |name: &str| cluster.member(name).map(|member| member.id.to_string());
    let (first, lost) = (of("querier-1")?, of("querier-4")?);
    let gone = |node: String| {
        let metadata = metadata.clone();
        async move { tricord(&["cluster", "gone", &node, "--metadata", &metadata]).await }
    };
    let refused = gone(first.clone()).await.err().context("it lives")?.to_string();
    ensure!(refused.contains("is alive") && refused.contains("drain"), "{refused}");

    // Replace a node's disk with an empty one that has little free space.
    cluster.kill("querier-4").await?;
    let dir = cluster.data_dir().join("querier-4");
    std::fs::remove_dir_all(&dir)?;
    std::fs::create_dir(&dir)?;
    let dir = dir.display().to_string();
    let by = ["unshare", "--map-root-user", "--mount", "sh", "-c", SMALL_DISK, "sh", &dir, "8000"];
    cluster.start_again("querier-4", &by, &[])?;
    eventually(LIMIT, async || {
        let view = status(&metadata).await?;
        let nodes = view["nodes"].as_array().context("nodes")?;
        ensure!(nodes.len() == 5, "the new node is not there yet");
        let new = nodes.iter().find(|node| node["disk_total_bytes"] == 64 << 20).context("its disk")?;
        ensure!(new["disk_room_bytes"].as_u64().is_some_and(|room| room < 4 << 20), "{new}");
        ensure!(notes(&view).contains(&format!("`tricord cluster gone {lost}`")), "{}", notes(&view));
        ensure!(notes(&view).contains("is nearly full"), "{}", notes(&view));
        Ok(())
    })
    .await?;
    let said = gone(lost.clone()).await?;
    ensure!(said.contains("copies are made on other data nodes now"), "{said}");
    eventually(LIMIT, || healthy(&metadata)).await.context("copies are made elsewhere at once")?;

    // Only the node with the small disk could receive the replicas of a drained node.
    let drain = ["cluster", "drain", &first, "--no-wait", "--metadata", &metadata];
    let refused = tricord(&drain).await.err().context("it does not fit")?.to_string();
    ensure!(refused.contains("fit on no other data node") && refused.contains("has room for"), "{refused}");
    healthy(&metadata).await?;
    let written = writer.finish().await?;
    written.check_kept(&proxy).await
}

/// Returns the name, node ID and process ID of each data node in `cluster.json`.
fn listed(dir: &Path) -> Result<Vec<(String, u64, u64)>> {
    let list: Value = serde_json::from_slice(&std::fs::read(dir.join("cluster.json"))?)?;
    let of = |one: &Value| {
        let name = one["name"].as_str()?.to_owned();
        name.starts_with("querier").then_some((name, one["id"].as_u64()?, one["pid"].as_u64()?))
    };
    Ok(list.as_array().context("a list")?.iter().filter_map(of).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_local_cluster_leaves_drained_nodes_off() -> Result<()> {
    let shape = Shape { data_nodes: 4, restarts: true, ..Shape::default() };
    let mut cluster = LocalCluster::start(BINARY, &shape).await?;
    let (dir, metadata) = (cluster.data_dir(), cluster.metadata_addresses());
    let before = listed(&dir)?;
    let ids = before.iter().map(|(name, id, _)| (name.as_str(), *id)).collect::<Vec<_>>();
    ensure!(ids == [("querier-1", 1), ("querier-2", 2), ("querier-3", 3), ("querier-4", 4)], "{ids:?}");
    tricord(&["cluster", "drain", "2", "--wait-s", "60", "--metadata", &metadata]).await?;
    cluster.process("querier-2")?.signal(rustix::process::Signal::TERM)?;
    let names = |list: &[(String, u64, u64)]| list.iter().map(|(name, ..)| name.clone()).collect::<Vec<_>>();
    let left = ["querier-1", "querier-3", "querier-4"];
    eventually(LIMIT, async || {
        let now = names(&listed(&dir)?);
        ensure!(now == left, "{now:?}");
        Ok(())
    })
    .await
    .context("it is drained and was switched off")?;
    // A node that crashes without being drained is restarted.
    cluster.kill("querier-3").await?;
    eventually(LIMIT, async || {
        let now = listed(&dir)?;
        ensure!(names(&now) == left && now[1].2 != before[2].2, "{now:?}");
        Ok(())
    })
    .await?;
    cluster.terminate().await?;
    cluster.restart_all().await?;
    let now = names(&listed(&dir)?);
    ensure!(now == left, "after a restart of the whole: {now:?}");
    Ok(())
}
