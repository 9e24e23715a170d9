//! Roll-ups count each period once through kills, keep spikes visible and stay within their tenant.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_model::{BucketSpan, FloatHistogram, Labels, Sample, SampleValue, SeriesPoints};
use tricord_runtime::now_ms;
use tricord_testkit::{SingleProcess, TestClient, eventually};

use super::{BINARY, TIMEOUT, fetch_rule, recent_samples, write_file};

const CONFIG_API: &str = "/prometheus/config/v1/rules";
const IGNORED_METRIC: &str = "tricord_rule_group_last_ignored_input_timestamp_seconds";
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
pub(crate) async fn wait_for_progress(client: &TestClient, name: &str, time_ms: i64) -> Result<()> {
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
    // The gap of the pod that joins is longer than this.
    rules[0]["lookback"] = json!("5s");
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
    check_values(&client, now_ms(), &[("all:orders", 18.0)]).await?;

    // Each warning lasts for one period. The restart causes this one too, so wait until it has ended.
    let since_s = now_ms() as f64 / 1000.0;
    for is_importing in [false, true] {
        eventually(TIMEOUT, || async {
            if is_importing {
                client
                    .import(&format!("orders_total{{pod=\"imported\"}} 1 {}\n", now_ms() - 3_600_000))
                    .await?;
            }
            let rule = fetch_rule(&client, "all:orders").await?;
            ensure!(rule["warnings"].to_string().contains("too old for this rule") == is_importing, "{rule}");
            Ok(())
        })
        .await?;
    }
    let ignored_s = client.sum_metric(IGNORED_METRIC).await?;
    ensure!(ignored_s <= since_s, "an uncertain warning counts as ignored input");
    Ok(())
}

/// Starts a process with a rule of `kind` that has read all of its input, and returns the process and the rule.
async fn start_orders_rule(kind: &str, flags: &[&str]) -> Result<(SingleProcess, Value)> {
    let tricord = SingleProcess::builder(BINARY).flags(flags.iter().copied()).start().await?;
    let client = tricord.client();
    let samples = [(now_ms() - 120_000, 0), (now_ms() - 10_000, 5)];
    client.remote_write_v2(&[float_series("orders", &[], samples.into_iter())]).await?;

    let rule = json!({"rollup": "all:orders", "selector": "orders", "type": kind, "backfill": "30s"});
    let (status, body) = post_group(&client, json!([rule])).await?;
    ensure!(status == 202, "{body}");
    wait_for_progress(&client, "all:orders", now_ms()).await?;
    ensure!(client.sum_metric(IGNORED_METRIC).await? <= 0.0, "prompt input counts as ignored");
    Ok((tricord, rule))
}

/// Sends samples for a period that has run, until the rule reports them. The metric outlasts the warning.
async fn check_late_samples_are_reported(client: &TestClient) -> Result<()> {
    let time_ms = now_ms() - 15_000;
    eventually(TIMEOUT, || async {
        client.import(&format!("orders{{pod=\"{}\"}} 0 {time_ms}\n", now_ms())).await?;
        ensure!(client.sum_metric(IGNORED_METRIC).await? > 0.0, "the late samples are not reported");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn late_samples_of_a_gauge_are_reported() -> Result<()> {
    let (tricord, _) = start_orders_rule("gauge", &[]).await?;
    check_late_samples_are_reported(&tricord.client()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn recount_fits_the_query_limits() -> Result<()> {
    // Each period has 20 samples, and the backfill has 600.
    let tricord = SingleProcess::builder(BINARY).flags(["--proxy-max-samples=300"]).start().await?;
    let client = tricord.client();
    let start_ms = now_ms() - 40_000;
    let samples = (0..800).map(|n| (start_ms + n * 50, n));
    client.remote_write_v2(&[float_series("queue", &[], samples)]).await?;

    let rule = json!({"rollup": "all:queue", "selector": "queue", "type": "gauge", "backfill": "30s"});
    let (status, body) = post_group(&client, json!([rule])).await?;
    ensure!(status == 202, "{body}");
    wait_for_progress(&client, "all:queue", now_ms()).await?;
    ensure!(client.sum_metric(IGNORED_METRIC).await? <= 0.0, "the recount has failed");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn reused_address_is_no_ignored_input() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    let target = [("job", "apps"), ("instance", "reused"), ("service_name", "web")];
    let info = float_series("target_info", &target, std::iter::once((now_ms() - 4 * 86_400_000, 1)));
    let start_ms = now_ms() - 30_000;
    let up = float_series("up", &target[..2], (0..90).map(|n| (start_ms + n * 1000, 1)));
    client.remote_write_v2(&[info, up]).await?;
    eventually(TIMEOUT, || async {
        client.request("PUT", "/api/v1/tags/owners", "service,team\nweb,shop\n").await?.success()
    })
    .await?;

    let rule = json!({"rollup": "team:up", "selector": "up", "type": "gauge", "by": ["tag_team"], "backfill": "30s"});
    let (status, body) = post_group(&client, json!([rule])).await?;
    ensure!(status == 202, "{body}");
    wait_for_progress(&client, "team:up", now_ms()).await?;
    ensure!(
        client.sum_metric(IGNORED_METRIC).await? <= 0.0,
        "the warning about tags counts as ignored input"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_causes_no_warning_for_a_gauge() -> Result<()> {
    let (tricord, _) = start_orders_rule("gauge", &["--proxy-enable-admin-api=true"]).await?;
    let client = tricord.client();
    client.post_form("/api/v1/admin/tsdb/delete_series", &[("match[]", "orders")]).await?.success()?;

    wait_for_progress(&client, "all:orders", now_ms() + 2000).await?;
    ensure!(client.sum_metric(IGNORED_METRIC).await? <= 0.0, "the delete counts as ignored input");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn late_samples_from_before_an_edit_are_reported() -> Result<()> {
    let (tricord, mut rule) = start_orders_rule("counter", &[]).await?;
    rule["by"] = json!(["job"]);
    let (status, body) = post_group(&tricord.client(), json!([rule])).await?;
    ensure!(status == 202, "{body}");
    check_late_samples_are_reported(&tricord.client()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn correction_is_reported_if_its_baseline_may_be_gone() -> Result<()> {
    // The baseline precedes the rule's first period, so no sample count falls.
    let (tricord, _) = start_orders_rule("counter", &["--proxy-enable-admin-api=true"]).await?;
    let end_s = (now_ms() / 1000 - 100).to_string();
    let parameters = [("match[]", "orders"), ("end", end_s.as_str())];
    tricord.client().post_form("/api/v1/admin/tsdb/delete_series", &parameters).await?.success()?;
    check_late_samples_are_reported(&tricord.client()).await?;

    // The retention is shorter than the lookback.
    let (tricord, _) = start_orders_rule("counter", &["--retention=5m"]).await?;
    check_late_samples_are_reported(&tricord.client()).await
}
