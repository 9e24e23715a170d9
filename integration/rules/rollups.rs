//! Roll-ups count each period once through kills, keep spikes visible and stay within their tenant.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_model::{BucketSpan, FloatHistogram, Labels, Sample, SampleValue, SeriesPoints};
use tricord_runtime::now_ms;
use tricord_testkit::{SingleProcess, TestClient, eventually};

use super::{BINARY, TIMEOUT, fetch_rule, recent_samples, write_file};

const CONFIG_API: &str = "/prometheus/config/v1/rules";
/// The number of one-second periods that have input.
const PERIODS: i64 = 100;
const KILLS: usize = 5;

type Series = (Labels, SeriesPoints);

fn float_series(name: &str, labels: &[(&str, &str)], samples: impl Iterator<Item = (i64, i64)>) -> Series {
    let labels = Labels::from_pairs(labels.iter().copied().chain([("__name__", name)]));
    (labels, samples.map(|(t_ms, value)| Sample::float(t_ms, value as f64)).collect())
}

/// Returns a count that grows by 1 in each period, and is reset twice.
fn resetting_count(period: i64) -> i64 {
    period % 40 + 1
}

/// Returns whether the pod that joins late is scraped in a period.
fn is_scraped(period: i64) -> bool {
    period >= 50 && !(60..70).contains(&period)
}

/// Returns the total increase of the `requests_total` series at the end of a period.
fn expected_total(period: i64) -> f64 {
    let last_scrape = (0..=period).rev().find(|period| is_scraped(*period)).unwrap_or(50);
    (3 * period + 5 * period.min(29) + 7 * (last_scrape - 50)) as f64
}

/// Returns counters, histograms and a gauge that start at `start_ms`.
fn input_series(start_ms: i64) -> Vec<Series> {
    let time_ms = |period: i64| start_ms + period * 1000 + 500;
    let resetting = |factor: i64| (0..PERIODS).map(move |n| (time_ms(n), factor * resetting_count(n)));
    let pod = |name: &'static str| [("job", "shop"), ("instance", name)];
    let scraped = (0..PERIODS).filter(|period| is_scraped(*period));
    let gauge = (1..=4 * PERIODS).map(|n| (start_ms + n * 250, if n == 170 { 95 } else { 10 }));
    let mut series = vec![
        float_series("requests_total", &pod("restarts"), resetting(3)),
        float_series("requests_total", &pod("leaves"), (0..30).map(|n| (time_ms(n), 1000 + 5 * n))),
        float_series("requests_total", &pod("joins"), scraped.map(|n| (time_ms(n), 7000 + 7 * n))),
        float_series("queue", &pod("a"), gauge),
    ];
    for name in ["a", "b"] {
        for (bound, factor) in [("0.1", 5), ("1", 9), ("+Inf", 10)] {
            let labels = [("job", "shop"), ("instance", name), ("le", bound)];
            series.push(float_series("classic_bucket", &labels, resetting(factor)));
        }
        series.push(float_series("classic_sum", &pod(name), resetting(3)));
        series.push(float_series("classic_count", &pod(name), resetting(10)));
        let to_sample = |(t_ms, count): (i64, i64)| {
            let count = count as f64;
            let histogram = FloatHistogram {
                count: 10.0 * count,
                sum: 12.0 * count,
                positive_spans: vec![BucketSpan { offset: 0, length: 2 }],
                positive_buckets: vec![6.0 * count, 4.0 * count],
                ..FloatHistogram::default()
            };
            Sample { t_ms, start_ms: 0, value: SampleValue::Histogram(Arc::new(histogram)) }
        };
        let labels = Labels::from_pairs([("__name__", "native"), ("job", "shop"), ("instance", name)]);
        series.push((labels, resetting(1).map(to_sample).collect()));
    }
    series
}

/// Waits until a rule is healthy and has completed its periods up to `time_ms`.
async fn wait_for_progress(client: &TestClient, name: &str, time_ms: i64) -> Result<()> {
    eventually(TIMEOUT, || async {
        let rule = fetch_rule(client, name).await?;
        let progress: jiff::Timestamp = rule["completedUntil"].as_str().context("no progress")?.parse()?;
        ensure!(rule["health"] == "ok" && progress.as_millisecond() >= time_ms, "{rule}");
        Ok(())
    })
    .await
}

async fn check_values(client: &TestClient, time_ms: i64, cases: &[(&str, f64)]) -> Result<()> {
    for (query, expected) in cases {
        let actual = client.value(query, Some(time_ms as f64 / 1000.0)).await?;
        ensure!((actual - expected).abs() < 1e-6, "{query}: expected {expected}, got {actual}");
    }
    Ok(())
}

/// Sends a group to the ruler API, and returns the status and the body of the response.
async fn post_group(client: &TestClient, rules: Value) -> Result<(u16, String)> {
    let group = json!({"name": "g", "interval": "1s", "query_offset": "0s", "rules": rules});
    let response = client.request("POST", &format!("{CONFIG_API}/rollups"), group.to_string()).await?;
    Ok((response.status, response.text()))
}

#[tokio::test(flavor = "multi_thread")]
async fn each_period_counts_once_through_kills() -> Result<()> {
    // A restarted process waits until the leases of its predecessor have expired.
    let flags = ["--metadata-service-rule-lease=500ms", "--metadata-service-node-lease=1500ms", "--shards=4"];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    // The input extends into the future, so the rules cannot finish before the first kill.
    let end_ms = now_ms() / 1000 * 1000 + 5000;
    let start_ms = end_ms - PERIODS * 1000;
    tricord.client().remote_write_v2(&input_series(start_ms)).await?;
    let mut rules = [
        json!({"rollup": "job:requests_total", "selector": "requests_total", "type": "counter", "by": ["job"]}),
        json!({"rollup": "job:classic", "selector": "classic", "type": "histogram", "by": ["job"]}),
        json!({"rollup": "job:native", "selector": "native", "type": "histogram", "without": ["instance"]}),
        json!({"rollup": "queue:stats", "selector": "queue", "type": "gauge"}),
        json!({"rollup": "queue:histogram", "selector": "queue", "type": "gauge", "output": "histogram"}),
    ];
    rules.iter_mut().for_each(|rule| rule["backfill"] = json!("150s"));
    let (status, body) = post_group(&tricord.client(), json!(rules)).await?;
    ensure!(status == 202, "{body}");
    for kill in 0..KILLS {
        // The other rules are in the middle of a period when this one has made progress.
        wait_for_progress(&tricord.client(), "job:requests_total", start_ms + kill as i64 * 15_000).await?;
        tricord.kill().await?;
        tricord.restart().await?;
    }
    let client = tricord.client();
    for rule in &rules {
        wait_for_progress(&client, rule["rollup"].as_str().context("no name")?, end_ms).await?;
    }

    let totals = (0..PERIODS).map(|period| (start_ms + (period + 1) * 1000, expected_total(period)));
    let expected: Vec<(i64, f64)> = [(start_ms, 0.0)].into_iter().chain(totals).collect();
    let actual = recent_samples(&client, "job:requests_total").await?;
    ensure!(actual == expected, "expected {expected:?}, got {actual:?}");
    let series = client.query("job:requests_total", None).await?;
    ensure!(series.len() == 1 && series[0].0 == r#"job:requests_total{job="shop"}"#, "{series:?}");
    // Each histogram has two series, and the first sample of each is its baseline.
    let (steps, gauge_samples) = (2.0 * (PERIODS - 1) as f64, 4.0 * PERIODS as f64);
    let cases = [
        ("rate(job:requests_total[25s])", 10.0),
        ("job:classic_count", 10.0 * steps),
        ("job:classic_sum", 3.0 * steps),
        (r#"job:classic_bucket{le="1"}"#, 9.0 * steps),
        ("histogram_quantile(0.7, rate(job:classic_bucket[1m]))", 0.55),
        ("histogram_count(job:native)", 10.0 * steps),
        ("histogram_sum(rate(job:native[1m]))", 24.0),
        ("histogram_quantile(0.8, rate(job:native[1m]))", std::f64::consts::SQRT_2),
        ("min_over_time(queue:stats_min[5m])", 10.0),
        ("max_over_time(queue:stats_max[5m])", 95.0),
        ("sum_over_time(queue:stats_sum[5m])", 10.0 * gauge_samples + 85.0),
        ("sum_over_time(queue:stats_count[5m])", gauge_samples),
        ("histogram_count(sum_over_time(queue:histogram[5m]))", gauge_samples),
        // The spike is in the bucket that ends at 128.
        ("histogram_quantile(1, sum_over_time(queue:histogram[5m]))", 128.0),
    ];
    check_values(&client, end_ms, &cases).await
}

#[tokio::test(flavor = "multi_thread")]
async fn rule_file_writes_a_large_input_to_another_tenant() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = write_file(dir.path(), "rules.yaml", "groups: []")?;
    // The period has 1,200 samples, so the rule must read it in several slices.
    let flags = [format!("--rule-files=shop@{}", file.display()), "--proxy-max-samples=500".to_owned()];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let (shop, archive) = (tricord.client().with_tenant("shop"), tricord.client().with_tenant("archive"));
    let end_ms = now_ms() / 60_000 * 60_000;
    let to_series = |pod: i64| {
        let samples = (0..60).map(|n| (end_ms - n * 1000, 2));
        float_series("queue", &[("pod", pod.to_string().as_str())], samples)
    };
    shop.remote_write_v2(&(0..20).map(to_series).collect::<Vec<_>>()).await?;
    let rule = json!({
        "rollup": "queue:1m", "selector": "queue", "type": "gauge", "output": "histogram", "by": [],
        "delay": "0s", "backfill": "3m", "target_tenant": "archive",
    });
    std::fs::write(&file, json!({"groups": [{"name": "g", "interval": "1m", "rules": [rule]}]}).to_string())?;
    wait_for_progress(&shop, "queue:1m", end_ms).await?;
    check_values(
        &archive,
        end_ms,
        &[("histogram_count(queue:1m)", 1200.0), ("histogram_avg(queue:1m)", 2.0)],
    )
    .await?;
    ensure!(shop.query("queue:1m", Some(end_ms as f64 / 1000.0)).await?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn api_rejects_bad_rules_and_hides_rollups_from_grafana() -> Result<()> {
    let tricord = SingleProcess::builder(BINARY).flags(["--shards=4"]).start().await?;
    let client = tricord.client().with_tenant("shop");
    for (field, value, expected_status, expected_text) in [
        ("type", json!("summary"), 400, "quantiles of a summary"),
        ("selector", json!("rate(latency[1m])"), 400, "invalid selector"),
        ("without", json!(["le"]), 400, "label le"),
        ("target_tenant", json!("bank"), 403, "--rule-files"),
    ] {
        let mut rule = json!({"rollup": "job:latency", "selector": "latency", "type": "histogram"});
        rule[field] = value;
        let (status, text) = post_group(&client, json!([rule])).await?;
        ensure!(status == expected_status && text.contains(expected_text), "{field}: {status} {text}");
    }

    // Only the data shows that this metric is a summary.
    client.import(&format!("latency{{quantile=\"0.9\"}} 1 {}\n", now_ms() - 1000)).await?;
    let rule =
        json!({"rollup": "job:latency", "selector": "latency", "type": "gauge", "by": [], "backfill": "1m"});
    let (status, body) = post_group(&client, json!([rule])).await?;
    ensure!(status == 202, "{body}");
    eventually(TIMEOUT, || async {
        let rule = fetch_rule(&client, "job:latency").await?;
        ensure!(rule["type"] == "recording" && rule["rollup"] == "gauge", "{rule}");
        ensure!(
            rule["lastError"].as_str().is_some_and(|error| error.contains("quantiles of a summary")),
            "{rule}"
        );
        Ok(())
    })
    .await?;
    ensure!(!client.get(CONFIG_API, &[]).await?.success()?.text().contains("job:latency"));
    ensure!(client.get(CONFIG_API, &[("rollups", "true")]).await?.success()?.text().contains("job:latency"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn late_samples_count_once() -> Result<()> {
    let flags = ["--metadata-service-rule-lease=500ms", "--metadata-service-node-lease=1500ms", "--shards=1"];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    let start_ms = now_ms() / 1000 * 1000 - 10_000;
    let orders = |pod: &str, seconds: &[i64]| {
        let samples = seconds.iter().map(|second| (start_ms + second * 1000, *second));
        float_series("orders_total", &[("pod", pod)], samples)
    };

    client.remote_write_v2(&[orders("queued", &[0, 1]), orders("gap", &[0, 9])]).await?;
    let rule = json!({"rollup": "all:orders", "selector": "orders_total", "type": "counter", "by": [], "backfill": "30s"});
    let (status, body) = post_group(&client, json!([rule])).await?;
    ensure!(status == 202, "{body}");
    wait_for_progress(&client, "all:orders", start_ms + 10_000).await?;

    // The increase over the gap is already counted, so filling the gap adds nothing.
    client.remote_write_v2(&[orders("queued", &[2, 3, 4]), orders("gap", &[4, 5])]).await?;
    wait_for_progress(&client, "all:orders", now_ms()).await?;
    check_values(&client, now_ms(), &[("all:orders", 13.0)]).await?;

    client.remote_write_v2(&[orders("queued", &[5, 9])]).await?;
    tricord.kill().await?;
    tricord.restart().await?;
    wait_for_progress(&client, "all:orders", now_ms()).await?;
    check_values(&client, now_ms(), &[("all:orders", 18.0)]).await
}
