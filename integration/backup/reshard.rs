//! Restores into a cluster with another shard count.

use std::path::Path;
use std::process::{Child, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_model::time_units::{DAY_MS, HOUR_MS};
use tricord_testkit::{
    ClusterTopology, LocalCluster, RemoteSeries, SingleProcess, TestClient, TestStream, eventually,
    log_record, output_text, resource_logs,
};
use xxhash_rust::xxh3::xxh3_128;

use super::{ADMIN_API_FLAG, BINARY, TIMEOUT, backup, cluster_command, restore, restore_error, run};
use crate::all_signals_fixture::{self, AllSignalsFixture};
use crate::faults::oracle::now_ms;
use crate::faults::run_tricord;
use crate::metrics::downsampling;
use crate::traces::sampling;
use crate::traces::span_metrics::{
    SHORT_INTERVAL_FLAG, metric_span_counts, purchase_traces, traceql_span_counts,
};

const FIXTURE_SPANS: f64 = 4.0;
const STREAMS: usize = 32;
const LINES_PER_STREAM: usize = 64;

fn shared_flags(dir: &Path) -> Result<Vec<String>> {
    let config = dir.join("tricord.yaml");
    all_signals_fixture::write_config(&config, "30d", "400d")?;
    Ok(vec![ADMIN_API_FLAG.to_owned(), format!("--config={}", config.display())])
}

async fn start_single(flags: &[String], more_flags: &[&str]) -> Result<SingleProcess> {
    SingleProcess::builder(BINARY).flags(flags).flags(more_flags.iter().copied()).start().await
}

/// Pushes one request with [`STREAMS`] streams. `line` returns a line by its number in the request.
async fn push_lines(
    client: &TestClient,
    time_ms: i64,
    lines: usize,
    line: impl Fn(usize) -> String,
) -> Result<()> {
    let stream = |stream: usize| {
        let entries = (0..lines).map(|index| (time_ms * 1_000_000, line(stream * lines + index)));
        TestStream::new(&[("source", "test"), ("stream", &stream.to_string())]).with_lines(entries)
    };

    let streams: Vec<TestStream> = (0..STREAMS).map(stream).collect();
    client.push_logs(&streams).await
}

/// Pushes one OTLP request with three equal records for each of [`STREAMS`] streams.
async fn push_equal_lines(client: &TestClient, time_ms: i64) -> Result<()> {
    let records = vec![log_record(time_ms * 1_000_000, "equal", &[]); 3];
    let resource = |stream: usize| resource_logs(&[("service.name", &format!("equal-{stream}"))], &records);

    let resources: Vec<Value> = (0..STREAMS).map(resource).collect();
    client.export_logs(&resources).await
}

/// Waits until the span metrics count each stored span once.
async fn wait_for_span_metrics(client: &TestClient) -> Result<()> {
    eventually(TIMEOUT, || async {
        let stored = traceql_span_counts(client).await?;
        let counted = metric_span_counts(client).await?;
        ensure!(
            !stored.is_empty() && stored == counted,
            "stored spans: {stored:?}, span metrics: {counted:?}"
        );
        Ok(())
    })
    .await
}

/// Kills a restore while it is between a write and its checkpoint.
async fn kill_after_first_spans(mut restore: Child, target: &TestClient) -> Result<()> {
    let has_spans = eventually(TIMEOUT, || async {
        ensure!(
            target.sum_metric("tricord_querier_spans_total").await? > FIXTURE_SPANS,
            "no span of `shop` yet"
        );
        Ok(())
    })
    .await;

    restore.kill()?;
    restore.wait()?;
    has_spans
}

#[tokio::test(flavor = "multi_thread")]
async fn restores_cold_data_into_more_shards_and_resumes_after_kills() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let location = dir.path().join("backup");
    let mut flags = shared_flags(dir.path())?;
    flags.push(SHORT_INTERVAL_FLAG.to_owned());

    let cold_flag = format!("--cold-storage={}", dir.path().join("cold").display());
    let mut source = start_single(&flags, &["--shards=3", &cold_flag]).await?;
    let client = source.client();
    let fixture = AllSignalsFixture::write(&client, &client, 100).await?;
    crate::cold::move_to_cold(&client, std::slice::from_ref(&client), 3).await?;

    // A shard's tenants are restored in the order of their names. The rate limit therefore pauses the restore after
    // the write of `shop`, for the time that the random lines of `random` need.
    let random_line = |line: usize| {
        let words = (0..64).map(|word| format!("{:032x}", xxh3_128(format!("{line} {word}").as_bytes())));
        words.collect::<String>()
    };
    push_lines(&client.clone().with_tenant("random"), fixture.time_ms, LINES_PER_STREAM, random_line).await?;
    let shop = client.clone().with_tenant("shop");
    push_equal_lines(&shop, fixture.time_ms).await?;
    shop.export_traces(&purchase_traces(0, 20)).await?;
    wait_for_span_metrics(&shop).await?;

    run_tricord(&["tenant", "limits", "shop", "--max-series=70000", "--metadata", source.rpc()]).await?;
    let expected = fixture.run_queries(&client).await?;
    backup(source.rpc(), &location, &[]).await?;
    source.kill().await?;

    let mut target = start_single(&flags, &["--shards=7"]).await?;
    let client = target.client();
    let work_dir = tempfile::tempdir()?;
    let work_flag = format!("--work-dir={}", work_dir.path().display());
    let slow_flags = ["--max-bytes-per-s=128KiB", &work_flag];
    let mut slow_restore = cluster_command("restore", target.rpc(), "--from", &location, &slow_flags);
    kill_after_first_spans(slow_restore.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?, &client)
        .await?;

    let write = client.post("/api/v1/import/prometheus", &[], "early 1\n").await?;
    ensure!(write.status == 503 && write.text().contains("being restored"), "{}", write.text());
    target.kill().await?;
    target.restart().await?;

    let output = run(cluster_command("restore", target.rpc(), "--from", &location, &[&work_flag])).await?;
    ensure!(output.status.success(), "{}", output_text(&output));
    ensure!(std::fs::read_dir(work_dir.path())?.count() == 0, "temporary files remain");
    fixture.check(&client, &expected).await?;

    let shop = client.clone().with_tenant("shop");
    let random = client.clone().with_tenant("random");
    ensure!(shop.count_lines(r#"{service_name=~"equal-.+"}"#).await? == 3 * STREAMS);
    ensure!(random.count_lines(r#"{source="test"}"#).await? == LINES_PER_STREAM * STREAMS);
    let limits = run_tricord(&["tenant", "limits", "--json", "--metadata", target.rpc()]).await?;
    ensure!(limits.contains("70000"), "{limits}");

    // New spans continue the restored totals.
    shop.export_traces(&purchase_traces(20, 20)).await?;
    wait_for_span_metrics(&shop).await?;
    let error = restore_error(target.rpc(), &location).await?;
    ensure!(error.contains("needs an empty cluster"), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn restores_unflushed_data_and_uncounted_spans_into_fewer_replicated_shards() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let location = dir.path().join("backup");
    let mut flags = shared_flags(dir.path())?;

    let mut source = start_single(&flags, &["--shards=5", "--querier-span-metrics-interval=1h"]).await?;
    let client = source.client();
    let fixture = AllSignalsFixture::write(&client, &client, 100).await?;
    client.clone().with_tenant("shop").export_traces(&purchase_traces(0, 20)).await?;
    let expected = fixture.run_queries(&client).await?;
    backup(source.rpc(), &location, &[]).await?;
    source.kill().await?;

    flags.push(SHORT_INTERVAL_FLAG.to_owned());
    let topology = ClusterTopology { metadata: 1, shards: 2, flags, ..ClusterTopology::default() };
    let mut target = LocalCluster::start(BINARY, &topology).await?;
    let printed = restore(&target.metadata_addresses(), &location).await?;
    ensure!(printed.contains("changing the shard count from 5 to 2"), "{printed}");
    ensure!(printed.contains("the shard count is now 2"), "{printed}");
    ensure!(printed.contains("the backup has uncounted spans"), "{printed}");

    let proxy = target.proxy()?;
    fixture.check(&proxy, &expected).await?;
    wait_for_span_metrics(&proxy.clone().with_tenant("shop")).await?;
    target.kill("querier-1").await?;
    eventually(TIMEOUT, || fixture.check(&proxy, &expected)).await.context("without a node")
}

#[tokio::test(flavor = "multi_thread")]
async fn data_beyond_a_shorter_retention_is_kept_for_the_grace_period() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let location = dir.path().join("backup");
    let source = start_single(&[], &["--shards=1", "--retention=400d"]).await?;
    let old = RemoteSeries::new("old", &[]).with_sample(now_ms() - 100 * DAY_MS, 7.0);
    source.client().remote_write(&[old]).await?;
    backup(source.rpc(), &location, &[]).await?;

    let mut target = start_single(&[], &["--shards=2", "--retention=30d", ADMIN_API_FLAG]).await?;
    restore(target.rpc(), &location).await?;
    target.client().admin("merge").await?;

    target.terminate().await?;
    target.restart_with(&["--retention=400d"]).await?;
    ensure!(target.client().value("last_over_time(old[200d])", None).await? == 7.0);
    Ok(())
}

/// Returns the results that must not change although the data is downsampled and sampled.
async fn read_reduced_data(client: &TestClient, time_ms: i64, traces: u64) -> Result<Vec<Value>> {
    let shop = client.clone().with_tenant("shop");
    let time = (time_ms / 1000).to_string();

    let mut results = Vec::new();
    for query in
        ["max_over_time(temperature[1h])", "rate(requests_total[1h])", "sum(rate(latency_bucket[1h]))"]
    {
        results.push(shop.api("/api/v1/query", &[("query", query), ("time", &time)]).await?);
    }
    for trace in 0..traces {
        let response =
            client.get(&format!("/tempo/api/v2/traces/{}", sampling::trace_id(trace)), &[]).await?;
        results.push(if response.status == 404 {
            Value::Null
        } else {
            response.success()?.json()?["trace"].clone()
        });
    }
    Ok(results)
}

/// Checks that responses state the resolution, and warn if they need the dropped samples.
async fn check_lost_sums(client: &TestClient, time_ms: i64) -> Result<()> {
    let shop = client.clone().with_tenant("shop");
    for (query, is_approximate) in [
        ("avg_over_time(temperature[1h])", true),
        ("rate(temperature[1h])", true),
        ("count_over_time(requests_total[1h])", true),
        ("max_over_time(temperature[1h])", false),
        ("rate(requests_total[1h])", false),
    ] {
        let response = downsampling::query(&shop, query, time_ms).await?;
        ensure!(response["infos"].to_string().contains("resolution of 5m"), "{query}: {response}");
        let warns = response["warnings"].to_string().contains("is approximate");
        ensure!(warns == is_approximate, "{query}: {response}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn downsampled_metrics_and_sampled_traces_need_consent() -> Result<()> {
    const TRACES: u64 = 40;
    let dir = tempfile::tempdir()?;
    let location = dir.path().join("backup");
    let config = dir.path().join("tricord.yaml");
    let trace_rules = dir.path().join("rules.yaml");
    std::fs::write(&config, "retention: 30d\n")?;
    std::fs::write(&trace_rules, sampling::RULES)?;
    let flags = [
        format!("--config={}", config.display()),
        format!("--trace-rules={}", trace_rules.display()),
        ADMIN_API_FLAG.to_owned(),
        SHORT_INTERVAL_FLAG.to_owned(),
    ];

    let mut source = start_single(&flags, &["--shards=1"]).await?;
    let client = source.client();
    let start_ms = now_ms() / DAY_MS * DAY_MS - 3 * DAY_MS;
    client.clone().with_tenant("shop").remote_write(&downsampling::test_series(start_ms)).await?;
    client.export_traces(&sampling::shop_traces(0, TRACES, start_ms.cast_unsigned() * 1_000_000)).await?;

    std::fs::write(&config, downsampling::RULES)?;
    source.terminate().await?;
    source.restart().await?;
    eventually(TIMEOUT, || async {
        ensure!(
            client.sum_metric("tricord_querier_sampled_traces_total").await? == TRACES as f64,
            "not sampled"
        );
        client.flush().await?;
        client.admin("tsdb/clean_tombstones").await
    })
    .await?;

    let expected = read_reduced_data(&client, start_ms + 2 * HOUR_MS, TRACES).await?;
    ensure!(expected.contains(&Value::Null), "no trace was dropped");
    backup(source.rpc(), &location, &[]).await?;

    let target = start_single(&flags, &["--shards=3"]).await?;
    let error = restore_error(target.rpc(), &location).await?;
    for text in ["downsampled gauges", "sampled traces", "--allow-approximate"] {
        ensure!(error.contains(text), "{error}");
    }

    let output =
        run(cluster_command("restore", target.rpc(), "--from", &location, &["--allow-approximate"])).await?;
    ensure!(output.status.success(), "{}", output_text(&output));
    let found = read_reduced_data(&target.client(), start_ms + 2 * HOUR_MS, TRACES).await?;
    ensure!(found == expected, "before: {expected:?}\nafter: {found:?}");
    check_lost_sums(&target.client(), start_ms + 2 * HOUR_MS).await?;

    // The warnings need no rule, and survive another restore and a compaction.
    let location = dir.path().join("second-backup");
    backup(target.rpc(), &location, &[]).await?;
    std::fs::write(&config, "retention: 30d\n")?;
    let target = start_single(&flags, &["--shards=2"]).await?;
    let output =
        run(cluster_command("restore", target.rpc(), "--from", &location, &["--allow-approximate"])).await?;
    ensure!(output.status.success(), "{}", output_text(&output));

    let client = target.client();
    check_lost_sums(&client, start_ms + 2 * HOUR_MS).await?;
    client.flush().await?;
    client.admin("merge").await?;
    check_lost_sums(&client, start_ms + 2 * HOUR_MS).await?;
    Ok(())
}
