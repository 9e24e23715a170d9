//! Tests of the source links in the trace analysis.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::SingleProcess;

use crate::BINARY;
use crate::traces::apis::{TRACE_ID, now_ns, string_attribute};

const STACK_TRACE: &str = include_str!("../../proxy/trace-analysis/fixtures/stack_traces/python.txt");

/// Returns the failed span number `depth` in a chain of calls, with its resource.
fn failed_span(depth: u64, start_ns: u64, resource: &[Value]) -> Value {
    let span = json!({
        "traceId": TRACE_ID,
        "spanId": format!("{depth:016x}"),
        "parentSpanId": if depth == 1 { String::new() } else { format!("{:016x}", depth - 1) },
        "name": "add",
        "kind": 2,
        "startTimeUnixNano": (start_ns + depth).to_string(),
        "endTimeUnixNano": (start_ns + 1000 - depth).to_string(),
        "status": { "code": 2 },
        "events": [{ "name": "exception", "attributes": [string_attribute("exception.stacktrace", STACK_TRACE)] }],
    });
    json!({ "resource": { "attributes": resource }, "scopeSpans": [{ "spans": [span] }] })
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_link_to_the_deployed_source() -> Result<()> {
    let flag =
        "--proxy-source-links=[{service: cart, repository: 'https://gitlab.example/all', replacement: cart}]";
    let tricord = SingleProcess::builder(BINARY).flags([flag]).start().await?;
    let (client, start_ns) = (tricord.client(), now_ns());
    let shop = [
        string_attribute("service.name", "shop"),
        string_attribute("vcs.repository.url.full", "https://ci:secret@github.com/acme/shop.git"),
        string_attribute("vcs.ref.head.revision", "0a1b2c3"),
    ];
    let body = json!({ "resourceSpans": [
        failed_span(1, start_ns, &[string_attribute("service.name", "gateway")]),
        failed_span(2, start_ns, &shop),
        failed_span(3, start_ns, &[string_attribute("service.name", "cart"), string_attribute("service.version", "v2")]),
    ] });
    client.post("/v1/traces", &[("content-type", "application/json")], body.to_string()).await?.success()?;

    let path = format!("/api/v1/traces/{TRACE_ID}/analysis");
    let analysis = client.get(&path, &[]).await?.success()?.json()?["data"].take();
    let chain = &analysis["error_chain"];
    ensure!(chain[0]["service"] == "gateway" && chain[0].get("source_links").is_none(), "{analysis}");
    let url = "https://github.com/acme/shop/blob/0a1b2c3/cart.py#L5";
    let expected = json!({ "function": "parse", "path": "cart.py", "line": 5, "url": url });
    ensure!(chain[1]["source_links"][0] == expected, "{analysis}");
    let url = "https://gitlab.example/all/-/blob/v2/cart/cart.py#L5";
    ensure!(analysis["failures"][0]["first"]["source_links"][0]["url"] == url, "{analysis}");

    // The override belongs to the default tenant.
    let other = client.with_tenant("other");
    other.post("/v1/traces", &[("content-type", "application/json")], body.to_string()).await?.success()?;
    let analysis = other.get(&path, &[]).await?.success()?.text();
    ensure!(analysis.contains("github.com") && !analysis.contains("gitlab.example"), "{analysis}");
    Ok(())
}
