//! Evaluates trace fragments: lookup by ID, search, TraceQL, and lists of operations, attribute names and
//! values.

mod compare;
mod filter;
mod indexed_lists;
mod large_traces;
mod lists;
mod projected_columns;
mod records;
mod rollup;
pub(crate) mod sample;
mod search;
mod span_reader;
#[cfg(test)]
mod tests;
mod traceql;
mod view;

use std::sync::atomic::AtomicBool;

use tricord_fragment::trace::{
    SearchQuery, SpanCondition, SpanField, TraceById, TraceqlSearch, TraceqlSeries, TraceqlValues,
};
use tricord_fragment::{Fragment, FragmentBody, FragmentStats, Partial, PartialBody, QueryLimits};
use tricord_model::TraceId;

use super::Error;
use filter::ConditionFilter;
pub(super) use indexed_lists::is_indexed_list;
use search::{ScanResult, end_or_unbounded};
use tricord_storage::StoreReader;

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
    let is_sampled_out =
        spans.is_empty() && omitted_spans == 0 && reader.is_sampled_out(&id, query.start_ns, end_ns)?;
    let result =
        ScanResult { spans: spans.len() as u64 + omitted_spans, items: spans, truncated: omitted_spans > 0 };
    let mut partial = build_partial(reader, result, PartialBody::Spans);
    partial.stats.is_sampled_out = is_sampled_out;
    Ok(partial)
}

/// Returns the traces that match the search conditions, newest first.
pub(super) fn search(
    reader: &StoreReader,
    query: &SearchQuery,
    limits: &QueryLimits,
    cancelled: &AtomicBool,
) -> Result<Partial, Error> {
    Ok(build_partial(reader, search::search(reader, query, limits, cancelled)?, PartialBody::Traces))
}

/// Returns the traces that match a TraceQL query, newest first.
pub(super) fn traceql(
    reader: &StoreReader,
    query: &TraceqlSearch,
    limits: &QueryLimits,
    cancelled: &AtomicBool,
) -> Result<Partial, Error> {
    Ok(build_partial(reader, traceql::search(reader, query, limits, cancelled)?, PartialBody::Traces))
}

/// Evaluates a TraceQL metrics query and returns its partial series.
pub(super) fn traceql_series(
    reader: &StoreReader,
    query: &TraceqlSeries,
    limits: &QueryLimits,
    cancelled: &AtomicBool,
) -> Result<Partial, Error> {
    let result = traceql::evaluate_metric(reader, query, limits, cancelled)?;
    let spans = result.spans;
    let weighted_spans = result.weighted_spans;
    let stats =
        FragmentStats { spans, weighted_spans, bytes: reader.bytes_read(), ..FragmentStats::default() };
    Ok(Partial { stats, ..Partial::new(PartialBody::SpanSeries(result.series)) })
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

/// Lists the attribute names of the newest spans.
pub(super) fn tags(
    reader: &StoreReader,
    start_ns: u64,
    end_ns: u64,
    _limits: &QueryLimits,
    cancelled: &AtomicBool,
) -> Result<Partial, Error> {
    Ok(build_partial(reader, lists::tags(reader, (start_ns, end_ns), None, cancelled)?, PartialBody::Names))
}

/// Lists the values of a field in the newest spans.
pub(super) fn tag_values(
    reader: &StoreReader,
    field: &SpanField,
    conditions: &[SpanCondition],
    range: (u64, u64),
    limit: u64,
    cancelled: &AtomicBool,
) -> Result<Partial, Error> {
    let filter = ConditionFilter::new(conditions, &[])?;
    Ok(build_partial(
        reader,
        lists::tag_values(reader, field, &filter, range, limit, cancelled)?,
        PartialBody::Names,
    ))
}

/// Applies the fragment's limits to a partial that was merged from several batches. Lists are truncated.
///
/// # Errors
/// Returns `Limit` if a metrics query read too many spans or its series use too much memory.
pub(crate) fn enforce_limits(fragment: &Fragment, partial: &mut Partial) -> Result<(), Error> {
    let limit = match &fragment.body {
        FragmentBody::TraceqlSeries(query) => {
            let PartialBody::SpanSeries(series) = &partial.body else { return Ok(()) };
            return traceql::check_merged_limits(&query.query, series, partial.stats.spans, &fragment.limits);
        }
        FragmentBody::TraceqlValues(query) => query.limit,
        FragmentBody::SpanTagValues { limit, .. } => *limit,
        FragmentBody::SpanTags { .. } | FragmentBody::Operations { .. } => 0,
        _ => return Ok(()),
    };
    let limit = lists::effective_limit(limit);
    partial.truncated |= match &mut partial.body {
        PartialBody::Names(names) => truncate_list(names, limit),
        PartialBody::Operations(operations) => truncate_list(operations, limit),
        _ => false,
    };
    Ok(())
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
