//! Parses the preamble and the header frame of a span block.

use std::ops::Range;
use std::sync::Arc;

use tricord_model::codec::Reader;
use tricord_model::logs::frame::{self, EncodedFrame};

use super::write::{PARENT_NONE, PARENT_NOT_IN_BLOCK};
use super::{BOUNDS_BYTES, BoundaryFlags, SAMPLED_VERSION, SpanContext, VERSION};
use crate::Error;
use crate::codecs::integers::zigzag_decode;
use crate::event_columns::byte_planes::BytePlanes;
use crate::event_columns::metadata::MetadataLayout;

pub(super) fn malformed_block() -> Error {
    Error::corrupt("malformed span block")
}

/// The fields that precede the frames of a block.
pub(super) struct BlockPreamble<'a> {
    pub(super) boundary: BoundaryFlags,
    pub(super) weights: &'a [u8],
}

/// Returns the preamble and a reader positioned at the first frame.
pub(super) fn read_preamble(block: &[u8]) -> Result<(BlockPreamble<'_>, Reader<'_>), Error> {
    let mut input = Reader::new(block.get(BOUNDS_BYTES..).ok_or_else(malformed_block)?);
    let version = input.u8()?;
    if ![VERSION, SAMPLED_VERSION].contains(&version) {
        return Err(Error::corrupt(
            "span block has an unknown version; it may have been written by a newer release",
        ));
    }
    input.raw(8)?;
    let flags = input.u8()?;
    let boundary = BoundaryFlags { continues_previous: flags & 1 == 1, continues_in_next: flags & 2 == 2 };
    // Skip the inline Bloom filter. Only older versions wrote one, in an incompatible format. It now has its
    // own key.
    input.bytes()?;
    let weights = if version == SAMPLED_VERSION { input.bytes()? } else { &[] };
    Ok((BlockPreamble { boundary, weights }, input))
}

/// Returns whether the last trace of a block in any format may continue in the next block.
pub(crate) fn may_continue_in_next(block: &[u8]) -> bool {
    read_preamble(block).ok().is_none_or(|(preamble, _)| preamble.boundary.continues_in_next)
}

/// Decodes only the resources and scopes of a block.
pub(crate) fn decode_contexts(block: &[u8]) -> Result<Vec<Arc<SpanContext>>, Error> {
    let (_, mut input) = read_preamble(block)?;
    EncodedFrame::skip(&mut input)?;
    EncodedFrame::skip(&mut input)?;
    SpanContext::intern_all(&frame::read(&mut input)?)
}

/// Returns the number of spans in a block.
pub(crate) fn span_count(block: &[u8]) -> Result<usize, Error> {
    let (_, mut input) = read_preamble(block)?;
    Ok(HeaderLayout::read(&frame::read(&mut input)?)?.rows)
}

/// Returns whether any row of a block has no column values.
pub(crate) fn may_have_verbatim_rows(block: &[u8]) -> Result<bool, Error> {
    let (_, mut input) = read_preamble(block)?;
    for _ in 0..4 {
        EncodedFrame::skip(&mut input)?;
    }
    Ok(MetadataLayout::read(&mut input, span_count(block)?)?.may_have_empty_row())
}

/// The fields of the header frame, and the locations of its integer columns.
pub(super) struct HeaderLayout {
    /// The end row of each trace.
    trace_ends: Vec<u32>,
    pub(super) rows: usize,
    /// All times are multiples of this number of nanoseconds.
    pub(super) unit: u64,
    pub(super) min_start_ns: u64,
    pub(super) parents: BytePlanes,
    pub(super) starts: BytePlanes,
    pub(super) durations: BytePlanes,
    pub(super) contexts: BytePlanes,
}

impl HeaderLayout {
    pub(super) fn read(content: &[u8]) -> Result<Self, Error> {
        let input = &mut Reader::new(content);
        let trace_count = input.count(1)?;
        let mut trace_ends = Vec::with_capacity(trace_count);
        let mut rows = 0usize;
        for _ in 0..trace_count {
            rows = rows.checked_add(input.u32()? as usize).ok_or_else(malformed_block)?;
            trace_ends.push(u32::try_from(rows).map_err(|_| malformed_block())?);
        }

        let unit = 1000u64.checked_pow(u32::from(input.u8()?)).ok_or_else(malformed_block)?;
        let min_start_ns = input.u64()?;
        let mut offset = content.len() - input.rest().len();
        let mut column = || -> Result<BytePlanes, Error> {
            let width = *content.get(offset).ok_or_else(malformed_block)?;
            offset += 1;
            BytePlanes::locate(&mut offset, content, rows, width)
        };
        let parents = column()?;
        let starts = column()?;
        let durations = column()?;
        let contexts = column()?;
        if offset != content.len() {
            return Err(malformed_block());
        }

        Ok(Self { trace_ends, rows, unit, min_start_ns, parents, starts, durations, contexts })
    }

    pub(super) fn trace_count(&self) -> usize {
        self.trace_ends.len()
    }

    /// Returns the rows of the trace at a position.
    pub(super) fn trace_rows(&self, trace: u32) -> Range<usize> {
        let start = trace.checked_sub(1).map_or(0, |previous| self.trace_ends[previous as usize]);
        start as usize..self.trace_ends[trace as usize] as usize
    }

    /// Iterates over the rows of the traces at ascending positions, with one range for adjacent traces.
    pub(super) fn trace_runs(&self, traces: &[u32]) -> impl Iterator<Item = Range<usize>> {
        let runs = traces.chunk_by(|trace, next| trace + 1 == *next);
        runs.map(|run| self.trace_rows(run[0]).start..self.trace_rows(run[run.len() - 1]).end)
    }

    /// Returns the rows of the traces at ascending positions.
    pub(super) fn rows_of_traces(&self, traces: &[u32]) -> Vec<u32> {
        let mut rows = Vec::with_capacity(self.trace_runs(traces).map(|run| run.len()).sum());
        self.trace_runs(traces).for_each(|run| rows.extend(run.start as u32..run.end as u32));
        rows
    }

    /// Iterates over the traces that have any of the ascending `rows`: the position of each, and the indexes of its rows
    /// in `rows`.
    pub(super) fn split_by_trace(&self, rows: &[u32]) -> impl Iterator<Item = (u32, Range<usize>)> {
        let mut position = rows.first().map_or(0, |row| self.trace_ends.partition_point(|end| end <= row));
        let mut start = 0;

        std::iter::from_fn(move || {
            let first_row = *rows.get(start)?;
            position += self.trace_ends[position..].iter().take_while(|end| **end <= first_row).count();
            let end_row = self.trace_ends[position];

            // Lists often have all remaining rows of a trace.
            let max_len = (end_row - first_row) as usize;
            let len = match rows.get(start + max_len - 1) {
                Some(row) if *row < end_row => max_len,
                _ => rows[start..].iter().take_while(|row| **row < end_row).count(),
            };
            start += len;
            Some((position as u32, start - len..start))
        })
    }

    /// Decodes the start time of each span, in nanoseconds.
    pub(super) fn start_times(&self, content: &[u8]) -> Result<Vec<u64>, Error> {
        let mut times = self.starts.to_vec(content);
        for (row, parent) in self.parents.to_vec(content).into_iter().enumerate() {
            let base_ns = match parent {
                PARENT_NONE | PARENT_NOT_IN_BLOCK => self.min_start_ns,
                distance => times[row.checked_sub(distance as usize - 1).ok_or_else(malformed_block)?],
            };
            times[row] = base_ns.wrapping_add((zigzag_decode(times[row]) as u64).wrapping_mul(self.unit));
        }
        Ok(times)
    }
}
