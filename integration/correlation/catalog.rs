//! The resource, service and service map APIs and `tricord services`, on data in every spelling.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{
    ClusterTopology, LocalCluster, START_TIMEOUT, SingleProcess, SpanKind, TestClient, TestSpan, eventually,
    resource_spans,
};

use crate::BINARY;
use crate::faults::oracle::now_ms;
use crate::faults::run_tricord;

const GRAPH_TIMEOUT: Duration = Duration::from_secs(60);

/// Series without a value and a timestamp. `shop/cart` runs in the Kubernetes namespaces `prod` and `test`.
const SERIES: [&str; 5] = [
    r#"target_info{job="shop/cart",instance="cart-prod",deployment_environment_name="prod"}"#,
    r#"orders_total{job="shop/cart",instance="cart-prod"}"#,
    r#"container_cpu_usage_seconds_total{job="kubelet",instance="n1:10250",namespace="prod",pod="cart-prod",node="n1"}"#,
    r#"up{job="test/cart"}"#,
    r#"up{job="backup",instance="10.0.0.9:80"}"#,
];

/// Returns a time in the past, in whole seconds.
fn data_time_s() -> i64 {
    now_ms() / 1000 - 120
}

fn pod_spans(service: &str, environment: &str, spans: &[TestSpan]) -> Value {
    let pod = format!("{service}-{environment}");
    let resource = [
        ("service.name", service),
        ("service.namespace", "shop"),
        ("service.version", "1.0"),
        ("service.instance.id", pod.as_str()),
        ("deployment.environment.name", environment),
        ("k8s.namespace.name", environment),
        ("k8s.pod.name", pod.as_str()),
    ];
    resource_spans(&resource, spans)
}

/// Returns ten requests from `web` to `cart` and its database in `prod`, of which two fail, and three
/// requests of `cart` in `test`. Each span takes 100 ms.
fn traces(time_s: i64) -> Vec<Value> {
    let start_ns = time_s * 1_000_000_000;
    let span = |trace: u64, id: u64, kind: SpanKind| {
        TestSpan::new(trace, id, "order", start_ns, start_ns + 100_000_000)
            .with_parent(id - 1)
            .with_kind(kind)
            .with_error(trace <= 2 && id == 3)
    };

    let mut groups = Vec::new();
    for trace in 1..=10 {
        let web = [span(trace, 1, SpanKind::Server), span(trace, 2, SpanKind::Client)];
        let query = span(trace, 4, SpanKind::Client).with_attributes(&[("db.system", "redis")]);
        let cart = [span(trace, 3, SpanKind::Server), query];
        groups.extend([pod_spans("web", "prod", &web), pod_spans("cart", "prod", &cart)]);
    }
    groups.extend((11..=13).map(|trace| pod_spans("cart", "test", &[span(trace, 1, SpanKind::Server)])));
    groups
}

async fn write_shop(client: &TestClient, time_s: i64) -> Result<()> {
    let series = SERIES.map(|series| format!("{series} 1 {time_s}000\n")).concat();
    // A new cluster rejects writes until its shards have primaries.
    eventually(START_TIMEOUT, || client.import(&series)).await?;

    let labels = [("container", "app"), ("namespace", "prod"), ("pod", "cart-prod")];
    eventually(START_TIMEOUT, || client.push_line(&labels, time_s * 1_000_000_000, "ready"))
        .await
        .context("logs")?;

    let resources = traces(time_s);
    eventually(START_TIMEOUT, || client.export_traces(&resources)).await.context("traces")
}

/// Checks the values at the JSON `pointers` of each row.
fn check_rows(rows: &Value, pointers: &[&str], expected: Value) -> Result<()> {
    let project =
        |row: &Value| json!(pointers.iter().map(|pointer| row.pointer(pointer)).collect::<Vec<_>>());
    let actual = Value::Array(rows.as_array().context("no rows")?.iter().map(project).collect());
    ensure!(actual == expected, "expected {expected}, got {actual}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn services_and_resources_join_every_spelling() -> Result<()> {
    let (server, time_s) = (SingleProcess::start(BINARY).await?, data_time_s());
    let client = server.client();
    write_shop(&client, time_s).await?;

    let services = &client.api("/api/v1/services", &[]).await?["services"];
    let expected = json!([
        [null, "backup", ["metrics"], 1, [], null, null],
        ["prod", "cart", ["metrics", "logs", "traces"], 1, ["1.0"], 10, 2],
        ["prod", "web", ["traces"], 1, ["1.0"], 10, 0],
        ["test", "cart", ["metrics", "traces"], 1, ["1.0"], 3, 0],
    ]);
    let fields = ["/environment", "/service", "/signals", "/instances", "/versions", "/requests", "/errors"];
    check_rows(services, &fields, expected)?;
    ensure!(services[1]["error_ratio"] == 0.2 && services[1]["first_seen"] == time_s, "{services}");
    // The rate covers only the time since the first span, not the whole hour.
    ensure!(services[1]["request_rate"].as_f64() > Some(10.0 / 1800.0), "{services}");
    ensure!(services[1]["latency_seconds"] == services[2]["latency_seconds"], "{services}");
    let p95 = services[1]["latency_seconds"]["p95"].as_f64().context("no latency")?;
    ensure!((0.097..0.103).contains(&p95), "{services}");

    let resources = client.api("/api/v1/resources", &[("service", "cart"), ("environment", "prod")]).await?;
    let expected = json!([["cart-prod", "cart-prod", "n1", ["metrics", "logs", "traces"]]]);
    check_rows(&resources["resources"], &["/instance", "/pod", "/node", "/signals"], expected)?;

    let limited = client.get_json("/api/v1/services", &[("limit", "1")]).await?;
    ensure!(limited["warnings"].to_string().contains("only 1 of 4 services"), "{limited}");
    let other = server.client().with_tenant("other").api("/api/v1/services", &[]).await?;
    ensure!(other["services"] == json!([]), "{other}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn traceql_quantiles_are_precise_only_with_the_hint() -> Result<()> {
    let (server, time_s) = (SingleProcess::start(BINARY).await?, data_time_s());
    let client = server.client();
    write_shop(&client, time_s).await?;

    let (start, end) = ((time_s - 60).to_string(), (time_s + 60).to_string());
    for (hint, expected) in [("", 0.134..0.135), ("with(precise=true)", 0.097..0.103)] {
        let query = format!("{{}} | quantile_over_time(duration, 1) {hint}");
        let parameters = [("q", query.as_str()), ("start", start.as_str()), ("end", end.as_str())];
        let body = client.get_json("/tempo/api/metrics/query", &parameters).await?;
        let seconds = body["series"][0]["value"].as_f64().context("no value")?;
        ensure!(expected.contains(&seconds), "{query}: {body}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn withdrawn_versions_replaced_instances_and_failed_scrapes_do_not_count() -> Result<()> {
    let (server, end_s) = (SingleProcess::start(BINARY).await?, data_time_s());
    let client = server.client();
    let time_s = |minute: i64| end_s - (30 - minute) * 60;
    let mut samples = String::new();
    for (series, value, minutes) in [
        (r#"target_info{job="cart",instance="a",service_version="1"}"#, 1, 0..=10),
        (r#"target_info{job="cart",instance="b",service_version="2"}"#, 1, 10..=20),
        (r#"target_info{job="cart",instance="c",service_version="1"}"#, 1, 20..=30),
        (r#"up{job="host",instance="dead"}"#, 1, 0..=12),
        (r#"up{job="host",instance="dead"}"#, 0, 13..=30),
        (r#"scrape_duration_seconds{job="host",instance="dead"}"#, 1, 0..=30),
    ] {
        for minute in minutes {
            samples.push_str(&format!("{series} {value} {}000\n", time_s(minute)));
        }
    }
    eventually(START_TIMEOUT, || client.import(&samples)).await?;

    let services = &client.api("/api/v1/services", &[]).await?["services"];
    let fields = ["/service", "/instances", "/versions", "/current_versions", "/last_seen", "/is_down"];
    let expected =
        json!([["cart", 1, ["1", "2"], ["1"], end_s, null], ["host", 0, [], null, time_s(12), true]]);
    check_rows(services, &fields, expected)?;

    let resources = client.api("/api/v1/resources", &[("service", "host")]).await?;
    check_rows(&resources["resources"], &["/last_seen", "/is_down"], json!([[time_s(12), true]]))
}

#[tokio::test(flavor = "multi_thread")]
async fn service_map_counts_the_first_calls_and_separates_environments() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    write_shop(&client, data_time_s()).await?;
    eventually(GRAPH_TIMEOUT, || async {
        let map = client.api("/api/v1/service_map", &[("environment", "prod")]).await?;
        let edges = json!([
            ["user", "web", "prod", "virtual_node", 10, 0],
            ["cart", "redis", "prod", "database", 10, 0],
            ["web", "cart", "prod", null, 10, 2],
        ]);
        let fields = [
            "/client/service",
            "/server/service",
            "/server/environment",
            "/connection_type",
            "/requests",
            "/errors",
        ];
        check_rows(&map["edges"], &fields, edges)?;
        let nodes =
            json!([["redis", "database"], ["user", "virtual"], ["cart", "service"], ["web", "service"]]);
        check_rows(&map["services"], &["/service", "/kind"], nodes)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn service_map_counts_the_calls_of_imported_spans() -> Result<()> {
    let (server, time_s) = (SingleProcess::start(BINARY).await?, data_time_s());
    let client = server.client();
    write_shop(&client, time_s).await?;
    // The window ends before the spans arrived.
    let (start, end) = ((time_s - 60).to_string(), (time_s + 30).to_string());
    let parameters = |environment: &'static str| {
        [("start", start.as_str()), ("end", end.as_str()), ("environment", environment)]
    };

    let body = client.get_json("/api/v1/service_map", &parameters("prod")).await?;
    let edges = json!([["cart", "redis", 10], ["web", "cart", 10]]);
    check_rows(&body["data"]["edges"], &["/client/service", "/server/service", "/requests"], edges)?;
    ensure!(body["warnings"].is_null(), "{body}");

    let without_calls = client.api("/api/v1/service_map", &parameters("test")).await?;
    ensure!(
        without_calls["edges"] == json!([]) && without_calls["sampled_traces"].is_null(),
        "{without_calls}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_returns_the_same_bytes_as_a_single_process() -> Result<()> {
    let single = SingleProcess::start(BINARY).await?;
    let topology = ClusterTopology { metadata: 1, ..ClusterTopology::default() };
    let (cluster, time_s) = (LocalCluster::start(BINARY, &topology).await?, data_time_s());
    let (client, proxy) = (single.client(), cluster.proxy()?);
    write_shop(&client, time_s).await?;
    write_shop(&cluster.ingester()?, time_s).await?;
    // The window ends before the span metrics, whose timestamps differ between the servers.
    let (start, end) = ((time_s - 60).to_string(), (time_s + 30).to_string());
    let parameters = [("start", start.as_str()), ("end", end.as_str())];
    for path in ["/api/v1/resources", "/api/v1/services", "/api/v1/service_map"] {
        let expected = client.get(path, &parameters).await?.success()?.text();
        ensure!(expected.contains("cart"), "{path}: {expected}");
        assert_eq!(proxy.get(path, &parameters).await?.success()?.text(), expected, "{path}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_parameters_get_clear_errors() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    for (parameters, expected) in [
        ("start=200&end=100", "the window must start before it ends"),
        ("start=100&window=5m", "set start or window"),
        ("limit=-1", "must be non-negative"),
    ] {
        let response = server.client().get(&format!("/api/v1/resources?{parameters}"), &[]).await?;
        ensure!(response.status == 400 && response.text().contains(expected), "{}", response.text());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn services_command_prints_a_table_or_json() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    write_shop(&server.client(), data_time_s()).await?;
    let command = ["services", "--url", server.http()];
    let run = async |flags: &[&str]| run_tricord(&[&command[..], flags].concat()).await;
    let table = run(&["cart", "--environment", "prod"]).await?;
    let mut row: Vec<&str> = table.lines().nth(1).context("no row")?.split_whitespace().take(8).collect();
    // The rate falls as the data ages.
    ensure!(row.remove(6).parse::<f64>()? > 0.0, "{table}");
    ensure!(row == ["cart", "shop", "prod", "metrics,logs,traces", "1", "1.0", "20.0%"], "{table}");
    let body: Value = serde_json::from_str(&run(&["--json"]).await?)?;
    ensure!(body["data"]["services"][0]["service"] == "backup", "{body}");
    Ok(())
}
