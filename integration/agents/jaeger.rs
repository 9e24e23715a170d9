//! Tests of Jaeger's protocols with its Node.js client and with OpenTelemetry's Python exporter.

use std::fs;
use std::net::UdpSocket;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tonic::Code;
use tricord_runtime::now_ms;
use tricord_testkit::{RawMessage, TestClient, eventually, free_ports};

use super::fixture::{
    TIMEOUT, call_grpc, fetch_trace, free_address, start_server, tree_lines, wait_for_service_edge,
    wait_for_trace, wait_for_trace_id, wait_for_value,
};
use crate::client_scripts::{node_script, python_script, run};
use crate::security::access::{PASSWORD_HASH, TOKEN_SHA256};

const POST_SPANS: &str = "/jaeger.api_v2.CollectorService/PostSpans";
const THRIFT: &[(&str, &str)] = &[("content-type", "application/x-thrift")];

/// Runs a scenario of the Node.js client, and returns its trace ID.
fn run_node_client(scenario: &str, reporter: &Value, start_ms: i64) -> Result<String> {
    let arguments = [scenario.to_owned(), reporter.to_string(), start_ms.to_string()];
    Ok(run(node_script("jaeger_client.cjs")?.args(arguments))?.trim().to_owned())
}

async fn post_spans(address: &str, metadata: &[(&'static str, &str)], request: Vec<u8>) -> Result<Code> {
    match call_grpc::<_, ()>(address, POST_SPANS, metadata, vec![RawMessage(request)]).await {
        Ok(_) => Ok(Code::Ok),
        Err(error) => Ok(error.downcast::<tonic::Status>()?.code()),
    }
}

/// Waits until the ingester has counted one dropped message.
pub(super) async fn wait_for_dropped_message(
    client: &TestClient,
    protocol: &str,
    reason: &str,
) -> Result<()> {
    let line =
        format!("tricord_ingester_dropped_messages_total{{protocol=\"{protocol}\",reason=\"{reason}\"}} 1\n");
    eventually(TIMEOUT, || async {
        ensure!(client.metrics_text().await?.contains(&line), "missing {line}");
        Ok(())
    })
    .await
}

fn tag(key: &str, tag_type: &str, value: impl Into<Value>) -> Value {
    json!({"key": key, "type": tag_type, "value": value.into()})
}

/// Checks that the Jaeger query API returns the span that the scripts send.
async fn check_span(client: &TestClient, id: &str, start_ms: i64, balance: Value) -> Result<()> {
    let stored = wait_for_trace(client, id, 1).await?.remove(0);
    assert_eq!(stored.service, "billing");
    assert_eq!(stored.json["events"][0]["name"], "retry");
    let expected = json!([{
        "traceID": id, "spanID": stored.id, "flags": 1, "operationName": "charge", "processID": "p1",
        "startTime": start_ms * 1000, "duration": 1_500_000, "warnings": null,
        "references": [
            {"refType": "CHILD_OF", "traceID": id, "spanID": "f000000000000001"},
            {"refType": "FOLLOWS_FROM", "traceID": "8000000000000002f000000000000003", "spanID": "0000000000000004"},
        ],
        "tags": [
            tag("city", "string", "Zürich"),
            tag("ratio", "float64", 0.25),
            tag("cached", "bool", false),
            balance,
            tag("service.name", "string", "billing"),
            tag("otel.scope.name", "string", "payments"),
            tag("otel.scope.version", "string", "1.2"),
            tag("span.kind", "string", "server"),
            tag("otel.status_code", "string", "ERROR"),
            tag("otel.status_description", "string", "declined"),
            tag("error", "bool", true),
        ],
        "logs": [{
            "timestamp": (start_ms + 5) * 1000,
            "fields": [tag("event", "string", "retry"), tag("final", "bool", true)],
        }],
    }]);
    let response = client.get_json(&format!("/jaeger/api/traces/{id}"), &[]).await?;
    assert_eq!(response["data"][0]["spans"], expected);
    assert_eq!(response["data"][0]["processes"]["p1"]["serviceName"], "billing");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Node.js and Python clients"]
async fn all_transports_give_the_same_span_in_the_listener_tenant() -> Result<()> {
    let ([port], start_ms) = (free_ports::<1>()?, now_ms() - 2000);
    let address = format!("127.0.0.1:{port}");
    let flags = ["--jaeger-listen", "--jaeger-udp-listen"].map(|flag| format!("{flag}=shop@{address}"));
    let server = start_server(&[&flags[0], &flags[1]]).await?;
    let client = server.client().with_tenant("shop");
    UdpSocket::bind("127.0.0.1:0")?.send_to(b"\x82\x81 truncated", &address)?;

    let arguments = [&address, &address, &address, &start_ms.to_string()];
    let ids = run(python_script("legacy-venv", "jaeger_exporter.py")?.args(arguments))?;
    assert_eq!(ids.lines().count(), 3);
    for id in ids.lines() {
        check_span(&client, id, start_ms, tag("balance", "int64", -42)).await?;
        assert!(fetch_trace(&server.client(), id, &[]).await.unwrap_or_default().is_empty());
    }
    for reporter in [
        json!({"agentHost": "127.0.0.1", "agentPort": port}),
        json!({"collectorEndpoint": format!("http://{address}/api/traces"), "timeoutMs": 60_000}),
    ] {
        // The Node.js client sends every number as a double.
        let id = run_node_client("span", &reporter, start_ms)?;
        check_span(&client, &id, start_ms, tag("balance", "float64", -42.0)).await?;
    }
    let errors = r#"sum(traces_spanmetrics_calls_total{span_kind="SPAN_KIND_SERVER", status_code="STATUS_CODE_ERROR"})"#;
    wait_for_value(&client, errors, 5.0).await?;
    wait_for_dropped_message(&server.client(), "jaeger_udp", "invalid").await?;
    client.ensure_no_slow_paths().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Node.js clients"]
async fn authenticated_client_produces_service_graph_edges() -> Result<()> {
    let (dir, address) = (tempfile::tempdir()?, free_address()?);
    let (web, access) = (dir.path().join("web.yaml"), dir.path().join("access.yaml"));
    fs::write(&web, format!("basic_auth_users: {{app: {PASSWORD_HASH}, operator: {PASSWORD_HASH}}}"))?;
    let users =
        "users: {app: {tenants: [shop], rights: [read, write]}, operator: {tenants: ['*'], rights: [admin]}}";
    fs::write(
        &access,
        format!("{users}\ntokens: {{viewer: {{sha256: [{TOKEN_SHA256}], tenants: [shop], rights: [read]}}}}"),
    )?;
    let (web, access) = (format!("--web-config={}", web.display()), format!("--access={}", access.display()));
    let server = start_server(&["--jaeger-listen", &address, &web, &access]).await?;
    for (credentials, status, code) in [
        (("authorization", "Bearer wrong"), 401, Code::Unauthenticated),
        (("authorization", "Bearer abc"), 403, Code::PermissionDenied),
    ] {
        assert_eq!(TestClient::new(&address).post("/api/traces", &[credentials], "").await?.status, status);
        assert_eq!(post_spans(&address, &[credentials], Vec::new()).await?, code);
    }

    let endpoint = format!("http://{address}/api/traces");
    let reporter =
        json!({"collectorEndpoint": endpoint, "username": "app", "password": "secret", "timeoutMs": 60_000});
    let client = TestClient::new(&format!("app:secret@{}", server.http()));
    for _ in 0..3 {
        let spans = wait_for_trace(&client, &run_node_client("call", &reporter, 0)?, 3).await?;
        assert_eq!(tree_lines(&spans), ["shop: call stock", "  stock: reserve", "    stock: query"]);
        assert_eq!(spans[0].attributes["host.name"], spans[0].attributes["hostname"]);
    }
    wait_for_trace_id(&client, r#"{ event:name = "exception" && event.exception.type = "Deadlock" }"#)
        .await?;
    wait_for_service_edge(&client, "shop", "stock").await?;
    wait_for_value(&client, r#"sum(traces_service_graph_request_failed_total{server="items"})"#, 3.0).await?;
    server.client().with_basic_auth("operator", "secret").ensure_no_slow_paths().await
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_input_is_reported_and_valid_spans_are_kept() -> Result<()> {
    let address = free_address()?;
    let server = start_server(&["--jaeger-listen", &address]).await?;
    let collector = TestClient::new(&address).with_tenant("shop");
    let field = |id: u8, value: i64| [[10, 0, id].as_slice(), &value.to_be_bytes()].concat();
    // An empty process, a span without any fields, and a span with IDs and a start time.
    let start = b"\x0c\0\x01\0\x0f\0\x02\x0c\0\0\0\x02\0".to_vec();
    let batch = [start, field(1, 0xabc), field(3, 1), field(8, now_ms() * 1000), vec![0, 0]].concat();
    for (headers, body, status, message) in [
        (&[][..], &batch[..], 415, "use application/x-thrift"),
        (THRIFT, &batch[..20], 400, "invalid Jaeger Thrift message"),
        (THRIFT, &batch[..], 202, "1 spans were written, 1 rejected"),
    ] {
        let response = collector.post("/api/traces", headers, body).await?;
        ensure!(
            response.status == status && response.text().contains(message),
            "{}: {}",
            response.status,
            response.text()
        );
    }
    assert_eq!(fetch_trace(&server.client().with_tenant("shop"), "abc", &[]).await?.len(), 1);
    assert_eq!(post_spans(&address, &[], vec![0x0a, 0x05]).await?, Code::InvalidArgument);
    Ok(())
}
