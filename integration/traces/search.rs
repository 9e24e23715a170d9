//! Tempo API behavior that Grafana depends on, and searches for traces that last for hours.

use anyhow::{Context, Result, ensure};
use opentelemetry_proto::tonic::trace::v1::TracesData;
use prost::Message;
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, TestClient, TestSpan, now_ns};

use crate::BINARY;

const SECOND_NS: u64 = 1_000_000_000;
const HOUR_NS: u64 = 3600 * SECOND_NS;

fn trace_id(trace: u64) -> String {
    format!("{trace:032x}")
}

/// Returns a span without a status. Span 1 is the root, and span `n` is a child of span `n - 1`.
fn span(trace: u64, id: u64, name: &str, start_ns: u64, duration_ns: u64) -> TestSpan {
    TestSpan::new(trace, id, name, start_ns, start_ns + duration_ns).with_parent(id - 1)
}

/// Writes spans of a resource without attributes.
async fn write_spans(client: &TestClient, spans: &[TestSpan]) -> Result<()> {
    client.export_traces(&[json!({ "resource": {}, "scopeSpans": [{ "spans": spans }] })]).await
}

/// Queries the Tempo API for the 20 minutes around `at_ns`.
async fn query_tempo(client: &TestClient, path: &str, query: &str, at_ns: u64) -> Result<Value> {
    let (start, end) = ((at_ns / SECOND_NS - 600).to_string(), (at_ns / SECOND_NS + 600).to_string());
    let parameters = [("q", query), ("start", start.as_str()), ("end", end.as_str()), ("step", "1.5m")];
    client.get_json(&format!("/tempo/api/{path}"), &parameters).await
}

#[tokio::test(flavor = "multi_thread")]
async fn responses_have_the_fields_that_grafana_reads() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let (client, at_ns) = (tricord.client(), now_ns() - 10 * SECOND_NS);
    write_spans(&client, &[span(1, 1, "checkout", at_ns, SECOND_NS), span(1, 2, "pay", at_ns + 1000, 1000)])
        .await?;

    let request = tricord_testkit::http_client_builder().build()?.get(client.url("/tempo/api/traces/1"));
    let body = request.header("Accept", "application/protobuf").send().await?.bytes().await?;
    let groups = TracesData::decode(body)?.resource_spans;
    let [group] = groups.as_slice() else { anyhow::bail!("{groups:?}") };
    ensure!(group.resource.as_ref().is_some_and(|resource| !resource.attributes.is_empty()), "{group:?}");
    let scope = &group.scope_spans[0];
    ensure!(scope.scope.is_some() && scope.spans.iter().all(|span| span.status.is_some()), "{scope:?}");

    let found =
        query_tempo(&client, "search", "{ nestedSetParent < 0 } >> { name = \"pay\" }", at_ns).await?;
    ensure!(found["traces"][0]["traceID"] == trace_id(1), "{found}");
    let attributes = &found["traces"][0]["spanSets"][0]["spans"][0]["attributes"];
    ensure!(*attributes == json!([{ "key": "nestedSetParent", "value": { "intValue": "1" } }]), "{found}");

    let values = query_tempo(&client, "search/tag/name/values", "{ duration > 1ms && }", at_ns).await?;
    ensure!(values["tagValues"] == json!(["checkout"]), "{values}");

    // Both kinds of query must return exemplars: the first is computed from roll-ups, and the second has to
    // read spans.
    for query in ["{} | rate()", "{} | max_over_time(duration)"] {
        let found = query_tempo(&client, "metrics/query_range", query, at_ns).await?;
        let labels = found["series"][0]["exemplars"][0]["labels"].as_array().context("no exemplar")?;
        let label = json!({ "key": "trace:id", "value": { "stringValue": trace_id(1) } });
        ensure!(labels.contains(&label), "{query}: {found}");
        let without_exemplars =
            query_tempo(&client, "metrics/query_range", &format!("{query} with(exemplars=false)"), at_ns)
                .await?;
        ensure!(without_exemplars["series"][0]["exemplars"].is_null(), "{query}: {without_exemplars}");
        ensure!(
            without_exemplars["series"][0]["samples"] == found["series"][0]["samples"],
            "{without_exemplars} and {found}"
        );
    }
    Ok(())
}

async fn check_long_traces(client: &TestClient, end_ns: u64) -> Result<()> {
    for (query, hours_ago, root) in [
        ("{ name = \"job\" }", 0, Some("job")),
        ("{ name = \"step\" }", 0, Some("job")),
        ("{ name = \"job\" } > { name = \"step\" }", 0, Some("job")),
        // No span of the trace starts near these times.
        ("{ name = \"job\" }", 2, Some("job")),
        ("{ name = \"stream\" }", 0, Some("stream")),
        // The matching span starts after the range.
        ("{ name = \"step\" }", 5, Some("job")),
        ("{ name = \"consume\" }", 0, Some("publish")),
        ("{ name = \"consume\" && trace:duration > 2h }", 0, Some("publish")),
        ("{ name = \"job\" }", 6, None),
    ] {
        let found = query_tempo(client, "search", query, end_ns - hours_ago * HOUR_NS).await?;
        let traces = found["traces"].as_array().context("no traces")?;
        let roots: Vec<&str> = traces.iter().filter_map(|trace| trace["rootTraceName"].as_str()).collect();
        ensure!(roots == root.as_slice(), "{query}, {hours_ago} hours ago: {found}");
        ensure!(traces.iter().all(|trace| trace["durationMs"] == 5 * 3_600_000), "{query}: {found}");
    }
    let query = "{ name = \"job\" } > { name = \"step\" } | count_over_time()";
    let counts = query_tempo(client, "metrics/query", query, end_ns).await?;
    ensure!(counts["series"][0]["value"].as_f64() == Some(1.0), "{counts}");

    let start = (end_ns / SECOND_NS - 600).to_string();
    let tags = [("tags", "name=step"), ("minDuration", "4h"), ("start", start.as_str())];
    let found = client.get_json("/tempo/api/search", &tags).await?;
    ensure!(found["traces"][0]["rootTraceName"] == "job", "{found}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn search_finds_complete_traces_that_last_for_hours() -> Result<()> {
    let tricord = SingleProcess::builder(BINARY).flags(["--proxy-enable-admin-api"]).start().await?;
    let (client, end_ns) = (tricord.client(), now_ns());
    let start_ns = end_ns - 5 * HOUR_NS;
    let spans = [
        span(1, 1, "job", start_ns, 5 * HOUR_NS),
        span(1, 2, "step", end_ns - SECOND_NS, SECOND_NS),
        span(2, 1, "stream", start_ns, 5 * HOUR_NS),
        span(3, 1, "publish", start_ns, SECOND_NS),
        span(3, 2, "consume", end_ns - SECOND_NS, SECOND_NS),
    ];
    write_spans(&client, &spans).await?;
    check_long_traces(&client, end_ns).await.context("in memory")?;
    for action in ["flush", "merge"] {
        client.post(&format!("/api/v1/admin/{action}"), &[], "").await?.success()?;
        check_long_traces(&client, end_ns).await.with_context(|| format!("after {action}"))?;
    }
    Ok(())
}
