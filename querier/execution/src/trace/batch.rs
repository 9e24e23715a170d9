//! A batch of spans from a scan. Queries select its spans with ascending lists of rows.

use std::ops::Range;
use std::slice::from_ref;

use tricord_model::row_list::retain_by;
use tricord_model::{SpanRecord, TraceId};
use tricord_storage as storage;
use tricord_storage::traces::{SpanBatch, SpanBlock, SpanRollup, TraceRun, sort_spans};
use tricord_traceql::SpanFilter;
use tricord_traceql::spans::{SpanHeader, SpanSource, find_root};

use super::projection::{ProjectedSpans, Projection, span_headers};
use super::records::RecordSpans;

/// A batch of spans that are stored together.
pub(super) enum ScanBatch<'a> {
    /// Sorted by trace ID.
    Records(&'a [SpanRecord]),
    Block(Box<SpanBlock<'a>>),
    /// Span counts without rows. Returned only if the predicate permits rollups.
    Rollup(&'a SpanRollup),
}

/// The properties of the spans that a trace has in one batch.
#[derive(Clone, Copy, Default)]
pub(super) struct TraceOutline {
    pub(super) start_ns: u64,
    pub(super) end_ns: u64,
    pub(super) has_root: bool,
    /// The row of the span that gives the trace its root name and root service.
    pub(super) naming_row: Option<u32>,
}

impl TraceOutline {
    fn new(rows: &[u32], headers: &[SpanHeader]) -> Self {
        Self {
            start_ns: headers.iter().map(|header| header.start_ns).min().unwrap_or(0),
            end_ns: headers.iter().map(|header| header.end_ns).max().unwrap_or(0),
            has_root: headers.iter().any(|header| header.parent_id == [0; 8]),
            naming_row: find_root(headers).map(|index| rows[index]),
        }
    }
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

impl<'a> ScanBatch<'a> {
    /// Returns the number of spans. For a rollup, returns the number of cells, which is its read cost.
    pub(super) fn count(&self) -> usize {
        match self {
            Self::Records(spans) => spans.len(),
            Self::Block(block) => block.rows().len(),
            Self::Rollup(rollup) => rollup.cell_count(),
        }
    }

    pub(super) fn block(&self) -> Option<&SpanBlock<'a>> {
        if let Self::Block(block) = self { Some(block) } else { None }
    }

    /// Returns the spans of a batch that is not a block.
    pub(super) fn records(&self) -> &'a [SpanRecord] {
        if let Self::Records(spans) = self { spans } else { &[] }
    }

    /// Converts each of `rows` of a batch that is not a block.
    pub(super) fn map_records<T>(&self, rows: &[u32], convert: impl Fn(&'a SpanRecord) -> T) -> Vec<T> {
        rows.iter().map(|row| convert(&self.records()[*row as usize])).collect()
    }

    /// Returns the rows that start in an inclusive range and pass a span-local filter.
    pub(super) fn matching_rows(
        &self,
        filter: Option<&SpanFilter>,
        range: (u64, u64),
    ) -> Result<Vec<u32>, storage::Error> {
        let rows = match self.block() {
            Some(block) => block.rows_in_range(range)?,
            None => {
                let mut rows = Vec::from_iter(0..self.records().len() as u32);
                self.retain_in_range(&mut rows, range)?;
                rows
            }
        };

        match filter {
            Some(filter) => filter.select_rows(self, rows),
            None => Ok(rows),
        }
    }

    /// Returns the start time of each of `rows`, in nanoseconds.
    pub(super) fn start_ns(&self, rows: &[u32]) -> Result<Vec<u64>, storage::Error> {
        self.block()
            .map_or_else(|| Ok(self.map_records(rows, |span| span.start_ns)), |block| block.start_times(rows))
    }

    /// Keeps the rows that start in an inclusive range.
    pub(super) fn retain_in_range(
        &self,
        rows: &mut Vec<u32>,
        range: (u64, u64),
    ) -> Result<(), storage::Error> {
        let start_times = self.start_ns(rows)?;
        retain_by(rows, &start_times, |time_ns| (range.0..=range.1).contains(&time_ns));
        Ok(())
    }

    /// Keeps the rows that end in an inclusive range. A span that ends before it starts counts as ending at its start.
    pub(super) fn retain_ending_in(
        &self,
        rows: &mut Vec<u32>,
        range: (u64, u64),
    ) -> Result<(), storage::Error> {
        let mut end_times = match self.block() {
            Some(block) => block.durations(rows)?,
            None => self.map_records(rows, |span| span.end_ns.saturating_sub(span.start_ns)),
        };
        for (time_ns, start_ns) in end_times.iter_mut().zip(self.start_ns(rows)?) {
            *time_ns = time_ns.saturating_add(start_ns);
        }

        retain_by(rows, &end_times, |time_ns| (range.0..=range.1).contains(&time_ns));
        Ok(())
    }

    /// Returns the encoded resource of each of `rows`.
    pub(super) fn resources(&self, rows: &[u32]) -> Vec<&[u8]> {
        let Some(block) = self.block() else { return self.map_records(rows, |span| &span.resource[..]) };
        block
            .context_indexes(rows)
            .into_iter()
            .map(|index| &block.contexts()[index as usize].resource[..])
            .collect()
    }

    /// Divides `rows` by trace. Among records, the position of a trace is that of its first row in the list.
    pub(super) fn trace_runs(&self, rows: &[u32]) -> Vec<TraceRun> {
        if let Some(block) = self.block() {
            return block.traces(rows);
        }

        let trace_id = |row: &u32| self.records()[*row as usize].trace_id;
        let mut end = 0;
        let runs = rows.chunk_by(|row, next| trace_id(row) == trace_id(next)).map(|run| {
            end += run.len();
            TraceRun { id: trace_id(&run[0]), position: run[0], weight: 1, indexes: end - run.len()..end }
        });
        runs.collect()
    }

    /// Returns all rows of some traces, which must be in the order of [`ScanBatch::trace_runs`].
    pub(super) fn trace_rows(&self, traces: &[TraceRun]) -> Vec<u32> {
        match self.block() {
            Some(block) => block.trace_rows(&Vec::from_iter(traces.iter().map(|trace| trace.position))),
            None => traces.iter().flat_map(|trace| self.record_rows(trace.id)).collect(),
        }
    }

    /// Returns the outline of each of `traces`.
    pub(super) fn outlines(&self, traces: &[TraceRun]) -> Result<Vec<TraceOutline>, storage::Error> {
        let Some(block) = self.block() else {
            let outline = |trace: &TraceRun| {
                let rows = Vec::from_iter(self.record_rows(trace.id));
                TraceOutline::new(
                    &rows,
                    &self.map_records(&rows, |span| RecordSpans(from_ref(span)).header(0)),
                )
            };
            return Ok(traces.iter().map(outline).collect());
        };

        let outlines = block
            .summarize_traces("outline", |rows, headers| TraceOutline::new(rows, &span_headers(headers)))?;
        Ok(traces.iter().map(|trace| outlines[trace.position as usize]).collect())
    }

    fn record_rows(&self, id: TraceId) -> Range<u32> {
        let start = self.records().partition_point(|span| span.trace_id < id);
        let end = self.records().partition_point(|span| span.trace_id <= id);
        start as u32..end as u32
    }

    /// Returns the spans in `rows`. They may lack the attributes whose keys `is_wanted` rejects.
    pub(super) fn spans(
        &mut self,
        rows: &[u32],
        is_wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<SpanRecord>, storage::Error> {
        match self {
            Self::Block(block) => block.partial_spans(rows, is_wanted),
            _ => Ok(self.map_records(rows, SpanRecord::clone)),
        }
    }

    /// Calls `visit` with the trace that has `rows`. Without a projection, its spans are complete. They are in the
    /// order of an assembled trace, so that results do not depend on how the trace is divided into blocks.
    pub(super) fn with_trace<T>(
        &mut self,
        projection: Option<&Projection>,
        rows: &[u32],
        visit: impl FnOnce(&dyn SpanSource) -> T,
    ) -> Result<T, storage::Error> {
        if let Some(projection) = projection
            && let Some(mut spans) = ProjectedSpans::read(self, projection.attributes(), rows)?
            && spans.sort()
        {
            return Ok(visit(&spans));
        }

        let mut spans = self.spans(rows, &|_| true)?;
        sort_spans(&mut spans);
        Ok(visit(&RecordSpans(&spans)))
    }
}
