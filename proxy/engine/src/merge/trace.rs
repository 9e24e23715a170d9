//! Merges spans, trace summaries, span metrics and operations. A trace is stored on one shard, so merging
//! search results only requires sorting them.

use std::collections::BTreeSet;

use tricord_fragment::trace::{Operation, TraceSummary};
use tricord_fragment::{Partial, PartialBody};
use tricord_model::SpanRecord;
use tricord_traceql::metric::Folded;

use super::lists::mismatch;
use crate::error::Error;

/// Returns the spans of a trace, sorted by start time. Spans with the same id are duplicates only if their
/// span and resource bytes are also equal.
///
/// # Errors
/// [`Error::Internal`] if a partial has an unexpected kind.
pub fn spans(partials: Vec<Partial>) -> Result<Vec<SpanRecord>, Error> {
    let mut all = Vec::new();
    for partial in partials {
        let PartialBody::Spans(spans) = partial.body else { return Err(mismatch("spans")) };
        // A trace is stored on one shard, so there is usually only one list.
        if all.is_empty() {
            all = spans;
        } else {
            all.extend(spans);
        }
    }
    let order = |a: &SpanRecord, b: &SpanRecord| {
        let key = |span: &SpanRecord| (span.start_ns, span.span_id);
        key(a).cmp(&key(b)).then_with(|| (&a.span, &a.resource).cmp(&(&b.span, &b.resource)))
    };
    // The sort allocates a buffer for half of the spans even if they are already sorted.
    if !all.is_sorted_by(|a, b| order(a, b).is_le()) {
        all.sort_by(order);
    }
    all.dedup_by(|a, b| order(a, b).is_eq());
    Ok(all)
}

/// Returns the newest `limit` traces, newest first. Trace ids break ties.
///
/// # Errors
/// Same as [`merge_spans`].
pub fn traces(partials: Vec<Partial>, limit: usize) -> Result<Vec<TraceSummary>, Error> {
    let mut all = Vec::new();
    for partial in partials {
        let PartialBody::Traces(traces) = partial.body else { return Err(mismatch("traces")) };
        all.extend(traces);
    }
    all.sort_by(|a, b| b.start_ns.cmp(&a.start_ns).then(a.trace_id.cmp(&b.trace_id)));
    all.dedup_by_key(|trace| trace.trace_id);
    all.truncate(limit);
    Ok(all)
}

/// Merges the aggregation states of a TraceQL metric query.
///
/// # Errors
/// Same as [`merge_spans`].
pub fn series(partials: Vec<Partial>) -> Result<Folded, Error> {
    let mut all = Folded::default();
    for partial in partials {
        let PartialBody::SpanSeries(folded) = partial.body else {
            return Err(mismatch("series made of spans"));
        };
        all.merge(folded);
    }
    Ok(all)
}

/// Returns the operations, sorted and deduplicated.
///
/// # Errors
/// Same as [`merge_spans`].
pub fn operations(partials: Vec<Partial>) -> Result<Vec<Operation>, Error> {
    let mut all = BTreeSet::new();
    for partial in partials {
        let PartialBody::Operations(operations) = partial.body else { return Err(mismatch("operations")) };
        all.extend(operations);
    }
    Ok(all.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traces_are_newest_first_whatever_the_order_of_partials() {
        let trace =
            |id: u8, start_ns| TraceSummary { trace_id: [id; 16], start_ns, ..TraceSummary::default() };
        let mut partials = vec![
            Partial::of(PartialBody::Traces(vec![trace(1, 30), trace(2, 10)])),
            Partial::of(PartialBody::Traces(vec![trace(4, 20), trace(3, 20)])),
        ];
        let ids = |partials| -> Vec<u8> {
            traces(partials, 3).unwrap().iter().map(|trace| trace.trace_id[0]).collect()
        };
        assert_eq!(ids(partials.clone()), [1, 3, 4]);
        partials.reverse();
        assert_eq!(ids(partials), [1, 3, 4]);
    }
}
