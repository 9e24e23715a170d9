//! Tests of the repairs in trace lookups, and of lookups by the agents' native trace IDs.

mod sampling;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_model::agent_ids::{self, NATIVE_TRACE_ID_ATTRIBUTE};
use tricord_testkit::{SpanKind, TestClient, TestSpan, TestStream, now_ns};

use super::fixture::{fetch_trace, span_named, start_server, tree_lines};

const TRACE_ID: &str = "5b8efff798038103d269b633813fc60c";

/// Returns an OTLP span that is named after its ID. The parent 0 makes it a root.
fn span(trace_id: &str, [id, parent]: [u64; 2], start_ns: u64, attribute: (&str, &str)) -> TestSpan {
    let start_ns = start_ns + id * 1000;
    TestSpan::new(trace_id, id, &id.to_string(), start_ns, start_ns + 1_000_000 / id)
        .with_parent(parent)
        .with_kind(SpanKind::Server)
        .with_attributes(&[attribute])
}

async fn send_spans(client: &TestClient, spans: &[TestSpan]) -> Result<()> {
    client.export_spans(&[("service.name", "shop")], spans).await
}

fn recent_ns() -> u64 {
    now_ns() - 10_000_000_000
}

/// Returns the paths of the HTTP APIs that return the spans of a trace.
fn lookup_paths(id: &str) -> [String; 5] {
    [
        "tempo/api/traces/",
        "tempo/api/v2/traces/",
        "jaeger/api/traces/",
        "jaeger/api/traces?traceID=",
        "jaeger/api/v3/traces/",
    ]
    .map(|prefix| format!("/{prefix}{}", id.replace('^', "%5E")))
}

async fn search(client: &TestClient, query: &str) -> Result<Value> {
    Ok(client.get_json("/tempo/api/search", &[("q", query)]).await?["traces"][0].take())
}

#[tokio::test]
async fn a_span_stored_as_its_own_parent_is_the_root() -> Result<()> {
    let server = start_server(&[]).await?;
    let (client, start_ns) = (server.client(), recent_ns());
    send_spans(&client, &[[1, 1], [2, 1]].map(|ids| span(TRACE_ID, ids, start_ns, ("a", "b")))).await?;
    for _ in ["in memory", "on disk"] {
        assert_eq!(tree_lines(&fetch_trace(&client, TRACE_ID, &[]).await?), ["shop: 1", "  shop: 2"]);
        for query in ["{}", r#"{ trace:rootName = "1" }"#] {
            assert_eq!(search(&client, query).await?["rootServiceName"], "shop", "{query}");
        }
        client.flush().await?;
    }
    Ok(())
}

#[tokio::test]
async fn rpc_ids_keep_the_hierarchy_in_every_api() -> Result<()> {
    let server =
        start_server(&["--proxy-rpc-id-attribute=rpc.id", "--proxy-max-concurrent-queries=1"]).await?;
    let (client, start_ns) = (server.client(), recent_ns());
    // By time alone, the lost span 4 would belong to span 3.
    let calls = [([1, 0], "0"), ([2, 1], "0.10"), ([3, 1], "0.1"), ([5, 4], "0.10.1.1"), ([6, 4], "")];
    send_spans(&client, &calls.map(|(ids, path)| span(TRACE_ID, ids, start_ns, ("rpc.id", path)))).await?;

    let spans = fetch_trace(&client, TRACE_ID, &[("complete", "true")]).await?;
    assert_eq!(
        tree_lines(&spans),
        ["shop: 1", "  shop: 2", "    shop: lost span", "      shop: 5", "      shop: 6", "  shop: 3"]
    );
    let (lost, child) = (span_named(&spans, "lost span")?, span_named(&spans, "5")?);
    assert_eq!((lost.start_ns, lost.end_ns), (child.start_ns, child.end_ns));
    assert_eq!(lost.attributes["tricord.inferred_parent"], "rpc_id");
    assert_eq!(lost.attributes["tricord.placeholder"], "true");
    for path in lookup_paths(TRACE_ID) {
        ensure!(client.get(&path, &[]).await?.success()?.text().contains("lost span"), "{path}");
    }
    let path = format!("/api/v1/traces/{TRACE_ID}/analysis");
    let analysis = client.get_json(&path, &[]).await?["data"].take();
    assert_eq!(analysis["spans"], 5);
    assert_eq!(analysis["lost_spans"][0]["assumed_parent_id"], "0000000000000002");
    ensure!(client.get(&path, &[("complete", "maybe")]).await?.status == 400);
    Ok(())
}

/// Returns the numbers of spans and log lines that correlation finds by trace ID.
async fn count_related(client: &TestClient, parameters: &[(&str, &str)]) -> Result<[u64; 2]> {
    let result = client.api("/api/v1/correlate", parameters).await?;
    let neighbors = result["neighbors"].as_array().context("no neighbors")?;
    Ok(["traces", "logs"].map(|signal| {
        let related = neighbors.iter().filter(|item| item["relation"] == "trace" && item["signal"] == signal);
        related.filter_map(|item| item["count"].as_u64()).sum()
    }))
}

#[tokio::test]
async fn native_ids_find_traces_and_plain_log_lines() -> Result<()> {
    let server = start_server(&[]).await?;
    let (client, start_ns) = (server.client(), recent_ns());
    for (prefix, native) in [
        ("TID:", "a1b2c3d4e5f60718293a4b5c6d7e8f90.57.17980000000000001"),
        ("TID: ", "0f1e2d3c-4b5a-4978-8796-a5b4c3d2e1f0"),
        ("TxId : ", "web-1^1798000000000^4"),
        ("", "my-shop-0a000001-499444-7"),
    ] {
        let id = agent_ids::trace_id(native).to_string();
        let line = format!("INFO [{prefix}{native}] paid");
        // The last two lines belong to other traces.
        let lines =
            [line.clone(), format!("{native} is {id}"), format!("{native}2"), format!("new-{native}")];
        let stream =
            TestStream::new(&[("service_name", "shop")]).with_lines(lines.map(|line| (start_ns, line)));
        client.push_logs(&[stream]).await?;
        assert_eq!(count_related(&client, &[("trace_id", native)]).await?, [0, 2], "{native}");

        send_spans(&client, &[span(&id, [1, 0], start_ns, (NATIVE_TRACE_ID_ATTRIBUTE, native))]).await?;
        for path in lookup_paths(native) {
            ensure!(client.get(&path, &[]).await?.success()?.text().contains(native), "{path}");
        }
        let found = search(&client, &format!(r#"{{ trace:id = "TID:{native}" }}"#)).await?;
        assert_eq!(found["rootServiceName"], "shop", "{native}");
        assert_eq!(count_related(&client, &[("trace_id", &id)]).await?, [1, 2], "{native}");
        let from_line = [("log", r#"{service_name="shop"}"#), ("line", line.as_str())];
        assert_eq!(count_related(&client, &from_line).await?, [1, 2], "{native}");
    }
    for path in ["TID:none", "1.2.3", "00000000-0000-0000-0000-000000000000"].map(lookup_paths).concat() {
        ensure!(client.get(&path, &[]).await?.status == 400, "{path}");
    }
    Ok(())
}
