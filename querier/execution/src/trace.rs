//! Evaluates trace fragments: lookup by ID, search, TraceQL, and lists of operations, attribute names and
//! values.

mod batch;
mod batch_columns;
mod indexed_lists;
mod large_traces;
mod lists;
mod metrics;
mod operation_stats;
mod projection;
mod records;
mod rollup;
pub mod sample;
mod search;
mod span_reader;
mod tag_values;
#[cfg(test)]
mod tests;
mod traceql;
mod view;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tricord_fragment::trace::{TraceById, TraceqlValues};
use tricord_fragment::{Fragment, FragmentBody, FragmentStats, Partial, PartialBody, QueryLimits};
use tricord_model::{ShardId, TraceId};

use super::{Error, invalid};
pub(super) use indexed_lists::is_indexed_list;
pub(super) use metrics::MetricQuery;
pub(super) use operation_stats::OperationScan;
pub(super) use search::TraceSearch;
use search::{ConditionMatcher, ScanResult, TraceMatcher, end_or_unbounded};
use traceql::TraceqlMatcher;
use tricord_storage::StoreReader;
use tricord_storage::traces::SAMPLING_REACH_NS;

/// Returns the spans of one trace. If the trace exceeds the byte limit, the partial has the spans that fit,
/// and its stats have the total span count.
pub(super) fn by_id(
    reader: &StoreReader,
    query: &TraceById,
    limits: &QueryLimits,
    _cancelled: &AtomicBool,
) -> Result<Partial, Error> {
    let id = TraceId(query.trace_id);
    let end_ns = end_or_unbounded(query.end_ns);
    // Reserve part of the limit for resources and scopes.
    let max_bytes = limits.max_bytes - limits.max_bytes / 16;
    let (spans, omitted_spans) = reader.trace_with_limit(&id, query.start_ns, end_ns, max_bytes)?;

    // Sampling may also have dropped a part of the trace, near the spans that remain.
    let from_ns = spans.first().map_or(0, |span| span.start_ns.saturating_sub(SAMPLING_REACH_NS));
    let until_ns = spans.last().map_or(u64::MAX, |span| span.start_ns.saturating_add(SAMPLING_REACH_NS));
    let is_sampled_out = reader.is_sampled_out(&id, from_ns.max(query.start_ns), until_ns.min(end_ns))?;

    let result =
        ScanResult { spans: spans.len() as u64 + omitted_spans, items: spans, truncated: omitted_spans > 0 };
    let mut partial = build_partial(reader, result, PartialBody::Spans);
    partial.stats.is_sampled_out = is_sampled_out;
    Ok(partial)
}

/// Prepares a search by conditions or by TraceQL.
///
/// # Errors
/// Returns `Invalid` if the fragment is not a valid search.
pub(super) fn prepare_search(fragment: &Fragment, cancelled: &Arc<AtomicBool>) -> Result<TraceSearch, Error> {
    let matcher: Box<dyn TraceMatcher> = match &fragment.body {
        FragmentBody::TraceSearch(query) => Box::new(ConditionMatcher::new(query)?),
        FragmentBody::Traceql(query) => Box::new(TraceqlMatcher::new(query)?),
        _ => return Err(invalid("expected a trace search")),
    };
    Ok(TraceSearch::new(matcher, fragment.now_ms, fragment.limits, Arc::clone(cancelled)))
}

/// Runs one pass of a search over `shards`. The partial has only statistics; [`finish_search`] adds the traces.
pub(super) fn search(
    reader: &StoreReader,
    search: &TraceSearch,
    shards: &[ShardId],
    pass: usize,
) -> Result<Partial, Error> {
    search.scan(reader, shards, pass)?;
    Ok(build_partial(reader, ScanResult::default(), PartialBody::Traces))
}

/// Evaluates the traces that a search has deferred, and returns the number of bytes read.
pub(super) fn assemble_deferred(
    search: &TraceSearch,
    open_reader: impl Fn(&[ShardId]) -> Result<StoreReader, Error>,
) -> Result<u64, Error> {
    let mut bytes = 0;
    while let Some(trace) = search.pop_deferred() {
        let reader = open_reader(&trace.shards)?;
        search.assemble(&reader, &trace)?;
        bytes += reader.bytes_read();
    }
    Ok(bytes)
}

/// Moves the result of a search into the merged partial of its batches.
pub(super) fn finish_search(search: &TraceSearch, partial: &mut Partial) -> Result<(), Error> {
    let result = search.finish()?;
    partial.stats.spans = result.spans;
    partial.truncated = result.truncated;
    partial.body = PartialBody::Traces(result.items);
    Ok(())
}

/// Runs one batch of a TraceQL metrics query. The partial has only statistics; [`MetricQuery::finish`] returns the
/// series.
pub(super) fn traceql_series(
    reader: &StoreReader,
    query: &MetricQuery,
    cancelled: &AtomicBool,
) -> Result<Partial, Error> {
    let mut stats = query.scan(reader, cancelled)?;
    stats.is_sampled_out = reader.has_scanned_sample();
    stats.bytes = reader.bytes_read();
    Ok(Partial { stats, ..Partial::new(PartialBody::SpanSeries(Default::default())) })
}

/// Runs one batch of a query of operation statistics. [`OperationScan::finish`] returns the result.
pub(super) fn operation_stats(
    reader: &StoreReader,
    scan: &OperationScan,
    cancelled: &AtomicBool,
) -> Result<Partial, Error> {
    scan.record_sampling(reader)?;
    let mut stats =
        if scan.query.is_summary { scan.summarize(reader)? } else { scan.scan(reader, cancelled)? };
    stats.bytes = reader.bytes_read();
    Ok(Partial { stats, ..Partial::new(PartialBody::OperationStats(Default::default())) })
}

/// Lists the attribute names, or the values of one attribute, of the spans that pass a TraceQL query's
/// filter.
pub(super) fn traceql_values(
    reader: &StoreReader,
    query: &TraceqlValues,
    cancelled: &AtomicBool,
) -> Result<Partial, Error> {
    let result = match indexed_lists::values(reader, query)? {
        Some(result) => result,
        None => lists::traceql_values(reader, query, cancelled)?,
    };
    Ok(build_partial(reader, result, PartialBody::Names))
}

/// Lists the operations of `service`, or of all services if it is empty.
pub(super) fn operations(reader: &StoreReader, service: &str, range: (u64, u64)) -> Result<Partial, Error> {
    let result = indexed_lists::operations(reader, service, range)?;
    Ok(build_partial(reader, result, PartialBody::Operations))
}

/// Truncates a list that was merged from several batches to the fragment's limit.
pub(crate) fn apply_list_limit(fragment: &Fragment, partial: &mut Partial) {
    let limit = match &fragment.body {
        FragmentBody::TraceqlValues(query) => query.limit,
        FragmentBody::Operations { .. } => 0,
        _ => return,
    };
    let limit = lists::effective_limit(limit);
    partial.truncated |= match &mut partial.body {
        PartialBody::Names(names) => truncate_list(names, limit),
        PartialBody::Operations(operations) => truncate_list(operations, limit),
        _ => false,
    };
}

/// Truncates `list` to `limit` items and returns whether any were dropped.
fn truncate_list<T>(list: &mut Vec<T>, limit: usize) -> bool {
    let is_truncated = list.len() > limit;
    list.truncate(limit);
    is_truncated
}

fn build_partial<T>(reader: &StoreReader, result: ScanResult<T>, body: fn(Vec<T>) -> PartialBody) -> Partial {
    let stats = FragmentStats { spans: result.spans, bytes: reader.bytes_read(), ..FragmentStats::default() };
    Partial { stats, truncated: result.truncated, ..Partial::new(body(result.items)) }
}
