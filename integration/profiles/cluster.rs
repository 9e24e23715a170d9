//! Profile queries return the same results on one process and on a cluster, and across flushes, compactions,
//! kills and restores. Tenants are isolated, and retention and query limits apply.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_model::time_units::{DAY_MS, HOUR_MS};
use tricord_runtime::now_ms;
use tricord_testkit::{
    ClusterTopology, LocalCluster, SingleProcess, TestClient, TestProfile, eventually, profile_push_body,
};

use crate::BINARY;
use crate::faults::{check_healthy, run_tricord};

const TIMEOUT: Duration = Duration::from_secs(90);
const FLAGS: [&str; 2] = ["--own-telemetry=false", "--proxy-enable-admin-api=true"];
const SERVICES: [&str; 2] = ["cart", "pay"];
const PODS: u64 = 6;
/// The number of times that every pod uploads its profiles.
const ROUNDS: u64 = 3;
const SPAN_ID: &str = "00000000000000aa";
const TRACE_ID: &str = "000000000000000000000000000000bb";

/// Profiles of two services, with one round of uploads every 10 seconds from `start_ms`.
#[derive(Clone, Copy)]
struct ProfileFixture {
    start_ms: i64,
}

impl ProfileFixture {
    fn new() -> Self {
        Self { start_ms: (now_ms() / HOUR_MS - 8) * HOUR_MS }
    }

    fn time_ms(self, round: u64) -> i64 {
        self.start_ms + round as i64 * 10_000
    }

    fn cpu_profile(self, round: u64, pod: u64) -> TestProfile {
        TestProfile::cpu(self.time_ms(round))
            .with_generated_stacks(round * PODS + pod, 40, 8)
            .with_labeled_stacks("main;checkout@cart.py:7 5", &[("span_id", SPAN_ID), ("trace_id", TRACE_ID)])
    }

    /// Writes one round. A pod's heap has 100, 200 and 300 bytes in the three rounds.
    async fn write_round(self, writer: &TestClient, round: u64) -> Result<()> {
        let mut body = Vec::new();
        for service in SERVICES {
            for pod in 0..PODS {
                let name = format!("pod-{pod}");
                let labels = [("service_name", service), ("pod", name.as_str())];
                let heap = format!("main;cache {}", 100 * (round + 1));
                body.extend(profile_push_body(&labels, &self.cpu_profile(round, pod)));
                body.extend(profile_push_body(
                    &labels,
                    &TestProfile::heap(self.time_ms(round)).with_stacks(&heap),
                ));
            }
        }
        let headers = [("Content-Type", "application/proto")];
        writer.post("/push.v1.PusherService/Push", &headers, body).await?.success().map(drop)
    }

    /// Writes all rounds, so that they are in two generations and in memory. The last round is sent twice.
    async fn write(self, writer: &TestClient, reader: &TestClient) -> Result<()> {
        for round in 0..ROUNDS {
            if round > 0 {
                reader.flush().await?;
            }
            eventually(TIMEOUT, || self.write_round(writer, round)).await?;
        }
        self.write_round(writer, ROUNDS - 1).await
    }

    /// Checks the results whose values are known, and returns the results of every kind of query.
    async fn check(self, reader: &TestClient) -> Result<Vec<Value>> {
        let range = (self.start_ms, self.start_ms + HOUR_MS);
        let [cpu, heap] =
            [TestProfile::CPU, TestProfile::HEAP].map(|id| format!("{id}{{service_name=\"cart\"}}"));
        let (cpu, heap) = (("query", cpu.as_str()), ("query", heap.as_str()));
        let uploads = (0..ROUNDS).flat_map(|round| (0..PODS).map(move |pod| (round, pod)));
        let cpu_total: u64 = uploads.map(|(round, pod)| self.cpu_profile(round, pod).total()).sum();
        let span_total = json!(5 * ROUNDS * PODS);
        let mut results = Vec::new();
        for (route, parameters, pointer, expected) in [
            ("types", vec![], "/0/services", json!(SERVICES)),
            ("label/service_name/values", vec![], "", json!(SERVICES)),
            ("list", vec![("limit", "30")], "/29/time_ms", json!(self.time_ms(1))),
            ("totals", vec![cpu, ("step", "60")], "/series/0/points/0/1", json!(cpu_total)),
            ("totals", vec![heap, ("step", "60"), ("group_by", "pod")], "/series/5/points/0/1", json!(200)),
            ("flamegraph", vec![cpu], "/total", json!(cpu_total)),
            ("flamegraph", vec![cpu, ("max_nodes", "20")], "/profiles", json!(ROUNDS * PODS)),
            ("flamegraph", vec![heap], "/total", json!(200 * PODS)),
            ("flamegraph", vec![cpu, ("span_id", SPAN_ID)], "/total", span_total.clone()),
            ("flamegraph", vec![cpu, ("trace_id", TRACE_ID)], "/total", span_total.clone()),
        ] {
            let data = query(reader, route, range, &parameters).await?;
            let found = data.pointer(pointer);
            ensure!(found == Some(&expected), "{route} {parameters:?}: expected {expected}, got {found:?}");
            results.push(data);
        }
        results.push(query(reader, "labels", range, &[]).await?);

        // Only a query for a span also reads the profiles that started shortly before its range.
        let later = (self.start_ms + 60_000, self.start_ms + 61_000);
        ensure!(query(reader, "flamegraph", later, &[cpu]).await?["total"] == 0);
        ensure!(
            query(reader, "flamegraph", later, &[cpu, ("span_id", SPAN_ID)]).await?["total"] == span_total
        );
        Ok(results)
    }

    async fn check_equal(self, reader: &TestClient, expected: &[Value]) -> Result<()> {
        for (found, expected) in self.check(reader).await?.iter().zip(expected) {
            ensure!(found == expected, "expected {expected}, got {found}");
        }
        Ok(())
    }
}

/// Queries a route of the native API. A missing shard is an error.
async fn query(
    client: &TestClient,
    route: &str,
    (start_ms, end_ms): (i64, i64),
    parameters: &[(&str, &str)],
) -> Result<Value> {
    let (start, end) = ((start_ms / 1000).to_string(), (end_ms / 1000).to_string());
    let mut all = vec![("start", start.as_str()), ("end", end.as_str())];
    all.extend_from_slice(parameters);
    let response = client.get_json(&format!("/api/v1/profiles/{route}"), &all).await?;
    Ok(response["data"].clone())
}

async fn start_single_process(shards: u32) -> Result<SingleProcess> {
    SingleProcess::builder(BINARY).flags([FLAGS[1].to_owned(), format!("--shards={shards}")]).start().await
}

#[tokio::test(flavor = "multi_thread")]
async fn results_do_not_depend_on_topology_or_storage_state() -> Result<()> {
    let (mut single, fixture) = (start_single_process(1).await?, ProfileFixture::new());
    let client = single.client();
    fixture.write(&client, &client).await?;
    let expected = fixture.check(&client).await?;
    single.kill().await?;
    single.restart().await?;
    fixture.check_equal(&client, &expected).await.context("after a crash")?;
    for action in ["flush", "merge"] {
        client.admin(action).await?;
        fixture.check_equal(&client, &expected).await.with_context(|| format!("after {action}"))?;
    }
    single.kill().await?;

    let flags = FLAGS.map(str::to_owned).to_vec();
    let topology = ClusterTopology { metadata: 1, shards: 7, flags, ..ClusterTopology::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (proxy, metadata) = (cluster.proxy()?, cluster.metadata_addresses());
    eventually(TIMEOUT, || check_healthy(&metadata)).await?;
    fixture.write(&cluster.ingester()?, &proxy).await?;
    fixture.check_equal(&proxy, &expected).await.context("on three nodes")?;
    let dir = tempfile::tempdir()?;
    let backup = dir.path().join("backup").display().to_string();
    run_tricord(&["cluster", "backup", "--into", &backup, "--metadata", &metadata]).await?;
    cluster.kill("querier-2").await?;
    eventually(TIMEOUT, || fixture.check_equal(&proxy, &expected)).await.context("after a failover")?;
    for node in ["querier-1", "querier-3"] {
        cluster.kill(node).await?;
    }
    let response = proxy.get("/api/v1/profiles/labels", &[]).await?;
    ensure!(response.status == 503, "missing shards were not reported: {}", response.text());
    cluster.kill_all().await?;

    for shards in [7, 2] {
        let restored = start_single_process(shards).await?;
        run_tricord(&["cluster", "restore", "--from", &backup, "--metadata", restored.rpc()]).await?;
        let checked = fixture.check_equal(&restored.client(), &expected).await;
        checked.with_context(|| format!("after a restore into {shards} shards"))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tenants_retention_and_limits_apply() -> Result<()> {
    let (mut server, now_ms) = (start_single_process(4).await?, now_ms());
    let client = server.client();
    let [shop, bank, both] = ["shop", "bank", "shop|bank"].map(|tenant| server.client().with_tenant(tenant));
    let profile = |days: i64, value: u64| {
        TestProfile::cpu(now_ms - days * DAY_MS - HOUR_MS).with_stacks(&format!("main {value}"))
    };
    let labels = |pod: &'static str| [("service_name", "cart"), ("pod", pod)];
    eventually(TIMEOUT, || async { shop.push_profile(&labels("old"), &profile(10, 1)).await }).await?;
    shop.push_profile(&labels("new"), &profile(0, 10)).await?;
    bank.push_profile(&labels("vault"), &profile(0, 100)).await?;
    ensure!(client.sum_metric("tricord_querier_profiles_total").await? == 3.0);
    ensure!(client.sum_metric("tricord_querier_stored_profiles_total").await? == 3.0);
    client.flush().await?;
    ensure!(client.sum_metric("tricord_querier_class_profiles").await? == 3.0);

    let (range, cpu) = ((now_ms - 20 * DAY_MS, now_ms), [("query", TestProfile::CPU)]);
    for (tenant, total, pods) in
        [(&shop, 11, json!(["new", "old"])), (&bank, 100, json!(["vault"])), (&client, 0, json!([]))]
    {
        ensure!(query(tenant, "flamegraph", range, &cpu).await?["total"] == total);
        ensure!(query(tenant, "label/pod/values", range, &[]).await? == pods);
    }
    ensure!(both.get("/api/v1/profiles/flamegraph", &cpu).await?.status == 400);

    server.terminate().await?;
    server.restart_with(&["--proxy-max-series=1"]).await?;
    let error = query(&shop, "flamegraph", range, &cpu).await.expect_err("two series match").to_string();
    ensure!(error.contains("max_series"), "{error}");

    server.terminate().await?;
    server.restart_with(&["--retention=3d"]).await?;
    ensure!(query(&shop, "flamegraph", range, &cpu).await?["total"] == 10);
    ensure!(query(&shop, "label/pod/values", range, &[]).await? == json!(["new"]));
    ensure!(shop.push_profile(&labels("expired"), &profile(5, 1)).await.is_err());
    Ok(())
}
