//! Scans spans in their stored form: as records from memory, columnar blocks or roll-ups. Most queries need
//! only a few columns, so decoding complete spans would be wasteful.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tricord_model::{SpanRecord, TraceId};

use super::block::{self, SpanBlock, Wanted};
use super::reader::{Source, milliseconds};
use super::rolled_up::RolledUp;
use super::rollup::Rollup;
use super::spans;
use crate::Error;
use crate::reader::Reader;
use crate::window::keys::{self, Section};

/// A batch of spans in its stored form.
pub enum SpanPart<'a> {
    /// Decoded spans, sorted by trace.
    Records(&'a [SpanRecord]),
    /// A columnar block.
    Block(Box<SpanBlock<'a>>),
    /// Span counts only.
    Rollup(&'a Rollup),
}

/// Determines whether a trace in a [`SpanBatch`] also has spans outside that batch.
pub struct Beside<'a> {
    reader: &'a Reader,
    windows: &'a BTreeMap<i64, Vec<Source<'a>>>,
    window_ms: i64,
    /// Start of the time range that `windows` covers.
    from_ms: i64,
    /// Index of the batch's source among the sources of its window.
    source: usize,
    /// Whether the batch is part of a roll-up result, which is already deduplicated.
    is_rolled_up: bool,
    /// The block's first and last trace, if they may extend into adjacent blocks.
    cut: [Option<TraceId>; 2],
    /// The traces that a compacted generation stores in several runs of blocks. Loaded on first use.
    scattered: OnceCell<Arc<Vec<TraceId>>>,
    /// The shard's other sources in the same window (index 0) and in all windows (index 1). Computed on first
    /// use.
    others: [OnceCell<Vec<&'a Source<'a>>>; 2],
}

/// Receives a batch and returns whether to continue the scan.
pub type PartVisitor<'v> = &'v mut dyn FnMut(SpanPart<'_>, &Beside<'_>) -> Result<ControlFlow<()>, Error>;

impl Reader {
    /// Visits the batches with spans that start in `[start_ns, end_ns]`, newest window first, until the
    /// visitor breaks. A batch may also contain other spans.
    ///
    /// `predicate` skips blocks that cannot match, and may allow roll-ups to replace blocks. The
    /// [`TraceLocator`] searches up to `reach_ns` beyond each end of the range.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, [`Error::Cancelled`], or the visitor's error.
    pub fn span_parts(
        &self,
        (start_ns, end_ns): (u64, u64),
        reach_ns: u64,
        wanted: &Wanted,
        visit: PartVisitor<'_>,
    ) -> Result<(), Error> {
        let around = (start_ns.saturating_sub(reach_ns), end_ns.saturating_add(reach_ns));
        let (from_ms, until_ms) = milliseconds(around.0, around.1);
        let Some(range) = self.range(from_ms, until_ms) else { return Ok(()) };
        let mut windows: BTreeMap<i64, Vec<Source<'_>>> = BTreeMap::new();
        for handle in self.handles.iter() {
            self.check_cancel()?;
            self.span_sources(handle, range, around, wanted.rollups(), &mut windows)?;
        }
        let (first_ms, last_ms) = milliseconds(start_ns, end_ns);
        let window_len_ms = self.core.config.window_ms;
        for (window_ms, sources) in windows.iter().rev() {
            if *window_ms > last_ms || window_ms.saturating_add(window_len_ms) <= first_ms {
                continue;
            }
            let rolled_up = match wanted.rollups() {
                Some(detail) => self.rolled_up(sources, detail)?,
                None => BTreeMap::new(),
            };
            let beside = |source, is_rolled_up| Beside {
                reader: self,
                windows: &windows,
                window_ms: *window_ms,
                from_ms,
                source,
                is_rolled_up,
                cut: [None; 2],
                scattered: OnceCell::new(),
                others: Default::default(),
            };
            for RolledUp { rollups, beside: spans } in rolled_up.values() {
                let parts = rollups.iter().map(|rollup| SpanPart::Rollup(rollup));
                for part in parts.chain((!spans.is_empty()).then_some(SpanPart::Records(spans))) {
                    if visit(part, &beside(0, true))?.is_break() {
                        return Ok(());
                    }
                }
            }
            for (source, of) in sources.iter().enumerate() {
                if rolled_up.contains_key(&of.shard()) {
                    continue;
                }
                let mut beside = beside(source, false);
                let mut goes_on = true;
                match of {
                    Source::Head(_, spans) => {
                        goes_on = visit(SpanPart::Records(spans), &beside)?.is_continue()
                    }
                    // Already visited as a roll-up.
                    Source::Counted(..) => {}
                    Source::Disk(handle, of, place, sampling) => {
                        let disk = self.disk(*of, handle.id);
                        let is_of_failed =
                            wanted.is_of_failed() && disk.has_block(Section::FailedSpans, *place)?;
                        let section = if is_of_failed { Section::FailedSpans } else { Section::Spans };
                        let (from, to) = disk.block_range(section, *place);
                        let mut each = |block: &[u8]| -> Result<bool, Error> {
                            self.check_cancel()?;
                            if block.is_empty() {
                                return Ok(true);
                            }
                            let bounds = spans::bounds(block)?;
                            let is_older = spans::is_older(block);
                            if bounds.max_ns < start_ns.max(wanted.since_ns()) || bounds.min_ns > end_ns {
                                return Ok(true);
                            }
                            self.bytes.fetch_add(block.len() as u64, Ordering::Relaxed);
                            let left;
                            let (block, is_older) = if sampling.is_empty() {
                                (block, is_older)
                            } else {
                                // Apply the pending sampling, as compaction will.
                                left = block::sampled(block, sampling)?;
                                match &left {
                                    Some(left) => (&left[..], false),
                                    None => return Ok(true),
                                }
                            };
                            let flow = if is_older {
                                let spans = spans::decode(block)?;
                                beside.cut = [spans.first(), spans.last()].map(|span| Some(span?.trace_id));
                                visit(SpanPart::Records(&spans), &beside)?
                            } else {
                                let block = Box::new(SpanBlock::read(block)?);
                                beside.cut = block.cut_traces();
                                visit(SpanPart::Block(block), &beside)?
                            };
                            goes_on = flow.is_continue();
                            Ok(goes_on)
                        };
                        let filtered = if is_of_failed { None } else { disk.blocks_with(wanted, *place)? };
                        match filtered {
                            None => disk.scan(keys::DATA, &from, &to, &mut |_, block| each(block))?,
                            Some(numbers) => {
                                for number in numbers {
                                    let block = disk.block(keys::DATA, Section::Spans, number)?;
                                    if !disk.told(each(&block))? {
                                        break;
                                    }
                                }
                            }
                        }
                    }
                }
                if !goes_on {
                    return Ok(());
                }
            }
        }
        Ok(())
    }
}

impl<'a> Beside<'a> {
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
    pub fn is_alone(&self, id: &TraceId, is_whole: bool) -> Result<bool, Error> {
        if self.is_rolled_up {
            return Ok(true);
        }
        if self.cut.contains(&Some(*id)) {
            return Ok(false);
        }
        let Some(own) = self.windows.get(&self.window_ms).and_then(|sources| sources.get(self.source)) else {
            return Ok(false);
        };
        if let Source::Disk(handle, of, Some(_), _) = own {
            let scattered = match self.scattered.get() {
                Some(scattered) => scattered,
                None => {
                    let read = self.reader.disk(*of, handle.id).scattered()?;
                    self.scattered.get_or_init(|| read)
                }
            };
            if scattered.binary_search(id).is_ok() {
                return Ok(false);
            }
        }
        for source in self.others[usize::from(is_whole)].get_or_init(|| self.others(own, is_whole)) {
            let is_there = match source {
                Source::Head(_, spans) => spans.binary_search_by(|span| span.trace_id.cmp(id)).is_ok(),
                // This variant is always the only source of its window.
                Source::Counted(..) => false,
                Source::Disk(handle, of, ..) => {
                    let disk = self.reader.disk(*of, handle.id);
                    // A trace that sampling dropped has an empty block list.
                    disk.get(keys::INDEX, &keys::trace(disk.prefix(), id))?.is_some_and(|at| !at.is_empty())
                }
            };
            if is_there {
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
        let own = self.windows.get(&self.window_ms).and_then(|sources| sources.get(self.source));
        let Some(Source::Head(handle, _) | Source::Disk(handle, ..)) = own else { return Ok(false) };
        let generations = {
            let shard = reader.read(handle)?;
            if let Some(tenant) = shard.registry.find_tenant(&reader.tenant) {
                let memtables =
                    shard.windows.range(..self.from_ms).flat_map(|(_, window)| window.memtables());
                let mut tables = memtables.filter_map(|memtable| memtable.tables.traces.spans.get(&tenant));
                if tables.any(|traces| traces.contains_key(id)) {
                    return Ok(true);
                }
            }
            reader.intact_span_generations(&shard)
        };
        for generation in generations.into_iter().filter(|(window_ms, _)| *window_ms < self.from_ms) {
            let disk = reader.disk(generation, handle.id);
            if disk
                .get(keys::INDEX, &keys::trace(disk.prefix(), id))?
                .is_some_and(|blocks| !blocks.is_empty())
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the other sources of the same shard. A trace never spans shards.
    fn others(&self, own: &Source<'_>, is_whole: bool) -> Vec<&'a Source<'a>> {
        let windows = self.windows.iter().filter(|(window_ms, _)| is_whole || **window_ms == self.window_ms);
        let sources = windows.flat_map(|(_, sources)| sources);
        sources.filter(|source| source.shard() == own.shard() && !source.is_of(own)).collect()
    }
}
