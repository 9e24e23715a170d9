//! The table function `traceql`, which returns the spans that match a search.
//!
//! A search returns a limited number of traces. If it reaches that limit, the time range is split, and each
//! part returns the spans that start in it. That is correct only if the query tests each span on its own.
//! Otherwise, a span could depend on one that starts in a later part, so such a query fails at the limit.

use std::ops::Range;

use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::error::Result;
use futures::stream::{self, StreamExt, TryStreamExt};
use tricord_agent_control::CountSource;
use tricord_correlation::Period;
use tricord_engine::Error;
use tricord_engine::resources::QueryResources;
use tricord_engine::traceql::TraceQueryExecutor;
use tricord_fragment::trace::{MatchedSpan, TraceSummary, TraceqlSearch};
use tricord_model::{TraceId, protobuf};
use tricord_sql::json::attributes_json;
use tricord_sql::schema::{NANOS_PER_MS, TEXT, timestamp_type};
use tricord_traceql::ast::{Attribute, Body, Intrinsic, Scope, Stage};
use tricord_traceql::search::local_filter;
use tricord_traceql::spans::SERVICE_NAME;

use super::arguments::CallArguments;
use super::lazy_table::{BatchStream, ScanRequest};
use super::rows::{Cell, Row, build_schema, stream_rows};

/// The number of traces per search. It must not exceed the limit of the data nodes.
const MAX_SEARCH_TRACES: u32 = 10_000;
/// The field number of `key` in an OTLP `KeyValue`.
const KEY_FIELD: u32 = 1;

pub(super) fn schema() -> SchemaRef {
    build_schema([
        ("time", timestamp_type()),
        ("trace_id", TEXT),
        ("span_id", TEXT),
        ("service_name", TEXT),
        ("name", TEXT),
        ("duration_ns", DataType::Int64),
        ("attributes", TEXT),
        ("time_ns", DataType::Int64),
    ])
}

/// The state of a search.
struct SearchReader {
    request: ScanRequest,
    query: String,
    /// Whether the query tests each span on its own.
    is_span_local: bool,
    /// The time ranges that remain to be searched, in nanoseconds. The last one is next.
    ranges: Vec<Range<u64>>,
    /// Whether a shard was missing. Later searches do not wait for it again.
    is_partial: bool,
}

pub(super) async fn fetch(request: ScanRequest, arguments: CallArguments) -> Result<BatchStream> {
    let (text, (start_ns, end_ns)) = (arguments.text("query")?, arguments.range_ns()?);
    // The parser is recursive, so it runs on the same threads as for the Tempo API.
    let (query, is_span_local) = request.scope.call(move |_, _| async move { plan_search(&text) }).await?;
    let period = Period { start_ms: start_ns / NANOS_PER_MS, end_ms: end_ns / NANOS_PER_MS };
    request.scope.check_span_counts(CountSource::Spans, period).await?;

    let range = start_ns.unsigned_abs()..end_ns.unsigned_abs();
    let ranges = if range.is_empty() { Vec::new() } else { vec![range] };
    let reader = SearchReader { request, query, is_span_local, ranges, is_partial: false };
    Ok(stream::try_unfold(reader, search_next_range).try_flatten().boxed())
}

/// Adds the span name and the service to the query's result. Also returns whether the query is span-local.
fn plan_search(text: &str) -> Result<(String, bool), Error> {
    let mut query = tricord_traceql::parse(text)
        .map_err(|error| Error::BadData(format!("invalid TraceQL query: {error}")))?;
    let Body::Spans(stages) = &mut query.body else {
        let message = "traceql() does not support metric queries; aggregate its spans in SQL";
        return Err(Error::BadData(message.to_owned()));
    };
    let is_span_local = local_filter(stages).is_some();
    let service = Attribute::Named(Scope::Resource, SERVICE_NAME.to_owned());
    stages.push(Stage::Select(vec![Attribute::Intrinsic(Intrinsic::Name), service]));
    Ok((query.to_string(), is_span_local))
}

async fn search_next_range(mut reader: SearchReader) -> Result<Option<(BatchStream, SearchReader)>> {
    while let Some(range) = reader.ranges.pop() {
        let search = TraceqlSearch {
            query: reader.query.clone(),
            start_ns: range.start,
            end_ns: range.end,
            limit: MAX_SEARCH_TRACES,
            spans_per_set: u32::MAX,
        };
        let (searched, is_span_local, is_partial) = (range.clone(), reader.is_span_local, reader.is_partial);
        let run = reader.request.scope.call(move |engine, context| async move {
            let context = if is_partial { context.without_shard_wait() } else { context };
            let executor = TraceQueryExecutor::start(&engine, context).await?;
            let found = executor.search_traceql(search).await?;
            if executor.is_truncated() {
                return Err(incomplete("the search scans too many spans", "raise the proxy's max_samples"));
            }
            let split_ns = check_complete(&found.items, searched, is_span_local)?;
            Ok((found, split_ns, QueryResources::from(executor)))
        });
        let (found, split_ns, resources) = run.await?;
        reader.is_partial |= !found.missing.is_empty();
        reader.request.scope.report_missing(found.missing);
        if let Some(split_ns) = split_ns {
            reader.ranges.extend([range.start..split_ns, split_ns..range.end]);
            continue;
        }
        let rows = found.items.into_iter().flat_map(move |trace| span_rows(trace, range.clone()));
        let batches = stream_rows(&reader.request, rows, resources);
        return Ok(Some((batches, reader)));
    }
    Ok(None)
}

fn incomplete(reason: &str, advice: &str) -> Error {
    Error::Execution(format!(
        "traceql() cannot return all spans because {reason}; {advice}, or query the table spans"
    ))
}

/// Returns `None` if `traces` has all matching spans, or else the time at which to split `range`. Fails if
/// splitting cannot help.
fn check_complete(
    traces: &[TraceSummary],
    range: Range<u64>,
    is_span_local: bool,
) -> Result<Option<u64>, Error> {
    if traces.len() >= MAX_SEARCH_TRACES as usize {
        let median_ns = traces[traces.len() / 2].start_ns;
        if is_span_local && range.start < median_ns && median_ns < range.end {
            return Ok(Some(median_ns));
        }
        let reason = format!("{MAX_SEARCH_TRACES} or more traces match");
        return Err(incomplete(&reason, "use a shorter range or a more selective query"));
    }
    for trace in traces {
        if let Some(set) = trace.sets.iter().find(|set| set.spans.len() < set.total as usize) {
            let (id, total, limit) = (TraceId(trace.trace_id), set.total, set.spans.len());
            let reason = format!("{total} spans of trace {id} match, and the limit is {limit}");
            return Err(incomplete(&reason, "use a more selective query"));
        }
    }
    Ok(None)
}

/// Returns the distinct matching spans of a trace that start in `range`.
fn span_rows(trace: TraceSummary, range: Range<u64>) -> impl Iterator<Item = Row> {
    let trace_id = Cell::text(TraceId(trace.trace_id).to_string());
    let spans = trace.sets.into_iter().flat_map(|set| set.spans);
    let mut spans: Vec<MatchedSpan> = spans.filter(|span| range.contains(&span.start_ns)).collect();
    spans.sort_by_key(|span| (span.start_ns, span.span_id));
    spans.dedup();
    spans.into_iter().map(move |span| span_row(trace_id.clone(), span))
}

fn span_row(trace_id: Cell, mut span: MatchedSpan) -> Row {
    let integer = |value: u64| Cell::Integer(i64::try_from(value).unwrap_or(i64::MAX));
    // The service was selected last, so it follows a span attribute of the same name.
    let position = span.attributes.iter().rposition(|pair| protobuf::text(pair, KEY_FIELD) == SERVICE_NAME);
    let service = position.map(|index| span.attributes.remove(index)).unwrap_or_default();
    vec![
        integer(span.start_ns),
        trace_id,
        Cell::text(format!("{:016x}", u64::from_be_bytes(span.span_id))),
        Cell::nonempty(&protobuf::value_text(&service).unwrap_or_default()),
        Cell::text(span.name),
        integer(span.duration_ns),
        Cell::text(attributes_json(span.attributes.iter().map(Vec::as_slice))),
        integer(span.start_ns),
    ]
}
