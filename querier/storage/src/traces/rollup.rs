//! Span roll-ups: span counts per time cell, grouped by the dimensions that most metrics queries use. Such
//! queries read the roll-ups instead of the spans. Each span is weighted to account for the spans that
//! upstream samplers dropped.
//!
//! If several generations of a window contain a span, only the roll-up of the first one counts it. Roll-ups
//! can therefore be summed.

mod dedup;
mod encoding;
mod levels;
mod merge;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::HashMap;

use bytes::Bytes;
use foldhash::fast::RandomState;
use tricord_model::protobuf::{self, ProtoFields};
use tricord_model::{SpanRecord, span_weight};

pub(crate) use dedup::ExistingSpans;
pub(crate) use levels::{FINEST_LEVEL, RollupMerger, encode_levels, rollup_key};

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

    /// Reduces the roll-up to `resolution`. Returns `None` if it does not have enough detail.
    #[must_use]
    pub(crate) fn project(&self, resolution: &RollupResolution) -> Option<Self> {
        let target = (resolution.unit_ns / NANOS_PER_SECOND, resolution.needs_names);
        let is_satisfied = resolution.is_satisfied_by((self.cell_s, self.has_names));
        is_satisfied.then(|| Self::merge([self], target, resolution.service.as_deref()))
    }

    /// Returns the total number of cells in all groups.
    #[must_use]
    pub fn cell_count(&self) -> usize {
        self.groups.iter().map(|group| group.cells.len()).sum()
    }
}

/// Builds a roll-up with one-second cells and span names.
#[derive(Clone, Debug)]
pub(crate) struct RollupBuilder {
    rollup: SpanRollup,
    /// The index of each group in `rollup.groups`.
    group_indexes: HashMap<InternedKey, u32, RandomState>,
    /// Interned service and span names.
    string_ids: HashMap<String, u32, RandomState>,
    /// The last resource and the ID of its service name. Consecutive spans usually share a resource.
    last_resource: Option<(Bytes, u32)>,
}

/// A group key with interned strings. Comparing the keys in the groups themselves would dominate the cost of
/// counting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct InternedKey {
    service: u32,
    name: u32,
    kind: u64,
    status: u64,
    is_root: bool,
    duration_log2: u8,
}

impl Default for RollupBuilder {
    fn default() -> Self {
        let rollup = SpanRollup { cell_s: 1, has_names: true, groups: Vec::new() };
        Self {
            rollup,
            group_indexes: HashMap::default(),
            string_ids: HashMap::default(),
            last_resource: None,
        }
    }
}

impl RollupBuilder {
    /// Counts a span.
    pub(crate) fn add(&mut self, span: &SpanRecord) {
        let (mut name, mut kind, mut status, mut parent, mut trace_state) = (&[][..], 0, 0, &[][..], &[][..]);
        // As usual in protobuf, the last occurrence of a field wins.
        for (field, wire) in ProtoFields(&span.span) {
            match field {
                3 => trace_state = wire.bytes(),
                4 => parent = wire.bytes(),
                5 => name = wire.bytes(),
                6 => kind = wire.number(),
                15 => status = protobuf::number(wire.bytes(), 3),
                _ => {}
            }
        }
        let name = std::str::from_utf8(name).unwrap_or_default();
        let weight = match trace_state {
            [] => 1,
            trace_state => std::str::from_utf8(trace_state)
                .map_or(1, |trace_state| span_weight(&span.trace_id, trace_state)),
        };
        let interned = InternedKey {
            service: self.intern_service(&span.resource),
            name: self.intern(name),
            kind,
            status,
            is_root: parent.len() != span.span_id.len() || parent.iter().all(|byte| *byte == 0),
            duration_log2: duration_log2(span),
        };
        let groups = &mut self.rollup.groups;
        let group_index = *self.group_indexes.entry(interned).or_insert_with(|| {
            let InternedKey { kind, status, is_root, duration_log2, .. } = interned;
            let key = RollupKey {
                service: service_name(&span.resource).into(),
                name: name.into(),
                kind,
                status,
                is_root,
            };
            groups.push(RollupGroup { key: key.into_owned(), duration_log2, cells: Vec::new() });
            groups.len() as u32 - 1
        });
        let (cells, end_s) =
            (&mut groups[group_index as usize].cells, span.start_ns.div_ceil(NANOS_PER_SECOND));
        // Most spans arrive soon after they start, so try the last cell first.
        match cells.last_mut() {
            Some((last, spans)) if *last == end_s => *spans = spans.saturating_add(weight),
            _ => match cells.binary_search_by_key(&end_s, |(end_s, _)| *end_s) {
                Ok(index) => cells[index].1 = cells[index].1.saturating_add(weight),
                Err(index) => cells.insert(index, (end_s, weight)),
            },
        }
    }

    /// Returns the ID of a string, assigning one if needed.
    fn intern(&mut self, text: &str) -> u32 {
        let next = self.string_ids.len() as u32;
        let existing = self.string_ids.get(text).copied();
        existing.unwrap_or_else(|| *self.string_ids.entry(text.to_owned()).or_insert(next))
    }

    /// Returns the ID of a resource's service name.
    fn intern_service(&mut self, resource: &Bytes) -> u32 {
        let address = |bytes: &Bytes| (bytes.as_ptr(), bytes.len());
        if let Some((last, id)) = &self.last_resource
            && address(last) == address(resource)
        {
            return *id;
        }
        let id = self.intern(service_name(resource));
        self.last_resource = Some((resource.clone(), id));
        id
    }

    /// Returns the counts so far.
    pub(crate) fn rollup(&self) -> &SpanRollup {
        &self.rollup
    }
}

impl RollupKey<'_> {
    fn into_owned(self) -> RollupKey<'static> {
        let Self { service, name, kind, status, is_root } = self;
        let (service, name) = (service.into_owned().into(), name.into_owned().into());
        RollupKey { service, name, kind, status, is_root }
    }
}

/// Returns the `service.name` of an encoded resource, or an empty string if it is missing.
pub(super) fn service_name(resource: &[u8]) -> &str {
    let mut attributes = protobuf::messages(resource, 1);
    let found = attributes.find(|key_value| protobuf::text(key_value, 1) == "service.name");
    found.map_or("", |key_value| protobuf::text(protobuf::bytes(key_value, 2), 1))
}

/// Returns a span's duration bucket, which matches the buckets of metrics queries. See
/// [`RollupGroup::duration_log2`].
fn duration_log2(span: &SpanRecord) -> u8 {
    match i64::try_from(span.end_ns.saturating_sub(span.start_ns)).unwrap_or(i64::MAX) {
        ..2 => 0,
        nanos => (nanos - 1).ilog2() as u8 + 1,
    }
}
