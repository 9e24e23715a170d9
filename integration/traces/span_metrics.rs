//! Tests of span metrics and the service graph. The metrics must equal TraceQL's counts exactly, despite
//! kills, restarts and resent requests.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{
    ClusterTopology, LocalCluster, SingleProcess, SpanKind, TestClient, TestSpan, eventually, now_ns,
    resource_spans,
};

use crate::BINARY;
use crate::api::otel_sdk::run_script;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Shortens the span metrics interval so that tests do not wait for the default.
pub(crate) const SHORT_INTERVAL_FLAG: &str = "--querier-span-metrics-interval=1s";

fn resource(service: &str, spans: &[TestSpan]) -> Value {
    resource_spans(&[("service.name", service)], spans)
}

/// Number of spans that `purchase_traces` generates per purchase.
pub(crate) const SPANS_PER_PURCHASE: u32 = 9;

/// Returns the resource spans of `count` purchases. Each purchase calls a service, a database, a
/// queue and an uninstrumented bank, and every seventh fails. A bookkeeping service also consumes the queued
/// message, in a separate, linked trace.
pub(crate) fn purchase_traces(from: u32, count: u32) -> Vec<Value> {
    let now = now_ns();
    let mut resources = Vec::new();
    for trace in from..from + count {
        let trace_id = format!("{trace:031x}1");
        let span = |id: u64, parent: u64, kind: SpanKind, name: &str| {
            TestSpan::new(trace_id.as_str(), id, name, now + id, now + id + 1_000_000 * id)
                .with_parent(parent)
                .with_kind(kind)
                .with_error(trace.is_multiple_of(7) && id < 4)
        };

        let web = [span(1, 0, SpanKind::Server, "GET /buy"), span(2, 1, SpanKind::Client, "POST")];
        let database = [("db.system", "postgresql"), ("db.name", "orders")];
        let shop = [
            span(3, 2, SpanKind::Server, "POST /order"),
            span(4, 3, SpanKind::Client, "INSERT").with_attributes(&database),
            span(5, 3, SpanKind::Client, "POST").with_attributes(&[("peer.service", "bank")]),
            span(6, 3, SpanKind::Producer, "send mails"),
        ];
        let mail =
            [span(7, 6, SpanKind::Consumer, "receive mails"), span(8, 7, SpanKind::Internal, "render")];
        resources.extend([resource("web", &web), resource("shop", &shop), resource("mail", &mail)]);

        let books = span(9, 0, SpanKind::Consumer, "keep books")
            .with_field("links", json!([{ "traceId": trace_id, "spanId": format!("{:016x}", 6) }]))
            .with_field("traceId", json!(format!("{trace:031x}2")));
        resources.push(resource("books", &[books]));
    }
    resources
}

/// Returns TraceQL's span counts by service, name, kind and status.
pub(crate) async fn traceql_span_counts(client: &TestClient) -> Result<BTreeMap<String, f64>> {
    let query = "{} | count_over_time() by (resource.service.name, span:name, span:kind, span:status)";
    let now_s = now_ns() / 1_000_000_000;
    let (start, end) = ((now_s - 3600).to_string(), (now_s + 60).to_string());
    let parameters = [("q", query), ("start", start.as_str()), ("end", end.as_str())];
    let response = client.get_json("/tempo/api/metrics/query", &parameters).await?;
    let mut counts = BTreeMap::new();
    for series in response["series"].as_array().context("no series")? {
        let labels = series["labels"].as_array().into_iter().flatten();
        let values = labels.map(|label| label["value"]["stringValue"].as_str().unwrap_or_default());
        let key = values.collect::<Vec<_>>().join(" ");
        counts.insert(key, series["value"].as_f64().with_context(|| series.to_string())?);
    }
    Ok(counts)
}

/// Returns the counts of the span metrics, with the same keys as `traceql_span_counts`.
pub(crate) async fn metric_span_counts(client: &TestClient) -> Result<BTreeMap<String, f64>> {
    let data = client.api("/api/v1/query", &[("query", "traces_spanmetrics_calls_total")]).await?;
    let mut counts = BTreeMap::new();
    for series in data["result"].as_array().context("no result")? {
        let label = |name: &str| series["metric"][name].as_str().unwrap_or_default().to_owned();
        let kind = label("span_kind").trim_start_matches("SPAN_KIND_").to_lowercase();
        let status = label("status_code").trim_start_matches("STATUS_CODE_").to_lowercase();
        let key = [label("service"), label("span_name"), kind, status].join(" ");
        let value = series["value"][1].as_str().and_then(|value| value.parse().ok());
        ensure!(
            counts.insert(key, value.context("no value")?).is_none(),
            "two series have the same key: {data}"
        );
    }
    Ok(counts)
}

/// Checks that TraceQL and the span metrics have the same counts, which cover `purchase_count` purchases.
async fn ensure_counts_match(client: &TestClient, purchase_count: u32) -> Result<()> {
    let (by_traceql, by_metrics) = (traceql_span_counts(client).await?, metric_span_counts(client).await?);
    let total: f64 = by_traceql.values().sum();
    ensure!(
        total == f64::from(purchase_count * SPANS_PER_PURCHASE),
        "TraceQL counts {total} spans for {purchase_count} purchases"
    );
    ensure!(by_traceql == by_metrics, "TraceQL counts {by_traceql:?}, span metrics count {by_metrics:?}");
    Ok(())
}

/// Checks that the span metrics have counted more spans than `purchase_count` purchases have.
async fn ensure_counted_more_than(client: &TestClient, purchase_count: u32) -> Result<()> {
    let total = client.value("sum(traces_spanmetrics_calls_total)", None).await?;
    ensure!(total > f64::from(purchase_count * SPANS_PER_PURCHASE), "{total} spans");
    Ok(())
}

/// Waits until the counts match, then checks that they still match several intervals later.
async fn wait_for_stable_counts(client: &TestClient, purchase_count: u32) -> Result<()> {
    eventually(TIMEOUT, || ensure_counts_match(client, purchase_count)).await?;
    let samples = "sum(count_over_time(traces_spanmetrics_calls_total[1h]))";
    let before = client.value(samples, None).await?;
    // Idle series keep getting one sample per interval, so more samples mean that more intervals have passed.
    let has_more_samples = || async {
        let current = client.value(samples, None).await?;
        ensure!(current >= before + 40.0, "only {current} samples, {before} before");
        Ok(())
    };
    eventually(TIMEOUT, has_more_samples).await?;
    ensure_counts_match(client, purchase_count).await
}

async fn check_edges(client: &TestClient, purchase_count: u32) -> Result<()> {
    let failed = f64::from((0..purchase_count).filter(|trace| trace % 7 == 0).count() as u32);
    let total = f64::from(purchase_count);
    for (edge, count, failed) in [
        (r#"client="web",server="shop",connection_type="""#, total, failed),
        (r#"client="user",server="web",connection_type="virtual_node""#, total, failed),
        (r#"client="shop",server="orders",connection_type="database""#, total, 0.0),
        (r#"client="shop",server="mail",connection_type="messaging_system""#, total, 0.0),
        (r#"client="shop",server="books",connection_type="messaging_system""#, total, 0.0),
        (r#"client="shop",server="bank",connection_type="virtual_node""#, total, 0.0),
    ] {
        for (name, expected) in [("request_total", count), ("request_failed_total", failed)] {
            let query = format!("traces_service_graph_{name}{{{edge}}}");
            let found = client.value(&query, None).await?;
            ensure!(found == expected, "{query} is {found}, expected {expected}");
        }
    }
    let edges = client.value("count(traces_service_graph_request_total)", None).await?;
    ensure!(edges == 6.0, "{edges} edges");
    let seconds = "traces_service_graph_request_server_seconds_sum{client=\"web\"}";
    let found = client.value(seconds, None).await?;
    ensure!((found - 0.003 * total).abs() < 1e-9, "{seconds} is {found}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn single_process_counts_every_span_once_across_kills() -> Result<()> {
    let flags = [SHORT_INTERVAL_FLAG, "--querier-span-metrics-histograms=both"];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let request = purchase_traces(0, 70);
    tricord.client().export_traces(&request).await?;
    tricord.client().export_traces(&request).await?;
    wait_for_stable_counts(&tricord.client(), 70).await?;
    let first_request = request;

    // Kill the process before, while and after its spans are counted.
    for round in 1..4 {
        // A gateway batches new spans with some that were counted several periods ago.
        let request = [&first_request[..30], &purchase_traces(70 * round, 70)[..]].concat();
        tricord.client().export_traces(&request).await?;
        let client = tricord.client();
        match round {
            1 => {}
            2 => eventually(TIMEOUT, || ensure_counted_more_than(&client, 140)).await?,
            _ => eventually(TIMEOUT, || ensure_counts_match(&client, 280)).await?,
        }
        tricord.kill().await?;
        tricord.restart().await?;
        tricord.client().export_traces(&request).await?;
    }
    let client = tricord.client();
    wait_for_stable_counts(&client, 280).await?;
    eventually(TIMEOUT, || check_edges(&client, 280)).await?;

    // Spans of 3 ms and 4 ms are in the 4 ms bucket, because upper bounds are inclusive.
    let latency = "traces_spanmetrics_latency";
    for (query, expected) in [
        (format!("sum({latency}_bucket{{service=\"shop\",le=\"0.004\"}})"), 560.0),
        (format!("sum({latency}_count{{service=\"shop\"}})"), 1120.0),
        (format!("histogram_count(sum({latency}{{service=\"shop\"}}))"), 1120.0),
    ] {
        let found = client.value(&query, None).await?;
        ensure!(found == expected, "{query} is {found}, expected {expected}");
    }
    let now_s = now_ns() / 1_000_000_000;
    let (start, end) = ((now_s - 3600).to_string(), (now_s + 60).to_string());
    let selector = format!("{latency}_bucket{{service=\"mail\",span_name=\"render\"}}");
    let parameters = [("query", selector.as_str()), ("start", start.as_str()), ("end", end.as_str())];
    let exemplars = client.api("/api/v1/query_exemplars", &parameters).await?;
    let trace = exemplars[0]["exemplars"][0]["labels"]["traceID"].as_str().context("no exemplar")?;
    client.get(&format!("/tempo/api/traces/{trace}"), &[]).await?.success()?;
    Ok(())
}

/// Uncounted spans would otherwise keep the WAL from being trimmed.
#[tokio::test(flavor = "multi_thread")]
async fn backlog_is_counted_after_span_metrics_are_disabled() -> Result<()> {
    let mut tricord = SingleProcess::builder(BINARY).flags(["--shards=1"]).start().await?;
    tricord.client().export_traces(&purchase_traces(0, 7)).await?;
    tricord.kill().await?;
    tricord.restart_with(&[SHORT_INTERVAL_FLAG, "--querier-span-metrics-enabled=false"]).await?;

    let client = tricord.client();
    eventually(TIMEOUT, || ensure_counts_match(&client, 7)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_without_a_counterpart_are_counted() -> Result<()> {
    let tricord = SingleProcess::builder(BINARY).flags([SHORT_INTERVAL_FLAG]).start().await?;
    let client = tricord.client();
    let start_ns = now_ns() - 1800 * 1_000_000_000;
    let span = |id: u64, parent: u64, kind: SpanKind| {
        TestSpan::new(1_u32, id, "work", start_ns, start_ns + 1).with_parent(parent).with_kind(kind)
    };
    let call = |id| span(id, 1, SpanKind::Client).with_attributes(&[("server.address", "pay.internal")]);
    let web = [call(2), call(3).with_error(true)];
    let pay = [span(4, 2, SpanKind::Server), span(5, 9, SpanKind::Server)];
    client.export_traces(&[resource("web", &web), resource("pay", &pay)]).await?;

    for query in [
        r#"traces_service_graph_request_total{client="web",server="pay"} == 2"#,
        r#"traces_service_graph_request_failed_total{client="web",server="pay"} == 1"#,
        r#"traces_service_graph_unpaired_spans_total{client="",server="pay"} == 1"#,
    ] {
        eventually(TIMEOUT, || client.value(query, None)).await?;
    }

    // Both calls count once, and not in the last ten minutes, in which their spans arrived.
    let calls = json!([{"parent": "web", "child": "pay", "callCount": 2}]);
    for (lookback_ms, expected) in [("3600000", calls), ("600000", json!([]))] {
        let links = client.get_json("/jaeger/api/dependencies", &[("lookback", lookback_ms)]).await?;
        ensure!(links["data"] == expected, "{lookback_ms}: {links}");
    }

    // These traces are in shards that have never seen a span of the callee.
    let peers = [("server.address", "pay.internal"), ("peer.service", "pay")];
    let lone_call = |trace: u32| {
        let span = TestSpan::new(trace, 2_u64, "work", start_ns, start_ns + 1).with_kind(SpanKind::Client);
        span.with_attributes(&[peers[trace as usize % 2]])
    };
    client.export_traces(&[resource("web", &Vec::from_iter((2..22).map(lone_call)))]).await?;
    let query = r#"traces_service_graph_request_total{server="pay",connection_type=""} == 22"#;
    eventually(TIMEOUT, || client.value(query, None)).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_to_a_dead_callee_keep_their_edge_after_a_kill() -> Result<()> {
    // The WAL retains a callee for three more periods, within which the kill must happen.
    let flags = ["--querier-span-metrics-interval=4s"];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    let start_ns = now_ns();

    // Only the first calls get responses, which have left the WAL by the time of the kill.
    for round in 0..4_u32 {
        if round == 3 {
            tricord.kill().await?;
            tricord.restart().await?;
        }

        let mut resources = Vec::new();
        let callees = [("pay", ("server.address", "lb")), ("mail", ("peer.service", "mail"))];
        for (trace, (service, peer)) in (2 * round + 1..).zip(callees) {
            let span = |id: u64, kind: SpanKind| {
                TestSpan::new(trace, id, "work", start_ns, start_ns + 1).with_parent(id - 1).with_kind(kind)
            };
            resources.push(resource("web", &[span(1, SpanKind::Client).with_attributes(&[peer])]));
            resources.extend((round == 0).then(|| resource(service, &[span(2, SpanKind::Server)])));
        }
        eventually(TIMEOUT, || client.export_traces(&resources)).await?;

        let calls = r#"traces_service_graph_request_total{client="web",connection_type=""}"#;
        let query = format!("count({calls} == {}) == 2", round + 1);
        eventually(TIMEOUT, || client.value(&query, None)).await.with_context(|| format!("round {round}"))?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn map_names_a_callee_that_is_down_throughout_its_window() -> Result<()> {
    let tricord = SingleProcess::builder(BINARY).flags([SHORT_INTERVAL_FLAG]).start().await?;
    let client = tricord.client();
    let now_s = now_ns() / 1_000_000_000;
    let span = |trace: u32, age_s: u64, id: u64, kind: SpanKind| {
        let start_ns = (now_s - age_s) * 1_000_000_000;
        TestSpan::new(trace, id, "work", start_ns, start_ns + 1).with_parent(id - 1).with_kind(kind)
    };
    let call =
        |trace, age_s| span(trace, age_s, 1, SpanKind::Client).with_attributes(&[("server.address", "lb")]);
    let (web, pay) = ([call(1, 900), call(2, 5).with_error(true)], [span(1, 900, 2, SpanKind::Server)]);
    client.export_traces(&[resource("web", &web), resource("pay", &pay)]).await?;

    let (start, end) = ((now_s - 120).to_string(), (now_s + 120).to_string());
    eventually(TIMEOUT, || async {
        let map = client.api("/api/v1/service_map", &[("start", &start), ("end", &end)]).await?;
        let edge = &map["edges"][0];
        let found = json!([edge["server"]["service"], edge["requests"], edge["errors"], map["edges"][1]]);
        ensure!(found == json!(["pay", 1, 1, null]), "{map}");
        Ok(())
    })
    .await
}

/// An idle series stops getting samples after a while. When calls resume, `increase()` must include the first
/// of them.
#[tokio::test(flavor = "multi_thread")]
async fn calls_after_idle_period_show_as_increase() -> Result<()> {
    let tricord = SingleProcess::builder(BINARY).flags([SHORT_INTERVAL_FLAG]).start().await?;
    let client = tricord.client();
    let edge = "traces_service_graph_request_total{client=\"web\",server=\"shop\"}";
    let failed = "traces_service_graph_request_failed_total{client=\"web\",server=\"shop\"}";
    // Send 20 calls with 3 failures, then 40 calls with 6 failures.
    for (from, count, failures) in [(0, 20, 3.0), (20, 40, 6.0)] {
        client.export_traces(&purchase_traces(from, count)).await?;
        let is_counted = || async {
            for (series, expected) in [(edge, f64::from(count)), (failed, failures)] {
                let growth = client.value(&format!("{series} - min_over_time({series}[15s])"), None).await?;
                ensure!(growth == expected, "{series} grew by {growth}, expected {expected}");
                // `increase()` extrapolates to the full range, so it may be higher.
                let increase = client.value(&format!("increase({series}[15s])"), None).await?;
                ensure!(
                    increase >= expected,
                    "{series} has an increase of {increase}, expected at least {expected}"
                );
            }
            ensure_counts_match(&client, from + count).await
        };
        eventually(TIMEOUT, is_counted).await?;
        if from > 0 {
            break;
        }
        let is_idle = || async {
            let samples = client.query(&format!("count_over_time({edge}[15s])"), None).await?;
            ensure!(samples.is_empty(), "the series still gets samples: {samples:?}");
            Ok(())
        };
        eventually(2 * TIMEOUT, is_idle).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_counts_every_span_once_across_data_node_kills() -> Result<()> {
    let mut topology = ClusterTopology::default();
    topology.flags.push(SHORT_INTERVAL_FLAG.to_owned());
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let (ingester, proxy) = (cluster.ingester()?, cluster.proxy()?);
    let mut sent = 0;
    for node in ["querier-1", "querier-2", "querier-3"] {
        for is_down in [false, true] {
            let request = purchase_traces(sent, 35);
            sent += 35;
            // Retry failed requests, as real clients do.
            eventually(TIMEOUT, || ingester.export_traces(&request)).await?;
            if !is_down {
                cluster.kill(node).await?;
            }
        }
        eventually(TIMEOUT, || ensure_counts_match(&proxy, sent))
            .await
            .with_context(|| format!("while {node} is down"))?;
        cluster.restart(node).await?;
    }
    wait_for_stable_counts(&proxy, sent).await?;
    eventually(TIMEOUT, || check_edges(&proxy, sent)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn excess_label_sets_overflow_into_per_service_series() -> Result<()> {
    let flags = [SHORT_INTERVAL_FLAG, "--querier-span-metrics-max-label-sets=5"];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    let span = |id: u32| {
        let now = now_ns();
        TestSpan::new(id, id, &format!("GET /{id}"), now, now)
    };
    let spans: Vec<TestSpan> = (1..=50).map(span).collect();
    client.export_traces(&[resource("web", &spans)]).await?;
    let overflow_selector = "traces_spanmetrics_calls_total{service=\"web\",otel_metric_overflow=\"true\"}";
    let has_overflowed = || async {
        let (overflow, total) = (
            client.value(overflow_selector, None).await?,
            client.value("sum(traces_spanmetrics_calls_total)", None).await?,
        );
        ensure!((overflow, total) == (45.0, 50.0), "{overflow} of {total} spans are in the overflow series");
        let metrics = client.metrics_text().await?;
        ensure!(
            metrics.contains("tricord_querier_span_metrics_over_limit_total 45"),
            "the overflow counter is missing or incorrect"
        );
        Ok(())
    };
    eventually(TIMEOUT, has_overflowed).await?;

    let failed = |id: u32| [span(id).with_error(true)];
    client.export_traces(&[resource("web", &failed(51)), resource("payments", &failed(52))]).await?;

    for matchers in
        [r#"service="web",otel_metric_overflow="true""#, r#"service="payments",span_name="GET /52""#]
    {
        let query =
            format!(r#"traces_spanmetrics_calls_total{{{matchers},status_code="STATUS_CODE_ERROR"}} == 1"#);
        eventually(TIMEOUT, || client.value(&query, None)).await?;
    }
    Ok(())
}

/// If a probabilistic sampler dropped some traces, the counts are extrapolated to all traces.
#[tokio::test(flavor = "multi_thread")]
async fn sampled_spans_are_weighted_by_sampling_probability() -> Result<()> {
    let tricord = SingleProcess::builder(BINARY).flags([SHORT_INTERVAL_FLAG]).start().await?;
    let client = tricord.client();
    // Keep the 300 of 1,000 traces with the highest randomness value, which is the last 56 bits of the trace
    // ID.
    let (total, threshold) = (1000, 700);
    let randomness = |trace: u64| (1 << 56) / total * trace;
    let trace_state = format!("ot=th:{:014x}", randomness(threshold));
    let spans = (threshold..total).map(|trace: u64| {
        let start = now_ns();
        let trace_id = format!("{:018x}{:014x}", trace + 1, randomness(trace));
        TestSpan::new(trace_id, trace, "GET /", start, start + 1_000_000 * (trace % 3 + 1))
            .with_kind(SpanKind::Server)
            .with_field("traceState", json!(trace_state))
    });
    client.export_traces(&[resource("web", &spans.collect::<Vec<_>>())]).await?;
    let now_s = now_ns() / 1_000_000_000;
    let (start, end) = ((now_s - 3600).to_string(), (now_s + 60).to_string());
    for flushed in [false, true] {
        if flushed {
            client.flush().await?;
        }
        let counts_match = || async {
            let (traceql, metrics) =
                (traceql_span_counts(&client).await?, metric_span_counts(&client).await?);
            ensure!(traceql == metrics, "TraceQL counts {traceql:?}, span metrics count {metrics:?}");
            let counted: f64 = metrics.values().sum();
            ensure!((counted - total as f64).abs() <= 1.0, "counted {counted} spans, expected {total}");

            // The edge's series can be in another shard, which receives its counts separately.
            let root_calls =
                client.value("traces_service_graph_request_total{client=\"user\"}", None).await?;
            ensure!(root_calls == counted, "the service graph has {root_calls} of {counted} calls");
            Ok(root_calls)
        };
        let root_calls = eventually(TIMEOUT, counts_match).await?;
        for (query, expected) in [
            ("{} | count_over_time()", root_calls),
            ("{ trace:duration > 0 } | count_over_time()", root_calls),
            ("{} | count_over_time() with(extrapolate=false)", 300.0),
        ] {
            let parameters = [("q", query), ("start", start.as_str()), ("end", end.as_str())];
            let response = client.get_json("/tempo/api/metrics/query", &parameters).await?;
            let found = response["series"][0]["value"].as_f64();
            ensure!(
                found == Some(expected),
                "{query}, flushed: {flushed}: got {found:?}, expected {expected}"
            );
        }
    }
    Ok(())
}

/// Runs three services that are instrumented with the OpenTelemetry SDK and send only traces.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Python clients"]
async fn opentelemetry_sdk_traces_yield_span_metrics_and_service_graph() -> Result<()> {
    // The client and server spans of a call come from two processes, which may export seconds apart on a busy
    // machine.
    let interval = "--querier-span-metrics-interval=5s";
    let tricord = SingleProcess::builder(BINARY).flags([interval]).start().await?;
    let (client, endpoint) = (tricord.client(), format!("http://{}", tricord.otlp_http()));
    let outcome = tokio::task::block_in_place(|| run_script("shop.py", &[&endpoint, "40", "8"]))?;
    ensure!(outcome == json!({ "answered": 32, "failed": 8 }), "{outcome}");
    let count = "traces_service_graph_request_total";
    let has_all_metrics = || async {
        for (query, expected) in [
            (format!("{count}{{client=\"user\",server=\"web\"}}"), 40.0),
            (format!("{count}{{client=\"web\",server=\"shop\"}}"), 40.0),
            (format!("{count}{{client=\"shop\",server=\"orders\",connection_type=\"database\"}}"), 40.0),
            (
                format!("{count}{{client=\"shop\",server=\"mail\",connection_type=\"messaging_system\"}}"),
                32.0,
            ),
            ("traces_service_graph_request_failed_total{client=\"web\"}".to_owned(), 8.0),
            ("sum(traces_spanmetrics_calls_total)".to_owned(), 224.0),
            ("sum(traces_spanmetrics_calls_total{status_code=\"STATUS_CODE_ERROR\"})".to_owned(), 24.0),
        ] {
            let found = client.value(&query, None).await.with_context(|| query.clone())?;
            ensure!(found == expected, "{query} is {found}, expected {expected}");
        }
        ensure!(
            traceql_span_counts(&client).await? == metric_span_counts(&client).await?,
            "TraceQL and span metrics have different counts"
        );
        Ok(())
    };
    eventually(TIMEOUT, has_all_metrics).await?;
    // Each order waits 2 ms for the database.
    let median = "histogram_quantile(0.5, sum by (le) (traces_spanmetrics_latency_bucket{service=\"web\"}))";
    let seconds = client.value(median, None).await?;
    ensure!(seconds > 0.002 && seconds < 10.0, "the median order latency is {seconds} s");
    Ok(())
}
