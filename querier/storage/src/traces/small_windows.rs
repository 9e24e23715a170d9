//! Caches the blocks of windows that have few spans, together with their decoded headers.
//!
//! At low traffic, each shard has one small block per window. A query over many hours then reads thousands of
//! blocks, and finding and opening them costs several times more than processing their spans.

use std::sync::atomic::Ordering;

use super::block::{BlockPredicate, DecodedHeaders, SpanBlock};
use super::reader::SpanSource;
use super::spans::{self, StartTimeBounds};
use crate::Error;
use crate::reader::StoreReader;
use crate::signal::Signal;
use crate::window::cache::CacheKeyKind;
use crate::window::disk::GenerationReader;
use crate::window::keys::{self, KeySection};

/// A generation's windows are cached only if they have at most this many spans on average.
const MAX_AVERAGE_SPANS: u64 = 2048;
/// A window is not cached if its stored blocks exceed this size.
const MAX_STORED_BYTES: usize = 128 << 10;

/// Receives a stored block and its decoded headers, if available. Returns whether to continue.
pub(super) type BlockVisitor<'v> = &'v mut dyn FnMut(&[u8], Option<&DecodedHeaders>) -> Result<bool, Error>;

/// The span blocks of one tenant and shard in one window of a generation.
pub(crate) struct CachedSpanWindow {
    /// `None` if the blocks are too large or in the legacy format.
    blocks: Option<Vec<CachedSpanBlock>>,
}

struct CachedSpanBlock {
    number: u32,
    bounds: StartTimeBounds,
    bytes: Vec<u8>,
    headers: DecodedHeaders,
}

impl CachedSpanWindow {
    fn read(reader: &GenerationReader<'_>, window_index: Option<u16>) -> Result<Self, Error> {
        let (from, to) = reader.block_range(KeySection::Spans, window_index);
        let mut blocks = Vec::with_capacity(1);
        let mut stored_bytes = 0usize;
        let mut is_cacheable = true;
        reader.scan(keys::DATA, &from, &to, &mut |key, block| {
            if block.is_empty() {
                return Ok(true);
            }

            stored_bytes += block.len();
            is_cacheable = stored_bytes <= MAX_STORED_BYTES && !spans::is_legacy(block);
            if is_cacheable {
                blocks.push(CachedSpanBlock {
                    number: keys::block_number(key)?,
                    bounds: spans::bounds(block)?,
                    bytes: block.to_vec(),
                    headers: SpanBlock::read(block)?.into_headers(),
                });
            }
            Ok(is_cacheable)
        })?;
        Ok(Self { blocks: is_cacheable.then_some(blocks) })
    }

    /// Returns the approximate memory usage in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let block_bytes =
            |block: &CachedSpanBlock| size_of_val(block) + block.bytes.len() + block.headers.memory_bytes();
        self.blocks.iter().flatten().map(block_bytes).sum()
    }
}

impl StoreReader {
    /// Like [`StoreReader::visit_span_blocks`], but reads small windows through the cache.
    pub(super) fn visit_span_blocks_cached(
        &self,
        source: &SpanSource<'_>,
        range: (u64, u64),
        predicate: &BlockPredicate,
        visit: BlockVisitor<'_>,
    ) -> Result<(), Error> {
        if self.try_visit_small_window(source, range, predicate, &mut *visit)? {
            return Ok(());
        }
        self.visit_span_blocks(source, range, predicate, &mut |block| visit(block, None))
    }

    /// Returns `false`, without visiting a block, if the cache cannot serve the source.
    fn try_visit_small_window(
        &self,
        source: &SpanSource<'_>,
        (start_ns, end_ns): (u64, u64),
        predicate: &BlockPredicate,
        visit: BlockVisitor<'_>,
    ) -> Result<bool, Error> {
        let SpanSource::Disk(handle, generation, window_index, sampling) = source else { return Ok(false) };
        let average_spans =
            generation.1.records[Signal::Traces] / u64::from(generation.1.window_count.max(1));
        if average_spans > MAX_AVERAGE_SPANS
            || !sampling.is_empty()
            || predicate.is_errors_only()
            || predicate.trace_ids().is_some()
        {
            return Ok(false);
        }

        let reader = self.generation_reader(*generation, handle.id);
        let candidates = reader.candidate_blocks(predicate, *window_index)?;
        if candidates.as_ref().is_some_and(Vec::is_empty) {
            return Ok(true);
        }

        let mut key = reader.cache_key(CacheKeyKind::SpanWindow);
        let key = key.number(window_index.map_or(u64::MAX, u64::from)).finish();
        let window = reader.cache.span_window(key, || CachedSpanWindow::read(&reader, *window_index))?;
        let Some(blocks) = &window.blocks else { return Ok(false) };
        // A block that has a Bloom filter but no data is corruption, which the uncached read reports.
        if candidates.iter().flatten().any(|number| blocks.iter().all(|block| block.number != *number)) {
            return Ok(false);
        }

        for block in blocks {
            self.check_cancel()?;
            if candidates.as_ref().is_some_and(|numbers| !numbers.contains(&block.number))
                || block.bounds.max_ns < start_ns.max(predicate.min_start_ns())
                || block.bounds.min_ns > end_ns
            {
                continue;
            }

            self.bytes_read.fetch_add(block.bytes.len() as u64, Ordering::Relaxed);
            if !reader.attribute_corruption(visit(&block.bytes, Some(&block.headers)))? {
                break;
            }
        }
        Ok(true)
    }
}
