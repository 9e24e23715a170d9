//! Tests of traces with 100,000 spans: lookup through every API, analysis and TraceQL within a memory limit,
//! and the warnings for a truncated trace.

use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value as Any};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, TracesData};
use prost::Message;
use serde_json::Value;
use tricord_testkit::{Answer, Client, Single};

use crate::traces::apis::{ID, now_ns};

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
/// `LARGE_TRACE_SPANS` overrides this size.
const SPANS: usize = 100_000;
const TOGETHER: usize = 5_000;
const SERVICES: usize = 20;
const CALLS: usize = 4;
/// Limit on a query's peak memory per span: about three times the size of an encoded span.
const BYTES_PER_SPAN: usize = 1_500;

fn text(key: &str, value: String) -> KeyValue {
    let value = Some(AnyValue { value: Some(Any::StringValue(value)) });
    KeyValue { key: key.to_owned(), value, ..KeyValue::default() }
}

fn id(span: usize) -> Vec<u8> {
    (span as u64 + 1).to_be_bytes().to_vec()
}

fn span(at_ns: u64, span: usize) -> Span {
    let start_time_unix_nano = at_ns + span as u64 * 1_000;
    let status = AnyValue { value: Some(Any::IntValue(if span % 100 == 99 { 500 } else { 200 })) };
    Span {
        trace_id: u128::from_str_radix(ID, 16).unwrap_or_default().to_be_bytes().to_vec(),
        span_id: id(span),
        parent_span_id: span.checked_sub(1).map_or(vec![], |before| id(before / CALLS)),
        name: format!("GET /items/{}", span % 50),
        kind: 2 + (span % 2) as i32,
        start_time_unix_nano,
        end_time_unix_nano: start_time_unix_nano + 50_000_000,
        attributes: vec![
            text("url.full", format!("https://shop.example/items/{span}?from=a-list-of-items&page=17")),
            text("http.request.method", "GET".to_owned()),
            text("thread.name", format!("worker-{}", span % 64)),
            KeyValue {
                key: "http.response.status_code".to_owned(),
                value: Some(status),
                ..KeyValue::default()
            },
        ],
        ..Span::default()
    }
}

async fn send(client: &Client, at_ns: u64, spans: std::ops::Range<usize>) -> Result<()> {
    for first in spans.clone().step_by(TOGETHER) {
        let group = |service: usize| {
            let attributes =
                vec![text("service.name", format!("service-{service}")), text("host.name", "h".repeat(200))];
            let spans = (first..(first + TOGETHER).min(spans.end)).filter(|span| span % SERVICES == service);
            let spans = spans.map(|number| span(at_ns, number)).collect();
            ResourceSpans {
                resource: Some(Resource { attributes, ..Resource::default() }),
                scope_spans: vec![ScopeSpans { spans, ..ScopeSpans::default() }],
                ..ResourceSpans::default()
            }
        };
        let request = ExportTraceServiceRequest { resource_spans: (0..SERVICES).map(group).collect() };
        let headers = [("content-type", "application/x-protobuf")];
        client.post("/v1/traces", &headers, request.encode_to_vec()).await?.success()?;
    }
    Ok(())
}

/// Returns a memory field of `/proc/<pid>/status`, in bytes.
fn memory(pid: u32, name: &str) -> Result<usize> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(name)).context("no such line")?;
    Ok(line.trim_matches([':', '\t', ' ', 'k', 'B']).parse::<usize>()? * 1024)
}

/// Sends a request and logs its cost. Returns the response and how far the server's peak resident memory
/// rose, in bytes.
async fn ask(tricord: &mut Single, path: &str, parameters: &[(&str, &str)]) -> Result<(Answer, usize)> {
    let (client, pid) = (tricord.client().within(Duration::from_secs(300)), tricord.process().pid());
    // Reset the peak (`VmHWM`) to the current resident size.
    std::fs::write(format!("/proc/{pid}/clear_refs"), "5")?;
    let (before, began) = (memory(pid, "VmRSS")?, Instant::now());
    let answer = client.get(path, parameters).await?;
    let took = began.elapsed();
    let grown = memory(pid, "VmHWM")?.saturating_sub(before);
    let told = format!("{took:?}, {} bytes, {} MiB more memory", answer.body.len(), grown >> 20);
    writeln!(std::io::stderr(), "{path} {parameters:?}: {told}")?;
    Ok((answer, grown))
}

fn count(answer: &Answer, of: &str) -> usize {
    String::from_utf8_lossy(&answer.body).matches(of).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trace_of_a_hundred_thousand_spans_is_read_analysed_and_queried() -> Result<()> {
    let spans = std::env::var("LARGE_TRACE_SPANS").ok().and_then(|spans| spans.parse().ok()).unwrap_or(SPANS);
    let mut tricord = Single::start(BINARY).await?;
    let (client, at_ns) = (tricord.client(), now_ns() - 60_000_000_000);
    // Half of the trace is flushed, and half stays in the memtable.
    send(&client, at_ns, 0..spans / 2).await?;
    client.post("/api/v1/admin/flush", &[], "").await?.success()?;
    send(&client, at_ns, spans / 2..spans).await?;

    let mut most = 0;
    for (path, of_each) in [
        (format!("/tempo/api/v2/traces/{ID}"), "\"startTimeUnixNano\""),
        (format!("/jaeger/api/traces/{ID}"), "\"operationName\""),
        (format!("/jaeger/api/v3/traces/{ID}"), "\"startTimeUnixNano\""),
    ] {
        let (answer, grown) = ask(&mut tricord, &path, &[]).await?;
        let found = count(&answer.success()?, of_each);
        ensure!(found == spans, "{path}: {found} spans");
        most = most.max(grown);
    }
    let request = tricord_testkit::http().build()?.get(client.url(&format!("/tempo/api/traces/{ID}")));
    let protobuf = request.header("Accept", "application/protobuf").send().await?.bytes().await?;
    let read = TracesData::decode(protobuf)?.resource_spans;
    let read = read.iter().flat_map(|group| &group.scope_spans).map(|group| group.spans.len()).sum::<usize>();
    ensure!(read == spans, "{read} spans in protobuf");
    let (answer, grown) = ask(&mut tricord, &format!("/api/v1/traces/{ID}/analysis"), &[]).await?;
    let analysis = answer.success()?.json()?;
    ensure!(analysis["data"]["spans"] == spans && analysis["data"]["errors"] == 0, "{analysis}");
    most = most.max(grown);

    let failed = spans / 100;
    for (query, matched) in [
        ("{ span.http.response.status_code = 500 }", failed),
        ("{ nestedSetParent < 0 } >> { span.http.response.status_code = 500 }", failed),
        ("{ resource.service.name = \"service-3\" } !>> { status = error }", 0),
        (
            "{ name = \"GET /items/7\" } && { .thread.name = \"worker-3\" } | count() > 100",
            spans / 50 + spans / 64,
        ),
    ] {
        let (answer, grown) = ask(&mut tricord, "/tempo/api/search", &[("q", query)]).await?;
        let found = answer.success()?.json()?["traces"][0]["spanSets"][0]["matched"].as_u64().unwrap_or(0);
        ensure!(found.abs_diff(matched as u64) <= matched as u64 / 10, "{query}: {found} and not {matched}");
        most = most.max(grown);
    }
    let query = "{ nestedSetParent < 0 } >> {} | count_over_time() by(resource.service.name)";
    let (answer, grown) = ask(&mut tricord, "/tempo/api/metrics/query", &[("q", query)]).await?;
    let series = answer.success()?.json()?["series"].take();
    let values =
        series.as_array().into_iter().flatten().map(|series| series["value"].as_f64().unwrap_or(0.0));
    ensure!(values.sum::<f64>() == (spans - 1) as f64, "{series}");
    most = most.max(grown);
    println!("at most {} bytes for each span", most / spans);
    ensure!(most / spans <= BYTES_PER_SPAN, "{} bytes for each span", most / spans);
    Ok(())
}

/// The response contains as many spans as fit, and reports how many are missing.
#[tokio::test(flavor = "multi_thread")]
async fn a_trace_larger_than_an_answer_comes_in_part() -> Result<()> {
    const ALL: usize = 20_000;
    let mut tricord = Single::builder(BINARY).flags(["--proxy-max-partial-bytes=2MiB"]).start().await?;
    let (client, at_ns) = (tricord.client(), now_ns() - 60_000_000_000);
    send(&client, at_ns, 0..ALL).await?;
    let mut first = None;
    for (path, pointer, of_each) in [
        (format!("/tempo/api/v2/traces/{ID}"), "/message", "\"startTimeUnixNano\""),
        (format!("/tempo/api/traces/{ID}"), "", "\"startTimeUnixNano\""),
        (format!("/jaeger/api/traces/{ID}"), "/data/0/warnings/0", "\"operationName\""),
        (format!("/jaeger/api/v3/traces/{ID}"), "", "\"startTimeUnixNano\""),
        (format!("/api/v1/traces/{ID}/analysis"), "/warnings/0", ""),
    ] {
        let (answer, _) = ask(&mut tricord, &path, &[]).await?;
        let (answer, body) = (answer.clone().success()?, answer.json()?);
        if !pointer.is_empty() {
            let told = body
                .pointer(pointer)
                .and_then(Value::as_str)
                .with_context(|| format!("{path}: no warning"))?;
            ensure!(told.contains(&format!("of {ALL} spans the first")), "{path}: {told}");
        }
        if !of_each.is_empty() {
            let found = count(&answer, of_each);
            let missing = answer.headers.get("x-tricord-missing-spans").context("no header")?.to_str()?;
            ensure!(
                found > 1000 && found + missing.parse::<usize>()? == ALL,
                "{path}: {found}, {missing} missing"
            );
            ensure!(*first.get_or_insert(found) == found, "{path}: {found} and not {first:?}");
        }
        let denied = client.get(&path, &[("partial_response", "deny")]).await?;
        ensure!((400..500).contains(&denied.status), "{path}: {}", denied.status);
    }
    Ok(())
}
