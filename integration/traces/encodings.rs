//! Tests that the Collector's protobuf encoding gives the same results as that of the SDKs, and takes no slow path.

use std::time::Duration;

use anyhow::{Result, ensure};
use opentelemetry_proto::tonic::trace::v1::TracesData;
use prost::Message;
use serde_json::json;
use tricord_ingester::decode::otlp::{OtlpSignal, to_protobuf};
use tricord_testkit::{
    METRICS_REQUEST, SingleProcess, SpanKind, TRACES_REQUEST, TestClient, TestSpan, encode_like_collector,
    items, now_ns, otlp_attributes, resource_spans, trace_export_body,
};

use super::apis::TRACE_ID;
use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(60);
const RESOURCE: [(&str, &str); 1] = [("service.name", "shop")];

async fn post_protobuf(client: &TestClient, path: &str, body: Vec<u8>) -> Result<()> {
    client.post(path, &[("Content-Type", "application/x-protobuf")], body).await?.success().map(drop)
}

/// Returns a failed request, and its calls to the databases `orders` and `stock`.
fn checkout_spans() -> [TestSpan; 3] {
    let start_ns = now_ns();
    let span = |id: u64, name: &str| TestSpan::new(TRACE_ID, id, name, start_ns, start_ns + 1_000_000);
    let query = |id: u64, server: &str| {
        let attributes = [("db.system.name", "postgresql"), ("server.address", server)];
        span(id, "SELECT").with_parent(1).with_kind(SpanKind::Client).with_attributes(&attributes)
    };

    let attributes = otlp_attributes(&[("reason", "timeout"), ("attempt", "2")]);
    let event = json!({ "timeUnixNano": start_ns.to_string(), "name": "retry", "attributes": attributes });
    let link = json!({ "traceId": "ab".repeat(16), "spanId": "cd".repeat(8), "attributes": attributes });
    let request = span(1, "POST /checkout")
        .with_kind(SpanKind::Server)
        .with_error(true)
        .with_attributes(&[("http.route", "/checkout")])
        .with_field("events", json!([event]))
        .with_field("links", json!([link]));
    [request, query(2, "orders"), query(3, "stock")]
}

/// Encodes a request with its fields in ascending order and without default values.
fn encode_like_sdk(spans: &[TestSpan]) -> Result<Vec<u8>> {
    let json = trace_export_body(&[resource_spans(&RESOURCE, spans)]);
    let protobuf = to_protobuf(OtlpSignal::Traces, json.as_bytes())?;
    Ok(TracesData::decode(protobuf.as_slice())?.encode_to_vec())
}

async fn check_stored_spans(client: &TestClient) -> Result<()> {
    let trace = client.get_json(&format!("/jaeger/api/traces/{TRACE_ID}"), &[]).await?;
    ensure!(items(&trace["data"][0]["spans"]).len() == 3, "{trace}");

    for (query, expected) in [
        (r#"{ span.http.route = "/checkout" && status = error && event.reason = "timeout" }"#, 1),
        (r#"{ span.db.system.name = "postgresql" && status = unset }"#, 2),
    ] {
        let found = client.get_json("/tempo/api/search", &[("q", query)]).await?;
        ensure!(items(&found["traces"][0]["spanSets"][0]["spans"]).len() == expected, "{query}: {found}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn span_in_both_encodings_is_stored_and_counted_once() -> Result<()> {
    // Span metrics recognize a duplicate only if it arrives within an interval.
    let flags = ["--querier-span-metrics-interval=3s"];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    let spans = checkout_spans();

    // Only the Collector sends the call to `stock`, so its edge shows that the second request has been counted.
    post_protobuf(&client, "/v1/traces", encode_like_sdk(&spans[..2])?).await?;
    post_protobuf(&client, "/v1/traces", encode_like_collector(&TRACES_REQUEST, &encode_like_sdk(&spans)?))
        .await?;

    for (query, expected) in [
        (r#"traces_service_graph_request_total{server="stock", connection_type="database"}"#, 1.0),
        (r#"traces_service_graph_request_total{server="orders", connection_type="database"}"#, 1.0),
        ("sum(traces_spanmetrics_calls_total)", 3.0),
    ] {
        client.wait_for_value(TIMEOUT, query, expected).await?;
    }

    check_stored_spans(&client).await?;
    client.flush().await?;
    check_stored_spans(&client).await?;
    client.ensure_no_slow_paths().await
}

/// Sends a point of the counter `orders_total` for each region, in the Collector's encoding.
async fn send_orders(client: &TestClient, regions: &[&str]) -> Result<()> {
    let points = Vec::from_iter(regions.iter().map(|region| {
        let attributes = otlp_attributes(&[("shop.region", *region), ("currency", "EUR")]);
        json!({ "timeUnixNano": (now_ns() - 1_000_000_000).to_string(), "asInt": "1", "attributes": attributes })
    }));
    let sum = json!({ "aggregationTemporality": 2, "isMonotonic": true, "dataPoints": points });
    let scope = json!({ "metrics": [{ "name": "orders", "sum": sum }] });
    let entry = json!({ "resource": { "attributes": otlp_attributes(&RESOURCE) }, "scopeMetrics": [scope] });

    let request = json!({ "resourceMetrics": [entry] }).to_string();
    let protobuf = to_protobuf(OtlpSignal::Metrics, request.as_bytes())?;
    post_protobuf(client, "/v1/metrics", encode_like_collector(&METRICS_REQUEST, &protobuf)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn collector_points_are_cached_unless_a_label_is_long() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();

    for _ in 0..2 {
        send_orders(&client, &["north", "south", "west"]).await?;
    }
    assert_eq!(client.value(r#"sum(orders_total{currency="EUR", shop_region!=""})"#, None).await?, 3.0);
    client.ensure_no_slow_paths().await?;

    send_orders(&client, &["x".repeat(200).as_str()]).await?;
    ensure!(client.metric_value(r#"tricord_slow_path_total{path="uncached_labels"}"#).await? > 0.0);
    Ok(())
}
