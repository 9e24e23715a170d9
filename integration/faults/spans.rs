//! The test oracle for traces. It sends numbered spans and retries each request until it is acknowledged, as
//! SDKs do. It then verifies that every span is stored exactly once, and that lookups by ID, searches and
//! TraceQL metrics agree.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value as Any};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use prost::Message;
use serde_json::Value;
use tokio::time::{sleep, sleep_until};
use tricord_testkit::Client;

use super::oracle::now_ms;

pub(crate) const SPANS_PER_S: f64 = 500.0;
/// Consecutive spans are distributed round-robin over this many traces, which cover several shards.
const TRACES: u64 = 12;
/// The spans of one trace arrive in several requests.
const SPANS: u64 = 16;
/// Normal number of spans per request. A sender that lags its target rate sends up to [`MAX_BATCH_SPANS`].
const TOGETHER: u64 = 48;
const MOST_TOGETHER: u64 = 4_800;
/// Increment of the start time between spans.
const STEP_NS: u64 = 50_000;
/// The root span of every eighth trace starts this much earlier, which puts it in another window.
const EARLY_NS: u64 = 40 * 60 * 1_000_000_000;
/// Traces that one verification search covers.
const CHUNK: u64 = 240;
/// It exceeds [`TRACES_PER_SEARCH`], so that unexpected traces are visible.
const MOST_ANSWERED: &str = "1000";
/// Every trace whose number is a multiple of this value is also fetched by ID.
const READ_ONE_OF: u64 = 24;
const AGAIN: Duration = Duration::from_millis(50);

static SENDERS: AtomicU64 = AtomicU64::new(0);

/// Records which spans one sender has sent and which were acknowledged.
#[derive(Debug)]
pub(crate) struct Spans {
    start_ms: i64,
    /// Distinguishes this sender's traces from those of other senders.
    run: u64,
    /// All spans with a lower number were acknowledged.
    pub(crate) taken: u64,
    /// The number of subsequent spans that were sent without an acknowledgement. They may or may not be
    /// stored.
    unsure: u64,
    /// The errors of failed attempts.
    pub(crate) refusals: Vec<String>,
}

/// Returns the trace that span `number` belongs to, and the span's position in that trace.
fn place(number: u64) -> (u64, u64) {
    let round = TRACES * SPANS;
    (number / round * TRACES + number % TRACES, number % round / TRACES)
}

fn number(trace: u64, place: u64) -> u64 {
    trace / TRACES * TRACES * SPANS + place * TRACES + trace % TRACES
}

fn attribute(key: &str, value: Any) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }), ..KeyValue::default() }
}

impl Spans {
    /// Sends `spans_per_s` spans per second until `stop` is set.
    pub(crate) async fn send(client: Client, spans_per_s: f64, stop: Arc<AtomicBool>) -> Self {
        let run = SENDERS.fetch_add(1, Ordering::Relaxed);
        let mut spans = Self { start_ms: now_ms(), run, taken: 0, unsure: 0, refusals: Vec::new() };
        let began = Instant::now();
        while !stop.load(Ordering::Relaxed) {
            let next_at = Duration::from_secs_f64((spans.taken + TOGETHER) as f64 / spans_per_s);
            sleep_until((began + next_at).into()).await;
            let due = (began.elapsed().as_secs_f64() * spans_per_s) as u64;
            spans.unsure = due.saturating_sub(spans.taken).clamp(TOGETHER, MOST_TOGETHER);
            let body = spans.request(spans.taken..spans.taken + spans.unsure).encode_to_vec();
            while let Err(error) = push(&client, &body).await {
                spans.refusals.push(format!("{error:#}"));
                if stop.load(Ordering::Relaxed) {
                    return spans;
                }
                sleep(AGAIN).await;
            }
            spans.taken += std::mem::take(&mut spans.unsure);
        }
        spans
    }

    fn trace_id(&self, trace: u64) -> u128 {
        u128::from(self.start_ms as u64) << 64 | u128::from(self.run) << 48 | u128::from(trace)
    }

    /// Returns the value of the `part` attribute, by which a search selects the traces of a chunk.
    fn part(&self, chunk: u64) -> String {
        format!("{}-{}-{chunk}", self.start_ms, self.run)
    }

    fn span(&self, number: u64) -> Span {
        let (trace, place) = place(number);
        let early_ns = if trace % 8 == 7 && place == 0 { EARLY_NS } else { 0 };
        let start_time_unix_nano = self.start_ms as u64 * 1_000_000 + number * STEP_NS - early_ns;
        // The spans of a trace form a binary tree.
        let parent = place.checked_sub(1).map(|place| self::number(trace, place / 2));
        Span {
            trace_id: self.trace_id(trace).to_be_bytes().to_vec(),
            span_id: (number + 1).to_be_bytes().to_vec(),
            parent_span_id: parent.map_or(vec![], |parent| (parent + 1).to_be_bytes().to_vec()),
            name: format!("call {number}"),
            kind: 2,
            start_time_unix_nano,
            end_time_unix_nano: start_time_unix_nano + early_ns + 1_000_000,
            attributes: vec![
                attribute("part", Any::StringValue(self.part(trace / CHUNK))),
                attribute("size", Any::IntValue((number % 97) as i64)),
            ],
            ..Span::default()
        }
    }

    fn request(&self, numbers: Range<u64>) -> ExportTraceServiceRequest {
        let spans = numbers.map(|number| self.span(number)).collect();
        request(spans)
    }

    /// Checks that every acknowledged span is stored exactly once in its trace, and that there are no
    /// unexpected spans.
    pub(crate) async fn check_kept(&self, client: &Client) -> Result<()> {
        ensure!(self.taken > 0, "no span was acknowledged: {:?}", self.refusals.first());
        let sent = self.taken + self.unsure;
        for chunk in 0..=place(sent - 1).0 / CHUNK {
            self.check_chunk(client, chunk).await.with_context(|| format!("part {}", self.part(chunk)))?;
        }
        Ok(())
    }

    /// Returns the number of each sent span of `trace`, and whether it was acknowledged.
    fn sent(&self, trace: u64) -> impl Iterator<Item = (u64, bool)> {
        let numbers = (0..SPANS).map(move |place| number(trace, place));
        let sent = self.taken + self.unsure;
        numbers.filter(move |number| *number < sent).map(|number| (number, number < self.taken))
    }

    async fn check_chunk(&self, client: &Client, chunk: u64) -> Result<()> {
        let filter = format!("{{ span.part = \"{}\" }}", self.part(chunk));
        let query = format!("{filter} | select(name)");
        let mut found = search(client, &query).await?;
        let (mut spans, mut whole) = (0, 0);
        for trace in chunk * CHUNK..(chunk + 1) * CHUNK {
            let (id, numbers) =
                (self.trace_id(trace), found.remove(&self.trace_id(trace)).unwrap_or_default());
            spans += numbers.len();
            whole += u64::from(numbers.len() as u64 == SPANS);
            for (number, is_taken) in self.sent(trace) {
                let times = numbers.iter().filter(|found| **found == number).count();
                let is_right = if is_taken { times == 1 } else { times <= 1 };
                ensure!(is_right, "trace {id:032x} has span {number} {times} times: {numbers:?}");
            }
            let sent = self.sent(trace).count();
            ensure!(numbers.len() <= sent, "{sent} spans of trace {id:032x} were sent: {numbers:?}");
            if trace % READ_ONE_OF == 0 && !numbers.is_empty() {
                self.check_trace(client, trace, numbers).await?;
            }
        }
        ensure!(found.is_empty(), "nobody has sent {found:?}");
        let counted = self.count(client, &format!("{filter} | count_over_time()")).await?;
        ensure!(counted == spans as f64, "{spans} spans are found, and {counted} are counted");
        let complete = search(client, &format!("{filter} | count() = {SPANS}")).await?.len() as u64;
        ensure!(complete == whole, "{whole} traces are whole, and {complete} are found by that");
        Ok(())
    }

    /// Checks that a lookup by ID returns exactly the spans in `numbers`, unchanged.
    async fn check_trace(&self, client: &Client, trace: u64, mut numbers: Vec<u64>) -> Result<()> {
        let path = format!("/tempo/api/traces/{:032x}", self.trace_id(trace));
        let answer = client.get(&path, &[("partial_response", "deny")]).await?.success()?.json()?;
        let lists = answer["batches"].as_array().into_iter().flatten();
        let lists = lists.flat_map(|batch| batch["scopeSpans"].as_array().into_iter().flatten());
        let spans = lists.flat_map(|scope| scope["spans"].as_array().into_iter().flatten());
        let mut read: Vec<Span> =
            spans.map(|span| Ok(serde_json::from_value(span.clone())?)).collect::<Result<_>>()?;
        read.sort_by(|a, b| a.span_id.cmp(&b.span_id));
        numbers.sort_unstable();
        let mut sent: Vec<Span> = numbers.iter().map(|number| self.span(*number)).collect();
        // Responses give every span a status.
        for span in &mut sent {
            span.status.get_or_insert_default();
        }
        ensure!(read == sent, "{path} has {read:?}, and {sent:?} were sent");
        Ok(())
    }

    /// Returns the single value of a TraceQL metrics query over this sender's time range.
    async fn count(&self, client: &Client, query: &str) -> Result<f64> {
        let (start, end) = (self.start_ms / 1000 - 3600, self.start_ms / 1000 + 3600);
        let parameters = [
            ("q", query),
            ("start", &start.to_string()),
            ("end", &end.to_string()),
            ("partial_response", "deny"),
        ];
        let answer = client.get("/tempo/api/metrics/query", &parameters).await?.success()?.json()?;
        match answer["series"].as_array().context("no series")?.first() {
            Some(series) => series["value"].as_f64().with_context(|| format!("{query}: {answer}")),
            None => Ok(0.0),
        }
    }
}

/// Returns the traces that match `query`, each with the numbers of its matching spans.
async fn search(client: &Client, query: &str) -> Result<BTreeMap<u128, Vec<u64>>> {
    let parameters = [("q", query), ("limit", MOST_ANSWERED), ("spss", "1000"), ("partial_response", "deny")];
    let answer = client.get("/tempo/api/search", &parameters).await?.success()?.json()?;
    let number = |span: &Value| {
        let name = span["name"].as_str().and_then(|name| name.strip_prefix("call "));
        name.map_or(Ok(u64::MAX), str::parse).with_context(|| span.to_string())
    };
    let trace = |trace: &Value| {
        let set = &trace["spanSets"][0];
        let spans = set["spans"].as_array().context("no spans")?;
        ensure!(set["matched"].as_u64() == Some(spans.len() as u64), "{} are shown of {set}", spans.len());
        let id = u128::from_str_radix(trace["traceID"].as_str().context("no id")?, 16)?;
        Ok((id, spans.iter().map(number).collect::<Result<Vec<_>>>()?))
    };
    let traces = answer["traces"].as_array().context("no traces")?;
    let found: BTreeMap<_, _> = traces.iter().map(trace).collect::<Result<_>>()?;
    ensure!(found.len() == traces.len(), "a trace is there twice");
    Ok(found)
}

fn request(spans: Vec<Span>) -> ExportTraceServiceRequest {
    let attributes = vec![attribute("service.name", Any::StringValue("oracle".to_owned()))];
    let resource = Some(Resource { attributes, ..Resource::default() });
    let scope_spans = vec![ScopeSpans { spans, ..ScopeSpans::default() }];
    ExportTraceServiceRequest {
        resource_spans: vec![ResourceSpans { resource, scope_spans, ..ResourceSpans::default() }],
    }
}

/// Writes probe spans to every shard. Succeeds if the write is acknowledged.
pub(crate) async fn acknowledges_spans(client: &Client) -> Result<()> {
    let start_time_unix_nano = now_ms() as u64 * 1_000_000;
    let span = |n: u64| Span {
        trace_id: (u128::from(start_time_unix_nano) << 64 | u128::from(n)).to_be_bytes().to_vec(),
        span_id: (n + 1).to_be_bytes().to_vec(),
        name: "a probe".to_owned(),
        start_time_unix_nano,
        end_time_unix_nano: start_time_unix_nano + 1,
        ..Span::default()
    };
    push(client, &request((0..TRACES * 8).map(span).collect()).encode_to_vec()).await
}

async fn push(client: &Client, body: &[u8]) -> Result<()> {
    let headers = [("content-type", "application/x-protobuf")];
    let answer = client.post("/v1/traces", &headers, body).await?.success()?;
    let refused = ExportTraceServiceResponse::decode(answer.body.as_slice())?.partial_success;
    ensure!(refused.as_ref().is_none_or(|refused| refused.rejected_spans == 0), "{refused:?}");
    Ok(())
}
