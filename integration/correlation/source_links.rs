//! Tests of the source links in the trace analysis.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, SpanKind, TestSpan, now_ns, otlp_attributes, resource_spans};

use crate::BINARY;
use crate::traces::apis::TRACE_ID;

const STACK_TRACE: &str = include_str!("../../analysis/traces/fixtures/stack_traces/python.txt");

/// Returns the failed span number `depth` in a chain of calls, with its resource.
fn failed_span(depth: u64, start_ns: u64, resource: &[(&str, &str)]) -> Value {
    let exception = otlp_attributes(&[("exception.stacktrace", STACK_TRACE)]);
    let span = TestSpan::new(TRACE_ID, depth, "add", start_ns + depth, start_ns + 1000 - depth)
        .with_parent(depth - 1)
        .with_kind(SpanKind::Server)
        .with_error(true)
        .with_field("events", json!([{ "name": "exception", "attributes": exception }]));
    resource_spans(resource, &[span])
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_link_to_the_deployed_source() -> Result<()> {
    let flag =
        "--proxy-source-links=[{service: cart, repository: 'https://gitlab.example/all', replacement: cart}]";
    let tricord = SingleProcess::builder(BINARY).flags([flag]).start().await?;
    let (client, start_ns) = (tricord.client(), now_ns());
    let shop = [
        ("service.name", "shop"),
        ("vcs.repository.url.full", "https://ci:secret@github.com/acme/shop.git"),
        ("vcs.ref.head.revision", "0a1b2c3"),
    ];
    let resources = [
        failed_span(1, start_ns, &[("service.name", "gateway")]),
        failed_span(2, start_ns, &shop),
        failed_span(3, start_ns, &[("service.name", "cart"), ("service.version", "v2")]),
    ];
    client.export_traces(&resources).await?;

    let path = format!("/api/v1/traces/{TRACE_ID}/analysis");
    let analysis = client.get_json(&path, &[]).await?["data"].take();
    let chain = &analysis["error_chain"];
    ensure!(chain[0]["service"] == "gateway" && chain[0].get("source_links").is_none(), "{analysis}");
    let url = "https://github.com/acme/shop/blob/0a1b2c3/cart.py#L5";
    let expected = json!({ "function": "parse", "path": "cart.py", "line": 5, "url": url });
    ensure!(chain[1]["source_links"][0] == expected, "{analysis}");
    let url = "https://gitlab.example/all/-/blob/v2/cart/cart.py#L5";
    ensure!(analysis["failures"][0]["first"]["source_links"][0]["url"] == url, "{analysis}");

    // The override belongs to the default tenant.
    let other = client.with_tenant("other");
    other.export_traces(&resources).await?;
    let analysis = other.get(&path, &[]).await?.success()?.text();
    ensure!(analysis.contains("github.com") && !analysis.contains("gitlab.example"), "{analysis}");
    Ok(())
}
