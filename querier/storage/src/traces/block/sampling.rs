//! Applies sampling decisions to span blocks.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use tricord_model::{SpanRecord, TraceId};

use super::super::spans::{self, StoredBlock, sort_spans};
use super::{BoundaryFlags, EncodedBlock, encode_sampled};
use crate::Error;
use crate::tombstone::PendingSampling;

/// Collects the spans that sampling retains from consecutive blocks.
#[derive(Default)]
pub(crate) struct RetainedSpans {
    /// The spans of each trace, in order of first appearance.
    traces: Vec<(TraceId, Vec<SpanRecord>)>,
    trace_indexes: HashMap<TraceId, u32, RandomState>,
    /// The sampling weight of each trace.
    weights: HashMap<TraceId, u32, RandomState>,
    boundary: BoundaryFlags,
    /// Approximate uncompressed size of the retained spans.
    pub(crate) bytes: usize,
    /// The number of spans that sampling dropped.
    pub(crate) dropped_spans: u64,
}

impl RetainedSpans {
    /// Adds the retained spans of the next block.
    pub(crate) fn add_block(
        &mut self,
        block: StoredBlock<'_>,
        sampling: &PendingSampling,
    ) -> Result<(), Error> {
        let block = block.open()?;
        let boundary = block.boundary();
        let weights = block.traces(block.rows()).into_iter().map(|trace| (trace.id, trace.weight));
        let previous_weights: HashMap<_, _, RandomState> = weights.collect();
        let spans = block.into_spans()?;

        let boundary_ids = [spans.first(), spans.last()].map(|span| span.map(|span| span.trace_id));
        let is_first = self.traces.is_empty();
        for span in spans {
            let weight = sampling.weight(&span.trace_id, span.start_ms());
            if weight == 0 {
                self.dropped_spans += 1;
                continue;
            }

            self.bytes += spans::estimated_size(&span);
            let weight = weight.saturating_mul(previous_weights.get(&span.trace_id).copied().unwrap_or(1));
            self.weights.entry(span.trace_id).or_insert(weight);
            let index = *self.trace_indexes.entry(span.trace_id).or_insert_with(|| {
                self.traces.push((span.trace_id, Vec::new()));
                self.traces.len() as u32 - 1
            });
            self.traces[index as usize].1.push(span);
        }

        // A boundary flag stays set only if the trace at that boundary was retained.
        let id = |end: Option<&(TraceId, Vec<SpanRecord>)>| end.map(|(id, _)| *id);
        if is_first {
            self.boundary.continues_previous = boundary.continues_previous
                && boundary_ids[0].is_some()
                && id(self.traces.first()) == boundary_ids[0];
        }
        self.boundary.continues_in_next = boundary.continues_in_next
            && boundary_ids[1].is_some()
            && id(self.traces.last()) == boundary_ids[1];
        Ok(())
    }

    /// Returns whether no spans were retained.
    pub(crate) fn is_empty(&self) -> bool {
        self.traces.is_empty()
    }

    /// Returns the trace that may continue in the next block.
    pub(crate) fn continuing_trace(&self) -> Option<TraceId> {
        self.traces.last().filter(|_| self.boundary.continues_in_next).map(|(id, _)| *id)
    }

    /// Records and returns whether the first trace is `previous_trace`, the trace that continues from the
    /// previous block.
    pub(crate) fn link_to_previous(&mut self, previous_trace: Option<TraceId>) -> bool {
        self.boundary.continues_previous =
            previous_trace.is_some() && self.trace_ids().next() == previous_trace;
        self.boundary.continues_previous
    }

    /// Returns the IDs of the retained traces.
    pub(crate) fn trace_ids(&self) -> impl Iterator<Item = TraceId> {
        self.traces.iter().map(|(id, _)| *id)
    }

    /// Encodes the retained spans as one block. Also returns the number of duplicates removed.
    pub(crate) fn encode(&mut self) -> Result<(EncodedBlock, u64), Error> {
        let mut all = Vec::new();
        let mut duplicates = 0;
        for (_, spans) in &mut self.traces {
            let len_before = spans.len();
            // Combining blocks may have brought duplicates together. Sorting removes them.
            sort_spans(spans);
            duplicates += (len_before - spans.len()) as u64;
            all.append(spans);
        }
        let weight = |id: &TraceId| self.weights.get(id).copied().unwrap_or(1);
        Ok((encode_sampled(&all, self.boundary, &weight)?, duplicates))
    }
}

/// Re-encodes a block with only the retained traces and their weights. Returns `None` if sampling drops all
/// traces.
pub(crate) fn apply_sampling(
    block: StoredBlock<'_>,
    sampling: &PendingSampling,
) -> Result<Option<Vec<u8>>, Error> {
    let mut retained = RetainedSpans::default();
    retained.add_block(block, sampling)?;
    if retained.is_empty() { Ok(None) } else { retained.encode().map(|(encoded, _)| Some(encoded.block)) }
}
