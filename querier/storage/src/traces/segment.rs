//! Segments of span blocks in memory.
//!
//! Sealing drops the spans that the list already has, so the segments of one list never contain duplicates. A
//! trace can have spans in several segments, but within a segment they are contiguous.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use foldhash::HashSet;
use tricord_model::{SpanRecord, TraceId};

use super::block::{BlockIndex, BlockSummary, BoundaryFlags, EncodedBlock, SpanBlock, SpanRows};
use super::chunk::SpanChunk;
use super::operations::{OperationIndex, OperationIndexBuilder};
use super::rollup::{self, EncodedLevels, ExistingSpans, RollupBuilder};
use super::spans::{StartTimeBounds, StoredBlock};
use crate::Error;
use crate::segments::{DataSize, Segment, SegmentList};

/// The target uncompressed size of a block. It is smaller than on disk, so that reading a trace decodes less.
const BLOCK_BYTES: usize = 512 << 10;
/// Smaller segments get no roll-up, because they are soon merged.
const MIN_ROLLUP_BYTES: usize = 2 << 20;
/// With fewer spans per service and minute, a roll-up is no faster to read than the blocks.
const MIN_ROLLUP_DENSITY: u64 = 32;
/// Smaller segments get their operation index only when a query needs it.
const MIN_OPERATION_INDEX_BYTES: usize = 512 << 10;
const NANOS_PER_MINUTE: u64 = 60_000_000_000;

static NEXT_SEGMENT_ID: AtomicU64 = AtomicU64::new(0);

/// The spans of one tenant in a memtable.
pub(crate) type SpanSegments = SegmentList<SpanSegment>;

/// A block in memory, with its Bloom filter and index.
pub(crate) struct IndexedBlock {
    pub(crate) bytes: Box<[u8]>,
    pub(crate) filter: Vec<u8>,
    pub(super) index: Arc<BlockIndex>,
}

impl IndexedBlock {
    /// `summary` must be set if the block was encoded for a segment.
    pub(super) fn new(encoded: EncodedBlock, summary: Option<BlockSummary>) -> Result<Self, Error> {
        let index = Arc::new(BlockIndex::build(&encoded.block, summary)?);
        Ok(Self { bytes: encoded.block.as_slice().into(), filter: encoded.filter, index })
    }

    pub(crate) fn stored(&self) -> StoredBlock<'_> {
        StoredBlock { bytes: &self.bytes, index: Some(&self.index) }
    }

    /// Opens the traces at ascending positions.
    pub(super) fn open_traces(&self, positions: &[u32]) -> Result<SpanBlock<'_>, Error> {
        SpanBlock::open_traces(&self.bytes, &self.index, positions)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.bytes.len() + self.filter.len() + self.index.memory_bytes
    }
}

/// The spans of a trace in one block.
#[derive(Clone, Copy)]
pub(super) struct TraceLocation {
    pub(super) id: TraceId,
    pub(super) block: u32,
    /// The position among the traces of the block.
    pub(super) position: u32,
}

impl TraceLocation {
    pub(super) fn sort_key(&self) -> (u128, u32) {
        (u128::from_be_bytes(self.id.0), self.block)
    }

    /// Returns the number of spans at this location in `blocks`.
    pub(super) fn span_count(&self, blocks: &[&IndexedBlock]) -> usize {
        let block = blocks[self.block as usize];
        block.index.span_ids(&block.bytes, self.position).len()
    }
}

/// Span blocks in memory, with an index of their traces.
pub(crate) struct SpanSegment {
    /// Identifies the segment in cache keys.
    pub(crate) id: u64,
    pub(crate) blocks: Vec<IndexedBlock>,
    pub(crate) bounds: StartTimeBounds,
    /// Sorted by trace ID and block.
    pub(super) traces: Vec<TraceLocation>,
    pub(crate) rollups: EncodedLevels,
    operations: OnceLock<Arc<OperationIndex>>,
    uncompressed_bytes: usize,
    memory_bytes: usize,
}

impl SpanSegment {
    /// Encodes sorted rows.
    fn encode(rows: &SpanRows) -> Result<Self, Error> {
        let mut blocks = Vec::new();
        let mut traces = Vec::with_capacity(rows.traces().count());
        for (block, block_rows) in (0..).zip(rows.blocks(BLOCK_BYTES, BoundaryFlags::default())) {
            traces.extend((0..).zip(block_rows.trace_ids()).map(|(position, id)| TraceLocation {
                id,
                block,
                position,
            }));

            let (encoded, summary) = block_rows.encode_in_memory();
            blocks.push(IndexedBlock::new(encoded, Some(summary))?);
        }
        traces.sort_unstable_by_key(TraceLocation::sort_key);

        let bounds = rows.rows().iter().map(|row| row.header.start_ns).collect();
        let uncompressed_bytes = rows.bytes();
        let rollups = if uncompressed_bytes >= MIN_ROLLUP_BYTES {
            encode_rollups(rows, &blocks, bounds)
        } else {
            EncodedLevels::default()
        };

        let mut operations = OnceLock::new();
        if uncompressed_bytes >= MIN_OPERATION_INDEX_BYTES {
            let mut builder = OperationIndexBuilder::default();
            builder.add_rows(rows);
            operations = OnceLock::from(Arc::new(builder.finish()?));
        }

        let memory_bytes = size_of::<Self>()
            + blocks.iter().map(IndexedBlock::memory_bytes).sum::<usize>()
            + traces.capacity() * size_of::<TraceLocation>()
            + rollups.iter().flatten().map(Vec::capacity).sum::<usize>();
        let id = NEXT_SEGMENT_ID.fetch_add(1, Ordering::Relaxed);
        Ok(Self { id, blocks, bounds, traces, rollups, operations, uncompressed_bytes, memory_bytes })
    }

    /// Returns the operation index, and builds it if necessary.
    pub(crate) fn operation_index(&self) -> Result<Arc<OperationIndex>, Error> {
        if let Some(index) = self.operations.get() {
            return Ok(Arc::clone(index));
        }

        let mut builder = OperationIndexBuilder::default();
        for block in &self.blocks {
            builder.add_block(block.stored())?;
        }

        let index = builder.finish()?;
        Ok(Arc::clone(self.operations.get_or_init(|| Arc::new(index))))
    }

    fn locate(&self, id: TraceId) -> impl Iterator<Item = &TraceLocation> {
        let first = self.traces.partition_point(|trace| trace.sort_key().0 < u128::from_be_bytes(id.0));
        self.traces[first..].iter().take_while(move |trace| trace.id == id)
    }

    pub(crate) fn contains_trace(&self, id: &TraceId) -> bool {
        self.locate(*id).next().is_some()
    }

    /// Iterates over the sorted trace IDs. A trace occurs once for each block that has it.
    pub(crate) fn trace_ids(&self) -> impl Iterator<Item = TraceId> {
        self.traces.iter().map(|trace| trace.id)
    }

    /// Visits the spans of a trace, block by block.
    pub(crate) fn visit_trace(
        &self,
        id: &TraceId,
        visit: &mut dyn FnMut(Vec<SpanRecord>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        self.locate(*id).try_for_each(|trace| {
            visit(self.blocks[trace.block as usize].open_traces(&[trace.position])?.into_spans()?)
        })
    }

    /// Adds the stored spans that may equal one of the sorted `rows` to `existing`.
    fn find_copies(&self, rows: &SpanRows, existing: &mut ExistingSpans) -> Result<(), Error> {
        let mut positions_by_block: BTreeMap<u32, Vec<u32>> = BTreeMap::new();
        for trace in rows.traces() {
            if !self.bounds.overlaps(trace[0].header.start_ns, trace[trace.len() - 1].header.start_ns) {
                continue;
            }

            let mut span_ids: Option<HashSet<[u8; 8]>> = None;
            for location in self.locate(trace[0].trace_id) {
                let span_ids =
                    span_ids.get_or_insert_with(|| trace.iter().map(|row| row.header.id).collect());
                let block = &self.blocks[location.block as usize];
                if block
                    .index
                    .span_ids(&block.bytes, location.position)
                    .iter()
                    .any(|id| span_ids.contains(id))
                {
                    positions_by_block.entry(location.block).or_default().push(location.position);
                }
            }
        }

        for (block, mut positions) in positions_by_block {
            positions.sort_unstable();
            for span in self.blocks[block as usize].open_traces(&positions)?.into_spans()? {
                existing.insert(&span);
            }
        }
        Ok(())
    }
}

fn count_spans(segments: &[Arc<SpanSegment>], chunks: &[Arc<SpanChunk>]) -> usize {
    let sealed = segments.iter().flat_map(|segment| &segment.blocks).map(|block| block.index.span_count());
    sealed.chain(chunks.iter().map(|chunk| chunk.span_count())).sum()
}

/// Returns the sorted, distinct spans of segments and chunks.
pub(super) fn decode_sorted(
    segments: &[Arc<SpanSegment>],
    chunks: &[Arc<SpanChunk>],
) -> Result<SpanRows, Error> {
    let mut rows = SpanRows::with_capacity(count_spans(segments, chunks));
    for block in segments.iter().flat_map(|segment| &segment.blocks) {
        rows.add_block(block.stored().open()?)?;
    }
    for chunk in chunks {
        rows.add_messages(&chunk.context, chunk.decode()?.spans());
    }

    rows.sort_and_deduplicate();
    Ok(rows)
}

/// Encodes the roll-up of a segment, unless its spans are too sparse.
fn encode_rollups(rows: &SpanRows, blocks: &[IndexedBlock], bounds: StartTimeBounds) -> EncodedLevels {
    let contexts = blocks.iter().flat_map(|block| block.index.contexts());
    let services: HashSet<&str> = contexts.map(|context| &*context.service).collect();
    let minutes = (bounds.max_ns - bounds.min_ns) / NANOS_PER_MINUTE + 1;
    let span_count = rows.rows().len() as u64;
    if span_count < services.len() as u64 * minutes * MIN_ROLLUP_DENSITY {
        return EncodedLevels::default();
    }

    let mut builder = RollupBuilder::default();
    rows.rows().iter().for_each(|row| rows.count(row, &mut builder));
    rollup::encode_levels(&builder.into_rollup(), span_count, false)
}

impl DataSize for SpanSegment {
    fn uncompressed_bytes(&self) -> usize {
        self.uncompressed_bytes
    }

    fn memory_bytes(&self) -> usize {
        self.memory_bytes + self.operations.get().map_or(0, |index| index.memory_bytes())
    }
}

impl Segment for SpanSegment {
    type Chunk = SpanChunk;

    fn seal(chunks: &[Arc<SpanChunk>], earlier: &[Arc<Self>]) -> Result<Self, Error> {
        let mut rows = decode_sorted(&[], chunks)?;

        let bounds: StartTimeBounds = rows.rows().iter().map(|row| row.header.start_ns).collect();
        let mut existing = ExistingSpans::default();
        for segment in earlier.iter().filter(|segment| segment.bounds.overlaps(bounds.min_ns, bounds.max_ns))
        {
            segment.find_copies(&rows, &mut existing)?;
        }
        rows.retain(|rows, row| !existing.contains_row(rows, row));

        Self::encode(&rows)
    }

    fn merge(segments: &[Arc<Self>]) -> Result<Self, Error> {
        Self::encode(&decode_sorted(segments, &[])?)
    }
}

impl SpanSegments {
    /// Returns the number of spans, including any duplicates in the buffer.
    pub(super) fn span_count(&self) -> usize {
        let contents = self.contents();
        count_spans(&contents.segments, &contents.buffer)
    }

    /// Returns the IDs of all traces, without sealing the buffer.
    pub(crate) fn trace_ids(&self) -> BTreeSet<TraceId> {
        let contents = self.contents();
        let sealed = contents.segments.iter().flat_map(|segment| segment.trace_ids());
        sealed.chain(contents.buffer.iter().flat_map(|chunk| chunk.trace_ids())).collect()
    }

    /// Returns whether a trace has spans in the list, without sealing the buffer.
    pub(crate) fn contains_trace(&self, id: &TraceId) -> bool {
        let contents = self.contents();
        contents.segments.iter().any(|segment| segment.contains_trace(id))
            || contents.buffer.iter().flat_map(|chunk| chunk.trace_ids()).any(|buffered| buffered == *id)
    }
}
