//! Tests of late and duplicate OTLP deltas, and of exemplars that are too old to store.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tricord_testkit::prompb::{Exemplar, Label, Sample, TimeSeries, write_request_body};
use tricord_testkit::{SingleProcess, TestClient};

use crate::BINARY;
use crate::faults::oracle::now_ms;

/// Length of the interval that each delta covers.
const DELTA_INTERVAL_MS: i64 = 10_000;

/// Sends the OTLP delta of one interval and returns the response body.
async fn send_delta(otlp: &TestClient, start_ms: i64, value: i64) -> Result<String> {
    let ns = |ms: i64| format!("{ms}000000");
    let point = json!({ "startTimeUnixNano": ns(start_ms), "timeUnixNano": ns(start_ms + DELTA_INTERVAL_MS), "asInt": value });
    let sum = json!({ "isMonotonic": true, "aggregationTemporality": 1, "dataPoints": [point] });
    let metrics = json!([{ "name": "orders", "sum": sum }]);
    let body = json!({ "resourceMetrics": [{ "scopeMetrics": [{ "metrics": metrics }] }] });
    let headers = [("content-type", "application/json")];
    Ok(otlp.post("/v1/metrics", &headers, body.to_string().into_bytes()).await?.success()?.text())
}

#[tokio::test(flavor = "multi_thread")]
async fn deltas_count_once_in_any_arrival_order() -> Result<()> {
    let mut tricord = SingleProcess::start(BINARY).await?;
    let start_ms = now_ms() - 24 * DELTA_INTERVAL_MS;
    let mut sum = 0;
    for (index, step) in [1, 2, 5, 6, 4, 5, 9, 8, 10, 3, 7, 3, 10].into_iter().enumerate() {
        let otlp = TestClient::new(tricord.otlp_http());
        let response = send_delta(&otlp, start_ms + step * DELTA_INTERVAL_MS, 1 << step).await?;
        ensure!(response == "{}", "interval {step}: {response}");
        sum |= 1 << step;
        let total = tricord.client().value("orders_total", None).await?;
        ensure!(total == f64::from(sum), "after interval {step}: total is {total}, expected {sum}");
        if index == 6 {
            tricord.kill().await?;
            tricord.restart().await?;
        }
    }
    // A different value for the same interval suggests a second client with the same labels. The response
    // recommends setting `service.instance.id`.
    let response =
        send_delta(&TestClient::new(tricord.otlp_http()), start_ms + 10 * DELTA_INTERVAL_MS, 5).await?;
    ensure!(response.contains("service.instance.id"), "{response}");

    // The first increment, and one after a long silence, are each visible to the usual alert.
    let otlp = TestClient::new(tricord.otlp_http());
    let rare_ms = start_ms + 23 * DELTA_INTERVAL_MS;
    send_delta(&otlp, rare_ms, 3).await?;
    for (end_ms, expected) in [(start_ms + 2 * DELTA_INTERVAL_MS, 2.0), (rare_ms + DELTA_INTERVAL_MS, 3.0)] {
        let query = format!("increase(orders_total[1m] @ {})", end_ms as f64 / 1000.0);
        let increase = tricord.client().value(&query, None).await?;
        ensure!(increase >= expected, "{query} is {increase}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn old_exemplar_does_not_fail_samples_in_same_request() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let now_ms = now_ms();
    let exemplar = |timestamp| Exemplar { labels: vec![Label::new("trace_id", "ab")], value: 1.0, timestamp };
    let series = TimeSeries {
        labels: vec![Label::new("__name__", "orders_total")],
        samples: vec![Sample::new(now_ms, 7.0)],
        exemplars: vec![exemplar(1000), exemplar(now_ms)],
        ..TimeSeries::default()
    };
    let headers = [("content-type", "application/x-protobuf"), ("content-encoding", "snappy")];
    let body = write_request_body(vec![series])?;
    let client = tricord.client();
    client
        .post("/api/v1/write", &headers, body)
        .await?
        .success()
        .context("the valid samples were rejected")?;
    ensure!(client.value("orders_total", None).await? == 7.0);
    let range = [("query", "orders_total"), ("start", "0"), ("end", &format!("{}", now_ms / 1000 + 1))];
    let found = client.api("/api/v1/query_exemplars", &range).await?;
    ensure!(found[0]["exemplars"].as_array().map(Vec::len) == Some(1), "{found}");
    Ok(())
}
