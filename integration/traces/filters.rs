//! Tests the structured filters of the Jaeger API on span fields and text, before and after a flush.

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::Single;

use crate::traces::apis::{ID, now_ns};

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");

fn field(level: &str, name: &str) -> Value {
    json!({ "field": { "level": level, "name": name } })
}

fn call(op: &str, left: Value, right: Value) -> Value {
    json!({ "op": op, "args": [left, right] })
}

fn compared(op: &str, field: Value, value: &str) -> Value {
    call(op, field, json!({ "scalar": { "value": value } }))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_field_and_every_word_is_found() -> Result<()> {
    let tricord = Single::start(BINARY).await?;
    let (client, start_ns) = (tricord.client(), now_ns());
    let at =
        |after_ns: u64| jiff::Timestamp::from_nanosecond((start_ns + after_ns).into()).unwrap().to_string();
    let span = json!({
        "traceId": ID, "spanId": "eee19b7ec3c1b174", "name": "GET /", "traceState": "vendor=a",
        "startTimeUnixNano": start_ns.to_string(), "endTimeUnixNano": (start_ns + 5).to_string(),
        "attributes": [{ "key": "why", "value": { "stringValue": "Connection refused: no route (again)" } }],
        "events": [{ "name": "late", "timeUnixNano": (start_ns + 3).to_string() }],
        "links": [{ "traceId": "01".repeat(16), "spanId": "dddddddddddddddd", "traceState": "vendor=b" }],
    });
    let bare = json!({
        "traceId": "02".repeat(16), "spanId": "eee19b7ec3c1b175", "name": "bare",
        "startTimeUnixNano": (start_ns + 10).to_string(), "endTimeUnixNano": (start_ns + 10).to_string(),
    });
    let body = json!({ "resourceSpans": [
        { "schemaUrl": "https://a/1", "scopeSpans": [{ "schemaUrl": "https://b/2", "spans": [span] }] },
        { "scopeSpans": [{ "spans": [bare] }] },
    ] });
    client.post("/v1/traces", &[("Content-Type", "application/json")], body.to_string()).await?.success()?;

    let why = || json!({ "attr": { "key": "why" } });
    let words = |words: &[&str]| json!({ "list": { "values": words } });
    for flushed in [false, true] {
        if flushed {
            client.post("/api/v1/admin/flush", &[], "").await?.success()?;
        }
        for (filter, found) in [
            (compared("eq", field("span", "startTime"), &at(0)), 1),
            (compared("lt", field("span", "startTime"), &at(0)), 0),
            (compared("lte", field("span", "endTime"), &at(5)), 1),
            (compared("lt", field("span", "endTime"), &at(5)), 0),
            (compared("eq", field("event", "time"), &at(3)), 1),
            (call("gt", field("event", "time"), field("span", "endTime")), 0),
            (compared("eq", field("span", "traceState"), "vendor=a"), 1),
            // A span without a trace state does not match `ne`.
            (compared("ne", field("span", "traceState"), "vendor=b"), 1),
            (compared("regex", field("link", "traceState"), "r=b"), 1),
            (compared("eq", field("resource", "schemaURL"), "https://a/1"), 1),
            (compared("eq", field("scope", "schemaURL"), "https://a/1"), 0),
            (json!({ "op": "exists", "args": [field("scope", "schemaURL")] }), 1),
            (call("phrase", why(), words(&["REFUSED", "no", "route"])), 1),
            (call("phrase", why(), words(&["route", "no"])), 0),
            (call("fulltext", why(), words(&["again", "connection"])), 1),
            (call("fulltext", why(), words(&["connect"])), 0),
        ] {
            let asked = filter.to_string();
            let asked = [("query.filter", asked.as_str())];
            let answer = client.get("/jaeger/api/v3/trace-summaries", &asked).await?.success()?.json()?;
            let count = answer["summaries"].as_array().map(Vec::len);
            ensure!(count == Some(found), "{filter}, flushed: {flushed}: {answer}");
        }
    }
    Ok(())
}
