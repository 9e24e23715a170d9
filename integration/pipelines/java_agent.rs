//! Tests of the real OpenTelemetry Java agent, which exports directly to Tricord.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tricord_testkit::{SingleProcess, TestClient};

use super::java_service::{JavaService, JavaWorkload};
use super::telemetry::StoredCounts;
use crate::BINARY;

/// Checks that a trace has the client span and the server span of an order.
async fn check_trace(client: &TestClient, trace_id: &str) -> Result<()> {
    let trace = client.get_json(&format!("/jaeger/api/traces/{trace_id}"), &[]).await?;
    let spans = trace["data"][0]["spans"].as_array().context("no spans")?;

    let mut names: Vec<&str> = spans.iter().filter_map(|span| span["operationName"].as_str()).collect();
    names.sort_unstable();
    ensure!(names == ["GET", "GET /orders"], "{trace}");
    Ok(())
}

async fn check_agent(protocol: &str, address: fn(&SingleProcess) -> &str) -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    let workload = JavaWorkload {
        service: "orders",
        protocol,
        address: address(&tricord),
        orders: 50,
        orders_per_second: 50,
    };

    let log = JavaService::start(workload)?.finish().await?;

    ensure!(!log.contains("] WARN") && !log.contains("] ERROR"), "{log}");
    StoredCounts { spans: 100, log_records: 50, orders: 50 }.wait_until_stored(&client, "orders").await?;
    let requests = r#"http_server_request_duration_seconds_count{job="orders", http_route="/orders"}"#;
    assert_eq!(client.value(requests, None).await?, 50.0);
    let heap = r#"sum(jvm_memory_used_bytes{job="orders", jvm_memory_type="heap"})"#;
    ensure!(client.value(heap, None).await? > 1e6);

    // A log record and an exemplar each lead to their trace.
    let logql = r#"{service_name="orders"} |= "placed order 49" | detected_level="info""#;
    let logs = client.api("/loki/api/v1/query_range", &[("query", logql)]).await?;
    check_trace(&client, logs["result"][0]["stream"]["trace_id"].as_str().context("no trace ID in the log")?)
        .await?;
    let buckets = "http_server_request_duration_seconds_bucket";
    let exemplars = client.api("/api/v1/query_exemplars", &[("query", buckets)]).await?;
    check_trace(&client, exemplars[0]["exemplars"][0]["labels"]["trace_id"].as_str().context("no exemplar")?)
        .await?;

    let catalog = client.api("/api/v1/services", &[]).await?;
    ensure!(catalog["services"].as_array().map(Vec::len) == Some(1), "{catalog}");
    assert_eq!(catalog["services"][0]["signals"], json!(["metrics", "logs", "traces"]));
    assert_eq!(catalog["services"][0]["instances"], 1);
    client.ensure_no_slow_paths().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the pipeline programs"]
async fn signals_are_complete_and_linked_over_http() -> Result<()> {
    check_agent("http/protobuf", SingleProcess::otlp_http).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the pipeline programs"]
async fn signals_are_complete_and_linked_over_grpc() -> Result<()> {
    check_agent("grpc", SingleProcess::otlp_grpc).await
}
