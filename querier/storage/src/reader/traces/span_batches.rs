//! Scans spans in their stored form, as columnar blocks or roll-ups. Most queries need only a few columns, so
//! decoding complete spans would be wasteful.

use std::cell::OnceCell;
use std::ops::{ControlFlow, Range};
use std::sync::atomic::Ordering;

use tricord_model::TraceId;

use super::duplicates::DuplicateFilter;
use super::range_to_ms;
use super::source::{SourcesByWindow, SpanSource};
use super::trace_lookup::TraceLookup;
use crate::Error;
use crate::reader::StoreReader;
use crate::traces::{BlockPredicate, SpanBatch, SpanBlock, spans};

/// Determines whether a trace in a [`SpanBatch`] also has spans outside that batch.
pub struct TraceLocator<'a> {
    reader: &'a StoreReader,
    windows: &'a SourcesByWindow<'a>,
    window_ms: i64,
    /// Start of the time range that `windows` covers.
    from_ms: i64,
    /// The sources of the batch's shard in its window.
    sources: &'a [SpanSource<'a>],
    /// The source of the batch.
    source: &'a SpanSource<'a>,
    /// Whether the batch is part of a roll-up result, which is already deduplicated.
    is_rolled_up: bool,
    /// The block's first and last trace, if they may extend into adjacent blocks.
    boundary_traces: [Option<TraceId>; 2],
    /// The traces with duplicates among `sources`. Loaded on first use.
    duplicates: OnceCell<DuplicateFilter>,
    /// The shard's sources in all windows, one for each trace index. Computed on first use.
    nearby_sources: OnceCell<Vec<TraceLookup<'a>>>,
}

/// Receives a batch and returns whether to continue the scan.
pub type SpanBatchVisitor<'v> =
    &'v mut dyn FnMut(SpanBatch<'_>, &TraceLocator<'_>) -> Result<ControlFlow<()>, Error>;

impl StoreReader {
    /// Visits the batches with spans that start in `[start_ns, end_ns]`, newest window first, until the
    /// visitor breaks. A batch may also contain other spans.
    ///
    /// `predicate` skips blocks that cannot match, and may allow roll-ups to replace blocks. The
    /// [`TraceLocator`] searches up to `reach_ns` beyond each end of the range.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, [`Error::Cancelled`], or the visitor's error.
    pub fn scan_span_batches(
        &self,
        (start_ns, end_ns): (u64, u64),
        reach_ns: u64,
        predicate: &BlockPredicate,
        visit: SpanBatchVisitor<'_>,
    ) -> Result<(), Error> {
        let search_range = (start_ns.saturating_sub(reach_ns), end_ns.saturating_add(reach_ns));
        let (from_ms, _) = range_to_ms(search_range.0, search_range.1);
        let windows = self.span_sources(search_range, predicate)?;

        // Without roll-ups, a window is not among the sources if sampling has dropped all of its spans.
        if predicate.rollup_resolution().is_none() && self.has_sampled_spans(start_ns)? {
            self.has_scanned_sample.store(true, Ordering::Relaxed);
        }
        self.visit_windows(&windows, from_ms, (start_ns, end_ns), predicate, visit)
    }

    /// Returns whether the batches so far may lack spans that sampling dropped. Roll-ups still count these spans.
    #[must_use]
    pub fn has_scanned_sample(&self) -> bool {
        self.has_scanned_sample.load(Ordering::Relaxed)
    }

    /// Like [`StoreReader::scan_span_batches`], for a visitor that joins traces and removes duplicates itself. Small
    /// buffers are not sealed, because a periodic scan would give every small tenant a segment in every shard.
    ///
    /// # Errors
    /// Same as [`StoreReader::scan_span_batches`].
    pub fn scan_unordered_batches(
        &self,
        range: (u64, u64),
        predicate: &BlockPredicate,
        visit: &mut dyn FnMut(SpanBatch<'_>) -> Result<ControlFlow<()>, Error>,
    ) -> Result<(), Error> {
        let mut chunks = Vec::new();
        let windows = self.span_sources_and_chunks(range, predicate, Some(&mut chunks))?;

        for chunk in chunks {
            let mut spans = chunk.to_records()?;
            spans.retain(|span| span.start_ns >= self.horizon_ns());
            if visit(SpanBatch::Records(&spans))?.is_break() {
                return Ok(());
            }
        }
        self.visit_windows(&windows, i64::MIN, range, predicate, &mut |batch, _| visit(batch))
    }

    /// Visits the batches of `windows`, which cover the time from `from_ms`.
    fn visit_windows(
        &self,
        windows: &SourcesByWindow<'_>,
        from_ms: i64,
        (start_ns, end_ns): (u64, u64),
        predicate: &BlockPredicate,
        visit: SpanBatchVisitor<'_>,
    ) -> Result<(), Error> {
        let (first_ms, last_ms) = range_to_ms(start_ns, end_ns);
        let window_len_ms = self.core.config.window_ms;
        for (window_ms, sources) in windows.iter().rev() {
            if *window_ms > last_ms || window_ms.saturating_add(window_len_ms) <= first_ms {
                continue;
            }
            // The visitor does not see the blocks that the predicate skips, so it cannot end the scan itself.
            if window_ms.saturating_add(window_len_ms) <= (predicate.min_start_ns() / 1_000_000) as i64 {
                break;
            }
            if !predicate.includes_window(window_ms.saturating_add(window_len_ms)) {
                continue;
            }

            for sources in sources.chunk_by(SpanSource::is_same_shard) {
                let mut locator = TraceLocator {
                    reader: self,
                    windows,
                    window_ms: *window_ms,
                    from_ms,
                    sources,
                    source: &sources[0],
                    is_rolled_up: false,
                    boundary_traces: [None; 2],
                    duplicates: OnceCell::new(),
                    nearby_sources: OnceCell::new(),
                };
                if !locator.visit_window((start_ns, end_ns), predicate, visit)? {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

impl<'a> TraceLocator<'a> {
    /// Visits the batches of one shard and window. Returns whether to continue.
    fn visit_window(
        &mut self,
        range: (u64, u64),
        predicate: &BlockPredicate,
        visit: SpanBatchVisitor<'_>,
    ) -> Result<bool, Error> {
        // Roll-ups also count expired spans, but nothing else counts the spans that sampling dropped.
        let allows_rollups = self.window_ms >= self.reader.horizon_ms || self.source.is_sampled;

        let mut sources: Vec<_> = self.sources.iter().collect();
        if let Some(resolution) = predicate.rollup_resolution()
            && allows_rollups
            && let Some(window) = self.reader.window_rollups(self.sources, resolution, true)?
        {
            self.is_rolled_up = true;
            let records = (!window.spans.is_empty()).then_some(SpanBatch::Records(&window.spans));
            for batch in window.rollups.iter().map(SpanBatch::Rollup).chain(records) {
                if visit(batch, self)?.is_break() {
                    return Ok(false);
                }
            }
            sources = window.segments;
        } else if self.source.is_sampled {
            self.reader.has_scanned_sample.store(true, Ordering::Relaxed);
        }

        // Later sources tend to have newer spans. After sampling, the oldest part of a trace has its weight.
        if !self.source.is_sampled {
            sources.reverse();
        }

        for source in sources {
            self.source = source;
            if !self.visit_source(range, predicate, visit)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn visit_source(
        &mut self,
        range: (u64, u64),
        predicate: &BlockPredicate,
        visit: SpanBatchVisitor<'_>,
    ) -> Result<bool, Error> {
        let reader = self.reader;
        let horizon_ns = reader.horizon_ns();

        // A segment without a roll-up must yield the same counts as a segment that has one.
        let unsampled = self.is_rolled_up.then(|| self.source.without_sampling());
        let source = unsampled.as_ref().unwrap_or(self.source);

        reader.visit_span_blocks(source, range, predicate, true, &mut |block| {
            let index = block.load_index()?;
            let start_ns = range.0.max(horizon_ns);
            let cache = reader.column_cache(block);
            let Some(mut rows) = SpanBlock::open_matching(block.bytes, &index, predicate, start_ns, cache)?
            else {
                return Ok(true);
            };
            if spans::bounds(block.bytes)?.min_ns < horizon_ns {
                rows.select(rows.rows_in_range((horizon_ns, u64::MAX))?);
            }

            self.boundary_traces = index.boundary_traces(block.bytes);
            Ok(rows.rows().is_empty() || visit(SpanBatch::Block(Box::new(rows)), self)?.is_continue())
        })
    }

    /// Returns the batch's window in nanoseconds. All of its spans start within this range, and no span in a
    /// subsequent batch starts after it.
    #[must_use]
    pub fn window_ns(&self) -> Range<u64> {
        let end_ms = self.window_ms.saturating_add(self.reader.core.config.window_ms);
        let nanos = |ms: i64| u64::try_from(ms).unwrap_or(0).saturating_mul(1_000_000);
        nanos(self.window_ms)..nanos(end_ms)
    }

    /// Returns whether the batch's spans of a trace can be evaluated without the rest of the trace. If `all_windows`
    /// is set, no other batch may have any of its spans. Otherwise, it is enough that none is a duplicate. The
    /// result is the same in all batches of a window.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt.
    pub fn is_only_in_batch(&self, id: &TraceId, all_windows: bool) -> Result<bool, Error> {
        if self.is_rolled_up {
            return Ok(true);
        }

        // Applying sampling can join two runs of a trace that have the same spans.
        let may_be_joined = self.source.is_sampled && self.source.generation().is_some();
        if (all_windows || may_be_joined) && self.boundary_traces.contains(&Some(*id)) {
            return Ok(false);
        }
        if !all_windows {
            return Ok(!self.duplicates()?.may_have_duplicates(id));
        }

        // A compacted generation may store a trace in several runs of blocks.
        if matches!(self.source.generation(), Some((_, Some(_))))
            && self.duplicates()?.may_have_duplicates(id)
        {
            return Ok(false);
        }

        for other in self.nearby_sources.get_or_init(|| self.find_nearby_sources()) {
            if !other.source.has_same_index(self.source) && other.has_trace(id)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn duplicates(&self) -> Result<&DuplicateFilter, Error> {
        if let Some(duplicates) = self.duplicates.get() {
            return Ok(duplicates);
        }

        let duplicates = self.reader.duplicate_filter(self.sources, None)?;
        Ok(self.duplicates.get_or_init(|| duplicates))
    }

    /// Returns whether a trace of this batch may have spans before the time range that
    /// [`TraceLocator::is_only_in_batch`] checks. Costs one index lookup per older generation of the batch's
    /// shard.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt.
    pub fn has_older_spans(&self, id: &TraceId) -> Result<bool, Error> {
        let reader = self.reader;
        let handle = self.source.handle;

        let generations = {
            let shard = reader.lock_shard(handle)?;
            if let Some(tenant) = shard.registry.find_tenant(&reader.tenant) {
                let memtables =
                    shard.windows.range(..self.from_ms).flat_map(|(_, window)| window.memtables());
                let mut tables = memtables.filter_map(|memtable| memtable.tables.traces.spans.get(&tenant));
                if tables.any(|traces| traces.contains_trace(id)) {
                    return Ok(true);
                }
            }
            reader.intact_span_generations(&shard)
        };

        for generation in generations.into_iter().filter(|(window_ms, _)| *window_ms < self.from_ms) {
            if reader.generation_reader(generation, handle.id).has_trace(id)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the sources of the batch's shard. A trace never spans shards.
    fn find_nearby_sources(&self) -> Vec<TraceLookup<'a>> {
        let sources = self.windows.values().flatten();
        let mut nearby: Vec<_> = sources.filter(|source| source.is_same_shard(self.source)).collect();
        nearby.dedup_by(|source, previous| source.has_same_index(previous));
        nearby.into_iter().map(|source| TraceLookup::new(self.reader, source)).collect()
    }
}
