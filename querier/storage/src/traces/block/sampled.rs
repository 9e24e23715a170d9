//! Applies sampling decisions to span blocks.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use tricord_model::{SpanRecord, TraceId};

use super::super::flush::sort_spans;
use super::super::{Sampling, spans};
use super::{Cut, Encoded, SpanBlock, encode_sampled};
use crate::Error;

/// Collects the spans that sampling retains from consecutive blocks.
#[derive(Default)]
pub(crate) struct Left {
    /// The spans of each trace, in order of first appearance.
    traces: Vec<(TraceId, Vec<SpanRecord>)>,
    places: HashMap<TraceId, u32, RandomState>,
    /// The sampling weight of each trace.
    counts: HashMap<TraceId, u32, RandomState>,
    cut: Cut,
    /// Approximate uncompressed size of the retained spans.
    pub(crate) bytes: usize,
    /// The number of spans that sampling dropped.
    pub(crate) left_out: u64,
}

impl Left {
    /// Adds the retained spans of the next block.
    pub(crate) fn add(&mut self, block: &[u8], sampling: &Sampling) -> Result<(), Error> {
        let (spans, cut, before) = match spans::is_older(block) {
            true => (spans::decode(block)?, Cut::MAYBE, HashMap::default()),
            false => {
                let (mut opened, mut spans) = (SpanBlock::read(block)?, Vec::new());
                opened.spans(0..opened.rows(), &mut spans)?;
                let counts = opened.counts().unwrap_or_default().iter().copied();
                let ids = opened.traces().iter().map(|(id, _)| *id);
                (spans, opened.cut(), ids.zip(counts).collect::<HashMap<_, _, RandomState>>())
            }
        };
        let ends = [spans.first(), spans.last()].map(|span| span.map(|span| span.trace_id));
        let is_first = self.traces.is_empty();
        for span in spans {
            let count = sampling.count(&span.trace_id, span.start_ms());
            if count == 0 {
                self.left_out += 1;
                continue;
            }
            self.bytes += spans::size(&span);
            let count = count.saturating_mul(before.get(&span.trace_id).copied().unwrap_or(1));
            self.counts.entry(span.trace_id).or_insert(count);
            let place = *self.places.entry(span.trace_id).or_insert_with(|| {
                self.traces.push((span.trace_id, Vec::new()));
                self.traces.len() as u32 - 1
            });
            self.traces[place as usize].1.push(span);
        }
        // A boundary flag stays set only if the trace at that boundary was retained.
        let id = |end: Option<&(TraceId, Vec<SpanRecord>)>| end.map(|(id, _)| *id);
        if is_first {
            self.cut.before = cut.before && ends[0].is_some() && id(self.traces.first()) == ends[0];
        }
        self.cut.behind = cut.behind && ends[1].is_some() && id(self.traces.last()) == ends[1];
        Ok(())
    }

    /// Returns whether no spans were retained.
    pub(crate) fn is_empty(&self) -> bool {
        self.traces.is_empty()
    }

    /// Returns the trace that may continue in the next block.
    pub(crate) fn goes_on(&self) -> Option<TraceId> {
        self.traces.last().filter(|_| self.cut.behind).map(|(id, _)| *id)
    }

    /// Records and returns whether the first trace is `previous_trace`, the trace that continues from the
    /// previous block.
    pub(crate) fn set_begun(&mut self, before: Option<TraceId>) -> bool {
        self.cut.before = before.is_some() && self.ids().next() == before;
        self.cut.before
    }

    /// Returns the IDs of the retained traces.
    pub(crate) fn ids(&self) -> impl Iterator<Item = TraceId> {
        self.traces.iter().map(|(id, _)| *id)
    }

    /// Encodes the retained spans as one block. Also returns the number of duplicates removed.
    pub(crate) fn encode(&mut self) -> Result<(Encoded, u64), Error> {
        let (mut all, mut twice) = (Vec::new(), 0);
        for (_, spans) in &mut self.traces {
            let before = spans.len();
            // Combining blocks may have brought duplicates together. Sorting removes them.
            sort_spans(spans);
            twice += (before - spans.len()) as u64;
            all.append(spans);
        }
        let count = |id: &TraceId| self.counts.get(id).copied().unwrap_or(1);
        Ok((encode_sampled(&all, self.cut, &count)?, twice))
    }
}

/// Re-encodes a block with only the retained traces and their weights. Returns `None` if sampling drops all
/// traces.
pub(crate) fn sampled(block: &[u8], sampling: &Sampling) -> Result<Option<Vec<u8>>, Error> {
    let mut left = Left::default();
    left.add(block, sampling)?;
    if left.is_empty() { Ok(None) } else { left.encode().map(|(encoded, _)| Some(encoded.block)) }
}
