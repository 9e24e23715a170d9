//! Reads span blocks in either format. Legacy blocks hold complete messages with deduplicated resources and
//! scopes. The current columnar format is in [`block`](super::block).

use std::collections::BTreeSet;

use tricord_model::{SpanRecord, TraceId, decode_spans};

use super::block::{BOUNDS_BYTES, SAMPLED_VERSION, SpanBlock, VERSION};
use crate::Error;
use crate::block::decompress_block;

/// Version of blocks that hold complete messages.
const LEGACY_VERSION: u8 = 1;
/// A block is full when its spans reach this uncompressed size.
pub(crate) const TARGET_BLOCK_BYTES: usize = 1 << 20;
/// The estimated size of a span in addition to its message.
pub(super) const SPAN_OVERHEAD_BYTES: usize = 48;

/// The range of span start times in a block, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StartTimeBounds {
    /// The earliest start.
    pub(crate) min_ns: u64,
    /// The latest start.
    pub(crate) max_ns: u64,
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

/// Returns whether a block is not in the columnar format.
pub(crate) fn is_legacy(block: &[u8]) -> bool {
    !matches!(block.get(BOUNDS_BYTES), Some(&(VERSION | SAMPLED_VERSION)))
}

/// Decodes all spans of a block.
pub(crate) fn decode(block: &[u8]) -> Result<Vec<SpanRecord>, Error> {
    if is_legacy(block) {
        let packed = block.get(BOUNDS_BYTES..).unwrap_or_default();
        return Ok(decode_spans(&decompress_block(LEGACY_VERSION, packed, "span")?)?);
    }
    let mut span_block = SpanBlock::read(block)?;
    let mut spans = Vec::with_capacity(span_block.rows());
    span_block.decode_spans(0..span_block.rows(), &mut spans)?;
    Ok(spans)
}

/// Returns a trace's spans in a block, and whether the trace may continue in the next block. Set
/// `must_be_first` when following a trace from the previous block, so that only the block's first trace can
/// match.
pub(crate) fn decode_trace(
    block: &[u8],
    id: &TraceId,
    must_be_first: bool,
) -> Result<(Vec<SpanRecord>, bool), Error> {
    let mut spans = Vec::new();
    if is_legacy(block) {
        spans = decode(block)?;
        let is_last = spans.last().is_some_and(|span| span.trace_id == *id);
        spans.retain(|span| span.trace_id == *id);
        return Ok((spans, is_last));
    }

    let mut span_block = SpanBlock::read(block)?;
    let continues = span_block.boundary_traces()[1] == Some(*id);
    let mut traces = span_block.traces().iter().take(if must_be_first { 1 } else { usize::MAX });
    if let Some(rows) = traces.find(|(trace_id, _)| trace_id == id).map(|(_, rows)| rows.clone()) {
        span_block.decode_spans(rows, &mut spans)?;
    }
    Ok((spans, continues))
}

/// Returns the spans of the given traces in a block. If one of them may continue in the next block, returns
/// its ID instead of its spans.
pub(crate) fn decode_traces(
    block: &[u8],
    ids: &BTreeSet<TraceId>,
) -> Result<(Vec<SpanRecord>, Option<TraceId>), Error> {
    if is_legacy(block) {
        let mut spans = decode(block)?;
        let last = spans.last().map(|span| span.trace_id).filter(|id| ids.contains(id));
        spans.retain(|span| ids.contains(&span.trace_id) && Some(span.trace_id) != last);
        return Ok((spans, last));
    }
    let mut span_block = SpanBlock::read(block)?;
    let mut spans = Vec::new();
    let last = span_block.boundary_traces()[1].filter(|id| ids.contains(id));
    let is_wanted = |(id, _): &&(TraceId, _)| ids.contains(id) && Some(*id) != last;
    let rows: Vec<_> = span_block.traces().iter().filter(is_wanted).map(|(_, rows)| rows.clone()).collect();
    rows.into_iter().try_for_each(|rows| span_block.decode_spans(rows, &mut spans))?;
    Ok((spans, last))
}

/// Returns the approximate uncompressed size of a span in bytes, excluding its resource and scope.
pub(crate) fn estimated_size(span: &SpanRecord) -> usize {
    span.span.len() + SPAN_OVERHEAD_BYTES
}
