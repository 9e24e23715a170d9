//! Tests of rule-based sampling of old traces. Kept traces are complete, lookups of dropped traces report the
//! reason, and span counts are preserved.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, SpanKind, TestClient, TestSpan, eventually, now_ns, resource_spans};

use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(60);
const TRACE_COUNT: u64 = 800;
const SPANS_PER_TRACE: u64 = 3;
/// Traces that the test pins with a query.
const PINNED_TRACES: std::ops::Range<u64> = 100..120;
pub(crate) const RULES: &str = "\
rules:
  - { name: errors, match: '{status = error}', keep: 1 }
  - { name: rest, keep: 0.2 }
";

/// Returns a trace ID with pseudorandom low bits, like the IDs that SDKs generate.
pub(crate) fn trace_id(trace: u64) -> String {
    let mix = |salt: u64| {
        let mut number = trace.wrapping_add(salt).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        number = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        number = (number ^ number >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        number ^ number >> 31
    };
    format!("{:016x}{:016x}", mix(1) | 1, mix(1000) | 1)
}

fn has_error(trace: u64) -> bool {
    trace.is_multiple_of(20)
}

/// Returns the resource spans of `count` traces of three spans each, starting 500 ms apart.
pub(crate) fn shop_traces(from: u64, count: u64, start_ns: u64) -> [Value; 1] {
    let span = |trace: u64, index: u64| {
        let start = start_ns + trace * 500_000_000 + index;
        TestSpan::new(trace_id(trace), index + 1, &format!("step {index}"), start, start + 1_000_000)
            .with_parent(index)
            .with_kind(SpanKind::Server)
            .with_error(has_error(trace) && index == 2)
            .with_field("attributes", json!([{ "key": "size", "value": { "intValue": "7" } }]))
    };
    let spans: Vec<TestSpan> = (from..from + count)
        .flat_map(|trace| (0..SPANS_PER_TRACE).map(move |index| span(trace, index)))
        .collect();
    [resource_spans(&[("service.name", "shop")], &spans)]
}

/// Returns the number of spans that match `filter` in the hour from `start_ns`, and the response's message.
async fn count_spans(client: &TestClient, filter: &str, start_ns: u64) -> Result<(f64, String)> {
    let start_s = start_ns / 1_000_000_000;
    let (start, end) = ((start_s - 60).to_string(), (start_s + 3600).to_string());
    let query = format!("{filter} | count_over_time()");
    let parameters = [("q", query.as_str()), ("start", &start), ("end", &end), ("step", "60s")];
    let response = client.get_json("/tempo/api/metrics/query_range", &parameters).await?;
    let samples = response["series"][0]["samples"].as_array().context("no series")?;
    let sum = samples.iter().filter_map(|sample| sample["value"].as_f64()).sum();
    Ok((sum, response["message"].as_str().unwrap_or_default().to_owned()))
}

/// Returns the numbers of kept and dropped traces, and whether every trace with an error was kept. Kept
/// traces must be complete.
async fn count_kept_traces(client: &TestClient) -> Result<(u64, u64, bool)> {
    let (mut kept, mut dropped, mut kept_all_errors) = (0, 0, true);
    for trace in 0..TRACE_COUNT {
        let response = client.get(&format!("/tempo/api/v2/traces/{}", trace_id(trace)), &[]).await?;
        if response.status == 404 {
            ensure!(response.text().contains("dropped by the sampling rules"), "{}", response.text());
            dropped += 1;
            kept_all_errors &= !has_error(trace);
            continue;
        }
        let found = response.success()?.json()?;
        let resources = found["trace"]["resourceSpans"].as_array().context("no spans")?;
        let scopes =
            resources.iter().flat_map(|resource| resource["scopeSpans"].as_array().into_iter().flatten());
        let spans: usize = scopes.filter_map(|scope| scope["spans"].as_array()).map(Vec::len).sum();
        ensure!(spans as u64 == SPANS_PER_TRACE, "a trace has {spans} spans");
        kept += 1;
    }
    Ok((kept, dropped, kept_all_errors))
}

async fn head_sampling_rate(client: &TestClient) -> Result<Value> {
    let response = client.get_json("/sampling", &[("service", "shop")]).await?;
    ensure!(response["strategyType"] == "PROBABILISTIC", "{response}");
    Ok(response["probabilisticSampling"]["samplingRate"].clone())
}

#[tokio::test(flavor = "multi_thread")]
async fn sampling_old_traces_preserves_counts() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("rules.yaml");
    fs::write(&file, RULES)?;
    let flags = [
        format!("--trace-rules={}", file.display()),
        "--proxy-enable-admin-api=true".to_owned(),
        // The WAL is retained until span metrics have counted its spans.
        "--querier-span-metrics-interval=1s".to_owned(),
    ];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    // Write old traces at noon three days ago, and a few recent traces.
    let day_ns = 86_400_000_000_000;
    let (old_ns, new_ns) = (now_ns() / day_ns * day_ns - 3 * day_ns + day_ns / 2, now_ns() - 600_000_000_000);
    client.export_traces(&shop_traces(0, TRACE_COUNT, old_ns)).await?;
    client.export_traces(&shop_traces(TRACE_COUNT, 20, new_ns - TRACE_COUNT * 500_000_000)).await?;
    // Pin ten seconds of traces.
    let (start_s, end_s) =
        (old_ns / 1_000_000_000 + PINNED_TRACES.start / 2, old_ns / 1_000_000_000 + PINNED_TRACES.end / 2);
    let (start_s, end_s) = (start_s.to_string(), end_s.to_string());
    let pin = async |query| {
        client.post_form("/api/v1/traces/pin", &[("q", query), ("start", &start_s), ("end", &end_s)]).await
    };
    ensure!(pin("{} | rate()").await?.status == 400);
    pin("{name = \"step 1\"}").await?.success()?;
    // Only flushed windows are sampled, and windows stay in memory for several minutes. A graceful restart
    // flushes them.
    tricord.terminate().await?;
    tricord.restart().await?;

    let is_sampled = || async {
        let metrics = client.metrics_text().await?;
        let is_counter = |line: &&str| line.starts_with("tricord_querier_sampled_traces_total");
        let counts = metrics
            .lines()
            .filter(is_counter)
            .filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
        let total: u64 = counts.sum();
        ensure!(total == TRACE_COUNT, "{total} traces have a sampling decision");
        Ok(())
    };
    eventually(TIMEOUT, is_sampled).await?;
    for trace in PINNED_TRACES {
        client.get(&format!("/tempo/api/v2/traces/{}", trace_id(trace)), &[]).await?.success()?;
    }
    let (kept, dropped, kept_all_errors) = count_kept_traces(&client).await?;
    ensure!(kept_all_errors, "a trace with an error was dropped");
    // Expect 40 traces with errors, 20 pinned traces, and about a fifth of the rest.
    ensure!((145..275).contains(&kept) && kept + dropped == TRACE_COUNT, "{kept} traces were kept");

    // The same traces remain after the dropped ones are removed from disk, and after a restart.
    eventually(TIMEOUT, || async {
        // Cleaning fails until the WAL entries of these traces are no longer needed.
        client.post("/api/v1/admin/tsdb/clean_tombstones", &[], String::new()).await?.success()
    })
    .await?;
    ensure!(
        count_kept_traces(&client).await? == (kept, dropped, true),
        "cleaning changed the set of kept traces"
    );
    tricord.terminate().await?;
    tricord.restart().await?;
    ensure!(
        count_kept_traces(&client).await? == (kept, dropped, true),
        "a restart changed the set of kept traces"
    );

    // Counts from roll-ups are exact. Counts that need the spans are estimates, and the response reports
    // that.
    ensure!(
        count_spans(&client, "{}", old_ns).await? == ((TRACE_COUNT * SPANS_PER_TRACE) as f64, String::new())
    );
    let roots = "{nestedSetParent < 0 && resource.service.name = \"shop\"}";
    ensure!(count_spans(&client, roots, old_ns).await? == (TRACE_COUNT as f64, String::new()));
    let (estimate, message) = count_spans(&client, "{span.size = 7}", old_ns).await?;
    let relative_error = (estimate / (TRACE_COUNT * SPANS_PER_TRACE) as f64 - 1.0).abs();
    ensure!(relative_error < 0.5 && message.contains("estimated"), "{estimate}: {message:?}");
    ensure!(
        count_spans(&client, "{span.size = 7}", new_ns).await?
            == ((20 * SPANS_PER_TRACE) as f64, String::new())
    );

    // The traces with errors all have the weight 1, which does not show whether others were dropped.
    let (_, message) = count_spans(&client, "{span.size = 7 && status = error}", old_ns).await?;
    ensure!(message.contains("sampling rules"), "{message:?}");
    let old_s = old_ns / 1_000_000_000;
    let (start, end) = ((old_s - 60).to_string(), (old_s + 3600).to_string());
    let entities = client.get_json("/api/v1/entities", &[("start", start.as_str()), ("end", &end)]).await?;
    ensure!(entities["warnings"].to_string().contains("sampling rules"), "{entities}");

    // The head sampling rate for SDKs follows the rule file. It is 1 while a rule keeps all errors, because
    // an SDK decides before it knows whether a trace will fail.
    ensure!(head_sampling_rate(&client).await? == 1.0);
    fs::write(&file, "rules: [{ name: all, keep: 0.5 }]")?;
    eventually(TIMEOUT, || async {
        let rate = head_sampling_rate(&client).await?;
        ensure!(rate == 0.5, "{rate}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn edited_rules_drop_nothing_during_the_grace_period() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("rules.yaml");
    fs::write(&file, "rules: [{name: all, keep: 1}]")?;
    let flags = ["--shards=1", "--proxy-enable-admin-api", &format!("--trace-rules={}", file.display())];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    let post = async |path: &str| client.post(path, &[], "").await?.success();

    post("/api/v1/admin/confirm_expiry").await?;
    fs::write(&file, "rules: [{name: all, keep: 0}]")?;
    post("/-/reload").await?;
    client.export_traces(&shop_traces(0, 1, now_ns() - 10 * 86_400_000_000_000)).await?;
    post("/api/v1/admin/flush").await?;

    tricord.kill().await?;
    tricord.restart().await?;
    let wait_for_state = async |is_pending: bool| {
        eventually(TIMEOUT, || async {
            let pending = client.metric_value("tricord_querier_expiry_pending_records").await?;
            let status = client.get(&format!("/tempo/api/traces/{}", trace_id(0)), &[]).await?.status;
            ensure!((pending > 0.0) == is_pending && (status == 200) == is_pending, "{pending} {status}");
            Ok(())
        })
        .await
    };

    wait_for_state(true).await?;
    post("/api/v1/admin/confirm_expiry").await?;
    wait_for_state(false).await
}
