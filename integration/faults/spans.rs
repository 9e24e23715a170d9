//! The test oracle for traces. It sends numbered spans and retries each request until it is acknowledged, as
//! SDKs do. It then verifies that every span is stored exactly once, and that lookups by ID, searches and
//! TraceQL metrics agree.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value as Any};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use prost::Message;
use serde_json::Value;
use tokio::time::{sleep, sleep_until};
use tricord_testkit::TestClient;

use super::oracle::now_ms;
use super::sender_group::SenderState;

pub(crate) const DEFAULT_SPANS_PER_S: f64 = 200.0;
/// Consecutive spans are distributed round-robin over this many traces, which cover several shards.
const CONCURRENT_TRACES: u64 = 12;
/// The spans of one trace arrive in several requests.
const SPANS_PER_TRACE: u64 = 16;
/// Normal number of spans per request. A sender that lags its target rate sends up to [`MAX_BATCH_SPANS`].
const MIN_BATCH_SPANS: u64 = 48;
const MAX_BATCH_SPANS: u64 = 4_800;
/// Number of distinct span names. Span metrics create a histogram for each name and keep writing it for minutes
/// after its last span, so unique names would overload the cluster under test.
const SPAN_NAMES: u64 = 7;
/// Increment of the start time between spans.
const STEP_NS: u64 = 50_000;
/// The root span of every eighth trace starts this much earlier, which puts it in another window.
const EARLY_ROOT_OFFSET_NS: u64 = 40 * 60 * 1_000_000_000;
/// Number of traces that one verification search covers.
const TRACES_PER_SEARCH: u64 = 240;
/// Result limit of a verification search. It exceeds [`TRACES_PER_SEARCH`], so that unexpected traces are
/// visible.
const SEARCH_LIMIT: &str = "1000";
/// Every trace whose number is a multiple of this value is also fetched by ID.
const LOOKUP_STRIDE: u64 = 24;
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

static NEXT_RUN_ID: AtomicU64 = AtomicU64::new(0);

/// Records which spans one sender has sent and which were acknowledged.
#[derive(Debug)]
pub(crate) struct SpanOracle {
    start_ms: i64,
    /// Distinguishes this sender's traces from those of other senders.
    run_id: u64,
    /// All spans with a lower number were acknowledged.
    pub(crate) acknowledged: u64,
    /// The number of subsequent spans that were sent without an acknowledgement. They may or may not be
    /// stored.
    unacknowledged: u64,
    /// The errors of failed attempts.
    pub(crate) errors: Vec<String>,
}

/// Returns the trace that span `number` belongs to, and the span's position in that trace.
fn trace_and_position(number: u64) -> (u64, u64) {
    let spans_per_round = CONCURRENT_TRACES * SPANS_PER_TRACE;
    (
        number / spans_per_round * CONCURRENT_TRACES + number % CONCURRENT_TRACES,
        number % spans_per_round / CONCURRENT_TRACES,
    )
}

fn span_number(trace: u64, position: u64) -> u64 {
    trace / CONCURRENT_TRACES * CONCURRENT_TRACES * SPANS_PER_TRACE
        + position * CONCURRENT_TRACES
        + trace % CONCURRENT_TRACES
}

fn span_name(number: u64) -> String {
    format!("call {}", number % SPAN_NAMES)
}

fn attribute(key: &str, value: Any) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }), ..KeyValue::default() }
}

impl SpanOracle {
    /// Sends `spans_per_s` spans per second until the sender is stopped.
    pub(crate) async fn send(client: TestClient, spans_per_s: f64, state: Arc<SenderState>) -> Self {
        let run_id = NEXT_RUN_ID.fetch_add(1, Ordering::Relaxed);
        let mut oracle =
            Self { start_ms: now_ms(), run_id, acknowledged: 0, unacknowledged: 0, errors: Vec::new() };
        let started = Instant::now();
        while !state.is_stopped() {
            let next_at =
                Duration::from_secs_f64((oracle.acknowledged + MIN_BATCH_SPANS) as f64 / spans_per_s);
            sleep_until((started + next_at).into()).await;
            let due = (started.elapsed().as_secs_f64() * spans_per_s) as u64;
            oracle.unacknowledged =
                due.saturating_sub(oracle.acknowledged).clamp(MIN_BATCH_SPANS, MAX_BATCH_SPANS);
            let body = oracle
                .request(oracle.acknowledged..oracle.acknowledged + oracle.unacknowledged)
                .encode_to_vec();
            while let Err(error) = push(&client, &body).await {
                oracle.errors.push(format!("{error:#}"));
                if state.is_stopped() {
                    return oracle;
                }
                sleep(RETRY_BACKOFF).await;
            }
            oracle.acknowledged += std::mem::take(&mut oracle.unacknowledged);
            state.record_ack();
        }
        oracle
    }

    fn trace_id(&self, trace: u64) -> u128 {
        u128::from(self.start_ms as u64) << 64 | u128::from(self.run_id) << 48 | u128::from(trace)
    }

    /// Returns the value of the `part` attribute, by which a search selects the traces of a chunk.
    fn chunk_attribute(&self, chunk: u64) -> String {
        format!("{}-{}-{chunk}", self.start_ms, self.run_id)
    }

    fn span(&self, number: u64) -> Span {
        let (trace, position) = trace_and_position(number);
        let early_ns = if trace % 8 == 7 && position == 0 { EARLY_ROOT_OFFSET_NS } else { 0 };
        let start_time_unix_nano = self.start_ms as u64 * 1_000_000 + number * STEP_NS - early_ns;
        // The spans of a trace form a binary tree.
        let parent = position.checked_sub(1).map(|position| self::span_number(trace, position / 2));
        Span {
            trace_id: self.trace_id(trace).to_be_bytes().to_vec(),
            span_id: (number + 1).to_be_bytes().to_vec(),
            parent_span_id: parent.map_or(vec![], |parent| (parent + 1).to_be_bytes().to_vec()),
            name: span_name(number),
            kind: 2,
            start_time_unix_nano,
            end_time_unix_nano: start_time_unix_nano + early_ns + 1_000_000,
            attributes: vec![
                attribute("part", Any::StringValue(self.chunk_attribute(trace / TRACES_PER_SEARCH))),
                attribute("size", Any::IntValue((number % 97) as i64)),
            ],
            ..Span::default()
        }
    }

    fn request(&self, numbers: Range<u64>) -> ExportTraceServiceRequest {
        let spans = numbers.map(|number| self.span(number)).collect();
        export_request(spans)
    }

    /// Checks that every acknowledged span is stored exactly once in its trace, and that there are no
    /// unexpected spans.
    pub(crate) async fn check_stored(&self, client: &TestClient) -> Result<()> {
        ensure!(self.acknowledged > 0, "no span was acknowledged: {:?}", self.errors.first());
        let sent = self.acknowledged + self.unacknowledged;
        for chunk in 0..=trace_and_position(sent - 1).0 / TRACES_PER_SEARCH {
            self.check_chunk(client, chunk)
                .await
                .with_context(|| format!("part {}", self.chunk_attribute(chunk)))?;
        }
        Ok(())
    }

    /// Returns the number of each sent span of `trace`, and whether it was acknowledged.
    fn sent_spans(&self, trace: u64) -> impl Iterator<Item = (u64, bool)> {
        let numbers = (0..SPANS_PER_TRACE).map(move |position| span_number(trace, position));
        let sent = self.acknowledged + self.unacknowledged;
        numbers.filter(move |number| *number < sent).map(|number| (number, number < self.acknowledged))
    }

    async fn check_chunk(&self, client: &TestClient, chunk: u64) -> Result<()> {
        let filter = format!("{{ span.part = \"{}\" }}", self.chunk_attribute(chunk));
        let mut found = search(client, &filter).await?;
        let (mut spans, mut expected_complete) = (0, 0);
        for trace in chunk * TRACES_PER_SEARCH..(chunk + 1) * TRACES_PER_SEARCH {
            let (id, numbers) =
                (self.trace_id(trace), found.remove(&self.trace_id(trace)).unwrap_or_default());
            spans += numbers.len();
            expected_complete += u64::from(numbers.len() as u64 == SPANS_PER_TRACE);
            for (number, is_acknowledged) in self.sent_spans(trace) {
                let occurrences = numbers.iter().filter(|found| **found == number).count();
                let is_valid = if is_acknowledged { occurrences == 1 } else { occurrences <= 1 };
                ensure!(is_valid, "trace {id:032x} has span {number} {occurrences} times: {numbers:?}");
            }
            let sent = self.sent_spans(trace).count();
            ensure!(
                numbers.len() <= sent,
                "only {sent} spans of trace {id:032x} were sent, but found {numbers:?}"
            );
            if trace % LOOKUP_STRIDE == 0 && !numbers.is_empty() {
                self.check_trace(client, trace, numbers).await?;
            }
        }
        ensure!(found.is_empty(), "found traces that were never sent: {found:?}");
        let counted = self.query_metric(client, &format!("{filter} | count_over_time()")).await?;
        ensure!(
            counted == spans as f64,
            "the search found {spans} spans, but the metrics query counted {counted}"
        );
        let complete = search(client, &format!("{filter} | count() = {SPANS_PER_TRACE}")).await?.len() as u64;
        ensure!(
            complete == expected_complete,
            "{expected_complete} traces are complete, but the count() filter found {complete}"
        );
        Ok(())
    }

    /// Checks that a lookup by ID returns exactly the spans in `numbers`, unchanged.
    async fn check_trace(&self, client: &TestClient, trace: u64, mut numbers: Vec<u64>) -> Result<()> {
        let path = format!("/tempo/api/traces/{:032x}", self.trace_id(trace));
        let response = client.get_json(&path, &[("partial_response", "deny")]).await?;
        let batches = response["batches"].as_array().into_iter().flatten();
        let scopes = batches.flat_map(|batch| batch["scopeSpans"].as_array().into_iter().flatten());
        let spans = scopes.flat_map(|scope| scope["spans"].as_array().into_iter().flatten());
        let mut stored: Vec<Span> = spans.map(parse_span).collect::<Result<_>>()?;
        stored.sort_by(|a, b| a.span_id.cmp(&b.span_id));
        numbers.sort_unstable();
        let mut sent: Vec<Span> = numbers.iter().map(|number| self.span(*number)).collect();
        // Responses give every span a status.
        for span in &mut sent {
            span.status.get_or_insert_default();
        }
        ensure!(stored == sent, "{path} returned {stored:?}, expected {sent:?}");
        Ok(())
    }

    /// Returns the single value of a TraceQL metrics query over this sender's time range.
    async fn query_metric(&self, client: &TestClient, query: &str) -> Result<f64> {
        let (start, end) = (self.start_ms / 1000 - 3600, self.start_ms / 1000 + 3600);
        let parameters = [
            ("q", query),
            ("start", &start.to_string()),
            ("end", &end.to_string()),
            ("partial_response", "deny"),
        ];
        let response = client.get_json("/tempo/api/metrics/query", &parameters).await?;
        match response["series"].as_array().context("no series")?.first() {
            Some(series) => series["value"].as_f64().with_context(|| format!("{query}: {response}")),
            None => Ok(0.0),
        }
    }
}

/// Parses a span of Tempo's JSON, which has names where OTLP's JSON has numbers.
fn parse_span(span: &Value) -> Result<Span> {
    let mut span = span.clone();
    if let Some(kind) = span["kind"].as_str().and_then(SpanKind::from_str_name) {
        span["kind"] = i32::from(kind).into();
    }
    if let Some(code) = span["status"]["code"].as_str().and_then(StatusCode::from_str_name) {
        span["status"]["code"] = i32::from(code).into();
    }
    Ok(serde_json::from_value(span)?)
}

/// Returns the traces that match `query`, each with the numbers of its matching spans.
async fn search(client: &TestClient, query: &str) -> Result<BTreeMap<u128, Vec<u64>>> {
    let query = format!("{query} | select(name)");
    let parameters =
        [("q", query.as_str()), ("limit", SEARCH_LIMIT), ("spss", "1000"), ("partial_response", "deny")];
    let response = client.get_json("/tempo/api/search", &parameters).await?;
    let number = |span: &Value| {
        let id = u64::from_str_radix(span["spanID"].as_str().context("no span ID")?, 16)?;
        let number = id.checked_sub(1).context("the span ID is 0")?;
        ensure!(span["name"] == span_name(number), "span {number} has the wrong name: {span}");
        Ok(number)
    };
    let trace = |trace: &Value| {
        let set = &trace["spanSets"][0];
        let spans = set["spans"].as_array().context("no spans")?;
        ensure!(
            set["matched"].as_u64() == Some(spans.len() as u64),
            "only {} of the matched spans were returned: {set}",
            spans.len()
        );
        let id = u128::from_str_radix(trace["traceID"].as_str().context("no id")?, 16)?;
        Ok((id, spans.iter().map(number).collect::<Result<Vec<_>>>()?))
    };
    let traces = response["traces"].as_array().context("no traces")?;
    let found: BTreeMap<_, _> = traces.iter().map(trace).collect::<Result<_>>()?;
    ensure!(found.len() == traces.len(), "the search returned a duplicate trace");
    Ok(found)
}

fn export_request(spans: Vec<Span>) -> ExportTraceServiceRequest {
    let attributes = vec![attribute("service.name", Any::StringValue("oracle".to_owned()))];
    let resource = Some(Resource { attributes, ..Resource::default() });
    let scope_spans = vec![ScopeSpans { spans, ..ScopeSpans::default() }];
    ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans { resource, scope_spans, ..ResourceSpans::default() }],
    }
}

/// Writes probe spans to every shard. Succeeds if the write is acknowledged.
pub(crate) async fn write_probe_spans(client: &TestClient) -> Result<()> {
    let start_time_unix_nano = now_ms() as u64 * 1_000_000;
    let span = |n: u64| Span {
        trace_id: (u128::from(start_time_unix_nano) << 64 | u128::from(n)).to_be_bytes().to_vec(),
        span_id: (n + 1).to_be_bytes().to_vec(),
        name: "a probe".to_owned(),
        start_time_unix_nano,
        end_time_unix_nano: start_time_unix_nano + 1,
        ..Span::default()
    };
    push(client, &export_request((0..CONCURRENT_TRACES * 8).map(span).collect()).encode_to_vec()).await
}

async fn push(client: &TestClient, body: &[u8]) -> Result<()> {
    let headers = [("content-type", "application/x-protobuf")];
    let response = client.post("/v1/traces", &headers, body).await?.success()?;
    let partial_success = ExportTraceServiceResponse::decode(response.body.as_slice())?.partial_success;
    ensure!(
        partial_success.as_ref().is_none_or(|partial_success| partial_success.rejected_spans == 0),
        "{partial_success:?}"
    );
    Ok(())
}

#[test]
fn longer_runs_add_no_span_names() {
    let oracle =
        SpanOracle { start_ms: now_ms(), run_id: 0, acknowledged: 0, unacknowledged: 0, errors: Vec::new() };
    let names = |spans: u64| (0..spans).map(|number| oracle.span(number).name).collect::<BTreeSet<_>>();

    assert_eq!(names(10_000).len(), names(MIN_BATCH_SPANS).len());
}
