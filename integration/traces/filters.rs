//! Tests the structured filters of the Jaeger API on span fields and text, before and after a flush.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, TestSpan, now_ns, resource_spans};

use crate::BINARY;
use crate::traces::apis::TRACE_ID;

fn field(level: &str, name: &str) -> Value {
    json!({ "field": { "level": level, "name": name } })
}

fn call(op: &str, left: Value, right: Value) -> Value {
    json!({ "op": op, "args": [left, right] })
}

fn compare_with(op: &str, field: Value, value: &str) -> Value {
    call(op, field, json!({ "scalar": { "value": value } }))
}

#[tokio::test(flavor = "multi_thread")]
async fn filters_match_span_fields_and_full_text() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let (client, start_ns) = (tricord.client(), now_ns());
    let timestamp =
        |offset_ns: u64| jiff::Timestamp::from_nanosecond((start_ns + offset_ns).into()).unwrap().to_string();
    let span = json!({
        "traceId": TRACE_ID, "spanId": "eee19b7ec3c1b174", "name": "GET /", "traceState": "vendor=a",
        "startTimeUnixNano": start_ns.to_string(), "endTimeUnixNano": (start_ns + 5).to_string(),
        "attributes": [{ "key": "why", "value": { "stringValue": "Connection refused: no route (again)" } }],
        "events": [{ "name": "late", "timeUnixNano": (start_ns + 3).to_string() }],
        "links": [{ "traceId": "01".repeat(16), "spanId": "dddddddddddddddd", "traceState": "vendor=b" }],
    });
    let with_schemas = json!({ "schemaUrl": "https://a/1", "scopeSpans": [{ "schemaUrl": "https://b/2", "spans": [span] }] });
    let bare = TestSpan::new("02".repeat(16), "eee19b7ec3c1b175", "bare", start_ns + 10, start_ns + 10);
    client.export_traces(&[with_schemas, resource_spans(&[], &[bare])]).await?;

    let attribute = || json!({ "attr": { "key": "why" } });
    let words = |words: &[&str]| json!({ "list": { "values": words } });
    for flushed in [false, true] {
        if flushed {
            client.flush().await?;
        }
        for (filter, expected_count) in [
            (compare_with("eq", field("span", "startTime"), &timestamp(0)), 1),
            (compare_with("lt", field("span", "startTime"), &timestamp(0)), 0),
            (compare_with("lte", field("span", "endTime"), &timestamp(5)), 1),
            (compare_with("lt", field("span", "endTime"), &timestamp(5)), 0),
            (compare_with("eq", field("event", "time"), &timestamp(3)), 1),
            (call("gt", field("event", "time"), field("span", "endTime")), 0),
            (compare_with("eq", field("span", "traceState"), "vendor=a"), 1),
            // A span without a trace state does not match `ne`.
            (compare_with("ne", field("span", "traceState"), "vendor=b"), 1),
            (compare_with("regex", field("link", "traceState"), "r=b"), 1),
            (compare_with("eq", field("resource", "schemaURL"), "https://a/1"), 1),
            (compare_with("eq", field("scope", "schemaURL"), "https://a/1"), 0),
            (json!({ "op": "exists", "args": [field("scope", "schemaURL")] }), 1),
            (call("phrase", attribute(), words(&["REFUSED", "no", "route"])), 1),
            (call("phrase", attribute(), words(&["route", "no"])), 0),
            (call("fulltext", attribute(), words(&["again", "connection"])), 1),
            (call("fulltext", attribute(), words(&["connect"])), 0),
        ] {
            let filter_json = filter.to_string();
            let parameters = [("query.filter", filter_json.as_str())];
            let response = client.get_json("/jaeger/api/v3/trace-summaries", &parameters).await?;
            let count = response["summaries"].as_array().map(Vec::len);
            ensure!(count == Some(expected_count), "{filter}, flushed: {flushed}: {response}");
        }
    }
    Ok(())
}
