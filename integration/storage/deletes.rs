//! Tests of deletes: data never reappears after its delete is acknowledged, and data written after the delete
//! is kept.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{
    ClusterTopology, LocalCluster, RemoteSeries, SingleProcess, TestClient, TestStream, eventually,
};

use crate::BINARY;
use crate::faults::oracle::now_ms;

const TIMEOUT: Duration = Duration::from_secs(60);
const ADMIN_API_FLAG: &str = "--proxy-enable-admin-api=true";
const DELETE_SERIES_PATH: &str = "/api/v1/admin/tsdb/delete_series";
const CLEAN_TOMBSTONES_PATH: &str = "/api/v1/admin/tsdb/clean_tombstones";

/// Returns 30 series of one metric, spread over the shards, each with ten samples one second apart.
fn test_series(name: &str, start_ms: i64) -> Vec<RemoteSeries> {
    let build_series = |n: usize| {
        let series = RemoteSeries::new(name, &[("writer", &n.to_string())]);
        (0..10).fold(series, |series, index| series.with_sample(start_ms + index * 1_000, index as f64))
    };
    (0..30).map(build_series).collect()
}

async fn count_samples(client: &TestClient, name: &str) -> Result<usize> {
    let found = client.query(&format!("sum(count_over_time({name}[1h]))"), None).await?;
    found.first().map_or(Ok(0), |(_, count)| count.parse().with_context(|| count.clone()))
}

async fn metric_names(client: &TestClient) -> Result<BTreeSet<String>> {
    let names = client.get_json("/api/v1/label/__name__/values", &[]).await?;
    let names = names["data"].as_array().into_iter().flatten();
    Ok(names.filter_map(|name| name.as_str().map(str::to_owned)).collect())
}

async fn delete_series(client: &TestClient, form: &[(&str, &str)]) -> Result<()> {
    let response = client.post_form(DELETE_SERIES_PATH, form).await?.success()?;
    ensure!(response.status == 204 && response.body.is_empty(), "{}: {}", response.status, response.text());
    Ok(())
}

async fn clean_tombstones(client: &TestClient) -> Result<()> {
    let response = client.post(CLEAN_TOMBSTONES_PATH, &[], "").await?.success()?;
    ensure!(response.status == 204, "{}", response.status);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn deletes_survive_kill_of_single_process() -> Result<()> {
    let mut tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    let rejected = client.post_form(DELETE_SERIES_PATH, &[("match[]", "up")]).await?;
    ensure!(rejected.status == 503 && rejected.text().contains("admin APIs disabled"), "{}", rejected.text());
    tricord.terminate().await?;
    tricord.restart_with(&[ADMIN_API_FLAG]).await?;

    let start_ms = now_ms() - 60_000;
    let other_tenant = tricord.client().with_tenant("other");
    for (client, name) in [(&client, "one"), (&client, "two"), (&client, "three"), (&other_tenant, "one")] {
        client.remote_write(&test_series(name, start_ms)).await?;
    }
    // Delete `one` from the memtable, `two` after a flush, and a part of `three` before and after the flush.
    delete_series(&client, &[("match[]", "one")]).await?;
    let from = ((start_ms + 2_000) as f64 / 1e3).to_string();
    let until = ((start_ms + 3_000) as f64 / 1e3).to_string();
    delete_series(&client, &[("match[]", "three"), ("start", &from), ("end", &until)]).await?;
    client.flush().await?;
    delete_series(&client, &[("match[]", "two"), ("match[]", "nothing")]).await?;
    let from = ((start_ms + 8_000) as f64 / 1e3).to_string();
    delete_series(&client, &[("match[]", "three{writer=~\"1.*\"}"), ("start", &from)]).await?;
    // A write after the delete is kept, even though its timestamps are in the deleted range.
    client.remote_write(&test_series("two", start_ms)[..3]).await?;

    for round in 0..4 {
        let context = || format!("round {round}");
        ensure!(count_samples(&client, "one").await? == 0, "{}", context());
        ensure!(count_samples(&client, "two").await? == 30, "{}", context());
        ensure!(count_samples(&client, "three").await? == 30 * 8 - 11 * 2, "{}", context());
        ensure!(count_samples(&other_tenant, "one").await? == 300, "{}", context());
        ensure!(metric_names(&client).await? == ["three", "two"].map(str::to_owned).into(), "{}", context());
        let listed = client.get("/api/v1/series", &[("match[]", "{__name__=~\"one|two\"}")]).await?;
        ensure!(listed.json()?["data"].as_array().map(Vec::len) == Some(3), "{}", listed.text());
        if round == 2 {
            ensure!(
                client.sum_metric("tricord_querier_tombstones").await? > 0.0,
                "tombstones should exist before cleaning"
            );
            clean_tombstones(&client).await?;
        } else {
            tricord.kill().await?;
            tricord.restart().await?;
        }
    }
    ensure!(
        client.sum_metric("tricord_querier_tombstones").await? == 0.0,
        "tombstones remain after cleaning"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn deletes_survive_any_data_node_failure() -> Result<()> {
    let mut topology = ClusterTopology::default();
    topology.flags.push(ADMIN_API_FLAG.to_owned());
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (ingester, proxy) = (cluster.ingester()?, cluster.proxy()?);
    let start_ms = now_ms() - 60_000;
    for name in ["before", "meanwhile", "kept"] {
        eventually(TIMEOUT, || {
            let (ingester, series) = (ingester.clone(), test_series(name, start_ms));
            async move { ingester.remote_write(&series).await }
        })
        .await?;
    }
    delete_series(&proxy, &[("match[]", "before")]).await?;
    proxy.flush().await?;

    // Each data node in turn misses a delete while it is down, then restarts.
    for (round, node) in ["querier-1", "querier-2", "querier-3"].into_iter().enumerate() {
        cluster.kill(node).await?;
        let selector = format!("meanwhile{{writer=~\"{round}.*\"}}");
        eventually(TIMEOUT, || delete_by_selector(&proxy, &selector))
            .await
            .with_context(|| format!("while {node} is down"))?;
        cluster.restart(node).await.with_context(|| format!("restarting {node}"))?;
    }
    let remaining = 300 - 10 * (0..30).filter(|n: &usize| n.to_string().starts_with(['0', '1', '2'])).count();
    eventually(TIMEOUT, || check_remaining_samples(&proxy, remaining)).await?;

    // With two of three data nodes down, the delete fails with an error that names the shards, and the data
    // is unchanged.
    cluster.kill("querier-1").await?;
    cluster.kill("querier-2").await?;
    let rejected =
        proxy.post_form(DELETE_SERIES_PATH, &[("match[]", "kept"), ("start", "1"), ("end", "2")]).await?;
    ensure!(rejected.status == 503 && rejected.text().contains("shards"), "{}", rejected.text());
    cluster.restart("querier-1").await?;
    cluster.restart("querier-2").await?;
    eventually(TIMEOUT, || check_remaining_samples(&proxy, remaining)).await?;

    cluster.kill_all().await?;
    cluster.restart_all().await?;
    let proxy = cluster.proxy()?;
    eventually(TIMEOUT, || check_remaining_samples(&proxy, remaining))
        .await
        .context("after all processes were killed")?;
    eventually(TIMEOUT, || clean_tombstones(&proxy)).await?;
    eventually(TIMEOUT, || check_remaining_samples(&proxy, remaining)).await.context("after cleaning")?;
    for node in ["querier-1", "querier-2", "querier-3"] {
        let client = TestClient::new(&cluster.member(node)?.http);
        ensure!(client.sum_metric("tricord_querier_tombstones").await? == 0.0, "{node} still has tombstones");
    }
    Ok(())
}

async fn delete_by_selector(proxy: &TestClient, selector: &str) -> Result<()> {
    delete_series(proxy, &[("match[]", selector)]).await
}

/// Checks that the deleted samples are gone and all others exist. `remaining` is the sample count of the
/// partly deleted metric.
async fn check_remaining_samples(proxy: &TestClient, remaining: usize) -> Result<()> {
    proxy.post_form("/api/v1/query", &[("query", "count(kept)")]).await?.success()?;
    // Repeat, because any replica may serve a query.
    for _ in 0..6 {
        let found = [
            count_samples(proxy, "before").await?,
            count_samples(proxy, "meanwhile").await?,
            count_samples(proxy, "kept").await?,
        ];
        ensure!(found == [0, remaining, 300], "sample counts are {found:?}, expected [0, {remaining}, 300]");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn log_records_are_deleted_by_query() -> Result<()> {
    let mut tricord = SingleProcess::builder(BINARY).flags([ADMIN_API_FLAG]).start().await?;
    let client = tricord.client();
    let start_ns = (now_ms() - 60_000) * 1_000_000;
    let lines = (0..10).map(|n| (start_ns + n, format!("user {n} has card {}", n % 2)));
    client.push_logs(&[TestStream::new(&[("app", "shop")]).with_lines(lines)]).await?;
    let count = async |client: &TestClient| -> Result<String> {
        let query = [("query", "sum(count_over_time({app=\"shop\"}[1h]))")];
        let response = client.get_json("/loki/api/v1/query", &query).await?;
        Ok(response["data"]["result"][0]["value"][1].as_str().unwrap_or_default().to_owned())
    };
    ensure!(count(&client).await? == "10", "all records should exist before the delete");
    let start = start_ns.to_string();
    let delete_form = [("query", "{app=\"shop\"} |= \"card 1\""), ("start", &start)];
    let response = client.post_form("/loki/api/v1/delete", &delete_form).await?;
    ensure!(response.status == 204, "{}: {}", response.status, response.text());
    ensure!(count(&client).await? == "5", "half of the records should remain");
    client.flush().await?;
    tricord.kill().await?;
    tricord.restart().await?;
    ensure!(count(&client).await? == "5", "deleted records reappeared after a restart");
    Ok(())
}
