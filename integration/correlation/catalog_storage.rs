//! The resource catalog survives flushes, compactions, restarts, failovers, shard moves and restores, and
//! covers the data of released versions.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{
    ClusterTopology, LocalCluster, RemoteSeries, SingleProcess, SpanKind, TestClient, TestSpan, TestStream,
    eventually, resource_spans,
};

use crate::BINARY;
use crate::faults::oracle::now_ms;
use crate::faults::{check_healthy, run_tricord};
use crate::storage::released::{released_archives, start_from_archive};

const TIMEOUT: Duration = Duration::from_secs(90);
const FLAGS: [&str; 2] = ["--own-telemetry=false", "--proxy-enable-admin-api=true"];
const SHARDS: u32 = 4;
const MINUTE_S: i64 = 60;
const HOUR_S: i64 = 60 * MINUTE_S;
const INSTANCE_COUNT: usize = 6;
/// Each tenant and its only service.
const TENANTS: [(&str, &str); 2] = [("shop", "cart"), ("bank", "ledger")];
/// The minutes at which every instance has data, before and after the first flush. Minutes 1 and 9 are in the
/// same bucket of the catalog.
const FLUSHED_MINUTES: [i64; 2] = [1, 35];
const UNFLUSHED_MINUTES: [i64; 2] = [9, 65];

/// Data that starts at a whole hour in the past. Span metrics are stamped on arrival, so they are outside the
/// queried ranges.
#[derive(Clone, Copy)]
struct CatalogFixture {
    start_s: i64,
}

impl CatalogFixture {
    fn new() -> Self {
        Self { start_s: (now_ms() / 1000 / HOUR_S - 4) * HOUR_S }
    }

    fn time_s(self, minute: i64) -> i64 {
        self.start_s + minute * MINUTE_S
    }

    /// Writes a sample, a log record and a span for every tenant, instance and minute.
    async fn write(self, writer: &TestClient, minutes: [i64; 2]) -> Result<()> {
        for (tenant, service) in TENANTS {
            let (mut series, mut streams, mut resources) = (Vec::new(), Vec::new(), Vec::new());
            for (index, minute) in (0..INSTANCE_COUNT).flat_map(|index| minutes.map(|minute| (index, minute)))
            {
                let (instance, time_s) = (format!("i{index}"), self.time_s(minute));
                let time_ns = time_s * 1_000_000_000;
                let labels = [("job", service), ("instance", instance.as_str())];
                series.push(RemoteSeries::new("up", &labels).with_sample(time_s * 1000, 1.0));

                let labels = [("service_name", service), ("instance", instance.as_str())];
                streams.push(TestStream::new(&labels).with_line(time_ns, "started"));

                let trace_id = format!("{minute:016x}{:016x}", index + 1);
                let span =
                    TestSpan::new(trace_id, 0xaa, "work", time_ns, time_ns).with_kind(SpanKind::Internal);
                let resource = [("service.name", service), ("service.instance.id", instance.as_str())];
                resources.push(resource_spans(&resource, &[span]));
            }
            let writer = writer.clone().with_tenant(tenant);
            eventually(TIMEOUT, || writer.remote_write(&series)).await?;
            writer.push_logs(&streams).await.context("logs")?;
            writer.export_traces(&resources).await.context("traces")?;
        }
        Ok(())
    }

    /// Writes all data, and flushes some of it.
    async fn write_all(self, writer: &TestClient, reader: &TestClient) -> Result<()> {
        self.write(writer, FLUSHED_MINUTES).await?;
        reader.flush().await?;
        self.write(writer, UNFLUSHED_MINUTES).await
    }

    /// Checks the resources of both tenants in several ranges, and returns the responses.
    async fn check(self, reader: &TestClient) -> Result<Vec<Value>> {
        let mut responses = Vec::new();
        for (tenant, service) in TENANTS {
            let reader = reader.clone().with_tenant(tenant);
            for (start, end, seen) in
                [(0, 120, Some((1, 65))), (4, 5, Some((1, 9))), (20, 64, Some((35, 35))), (36, 64, None)]
            {
                let resources = list_resources(&reader, self.time_s(start), self.time_s(end)).await?;
                let row = |index: usize| {
                    let (first, last) = seen?;
                    let signals = ["metrics", "logs", "traces"];
                    Some(json!([
                        service,
                        format!("i{index}"),
                        signals,
                        self.time_s(first),
                        self.time_s(last)
                    ]))
                };
                let expected: Vec<Value> = (0..INSTANCE_COUNT).filter_map(row).collect();
                let fields = ["service", "instance", "signals", "first_seen", "last_seen"];
                let rows: Vec<Value> =
                    resources.iter().map(|resource| json!(fields.map(|field| &resource[field]))).collect();
                ensure!(rows == expected, "{tenant}, minutes {start} to {end}: {}", json!(resources));
                responses.push(json!(resources));
            }
        }
        Ok(responses)
    }
}

async fn list_resources(client: &TestClient, start_s: i64, end_s: i64) -> Result<Vec<Value>> {
    let (start, end) = (start_s.to_string(), end_s.to_string());
    let parameters = [("start", start.as_str()), ("end", end.as_str())];
    let response = client.get_json("/api/v1/resources", &parameters).await?;
    response["data"]["resources"].as_array().cloned().with_context(|| format!("no resources in {response}"))
}

async fn start_single_process() -> Result<SingleProcess> {
    let flags = FLAGS.map(str::to_owned).into_iter().chain([format!("--shards={SHARDS}")]);
    SingleProcess::builder(BINARY).flags(flags).start().await
}

#[tokio::test(flavor = "multi_thread")]
async fn catalog_survives_a_crash_compaction_and_restore() -> Result<()> {
    let (mut single, fixture) = (start_single_process().await?, CatalogFixture::new());
    fixture.write_all(&single.client(), &single.client()).await?;
    fixture.check(&single.client()).await?;
    single.kill().await?;
    single.restart().await?;
    fixture.check(&single.client()).await.context("after a crash")?;

    let dir = tempfile::tempdir()?;
    let backup = dir.path().join("backup").display().to_string();
    run_tricord(&["cluster", "backup", "--into", &backup, "--metadata", single.rpc()]).await?;
    for action in ["flush", "merge"] {
        single.client().admin(action).await?;
        fixture.check(&single.client()).await.with_context(|| format!("after {action}"))?;
    }
    single.terminate().await?;
    run_tricord(&["check", &single.data_dir().display().to_string()]).await?;

    let restored = start_single_process().await?;
    run_tricord(&["cluster", "restore", "--from", &backup, "--metadata", restored.rpc()]).await?;
    fixture.check(&restored.client()).await.context("after the restore").map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_matches_one_process_after_shard_moves_and_a_failover() -> Result<()> {
    let (mut single, fixture) = (start_single_process().await?, CatalogFixture::new());
    fixture.write_all(&single.client(), &single.client()).await?;
    let expected = fixture.check(&single.client()).await?;
    single.kill().await?;

    let flags = FLAGS.map(str::to_owned).to_vec();
    let topology = ClusterTopology { metadata: 1, shards: 2 * SHARDS, flags, ..ClusterTopology::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (proxy, metadata) = (cluster.proxy()?, cluster.metadata_addresses());
    eventually(TIMEOUT, || check_healthy(&metadata)).await?;
    fixture.write_all(&cluster.ingester()?, &proxy).await?;
    ensure!(fixture.check(&proxy).await? == expected, "the cluster differs from one process");

    // Draining a node moves a replica of every shard to the new node.
    cluster.add_node().await?;
    let drained = cluster.member("querier-1")?.id.to_string();
    let drain = ["cluster", "drain", &drained, "--wait", "60s", "--metadata", &metadata];
    eventually(TIMEOUT, || run_tricord(&drain)).await?;
    let found = eventually(TIMEOUT, || fixture.check(&proxy)).await.context("after the drain")?;
    ensure!(found == expected, "the catalog changed during the drain");

    cluster.kill("querier-2").await?;
    let found = eventually(TIMEOUT, || fixture.check(&proxy)).await.context("after the failover")?;
    ensure!(found == expected, "the catalog changed during the failover");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn catalog_covers_the_data_of_released_versions() -> Result<()> {
    let dir = tempfile::tempdir()?;
    for archive in released_archives()? {
        let (single, stored) = start_from_archive(&archive, &dir.path().join("config.yaml")).await?;
        let (client, time_ms) = (single.client(), stored["at_ms"].as_i64().context("at_ms")?);
        let (start_s, end_s) = (time_ms / 1000 - 6 * HOUR_S, time_ms / 1000 + 30);
        let resources = list_resources(&client, start_s, end_s).await?;
        let find = |service: &str, instance: &str, signal: &str| {
            let is_match = |resource: &&Value| {
                resource["service"] == service
                    && resource["instance"] == instance
                    && resource["signals"].as_array().is_some_and(|signals| signals.contains(&json!(signal)))
            };
            let found = resources.iter().find(is_match);
            found.with_context(|| format!("no {signal} of {service} {instance} in {}", json!(resources)))
        };
        find("shop", "early", "traces")?;
        find("shop", "late", "traces")?;
        let host = find("load", "host-0", "metrics")?;
        let seen_ms =
            ["first_seen", "last_seen"].map(|field| host[field].as_f64().map(|s| (s * 1e3).round() as i64));
        ensure!(seen_ms == [Some(time_ms - 5 * HOUR_S * 1000), Some(time_ms + 24_000)], "{host}");

        client.admin("merge").await?;
        let compacted = list_resources(&client, start_s, end_s).await?;
        ensure!(compacted == resources, "compaction changed the catalog of {}", archive.display());
    }
    Ok(())
}
