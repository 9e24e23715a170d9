//! Tests of generated DeepFlow captures: request counts, trace completion and request IDs in logs.

mod exporter;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, eventually};

use super::fixture::{BINARY, TIMEOUT, fetch_trace, start_server, tree_lines, wait_for_value};
use exporter::{CLIENT, SERVER, TRACE_ID, TestCall, TestExporter, generated_trace_id};

const COMPLETE: (&str, &str) = ("complete", "true");
/// The completed trace of [`gateway_request`], in which each span is the parent of the next.
const COMPLETED_CHAIN: [&str; 18] = [
    "web: Server NIC",
    "web: Server Process by tcp_sequence",
    "web: server span by syscall_trace_id",
    "web: client span",
    "web: Client Process",
    "web: Client NIC by tcp_sequence",
    "gateway: Server NIC by tcp_sequence",
    "gateway: Server Process by tcp_sequence",
    "gateway: Client Process by request_id",
    "gateway: Client NIC by tcp_sequence",
    "orders: Server NIC by tcp_sequence",
    "orders: Server Process by tcp_sequence",
    "orders: server span by trace_header",
    "orders: client span",
    "orders: Client Process by syscall_trace_id",
    "orders: Client NIC by tcp_sequence",
    "mysql: Server NIC by tcp_sequence",
    "mysql: Server Process by tcp_sequence",
];

fn call(first_row: u64, services: [&'static str; 2], times_ms: [u64; 2]) -> TestCall {
    TestCall { first_row, services, times_ms, tcp_sequence: first_row * 1000, ..TestCall::default() }
}

/// Returns a request from outside to `web`, which calls `orders` through a gateway. Only these two services are
/// instrumented. The gateway generates a request ID, and the database query has no trace header.
fn gateway_request() -> TestExporter {
    let mut exporter = TestExporter::new();
    exporter.add_span(1, "web", SERVER, [10, 1490]);
    exporter.add_span(2, "web", CLIENT, [20, 300]);
    exporter.add_span(3, "orders", SERVER, [150, 270]);
    exporter.add_span(4, "orders", CLIENT, [160, 260]);
    let header = Some((TRACE_ID, 2));
    let query = call(40, ["orders", "mysql"], [170, 250]);
    for call in [
        TestCall {
            syscall_ids: [[0, 0], [1, 2]],
            request_ids: ["edge-1", ""],
            ..call(10, ["", "web"], [0, 1500])
        },
        TestCall {
            header,
            syscall_ids: [[1, 2], [0, 0]],
            request_ids: ["", "gw-1"],
            ..call(20, ["web", "gateway"], [30, 290])
        },
        TestCall {
            header,
            syscall_ids: [[0, 0], [3, 4]],
            request_ids: ["gw-1", ""],
            ..call(30, ["gateway", "orders"], [140, 280])
        },
        TestCall { syscall_ids: [[3, 4], [0, 0]], ..query },
        // Decoys: the same sequence numbers a second later, and the same syscall IDs on another agent.
        TestCall { first_row: 50, times_ms: [1170, 1250], ..query },
        TestCall { syscall_ids: [[3, 4], [0, 0]], ..call(60, ["batch", ""], [170, 250]) },
        // A decoy with the same request ID in another trace.
        TestCall {
            header: Some(("ffffffffffffffffffffffffffffffff", 9)),
            request_ids: ["", "gw-1"],
            ..call(70, ["batch", ""], [30, 290])
        },
    ] {
        exporter.add_call(call);
    }
    exporter
}

async fn check_completed_chain(client: &TestClient, trace_id: &str) -> Result<()> {
    let mut spans = fetch_trace(client, trace_id, &[COMPLETE]).await?;
    for span in &mut spans {
        let place = span.attributes.get("df.capture_info.observation_point").unwrap_or(&span.name);
        let reason = span.attributes.get("tricord.inferred_parent");
        span.name = reason.map_or_else(|| place.clone(), |reason| format!("{place} by {reason}"));
    }
    let expected = COMPLETED_CHAIN.iter().enumerate().map(|(depth, line)| "  ".repeat(depth) + *line);
    assert_eq!(tree_lines(&spans), expected.collect::<Vec<_>>());
    ensure!(spans.iter().all(|span| span.json["traceId"] == spans[0].json["traceId"]));
    Ok(())
}

async fn completed_body(client: &TestClient, trace_id: &str) -> Result<String> {
    Ok(client.get(&format!("/tempo/api/v2/traces/{trace_id}"), &[COMPLETE]).await?.success()?.text())
}

#[tokio::test]
async fn captures_through_a_gateway_complete_in_order() -> Result<()> {
    let server = start_server(&[]).await?;
    let (client, other_tenant) = (server.client(), server.client().with_tenant("other"));
    let exporter = gateway_request();
    exporter.send(&client).await?;
    let mut foreign = TestExporter::new();
    foreign.origin_ns = exporter.origin_ns;
    foreign.add_call(TestCall { first_row: 80, ..call(40, ["orders", "mysql"], [170, 250]) });
    foreign.send(&other_tenant).await?;

    assert_eq!(fetch_trace(&client, TRACE_ID, &[]).await?.len(), 12);
    assert_eq!(tree_lines(&fetch_trace(&client, &generated_trace_id(43), &[]).await?), ["mysql: GET /"]);
    assert_eq!(fetch_trace(&other_tenant, &generated_trace_id(80), &[COMPLETE]).await?.len(), 4);
    check_completed_chain(&client, TRACE_ID).await?;
    client.flush().await?;
    check_completed_chain(&client, TRACE_ID).await?;
    check_completed_chain(&client, &generated_trace_id(43)).await
}

#[tokio::test]
async fn a_cluster_completes_like_one_process_and_reports_missing_shards() -> Result<()> {
    let topology = ClusterTopology {
        metadata: 1,
        data_nodes: 2,
        replicas: 1,
        min_insync: 1,
        ..ClusterTopology::default()
    };
    let (server, mut cluster) = (start_server(&[]).await?, LocalCluster::start(BINARY, &topology).await?);
    let (exporter, proxy) = (gateway_request(), cluster.proxy()?);
    exporter.send(&server.client()).await?;
    exporter.send(&cluster.ingester()?).await?;
    assert_eq!(completed_body(&proxy, TRACE_ID).await?, completed_body(&server.client(), TRACE_ID).await?);

    cluster.kill("querier-2").await?;
    // Some of these traces are on the remaining data node.
    let paths = [12, 13, 40, 41, 42, 43, 50, 51]
        .map(|row| format!("/tempo/api/v2/traces/{}", generated_trace_id(row)));
    eventually(TIMEOUT, || async {
        let lookups = paths.iter().map(|path| Box::pin(check_partial_completion(&proxy, path)));
        futures::future::select_ok(lookups).await.map(drop)
    })
    .await
}

async fn check_partial_completion(proxy: &TestClient, path: &str) -> Result<()> {
    let response = proxy.get(path, &[COMPLETE, ("partial_response", "allow")]).await?.success()?;
    ensure!(response.headers.contains_key("x-tricord-missing-shards"), "{:?}", response.headers);
    let denied = proxy.get(path, &[COMPLETE]).await?;
    ensure!(denied.status == 503, "{}", denied.status);
    Ok(())
}

#[tokio::test]
async fn completion_reports_its_limits() -> Result<()> {
    let server = start_server(&[]).await?;
    let (client, mut exporter) = (server.client(), TestExporter::new());
    for step in 1..40 {
        let syscall_ids = [[step, step + 1], [0, 0]];
        exporter.add_call(TestCall {
            syscall_ids,
            ..call(10 * step, ["poller", ""], [10 * step, 10 * step + 9])
        });
    }
    for step in 100..400 {
        exporter.add_call(TestCall {
            request_ids: ["constant", ""],
            ..call(10 * step, ["a", "b"], [5000, 5100])
        });
    }
    exporter.send(&client).await?;
    for (row, warning) in [(10, "limit of 30 search rounds"), (1000, "limit of 1000 captures")] {
        ensure!(completed_body(&client, &generated_trace_id(row)).await?.contains(warning), "no {warning}");
    }
    Ok(())
}

#[tokio::test]
async fn captures_are_not_counted_as_requests_by_default() -> Result<()> {
    let (server, exporter) = (start_server(&[]).await?, gateway_request());
    let client = server.client();
    exporter.send(&client).await?;
    wait_for_value(&client, r#"sum(traces_service_graph_request_total{server="orders"})"#, 1.0).await?;
    wait_for_value(&client, "sum(traces_spanmetrics_calls_total)", 4.0).await?;

    let list = client.api("/api/v1/services", &[]).await?;
    let services = list["services"].as_array().context("no services")?;
    let requests: Vec<String> = services
        .iter()
        .map(|item| format!("{} {}", item["service"], item["requests"]).replace('"', ""))
        .collect();
    assert_eq!(requests, ["batch null", "gateway null", "mysql null", "orders 1", "web 1"]);
    let impact = client.api("/api/v1/impact", &[("service", "orders")]).await?;
    ensure!(impact["requests"]["affected"] == 1 && impact["requests"]["total"] == 1, "{impact}");

    let counting = start_server(&["--querier-span-metrics-count-captures=true"]).await?;
    exporter.send(&counting.client()).await?;
    wait_for_value(&counting.client(), "sum(traces_spanmetrics_calls_total)", exporter.span_count() as f64)
        .await
}

#[tokio::test]
async fn a_request_id_in_logs_leads_to_the_trace() -> Result<()> {
    let (server, exporter) = (start_server(&[]).await?, gateway_request());
    let (client, line) = (server.client(), "status=200 order=A-17 request_id=edge-1");
    exporter.send(&client).await?;
    client.push_line(&[("service_name", "ingress")], exporter.origin_ns, line).await?;

    // The captures of `edge-1` have no trace header, and `gw-1` is in no log line.
    for parameters in [
        vec![("log", r#"{service_name="ingress"}"#), ("line", line)],
        vec![("id", "request_id=edge-1")],
        vec![("id", "order=A-17")],
        vec![("id", "X-Request-Id=gw-1")],
    ] {
        let report = client.api("/api/v1/correlate", &parameters).await?;
        let neighbors = report["neighbors"].as_array().context("no neighbors")?;
        let has_trace =
            neighbors.iter().any(|item| item["relation"] == "trace" && item["target"] == TRACE_ID);
        ensure!(has_trace, "{parameters:?}: {report}");
    }
    assert_eq!(client.get("/api/v1/correlate", &[("id", "request_id=unknown")]).await?.status, 404);
    Ok(())
}
