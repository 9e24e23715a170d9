//! Tests of the SkyWalking protocol with the Python agent, and with constructed messages of the Java agent.

use std::fs::{self, File};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tonic::Code;
use tricord_runtime::now_ms;
use tricord_testkit::skywalking::{self, TRACE_ID, collection};
use tricord_testkit::{RawMessage, SingleProcess, TestClient, eventually};

use super::fixture::{
    TIMEOUT, call_grpc, fetch_trace, free_address, span_named, start_server, tree_lines,
    wait_for_service_edge, wait_for_trace, wait_for_trace_id, wait_for_value,
};
use crate::client_scripts::python_script;
use crate::security::access::{PASSWORD_HASH, TOKEN_SHA256};

const COLLECT_IN_SYNC: &str = "/skywalking.v3.TraceSegmentReportService/collectInSync";

/// Starts a server with a listener for the tenant `shop`, and returns a client for that tenant and the address.
async fn start_backend() -> Result<(SingleProcess, TestClient, String)> {
    let address = free_address()?;
    let server = start_server(&[&format!("--skywalking-listen=shop@{address}")]).await?;
    let client = server.client().with_tenant("shop");
    Ok((server, client, address))
}

async fn send(address: &str, path: &str, messages: Vec<RawMessage>) -> Result<()> {
    let responses = call_grpc::<_, ()>(address, path, &[], messages).await?;
    ensure!(responses.len() == 1, "{path} returned {} messages", responses.len());
    Ok(())
}

fn error_code<T>(result: Result<T>) -> Option<Code> {
    result.err()?.downcast_ref::<tonic::Status>().map(tonic::Status::code)
}

/// Waits for a log record, and returns its labels and its line.
async fn wait_for_log(client: &TestClient, query: &str) -> Result<(Value, String)> {
    eventually(TIMEOUT, || async {
        let logs = client.api("/loki/api/v1/query_range", &[("query", query)]).await?;
        let stream = &logs["result"][0];
        let line = stream["values"][0][1].as_str().with_context(|| format!("{query}: {logs}"))?;
        Ok((stream["stream"].clone(), line.to_owned()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Python clients"]
async fn python_agent_sends_correlated_traces_logs_and_meters() -> Result<()> {
    let (dir, address) = (tempfile::tempdir()?, free_address()?);
    let [web, access, agent_log] = ["web.yaml", "access.yaml", "agent.log"].map(|name| dir.path().join(name));
    fs::write(&web, format!("basic_auth_users: {{reader: {PASSWORD_HASH}, operator: {PASSWORD_HASH}}}"))?;
    let tokens = format!("tokens: {{agent: {{sha256: [{TOKEN_SHA256}], tenants: [shop], rights: [write]}}}}");
    let users =
        "users: {reader: {tenants: [shop], rights: [read]}, operator: {tenants: ['*'], rights: [admin]}}";
    fs::write(&access, format!("{users}\n{tokens}"))?;
    let server = start_server(&[
        &format!("--skywalking-listen={address}"),
        &format!("--web-config={}", web.display()),
        &format!("--access={}", access.display()),
    ])
    .await?;
    for metadata in [&[][..], &[("authentication", "wrong")][..]] {
        let result = call_grpc::<(), ()>(&address, COLLECT_IN_SYNC, metadata, vec![()]).await;
        assert_eq!(error_code(result), Some(Code::Unauthenticated));
    }

    // The services exit when their standard input is closed, so they do not outlive a failed test.
    let mut services = python_script("venv", "skywalking_services.py")?
        .env("SW_AGENT_COLLECTOR_BACKEND_SERVICES", &address)
        .env("SW_AGENT_AUTHENTICATION", "abc")
        .env("SW_AGENT_METER_REPORTER_PERIOD", "1")
        .stdin(Stdio::piped())
        .stderr(File::create(&agent_log)?)
        .spawn()?;
    let result = check_python_services(&TestClient::new(&format!("reader:secret@{}", server.http()))).await;
    services.wait()?;
    let agent_log = fs::read_to_string(agent_log)?;
    ensure!(!agent_log.contains("Traceback") && !agent_log.contains("[ERROR]"), "{agent_log}");
    result?;
    server.client().with_basic_auth("operator", "secret").ensure_no_slow_paths().await
}

async fn check_python_services(client: &TestClient) -> Result<()> {
    let (labels, line) = wait_for_log(client, r#"{service_name="shop"} | detected_level="warn""#).await?;
    let printed_id = line.strip_prefix("stock is low ").context(line.clone())?;
    let mut spans = wait_for_trace(client, printed_id, 5).await?;
    // Siblings can start in the same millisecond.
    spans.sort_by_key(|span| span.name.clone());
    assert_eq!(
        tree_lines(&spans),
        [
            "shop: /checkout",
            "  shop: /reserve",
            "    stock: /reserve",
            "  shop: send receipt",
            "    shop: render"
        ]
    );
    assert_eq!(labels["span_id"], span_named(&spans, "/checkout")?.id);
    wait_for_trace_id(client, r#"{ status = error && event.exception.message = "no template" }"#).await?;
    wait_for_trace_id(client, "{ kind = client && span.http.response.status_code = 200 }").await?;

    wait_for_value(client, r#"histogram_quantile(0.5, order_value_bucket{currency="EUR"})"#, 15.0).await?;
    let joined = r#"count(instance_pvm_thread_active_count
        * on (job, instance) target_info{telemetry_sdk_language="python"})"#;
    wait_for_value(client, joined, 2.0).await?;
    wait_for_service_edge(client, "shop", "stock").await?;

    let catalog = client.api("/api/v1/services", &[]).await?;
    let shop = ["service", "signals", "instances", "versions"].map(|field| &catalog["services"][0][field]);
    assert_eq!(json!(shop), json!(["shop", ["metrics", "logs", "traces"], 1, ["1.4.0"]]), "{catalog}");
    let report = client.api("/api/v1/correlate", &[("trace_id", printed_id)]).await?;
    let neighbors = report["neighbors"].as_array().context("no neighbors")?;
    let has_log = neighbors.iter().any(|item| item["relation"] == "trace" && item["signal"] == "logs");
    ensure!(has_log && neighbors.iter().any(|item| item["signal"] == "metrics"), "{report}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn java_trace_id_finds_the_trace_and_its_logs() -> Result<()> {
    let (server, client, address) = start_backend().await?;
    let (time_ms, malformed) = (now_ms() - 1000, RawMessage(vec![0x08]));
    let mut segments = skywalking::segments(time_ms);
    send(&address, "/TraceSegmentReportService/collect", vec![malformed.clone(), segments.remove(0)]).await?;
    send(&address, COLLECT_IN_SYNC, vec![collection(segments)]).await?;
    assert_eq!(
        error_code(send(&address, COLLECT_IN_SYNC, vec![malformed]).await),
        Some(Code::InvalidArgument)
    );

    let spans = fetch_trace(&client, TRACE_ID, &[]).await?;
    assert_eq!(
        tree_lines(&spans),
        ["orders: POST:/orders", "  orders: execute", "  orders: publish", "    billing: consume"]
    );
    assert!(fetch_trace(&server.client(), TRACE_ID, &[]).await.unwrap_or_default().is_empty());
    let query = span_named(&spans, "execute")?;
    assert_eq!(query.end_ns - query.start_ns, 19_000_000);

    send(&address, "/skywalking.v3.LogReportService/collect", skywalking::logs(time_ms)).await?;
    let stream = r#"{service_name="orders", service_instance_id="jvm-1"}"#;
    let (labels, _) = wait_for_log(&client, &format!(r#"{stream} | agent_trace_id="{TRACE_ID}""#)).await?;
    let hex_id = wait_for_trace_id(&client, &format!(r#"{{ span.agent.trace_id = "{TRACE_ID}" }}"#)).await?;
    let fields = ["trace_id", "span_id", "severity_text", "endpoint"].map(|name| &labels[name]);
    assert_eq!(json!(fields), json!([hex_id, query.id, "ERROR", "POST:/orders"]));
    let (_, line) = wait_for_log(&client, &format!(r#"{stream} | trace_id="" | endpoint="""#)).await?;
    assert_eq!(line, r#"{"idle":true}"#);

    let edge =
        r#"sum(traces_service_graph_request_failed_total{client="orders", connection_type="database"})"#;
    wait_for_value(&client, edge, 1.0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn java_metrics_are_stored_and_polls_succeed() -> Result<()> {
    let (_server, client, address) = start_backend().await?;
    let (time_ms, empty) = (now_ms() - 1000, vec![RawMessage::default()]);
    for (path, messages) in [
        ("/ManagementService/reportInstanceProperties", vec![skywalking::properties()]),
        ("/ManagementService/keepAlive", vec![RawMessage::default().text(1, "idle")]),
        ("/JVMMetricReportService/collect", vec![skywalking::jvm_metrics(time_ms - 1000)]),
        // One snapshot is a duplicate, and its collections must not be counted again.
        ("/skywalking.v3.JVMMetricReportService/collect", vec![skywalking::jvm_metrics(time_ms)]),
        ("/MeterReportService/collect", skywalking::meters(time_ms - 1000)),
        ("/skywalking.v3.MeterReportService/collectBatch", vec![collection(skywalking::meters(time_ms))]),
        ("/skywalking.v3.ConfigurationDiscoveryService/fetchConfigurations", empty.clone()),
        ("/skywalking.v3.EventService/collect", empty.clone()),
        ("/skywalking.v10.AsyncProfilerTask/getAsyncProfilerTaskCommands", empty),
    ] {
        send(&address, path, messages).await.context(path)?;
    }
    for (query, expected) in [
        (r#"skywalking_agent_up{job="idle"}"#, 1.0),
        (r#"jvm_cpu_recent_utilization_ratio{job="orders", instance="jvm-1"}"#, 0.25),
        (r#"jvm_memory_used_bytes{jvm_memory_type="heap"}"#, 1000.0),
        ("sum(jvm_memory_limit_bytes)", 4000.0),
        (r#"jvm_memory_pool_used_bytes{jvm_memory_pool_name="code_cache"}"#, 50.0),
        (r#"jvm_gc_collections_total{jvm_gc_phase="young"}"#, 9.0),
        ("jvm_gc_time_seconds_total", 0.75),
        (r#"jvm_thread_count{jvm_thread_state="waiting"}"#, 2.0),
        ("jvm_class_loaded_total", 950.0),
        (r#"sum_over_time(datasource{status="idle"}[1h])"#, 14.0),
        (r#"timestamp(order_size_count{job="orders", instance="jvm-1"})"#, time_ms as f64 / 1000.0),
    ] {
        assert_eq!(client.value(query, None).await?, expected, "{query}");
    }
    let info = client.api("/api/v1/series", &[("match[]", "target_info")]).await?;
    let expected = json!({
        "__name__": "target_info", "job": "orders", "instance": "jvm-1", "host_ip": "10.0.0.1,10.0.0.2",
        "telemetry_sdk_name": "skywalking", "telemetry_sdk_version": "9.3.0",
    });
    assert_eq!(info, json!([expected]));
    Ok(())
}
