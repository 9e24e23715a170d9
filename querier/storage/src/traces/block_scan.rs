//! Selects the span blocks of one window of a generation, and caches their indexes.
//!
//! At low traffic, each shard has a few small blocks per window. A query over many hours then reads thousands of
//! blocks, and finding them costs more than processing their spans, so such blocks are cached as well.

use std::sync::Arc;

use super::block::{BlockIndex, BlockPredicate, EncodedBlock, to_columnar};
use super::segment::IndexedBlock;
use super::spans::StoredBlock;
use crate::Error;
use crate::generation::{CacheKeyKind, GenerationReader};
use crate::keys::{self, KeySection};

/// A lookup in the trace index is assumed to cost as much as scanning this many spans.
pub(crate) const SPANS_PER_INDEX_LOOKUP: u64 = 64;
/// A generation's blocks are cached only if its windows have at most this many spans on average.
const MAX_CACHED_SPANS: u64 = 8192;
/// A window's blocks are not cached if they exceed this size.
const MAX_CACHED_BYTES: usize = 512 << 10;
/// The number of leading bytes that identify a block, together with its length. A snapshot can replace a block during
/// a query. These bytes include the time bounds and, unless the block has weights, the checksum of the headers.
const BLOCK_IDENTITY_BYTES: usize = 64;

/// Receives a block, and returns whether to continue.
pub(crate) type BlockVisitor<'v> = &'v mut dyn FnMut(StoredBlock<'_>) -> Result<bool, Error>;

/// A scan of one window of a generation.
pub(crate) struct BlockScan<'a> {
    /// Set if the generation is compacted.
    pub(crate) window_index: Option<u16>,
    /// The average number of spans in the generation's windows.
    pub(crate) window_spans: u64,
    pub(crate) predicate: &'a BlockPredicate,
    pub(crate) caches_indexes: bool,
    pub(crate) is_in_range: &'a dyn Fn(&[u8]) -> Result<bool, Error>,
}

impl BlockScan<'_> {
    /// Visits the blocks that may satisfy the predicate, until `visit` returns `false`.
    pub(crate) fn run(&self, reader: &GenerationReader<'_>, visit: BlockVisitor<'_>) -> Result<(), Error> {
        let Self { window_index, predicate, .. } = *self;
        if predicate.is_errors_only() && reader.has_block(KeySection::FailedSpans, window_index)? {
            return self.visit_section(reader, KeySection::FailedSpans, visit);
        }

        let candidates = match predicate.trace_ids() {
            Some(ids) if ids.len() as u64 <= self.window_spans.div_ceil(SPANS_PER_INDEX_LOOKUP) => {
                Some(reader.trace_blocks(ids, window_index)?)
            }
            _ => reader.candidate_blocks(predicate, window_index)?,
        };
        if candidates.as_ref().is_some_and(Vec::is_empty)
            || self.visit_small_window(reader, candidates.as_deref(), visit)?
        {
            return Ok(());
        }

        let Some(numbers) = candidates else { return self.visit_section(reader, KeySection::Spans, visit) };
        for number in numbers {
            let bytes = reader.required_block(keys::DATA, KeySection::Spans, number)?;
            if !reader.attribute_corruption(self.visit_block(
                reader,
                KeySection::Spans,
                number,
                &bytes,
                visit,
            ))? {
                break;
            }
        }
        Ok(())
    }

    fn visit_section(
        &self,
        reader: &GenerationReader<'_>,
        section: KeySection,
        visit: BlockVisitor<'_>,
    ) -> Result<(), Error> {
        let (from, to) = reader.block_range(section, self.window_index);
        reader.scan(keys::DATA, &from, &to, &mut |key, block| {
            self.visit_block(reader, section, keys::block_number(key)?, block, visit)
        })
    }

    fn visit_block(
        &self,
        reader: &GenerationReader<'_>,
        section: KeySection,
        number: u32,
        bytes: &[u8],
        visit: BlockVisitor<'_>,
    ) -> Result<bool, Error> {
        if !(self.is_in_range)(bytes)? {
            return Ok(true);
        }

        let bytes = &*to_columnar(bytes)?;
        let index = self.caches_indexes.then(|| reader.block_index(section, number, bytes)).transpose()?;
        visit(StoredBlock { bytes, index: index.as_ref() })
    }

    /// Returns `false`, without visiting a block, if the cache cannot serve the window.
    fn visit_small_window(
        &self,
        reader: &GenerationReader<'_>,
        candidates: Option<&[u32]>,
        visit: BlockVisitor<'_>,
    ) -> Result<bool, Error> {
        if !self.caches_indexes || self.window_spans > MAX_CACHED_SPANS {
            return Ok(false);
        }

        let mut key = reader.cache_key(CacheKeyKind::SpanWindow);
        let key = key.number(self.window_index.map_or(u64::MAX, u64::from)).finish();
        let window = reader.cache.get_or_load(key, || CachedSpanWindow::read(reader, self.window_index))?;
        let Some(blocks) = &window.blocks else { return Ok(false) };

        // A block that has a Bloom filter but no data is corruption, which the uncached read reports.
        if candidates.into_iter().flatten().any(|wanted| blocks.iter().all(|(number, _)| number != wanted)) {
            return Ok(false);
        }

        for (_, block) in
            blocks.iter().filter(|(number, _)| candidates.is_none_or(|wanted| wanted.contains(number)))
        {
            if (self.is_in_range)(&block.bytes)? && !reader.attribute_corruption(visit(block.stored()))? {
                break;
            }
        }
        Ok(true)
    }
}

impl GenerationReader<'_> {
    /// Returns the cached index of a columnar block.
    pub(super) fn block_index(
        &self,
        section: KeySection,
        number: u32,
        block: &[u8],
    ) -> Result<Arc<BlockIndex>, Error> {
        let mut key = self.cache_key(CacheKeyKind::SpanBlockIndex);
        key.number(section as u64).number(u64::from(number)).number(block.len() as u64);
        key.bytes(&block[..block.len().min(BLOCK_IDENTITY_BYTES)]);
        self.cache.get_or_load(key.finish(), || BlockIndex::build(block, None))
    }
}

/// The span blocks of one tenant and shard in one window of a generation.
pub(crate) struct CachedSpanWindow {
    /// The blocks with their numbers, or `None` if they are too large.
    blocks: Option<Vec<(u32, IndexedBlock)>>,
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
            is_cacheable = stored_bytes <= MAX_CACHED_BYTES;
            if is_cacheable {
                let encoded = EncodedBlock { block: to_columnar(block)?.into_owned(), filter: Vec::new() };
                blocks.push((keys::block_number(key)?, IndexedBlock::new(encoded, None)?));
            }
            Ok(is_cacheable)
        })?;
        Ok(Self { blocks: is_cacheable.then_some(blocks) })
    }

    /// Returns the approximate memory usage in bytes.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.blocks.iter().flatten().map(|(_, block)| block.memory_bytes()).sum()
    }
}
