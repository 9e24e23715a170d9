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
use tricord_testkit::{HttpResponse, SingleProcess, TestClient, now_ns};

use crate::BINARY;
use crate::process_memory::memory_bytes;
use crate::traces::apis::TRACE_ID;

/// `LARGE_TRACE_SPANS` overrides this size.
const DEFAULT_SPAN_COUNT: usize = 100_000;
const SPANS_PER_REQUEST: usize = 5_000;
const SERVICE_COUNT: usize = 20;
const CHILDREN_PER_SPAN: usize = 4;
/// Limit on a query's peak memory per span: about three times the size of an encoded span.
const MAX_MEMORY_BYTES_PER_SPAN: usize = 1_500;

fn string_attribute(key: &str, value: String) -> KeyValue {
    let value = Some(AnyValue { value: Some(Any::StringValue(value)) });
    KeyValue { key: key.to_owned(), value, ..KeyValue::default() }
}

fn span_id(span: usize) -> Vec<u8> {
    (span as u64 + 1).to_be_bytes().to_vec()
}

fn build_span(start_ns: u64, span: usize) -> Span {
    let start_time_unix_nano = start_ns + span as u64 * 1_000;
    let status = AnyValue { value: Some(Any::IntValue(if span % 100 == 99 { 500 } else { 200 })) };
    Span {
        trace_id: u128::from_str_radix(TRACE_ID, 16).unwrap_or_default().to_be_bytes().to_vec(),
        span_id: span_id(span),
        parent_span_id: span.checked_sub(1).map_or(vec![], |previous| span_id(previous / CHILDREN_PER_SPAN)),
        name: format!("GET /items/{}", span % 50),
        kind: 2 + (span % 2) as i32,
        start_time_unix_nano,
        end_time_unix_nano: start_time_unix_nano + 50_000_000,
        attributes: vec![
            string_attribute(
                "url.full",
                format!("https://shop.example/items/{span}?from=a-list-of-items&page=17"),
            ),
            string_attribute("http.request.method", "GET".to_owned()),
            string_attribute("thread.name", format!("worker-{}", span % 64)),
            KeyValue {
                key: "http.response.status_code".to_owned(),
                value: Some(status),
                ..KeyValue::default()
            },
        ],
        ..Span::default()
    }
}

async fn send_spans(client: &TestClient, start_ns: u64, spans: std::ops::Range<usize>) -> Result<()> {
    for first in spans.clone().step_by(SPANS_PER_REQUEST) {
        let group = |service: usize| {
            let attributes = vec![
                string_attribute("service.name", format!("service-{service}")),
                string_attribute("host.name", "h".repeat(200)),
            ];
            let spans = (first..(first + SPANS_PER_REQUEST).min(spans.end))
                .filter(|span| span % SERVICE_COUNT == service);
            let spans = spans.map(|number| build_span(start_ns, number)).collect();
            ResourceSpans {
                resource: Some(Resource { attributes, ..Resource::default() }),
                scope_spans: vec![ScopeSpans { spans, ..ScopeSpans::default() }],
                ..ResourceSpans::default()
            }
        };
        let request = ExportTraceServiceRequest { resource_spans: (0..SERVICE_COUNT).map(group).collect() };
        let headers = [("content-type", "application/x-protobuf")];
        client.post("/v1/traces", &headers, request.encode_to_vec()).await?.success()?;
    }
    Ok(())
}

/// Sends a request and logs its cost. Returns the response and how far the server's peak resident memory
/// rose, in bytes.
async fn measure_request(
    tricord: &mut SingleProcess,
    path: &str,
    parameters: &[(&str, &str)],
) -> Result<(HttpResponse, usize)> {
    let (client, pid) = (tricord.client().with_timeout(Duration::from_secs(300)), tricord.process().pid());
    // Reset the peak (`VmHWM`) to the current resident size.
    std::fs::write(format!("/proc/{pid}/clear_refs"), "5")?;
    let (rss_before, started) = (memory_bytes(pid, "VmRSS")?, Instant::now());
    let response = client.get(path, parameters).await?;
    let elapsed = started.elapsed();
    let memory_growth = memory_bytes(pid, "VmHWM")?.saturating_sub(rss_before);
    let summary =
        format!("{elapsed:?}, {} bytes, {} MiB more memory", response.body.len(), memory_growth >> 20);
    writeln!(std::io::stderr(), "{path} {parameters:?}: {summary}")?;
    Ok((response, memory_growth))
}

fn count_occurrences(response: &HttpResponse, pattern: &str) -> usize {
    String::from_utf8_lossy(&response.body).matches(pattern).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn large_trace_is_read_analyzed_and_queried_in_bounded_memory() -> Result<()> {
    let spans = tricord_testkit::env_number("LARGE_TRACE_SPANS", DEFAULT_SPAN_COUNT);
    let mut tricord = SingleProcess::start(BINARY).await?;
    let (client, start_ns) = (tricord.client(), now_ns() - 60_000_000_000);
    // Half of the trace is flushed, and half stays in the memtable.
    send_spans(&client, start_ns, 0..spans / 2).await?;
    client.flush().await?;
    send_spans(&client, start_ns, spans / 2..spans).await?;

    let mut max_growth = 0;
    for (path, span_marker) in [
        (format!("/tempo/api/v2/traces/{TRACE_ID}"), "\"startTimeUnixNano\""),
        (format!("/jaeger/api/traces/{TRACE_ID}"), "\"operationName\""),
        (format!("/jaeger/api/v3/traces/{TRACE_ID}"), "\"startTimeUnixNano\""),
    ] {
        let (response, memory_growth) = measure_request(&mut tricord, &path, &[]).await?;
        let found = count_occurrences(&response.success()?, span_marker);
        ensure!(found == spans, "{path}: {found} spans");
        max_growth = max_growth.max(memory_growth);
    }
    let request = tricord_testkit::http_client_builder()
        .build()?
        .get(client.url(&format!("/tempo/api/traces/{TRACE_ID}")));
    let protobuf = request.header("Accept", "application/protobuf").send().await?.bytes().await?;
    let resource_spans = TracesData::decode(protobuf)?.resource_spans;
    let decoded_count = resource_spans
        .iter()
        .flat_map(|group| &group.scope_spans)
        .map(|group| group.spans.len())
        .sum::<usize>();
    ensure!(decoded_count == spans, "{decoded_count} spans in protobuf");
    let (response, memory_growth) =
        measure_request(&mut tricord, &format!("/api/v1/traces/{TRACE_ID}/analysis"), &[]).await?;
    let analysis = response.success()?.json()?;
    ensure!(analysis["data"]["spans"] == spans && analysis["data"]["errors"] == 0, "{analysis}");
    max_growth = max_growth.max(memory_growth);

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
        let (response, memory_growth) =
            measure_request(&mut tricord, "/tempo/api/search", &[("q", query)]).await?;
        let found = response.success()?.json()?["traces"][0]["spanSets"][0]["matched"].as_u64().unwrap_or(0);
        ensure!(
            found.abs_diff(matched as u64) <= matched as u64 / 10,
            "{query}: matched {found} spans, expected about {matched}"
        );
        max_growth = max_growth.max(memory_growth);
    }
    let query = "{ nestedSetParent < 0 } >> {} | count_over_time() by(resource.service.name)";
    let (response, memory_growth) =
        measure_request(&mut tricord, "/tempo/api/metrics/query", &[("q", query)]).await?;
    let series = response.success()?.json()?["series"].take();
    let values =
        series.as_array().into_iter().flatten().map(|series| series["value"].as_f64().unwrap_or(0.0));
    ensure!(values.sum::<f64>() == (spans - 1) as f64, "{series}");
    max_growth = max_growth.max(memory_growth);
    println!("peak memory: {} bytes per span", max_growth / spans);
    ensure!(
        max_growth / spans <= MAX_MEMORY_BYTES_PER_SPAN,
        "peak memory is {} bytes per span",
        max_growth / spans
    );
    Ok(())
}

/// The response contains as many spans as fit, and reports how many are missing.
#[tokio::test(flavor = "multi_thread")]
async fn oversized_trace_is_truncated_with_a_warning() -> Result<()> {
    const SPAN_COUNT: usize = 20_000;
    let mut tricord =
        SingleProcess::builder(BINARY).flags(["--proxy-max-partial-bytes=2MiB"]).start().await?;
    let (client, start_ns) = (tricord.client(), now_ns() - 60_000_000_000);
    send_spans(&client, start_ns, 0..SPAN_COUNT).await?;
    let mut first_count = None;
    for (path, pointer, span_marker) in [
        (format!("/tempo/api/v2/traces/{TRACE_ID}"), "/message", "\"startTimeUnixNano\""),
        (format!("/tempo/api/traces/{TRACE_ID}"), "", "\"startTimeUnixNano\""),
        (format!("/jaeger/api/traces/{TRACE_ID}"), "/data/0/warnings/0", "\"operationName\""),
        (format!("/jaeger/api/v3/traces/{TRACE_ID}"), "", "\"startTimeUnixNano\""),
        (format!("/api/v1/traces/{TRACE_ID}/analysis"), "/warnings/0", ""),
    ] {
        let (response, _) = measure_request(&mut tricord, &path, &[("partial_response", "allow")]).await?;
        let (response, body) = (response.clone().success()?, response.json()?);
        if !pointer.is_empty() {
            let warning = body
                .pointer(pointer)
                .and_then(Value::as_str)
                .with_context(|| format!("{path}: no warning"))?;
            ensure!(
                warning.contains(&format!("has {SPAN_COUNT} spans; returned the first")),
                "{path}: {warning}"
            );
        }
        if !span_marker.is_empty() {
            let found = count_occurrences(&response, span_marker);
            let missing = response.headers.get("x-tricord-missing-spans").context("no header")?.to_str()?;
            ensure!(
                found > 1000 && found + missing.parse::<usize>()? == SPAN_COUNT,
                "{path}: {found}, {missing} missing"
            );
            ensure!(
                *first_count.get_or_insert(found) == found,
                "{path}: {found} spans, but the first API returned {first_count:?}"
            );
        }
        let denied = client.get(&path, &[]).await?;
        ensure!((400..500).contains(&denied.status), "{path}: {}", denied.status);
    }
    Ok(())
}
