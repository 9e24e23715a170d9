//! Span roll-ups: span counts per time cell, grouped by the dimensions that most metrics queries use. Such
//! queries read the roll-ups instead of the spans. Each span is weighted to account for the spans that
//! upstream samplers dropped.
//!
//! If several generations of a window contain a span, only the roll-up of the first one counts it. Roll-ups
//! can therefore be summed.

mod builder;
mod dedup;
mod encoding;
mod levels;
mod merge;
#[cfg(test)]
mod tests;

use std::borrow::Cow;

use tricord_model::protobuf;

pub(crate) use builder::{RollupBuilder, RollupFields};
pub(crate) use dedup::ExistingSpans;
pub(crate) use levels::{
    EncodedLevels, FINEST_LEVEL, RollupMerger, decode_best_level, encode_levels, rollup_key,
};

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// The dimensions by which a roll-up groups spans, apart from duration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RollupKey<'a> {
    /// The `service.name` resource attribute, or empty if it is missing.
    pub service: Cow<'a, str>,
    /// The span name, or empty if the roll-up has no names.
    pub name: Cow<'a, str>,
    /// The OTLP span kind number.
    pub kind: u64,
    /// The OTLP status code.
    pub status: u64,
    /// Whether the spans have no parent.
    pub is_root: bool,
}

/// The counts of the spans that share a key and a duration bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RollupGroup {
    /// The dimensions of the spans.
    pub key: RollupKey<'static>,
    /// The duration bucket: the base-2 logarithm of the duration in nanoseconds, rounded up. 0 for durations
    /// below 2 ns.
    pub duration_log2: u8,
    /// The end of each cell in Unix seconds and the number of spans that started in it, in ascending order. A
    /// cell includes its end.
    pub cells: Vec<(u64, u64)>,
}

/// Span counts by group and time cell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpanRollup {
    /// The cell length in seconds.
    pub cell_s: u64,
    /// Whether spans are grouped by name.
    pub has_names: bool,
    /// The groups, in no particular order.
    pub groups: Vec<RollupGroup>,
}

/// The detail that a query needs from a roll-up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RollupResolution {
    /// A common divisor of all of the query's time boundaries, in nanoseconds.
    pub unit_ns: u64,
    /// Whether the query uses span names.
    pub needs_names: bool,
    /// Whether the query uses duration buckets. If not, the groups with the same key are concatenated in bucket 0,
    /// so their cells are unordered and may repeat.
    pub needs_durations: bool,
    /// The service, if the query selects exactly one.
    pub service: Option<String>,
}

impl RollupResolution {
    /// Returns whether a roll-up with cells of `cell_s` seconds, and with span names if `has_names`, has
    /// enough detail.
    fn is_satisfied_by(&self, (cell_s, has_names): (u64, bool)) -> bool {
        let cell_ns = cell_s.saturating_mul(NANOS_PER_SECOND);
        cell_ns > 0 && self.unit_ns.is_multiple_of(cell_ns) && (has_names || !self.needs_names)
    }
}

impl SpanRollup {
    /// Returns whether this roll-up can be reduced to cells of `cell_s` seconds, with span names if
    /// `has_names`.
    fn can_reduce_to(&self, (cell_s, has_names): (u64, bool)) -> bool {
        self.cell_s > 0 && cell_s.is_multiple_of(self.cell_s) && (self.has_names || !has_names)
    }

    /// Returns the total number of cells in all groups.
    #[must_use]
    pub fn cell_count(&self) -> usize {
        self.groups.iter().map(|group| group.cells.len()).sum()
    }
}

impl RollupKey<'_> {
    fn into_owned(self) -> RollupKey<'static> {
        let Self { service, name, kind, status, is_root } = self;
        let service = service.into_owned().into();
        let name = name.into_owned().into();
        RollupKey { service, name, kind, status, is_root }
    }
}

/// Returns the `service.name` of an encoded resource, or an empty string if it is missing.
pub(crate) fn service_name(resource: &[u8]) -> &str {
    let mut attributes = protobuf::messages(resource, 1);
    let found = attributes.find(|key_value| protobuf::text(key_value, 1) == "service.name");
    found.map_or("", |key_value| protobuf::text(protobuf::bytes(key_value, 2), 1))
}
