//! The forms in which trace queries receive stored data.

use std::ops::ControlFlow;

use tricord_model::SpanRecord;
use xxhash_rust::xxh3::xxh3_128;

use super::block::SpanBlock;
use super::rollup::{RollupGroup, SpanRollup};
use crate::Error;

/// A batch of spans in its stored form.
pub enum SpanBatch<'a> {
    /// Decoded spans, grouped by trace. They come from write buffers, or remain after deduplication.
    Records(&'a [SpanRecord]),
    /// The selected rows of a columnar block.
    Block(Box<SpanBlock<'a>>),
    /// Span counts only.
    Rollup(&'a SpanRollup),
}

/// Spans that start in the scanned range and are in no other batch of the scan.
pub enum DistinctSpans<'a> {
    /// Decoded spans, whose tail sampling weight is 1.
    Records(Vec<&'a SpanRecord>),
    /// The selected rows of a block.
    Block(Box<SpanBlock<'a>>),
    /// The counts of spans that all have a weight of 1. An empty service name means that there is none.
    Counts(Vec<&'a RollupGroup>),
    /// Like [`DistinctSpans::Counts`], but computed from the spans instead of a stored roll-up.
    DerivedCounts(Vec<&'a RollupGroup>),
}

/// Receives the spans of [`crate::StoreReader::scan_distinct_spans`].
pub trait DistinctSpansVisitor {
    /// Returns the inclusive range of start times to scan, in nanoseconds. It may narrow during the scan.
    fn time_range(&self) -> (u64, u64);

    /// Returns whether the scan starts with the oldest window rather than the newest.
    fn prefers_oldest(&self) -> bool;

    /// Receives a batch and returns whether to continue.
    ///
    /// # Errors
    /// Any error aborts the scan.
    fn visit(&mut self, spans: DistinctSpans<'_>) -> Result<ControlFlow<()>, Error>;
}

/// Receives a resource and a scope.
pub type ContextVisitor<'v> = &'v mut dyn FnMut(RawMessageRef<'_>, RawMessageRef<'_>);

/// An encoded resource or scope with its hash. The same few messages recur often, and the hash lets callers
/// skip them.
#[derive(Clone, Copy, Debug)]
pub struct RawMessageRef<'a> {
    /// The protobuf message.
    pub bytes: &'a [u8],
    /// The 128-bit XXH3 hash of `bytes`.
    pub hash: u128,
}

impl<'a> From<&'a [u8]> for RawMessageRef<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        Self { bytes, hash: xxh3_128(bytes) }
    }
}
