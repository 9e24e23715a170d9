//! The sources of spans, which are segments in memory and generations on disk. Both provide the same blocks, so
//! only this module needs to know how a source is read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tricord_model::TraceId;

use super::range_to_ms;
use crate::Error;
use crate::generation::CacheKeyKind;
use crate::manifest::ManifestEntry;
use crate::reader::{StoreReader, TimeRange};
use crate::shard::Shard;
use crate::shard::handle::ShardHandle;
use crate::signal::Signal;
use crate::tombstone::PendingSampling;
use crate::traces::block::ColumnCache;
use crate::traces::block_scan::{BlockScan, BlockVisitor};
use crate::traces::chunk::SpanChunk;
use crate::traces::segment::{SpanSegment, SpanSegments};
use crate::traces::spans::{self, StoredBlock};
use crate::traces::{BlockPredicate, block};

/// The sources of each window, by its start. Those of a shard are adjacent and in WAL order.
pub(super) type SourcesByWindow<'a> = BTreeMap<i64, Vec<SpanSource<'a>>>;

/// Some of a shard's spans in one window.
#[derive(Clone)]
pub(super) struct SpanSource<'a> {
    pub(super) handle: &'a ShardHandle,
    pub(super) sampling: PendingSampling,
    /// Whether sampling has evaluated the window.
    pub(super) is_sampled: bool,
    pub(super) storage: SourceStorage,
}

/// Where the blocks of a source are.
#[derive(Clone)]
pub(super) enum SourceStorage {
    /// A segment, and the number of its memtable in this query. One memtable has no duplicates.
    Segment(Arc<SpanSegment>, usize),
    /// A generation. The window index is set if it is compacted, in which case it may contain duplicates.
    Generation((i64, ManifestEntry), Option<u16>),
}

impl SpanSource<'_> {
    /// Returns the generation and window index of a source on disk.
    pub(super) fn generation(&self) -> Option<((i64, ManifestEntry), Option<u16>)> {
        match self.storage {
            SourceStorage::Segment(..) => None,
            SourceStorage::Generation(generation, window_index) => Some((generation, window_index)),
        }
    }

    /// Returns the source with the spans that its pending sampling hides.
    pub(super) fn without_sampling(&self) -> Self {
        Self { sampling: PendingSampling::default(), ..self.clone() }
    }

    pub(super) fn is_same_shard(&self, other: &Self) -> bool {
        self.handle.id == other.handle.id
    }

    /// Returns whether two sources of a shard share a trace index, as the windows of a compacted generation do.
    pub(super) fn has_same_index(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
            || self.generation().zip(other.generation()).is_some_and(|(a, b)| a.0 == b.0)
    }
}

/// The unflushed spans of one memtable.
pub(super) struct HeadSpans {
    pub(super) window_ms: i64,
    pub(super) list: Arc<SpanSegments>,
    pub(super) sampling: PendingSampling,
}

impl StoreReader {
    /// Returns the sampling decisions that have not been applied to a generation.
    pub(super) fn pending_sampling(
        &self,
        shard: &Shard,
        (start_ms, entry): (i64, ManifestEntry),
    ) -> PendingSampling {
        let until_ms = start_ms.saturating_add(self.span_ms(&entry) - 1);
        shard.tombstones.for_traces(&self.tenant, entry.deletes_applied_through, start_ms, until_ms)
    }

    /// Lists the tenant's unflushed spans in the windows that overlap `range`. Read them after releasing the shard.
    pub(super) fn head_spans(&self, shard: &Shard, range: TimeRange) -> Vec<HeadSpans> {
        let mut found = Vec::new();
        let Some(tenant) = shard.registry.find_tenant(&self.tenant) else { return found };

        for (window_ms, window) in self.overlapping_windows(&shard.windows, range) {
            let until_ms = window_ms.saturating_add(self.core.config.window_ms - 1);
            for memtable in window.memtables() {
                let Some(list) = memtable.tables.traces.spans.get(&tenant) else { continue };
                let sampling =
                    shard.tombstones.for_traces(&self.tenant, memtable.sampled_after(), window_ms, until_ms);
                found.push(HeadSpans { window_ms, list: Arc::clone(list), sampling });
            }
        }
        found
    }

    /// Lists the sources of the spans that start in `[start_ns, end_ns]` and that `predicate` may need.
    pub(super) fn span_sources(
        &self,
        range: (u64, u64),
        predicate: &BlockPredicate,
    ) -> Result<SourcesByWindow<'_>, Error> {
        self.span_sources_and_chunks(range, predicate, None)
    }

    /// Like [`StoreReader::span_sources`]. If `chunks` is set, small buffers are added to it instead of being sealed.
    pub(super) fn span_sources_and_chunks(
        &self,
        (start_ns, end_ns): (u64, u64),
        predicate: &BlockPredicate,
        mut chunks: Option<&mut Vec<Arc<SpanChunk>>>,
    ) -> Result<SourcesByWindow<'_>, Error> {
        let mut windows = SourcesByWindow::new();
        let (from_ms, until_ms) = range_to_ms(start_ns, end_ns);
        let Some(range) = self.retained_range(from_ms, until_ms) else { return Ok(windows) };

        let is_needed = |chunk: &SpanChunk| {
            chunk.bounds.overlaps(start_ns, end_ns)
                && predicate.may_need(&chunk.context)
                && predicate.trace_ids().is_none_or(|ids| chunk.trace_ids().any(|id| ids.contains(&id)))
        };

        for handle in self.handles.iter() {
            self.check_cancel()?;
            let shard = self.lock_shard(handle)?;
            let sampled_until_ms = shard.tombstones.sampled_until(&self.tenant);
            let mut add = |window_ms: i64, sampling: &PendingSampling, storage| {
                let is_sampled = sampled_until_ms.is_some_and(|until_ms| until_ms >= window_ms);
                let source = SpanSource { handle, sampling: sampling.clone(), is_sampled, storage };
                windows.entry(window_ms).or_default().push(source);
            };

            // A generation still has its roll-up after sampling has dropped all of its spans.
            let needs_empty = predicate.rollup_resolution().is_some() && sampled_until_ms.is_some();
            let window_len_ms = self.core.config.window_ms;
            for generation in
                self.generations(&shard, range, |entry| needs_empty || entry.records[Signal::Traces] > 0)?
            {
                let sampling = self.pending_sampling(&shard, generation);
                for index in 0..generation.1.window_count {
                    let start_ms =
                        generation.0.saturating_add(window_len_ms.saturating_mul(i64::from(index)));
                    if start_ms <= range.until_ms && start_ms.saturating_add(window_len_ms) > range.from_ms {
                        let window_index = generation.1.is_compacted.then_some(index);
                        add(start_ms, &sampling, SourceStorage::Generation(generation, window_index));
                    }
                }
            }

            let head = self.head_spans(&shard, range);
            drop(shard);

            for (memtable, spans) in head.iter().enumerate() {
                let segments = if let Some(chunks) = chunks.as_mut().filter(|_| spans.sampling.is_empty())
                    && let Some(contents) = spans.list.read_small_buffer(is_needed)
                {
                    chunks.extend(contents.buffer);
                    contents.segments
                } else if self.io_policy.is_background
                    && let Some(contents) =
                        spans.list.read_small_buffer(|chunk| chunk.bounds.overlaps(start_ns, end_ns))
                {
                    contents.into_segments()?
                } else {
                    self.check_time_to_seal(&spans.list)?;
                    spans.list.read(is_needed)?
                };

                for segment in segments {
                    if segment.bounds.overlaps(start_ns, end_ns) {
                        add(spans.window_ms, &spans.sampling, SourceStorage::Segment(segment, memtable));
                    }
                }
            }
        }
        Ok(windows)
    }

    /// Returns the cache for the columns of a block, unless its index lasts only for this query.
    pub(super) fn column_cache(&self, block: StoredBlock<'_>) -> Option<ColumnCache<'_>> {
        block
            .index
            .map(|_| ColumnCache { cache: &self.core.cache, is_read_only: self.io_policy.is_background })
    }

    /// Returns whether a source, or another window of its generation, has spans of a trace.
    pub(super) fn has_trace(&self, source: &SpanSource<'_>, id: &TraceId) -> Result<bool, Error> {
        match &source.storage {
            SourceStorage::Segment(segment, _) => Ok(segment.contains_trace(id)),
            SourceStorage::Generation(generation, _) => {
                self.generation_reader(*generation, source.handle.id).has_trace(id)
            }
        }
    }

    /// Returns whether a source, or another window of its generation, has a trace whose erasure is pending. An
    /// erasure applies to all sources, but usually few of them have its traces.
    pub(super) fn has_erased_traces(&self, source: &SpanSource<'_>) -> Result<bool, Error> {
        if !source.sampling.has_erasures() {
            return Ok(false);
        }

        let ids = source.sampling.erased_traces();
        match &source.storage {
            SourceStorage::Segment(segment, _) => Ok(ids.iter().any(|id| segment.contains_trace(id))),
            SourceStorage::Generation(generation, _) => {
                let reader = self.generation_reader(*generation, source.handle.id);
                let mut key = reader.cache_key(CacheKeyKind::ErasedTraces);
                for id in &ids {
                    key.bytes(&id.0);
                }
                Ok(*self.core.cache.get_or_load(key.finish(), || reader.indexes_any_trace(&ids))?)
            }
        }
    }

    /// Visits the blocks of a source that may have spans which start in `[start_ns, end_ns]` and satisfy
    /// `predicate`, with pending sampling applied. Returns `false` if `visit` did.
    ///
    /// If `caches_indexes` is set, the indexes of blocks on disk are loaded through the read cache.
    pub(super) fn visit_span_blocks(
        &self,
        source: &SpanSource<'_>,
        (start_ns, end_ns): (u64, u64),
        predicate: &BlockPredicate,
        caches_indexes: bool,
        visit: BlockVisitor<'_>,
    ) -> Result<bool, Error> {
        let is_in_range = |block: &[u8]| -> Result<bool, Error> {
            self.check_cancel()?;
            Ok(!block.is_empty()
                && spans::bounds(block)?.overlaps(start_ns.max(predicate.min_start_ns()), end_ns))
        };

        let has_hidden_spans = source.sampling.has_decisions() || self.has_erased_traces(source)?;
        let mut should_continue = true;
        let mut visit_block = |block: StoredBlock<'_>| {
            self.bytes_read.fetch_add(block.bytes.len() as u64, Ordering::Relaxed);
            if !has_hidden_spans {
                should_continue = visit(block)?;
            } else if let Some(sampled) = block::apply_sampling(block, &source.sampling)? {
                should_continue = visit(sampled.as_slice().into())?;
            }
            Ok(should_continue)
        };

        match &source.storage {
            SourceStorage::Segment(segment, _) => {
                for block in segment.blocks.iter().filter(|block| predicate.may_match(&block.filter)) {
                    if is_in_range(&block.bytes)? && !visit_block(block.stored())? {
                        break;
                    }
                }
            }
            SourceStorage::Generation(generation, window_index) => {
                let window_spans =
                    generation.1.records[Signal::Traces] / u64::from(generation.1.window_count.max(1));
                let scan = BlockScan {
                    window_index: *window_index,
                    window_spans,
                    predicate,
                    caches_indexes,
                    is_in_range: &is_in_range,
                };
                scan.run(&self.generation_reader(*generation, source.handle.id), &mut visit_block)?;
            }
        }
        Ok(should_continue)
    }
}
