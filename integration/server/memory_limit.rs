//! Tests that a process stays within its memory limit while clients write each signal as fast as they can.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use prost::Message;
use tokio::time::Instant;
use tricord_testkit::{SingleProcess, TestClient, TestStream, eventually, log_push_body, now_ns};

use crate::BINARY;
use crate::process_memory::memory_mib;

const TIMEOUT: Duration = Duration::from_secs(120);
const LIMIT_MIB: u64 = 256;
/// Resident code of a release build. A test build has more, so the test counts this amount instead.
const CODE_MIB: u64 = 80;
const TENANTS: u64 = 10;
/// Requests per tenant and signal.
const REQUESTS: u64 = 10;
const ITEMS_PER_REQUEST: u64 = 1_000;
/// With this much text in each span and line, each of the two signals is about as large as the store's limit.
const TEXT_BYTES: usize = 1_024;

/// Returns text that differs for each seed and compresses poorly.
fn random_text(seed: u64) -> String {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut text = String::with_capacity(TEXT_BYTES);
    while text.len() < TEXT_BYTES {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        text.push_str(&format!("{state:016x}"));
    }
    text
}

fn spans_body(first: u64, time_ns: u64) -> Vec<u8> {
    let span = |n: u64| Span {
        trace_id: u128::from(n / 10 + 1).to_be_bytes().to_vec(),
        span_id: (n + 1).to_be_bytes().to_vec(),
        name: "work".to_owned(),
        kind: 3,
        start_time_unix_nano: time_ns + n,
        end_time_unix_nano: time_ns + n + 1_000,
        attributes: vec![KeyValue {
            key: "text".to_owned(),
            value: Some(AnyValue { value: Some(any_value::Value::StringValue(random_text(n))) }),
            ..KeyValue::default()
        }],
        ..Span::default()
    };
    let spans = (first..first + ITEMS_PER_REQUEST).map(span).collect();
    let scope_spans = vec![ScopeSpans { spans, ..ScopeSpans::default() }];
    let resource_spans = vec![ResourceSpans { scope_spans, ..ResourceSpans::default() }];
    ExportTraceServiceRequest { resource_spans }.encode_to_vec()
}

/// All lines are in one stream, so a flush finds them in one shard.
fn logs_body(first: u64, time_ns: u64) -> Vec<u8> {
    let lines = (first..first + ITEMS_PER_REQUEST).map(|n| (time_ns + n, random_text(n)));
    log_push_body(&[TestStream::new(&[("app", "flood")]).with_lines(lines)]).into_bytes()
}

fn samples_body(first: u64, time_ns: u64) -> Vec<u8> {
    let line = |n: u64| {
        format!(
            "flood{{n=\"{}\"}} {n} {}\n",
            n % ITEMS_PER_REQUEST,
            time_ns / 1_000_000 + n / ITEMS_PER_REQUEST
        )
    };
    (first..first + ITEMS_PER_REQUEST).map(line).collect::<String>().into_bytes()
}

/// Sends a request until it is no longer rejected with status 429 or 503.
pub(super) async fn post_with_retries(
    client: &TestClient,
    path: &str,
    content_type: &str,
    body: &[u8],
) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let result = client.post(path, &[("Content-Type", content_type)], body).await;
        // The server may close the connection if it rejects a request before it has read the body.
        let is_final = result.as_ref().is_ok_and(|response| !matches!(response.status, 429 | 503));
        if is_final || Instant::now() >= deadline {
            return result?.success().map(drop);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn write_all_signals(client: &TestClient, time_ns: u64) -> Result<()> {
    let firsts = || (0..REQUESTS).map(|request| request * ITEMS_PER_REQUEST);
    for first in firsts() {
        post_with_retries(client, "/v1/traces", "application/x-protobuf", &spans_body(first, time_ns))
            .await?;
    }
    for first in firsts() {
        post_with_retries(client, "/loki/api/v1/push", "application/json", &logs_body(first, time_ns))
            .await?;
    }
    for first in firsts() {
        let body = samples_body(first, time_ns);
        post_with_retries(client, "/api/v1/import/prometheus", "text/plain", &body).await?;
    }
    Ok(())
}

/// Checks that each span, line and sample was stored once, and that span metrics counted each span once.
async fn check_nothing_lost(client: &TestClient) -> Result<()> {
    let expected = (REQUESTS * ITEMS_PER_REQUEST) as f64;
    let parameters = [("q", "{} | count_over_time()"), ("since", "1h")];
    let spans = client.get_json("/tempo/api/metrics/query", &parameters).await?;
    ensure!(spans["series"][0]["value"].as_f64() == Some(expected), "spans: {spans}");
    let parameters = [("query", "sum(count_over_time({app=\"flood\"}[1h]))")];
    let lines = client.get_json("/loki/api/v1/query", &parameters).await?;
    let line_count =
        lines["data"]["result"][0]["value"][1].as_str().and_then(|count| count.parse::<f64>().ok());
    ensure!(line_count == Some(expected), "lines: {lines}");
    for query in ["sum(count_over_time(flood[1h]))", "sum(traces_spanmetrics_calls_total)"] {
        let count = client.value(query, None).await?;
        ensure!(count == expected, "{query} is {count}");
    }
    Ok(())
}

pub(super) fn peak_resident_mib(pid: u32) -> Result<u64> {
    Ok(memory_mib(pid, "VmHWM")?.saturating_sub(memory_mib(pid, "RssFile")?) + CODE_MIB)
}

#[tokio::test(flavor = "multi_thread")]
async fn fast_writers_stay_within_memory_limit_and_lose_nothing() -> Result<()> {
    let flags = [format!("--memory-limit={LIMIT_MIB}MiB"), "--querier-span-metrics-interval=3s".to_owned()];
    let mut tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let clients: Vec<TestClient> =
        (0..TENANTS).map(|tenant| tricord.client().with_tenant(&format!("t{tenant}"))).collect();
    let time_ns = now_ns() - 600_000_000_000;
    try_join_all(clients.iter().map(|client| write_all_signals(client, time_ns))).await?;
    let peak = peak_resident_mib(tricord.process().pid())?;
    ensure!(peak <= LIMIT_MIB * 12 / 10, "{peak} MiB were resident with a limit of {LIMIT_MIB} MiB");
    for client in &clients {
        eventually(TIMEOUT, || check_nothing_lost(client)).await?;
    }
    Ok(())
}
