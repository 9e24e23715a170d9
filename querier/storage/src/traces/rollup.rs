//! Roll-ups: how many spans began in each second, by what most series ask of them. They answer such series without the spans.
//! A span counts for those, too, that samplers left out.
//!
//! A span that lies in several generations of a window is in the roll-up of the first one alone, so roll-ups add up.

mod encoding;
mod joined;
mod known;
mod levels;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::HashMap;

use bytes::Bytes;
use foldhash::fast::RandomState;
use tricord_model::protobuf::{self, Fields};
use tricord_model::{SpanRecord, span_weight};

pub(crate) use known::Known;
pub(crate) use levels::{FINEST, Sum, encode_all, key};

const SECOND_NS: u64 = 1_000_000_000;

/// What spans that count alike have in common.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Alike<'a> {
    /// The `service.name` of their resource; empty where it has none.
    pub service: Cow<'a, str>,
    /// Their name, where the roll-up tells it.
    pub name: Cow<'a, str>,
    /// Their kind, by its number in OTLP.
    pub kind: u64,
    /// The code of their status.
    pub status: u64,
    /// Whether they have no parent.
    pub is_root: bool,
}

/// Spans that count alike and took about as long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// What they have in common.
    pub of: Alike<'static>,
    /// The power of two up to which their duration goes, in nanoseconds; 0 for less than two.
    pub power: u8,
    /// Ends of cells, in seconds since 1970, and how many spans began within each; ascending. A span that began on an end
    /// belongs to that.
    pub cells: Vec<(u64, u64)>,
}

/// Counts of spans.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rollup {
    /// The length of its cells, in seconds.
    pub cell_s: u64,
    /// Whether it tells the names of spans.
    pub has_names: bool,
    /// The spans; the order says nothing.
    pub groups: Vec<Group>,
}

/// What a roll-up must tell for a series.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Detail {
    /// All times that matter are multiples of this, in nanoseconds.
    pub unit_ns: u64,
    /// Whether names are asked.
    pub names: bool,
    /// The service that is asked, where it is a single one.
    pub service: Option<String>,
}

impl Detail {
    /// Whether a roll-up with these cells and names tells it.
    fn is_told_by(&self, (cell_s, has_names): (u64, bool)) -> bool {
        let cell_ns = cell_s.saturating_mul(SECOND_NS);
        cell_ns > 0 && self.unit_ns.is_multiple_of(cell_ns) && (has_names || !self.names)
    }
}

impl Rollup {
    /// Whether it has all that one with these cells and names has.
    fn has(&self, (cell_s, has_names): (u64, bool)) -> bool {
        self.cell_s > 0 && cell_s.is_multiple_of(self.cell_s) && (self.has_names || !has_names)
    }

    /// What it tells of what is asked, and no more; nothing where that is too little.
    #[must_use]
    pub(crate) fn of(&self, asked: &Detail) -> Option<Self> {
        let detail = (asked.unit_ns / SECOND_NS, asked.names);
        let is_told = asked.is_told_by((self.cell_s, self.has_names));
        is_told.then(|| Self::joined([self], detail, asked.service.as_deref()))
    }

    /// How many cells there are.
    #[must_use]
    pub fn cells(&self) -> usize {
        self.groups.iter().map(|group| group.cells.len()).sum()
    }
}

/// A roll-up in the making, in all detail.
#[derive(Clone, Debug)]
pub(crate) struct Counter {
    rollup: Rollup,
    /// The places of groups.
    places: HashMap<Key, u32, RandomState>,
    /// Services and names by their numbers.
    texts: HashMap<String, u32, RandomState>,
    /// The last resource, and its service: the next span mostly has the same.
    last: Option<(Bytes, u32)>,
}

/// What the spans of a group have in common, with numbers for texts: looking into groups to find one would cost more than all
/// the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Key {
    service: u32,
    name: u32,
    kind: u64,
    status: u64,
    is_root: bool,
    power: u8,
}

impl Default for Counter {
    fn default() -> Self {
        let rollup = Rollup { cell_s: 1, has_names: true, groups: Vec::new() };
        Self { rollup, places: HashMap::default(), texts: HashMap::default(), last: None }
    }
}

impl Counter {
    /// Adds a span.
    pub(crate) fn add(&mut self, span: &SpanRecord) {
        let (mut name, mut kind, mut status, mut parent, mut state) = (&[][..], 0, 0, &[][..], &[][..]);
        // Of a field that is there twice, the last one counts.
        for (field, wire) in Fields(&span.span) {
            match field {
                3 => state = wire.bytes(),
                4 => parent = wire.bytes(),
                5 => name = wire.bytes(),
                6 => kind = wire.number(),
                15 => status = protobuf::number(wire.bytes(), 3),
                _ => {}
            }
        }
        let name = std::str::from_utf8(name).unwrap_or_default();
        let weight = match state {
            [] => 1,
            state => std::str::from_utf8(state).map_or(1, |state| span_weight(&span.trace_id, state)),
        };
        let key = Key {
            service: self.service(&span.resource),
            name: self.text(name),
            kind,
            status,
            is_root: parent.len() != span.span_id.len() || parent.iter().all(|byte| *byte == 0),
            power: power(span),
        };
        let groups = &mut self.rollup.groups;
        let place = *self.places.entry(key).or_insert_with(|| {
            let Key { kind, status, is_root, power, .. } = key;
            let of =
                Alike { service: service(&span.resource).into(), name: name.into(), kind, status, is_root };
            groups.push(Group { of: of.into_owned(), power, cells: Vec::new() });
            groups.len() as u32 - 1
        });
        let (cells, end_s) = (&mut groups[place as usize].cells, span.start_ns.div_ceil(SECOND_NS));
        // Most spans come soon after they began.
        match cells.last_mut() {
            Some((last, spans)) if *last == end_s => *spans = spans.saturating_add(weight),
            _ => match cells.binary_search_by_key(&end_s, |(end_s, _)| *end_s) {
                Ok(at) => cells[at].1 = cells[at].1.saturating_add(weight),
                Err(at) => cells.insert(at, (end_s, weight)),
            },
        }
    }

    /// The number of a text.
    fn text(&mut self, text: &str) -> u32 {
        let next = self.texts.len() as u32;
        let known = self.texts.get(text).copied();
        known.unwrap_or_else(|| *self.texts.entry(text.to_owned()).or_insert(next))
    }

    /// The number of a resource's service.
    fn service(&mut self, resource: &Bytes) -> u32 {
        let lies = |of: &Bytes| (of.as_ptr(), of.len());
        if let Some((last, number)) = &self.last
            && lies(last) == lies(resource)
        {
            return *number;
        }
        let number = self.text(service(resource));
        self.last = Some((resource.clone(), number));
        number
    }

    /// What was counted so far.
    pub(crate) fn rollup(&self) -> &Rollup {
        &self.rollup
    }
}

impl Alike<'_> {
    fn into_owned(self) -> Alike<'static> {
        let Self { service, name, kind, status, is_root } = self;
        let (service, name) = (service.into_owned().into(), name.into_owned().into());
        Alike { service, name, kind, status, is_root }
    }
}

/// The `service.name` of a resource; empty where it has none.
pub(super) fn service(resource: &[u8]) -> &str {
    let mut attributes = protobuf::messages(resource, 1);
    let found = attributes.find(|key_value| protobuf::text(key_value, 1) == "service.name");
    found.map_or("", |key_value| protobuf::text(protobuf::bytes(key_value, 2), 1))
}

/// The power of two up to which a span's duration goes, as series have it; 0 for less than two nanoseconds.
fn power(span: &SpanRecord) -> u8 {
    match i64::try_from(span.end_ns.saturating_sub(span.start_ns)).unwrap_or(i64::MAX) {
        ..2 => 0,
        nanos => (nanos - 1).ilog2() as u8 + 1,
    }
}
