//! Runs two Express services with `pinpoint-node-agent` against a cluster with two ingesters.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Result, ensure};
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use serde::Deserialize;
use tokio::process::{Child, Command};
use tricord_testkit::{ClusterTopology, LocalCluster, TestClient, eventually, free_ports};

use super::{check_exception, check_span, send_metadata};
use crate::agents::fixture::{
    BINARY, TIMEOUT, fetch_trace, span_named, tree_lines, wait_for_service_edge, wait_for_value,
};
use crate::client_scripts::node_script;
use crate::traces::span_metrics::SHORT_INTERVAL_FLAG;

/// After this time, the test assumes that the agent dropped a trace while it was reconnecting.
const TRACE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Deserialize)]
struct CheckoutResponse {
    transaction: String,
    /// The earliest and latest start time of each outgoing call, in milliseconds.
    calls: Vec<[u64; 2]>,
}

/// Restarts each ingester with its own Pinpoint port.
async fn open_listeners(cluster: &mut LocalCluster, ports: [u16; 2]) -> Result<()> {
    for (name, port) in ["ingester-1", "ingester-2"].into_iter().zip(ports) {
        cluster.kill(name).await?;
        cluster.restart_with(name, &[], &[&format!("--pinpoint-listen=127.0.0.1:{port}")]).await?;
    }
    Ok(())
}

fn start_service(name: &str, http_ports: [u16; 2], [metadata_port, span_port]: [u16; 2]) -> Result<Child> {
    let mut command = Command::from(node_script("pinpoint_express.cjs")?);
    command.args(http_ports.map(|port| port.to_string())).envs([
        ("PINPOINT_APPLICATION_NAME", name.to_owned()),
        ("PINPOINT_AGENT_ID", format!("{name}-1")),
        ("PINPOINT_SAMPLING_RATE", "1".to_owned()),
        ("PINPOINT_LOG_LEVEL", "ERROR".to_owned()),
        ("PINPOINT_COLLECTOR_IP", "127.0.0.1".to_owned()),
        ("PINPOINT_COLLECTOR_TCP_PORT", metadata_port.to_string()),
        ("PINPOINT_COLLECTOR_STAT_PORT", span_port.to_string()),
        ("PINPOINT_COLLECTOR_SPAN_PORT", span_port.to_string()),
        ("no_grpc_proxy", "127.0.0.1".to_owned()),
    ]);
    Ok(command.stdin(Stdio::piped()).kill_on_drop(true).spawn()?)
}

fn expected_tree() -> Vec<String> {
    let call = ["front: http.request", "front: Asynchronous Invocation", "front: GET"];
    let stock = [
        &call[..],
        &["back: /stock/{id}"],
        &["back: express.middleware.audit"; 11],
        &["back: express.route.GET"],
    ];
    let pay = [&call[..], &["back: /pay", "back: express.route.GET", "back: express.middleware.decline"]];
    let mut lines = vec!["front: /checkout".to_owned()];
    for chain in [vec!["front: express.route.GET"], stock.concat(), pay.concat()] {
        lines.extend(
            chain.iter().enumerate().map(|(depth, name)| format!("{}{name}", "  ".repeat(depth + 1))),
        );
    }
    lines
}

/// Makes a request and checks its trace. Returns an error if the trace is incomplete.
async fn check_checkout(front: &TestClient, proxy: &TestClient) -> Result<()> {
    let response: CheckoutResponse = serde_json::from_value(front.get("/checkout", &[]).await?.json()?)?;
    let spans = eventually(TRACE_TIMEOUT, || async {
        let spans = fetch_trace(proxy, &response.transaction, &[]).await?;
        ensure!(spans.len() >= expected_tree().len(), "{:#?}", tree_lines(&spans));
        Ok(spans)
    })
    .await?;
    // On an overloaded machine, the metadata of the first request can arrive too late.
    let is_unresolved = |key: &String| key.starts_with("pinpoint.unresolved.");
    ensure!(!spans.iter().flat_map(|span| span.attributes.keys()).any(is_unresolved), "{spans:#?}");
    ensure!(spans.iter().all(|span| span.attributes.contains_key("process.pid")), "{spans:#?}");
    assert_eq!(tree_lines(&spans), expected_tree());
    for name in ["http.request", "GET"] {
        for (span, [earliest, latest]) in spans.iter().filter(|span| span.name == name).zip(&response.calls) {
            assert!((*earliest..=*latest).contains(&(span.start_ns / 1_000_000)), "{earliest}: {span:#?}");
        }
    }
    let stock = span_named(&spans, "/stock/{id}")?;
    assert!(stock.end_ns - stock.start_ns >= 50_000_000, "{stock:#?}");
    check_span(
        stock,
        SpanKind::Server,
        &[("http.response.status_code", "200"), ("telemetry.sdk.version", "0.8.7")],
    );
    check_span(span_named(&spans, "http.request")?, SpanKind::Internal, &[]);
    check_exception(span_named(&spans, "express.middleware.decline")?, "RangeError");
    let failed_calls = spans
        .iter()
        .filter(|span| span.name == "GET" && span.json["status"]["code"] == StatusCode::Error.as_str_name());
    assert_eq!(failed_calls.count(), 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Node.js clients"]
async fn services_form_one_tree_across_ingesters_and_restarts() -> Result<()> {
    let mut topology = ClusterTopology {
        metadata: 1,
        data_nodes: 1,
        ingesters: 2,
        replicas: 1,
        min_insync: 1,
        ..ClusterTopology::default()
    };
    topology.flags.push(SHORT_INTERVAL_FLAG.to_owned());
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let [metadata_port, span_port, front_port, back_port] = free_ports()?;
    let collector_ports = [metadata_port, span_port];
    open_listeners(&mut cluster, collector_ports).await?;
    // Waits until the new cluster accepts writes.
    send_metadata(&format!("127.0.0.1:{metadata_port}")).await?;

    let _front = start_service("front", [front_port, back_port], collector_ports)?;
    let _back = start_service("back", [back_port, back_port], collector_ports)?;
    let services = [front_port, back_port].map(|port| TestClient::new(&format!("127.0.0.1:{port}")));
    for service in &services {
        eventually(TIMEOUT, || service.get("/errors", &[])).await?;
    }
    let proxy = cluster.proxy()?;
    for _ in 0..3 {
        eventually(TIMEOUT, || check_checkout(&services[0], &proxy)).await?;
    }
    wait_for_service_edge(&proxy, "front", "back").await?;
    wait_for_value(&proxy, r#"count(pinpoint_memory_used_bytes{type="heap"} > 1e6)"#, 2.0).await?;
    for service in &services {
        assert_eq!(service.get("/errors", &[]).await?.text(), "[]", "errors that the agent logged");
    }

    // The agents keep running, and do not send their metadata again.
    cluster.kill_all().await?;
    cluster.restart_all().await?;
    open_listeners(&mut cluster, collector_ports).await?;
    let proxy = cluster.proxy()?;
    eventually(TIMEOUT, || check_checkout(&services[0], &proxy)).await?;
    cluster.ensure_no_slow_paths().await
}
