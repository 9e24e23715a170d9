//! Scans each stored span exactly once, without assembling traces. SQL reads spans this way.

use std::sync::Arc;

use tricord_model::SpanRecord;
use tricord_model::row_list::subtract;

use super::duplicates::DuplicateFilter;
use super::source::SpanSource;
use crate::Error;
use crate::reader::StoreReader;
use crate::traces::spans::{self, StoredBlock};
use crate::traces::{BlockPredicate, DistinctSpans, DistinctSpansVisitor, SpanBlock, SpanRollup};

const NANOS_PER_MS: u64 = 1_000_000;

/// The state of a scan.
pub(super) struct DistinctSpanScan<'s> {
    reader: &'s StoreReader,
    predicate: &'s BlockPredicate,
    visitor: &'s mut dyn DistinctSpansVisitor,
    /// The counts of the current window, which the visitor receives together.
    derived_counts: Vec<Arc<Option<SpanRollup>>>,
    is_finished: bool,
}

impl StoreReader {
    /// Visits the retained spans in the visitor's time range, without duplicates. Spans that do not satisfy
    /// `predicate` may be omitted. If it allows roll-ups, they replace the spans of the windows that are
    /// entirely in the range and were not sampled.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, [`Error::Cancelled`], or the visitor's error.
    pub fn scan_distinct_spans(
        &self,
        predicate: &BlockPredicate,
        visitor: &mut dyn DistinctSpansVisitor,
    ) -> Result<(), Error> {
        let prefers_oldest = visitor.prefers_oldest();
        let mut scan = DistinctSpanScan::new(self, predicate, visitor);
        let mut windows = self.span_sources(scan.time_range(), predicate)?;

        while let Some((window_ms, sources)) =
            if prefers_oldest { windows.pop_first() } else { windows.pop_last() }
        {
            // The sources of a shard are adjacent, and a trace never spans shards.
            for shard_sources in sources.chunk_by(SpanSource::is_same_shard) {
                self.check_cancel()?;
                scan.visit_window(window_ms, shard_sources)?;
                if scan.is_finished {
                    return Ok(());
                }
            }

            let counts = std::mem::take(&mut scan.derived_counts);
            let groups = counts.iter().flat_map(|counts| &**counts).flat_map(|counts| &counts.groups);
            scan.emit(DistinctSpans::DerivedCounts(groups.collect()))?;
        }
        Ok(())
    }
}

fn to_ns(ms: i64) -> u64 {
    u64::try_from(ms).unwrap_or(0).saturating_mul(NANOS_PER_MS)
}

impl<'s> DistinctSpanScan<'s> {
    pub(super) fn new(
        reader: &'s StoreReader,
        predicate: &'s BlockPredicate,
        visitor: &'s mut dyn DistinctSpansVisitor,
    ) -> Self {
        Self { reader, predicate, visitor, derived_counts: Vec::new(), is_finished: false }
    }

    /// Returns the part of the visitor's range that is within retention.
    fn time_range(&self) -> (u64, u64) {
        let (start_ns, end_ns) = self.visitor.time_range();
        (start_ns.max(self.reader.horizon_ns()), end_ns)
    }

    /// Visits the sources of one shard in one window.
    fn visit_window(&mut self, window_ms: i64, sources: &[SpanSource<'_>]) -> Result<(), Error> {
        let reader = self.reader;
        let predicate = self.predicate;
        let first_ns = to_ns(window_ms);
        let last_ns = to_ns(window_ms.saturating_add(reader.core.config.window_ms)).saturating_sub(1);
        let (start_ns, end_ns) = self.time_range();
        if start_ns.max(first_ns) > end_ns.min(last_ns) {
            return Ok(());
        }

        let is_sampled = sources.iter().any(|source| source.is_sampled);
        let mut duplicates = DuplicateFilter::default();
        let resolution = predicate
            .rollup_resolution()
            .filter(|_| !is_sampled && start_ns <= first_ns && last_ns <= end_ns);
        let mut sources = if let Some(resolution) = resolution
            && let Some(counted) = reader.exact_rollups(sources, resolution)?
        {
            self.emit(DistinctSpans::Counts(
                counted.rollups.iter().flat_map(|rollup| &rollup.groups).collect(),
            ))?;
            self.visit_records(&counted.spans, &mut duplicates)?;
            counted.segments
        } else {
            duplicates = reader.duplicate_filter(sources, predicate.trace_ids())?;
            sources.iter().collect()
        };

        // Later sources tend to have newer spans. After sampling, the oldest copy of a span has its weight.
        if !is_sampled && !self.visitor.prefers_oldest() {
            sources.reverse();
        }

        for source in sources {
            if self.is_finished {
                break;
            }

            let counts = resolution.filter(|_| !duplicates.is_enabled() && source.sampling.is_empty());
            let counts = counts
                .map(|resolution| reader.derived_counts(source, resolution.service.as_deref()))
                .transpose()?;
            match counts.filter(|counts| counts.is_some()) {
                Some(counts) => self.derived_counts.push(counts),
                None => self.visit_source(source, &mut duplicates)?,
            }
        }
        Ok(())
    }

    /// Visits the spans of a source that `duplicates` has not seen.
    pub(super) fn visit_source(
        &mut self,
        source: &SpanSource<'_>,
        duplicates: &mut DuplicateFilter,
    ) -> Result<(), Error> {
        self.reader.visit_span_blocks(source, self.time_range(), self.predicate, true, &mut |block| {
            self.visit_block(block, duplicates)?;
            Ok(!self.is_finished)
        })?;
        Ok(())
    }

    fn visit_records(&mut self, spans: &[SpanRecord], duplicates: &mut DuplicateFilter) -> Result<(), Error> {
        let (start_ns, end_ns) = self.time_range();
        let in_range = spans.iter().filter(|span| (start_ns..=end_ns).contains(&span.start_ns));
        let trace_ids = self.predicate.trace_ids();
        let selected = in_range.filter(|span| trace_ids.is_none_or(|ids| ids.contains(&span.trace_id)));
        let spans: Vec<&SpanRecord> = selected.filter(|span| duplicates.insert(span)).collect();
        if spans.is_empty() { Ok(()) } else { self.emit(DistinctSpans::Records(spans)) }
    }

    fn visit_block(
        &mut self,
        stored: StoredBlock<'_>,
        duplicates: &mut DuplicateFilter,
    ) -> Result<(), Error> {
        let (start_ns, end_ns) = self.time_range();
        let bounds = spans::bounds(stored.bytes)?;
        if bounds.max_ns < start_ns || bounds.min_ns > end_ns {
            return Ok(());
        }

        let index = stored.load_index()?;
        let cache = self.reader.column_cache(stored);
        let Some(mut block) =
            SpanBlock::open_matching(stored.bytes, &index, self.predicate, start_ns, cache)?
        else {
            return Ok(());
        };

        let mut rows = block.rows_in_range((start_ns, end_ns))?;
        if duplicates.is_enabled() {
            let shared =
                block.traces(&rows).into_iter().filter(|trace| duplicates.may_have_duplicates(&trace.id));
            let shared_rows = Vec::from_iter(shared.flat_map(|trace| &rows[trace.indexes]).copied());

            let spans = block.spans(&shared_rows)?;
            let copies = shared_rows.iter().zip(&spans).filter(|(_, span)| !duplicates.insert(span));
            subtract(&mut rows, &Vec::from_iter(copies.map(|(row, _)| *row)));
        }

        block.select(rows);
        if block.rows().is_empty() { Ok(()) } else { self.emit(DistinctSpans::Block(Box::new(block))) }
    }

    fn emit(&mut self, spans: DistinctSpans<'_>) -> Result<(), Error> {
        if !self.is_finished {
            self.is_finished = self.visitor.visit(spans)?.is_break();
            self.predicate.raise_min_start(self.visitor.time_range().0);
        }
        Ok(())
    }
}
