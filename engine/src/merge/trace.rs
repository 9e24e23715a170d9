//! Merges spans, trace summaries, span metrics and operations. A trace is stored on one shard, so merging
//! search results only requires sorting them.

use std::borrow::Cow;
use std::collections::BTreeSet;

use tricord_fragment::operation_stats::OperationStats;
use tricord_fragment::trace::{ServiceOperation, TraceSummary};
use tricord_fragment::{Partial, PartialBody};
use tricord_model::{SpanRecord, protobuf};
use tricord_traceql::metric::PartialSeries;
use tricord_traceql::spans::{SERVICE_NAME, SpanHeader};
use tricord_traceql::value::{Kind, Status};

use super::lists::unexpected_partial;
use super::span_copies::{KIND_FIELD, NAME_FIELD, PARENT_FIELD, RESOURCE_ATTRIBUTES_FIELD, status_code};
use crate::error::Error;

/// Returns the spans of a trace, sorted by start time. Spans with the same ID are duplicates only if their
/// span and resource bytes are also equal.
///
/// # Errors
/// [`Error::Internal`] if a partial has an unexpected kind.
pub fn merge_spans(partials: Vec<Partial>) -> Result<Vec<SpanRecord>, Error> {
    let mut merged = Vec::new();
    for partial in partials {
        let PartialBody::Spans(spans) = partial.body else { return Err(unexpected_partial("spans")) };
        // A trace is stored on one shard, so there is usually only one list.
        if merged.is_empty() {
            merged = spans;
        } else {
            merged.extend(spans);
        }
    }

    let order = |a: &SpanRecord, b: &SpanRecord| {
        let key = |span: &SpanRecord| (span.start_ns, span.span_id);
        key(a).cmp(&key(b)).then_with(|| (&a.span, &a.resource).cmp(&(&b.span, &b.resource)))
    };
    // Check the order first, because the sort allocates a buffer for half of the spans even if they are
    // already sorted.
    if !merged.is_sorted_by(|a, b| order(a, b).is_le()) {
        merged.sort_by(order);
    }
    merged.dedup_by(|a, b| order(a, b).is_eq());
    Ok(merged)
}

/// Returns the newest `limit` traces, newest first. Trace IDs break ties.
///
/// # Errors
/// Same as [`merge_spans`].
pub fn merge_traces(partials: Vec<Partial>, limit: usize) -> Result<Vec<TraceSummary>, Error> {
    let mut merged = Vec::new();
    for partial in partials {
        let PartialBody::Traces(traces) = partial.body else { return Err(unexpected_partial("traces")) };
        merged.extend(traces);
    }
    merged.sort_by(|a, b| b.start_ns.cmp(&a.start_ns).then(a.trace_id.cmp(&b.trace_id)));
    merged.dedup_by_key(|trace| trace.trace_id);
    merged.truncate(limit);
    Ok(merged)
}

/// Returns the fields of a summary that do not depend on the query, as a data node with all `spans` of the trace
/// computes them. Returns `None` if there are no spans.
pub(crate) fn summarize_spans(spans: &[SpanRecord]) -> Option<TraceSummary> {
    let headers: Vec<SpanHeader> = spans.iter().map(read_header).collect();
    TraceSummary::from_spans(
        spans.first()?.trace_id.0,
        &headers,
        |index| service_name(&spans[index]),
        |index| Cow::Borrowed(protobuf::text(&spans[index].span, NAME_FIELD)),
        |index| Status::of_number(status_code(&spans[index])) == Status::Error,
    )
}

fn service_name(span: &SpanRecord) -> Cow<'_, str> {
    protobuf::attribute_text(&span.resource, RESOURCE_ATTRIBUTES_FIELD, SERVICE_NAME).unwrap_or_default()
}

/// Returns the fields of a span from which the trace tree is built.
#[must_use]
pub fn read_header(span: &SpanRecord) -> SpanHeader {
    let kind = Kind::of_number(protobuf::number(&span.span, KIND_FIELD));
    SpanHeader {
        id: span.span_id,
        parent_id: protobuf::bytes(&span.span, PARENT_FIELD).try_into().unwrap_or_default(),
        is_server: kind == Kind::Server,
        is_client: kind == Kind::Client,
        start_ns: span.start_ns,
        end_ns: span.end_ns,
    }
}

/// Merges the aggregation states of a TraceQL metric query.
///
/// # Errors
/// Same as [`merge_spans`].
pub fn merge_series(partials: Vec<Partial>) -> Result<PartialSeries, Error> {
    let mut merged = PartialSeries::default();
    for partial in partials {
        let PartialBody::SpanSeries(states) = partial.body else {
            return Err(unexpected_partial("TraceQL aggregation states"));
        };
        merged.merge(states);
    }
    Ok(merged)
}

/// Merges the statistics of operations.
///
/// # Errors
/// Same as [`merge_spans`].
pub fn merge_operation_stats(partials: Vec<Partial>) -> Result<OperationStats, Error> {
    let parts = partials.into_iter().map(|partial| match partial.body {
        PartialBody::OperationStats(stats) => Ok(stats),
        _ => Err(unexpected_partial("operation statistics")),
    });
    let parts: Vec<OperationStats> = parts.collect::<Result<_, _>>()?;
    Ok(<[OperationStats; 1]>::try_from(parts).map_or_else(OperationStats::merge, |[only]| only))
}

/// Returns the operations, sorted and deduplicated.
///
/// # Errors
/// Same as [`merge_spans`].
pub fn merge_operations(partials: Vec<Partial>) -> Result<Vec<ServiceOperation>, Error> {
    let mut merged = BTreeSet::new();
    for partial in partials {
        let PartialBody::Operations(operations) = partial.body else {
            return Err(unexpected_partial("operations"));
        };
        merged.extend(operations);
    }
    Ok(merged.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traces_are_newest_first_for_any_partial_order() {
        let trace =
            |id: u8, start_ns| TraceSummary { trace_id: [id; 16], start_ns, ..TraceSummary::default() };
        let mut partials = vec![
            Partial::new(PartialBody::Traces(vec![trace(1, 30), trace(2, 10)])),
            Partial::new(PartialBody::Traces(vec![trace(4, 20), trace(3, 20)])),
        ];
        let ids = |partials| -> Vec<u8> {
            merge_traces(partials, 3).unwrap().iter().map(|trace| trace.trace_id[0]).collect()
        };
        assert_eq!(ids(partials.clone()), [1, 3, 4]);
        partials.reverse();
        assert_eq!(ids(partials), [1, 3, 4]);
    }
}
