//! Scans spans in their stored form: as records from memory, columnar blocks or roll-ups. Most queries need
//! only a few columns, so decoding complete spans would be wasteful.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tricord_model::{SpanRecord, TraceId};

use super::block::{self, BlockPredicate, SpanBlock};
use super::reader::{SpanSource, range_to_ms};
use super::rollup::SpanRollup;
use super::rollup_reader::WindowRollups;
use super::spans;
use crate::Error;
use crate::reader::StoreReader;
use crate::signal::Signal;
use crate::window::keys::{self, KeySection};

/// A lookup in the trace index is assumed to cost as much as scanning this many spans.
pub(super) const SPANS_PER_INDEX_LOOKUP: u64 = 64;

/// A batch of spans in its stored form.
pub enum SpanBatch<'a> {
    /// Decoded spans, sorted by trace.
    Records(&'a [SpanRecord]),
    /// A columnar block.
    Block(Box<SpanBlock<'a>>),
    /// Span counts only.
    Rollup(&'a SpanRollup),
}

/// Determines whether a trace in a [`SpanBatch`] also has spans outside that batch.
pub struct TraceLocator<'a> {
    reader: &'a StoreReader,
    windows: &'a BTreeMap<i64, Vec<SpanSource<'a>>>,
    window_ms: i64,
    /// Start of the time range that `windows` covers.
    from_ms: i64,
    /// Index of the batch's source among the sources of its window.
    source_index: usize,
    /// Whether the batch is part of a roll-up result, which is already deduplicated.
    is_rolled_up: bool,
    /// The block's first and last trace, if they may extend into adjacent blocks.
    boundary_traces: [Option<TraceId>; 2],
    /// The traces that a compacted generation stores in several runs of blocks. Loaded on first use.
    scattered_traces: OnceCell<Arc<Vec<TraceId>>>,
    /// The shard's other sources in the same window (index 0) and in all windows (index 1). Computed on first
    /// use.
    other_sources: [OnceCell<Vec<&'a SpanSource<'a>>>; 2],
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
        let (from_ms, until_ms) = range_to_ms(search_range.0, search_range.1);
        let Some(range) = self.retained_range(from_ms, until_ms) else { return Ok(()) };

        let mut windows: BTreeMap<i64, Vec<SpanSource<'_>>> = BTreeMap::new();
        for handle in self.handles.iter() {
            self.check_cancel()?;
            self.collect_span_sources(
                handle,
                range,
                search_range,
                predicate.rollup_resolution(),
                None,
                &mut windows,
            )?;
        }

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

            let rolled_up = match predicate.rollup_resolution() {
                Some(resolution) => self.window_rollups(sources, resolution)?,
                None => BTreeMap::new(),
            };
            let new_locator = |source_index, is_rolled_up| TraceLocator {
                reader: self,
                windows: &windows,
                window_ms: *window_ms,
                from_ms,
                source_index,
                is_rolled_up,
                boundary_traces: [None; 2],
                scattered_traces: OnceCell::new(),
                other_sources: Default::default(),
            };

            for WindowRollups { rollups, head_spans: spans } in rolled_up.values() {
                let batches = rollups.iter().map(|rollup| SpanBatch::Rollup(rollup));
                for batch in batches.chain((!spans.is_empty()).then_some(SpanBatch::Records(spans))) {
                    if visit(batch, &new_locator(0, true))?.is_break() {
                        return Ok(());
                    }
                }
            }

            for (source_index, source) in sources.iter().enumerate() {
                if rolled_up.contains_key(&source.shard()) {
                    continue;
                }
                let mut locator = new_locator(source_index, false);
                let mut should_continue = true;
                match source {
                    SpanSource::Head(_, snapshot) => {
                        let records = snapshot.decode();
                        should_continue = visit(SpanBatch::Records(&records), &locator)?.is_continue();
                    }
                    // Already visited as a roll-up.
                    SpanSource::HeadRollup(..) => {}
                    SpanSource::Disk(..) => {
                        let range = (start_ns, end_ns);
                        self.visit_span_blocks_cached(source, range, predicate, &mut |block, headers| {
                            let flow = if spans::is_legacy(block) {
                                let spans = spans::decode(block)?;
                                locator.boundary_traces =
                                    [spans.first(), spans.last()].map(|span| Some(span?.trace_id));
                                visit(SpanBatch::Records(&spans), &locator)?
                            } else {
                                let block = Box::new(SpanBlock::open(block, headers)?);
                                locator.boundary_traces = block.boundary_traces();
                                visit(SpanBatch::Block(block), &locator)?
                            };
                            should_continue = flow.is_continue();
                            Ok(should_continue)
                        })?;
                    }
                }
                if !should_continue {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Visits the blocks of a source on disk that may have spans which start in `[start_ns, end_ns]` and
    /// satisfy `predicate`, until `visit` returns `false`. Pending sampling is applied to the blocks.
    pub(super) fn visit_span_blocks(
        &self,
        source: &SpanSource<'_>,
        (start_ns, end_ns): (u64, u64),
        predicate: &BlockPredicate,
        visit: &mut dyn FnMut(&[u8]) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let SpanSource::Disk(handle, generation, window_index, sampling) = source else { return Ok(()) };
        let disk_reader = self.generation_reader(*generation, handle.id);
        let reads_error_blocks =
            predicate.is_errors_only() && disk_reader.has_block(KeySection::FailedSpans, *window_index)?;

        let mut visit_block = |block: &[u8]| -> Result<bool, Error> {
            self.check_cancel()?;
            if block.is_empty() {
                return Ok(true);
            }
            let bounds = spans::bounds(block)?;
            if bounds.max_ns < start_ns.max(predicate.min_start_ns()) || bounds.min_ns > end_ns {
                return Ok(true);
            }

            self.bytes_read.fetch_add(block.len() as u64, Ordering::Relaxed);
            if sampling.is_empty() {
                return visit(block);
            }
            // Apply the pending sampling, as compaction will.
            match block::apply_sampling(block, sampling)? {
                Some(sampled_block) => visit(&sampled_block),
                None => Ok(true),
            }
        };

        let window_spans = generation.1.records[Signal::Traces] / u64::from(generation.1.window_count.max(1));
        let candidates = match predicate.trace_ids() {
            _ if reads_error_blocks => None,
            Some(ids) if ids.len() as u64 <= window_spans.div_ceil(SPANS_PER_INDEX_LOOKUP) => {
                Some(disk_reader.trace_blocks(ids, *window_index)?)
            }
            _ => disk_reader.candidate_blocks(predicate, *window_index)?,
        };

        let Some(numbers) = candidates else {
            let section = if reads_error_blocks { KeySection::FailedSpans } else { KeySection::Spans };
            let (from, to) = disk_reader.block_range(section, *window_index);
            return disk_reader.scan(keys::DATA, &from, &to, &mut |_, block| visit_block(block));
        };
        for number in numbers {
            let block = disk_reader.required_block(keys::DATA, KeySection::Spans, number)?;
            if !disk_reader.attribute_corruption(visit_block(&block))? {
                break;
            }
        }
        Ok(())
    }
}

impl<'a> TraceLocator<'a> {
    /// Returns the batch's window in nanoseconds. All of its spans start within this range, and no span in a
    /// subsequent batch starts after it.
    #[must_use]
    pub fn window_ns(&self) -> Range<u64> {
        let end_ms = self.window_ms.saturating_add(self.reader.core.config.window_ms);
        let nanos = |ms: i64| u64::try_from(ms).unwrap_or(0).saturating_mul(1_000_000);
        nanos(self.window_ms)..nanos(end_ms)
    }

    /// Returns whether no other batch has spans of a trace. Set `all_windows` if the query needs the complete
    /// trace. To rule out duplicate spans, it is enough to check the batch's own window.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt.
    pub fn is_only_in_batch(&self, id: &TraceId, all_windows: bool) -> Result<bool, Error> {
        if self.is_rolled_up {
            return Ok(true);
        }
        if self.boundary_traces.contains(&Some(*id)) {
            return Ok(false);
        }

        let Some(batch_source) =
            self.windows.get(&self.window_ms).and_then(|sources| sources.get(self.source_index))
        else {
            return Ok(false);
        };

        if let SpanSource::Disk(handle, generation, Some(_), _) = batch_source {
            let scattered_traces = match self.scattered_traces.get() {
                Some(scattered_traces) => scattered_traces,
                None => {
                    let loaded = self.reader.generation_reader(*generation, handle.id).scattered_traces()?;
                    self.scattered_traces.get_or_init(|| loaded)
                }
            };
            if scattered_traces.binary_search(id).is_ok() {
                return Ok(false);
            }
        }

        for source in self.other_sources[usize::from(all_windows)]
            .get_or_init(|| self.find_other_sources(batch_source, all_windows))
        {
            let has_trace = match source {
                SpanSource::Head(_, snapshot) => snapshot.contains_trace(id),
                // This variant is always the only source of its window.
                SpanSource::HeadRollup(..) => false,
                SpanSource::Disk(handle, generation, ..) => {
                    let disk_reader = self.reader.generation_reader(*generation, handle.id);
                    // A trace that sampling dropped has an empty block list.
                    disk_reader
                        .get(keys::INDEX, &keys::trace(disk_reader.prefix(), id))?
                        .is_some_and(|blocks| !blocks.is_empty())
                }
            };
            if has_trace {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether a trace of this batch may have spans before the time range that
    /// [`TraceLocator::is_only_in_batch`] checks. Costs one index lookup per older generation of the batch's
    /// shard.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt.
    pub fn has_older_spans(&self, id: &TraceId) -> Result<bool, Error> {
        let reader = self.reader;
        let batch_source =
            self.windows.get(&self.window_ms).and_then(|sources| sources.get(self.source_index));
        let Some(SpanSource::Head(handle, _) | SpanSource::Disk(handle, ..)) = batch_source else {
            return Ok(false);
        };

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
            let disk_reader = reader.generation_reader(generation, handle.id);
            if disk_reader
                .get(keys::INDEX, &keys::trace(disk_reader.prefix(), id))?
                .is_some_and(|blocks| !blocks.is_empty())
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the other sources of the same shard. A trace never spans shards.
    fn find_other_sources(
        &self,
        batch_source: &SpanSource<'_>,
        all_windows: bool,
    ) -> Vec<&'a SpanSource<'a>> {
        let windows =
            self.windows.iter().filter(|(window_ms, _)| all_windows || **window_ms == self.window_ms);
        let sources = windows.flat_map(|(_, sources)| sources);
        let mut others: Vec<&'a SpanSource<'a>> = sources
            .filter(|source| source.shard() == batch_source.shard() && !source.is_same_source(batch_source))
            .collect();
        // A compacted generation is a source of each of its windows, but has only one trace index.
        others.dedup_by(|source, previous| source.is_same_source(previous));
        others
    }
}
