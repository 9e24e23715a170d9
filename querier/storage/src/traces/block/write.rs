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
//! The string columns come last, in the layout of [`metadata`](crate::event_columns::metadata).
//!
//! A block in memory has an empty context frame, because its index refers to the shared contexts.
//!
//! A parent is encoded as 0 for a root, 1 if it is not in the block, and otherwise as its distance in rows
//! plus one. A start is a zigzag delta from the parent's start, or from the earliest start if there is no
//! parent row. A row without column values holds a verbatim message in its remainder.

use std::sync::Arc;

use foldhash::HashMap;
use tricord_model::codec::Writer;
use tricord_model::logs::frame;
use tricord_model::{SpanRecord, TraceId};

use super::filter::BloomFilterBuilder;
use super::message::column;
use super::row_based::convert_row_based;
use super::rows::{SpanRow, SpanRows};
use super::{BoundaryFlags, SAMPLED_VERSION, SpanBlock, SpanContext, SpanHeader, VERSION, ZSTD_LEVEL};
use crate::Error;
use crate::codecs::integers::zigzag_encode;
use crate::event_columns::frame_builder::{Compression, FrameBuilder, byte_width};
use crate::event_columns::metadata;

/// The columns of a smaller block in memory are not compressed, because zstd has a fixed cost for each.
const MIN_COMPRESSED_BYTES: usize = 256 << 10;
/// A smaller block on disk consists mostly of names and values that its neighbors also have. It is left to RocksDB,
/// which compresses adjacent blocks together.
const MIN_COMPRESSED_DISK_BYTES: usize = 16 << 10;
/// A zstd level without entropy coding. It removes the copies of a resource within a block, and RocksDB can still
/// match the remaining text with other blocks.
const MATCHES_ONLY_ZSTD_LEVEL: i32 = -1;

/// Parent code of a root span.
pub(super) const PARENT_NONE: u64 = 0;
/// Parent code of a span whose parent has no earlier row in the block.
pub(super) const PARENT_NOT_IN_BLOCK: u64 = 1;

/// An encoded span block and its Bloom filter. The filter is stored separately, so that a search can skip the
/// block.
pub(crate) struct EncodedBlock {
    pub(crate) block: Vec<u8>,
    pub(crate) filter: Vec<u8>,
}

/// The properties of a segment's block that are not part of its encoding.
pub(crate) struct BlockSummary {
    pub(super) contexts: Vec<Arc<SpanContext>>,
    /// The ascending positions of the traces that have an error span.
    pub(super) error_traces: Vec<u32>,
}

/// Where a block is kept.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BlockLocation {
    Memory,
    Disk,
}

/// The spans of one block, grouped by trace.
pub(crate) struct BlockRows<'a> {
    pub(super) source: &'a SpanRows,
    pub(super) traces: Vec<&'a [SpanRow]>,
    pub(super) boundary: BoundaryFlags,
}

/// Encodes spans as a block. The spans of each trace must be adjacent.
pub(crate) fn encode(spans: &[SpanRecord], boundary: BoundaryFlags) -> Result<EncodedBlock, Error> {
    encode_sampled(spans, boundary, &|_| 1)
}

/// Like [`encode`], but also stores the sampling weight of each trace.
pub(crate) fn encode_sampled(
    spans: &[SpanRecord],
    boundary: BoundaryFlags,
    weight_of: &dyn Fn(&TraceId) -> u32,
) -> Result<EncodedBlock, Error> {
    let mut source = SpanRows::default();
    source.add_records(spans)?;
    for trace in source.rows.chunk_by_mut(|a, b| a.trace_id == b.trace_id) {
        trace.sort_by_key(SpanRow::sort_key);
    }

    let rows = BlockRows { source: &source, traces: source.traces().collect(), boundary };
    let weights: Vec<u32> = rows.trace_ids().map(|id| weight_of(&id)).collect();
    Ok(rows.write(BlockLocation::Disk, &weights).0)
}

/// Encodes a block again, with columns for all spans and with a Bloom filter. The traces keep their order.
pub(crate) fn convert(block: &[u8]) -> Result<EncodedBlock, Error> {
    if let Some(converted) = convert_row_based(block)? {
        return Ok(converted);
    }

    let block = SpanBlock::read(block)?;
    let boundary = block.boundary();
    let weights = HashMap::from_iter(block.traces(block.rows()).iter().map(|trace| (trace.id, trace.weight)));
    encode_sampled(&block.into_spans()?, boundary, &|id| weights.get(id).copied().unwrap_or(1))
}

impl BlockRows<'_> {
    /// Returns the trace IDs, in the order of their positions in the block.
    pub(crate) fn trace_ids(&self) -> impl Iterator<Item = TraceId> {
        self.traces.iter().map(|trace| trace[0].trace_id)
    }

    /// Returns the IDs of the traces that start in this block.
    pub(crate) fn new_trace_ids(&self) -> impl Iterator<Item = TraceId> {
        self.trace_ids().skip(usize::from(self.boundary.continues_previous))
    }

    /// Encodes the block for the disk.
    pub(crate) fn encode(&self) -> EncodedBlock {
        self.write(BlockLocation::Disk, &[]).0
    }

    /// Encodes the block for a segment.
    pub(crate) fn encode_in_memory(&self) -> (EncodedBlock, BlockSummary) {
        let (encoded, contexts) = self.write(BlockLocation::Memory, &[]);

        let has_error =
            |trace: &u32| self.traces[*trace as usize].iter().any(|row| self.source.is_error(row));
        let error_traces = (0..self.traces.len() as u32).filter(has_error).collect();
        (encoded, BlockSummary { contexts, error_traces })
    }

    fn write(&self, location: BlockLocation, weights: &[u32]) -> (EncodedBlock, Vec<Arc<SpanContext>>) {
        let (rows, parents) = tree_order(&self.traces);
        let mut headers: Vec<SpanHeader> = rows.iter().map(|row| row.header).collect();
        let contexts = renumber_contexts(&mut headers, &self.source.contexts);

        let min_start_ns = headers.iter().map(|header| header.start_ns).min().unwrap_or(0);
        let mut block = self.encode_preamble(&headers, min_start_ns, weights);
        let header_frame = self.encode_headers(&headers, &parents, min_start_ns);
        let ids = self.encode_ids(&headers, &parents);

        let min_compressed_bytes = match location {
            BlockLocation::Memory => MIN_COMPRESSED_BYTES,
            BlockLocation::Disk => MIN_COMPRESSED_DISK_BYTES,
        };
        let is_small = rows.iter().map(|row| row.bytes).sum::<usize>() < min_compressed_bytes;
        let compression = if is_small { Compression::None } else { Compression::Zstd };

        match location {
            BlockLocation::Memory => {
                for content in [&header_frame.bytes[..], &ids, &[]] {
                    frame::write_uncompressed(content, &mut block);
                }
            }
            BlockLocation::Disk => {
                let encoded_contexts: Vec<&[u8]> =
                    contexts.iter().map(|context| &context.encoded[..]).collect();
                let level = if is_small { MATCHES_ONLY_ZSTD_LEVEL } else { ZSTD_LEVEL };
                header_frame.write_with(compression, &mut block);
                frame::write(level, &ids, &mut block);
                frame::write(level, &encoded_contexts.concat(), &mut block);
            }
        }

        let mut filter = BloomFilterBuilder::default();
        contexts.iter().for_each(|context| filter.add_context(context));
        let remainders = rows.iter().map(|row| self.source.remainder(row));
        remainders
            .filter(|remainder| !remainder.is_empty())
            .for_each(|remainder| filter.add_remainder(remainder));

        let remainder_compression = match location {
            BlockLocation::Memory => Compression::Zstd,
            BlockLocation::Disk => compression,
        };
        self.write_remainders(&rows, remainder_compression, &mut block);
        self.write_columns(&rows, compression, &mut filter, &mut block);
        (EncodedBlock { block, filter: filter.finish() }, contexts)
    }

    fn encode_preamble(&self, headers: &[SpanHeader], min_start_ns: u64, weights: &[u32]) -> Vec<u8> {
        let max_start_ns = headers.iter().map(|header| header.start_ns).max().unwrap_or(0);
        let max_end_ns = headers.iter().map(|header| header.end_ns).max().unwrap_or(0);
        let is_sampled = weights.iter().any(|weight| *weight != 1);

        let mut preamble = Vec::new();
        let out = &mut Writer::new(&mut preamble);
        out.raw(&min_start_ns.to_le_bytes());
        out.raw(&max_start_ns.to_le_bytes());
        out.u8(if is_sampled { SAMPLED_VERSION } else { VERSION });
        out.raw(&max_end_ns.to_le_bytes());
        out.u8(u8::from(self.boundary.continues_previous) | u8::from(self.boundary.continues_in_next) << 1);

        // Older versions stored the Bloom filter here.
        out.bytes(&[]);
        if is_sampled {
            let mut bytes = Vec::new();
            weights.iter().for_each(|weight| Writer::new(&mut bytes).u64(u64::from(*weight)));
            out.bytes(&bytes);
        }
        preamble
    }

    fn encode_headers(
        &self,
        headers: &[SpanHeader],
        parents: &[Option<u32>],
        min_start_ns: u64,
    ) -> FrameBuilder {
        let mut content = FrameBuilder::default();
        let writer = &mut content.writer();
        writer.u64(self.traces.len() as u64);
        self.traces.iter().for_each(|trace| writer.u64(trace.len() as u64));

        let power = time_unit_power(headers);
        writer.u8(power as u8);
        writer.u64(min_start_ns);

        // Constant divisors compile to multiplications.
        let to_units = |ns: u64| match power {
            0 => ns,
            1 => ns / 1_000,
            _ => ns / 1_000_000,
        };
        let difference =
            |later, earlier| zigzag_encode(to_units(later).wrapping_sub(to_units(earlier)) as i64);
        let parent_code = |(row, parent): (usize, &Option<u32>)| match parent {
            Some(parent) => row as u64 - u64::from(*parent) + 1,
            None if headers[row].parent.is_none() => PARENT_NONE,
            None => PARENT_NOT_IN_BLOCK,
        };
        let start = |(header, parent): (&SpanHeader, &Option<u32>)| {
            difference(
                header.start_ns,
                parent.map_or(min_start_ns, |parent| headers[parent as usize].start_ns),
            )
        };

        let columns: [Vec<u64>; 4] = [
            parents.iter().enumerate().map(parent_code).collect(),
            headers.iter().zip(parents).map(start).collect(),
            headers.iter().map(|header| difference(header.end_ns, header.start_ns)).collect(),
            headers.iter().map(|header| u64::from(header.context)).collect(),
        ];
        for numbers in columns {
            let width = byte_width(&numbers);
            content.writer().u8(width);
            content.push_planes(&numbers, width);
        }
        content
    }

    fn encode_ids(&self, headers: &[SpanHeader], parents: &[Option<u32>]) -> Vec<u8> {
        let mut content = Vec::with_capacity(headers.len() * 12);
        self.trace_ids().for_each(|id| content.extend_from_slice(&id.0));
        headers.iter().for_each(|header| content.extend_from_slice(&header.id));

        let without_parent_row = headers.iter().zip(parents).filter(|(_, parent)| parent.is_none());
        content.extend(without_parent_row.filter_map(|(header, _)| header.parent).flatten());
        content
    }

    fn write_remainders(&self, rows: &[&SpanRow], compression: Compression, out: &mut Vec<u8>) {
        let mut lens = Vec::with_capacity(rows.len());
        rows.iter().for_each(|row| Writer::new(&mut lens).u64(self.source.remainder(row).len() as u64));

        let mut content = FrameBuilder::default();
        content.writer().bytes(&lens);
        rows.iter().for_each(|row| content.bytes.extend_from_slice(self.source.remainder(row)));
        content.write_with(compression, out);
    }

    /// Appends the string columns, and adds the attributes to `filter`.
    fn write_columns(
        &self,
        rows: &[&SpanRow],
        compression: Compression,
        filter: &mut BloomFilterBuilder,
        out: &mut Vec<u8>,
    ) {
        // The block stores only the names that its rows use.
        let all_names = self.source.column_names();
        let mut name_indexes: Vec<Option<u32>> = vec![None; all_names.len()];
        let mut names: Vec<String> = Vec::new();
        for row in rows {
            for (name, _) in self.source.values(row) {
                name_indexes[name as usize].get_or_insert_with(|| {
                    names.push(all_names[name as usize].clone());
                    names.len() as u32 - 1
                });
            }
        }

        let name_indexes = name_indexes.as_slice();
        let row_values = rows.iter().copied().map(|row| {
            self.source.values(row).map(move |(name, text)| (name_indexes[name as usize].unwrap_or(0), text))
        });
        metadata::write(compression, &names, row_values, out, &mut |index, column_values| {
            let (letter, key) = names[index].split_at(1);
            match letter.as_bytes()[0] {
                column::TEXT => filter.add_strings(key, column_values),
                column::OTHER => filter.add(key, None),
                _ => {}
            }
        });
    }
}

/// Returns the contexts that `headers` use, and makes the headers refer to that list.
fn renumber_contexts(headers: &mut [SpanHeader], all: &[Arc<SpanContext>]) -> Vec<Arc<SpanContext>> {
    let mut numbers = vec![None; all.len()];
    let mut used = Vec::new();
    for header in headers {
        header.context = *numbers[header.context as usize].get_or_insert_with(|| {
            used.push(Arc::clone(&all[header.context as usize]));
            used.len() as u32 - 1
        });
    }
    used
}

/// The position of a span in the tree of its trace. The fields are indexes among the trace's spans, except for
/// `output_row`.
#[derive(Clone, Copy, Default)]
struct TreeNode {
    parent: Option<u32>,
    last_child: Option<u32>,
    previous_sibling: Option<u32>,
    output_row: Option<u32>,
}

/// Orders each trace depth-first, keeping the order of siblings. Returns the rows and the parent row of each.
fn tree_order<'a>(traces: &[&'a [SpanRow]]) -> (Vec<&'a SpanRow>, Vec<Option<u32>>) {
    let mut rows = Vec::new();
    let mut parents = Vec::new();
    let mut by_id: Vec<(u64, u32)> = Vec::new();
    let mut nodes: Vec<TreeNode> = Vec::new();
    let mut stack: Vec<u32> = Vec::new();

    for trace in traces {
        by_id.clear();
        by_id.extend(trace.iter().map(|row| u64::from_ne_bytes(row.header.id)).zip(0..));
        by_id.sort_unstable();

        nodes.clear();
        nodes.resize(trace.len(), TreeNode::default());
        for (index, SpanRow { header, .. }) in trace.iter().enumerate() {
            let Some(parent_id) = header.parent.filter(|id| *id != header.id).map(u64::from_ne_bytes) else {
                continue;
            };
            let found = by_id.get(by_id.partition_point(|(id, _)| *id < parent_id));
            if let Some((_, parent)) = found.filter(|(id, _)| *id == parent_id) {
                nodes[index].parent = Some(*parent);
                nodes[index].previous_sibling = nodes[*parent as usize].last_child.replace(index as u32);
            }
        }

        // The spans that no root reaches have cyclic parent references, and come last.
        let latest_first = (0..trace.len() as u32).rev();
        stack.extend(latest_first.clone());
        stack.extend(latest_first.filter(|index| nodes[*index as usize].parent.is_none()));

        while let Some(index) = stack.pop() {
            let node = nodes[index as usize];
            if node.output_row.is_none() {
                nodes[index as usize].output_row = Some(rows.len() as u32);
                rows.push(&trace[index as usize]);
                parents.push(node.parent.and_then(|parent| nodes[parent as usize].output_row));
                stack.extend(std::iter::successors(node.last_child, |child| {
                    nodes[*child as usize].previous_sibling
                }));
            }
        }
    }
    (rows, parents)
}

/// Returns the highest power of 1,000 that divides all times, up to 2 (milliseconds).
fn time_unit_power(rows: &[SpanHeader]) -> u32 {
    let divides_all =
        |unit| rows.iter().all(|row| row.start_ns.is_multiple_of(unit) && row.end_ns.is_multiple_of(unit));
    u32::from(divides_all(1_000)) + u32::from(divides_all(1_000_000))
}
