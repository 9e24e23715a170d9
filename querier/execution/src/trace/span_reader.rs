//! Uniform access to spans in memory, in blocks and in rollups.

mod block_columns;

use std::borrow::Cow;
use std::ops::{ControlFlow, Range};
use std::slice::from_ref;

use tricord_model::{SpanRecord, TraceId};
use tricord_storage::traces::{BlockPredicate, ContextVisitor, LongTraces, SpanBatch, SpanBlock, SpanRollup};
use tricord_storage::{self as storage, StoreReader};
use tricord_traceql::SpanFilter;
use tricord_traceql::rows::RowSet;
use tricord_traceql::spans::SpanSource as _;

use super::records::RecordSpans;
pub(super) use block_columns::{BlockColumns, row_header};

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

/// A batch of spans that are stored together.
pub(super) enum ScanBatch<'a> {
    /// Sorted by trace ID.
    Records(&'a [SpanRecord]),
    Block(Box<SpanBlock<'a>>),
    /// Span counts without rows. Returned only if the predicate permits rollups.
    Rollup(&'a SpanRollup),
}

impl<'a> From<SpanBatch<'a>> for ScanBatch<'a> {
    fn from(batch: SpanBatch<'a>) -> Self {
        match batch {
            SpanBatch::Records(spans) => Self::Records(spans),
            SpanBatch::Block(block) => Self::Block(block),
            SpanBatch::Rollup(rollup) => Self::Rollup(rollup),
        }
    }
}

impl ScanBatch<'_> {
    /// Returns the number of spans. For a rollup, returns the number of cells, which is its read cost.
    pub(super) fn count(&self) -> usize {
        match self {
            Self::Records(spans) => spans.len(),
            Self::Block(block) => block.rows(),
            Self::Rollup(rollup) => rollup.cell_count(),
        }
    }

    /// Returns each trace ID with its row range.
    pub(super) fn traces(&self) -> Cow<'_, [(TraceId, Range<usize>)]> {
        match self {
            Self::Records(spans) => {
                let mut end = 0;
                let chunks = spans.chunk_by(|a, b| a.trace_id == b.trace_id);
                let trace = |spans: &[SpanRecord]| {
                    end += spans.len();
                    (spans[0].trace_id, end - spans.len()..end)
                };
                chunks.map(trace).collect()
            }
            Self::Block(block) => Cow::Borrowed(block.traces()),
            Self::Rollup(_) => Cow::Borrowed(&[]),
        }
    }

    /// Returns the traces that have any of `rows`.
    pub(super) fn traces_with_rows(&self, rows: &RowSet) -> Vec<(TraceId, Range<usize>)> {
        if rows.is_empty() {
            return Vec::new();
        }

        let has_row = |trace_rows: &Range<usize>| trace_rows.clone().any(|row| rows.contains(row));
        self.traces().iter().filter(|(_, trace_rows)| has_row(trace_rows)).cloned().collect()
    }

    /// Returns whether the span in `row` has no parent.
    pub(super) fn is_root(&self, row: usize) -> bool {
        match self {
            Self::Records(spans) => RecordSpans(spans).header(row).parent_id == [0; 8],
            Self::Block(block) => row_header(block, row).parent_id == [0; 8],
            Self::Rollup(_) => false,
        }
    }

    /// Returns each trace's sampling weight: the number of traces that it represents, including itself.
    /// Returns `None` if the batch was not sampled.
    pub(super) fn trace_weights(&self) -> Option<&[u32]> {
        if let Self::Block(block) = self { block.weights() } else { None }
    }

    /// Returns the start time of the span in `row`.
    pub(super) fn start_ns(&self, row: usize) -> u64 {
        match self {
            Self::Records(spans) => spans[row].start_ns,
            Self::Block(block) => block.headers()[row].start_ns,
            Self::Rollup(_) => 0,
        }
    }

    /// Returns the complete spans in `rows`.
    pub(super) fn spans(&mut self, rows: Range<usize>) -> Result<Cow<'_, [SpanRecord]>, storage::Error> {
        self.partial_spans(rows, &|_| true)
    }

    /// Like [`ScanBatch::spans`], but may omit the block columns whose names `is_wanted` rejects.
    pub(super) fn partial_spans(
        &mut self,
        rows: Range<usize>,
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Cow<'_, [SpanRecord]>, storage::Error> {
        match self {
            Self::Records(spans) => Ok(Cow::Borrowed(&spans[rows])),
            Self::Block(block) => {
                let mut spans = Vec::with_capacity(rows.len());
                block.decode_partial_spans(rows, is_wanted, &mut spans)?;
                Ok(Cow::Owned(spans))
            }
            Self::Rollup(_) => Ok(Cow::Borrowed(&[])),
        }
    }

    /// Returns the rows that start in the range and pass `filter`. The filter must not depend on other spans
    /// of the trace.
    pub(super) fn matching_rows(
        &mut self,
        filter: Option<&SpanFilter>,
        (start_ns, end_ns): (u64, u64),
    ) -> Result<RowSet, storage::Error> {
        let range = start_ns..=end_ns;
        match self {
            Self::Records(spans) => Ok(RowSet::from_predicate(spans.len(), |row| {
                let span = from_ref(&spans[row]);
                range.contains(&span[0].start_ns)
                    && filter.is_none_or(|filter| filter.matches_locally(&RecordSpans(span), 0))
            })),
            Self::Block(block) => {
                let headers = block.headers();
                let start_range = block.start_range();
                let mut rows = match range.contains(&start_range.0) && range.contains(&start_range.1) {
                    true => RowSet::all(headers.len()),
                    false => {
                        RowSet::from_predicate(headers.len(), |row| range.contains(&headers[row].start_ns))
                    }
                };

                if let Some(filter) = filter.filter(|_| !rows.is_empty()) {
                    rows.intersect_with(&filter_block(block, filter)?);
                }
                Ok(rows)
            }
            Self::Rollup(_) => Ok(RowSet::none(0)),
        }
    }
}

/// Returns the rows of a block that pass `filter`.
fn filter_block(block: &mut SpanBlock<'_>, filter: &SpanFilter) -> Result<RowSet, storage::Error> {
    let (mut rows, is_exact) = filter.matching_rows(&mut BlockColumns(block))?;
    // Decode the rows that the columns could not decide, and the rows that are stored verbatim.
    let undecided: Vec<usize> = if is_exact { Vec::new() } else { rows.iter().collect() };
    let mut span = Vec::new();
    for row in undecided.into_iter().chain(block.verbatim_rows()?) {
        span.clear();
        block.decode_spans(row..row + 1, &mut span)?;
        rows.set(row, filter.matches_locally(&RecordSpans(&span), 0));
    }
    Ok(rows)
}
