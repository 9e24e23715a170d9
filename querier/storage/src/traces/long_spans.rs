//! Index of spans that last longer than [`TRACE_REACH_NS`].
//!
//! Spans are stored by start time, and queries search for the rest of a trace only within [`TRACE_REACH_NS`]
//! of their time range. This index finds the traces that extend further without reading older blocks. Most
//! generations have no entries, and the read cache records which generations do, so the usual cost of a query
//! is one cache lookup per shard.

use std::collections::BTreeMap;

use tricord_model::TraceId;

use crate::Error;
use crate::generation::GenerationReader;
use crate::keys::{self, KeySection};

/// How far before and after a time range to search for the rest of a trace, in nanoseconds. Longer traces are
/// rare, and reading all windows for every candidate trace would be too expensive.
pub const TRACE_REACH_NS: u64 = 3_600_000_000_000;

/// Maps each trace ID to the earliest start and the latest end of the trace's long spans, in nanoseconds.
pub type LongTraces = BTreeMap<TraceId, (u64, u64)>;

/// An index entry. The key holds the fields in this order, with big-endian times, and the value is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LongSpan {
    pub(crate) end_ns: u64,
    pub(crate) start_ns: u64,
    pub(crate) trace_id: TraceId,
}

impl LongSpan {
    /// Returns the entry for a span, or `None` if the span is not long.
    pub(super) fn new(trace_id: TraceId, start_ns: u64, end_ns: u64) -> Option<Self> {
        (end_ns.saturating_sub(start_ns) > TRACE_REACH_NS).then_some(Self { end_ns, start_ns, trace_id })
    }

    /// Returns the key under the prefix of a tenant.
    pub(super) fn key(&self, prefix: &[u8]) -> Vec<u8> {
        let mut key = keys::section(prefix, KeySection::LongSpans);
        key.extend_from_slice(&self.end_ns.to_be_bytes());
        key.extend_from_slice(&self.start_ns.to_be_bytes());
        key.extend_from_slice(&self.trace_id.0);
        key
    }

    /// Parses the part of a key that follows the section.
    fn parse(suffix: &[u8]) -> Option<Self> {
        let (end, rest) = suffix.split_first_chunk::<8>()?;
        let (start, id) = rest.split_first_chunk::<8>()?;
        let trace_id = TraceId(id.try_into().ok()?);
        Some(Self { end_ns: u64::from_be_bytes(*end), start_ns: u64::from_be_bytes(*start), trace_id })
    }

    /// Returns whether the span overlaps the range and extends beyond it.
    pub(crate) fn crosses(&self, (start_ns, end_ns): (u64, u64)) -> bool {
        let overlaps = self.start_ns <= end_ns && self.end_ns >= start_ns;
        overlaps && (self.start_ns < start_ns || self.end_ns > end_ns)
    }
}

impl GenerationReader<'_> {
    /// Visits the long spans that end at or after `min_end_ns`, until `visit` returns `false`.
    pub(crate) fn scan_long_spans(
        &self,
        min_end_ns: u64,
        visit: &mut dyn FnMut(LongSpan) -> bool,
    ) -> Result<(), Error> {
        let section = keys::section(self.prefix(), KeySection::LongSpans);
        let mut from = section.clone();
        from.extend_from_slice(&min_end_ns.to_be_bytes());
        self.scan(keys::INDEX, &from, &keys::prefix_end(&section), &mut |key, _| match key
            .get(section.len()..)
            .and_then(LongSpan::parse)
        {
            Some(long_span) => Ok(visit(long_span)),
            None => Err(Error::corrupt("malformed key in the index of long spans")),
        })
    }
}
