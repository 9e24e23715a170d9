//! The index of a span block, which locates the rows of a service or trace without decoding the other rows.
//!
//! The index is derived from the block. Segments keep the indexes of their blocks, and the read cache keeps those
//! of blocks on disk.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use tricord_model::TraceId;
use tricord_model::codec::Reader;
use tricord_model::logs::frame::{self, EncodedFrame};

use super::column_directory::ColumnDirectory;
use super::context::{ServiceTag, SpanContext};
use super::layout::{HeaderLayout, malformed_block, read_preamble};
use super::write::{BlockSummary, PARENT_NONE, PARENT_NOT_IN_BLOCK};
use super::{BoundaryFlags, SpanHeader};
use crate::Error;
use crate::codecs::integers::zigzag_decode;

/// The estimated memory usage of the column names and shapes.
const COLUMN_LAYOUT_BYTES: usize = 2 << 10;
/// The number of headers that are decoded together, in buffers on the stack.
const HEADER_BATCH_ROWS: usize = 128;
/// The number of rows of a byte plane that fit into a CPU cache line.
const CACHE_LINE_ROWS: usize = 64;

static NEXT_INDEX_ID: AtomicU64 = AtomicU64::new(0);

/// The verified content of a frame.
enum FrameContent {
    /// The frame is not compressed, and this is its position in the block.
    InBlock(Range<usize>),
    Decompressed(Vec<u8>),
}

impl FrameContent {
    fn read(block: &[u8], input: &mut Reader<'_>) -> Result<Self, Error> {
        let content = frame::read(input)?;
        let end = block.len() - input.rest().len();
        Ok(if block[..end].ends_with(&content) {
            Self::InBlock(end - content.len()..end)
        } else {
            Self::Decompressed(content)
        })
    }

    fn get<'a>(&'a self, block: &'a [u8]) -> &'a [u8] {
        match self {
            Self::InBlock(range) => &block[range.clone()],
            Self::Decompressed(content) => content,
        }
    }

    fn memory_bytes(&self) -> usize {
        match self {
            Self::InBlock(_) => 0,
            Self::Decompressed(content) => content.capacity(),
        }
    }
}

/// The indexed properties of one trace.
struct TraceEntry {
    max_start_ns: u64,
    /// The position among the eight-byte IDs of the trace's first parent that is not in the block.
    first_outside_parent: u32,
    /// The number of traces that this one represents after sampling.
    weight: u32,
}

/// The index of a columnar block. Its methods must receive the block that it was built from.
pub(crate) struct BlockIndex {
    /// Identifies the block in the cache keys of its columns.
    pub(super) id: u64,
    pub(super) boundary: BoundaryFlags,
    pub(super) has_weights: bool,
    pub(super) contexts: Vec<Arc<SpanContext>>,
    /// The service of each context.
    pub(super) context_services: Vec<ServiceTag>,
    pub(super) layout: HeaderLayout,
    headers: FrameContent,
    ids: FrameContent,
    traces: Vec<TraceEntry>,
    /// The ascending positions of the traces that have spans of each service, concatenated.
    service_traces: Vec<u32>,
    /// The sorted services, each with the end of its list in `service_traces`.
    service_ends: Vec<(ServiceTag, u32)>,
    pub(super) remainders_offset: usize,
    columns_offset: usize,
    columns: OnceLock<Arc<ColumnDirectory>>,
    /// The ascending positions of the traces that have an error span. They are known only in segments.
    pub(super) error_traces: Option<Vec<u32>>,
    /// The approximate memory usage.
    pub(crate) memory_bytes: usize,
}

impl BlockIndex {
    /// Verifies and indexes a block. `summary` must be set if the block was encoded for a segment.
    pub(crate) fn build(block: &[u8], summary: Option<BlockSummary>) -> Result<Self, Error> {
        let (preamble, mut input) = read_preamble(block)?;
        let headers = FrameContent::read(block, &mut input)?;
        let ids = FrameContent::read(block, &mut input)?;
        let stored_contexts = SpanContext::intern_all(&frame::read(&mut input)?)?;

        let (mut contexts, error_traces) = match summary {
            Some(summary) => (summary.contexts, Some(summary.error_traces)),
            None => (stored_contexts, None),
        };
        contexts.shrink_to_fit();

        let remainders_offset = block.len() - input.rest().len();
        EncodedFrame::skip(&mut input)?;

        let mut index = Self {
            id: NEXT_INDEX_ID.fetch_add(1, Ordering::Relaxed),
            boundary: preamble.boundary,
            has_weights: !preamble.weights.is_empty(),
            context_services: contexts.iter().map(|context| context.service_tag).collect(),
            contexts,
            layout: HeaderLayout::read(headers.get(block))?,
            headers,
            ids,
            traces: Vec::new(),
            service_traces: Vec::new(),
            service_ends: Vec::new(),
            remainders_offset,
            columns_offset: block.len() - input.rest().len(),
            columns: OnceLock::new(),
            error_traces,
            memory_bytes: 0,
        };
        index.add_traces(block, preamble.weights)?;
        index.memory_bytes = index.estimate_memory();
        Ok(index)
    }

    /// Indexes the traces, and verifies everything that [`BlockIndex::decode_headers`] relies on.
    fn add_traces(&mut self, block: &[u8], weights: &[u8]) -> Result<(), Error> {
        let content = self.headers.get(block);
        let parents = self.layout.parents.to_vec(content);
        let contexts = self.layout.contexts.to_vec(content);
        let starts = self.layout.start_times(content)?;

        let mut weights = Reader::new(weights);
        let mut id_count = self.layout.rows;
        let mut service_traces: Vec<(ServiceTag, u32)> = Vec::new();
        self.traces.reserve_exact(self.layout.trace_count());
        for trace in 0..self.layout.trace_count() as u32 {
            let rows = self.layout.trace_rows(trace);
            self.traces.push(TraceEntry {
                max_start_ns: starts[rows.clone()].iter().copied().max().unwrap_or(0),
                first_outside_parent: id_count as u32,
                weight: if self.has_weights { weights.u32()? } else { 1 },
            });

            for (earlier_rows, row) in (0..).zip(rows) {
                if parents[row] > earlier_rows + 1 {
                    return Err(malformed_block());
                }
                id_count += usize::from(parents[row] == PARENT_NOT_IN_BLOCK);

                let service =
                    *self.context_services.get(contexts[row] as usize).ok_or_else(malformed_block)?;
                if service_traces.last() != Some(&(service, trace)) {
                    service_traces.push((service, trace));
                }
            }
        }

        service_traces.sort_unstable();
        service_traces.dedup();
        self.service_traces.reserve_exact(service_traces.len());
        for same_service in service_traces.chunk_by(|a, b| a.0 == b.0) {
            self.service_traces.extend(same_service.iter().map(|(_, trace)| *trace));
            self.service_ends.push((same_service[0].0, self.service_traces.len() as u32));
        }
        self.service_ends.shrink_to_fit();

        let id_bytes = self.traces.len() * 16 + id_count * 8;
        if weights.is_empty() && self.ids.get(block).len() == id_bytes {
            Ok(())
        } else {
            Err(malformed_block())
        }
    }

    fn estimate_memory(&self) -> usize {
        let context_bytes: usize = self.contexts.iter().map(SpanContext::shared_bytes).sum();
        size_of::<Self>()
            + context_bytes
            + self.contexts.len() * (size_of::<usize>() + size_of::<ServiceTag>())
            + self.headers.memory_bytes()
            + self.ids.memory_bytes()
            + self.traces.len() * (size_of::<TraceEntry>() + size_of::<u32>())
            + size_of_val(self.service_traces.as_slice())
            + size_of_val(self.service_ends.as_slice())
            + self.error_traces.as_ref().map_or(0, |traces| traces.capacity() * size_of::<u32>())
            + COLUMN_LAYOUT_BYTES
            + self.layout.rows
    }

    /// Returns the distinct resources and scopes of the spans.
    pub(crate) fn contexts(&self) -> &[Arc<SpanContext>] {
        &self.contexts
    }

    /// Returns the number of spans.
    pub(crate) fn span_count(&self) -> usize {
        self.layout.rows
    }

    /// Returns the trace IDs, in the order of their positions.
    pub(crate) fn trace_ids<'a>(&'a self, block: &'a [u8]) -> &'a [[u8; 16]] {
        &self.ids.get(block).as_chunks().0[..self.traces.len()]
    }

    /// Returns the span IDs of the trace at a position.
    pub(crate) fn span_ids<'a>(&'a self, block: &'a [u8], trace: u32) -> &'a [[u8; 8]] {
        &self.span_and_parent_ids(block)[self.layout.trace_rows(trace)]
    }

    pub(super) fn header_frame<'a>(&'a self, block: &'a [u8]) -> &'a [u8] {
        self.headers.get(block)
    }

    pub(super) fn span_and_parent_ids<'a>(&'a self, block: &'a [u8]) -> &'a [[u8; 8]] {
        self.ids.get(block)[self.traces.len() * 16..].as_chunks().0
    }

    /// Returns the first and the last trace, each only if it may extend into the adjacent block.
    pub(crate) fn boundary_traces(&self, block: &[u8]) -> [Option<TraceId>; 2] {
        let ids = self.trace_ids(block);
        let first = ids.first().filter(|_| self.boundary.continues_previous);
        let last = ids.last().filter(|_| self.boundary.continues_in_next);
        [first, last].map(|id| id.copied().map(TraceId))
    }

    pub(super) fn weight(&self, trace: u32) -> u32 {
        if self.has_weights { self.traces[trace as usize].weight } else { 1 }
    }

    /// Returns the ascending positions of the traces that may have a span of `service`, and that have a span which
    /// starts at or after `min_start_ns`.
    pub(super) fn find_traces(&self, service: Option<ServiceTag>, min_start_ns: u64) -> Vec<u32> {
        let are_all_recent = min_start_ns <= self.layout.min_start_ns;
        let is_recent =
            |trace: &u32| are_all_recent || self.traces[*trace as usize].max_start_ns >= min_start_ns;
        let Some(service) = service else {
            return (0..self.traces.len() as u32).filter(is_recent).collect();
        };

        let mut traces = [self.traces_with_tag(ServiceTag::UNKNOWN), self.traces_with_tag(service)].concat();
        traces.retain(is_recent);
        traces.sort_unstable();
        traces.dedup();
        traces
    }

    fn traces_with_tag(&self, service: ServiceTag) -> &[u32] {
        let mut start = 0;
        for (tag, end) in self.service_ends.iter().take_while(|(tag, _)| *tag <= service) {
            if *tag == service {
                return &self.service_traces[start..*end as usize];
            }
            start = *end as usize;
        }
        &[]
    }

    /// Appends the headers of the traces at consecutive positions.
    pub(super) fn decode_headers(&self, block: &[u8], traces: &[u32], out: &mut Vec<SpanHeader>) {
        let (Some(first), Some(last)) = (traces.first(), traces.last()) else { return };
        let layout = &self.layout;
        let content = self.headers.get(block);
        let ids = self.span_and_parent_ids(block);
        let rows = layout.trace_rows(*first).start..layout.trace_rows(*last).end;

        let to_ns = |zigzag: u64| (zigzag_decode(zigzag) as u64).wrapping_mul(layout.unit);
        let mut outside_parents = ids[self.traces[*first as usize].first_outside_parent as usize..].iter();

        let mut buffers = [[0u64; HEADER_BATCH_ROWS]; 4];
        let columns = [layout.parents, layout.starts, layout.durations, layout.contexts];

        // Every plane starts with a CPU cache miss. Touching all planes first lets these misses overlap.
        for row in rows.clone().take(HEADER_BATCH_ROWS).step_by(CACHE_LINE_ROWS) {
            std::hint::black_box((ids[row], columns.map(|planes| planes.get(content, row))));
        }

        for first_row in rows.clone().step_by(HEADER_BATCH_ROWS) {
            let batch_ids = &ids[first_row..rows.end.min(first_row + HEADER_BATCH_ROWS)];
            for (planes, buffer) in columns.iter().zip(&mut buffers) {
                planes.read_into(content, first_row, &mut buffer[..batch_ids.len()]);
            }

            let [parents, starts, durations, contexts] = &buffers;
            for (row, id) in batch_ids.iter().enumerate() {
                let (parent, base_ns) = match parents[row] {
                    PARENT_NONE => (None, layout.min_start_ns),
                    PARENT_NOT_IN_BLOCK => (outside_parents.next().copied(), layout.min_start_ns),
                    distance => {
                        let parent = &out[out.len() + 1 - distance as usize];
                        (Some(parent.id), parent.start_ns)
                    }
                };

                let start_ns = base_ns.wrapping_add(to_ns(starts[row]));
                let end_ns = start_ns.wrapping_add(to_ns(durations[row]));
                out.push(SpanHeader { id: *id, parent, start_ns, end_ns, context: contexts[row] as u32 });
            }
        }
    }

    /// Returns the directory of the string columns, and reads it if necessary.
    pub(super) fn column_directory(&self, block: &[u8]) -> Result<Arc<ColumnDirectory>, Error> {
        if let Some(directory) = self.columns.get() {
            return Ok(Arc::clone(directory));
        }

        let directory = ColumnDirectory::read(block, self.columns_offset, self.layout.rows)?;
        Ok(Arc::clone(self.columns.get_or_init(|| Arc::new(directory))))
    }
}
