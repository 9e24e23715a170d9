//! Tests of the tools' results, on a small data set with every signal.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_runtime::now_ms;
use tricord_testkit::{
    ClusterTopology, LocalCluster, START_TIMEOUT, SingleProcess, SpanKind, TestClient, TestSpan, TestStream,
    eventually,
};

use super::{BINARY, McpClient, instant_query};

const TRACE_ID: &str = "5b8efff798038103d269b633813fc60c";
const SHOP_LOGS: &str = r#"{service_name="shop"}"#;

/// Writes 300 series, a failed trace, and 300 info lines that follow two error lines.
async fn write_data(client: &TestClient) -> Result<()> {
    let samples: String =
        (0..300).map(|index| format!("queue_length{{queue=\"q{index}\"}} {index}\n")).collect();
    client.import(&samples).await?;

    let time = |offset_ms: i64| (now_ms() - 60_000 + offset_ms) * 1_000_000;
    let stream = |level: &str| TestStream::new(&[("service_name", "shop"), ("level", level)]);
    let errors =
        stream("error").with_lines((1..3).map(|card| (time(-5000), format!("card {card} was declined"))));
    let infos =
        stream("info").with_lines((0..300).map(|order| (time(order), format!("order {order} was paid"))));
    client.push_logs(&[errors, infos]).await?;

    let span = TestSpan::new(TRACE_ID, 0xa1, "pay", time(0), time(250))
        .with_kind(SpanKind::Server)
        .with_attributes(&[("card.type", "amex")])
        .with_field("status", json!({"code": 2, "message": "declined"}));
    client.export_spans(&[("service.name", "shop")], &[span]).await
}

/// Returns calls, each with a JSON pointer into its `data` and the expected value.
fn cases() -> Vec<(&'static str, Value, &'static str, Value)> {
    let query = |language: &str, query: &str| json!({"language": language, "query": query});
    let values = |signal: &str, name: &str| json!({"signal": signal, "values_of": name});
    let log_count = format!("sum(count_over_time({SHOP_LOGS}[1h]))");
    let instant =
        |language: &str, query: &str| json!({"language": language, "query": query, "instant": true});
    let raw_logs = json!({"language": "logql", "query": SHOP_LOGS, "raw": true, "limit": 1});
    let (trace, span) = (json!({"trace_id": TRACE_ID}), json!({"trace_id": TRACE_ID, "span_id": "A1"}));
    let comparison = json!({"language": "traceql", "selection": "{ status = error }"});
    vec![
        ("overview", json!({}), "/other_services/0/service", json!("shop")),
        ("overview", json!({}), "/active_incidents", json!([])),
        ("incidents", json!({}), "/slos", json!([])),
        ("discover", json!({"signal": "metrics", "search": "QUEUE_"}), "/metrics", json!(["queue_length"])),
        ("discover", json!({"signal": "logs", "search": "service"}), "/labels", json!(["service_name"])),
        ("discover", json!({"signal": "traces", "search": "card"}), "/attributes", json!(["span.card.type"])),
        ("discover", values("logs", "service_name"), "/values", json!(["shop"])),
        ("discover", values("traces", "span.card.type"), "/values", json!(["amex"])),
        ("query", query("promql", "max(queue_length)"), "/series/0/last", json!(299)),
        ("query", query("logql", SHOP_LOGS), "/patterns/0/level", json!("error")),
        ("query", query("logql", SHOP_LOGS), "/patterns/0/example/detected_level", json!("error")),
        ("query", query("logql", SHOP_LOGS), "/patterns/1/count", json!(300)),
        ("query", raw_logs, "/lines/0/line", json!("order 299 was paid")),
        ("query", instant("logql", &log_count), "/series/0/value", json!(302)),
        ("query", query("traceql", "{ status = error }"), "/traces/0/trace_id", json!(TRACE_ID)),
        ("query", query("traceql", "{ status = error }"), "/traces/0/examples/0/name", json!("pay")),
        ("query", query("traceql", "{}"), "/traces/0/examples/0/attributes/service.name", json!("shop")),
        ("query", query("traceql", "{} | count_over_time()"), "/series/0/max", json!(1)),
        ("query", instant("traceql", "{} | count_over_time()"), "/series/0/value", json!(1)),
        ("get_trace", trace.clone(), "/error_chain/0/message", json!("declined")),
        ("get_trace", span.clone(), "/attributes", json!([{"card.type": "amex"}])),
        ("get_trace", span, "/status", json!("error")),
        ("correlate", trace, "/neighbors/0/relation", json!("trace")),
        ("correlate", json!({"labels": {"service_name": "shop"}}), "/resources/0/service", json!("shop")),
        ("compare", comparison, "/selection/total", json!(1)),
        ("find_root_cause", json!({"service": "shop"}), "/verdict", json!("inconclusive")),
        ("find_root_cause", json!({}), "/verdict", json!("inconclusive")),
    ]
}

async fn check_size_limit(client: &McpClient) -> Result<()> {
    let mut arguments = instant_query("queue_length");
    let result = client.call("query", arguments.clone()).await?;
    ensure!(result.to_string().len() <= 8192, "{result}");
    let series = result["data"]["series"].as_array().context("no series")?;
    assert_eq!(series[0]["value"], 299);
    assert_eq!(result["omitted"], json!({"series": 300 - series.len()}));
    arguments["max_bytes"] = json!(40_960);
    assert_eq!(client.call("query", arguments).await?["omitted"], json!({}));
    Ok(())
}

async fn check_sql(client: &McpClient) -> Result<()> {
    let result = client.call("discover", json!({"signal": "sql", "search": "DURATION_NS"})).await?;
    let prefixes = ["profiles(time timestamp, duration_ns int64, ", "spans(time timestamp, trace_id text, "];
    for (index, prefix) in prefixes.into_iter().enumerate() {
        let table = result["data"]["tables"][index].as_str().context("no table")?;
        ensure!(table.starts_with(prefix), "{result}");
    }

    let query =
        "SELECT line, 9007199254740993 AS id FROM logs WHERE time BETWEEN $start AND $end ORDER BY time DESC";
    let result = client.call("query", json!({"language": "sql", "query": query, "limit": 1})).await?;
    let rows = json!([["order 299 was paid", 9_007_199_254_740_993_u64]]);
    assert_eq!(result["data"], json!({"columns": ["line", "id"], "rows": rows, "has_more_rows": true}));
    let result = client.call("query", json!({"language": "sql", "query": query, "end": "now-1h"})).await?;
    assert_eq!(result["data"]["rows"], json!([]));

    let error = client.call_failing("query", json!({"language": "sql", "query": "DROP TABLE logs"})).await?;
    let result = client.call("query", error["example"].clone()).await?;
    assert_eq!(result["data"]["rows"], json!([["shop", 1]]));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tools_summarize_every_signal() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    write_data(&server.client()).await?;
    let client = McpClient::new(server.client(), &[]);
    for (tool, arguments, pointer, expected) in cases() {
        let result = client.call(tool, arguments).await?;
        assert_eq!(result["data"].pointer(pointer), Some(&expected), "{tool} {pointer}: {result}");
        let prefix = server.client().url("/ui/");
        ensure!(result["ui"].as_str().is_some_and(|link| link.starts_with(&prefix)), "{result}");
    }
    check_size_limit(&client).await?;
    if cfg!(feature = "sql") {
        check_sql(&client).await?;
    }

    // An invalid query is a tool error, and its example works.
    for (tool, language) in
        [("query", "promql"), ("query", "logql"), ("query", "traceql"), ("explain", "logql")]
    {
        let error = client.call_failing(tool, json!({"language": language, "query": "{ a = "})).await?;
        assert_eq!(error["example"]["language"], language, "{error}");
        client.call("query", error["example"].clone()).await?;
        let explained = client.call("explain", error["example"].clone()).await?;
        ensure!(
            explained["data"]["analyzed"] == false && explained["data"]["plan"][0].is_string(),
            "{explained}"
        );
    }
    assert_eq!(client.send("delete_series", json!({})).await?.json()?["error"]["code"], -32602);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn results_name_missing_shards() -> Result<()> {
    let topology =
        ClusterTopology { metadata: 1, data_nodes: 2, replicas: 1, min_insync: 1, ..Default::default() };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let client = McpClient::new(cluster.proxy()?, &[]);
    // Tempo's responses report missing shards only in a header.
    let search = json!({"language": "traceql", "query": "{}", "allow_partial": true});
    assert_eq!(client.call("query", search.clone()).await?.get("missing_shards"), None);
    let node =
        cluster.members().find(|member| member.role == "querier").context("no data node")?.name.clone();
    cluster.kill(&node).await?;
    eventually(START_TIMEOUT, || async {
        let result = client.call("query", search.clone()).await?;
        ensure!(result["missing_shards"].is_string(), "{result}");
        Ok(())
    })
    .await?;

    let denied = client.call_failing("query", json!({"language": "traceql", "query": "{}"})).await?;
    ensure!(denied["error"].to_string().contains("no live replica"), "{denied}");
    Ok(())
}
