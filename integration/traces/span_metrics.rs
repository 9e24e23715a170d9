//! Tests of span metrics and the service graph. The metrics must equal TraceQL's counts exactly, despite
//! kills, restarts and resent requests.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_testkit::{Client, LocalCluster, Shape, Single, eventually};

use crate::api::otel_sdk::send_with;
use crate::traces::apis::now_ns;

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
const LIMIT: Duration = Duration::from_secs(60);
/// Shortens the span metrics interval so that tests do not wait for the default.
pub(crate) const FAST: &str = "--querier-span-metrics-interval=1s";

fn text(key: &str, value: &str) -> Value {
    json!({ "key": key, "value": { "stringValue": value } })
}

fn resource(service: &str, spans: &[Value]) -> Value {
    json!({ "resource": { "attributes": [text("service.name", service)] }, "scopeSpans": [{ "spans": spans }] })
}

/// Number of spans that `purchase_traces` generates per purchase.
pub(crate) const SPANS: u32 = 9;

/// Returns an OTLP request with the traces of `count` purchases. Each purchase calls a service, a database, a
/// queue and an uninstrumented bank, and every seventh fails. A bookkeeping service also consumes the queued
/// message, in a separate, linked trace.
pub(crate) fn traces(from: u32, count: u32) -> String {
    let now = now_ns();
    let mut resources = Vec::new();
    for trace in from..from + count {
        let span = |id: u32, parent: u32, kind: u32, name: &str, more: &[Value]| {
            let start = now + u64::from(id);
            json!({
                "traceId": format!("{trace:031x}1"), "spanId": format!("{id:016x}"), "name": name, "kind": kind,
                "parentSpanId": if parent == 0 { String::new() } else { format!("{parent:016x}") },
                "startTimeUnixNano": start.to_string(),
                "endTimeUnixNano": (start + 1_000_000 * u64::from(id)).to_string(),
                "status": { "code": if trace % 7 == 0 && id < 4 { 2 } else { 0 } }, "attributes": more,
            })
        };
        let database = [text("db.system", "postgresql"), text("db.name", "orders")];
        resources.push(resource("web", &[span(1, 0, 2, "GET /buy", &[]), span(2, 1, 3, "POST", &[])]));
        resources.push(resource(
            "shop",
            &[
                span(3, 2, 2, "POST /order", &[]),
                span(4, 3, 3, "INSERT", &database),
                span(5, 3, 3, "POST", &[text("peer.service", "bank")]),
                span(6, 3, 4, "send mails", &[]),
            ],
        ));
        resources
            .push(resource("mail", &[span(7, 6, 5, "receive mails", &[]), span(8, 7, 1, "render", &[])]));
        let mut books = span(9, 0, 5, "keep books", &[]);
        books["links"] = json!([{ "traceId": books["traceId"], "spanId": format!("{:016x}", 6) }]);
        books["traceId"] = json!(format!("{trace:031x}2"));
        resources.push(resource("books", &[books]));
    }
    json!({ "resourceSpans": resources }).to_string()
}

pub(crate) async fn send(client: &Client, body: &str) -> Result<()> {
    client.post("/v1/traces", &[("Content-Type", "application/json")], body.to_owned()).await?.success()?;
    Ok(())
}

/// Returns TraceQL's span counts by service, name, kind and status.
pub(crate) async fn counted_by_traceql(client: &Client) -> Result<BTreeMap<String, f64>> {
    let query = "{} | count_over_time() by (resource.service.name, span:name, span:kind, span:status)";
    let now_s = now_ns() / 1_000_000_000;
    let (start, end) = ((now_s - 3600).to_string(), (now_s + 60).to_string());
    let asked = [("q", query), ("start", start.as_str()), ("end", end.as_str())];
    let answer = client.get("/tempo/api/metrics/query", &asked).await?.success()?.json()?;
    let mut counts = BTreeMap::new();
    for series in answer["series"].as_array().context("no series")? {
        let labels = series["labels"].as_array().into_iter().flatten();
        let values = labels.map(|label| label["value"]["stringValue"].as_str().unwrap_or_default());
        let key = values.collect::<Vec<_>>().join(" ");
        counts.insert(key, series["value"].as_f64().with_context(|| series.to_string())?);
    }
    Ok(counts)
}

/// Returns the counts of the span metrics, with the same keys as `traceql_span_counts`.
pub(crate) async fn counted_by_metrics(client: &Client) -> Result<BTreeMap<String, f64>> {
    let data = client.api("/api/v1/query", &[("query", "traces_spanmetrics_calls_total")]).await?;
    let mut counts = BTreeMap::new();
    for series in data["result"].as_array().context("no result")? {
        let of = |name: &str| series["metric"][name].as_str().unwrap_or_default().to_owned();
        let kind = of("span_kind").trim_start_matches("SPAN_KIND_").to_lowercase();
        let status = of("status_code").trim_start_matches("STATUS_CODE_").to_lowercase();
        let key = [of("service"), of("span_name"), kind, status].join(" ");
        let value = series["value"][1].as_str().and_then(|value| value.parse().ok());
        ensure!(counts.insert(key, value.context("no value")?).is_none(), "two series of one name: {data}");
    }
    Ok(counts)
}

/// Checks that TraceQL and the span metrics have the same counts, which cover `trace_count` purchases.
async fn agree(client: &Client, traces: u32) -> Result<()> {
    let (by_traceql, by_metrics) = (counted_by_traceql(client).await?, counted_by_metrics(client).await?);
    let all: f64 = by_traceql.values().sum();
    ensure!(all == f64::from(traces * SPANS), "TraceQL counts {all} spans of {traces} traces");
    ensure!(by_traceql == by_metrics, "TraceQL counts {by_traceql:?}, the metrics say {by_metrics:?}");
    Ok(())
}

/// Checks that the span metrics have counted more spans than `trace_count` purchases have.
async fn is_counting(client: &Client, traces: u32) -> Result<()> {
    let all = client.value("sum(traces_spanmetrics_calls_total)", None).await?;
    ensure!(all > f64::from(traces * SPANS), "{all} spans");
    Ok(())
}

/// Waits until the counts match, then checks that they still match several intervals later.
async fn agree_for_good(client: &Client, traces: u32) -> Result<()> {
    eventually(LIMIT, || agree(client, traces)).await?;
    let samples = "sum(count_over_time(traces_spanmetrics_calls_total[1h]))";
    let before = client.value(samples, None).await?;
    // Idle series keep getting one sample per interval, so more samples mean that more intervals have passed.
    let later = || async {
        let now = client.value(samples, None).await?;
        ensure!(now >= before + 40.0, "only {now} samples, {before} before");
        Ok(())
    };
    eventually(LIMIT, later).await?;
    agree(client, traces).await
}

async fn check_edges(client: &Client, traces: u32) -> Result<()> {
    let failed = f64::from((0..traces).filter(|trace| trace % 7 == 0).count() as u32);
    let all = f64::from(traces);
    for (edge, count, failed) in [
        (r#"client="web",server="shop",connection_type="""#, all, failed),
        (r#"client="user",server="web",connection_type="virtual_node""#, all, failed),
        (r#"client="shop",server="orders",connection_type="database""#, all, 0.0),
        (r#"client="shop",server="mail",connection_type="messaging_system""#, all, 0.0),
        (r#"client="shop",server="books",connection_type="messaging_system""#, all, 0.0),
        (r#"client="shop",server="bank",connection_type="virtual_node""#, all, 0.0),
    ] {
        for (name, expected) in [("request_total", count), ("request_failed_total", failed)] {
            let query = format!("traces_service_graph_{name}{{{edge}}}");
            let found = client.value(&query, None).await?;
            ensure!(found == expected, "{query} is {found}, not {expected}");
        }
    }
    let edges = client.value("count(traces_service_graph_request_total)", None).await?;
    ensure!(edges == 6.0, "{edges} edges");
    let seconds = "traces_service_graph_request_server_seconds_sum{client=\"web\"}";
    let found = client.value(seconds, None).await?;
    ensure!((found - 0.003 * all).abs() < 1e-9, "{seconds} is {found}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_process_counts_every_span_once() -> Result<()> {
    let flags = [FAST, "--querier-span-metrics-histograms=both"];
    let mut tricord = Single::builder(BINARY).flags(flags).start().await?;
    let request = traces(0, 70);
    send(&tricord.client(), &request).await?;
    send(&tricord.client(), &request).await?;
    agree_for_good(&tricord.client(), 70).await?;

    // Kill the process before, while and after its spans are counted.
    for round in 1..4 {
        let request = traces(70 * round, 70);
        send(&tricord.client(), &request).await?;
        let client = tricord.client();
        match round {
            1 => {}
            2 => eventually(LIMIT, || is_counting(&client, 140)).await?,
            _ => eventually(LIMIT, || agree(&client, 280)).await?,
        }
        tricord.kill().await?;
        tricord.restart().await?;
        send(&tricord.client(), &request).await?;
    }
    let client = tricord.client();
    agree_for_good(&client, 280).await?;
    eventually(LIMIT, || check_edges(&client, 280)).await?;

    // Spans of 3 ms and 4 ms are in the 4 ms bucket, because upper bounds are inclusive.
    let latency = "traces_spanmetrics_latency";
    for (query, expected) in [
        (format!("sum({latency}_bucket{{service=\"shop\",le=\"0.004\"}})"), 560.0),
        (format!("sum({latency}_count{{service=\"shop\"}})"), 1120.0),
        (format!("histogram_count(sum({latency}{{service=\"shop\"}}))"), 1120.0),
    ] {
        let found = client.value(&query, None).await?;
        ensure!(found == expected, "{query} is {found}, not {expected}");
    }
    let now_s = now_ns() / 1_000_000_000;
    let (start, end) = ((now_s - 3600).to_string(), (now_s + 60).to_string());
    let asked = format!("{latency}_bucket{{service=\"mail\",span_name=\"render\"}}");
    let asked = [("query", asked.as_str()), ("start", start.as_str()), ("end", end.as_str())];
    let exemplars = client.api("/api/v1/query_exemplars", &asked).await?;
    let trace = exemplars[0]["exemplars"][0]["labels"]["traceID"].as_str().context("no exemplar")?;
    client.get(&format!("/tempo/api/traces/{trace}"), &[]).await?.success()?;
    Ok(())
}

/// An idle series stops getting samples after a while. When calls resume, `increase()` must include the first
/// of them.
#[tokio::test(flavor = "multi_thread")]
async fn calls_after_a_rest_are_an_increase() -> Result<()> {
    let tricord = Single::builder(BINARY).flags([FAST]).start().await?;
    let client = tricord.client();
    let edge = "traces_service_graph_request_total{client=\"web\",server=\"shop\"}";
    let failed = "traces_service_graph_request_failed_total{client=\"web\",server=\"shop\"}";
    // Send 20 calls with 3 failures, then 40 calls with 6 failures.
    for (from, count, failures) in [(0, 20, 3.0), (20, 40, 6.0)] {
        send(&client, &traces(from, count)).await?;
        let is_seen = || async {
            for (series, expected) in [(edge, f64::from(count)), (failed, failures)] {
                let grown = client.value(&format!("{series} - min_over_time({series}[15s])"), None).await?;
                ensure!(grown == expected, "{series} has grown by {grown}, not by {expected}");
                // `increase()` extrapolates to the full range, so it may be higher.
                let increase = client.value(&format!("increase({series}[15s])"), None).await?;
                ensure!(increase >= expected, "{series} has an increase of {increase}, not of {expected}");
            }
            agree(&client, from + count).await
        };
        eventually(LIMIT, is_seen).await?;
        if from > 0 {
            break;
        }
        let rests = || async {
            let samples = client.query(&format!("count_over_time({edge}[15s])"), None).await?;
            ensure!(samples.is_empty(), "it goes on: {samples:?}");
            Ok(())
        };
        eventually(2 * LIMIT, rests).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_counts_every_span_once_while_data_nodes_die() -> Result<()> {
    let mut shape = Shape::default();
    shape.flags.push(FAST.to_owned());
    let mut cluster = LocalCluster::start(BINARY, &shape).await?;
    let (ingester, proxy) = (cluster.ingester()?, cluster.proxy()?);
    let mut sent = 0;
    for node in ["querier-1", "querier-2", "querier-3"] {
        for is_down in [false, true] {
            let request = traces(sent, 35);
            sent += 35;
            // Retry failed requests, as real clients do.
            eventually(LIMIT, || send(&ingester, &request)).await?;
            if !is_down {
                cluster.kill(node).await?;
            }
        }
        eventually(LIMIT, || agree(&proxy, sent)).await.with_context(|| format!("without {node}"))?;
        cluster.restart(node).await?;
    }
    agree_for_good(&proxy, sent).await?;
    check_edges(&proxy, sent).await
}

#[tokio::test(flavor = "multi_thread")]
async fn further_sets_of_labels_are_counted_by_service() -> Result<()> {
    let flags = [FAST, "--querier-span-metrics-max-label-sets=5"];
    let tricord = Single::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    let span = |id: u32| {
        let now = now_ns().to_string();
        json!({
            "traceId": format!("{id:032x}"), "spanId": format!("{id:016x}"), "name": format!("GET /{id}"),
            "startTimeUnixNano": now, "endTimeUnixNano": now,
        })
    };
    let spans: Vec<Value> = (1..=50).map(span).collect();
    send(&client, &json!({ "resourceSpans": [resource("web", &spans)] }).to_string()).await?;
    let over = "traces_spanmetrics_calls_total{service=\"web\",otel_metric_overflow=\"true\"}";
    let found = || async {
        let (over, all) = (
            client.value(over, None).await?,
            client.value("sum(traces_spanmetrics_calls_total)", None).await?,
        );
        ensure!((over, all) == (45.0, 50.0), "{over} of {all} over the limit");
        let metrics = client.get("/metrics", &[]).await?.success()?.text();
        ensure!(metrics.contains("tricord_querier_span_metrics_over_limit_total 45"), "it is not said");
        Ok(())
    };
    eventually(LIMIT, found).await
}

/// If a probabilistic sampler dropped some traces, the counts are extrapolated to all traces.
#[tokio::test(flavor = "multi_thread")]
async fn sampled_spans_count_for_those_that_were_left_out() -> Result<()> {
    let tricord = Single::builder(BINARY).flags([FAST]).start().await?;
    let client = tricord.client();
    // Keep the 300 of 1,000 traces with the highest randomness value, which is the last 56 bits of the trace
    // ID.
    let (all, threshold) = (1000, 700);
    let number = |trace: u64| (1 << 56) / all * trace;
    let state = format!("ot=th:{:014x}", number(threshold));
    let spans = (threshold..all).map(|trace| {
        let start = now_ns();
        json!({
            "traceId": format!("{:018x}{:014x}", trace + 1, number(trace)), "spanId": format!("{trace:016x}"),
            "name": "GET /", "kind": 2, "startTimeUnixNano": start.to_string(), "traceState": state,
            "endTimeUnixNano": (start + 1_000_000 * (trace % 3 + 1)).to_string(),
        })
    });
    send(&client, &json!({ "resourceSpans": [resource("web", &spans.collect::<Vec<_>>())] }).to_string())
        .await?;
    let now_s = now_ns() / 1_000_000_000;
    let (start, end) = ((now_s - 3600).to_string(), (now_s + 60).to_string());
    for flushed in [false, true] {
        if flushed {
            client.post("/api/v1/admin/flush", &[], "").await?.success()?;
        }
        let same = || async {
            let (traceql, metrics) = (counted_by_traceql(&client).await?, counted_by_metrics(&client).await?);
            ensure!(traceql == metrics, "TraceQL counts {traceql:?}, the metrics say {metrics:?}");
            let counted: f64 = metrics.values().sum();
            ensure!((counted - all as f64).abs() <= 1.0, "{counted} spans are counted of {all}");
            Ok(())
        };
        eventually(LIMIT, same).await?;
        let callers = client.value("traces_service_graph_request_total{client=\"user\"}", None).await?;
        for (query, expected) in [
            ("{} | count_over_time()", callers),
            ("{ trace:duration > 0 } | count_over_time()", callers),
            ("{} | count_over_time() with(extrapolate=false)", 300.0),
        ] {
            let asked = [("q", query), ("start", start.as_str()), ("end", end.as_str())];
            let answer = client.get("/tempo/api/metrics/query", &asked).await?.success()?.json()?;
            let found = answer["series"][0]["value"].as_f64();
            ensure!(found == Some(expected), "{query}, flushed: {flushed}: {found:?}, not {expected}");
        }
    }
    Ok(())
}

/// Runs three services that are instrumented with the OpenTelemetry SDK and send only traces.
#[tokio::test(flavor = "multi_thread")]
async fn a_shop_with_opentelemetrys_sdk_has_its_rates_and_its_graph() -> Result<()> {
    // The client and server spans of a call come from two processes, which may export seconds apart on a busy
    // machine.
    let interval = "--querier-span-metrics-interval=5s";
    let tricord = Single::builder(BINARY).flags([interval]).start().await?;
    let (client, endpoint) = (tricord.client(), format!("http://{}", tricord.otlp_http()));
    let bought = tokio::task::block_in_place(|| send_with("shop.py", &[&endpoint, "40", "8"]))?;
    ensure!(bought == json!({ "answered": 32, "failed": 8 }), "{bought}");
    let count = "traces_service_graph_request_total";
    let all = || async {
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
            ensure!(found == expected, "{query} is {found}, not {expected}");
        }
        ensure!(
            counted_by_traceql(&client).await? == counted_by_metrics(&client).await?,
            "TraceQL counts others"
        );
        Ok(())
    };
    eventually(LIMIT, all).await?;
    // Each order waits 2 ms for the database.
    let median = "histogram_quantile(0.5, sum by (le) (traces_spanmetrics_latency_bucket{service=\"web\"}))";
    let seconds = client.value(median, None).await?;
    ensure!(seconds > 0.002 && seconds < 10.0, "half of the orders took {seconds} s");
    Ok(())
}
