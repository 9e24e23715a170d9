//! Evaluates trace fragments: lookup by ID, search, TraceQL, and lists of operations, attribute names and
//! values.

mod compare;
mod filter;
mod large_traces;
mod lists;
mod projected_columns;
mod records;
mod rollup;
pub(crate) mod sample;
mod search;
mod span_source;
#[cfg(test)]
mod tests;
mod traceql;
mod view;

use std::sync::atomic::AtomicBool;

use tricord_fragment::trace::{
    Condition, Field, SearchQuery, TraceById, TraceqlSearch, TraceqlSeries, TraceqlValues,
};
use tricord_fragment::{Fragment, FragmentBody, FragmentStats, Partial, PartialBody, QueryLimits};
use tricord_model::TraceId;

use super::Error;
use filter::Filter;
use search::{ScanResult, end_or_open};
use tricord_storage::Reader;

/// Returns the spans of one trace. If the trace exceeds the byte limit, the partial has the spans that fit,
/// and its stats have the total span count.
pub(super) fn by_id(
    reader: &Reader,
    query: &TraceById,
    limits: &QueryLimits,
    _cancelled: &AtomicBool,
) -> Result<Partial, Error> {
    let (id, end_ns) = (TraceId(query.trace_id), end_or_open(query.end_ns));
    // Reserve part of the limit for resources and scopes.
    let max_bytes = limits.max_bytes - limits.max_bytes / 16;
    let (spans, others) = reader.trace_within(&id, query.start_ns, end_ns, max_bytes)?;
    let is_left_out = spans.is_empty() && others == 0 && reader.is_left_out(&id, query.start_ns, end_ns)?;
    let found = ScanResult { spans: spans.len() as u64 + others, items: spans, truncated: others > 0 };
    let mut partial = partial(reader, found, PartialBody::Spans);
    partial.stats.left_out = is_left_out;
    Ok(partial)
}

/// Returns the traces that match the search conditions, newest first.
pub(super) fn search(
    reader: &Reader,
    query: &SearchQuery,
    limits: &QueryLimits,
    cancelled: &AtomicBool,
) -> Result<Partial, Error> {
    Ok(partial(reader, search::search(reader, query, limits, cancelled)?, PartialBody::Traces))
}

/// Returns the traces that match a TraceQL query, newest first.
pub(super) fn traceql(
    reader: &Reader,
    query: &TraceqlSearch,
    limits: &QueryLimits,
    cancelled: &AtomicBool,
) -> Result<Partial, Error> {
    Ok(partial(reader, traceql::search(reader, query, limits, cancelled)?, PartialBody::Traces))
}

/// Evaluates a TraceQL metrics query and returns its partial series.
pub(super) fn traceql_series(
    reader: &Reader,
    query: &TraceqlSeries,
    limits: &QueryLimits,
    cancelled: &AtomicBool,
) -> Result<Partial, Error> {
    let made = traceql::series(reader, query, limits, cancelled)?;
    let (spans, standing_spans) = (made.spans, made.standing);
    let stats =
        FragmentStats { spans, standing_spans, bytes: reader.bytes_read(), ..FragmentStats::default() };
    Ok(Partial { stats, ..Partial::of(PartialBody::SpanSeries(made.folded)) })
}

/// Lists the attribute names, or the values of one attribute, of the spans that pass a TraceQL query's
/// filter.
pub(super) fn traceql_values(
    reader: &Reader,
    query: &TraceqlValues,
    cancelled: &AtomicBool,
) -> Result<Partial, Error> {
    Ok(partial(reader, lists::traceql_values(reader, query, cancelled)?, PartialBody::Names))
}

/// Lists the services and operations of the newest spans.
pub(super) fn operations(
    reader: &Reader,
    service: &str,
    start_ns: u64,
    end_ns: u64,
    _limits: &QueryLimits,
    cancelled: &AtomicBool,
) -> Result<Partial, Error> {
    let found = lists::operations(reader, service, (start_ns, end_ns), cancelled)?;
    Ok(partial(reader, found, PartialBody::Operations))
}

/// Lists the attribute names of the newest spans.
pub(super) fn tags(
    reader: &Reader,
    start_ns: u64,
    end_ns: u64,
    _limits: &QueryLimits,
    cancelled: &AtomicBool,
) -> Result<Partial, Error> {
    Ok(partial(reader, lists::tags(reader, (start_ns, end_ns), None, cancelled)?, PartialBody::Names))
}

/// Lists the values of a field in the newest spans.
pub(super) fn tag_values(
    reader: &Reader,
    field: &Field,
    conditions: &[Condition],
    range: (u64, u64),
    limit: u64,
    cancelled: &AtomicBool,
) -> Result<Partial, Error> {
    let filter = Filter::new(conditions, &[])?;
    Ok(partial(
        reader,
        lists::tag_values(reader, field, &filter, range, limit, cancelled)?,
        PartialBody::Names,
    ))
}

/// Applies the fragment's limits to a partial that was merged from several batches. Lists are truncated.
///
/// # Errors
/// Returns `Limit` if a metrics query read too many spans or its series use too much memory.
pub(crate) fn bound(fragment: &Fragment, partial: &mut Partial) -> Result<(), Error> {
    let limit = match &fragment.body {
        FragmentBody::TraceqlSeries(query) => {
            let PartialBody::SpanSeries(folded) = &partial.body else { return Ok(()) };
            return traceql::bound(&query.query, folded, partial.stats.spans, &fragment.limits);
        }
        FragmentBody::TraceqlValues(query) => query.limit,
        FragmentBody::SpanTagValues { limit, .. } => *limit,
        FragmentBody::SpanTags { .. } | FragmentBody::Operations { .. } => 0,
        _ => return Ok(()),
    };
    let limit = lists::limited(limit);
    partial.truncated |= match &mut partial.body {
        PartialBody::Names(names) => cut(names, limit),
        PartialBody::Operations(operations) => cut(operations, limit),
        _ => false,
    };
    Ok(())
}

/// Truncates `list` to `limit` items and returns whether any were dropped.
fn cut<T>(list: &mut Vec<T>, limit: usize) -> bool {
    let is_cut = list.len() > limit;
    list.truncate(limit);
    is_cut
}

fn partial<T>(reader: &Reader, found: ScanResult<T>, body: fn(Vec<T>) -> PartialBody) -> Partial {
    let stats = FragmentStats { spans: found.spans, bytes: reader.bytes_read(), ..FragmentStats::default() };
    Partial { stats, truncated: found.truncated, ..Partial::of(body(found.items)) }
}
