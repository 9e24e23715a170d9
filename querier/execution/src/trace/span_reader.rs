//! Uniform access to spans in memory, in blocks and in rollups.

use std::ops::{ControlFlow, Range};

use tricord_model::{SpanRecord, TraceId};
use tricord_storage::traces::{BlockPredicate, ContextVisitor, LongTraces};
use tricord_storage::{self as storage, StoreReader};
use tricord_traceql::SpanFilter;

use super::batch::ScanBatch;

/// The range in which to search for other spans of a trace.
#[derive(Clone, Copy)]
pub(super) enum LookupRange {
    /// The window of the current batch.
    SameWindow,
    /// The scanned time range, extended by `reach_ns` on both sides.
    Nearby,
    /// All retained data before `Nearby`.
    Older,
}

/// Returns whether a trace has no spans outside the current batch in the given range.
pub(super) type IsTraceCompleteFn<'a> = &'a dyn Fn(&TraceId, LookupRange) -> Result<bool, storage::Error>;

/// Callback that receives a batch and the time range of its window in nanoseconds, and returns whether to
/// continue the scan.
pub(super) type BatchVisitor<'v> = &'v mut dyn FnMut(
    ScanBatch<'_>,
    Range<u64>,
    IsTraceCompleteFn<'_>,
) -> Result<ControlFlow<()>, storage::Error>;

/// Like [`BatchVisitor`], for a scan that joins traces and removes duplicates itself.
type UnorderedBatchVisitor<'v> = &'v mut dyn FnMut(ScanBatch<'_>) -> Result<ControlFlow<()>, storage::Error>;

/// Read access to stored spans. Tests implement it in memory.
pub(super) trait SpanReader {
    /// Visits the spans of one trace that start in `range`, a few megabytes at a time. A span may be visited
    /// twice.
    fn visit_trace(
        &self,
        id: &TraceId,
        range: (u64, u64),
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<(), storage::Error>,
    ) -> Result<(), storage::Error>;

    /// Visits the batches that may contain spans that start in `range` and satisfy `predicate`, newest window
    /// first. `reach_ns` extends the range for [`LookupRange::Nearby`].
    fn visit_batches(
        &self,
        range: (u64, u64),
        reach_ns: u64,
        predicate: &BlockPredicate,
        visit: BatchVisitor<'_>,
    ) -> Result<(), storage::Error>;

    /// Like [`SpanReader::visit_batches`], but batches and their records are in no particular order.
    fn visit_unordered_batches(
        &self,
        range: (u64, u64),
        predicate: &BlockPredicate,
        visit: UnorderedBatchVisitor<'_>,
    ) -> Result<(), storage::Error> {
        self.visit_batches(range, 0, predicate, &mut |batch, _, _| visit(batch))
    }

    /// Returns the traces that have a span which is longer than `TRACE_REACH_NS` and crosses the start or the
    /// end of the range.
    fn long_traces(&self, range: (u64, u64)) -> Result<LongTraces, storage::Error>;

    /// Visits the resource and scope of the spans that start in `range`. A context may be visited more than
    /// once.
    fn visit_contexts(&self, range: (u64, u64), visit: ContextVisitor<'_>) -> Result<(), storage::Error>;
}

impl SpanReader for StoreReader {
    fn visit_trace(
        &self,
        id: &TraceId,
        (start_ns, end_ns): (u64, u64),
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<(), storage::Error>,
    ) -> Result<(), storage::Error> {
        self.visit_trace_spans(id, start_ns, end_ns, visit)
    }

    fn visit_batches(
        &self,
        range: (u64, u64),
        reach_ns: u64,
        predicate: &BlockPredicate,
        visit: BatchVisitor<'_>,
    ) -> Result<(), storage::Error> {
        self.scan_span_batches(range, reach_ns, predicate, &mut |batch, neighbors| {
            visit(batch.into(), neighbors.window_ns(), &|id, lookup| match lookup {
                LookupRange::SameWindow => neighbors.is_only_in_batch(id, false),
                LookupRange::Nearby => neighbors.is_only_in_batch(id, true),
                LookupRange::Older => neighbors.has_older_spans(id).map(|has_older| !has_older),
            })
        })
    }

    fn visit_unordered_batches(
        &self,
        range: (u64, u64),
        predicate: &BlockPredicate,
        visit: UnorderedBatchVisitor<'_>,
    ) -> Result<(), storage::Error> {
        self.scan_unordered_batches(range, predicate, &mut |batch| visit(batch.into()))
    }

    fn long_traces(&self, range: (u64, u64)) -> Result<LongTraces, storage::Error> {
        StoreReader::long_traces(self, range)
    }

    fn visit_contexts(&self, range: (u64, u64), visit: ContextVisitor<'_>) -> Result<(), storage::Error> {
        self.visit_span_contexts(range, visit)
    }
}

/// Returns the predicate that a block must satisfy to contain a span that passes `filter`.
pub(super) fn block_predicate(filter: Option<&SpanFilter>) -> BlockPredicate {
    BlockPredicate::new(filter.map(SpanFilter::required_strings).unwrap_or_default())
        .with_service(filter.and_then(SpanFilter::required_service))
}
