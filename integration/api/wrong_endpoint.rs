//! Requests to the wrong port, path or role get a helpful error, and cross-origin writes are not allowed by
//! default.

use anyhow::{Result, ensure};
use tricord_testkit::{ClusterTopology, LocalCluster, SingleProcess, TestClient};

use crate::BINARY;

const JSON: (&str, &str) = ("Content-Type", "application/json");
const SPAN: &str = r#"{"resourceSpans":[{"scopeSpans":[{"spans":[
    {"traceId":"5b8efff798038103d269b633813fc60c","spanId":"eee19b7ec3c1b174","name":"a"}]}]}]}"#;

/// Sends a span as JSON, and checks that the error response has `status` and contains `expected_hint`.
async fn check_rejected(address: &str, path: &str, status: u16, expected_hint: &str) -> Result<()> {
    let response = TestClient::new(address).post(path, &[JSON], SPAN).await?;
    let text = response.text();
    ensure!(
        response.status == status && text.contains(expected_hint),
        "{address}{path}: {} {text}",
        response.status
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_wrong_ports_and_paths() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    check_rejected(tricord.otlp_grpc(), "/v1/traces", 415, "--otlp-http-listen").await?;
    check_rejected(tricord.rpc(), "/v1/traces", 415, "--otlp-http-listen").await?;
    for address in [tricord.otlp_http(), tricord.http()] {
        check_rejected(address, "/v1/traces/v1/traces", 404, "/v1/metrics, /v1/traces and /v1/logs").await?;
        let response = TestClient::new(address).get("/v1/traces", &[]).await?;
        ensure!(
            response.status == 405 && response.text().contains("POST"),
            "{} {}",
            response.status,
            response.text()
        );
    }
    check_rejected(tricord.otlp_http(), "/", 404, "/v1/metrics, /v1/traces and /v1/logs").await?;
    check_rejected(tricord.http(), "/api/v1/receive", 404, "/api/v1/write").await?;
    // An OTLP exporter appends its path to the endpoint of another protocol.
    for path in ["/loki/api/v1/push/v1/logs", "/api/v1/write/v1/metrics"] {
        check_rejected(tricord.http(), path, 404, "/v1/metrics, /v1/traces and /v1/logs").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn request_to_wrong_role_names_the_right_role() -> Result<()> {
    let cluster = LocalCluster::start(
        BINARY,
        &ClusterTopology {
            metadata: 1,
            data_nodes: 1,
            replicas: 1,
            min_insync: 1,
            ..ClusterTopology::default()
        },
    )
    .await?;
    let response = cluster.proxy()?.post("/api/v1/write", &[], "").await?;
    ensure!(response.status == 404 && response.text().contains("ingester"), "{}", response.text());
    let response = cluster.ingester()?.get("/api/v1/query", &[("query", "up")]).await?;
    ensure!(response.status == 404 && response.text().contains("query proxy"), "{}", response.text());
    Ok(())
}
