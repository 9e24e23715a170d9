//! Encodes span blocks.
//!
//! A block starts with a preamble:
//!
//! - the earliest and latest start time, as in version 1 (eight bytes each, little-endian);
//! - the version byte, `2` or `3`;
//! - the latest end time (eight bytes);
//! - boundary flags: 1 if the first trace starts in the previous block, 2 if the last trace continues in the
//!   next;
//! - a zero byte, where older versions stored the Bloom filter;
//! - in version `3` only, the sampling weight of each trace, as length-prefixed varints.
//!
//! Four frames follow:
//!
//! 1. Headers: the trace count and each trace's row count, the power of 1,000 that divides all times (one
//!    byte), and the earliest start. Then four integer columns, each as a width and byte planes: parents,
//!    starts, durations and contexts.
//! 2. IDs: trace IDs, span IDs, and the IDs of parents that are not in the block.
//! 3. Contexts: each resource and scope with their schema URLs.
//! 4. Remainders, the fields that are not in columns: their lengths, then their bytes.
//!
//! The string columns come last, in the layout of [`metadata`](crate::columns::metadata).
//!
//! A parent is encoded as 0 for a root, 1 if it is not in the block, and otherwise as its distance in rows
//! plus one. A start is a zigzag delta from the parent's start, or from the earliest start if there is no
//! parent row. A row without column values holds a verbatim message in its remainder.

use std::borrow::Borrow;
use std::collections::HashMap;

use smallvec::SmallVec;
use tricord_model::codec::Writer;
use tricord_model::logs::frame;
use tricord_model::{SpanContexts, SpanRecord, TraceId};

use super::filter::BloomFilterBuilder;
use super::span_columns::SpanColumns;
use super::{BoundaryFlags, SAMPLED_VERSION, VERSION, ZSTD_LEVEL};
use crate::Error;
use crate::block::integers::zigzag_encode;
use crate::columns::frame_builder::{FrameBuilder, byte_width};

type FastMap<K, V> = HashMap<K, V, foldhash::fast::RandomState>;

/// Parent code of a root span.
pub(super) const PARENT_NONE: u64 = 0;
/// Parent code of a span whose parent has no earlier row in the block.
pub(super) const PARENT_NOT_IN_BLOCK: u64 = 1;

/// An encoded span block and its Bloom filter. The filter is stored separately, so that a search can skip the
/// block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EncodedBlock {
    pub(crate) block: Vec<u8>,
    pub(crate) filter: Vec<u8>,
    /// Input indexes of the spans with error status. The spans of a trace are adjacent.
    pub(crate) error_indexes: Vec<u32>,
}

/// Encodes spans as a block. The spans of each trace must be adjacent.
pub(crate) fn encode<S: Borrow<SpanRecord>>(
    spans: &[S],
    boundary: BoundaryFlags,
) -> Result<EncodedBlock, Error> {
    encode_sampled(spans, boundary, &|_| 1)
}

/// Like [`encode`], but also stores the sampling weight of each trace.
pub(crate) fn encode_sampled<S: Borrow<SpanRecord>>(
    spans: &[S],
    boundary: BoundaryFlags,
    weight_of: &dyn Fn(&TraceId) -> u32,
) -> Result<EncodedBlock, Error> {
    let spans: Vec<&SpanRecord> = spans.iter().map(Borrow::borrow).collect();
    let spans = &spans[..];
    let columns = SpanColumns::from_spans(spans);
    let (order, parents) = tree_order(spans, &columns);
    let parent_ids: Vec<&[u8]> = order.iter().map(|index| columns.parent(*index)).collect();

    let starts = spans.iter().map(|span| span.start_ns);
    let min_start_ns = starts.clone().min().unwrap_or(0);
    let max_start_ns = starts.max().unwrap_or(0);
    let mut block = Vec::new();
    block.extend_from_slice(&min_start_ns.to_le_bytes());
    block.extend_from_slice(&max_start_ns.to_le_bytes());

    let traces = spans.chunk_by(|a, b| a.trace_id == b.trace_id);
    let weights: Vec<u32> = traces.map(|trace| weight_of(&trace[0].trace_id)).collect();
    let is_sampled = weights.iter().any(|weight| *weight != 1);
    block.push(if is_sampled { SAMPLED_VERSION } else { VERSION });
    let max_end_ns = spans.iter().map(|span| span.end_ns).max().unwrap_or(0);
    block.extend_from_slice(&max_end_ns.to_le_bytes());
    block.push(u8::from(boundary.continues_previous) | u8::from(boundary.continues_in_next) << 1);

    let rows: Vec<&SpanRecord> = order.iter().map(|index| spans[*index as usize]).collect();
    let mut encoded_columns = Vec::new();
    let mut filter = BloomFilterBuilder::default();
    columns.write(&order, &mut filter, &mut encoded_columns);
    let (contexts, context_indexes) = encode_contexts(&rows, &mut filter);

    // Older versions stored the Bloom filter here.
    Writer::new(&mut block).bytes(&[]);
    if is_sampled {
        let mut bytes = Vec::new();
        weights.iter().for_each(|weight| Writer::new(&mut bytes).u64(u64::from(*weight)));
        Writer::new(&mut block).bytes(&bytes);
    }

    encode_headers(&rows, (&parents, &parent_ids), &context_indexes, min_start_ns).write(&mut block);
    write_ids(&rows, (&parents, &parent_ids), &mut block);
    frame::write(ZSTD_LEVEL, &contexts, &mut block);
    block.extend_from_slice(&encoded_columns);
    Ok(EncodedBlock { block, filter: filter.finish(), error_indexes: columns.error_indexes() })
}

/// Orders each trace depth-first, with siblings by start time. Returns the input index and the parent row of
/// each output row.
fn tree_order(spans: &[&SpanRecord], columns: &SpanColumns<'_>) -> (Vec<u32>, Vec<Option<u32>>) {
    let mut order = Vec::with_capacity(spans.len());
    let mut parents = Vec::with_capacity(spans.len());
    let mut first = 0;
    for trace in spans.chunk_by(|a, b| a.trace_id == b.trace_id) {
        let by_id: FastMap<[u8; 8], u32> =
            trace.iter().enumerate().rev().map(|(index, span)| (span.span_id, index as u32)).collect();
        let parent = |(index, span): (u32, &&SpanRecord)| {
            let id = <[u8; 8]>::try_from(columns.parent(index)).ok()?;
            by_id.get(&id).copied().filter(|_| id != span.span_id)
        };
        let parent_indexes: Vec<Option<u32>> = (first..).zip(trace).map(parent).collect();

        let mut children: Vec<SmallVec<[u32; 4]>> = vec![SmallVec::new(); trace.len()];
        let mut roots: SmallVec<[u32; 4]> = SmallVec::new();
        for (parent, index) in parent_indexes.iter().zip(0..) {
            match parent {
                Some(parent) => children[*parent as usize].push(index),
                None => roots.push(index),
            }
        }

        // Sort in descending order, because the traversal pops from a stack.
        let latest_first = |list: &mut SmallVec<[u32; 4]>| {
            list.sort_unstable_by_key(|index| {
                let span = trace[*index as usize];
                std::cmp::Reverse((span.start_ns, span.span_id, *index))
            });
        };
        latest_first(&mut roots);
        children.iter_mut().for_each(latest_first);

        let mut output_rows = vec![None; trace.len()];
        let mut visit = |root: u32, order: &mut Vec<u32>, parents: &mut Vec<Option<u32>>| {
            let mut stack: SmallVec<[u32; 16]> = SmallVec::from_slice(&[root]);
            while let Some(index) = stack.pop() {
                if output_rows[index as usize].is_some() {
                    continue;
                }
                output_rows[index as usize] = Some(order.len() as u32);
                order.push(first + index);
                parents.push(parent_indexes[index as usize].and_then(|parent| output_rows[parent as usize]));
                stack.extend_from_slice(&children[index as usize]);
            }
        };

        roots.iter().rev().for_each(|root| visit(*root, &mut order, &mut parents));
        // Any remaining spans have cyclic parent references.
        (0..trace.len() as u32).for_each(|index| visit(index, &mut order, &mut parents));
        first += trace.len() as u32;
    }
    (order, parents)
}

/// Encodes the distinct resources and scopes. Also returns the context index of each row.
fn encode_contexts(rows: &[&SpanRecord], filter: &mut BloomFilterBuilder) -> (Vec<u8>, Vec<u64>) {
    let contexts = SpanContexts::from_spans(rows.iter().copied());
    let mut content = Vec::new();
    for (resource, resource_url, scope, scope_url) in contexts.distinct {
        let writer = &mut Writer::new(&mut content);
        filter.add_resource(resource);
        writer.bytes(resource);
        writer.str(resource_url);
        writer.bytes(scope);
        writer.str(scope_url);
    }
    (content, contexts.indexes)
}

/// The parent row and the parent ID of each row.
type RowParents<'a> = (&'a [Option<u32>], &'a [&'a [u8]]);

fn encode_headers(
    rows: &[&SpanRecord],
    (parents, parent_ids): RowParents<'_>,
    context_indexes: &[u64],
    min_start_ns: u64,
) -> FrameBuilder {
    let mut content = FrameBuilder::default();
    let writer = &mut content.writer();
    let traces: Vec<_> = rows.chunk_by(|a, b| a.trace_id == b.trace_id).map(<[_]>::len).collect();
    writer.u64(traces.len() as u64);
    traces.iter().for_each(|rows| writer.u64(*rows as u64));

    let power = time_unit_power(rows);
    let unit = 1000u64.pow(power);
    writer.u8(power as u8);
    writer.u64(min_start_ns);

    let parent_code = |(index, parent): (usize, &Option<u32>)| match parent {
        Some(parent) => index as u64 - u64::from(*parent) + 1,
        None if parent_ids[index].is_empty() => PARENT_NONE,
        None => PARENT_NOT_IN_BLOCK,
    };
    let start = |(row, parent): (&&SpanRecord, &Option<u32>)| {
        let base = parent.map_or(min_start_ns, |parent| rows[parent as usize].start_ns);
        zigzag_encode((row.start_ns / unit).wrapping_sub(base / unit) as i64)
    };
    let duration =
        |row: &&SpanRecord| zigzag_encode((row.end_ns / unit).wrapping_sub(row.start_ns / unit) as i64);

    let columns: [Vec<u64>; 4] = [
        parents.iter().enumerate().map(parent_code).collect(),
        rows.iter().zip(parents).map(start).collect(),
        rows.iter().map(duration).collect(),
        context_indexes.to_vec(),
    ];
    for numbers in columns {
        let width = byte_width(&numbers);
        content.writer().u8(width);
        content.push_planes(&numbers, width);
    }
    content
}

/// Returns the highest power of 1,000 that divides all times, up to 2 (milliseconds).
fn time_unit_power(rows: &[&SpanRecord]) -> u32 {
    let mut power = 2;
    for row in rows {
        while power > 0 && [row.start_ns, row.end_ns].iter().any(|time| time % 1000u64.pow(power) != 0) {
            power -= 1;
        }
    }
    power
}

fn write_ids(rows: &[&SpanRecord], (parents, parent_ids): RowParents<'_>, out: &mut Vec<u8>) {
    let mut content = Vec::with_capacity(rows.len() * 12);
    let mut last: Option<TraceId> = None;
    for row in rows {
        if last.replace(row.trace_id) != Some(row.trace_id) {
            content.extend_from_slice(&row.trace_id.0);
        }
    }
    rows.iter().for_each(|row| content.extend_from_slice(&row.span_id));
    for (id, _) in parent_ids.iter().zip(parents).filter(|(id, parent)| parent.is_none() && !id.is_empty()) {
        // A span whose parent ID is not eight bytes long is stored verbatim, so zeros suffice here.
        content.extend_from_slice(&<[u8; 8]>::try_from(*id).unwrap_or_default());
    }
    frame::write(ZSTD_LEVEL, &content, out);
}
