//! Tests downsampling against a second tenant that has the same samples and no rule.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_model::time_units::HOUR_MS;
use tricord_testkit::remote_read::{
    ReadQuery, SAMPLES, STREAMED_XOR_CHUNKS, decode_samples, remote_read_body,
};
use tricord_testkit::{RemoteSeries, SingleProcess, TestClient, eventually};

use crate::BINARY;
use crate::faults::oracle::now_ms;

/// The number of samples of each series: three hours at 15 seconds.
const SCRAPES: i64 = 720;
pub(crate) const RULES: &str =
    "downsampling: [{tenant: shop, selector: '{job=\"api\"}', after: 1d, interval: 5m}]\n";
const RESOLUTION: &str = "data is downsampled to a resolution of 5m";

/// Queries whose results must equal the raw results.
const EXACT_QUERIES: [&str; 7] = [
    "max_over_time(temperature[1h])",
    "min_over_time(temperature[1h])",
    "sum(sum_over_time(temperature[1h]))",
    "count_over_time(temperature[1h])",
    "avg_over_time(temperature[1h])",
    "sum_over_time(requests_total[1h])",
    "increase(temperature[1h] anchored)",
];
/// Queries whose results must be within 1% of the raw results.
const RATE_QUERIES: [&str; 2] =
    ["sum(rate(requests_total[1h]))", "histogram_quantile(0.9, sum by (le) (rate(latency_bucket[1h])))"];

pub(crate) fn test_series(start_ms: i64) -> Vec<RemoteSeries> {
    let build = |name: &str, labels: &[(&str, &str)], value: fn(i64) -> i64| {
        let series = RemoteSeries::new(name, &[labels, &[("job", "api")][..]].concat());
        (0..SCRAPES)
            .fold(series, |series, n| series.with_sample(start_ms + n * 15_000 + 500, value(n) as f64))
    };
    vec![
        build("temperature", &[], |n| n * n % 101),
        build("requests_total", &[], |n| n % 310 * 30 + n % 7),
        build("latency_bucket", &[("le", "1")], |n| n % 310 * 95),
        build("latency_bucket", &[("le", "+Inf")], |n| n % 310 * 100),
    ]
}

/// Returns the whole response to an instant query.
pub(crate) async fn query(client: &TestClient, expression: &str, time_ms: i64) -> Result<Value> {
    let time = (time_ms / 1000).to_string();
    client.get_json("/api/v1/query", &[("query", expression), ("time", &time)]).await
}

fn first_value(response: &Value) -> Result<f64> {
    let value = response["data"]["result"][0]["value"][1].as_str();
    Ok(value.with_context(|| format!("no value in {response}"))?.parse()?)
}

/// Deletes `temperature` from `first_ms` to `last_ms`, and returns the warning of the response, or an empty string.
async fn delete_temperature(client: &TestClient, first_ms: i64, last_ms: i64) -> Result<String> {
    let [start, end] = [first_ms, last_ms].map(|t_ms| format!("{}.{:03}", t_ms / 1000, t_ms % 1000));
    let form = [("match[]", "temperature"), ("start", &start), ("end", &end)];
    let response = client.post_form("/api/v1/admin/tsdb/delete_series", &form).await?.success()?;
    let warning = response.headers.get("x-tricord-warning").and_then(|value| value.to_str().ok());
    Ok(warning.unwrap_or_default().to_owned())
}

/// Compares the two tenants at `time_ms`, and returns the responses of the downsampled tenant.
async fn compare_tenants(shop: &TestClient, raw: &TestClient, time_ms: i64) -> Result<Vec<Value>> {
    let mut responses = Vec::new();
    for (expressions, tolerance) in [(&EXACT_QUERIES[..], 0.0), (&RATE_QUERIES[..], 0.01)] {
        for expression in expressions {
            let (found, expected) =
                (query(shop, expression, time_ms).await?, query(raw, expression, time_ms).await?);
            let error = (first_value(&found)? - first_value(&expected)?).abs();
            ensure!(error <= first_value(&expected)? * tolerance, "{expression}: {found}, raw {expected}");
            ensure!(found["infos"].to_string().contains(RESOLUTION), "{expression}: {found}");
            ensure!(found["warnings"].is_null(), "{expression}: {found}");
            ensure!(!expected["infos"].to_string().contains(RESOLUTION), "{expression}: raw {expected}");
            responses.push(found);
        }
    }
    let short = query(shop, "rate(requests_total[10s])", time_ms + 100_000).await?;
    ensure!((first_value(&short)? - 2.0).abs() < 0.1, "{short}");
    let approximate = query(shop, "stddev_over_time(temperature[1h])", time_ms).await?;
    ensure!(approximate["warnings"].to_string().contains("stddev_over_time is approximate"), "{approximate}");
    let subquery = query(shop, "avg_over_time(min(temperature)[1h:15s])", time_ms).await?;
    ensure!(subquery["warnings"].to_string().contains("a subquery may be approximate"), "{subquery}");

    // A parameter that is not constant makes the proxy evaluate the call. All samples in the range were dropped.
    let in_proxy =
        query(shop, "quantile_over_time(scalar(count(temperature)), requests_total[20s])", time_ms + 100_000)
            .await?;
    let pushed_down = query(shop, "quantile_over_time(1, requests_total[20s])", time_ms + 100_000).await?;
    ensure!(first_value(&in_proxy)? == first_value(&pushed_down)?, "{in_proxy}, pushed down {pushed_down}");
    ensure!(in_proxy["infos"] == pushed_down["infos"], "{in_proxy}, pushed down {pushed_down}");

    // A range selector and remote read return the kept samples in their range.
    let matrix = query(shop, "requests_total[10m]", time_ms).await?;
    ensure!(matrix["data"]["result"][0]["values"].as_array().map(Vec::len) == Some(4), "{matrix}");
    ensure!(matrix["infos"].to_string().contains(RESOLUTION), "{matrix}");
    let read = ReadQuery::for_metric("requests_total", time_ms - 600_000, time_ms);
    let headers = [("content-encoding", "snappy"), ("content-type", "application/x-protobuf")];
    let response =
        shop.post("/api/v1/read", &headers, remote_read_body(&[read], &[SAMPLES])?).await?.success()?;
    let series = decode_samples(&response.body)?;
    let ages_ms: Vec<i64> = series[0][0].floats.iter().map(|(t_ms, _)| time_ms - t_ms).collect();
    ensure!(ages_ms == [599_500, 314_500, 299_500, 14_500], "{ages_ms:?}");

    // Remote read states the resolution, even if all samples in its range were dropped.
    let dropped = [ReadQuery::for_metric("requests_total", time_ms + 60_000, time_ms + 120_000)];
    for (client, format, expected) in [
        (shop, SAMPLES, Some(RESOLUTION)),
        (shop, STREAMED_XOR_CHUNKS, Some(RESOLUTION)),
        (raw, SAMPLES, None),
    ] {
        let response =
            client.post("/api/v1/read", &headers, remote_read_body(&dropped, &[format])?).await?.success()?;
        let warning = response.headers.get("x-tricord-warning").and_then(|value| value.to_str().ok());
        ensure!(warning == expected, "response type {format}: {warning:?}");
    }

    let queries =
        ["unknown", "requests_total"].map(|name| ReadQuery::for_metric(name, time_ms - 600_000, time_ms));
    let body = remote_read_body(&queries, &[STREAMED_XOR_CHUNKS])?;
    let response = shop.post("/api/v1/read", &headers, body).await?.success()?;
    let warning = response.headers.get("x-tricord-warning").and_then(|value| value.to_str().ok());
    ensure!(warning == Some(RESOLUTION), "second streamed query: {warning:?}");

    responses.extend([short, approximate, matrix]);
    Ok(responses)
}

#[tokio::test(flavor = "multi_thread")]
async fn downsampling_keeps_results_through_cleanup_and_restarts() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("tricord.yaml");
    std::fs::write(&file, "retention: 30d\n")?;
    let flags = [format!("--config={}", file.display()), "--proxy-enable-admin-api=true".to_owned()];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let admin = tricord.client();
    let [shop, raw] = ["shop", "raw"].map(|tenant| tricord.client().with_tenant(tenant));
    let start_ms = now_ms() / HOUR_MS * HOUR_MS - 72 * HOUR_MS;
    let time_ms = start_ms + 2 * HOUR_MS;
    shop.remote_write(&test_series(start_ms)).await?;
    raw.remote_write(&test_series(start_ms)).await?;

    std::fs::write(&file, RULES)?;
    tricord.terminate().await?;
    tricord.restart().await?;
    let expected = compare_tenants(&shop, &raw, time_ms).await?;
    let late = [RemoteSeries::new("late", &[("job", "api")]).with_sample(start_ms, 1.0)];
    let error = shop.remote_write(&late).await.expect_err("the sample is before the cutoff").to_string();
    ensure!(error.contains("downsampled to 5m"), "{error}");
    raw.remote_write(&late).await?;
    #[cfg(feature = "sql")]
    {
        let sql =
            "SELECT count(*) FROM samples WHERE name = 'requests_total' AND time > now() - INTERVAL '7 days'";
        let response = shop.post_form("/api/v1/sql", &[("query", sql)]).await?.success()?.json()?;
        ensure!(response["data"]["rows"][0][0] == 74, "{response}");
        ensure!(response["warnings"].to_string().contains(RESOLUTION), "{response}");
    }

    eventually(Duration::from_secs(30), || async {
        admin.flush().await?;
        admin.admin("tsdb/clean_tombstones").await?;
        let stored = admin.sum_metric("tricord_querier_class_samples").await?;
        ensure!(stored < 5.0 * SCRAPES as f64, "{stored} samples are on disk");
        Ok(())
    })
    .await?;
    ensure!(compare_tenants(&shop, &raw, time_ms).await? == expected, "cleanup changed a response");

    // A delete of one second removes the whole interval, but only for the downsampled tenant.
    for (client, remaining, is_widened) in [(&shop, 220.0, true), (&raw, 239.0, false)] {
        let warning = delete_temperature(client, start_ms + 30_000, start_ms + 31_000).await?;
        ensure!(if is_widened { warning.contains(RESOLUTION) } else { warning.is_empty() }, "{warning:?}");
        let count = query(client, "count_over_time(temperature[1h])", start_ms + HOUR_MS).await?;
        ensure!(first_value(&count)? == remaining, "{count}");
    }

    std::fs::write(&file, "retention: 30d\n")?;
    tricord.kill().await?;
    tricord.restart().await?;
    ensure!(compare_tenants(&shop, &raw, time_ms).await? == expected, "removing the rule changed a response");

    // Without the rule, a delete is not widened.
    delete_temperature(&shop, start_ms + 330_000, start_ms + 331_000).await?;
    let partly_deleted = query(&shop, "sum_over_time(temperature[1h])", start_ms + HOUR_MS).await?;
    ensure!(partly_deleted["warnings"].to_string().contains("is approximate"), "{partly_deleted}");
    eventually(Duration::from_secs(30), || async {
        admin.flush().await?;
        admin.admin("tsdb/clean_tombstones").await?;
        ensure!(admin.sum_metric("tricord_querier_tombstones").await? == 0.0, "a tombstone remains");
        Ok(())
    })
    .await?;
    let cleaned = query(&shop, "sum_over_time(temperature[1h])", start_ms + HOUR_MS).await?;
    ensure!(cleaned == partly_deleted, "before the cleanup: {partly_deleted}, after it: {cleaned}");

    // Two deletes remove all kept samples of an interval, so no query can warn about the dropped sample between them.
    for (first_ms, last_ms) in [(600_000, 615_000), (616_000, 899_999)] {
        let warning = delete_temperature(&shop, start_ms + first_ms, start_ms + last_ms).await?;
        ensure!(warning.contains(RESOLUTION), "delete from {first_ms}: {warning:?}");
    }
    let warning = delete_temperature(&shop, start_ms + 900_000, start_ms + 1_199_999).await?;
    ensure!(warning.is_empty(), "delete of a whole interval: {warning}");

    shop.remote_write(&test_series(start_ms)).await?;
    for expression in EXACT_QUERIES {
        let found = query(&shop, expression, time_ms).await?;
        let expected = query(&raw, expression, time_ms).await?;
        let is_exact = found["data"] == expected["data"] && found["warnings"].is_null();
        ensure!(is_exact, "{expression} after writing the samples again: {found}, raw {expected}");
    }
    Ok(())
}
