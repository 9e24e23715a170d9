//! Reads whole spans from [blocks](super::block), and defines their order and size.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;

use tricord_model::{SpanRecord, TraceId};

use super::block::{BOUNDS_BYTES, BlockIndex, SpanBlock, VERSION, to_columnar};
use crate::Error;

/// A block is full when its spans reach this uncompressed size.
pub(crate) const TARGET_BLOCK_BYTES: usize = 1 << 20;
/// The estimated size of a span in addition to its message.
pub(super) const SPAN_OVERHEAD_BYTES: usize = 48;

/// The maximum uncompressed size of the spans that a flush or compaction sorts together.
const MAX_MERGED_BYTES: usize = 16 << 20;

/// Returns the uncompressed size of the spans to sort together, given the memory for decoded data.
pub(super) fn max_merged_bytes(work_buffer_bytes: u64) -> usize {
    (work_buffer_bytes as usize / 2).clamp(2 * TARGET_BLOCK_BYTES, MAX_MERGED_BYTES)
}

/// The range of span start times in a block, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StartTimeBounds {
    /// The earliest start.
    pub(crate) min_ns: u64,
    /// The latest start.
    pub(crate) max_ns: u64,
}

impl StartTimeBounds {
    /// Returns whether the bounds overlap `[start_ns, end_ns]`.
    pub(crate) fn overlaps(self, start_ns: u64, end_ns: u64) -> bool {
        self.max_ns >= start_ns && self.min_ns <= end_ns
    }
}

impl FromIterator<u64> for StartTimeBounds {
    fn from_iter<I: IntoIterator<Item = u64>>(starts: I) -> Self {
        starts.into_iter().fold(Self { min_ns: u64::MAX, max_ns: 0 }, |bounds, start_ns| Self {
            min_ns: bounds.min_ns.min(start_ns),
            max_ns: bounds.max_ns.max(start_ns),
        })
    }
}

/// Returns a block's start time bounds without decompressing it.
pub(crate) fn bounds(block: &[u8]) -> Result<StartTimeBounds, Error> {
    let time = |offset: usize| block.get(offset..)?.first_chunk().map(|time| u64::from_le_bytes(*time));
    let min = time(0);
    let max = time(8);
    min.zip(max)
        .map(|(min_ns, max_ns)| StartTimeBounds { min_ns, max_ns })
        .ok_or_else(|| Error::corrupt("span block is truncated"))
}

/// Returns whether a block is in the columnar format and has no sampling weights.
pub(super) fn is_unweighted_columnar(block: &[u8]) -> bool {
    block.get(BOUNDS_BYTES) == Some(&VERSION)
}

/// Decodes all spans of a block from the disk.
pub(crate) fn decode(block: &[u8]) -> Result<Vec<SpanRecord>, Error> {
    SpanBlock::read(&to_columnar(block)?)?.into_spans()
}

/// A columnar block from a segment or a generation.
#[derive(Clone, Copy)]
pub(crate) struct StoredBlock<'a> {
    pub(crate) bytes: &'a [u8],
    /// The block's index, if it is already built. A segment's block always has one.
    pub(crate) index: Option<&'a Arc<BlockIndex>>,
}

impl<'a> From<&'a [u8]> for StoredBlock<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        Self { bytes, index: None }
    }
}

impl<'a> StoredBlock<'a> {
    /// Returns the index, and builds it if necessary.
    pub(crate) fn load_index(self) -> Result<Arc<BlockIndex>, Error> {
        self.index.cloned().map_or_else(|| BlockIndex::build(self.bytes, None).map(Arc::new), Ok)
    }

    /// Opens all rows.
    pub(crate) fn open(self) -> Result<SpanBlock<'a>, Error> {
        SpanBlock::open(self.bytes, &self.load_index()?)
    }

    /// Decodes all spans.
    pub(crate) fn decode(self) -> Result<Vec<SpanRecord>, Error> {
        self.open()?.into_spans()
    }

    /// Visits the trace ID and span ID of each span of the given traces.
    pub(crate) fn visit_span_ids(
        self,
        traces: &BTreeSet<TraceId>,
        visit: &mut dyn FnMut((TraceId, [u8; 8])),
    ) -> Result<(), Error> {
        let index = self.load_index()?;
        let ids = index.trace_ids(self.bytes).iter().copied().map(TraceId);
        for (position, id) in (0..).zip(ids).filter(|(_, id)| traces.contains(id)) {
            index.span_ids(self.bytes, position).iter().for_each(|span_id| visit((id, *span_id)));
        }
        Ok(())
    }

    /// Decodes the spans of the traces that `is_wanted` accepts. Also returns the trace that may continue in the
    /// next block.
    pub(crate) fn decode_traces(
        self,
        is_wanted: impl Fn(&TraceId) -> bool,
    ) -> Result<(Vec<SpanRecord>, Option<TraceId>), Error> {
        let index = self.load_index()?;
        let traces = (0..).zip(index.trace_ids(self.bytes)).filter(|(_, id)| is_wanted(&TraceId(**id)));
        let positions: Vec<u32> = traces.map(|(position, _)| position).collect();
        let spans = SpanBlock::open_traces(self.bytes, &index, &positions)?.into_spans()?;
        Ok((spans, index.boundary_traces(self.bytes)[1]))
    }
}

/// Sorts spans by trace ID, start time and span ID, and removes exact duplicates, which come from client
/// retries.
pub fn sort_spans(spans: &mut Vec<SpanRecord>) {
    spans.sort_by(compare_spans);
    spans.dedup();
}

pub(super) fn compare_spans(a: &SpanRecord, b: &SpanRecord) -> Ordering {
    (a.trace_id, a.start_ns, a.span_id)
        .cmp(&(b.trace_id, b.start_ns, b.span_id))
        .then_with(|| a.span.cmp(&b.span))
        .then_with(|| (&a.resource, &a.scope).cmp(&(&b.resource, &b.scope)))
        .then_with(|| {
            (&a.resource_schema_url, &a.scope_schema_url).cmp(&(&b.resource_schema_url, &b.scope_schema_url))
        })
}

/// Returns the approximate uncompressed size of a span in bytes, excluding its resource and scope.
pub(crate) fn estimated_size(span: &SpanRecord) -> usize {
    span.span.len() + SPAN_OVERHEAD_BYTES
}
