//! Tests of the Jaeger, Tempo and Zipkin APIs, especially where real clients deviate from the documentation.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{SingleProcess, SpanKind, TestClient, TestSpan, gzip, now_ns};

use crate::BINARY;
use crate::faults::run_tricord;

pub(crate) const TRACE_ID: &str = "5b8efff798038103d269b633813fc60c";
/// The attribute key that the OpenTelemetry Collector derives from a pod label.
const POD_LABEL_KEY: &str = "k8s.pod.label.app.kubernetes.io/name";

/// Writes a trace with a root span and an orphan span, whose parent is missing.
pub(crate) async fn write_test_trace(client: &TestClient, start_ns: u64) -> Result<()> {
    let list = json!({ "arrayValue": { "values": [{ "stringValue": "a" }, { "intValue": "1" }] } });
    let attributes = json!([
        { "key": "http.status_code", "value": { "intValue": "503" } },
        { "key": "retried", "value": { "boolValue": true } },
        { "key": "ratio", "value": { "doubleValue": 2.0 } },
        { "key": "list", "value": list },
        { "key": "url", "value": { "stringValue": "/Checkout/Pay" } },
    ]);
    let links = json!([{ "traceId": "00".repeat(8) + "00ab54a98ceb1f0a", "spanId": "dddddddddddddddd" }]);
    let events = json!([{ "timeUnixNano": (start_ns + 1_500_000).to_string(), "name": "late" }]);

    let span = |id: &str, parent: &str, name: &str| {
        TestSpan::new(TRACE_ID, id, name, start_ns, start_ns + 2_000_000).with_parent(parent)
    };
    let root = span("eee19b7ec3c1b174", "", "GET /")
        .with_kind(SpanKind::Server)
        .with_field("attributes", attributes)
        .with_field("links", links)
        .with_field("events", events);
    let orphan = span("eee19b7ec3c1b173", "aaaaaaaaaaaaaaaa", "SELECT").with_error(true);

    let resource = [("service.name", "shop/cart"), (POD_LABEL_KEY, "shop"), ("c++", "17")];
    client.export_spans(&resource, &[root, orphan]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn jaeger_api_finds_traces_by_id_and_tags() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    let start_ns = now_ns();
    write_test_trace(&client, start_ns).await?;

    // Grafana sends the time range of a trace lookup in milliseconds. The range is only a hint and never
    // hides the trace.
    let (start, end) =
        ((start_ns / 1_000_000 - 60_000).to_string(), (start_ns / 1_000_000 + 60_000).to_string());
    let path = format!("/jaeger/api/traces/{TRACE_ID}");
    for range in [[("start", start.as_str()), ("end", end.as_str())], [("start", "1"), ("end", "2")]] {
        let trace = client.get_json(&path, &range).await?;
        ensure!(trace["data"][0]["spans"].as_array().map(Vec::len) == Some(2), "{trace}");
    }

    // Tag values are strings, regardless of the attribute's type.
    for (tags, expected_count) in [
        (json!({ "http.status_code": "503" }), 1),
        (json!({ "http.status_code": 503, "retried": "true", "ratio": "2.0" }), 1),
        (json!({ "http.status_code": "50" }), 0),
        (json!({ "list": "[\"a\", 1]" }), 1),
        (json!({ "list": "[\"a\"]" }), 0),
        (json!({ "error": "true" }), 1),
        (json!({ "error": "false", "retried": "true" }), 1),
        (json!({ "error": "true", "retried": "true" }), 0),
        (json!({ "span.kind": "SERVER" }), 1),
        (json!({ "resource.c++": "17" }), 1),
    ] {
        let tags = tags.to_string();
        let search = [("service", "shop/cart"), ("tags", tags.as_str())];
        let traces = client.get_json("/jaeger/api/traces", &search).await?;
        ensure!(traces["data"].as_array().map(Vec::len) == Some(expected_count), "{tags}: {traces}");
        let search = [("query.serviceName", "shop/cart"), ("query.attributes", tags.as_str())];
        let summaries = client.get_json("/jaeger/api/v3/trace-summaries", &search).await?;
        ensure!(
            summaries["summaries"].as_array().map(Vec::len) == Some(expected_count),
            "{tags}: {summaries}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn analysis_reports_lost_spans_and_critical_path() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    write_test_trace(&client, now_ns()).await?;
    let path = format!("/api/v1/traces/{TRACE_ID}/analysis");
    let found = client.get_json(&path, &[]).await?["data"].take();
    let (lost, links) = (&found["lost_spans"][0], &found["links"][0]);
    ensure!(lost["span_id"] == "aaaaaaaaaaaaaaaa" && lost["duration_ns"] == 2_000_000, "{found}");
    ensure!(lost["assumed_parent_id"] == "eee19b7ec3c1b174", "{found}");
    ensure!(links["linked_span_id"] == "dddddddddddddddd" && links["name"] == "GET /", "{found}");
    let steps = found["critical_path"]["steps"].as_array().into_iter().flatten();
    let self_times: Vec<&Value> = steps.map(|step| &step["self_ns"]).collect();
    ensure!(self_times == [&json!(0), &json!(0), &json!(2_000_000)], "{found}");
    ensure!(found["error_chain"][0]["name"] == "SELECT", "{found}");
    let absent = client.get("/api/v1/traces/1/analysis", &[]).await?;
    ensure!(absent.status == 404 && absent.json()?["errorType"] == "not_found", "{}", absent.text());
    Ok(())
}

/// Runs `tricord query`, which must succeed, and returns its output.
async fn run_query_command(tricord: &SingleProcess, arguments: &[&str]) -> Result<String> {
    run_tricord(&[&["query", "--url", tricord.http()][..], arguments].concat()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn query_command_prints_traceql_results() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    write_test_trace(&tricord.client(), now_ns()).await?;
    let found = run_query_command(&tricord, &["{ status = error }"]).await?;
    let lines: Vec<&str> = found.lines().collect();
    ensure!(lines.len() == 2, "{found}");
    ensure!(lines[0].ends_with(&format!("  {TRACE_ID}  2ms  shop/cart: GET /  2 spans, 1 error")), "{found}");
    ensure!(lines[1] == "      2ms  shop/cart: SELECT  status=error", "{found}");
    let found = run_query_command(&tricord, &["{} | count_over_time() by(name)"]).await?;
    ensure!(found.contains("{name=\"SELECT\"}  1"), "{found}");
    // This query is valid in several languages, so it needs `--language` to be parsed as TraceQL.
    let found = run_query_command(&tricord, &["{name=\"SELECT\"}"]).await?;
    ensure!(found == "no results\n", "{found}");
    let found =
        run_query_command(&tricord, &["--language", "traceql", "--json", "{name=\"SELECT\"}"]).await?;
    ensure!(serde_json::from_str::<Value>(&found)?["traces"][0]["traceID"] == TRACE_ID, "{found}");
    let found =
        run_query_command(&tricord, &["--explain", "{ name = \"GET /\" } !>> { status = error }"]).await?;
    for expected in ["span filter: { status = error }", "to evaluate !>>", "2 spans read"] {
        ensure!(found.contains(expected), "{expected:?} is not in {found}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn jaeger_v3_api_serves_the_ui() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    let start_ns = now_ns();
    write_test_trace(&client, start_ns).await?;
    let get = async |path: &str, parameters: &[(&str, &str)]| -> Result<Value> {
        let response = client.get(&format!("/jaeger/api/v3/{path}"), parameters).await?;
        response.success().with_context(|| path.to_owned())?.json()
    };
    ensure!(get("services", &[]).await? == json!({ "services": ["shop/cart"] }), "services");
    let operations = get("operations", &[("service", "shop/cart")]).await?;
    let expected = [
        json!({ "name": "GET /", "spanKind": "server" }),
        json!({ "name": "SELECT", "spanKind": "internal" }),
    ];
    ensure!(operations == json!({ "operations": expected }), "{operations}");
    // Search all services, with the time range in the UI's format.
    let range = [
        ("query.startTimeMin", "2026-01-01T00:00:00.000Z"),
        ("query.startTimeMax", "2126-01-01T00:00:00.000Z"),
    ];
    let summaries = get("trace-summaries", &range).await?;
    let expected = json!({
        "traceId": TRACE_ID, "rootServiceName": "shop/cart", "rootOperationName": "GET /",
        "minStartTimeUnixNano": start_ns.to_string(), "maxEndTimeUnixNano": (start_ns + 2_000_000).to_string(),
        "spanCount": 2, "errorSpanCount": 1, "orphanSpanCount": 1,
        "services": [{ "name": "shop/cart", "spanCount": 2, "errorSpanCount": 1 }],
    });
    ensure!(summaries == json!({ "summaries": [expected] }), "{summaries}");
    let event = r#"{"field":{"name":"name","level":"event"}}"#;
    for (name, expected_count) in [("late", 1), ("early", 0)] {
        let comparison = format!(r#"{{"op":"eq","args":[{event},{{"scalar":{{"value":"{name}"}}}}]}}"#);
        let filter =
            format!(r#"{{"op":"some","args":[{{"nested":{{"level":"event"}}}},{{"call":{comparison}}}]}}"#);
        let summaries = get("trace-summaries", &[("query.filter", &filter)]).await?;
        ensure!(
            summaries["summaries"].as_array().map(Vec::len) == Some(expected_count),
            "{filter}: {summaries}"
        );
    }
    for path in [format!("traces/{TRACE_ID}"), "traces".to_owned()] {
        let trace = get(&path, &[]).await?;
        let span = &trace["result"]["resourceSpans"][0]["scopeSpans"][0]["spans"][0];
        ensure!(span["traceId"] == TRACE_ID, "{path}: {trace}");
    }
    let absent = client.get("/jaeger/api/v3/traces/1", &[]).await?;
    ensure!(absent.status == 404 && absent.json()?["error"]["httpCode"] == 404, "{}", absent.text());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tempo_api_searches_by_traceql_and_tags() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    write_test_trace(&client, now_ns()).await?;
    let response =
        client.get(&format!("/tempo/api/v2/traces/{TRACE_ID}"), &[("start", "1"), ("end", "2")]).await?;
    ensure!(response.success()?.json()?["trace"]["resourceSpans"].is_array(), "the time range hid the trace");

    let escaped = POD_LABEL_KEY.replace('/', "%2F");
    for tag in [
        format!("resource.{POD_LABEL_KEY}"),
        format!("resource.{escaped}"),
        "resource.c++".to_owned(),
        "resource.c%2B%2B".to_owned(),
    ] {
        let path = format!("/tempo/api/v2/search/tag/{tag}/values");
        let values = client.get(&path, &[]).await?.success().with_context(|| path.clone())?.json()?;
        ensure!(values["tagValues"].as_array().map(Vec::len) == Some(1), "{path}: {values}");
    }
    for (name, query, expected_count) in [
        ("q", format!("{{ resource.{POD_LABEL_KEY}=\"shop\" }}"), 1),
        ("q", "{ .c++ = \"17\" }".to_owned(), 1),
        ("q", "{ link:traceID = \"00ab54a98ceb1f0a\" && link:spanID = \"dddddddddddddddd\" }".to_owned(), 1),
        ("q", "{ link:spanID = \"eeeeeeeeeeeeeeee\" }".to_owned(), 0),
        ("q", "{ event:timeSinceStart = 1500us }".to_owned(), 1),
        ("q", "{ some(event, event:name = \"late\" && (event:timeSinceStart < 1s || true)) }".to_owned(), 1),
        ("q", "{ event:timeSinceStart > 1.5ms }".to_owned(), 0),
        ("tags", "url=checkout/p".to_owned(), 1),
        ("tags", "url=pay/".to_owned(), 0),
        ("tags", "name=select http.status_code=503".to_owned(), 0),
        ("tags", "name=get http.status_code=503".to_owned(), 1),
        ("tags", "http.status_code=50".to_owned(), 0),
    ] {
        let traces = client.get_json("/tempo/api/search", &[(name, query.as_str())]).await?;
        ensure!(traces["traces"].as_array().map(Vec::len) == Some(expected_count), "{query}: {traces}");
    }
    let query = "{ event:name = \"late\" } | select(event:timeSinceStart, link:spanID)";
    let traces = client.get_json("/tempo/api/search", &[("q", query)]).await?;
    let attributes = traces["traces"][0]["spanSet"]["spans"][0]["attributes"].to_string();
    ensure!(attributes.contains("1.5ms") && attributes.contains("dddddddddddddddd"), "{attributes}");
    Ok(())
}

/// The trace spans several windows, and one of its spans is resent after a flush.
#[tokio::test(flavor = "multi_thread")]
async fn spans_count_once_across_windows_and_resends() -> Result<()> {
    const MINUTE_NS: u64 = 60_000_000_000;
    let tricord = SingleProcess::start(BINARY).await?;
    let (client, now_ns) = (tricord.client(), now_ns());
    let span = |number: u64, start_ns: u64| {
        TestSpan::new(TRACE_ID, number, "work", start_ns, now_ns).with_parent(if number > 1 { 1 } else { 0 })
    };
    // The spans start 89 minutes apart, so at least one other window is between theirs, regardless of
    // alignment.
    let [early, late] = [span(1, now_ns - 90 * MINUTE_NS), span(2, now_ns - MINUTE_NS)];
    for spans in [vec![early, late.clone()], vec![late], vec![span(3, now_ns - MINUTE_NS)]] {
        client.export_spans(&[], &spans).await?;
        client.flush().await?;
    }
    let since = [("since", "2h")];
    for query in ["{} | count_over_time()", "{} | count_over_time() by(name)", "{} >> {} | count_over_time()"]
    {
        let parameters = [[("q", query)], since].concat();
        let found = client.get_json("/tempo/api/metrics/query", &parameters).await?;
        let expected = if query.contains(">>") { 2.0 } else { 3.0 };
        ensure!(found["series"][0]["value"].as_f64() == Some(expected), "{query}: {found}");
    }
    Ok(())
}

/// Zipkin tracers may use the same span ID for the client and server side of a call.
#[tokio::test(flavor = "multi_thread")]
async fn ingests_zipkin_spans_with_shared_ids() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let client = tricord.client();
    let now_us = now_ns() / 1000;
    let span = |service: &str, kind: &str, id: &str, parent: Option<&str>, extra: Value| {
        let mut span = json!({
            "traceId": TRACE_ID, "id": id, "parentId": parent, "kind": kind, "name": "get",
            "timestamp": now_us, "duration": 2000, "localEndpoint": { "serviceName": service },
        });
        for (key, value) in extra.as_object().into_iter().flatten() {
            span[key] = value.clone();
        }
        span
    };
    let (root, call, query) = ("00000000000000a1", "00000000000000a2", "00000000000000a3");
    let failed = json!({ "remoteEndpoint": { "serviceName": "mysql" }, "tags": { "error": "deadlock" } });
    let shop = json!([
        span("shop", "SERVER", root, None, json!({})),
        span("shop", "CLIENT", call, Some(root), json!({ "remoteEndpoint": { "serviceName": "stock" } })),
        json!({ "traceId": "none" }),
    ]);
    let stock = json!([
        span("stock", "SERVER", call, Some(root), json!({ "shared": true })),
        span("stock", "CLIENT", query, Some(call), failed),
    ]);
    let json = ("Content-Type", "application/json");
    let response = client.post("/api/v2/spans", &[json], shop.to_string()).await?;
    ensure!(
        response.status == 202 && response.text().contains("1 rejected"),
        "{} {}",
        response.status,
        response.text()
    );
    let otlp_client = TestClient::new(tricord.otlp_http());
    let response = otlp_client
        .post("/api/v2/spans", &[json, ("Content-Encoding", "gzip")], gzip(stock.to_string().as_bytes())?)
        .await?;
    ensure!(response.status == 202 && response.text().is_empty(), "{} {}", response.status, response.text());

    let services = client.get_json("/jaeger/api/v3/services", &[]).await?;
    ensure!(services == json!({ "services": ["shop", "stock"] }), "{services}");
    let stock_server = "{ resource.service.name = \"stock\" && kind = server }";
    for (query, expected_count) in [
        (format!("{stock_server} > {{ span.peer.service = \"mysql\" && statusMessage = \"deadlock\" }}"), 1),
        ("{ rootServiceName = \"shop\" && duration = 2ms } | count() = 4".to_owned(), 1),
        ("{ span.error != nil }".to_owned(), 0),
        // If two spans share an ID, the client span is the parent of the server span.
        (format!("{{ kind = client }} > {stock_server}"), 1),
        (format!("{stock_server} < {{ kind = client }}"), 1),
        (format!("{{ kind = server }} > {stock_server}"), 0),
        ("{ span:childCount = 1 } | count() = 3".to_owned(), 1),
        (
            "{ parent.service.name = \"shop\" && resource.service.name = \"stock\" } | count() = 1"
                .to_owned(),
            1,
        ),
        ("{ parent.resource.service.name = \"stock\" && resource.service.name = \"shop\" }".to_owned(), 0),
        ("{ parent.service.name = nil && kind = server } | count() = 1".to_owned(), 1),
        ("{ parent.service.name != nil } | by(parent.resource.service.name) | count() = 2".to_owned(), 1),
    ] {
        let traces = client.get_json("/tempo/api/search", &[("q", query.as_str())]).await?;
        ensure!(traces["traces"].as_array().map(Vec::len) == Some(expected_count), "{query}: {traces}");
    }

    // A lookup gives the server span its own ID, so the four spans form a chain.
    let trace = client.get_json(&format!("/jaeger/api/traces/{TRACE_ID}"), &[]).await?;
    let mut id = json!(root);
    for _ in 0..3 {
        let mut spans = trace["data"][0]["spans"].as_array().into_iter().flatten();
        let child = spans.find(|span| span["references"][0]["spanID"] == id);
        id = child.map(|span| span["spanID"].clone()).unwrap_or_default();
    }
    ensure!(id == query, "{trace}");

    // Newer traces do not displace the call from the dependencies.
    let newer = (1..=500).map(|trace: u64| {
        json!({"traceId": format!("{trace:032x}"), "id": root, "timestamp": now_us + 1, "duration": 1,
            "localEndpoint": {"serviceName": "cron"}})
    });
    client.post("/api/v2/spans", &[json], Value::from_iter(newer).to_string()).await?.success()?;
    let end_ms = (now_us / 1000 + 1000).to_string();
    let links = client.get_json("/jaeger/api/dependencies", &[("endTs", end_ms.as_str())]).await?;
    ensure!(links["data"] == json!([{"parent": "shop", "child": "stock", "callCount": 1}]), "{links}");
    Ok(())
}
