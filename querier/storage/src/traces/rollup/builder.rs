//! Counts spans into a roll-up.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use tricord_model::protobuf::{self, ProtoFields};
use tricord_model::{SpanRecord, TraceId, span_weight};

use super::{NANOS_PER_SECOND, RollupGroup, RollupKey, SpanRollup, service_name};

/// The ID of the empty string, which is not in the hash table.
const EMPTY_STRING_ID: u32 = u32::MAX;

/// The fields of a span message that roll-ups use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RollupFields<'a> {
    /// A subslice of the message, or empty if the name is missing or is not valid UTF-8.
    pub(crate) name: &'a str,
    pub(crate) kind: u64,
    pub(crate) status: u64,
    pub(crate) is_root: bool,
    /// The number of spans that this span represents after head sampling.
    pub(crate) weight: u64,
}

impl<'a> RollupFields<'a> {
    pub(crate) fn parse(message: &'a [u8], trace_id: &TraceId) -> Self {
        let mut name = &[][..];
        let mut kind = 0;
        let mut status = 0;
        let mut parent = &[][..];
        let mut trace_state = &[][..];
        // As usual in protobuf, the last occurrence of a field wins.
        for (field, wire) in ProtoFields(message) {
            match field {
                3 => trace_state = wire.bytes(),
                4 => parent = wire.bytes(),
                5 => name = wire.bytes(),
                6 => kind = wire.number(),
                15 => status = protobuf::number(wire.bytes(), 3),
                _ => {}
            }
        }

        let weight = match trace_state {
            [] => 1,
            trace_state => {
                std::str::from_utf8(trace_state).map_or(1, |trace_state| span_weight(trace_id, trace_state))
            }
        };
        let is_root = parent.len() != 8 || parent.iter().all(|byte| *byte == 0);
        Self { name: std::str::from_utf8(name).unwrap_or_default(), kind, status, is_root, weight }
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
        Self { rollup, group_indexes: HashMap::default(), string_ids: HashMap::default() }
    }
}

impl RollupBuilder {
    /// Counts a span.
    pub(crate) fn add(&mut self, span: &SpanRecord) {
        let fields = RollupFields::parse(&span.span, &span.trace_id);
        self.count(service_name(&span.resource), &fields, span.start_ns, span.end_ns);
    }

    /// Counts a span that is already parsed.
    pub(crate) fn count(&mut self, service: &str, fields: &RollupFields<'_>, start_ns: u64, end_ns: u64) {
        let RollupFields { name, kind, status, is_root, weight } = *fields;
        let duration_log2 = duration_log2(end_ns.saturating_sub(start_ns));
        let interned = InternedKey {
            service: self.intern(service),
            name: self.intern(name),
            kind,
            status,
            is_root,
            duration_log2,
        };

        let groups = &mut self.rollup.groups;
        let group_index = *self.group_indexes.entry(interned).or_insert_with(|| {
            let key = RollupKey { service: service.into(), name: name.into(), kind, status, is_root };
            groups.push(RollupGroup { key: key.into_owned(), duration_log2, cells: Vec::new() });
            groups.len() as u32 - 1
        });

        let cells = &mut groups[group_index as usize].cells;
        let end_s = start_ns.div_ceil(NANOS_PER_SECOND);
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
        if text.is_empty() {
            return EMPTY_STRING_ID;
        }
        if let Some(id) = self.string_ids.get(text) {
            return *id;
        }
        let id = self.string_ids.len() as u32;
        self.string_ids.insert(text.to_owned(), id);
        id
    }

    /// Returns the counts.
    pub(crate) fn into_rollup(self) -> SpanRollup {
        self.rollup
    }
}

/// Returns the bucket of a duration, which matches the buckets of metrics queries. See
/// [`RollupGroup::duration_log2`].
fn duration_log2(duration_ns: u64) -> u8 {
    match i64::try_from(duration_ns).unwrap_or(i64::MAX) {
        ..2 => 0,
        nanos => (nanos - 1).ilog2() as u8 + 1,
    }
}
