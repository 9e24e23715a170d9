//! Requests to the wrong port, path or role get a helpful error, and cross-origin writes are not allowed by
//! default.

use anyhow::{Result, ensure};
use tricord_testkit::{Client, LocalCluster, Shape, Single};

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
const JSON: (&str, &str) = ("Content-Type", "application/json");
const SPAN: &str = r#"{"resourceSpans":[{"scopeSpans":[{"spans":[
    {"traceId":"5b8efff798038103d269b633813fc60c","spanId":"eee19b7ec3c1b174","name":"a"}]}]}]}"#;

/// Sends a span as JSON, and checks that the error response has `status` and contains `expected_hint`.
async fn refused(address: &str, path: &str, status: u16, named: &str) -> Result<()> {
    let answer = Client::new(address).post(path, &[JSON], SPAN).await?;
    let text = answer.text();
    ensure!(answer.status == status && text.contains(named), "{address}{path}: {} {text}", answer.status);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn success_is_only_for_what_is_taken() -> Result<()> {
    let tricord = Single::start(BINARY).await?;
    refused(tricord.otlp_grpc(), "/v1/traces", 415, "--otlp-http-listen").await?;
    refused(tricord.rpc(), "/v1/traces", 415, "--otlp-http-listen").await?;
    for address in [tricord.otlp_http(), tricord.http()] {
        refused(address, "/v1/traces/v1/traces", 404, "/v1/metrics, /v1/traces and /v1/logs").await?;
        let answer = Client::new(address).get("/v1/traces", &[]).await?;
        ensure!(
            answer.status == 405 && answer.text().contains("POST"),
            "{} {}",
            answer.status,
            answer.text()
        );
    }
    refused(tricord.otlp_http(), "/", 404, "/v1/metrics, /v1/traces and /v1/logs").await?;
    refused(tricord.http(), "/api/v1/push", 404, "/api/v1/write").await?;
    // An OTLP exporter appends its path to the endpoint of another protocol.
    for path in ["/loki/api/v1/push/v1/logs", "/api/v1/write/v1/metrics"] {
        refused(tricord.http(), path, 404, "/v1/metrics, /v1/traces and /v1/logs").await?;
    }

    let origin = ("Origin", "http://dashboard.example");
    let allowed = async |path: &str| -> Result<bool> {
        let answer = tricord.client().post(path, &[origin], "").await?;
        Ok(answer.headers.contains_key("access-control-allow-origin"))
    };
    ensure!(allowed("/api/v1/query").await?, "pages may ask by default, as they may ask Prometheus");
    ensure!(!allowed("/api/v1/write").await?, "they may not write unless it is said");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn roles_name_each_other() -> Result<()> {
    let cluster = LocalCluster::start(
        BINARY,
        &Shape { metadata: 1, data_nodes: 1, replicas: 1, min_insync: 1, ..Shape::default() },
    )
    .await?;
    let answer = cluster.proxy()?.post("/api/v1/write", &[], "").await?;
    ensure!(answer.status == 404 && answer.text().contains("ingester"), "{}", answer.text());
    let answer = cluster.ingester()?.get("/api/v1/query", &[("query", "up")]).await?;
    ensure!(answer.status == 404 && answer.text().contains("query proxy"), "{}", answer.text());
    Ok(())
}
