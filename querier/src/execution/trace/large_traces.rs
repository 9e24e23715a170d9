//! Assembles traces whose spans are stored in several locations. For a trace that is too large to hold, only
//! the columns that the query needs are kept, which takes a tenth of the memory or less.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::BuildHasher;
use std::slice::from_ref;

use foldhash::fast::RandomState;
use tricord_model::{SpanRecord, TraceId};
use tricord_storage::{self as storage, traces::sort_spans};
use tricord_traceql::ast::{Attribute, Scope};
use tricord_traceql::spans::{Head, Spans as Known, Values};

use super::records::{Records, beside_heads, told_by_head};
use super::span_source::Spans;

/// A trace whose encoded spans exceed this size is projected to the columns that the query needs.
const LARGE_BYTES: usize = 16 << 20;

/// A trace assembled from several locations.
pub(super) enum AssembledTrace {
    /// The complete spans, as they were received.
    Whole(Vec<SpanRecord>),
    Large(ProjectedTrace),
}

impl AssembledTrace {
    /// Calls `visit` with the spans of the trace.
    pub(super) fn read<T>(&self, read: impl FnOnce(&dyn Known) -> T) -> T {
        match self {
            Self::Whole(spans) => read(&Records(spans)),
            Self::Large(large) => read(large),
        }
    }
}

/// Assembles a trace from all its spans that start in `range`, and drops exact duplicates.
///
/// A large trace is projected to `attributes`. If `attributes` is `None`, the complete spans are always kept.
/// `on_span` is called once for each span, before it is projected.
///
/// # Errors
/// Returns [`storage::Error::Limit`] if `attributes` is `None` and the spans exceed `max_bytes`.
pub(super) fn join(
    source: &dyn Spans,
    id: &TraceId,
    range: (u64, u64),
    asked: Option<&BTreeSet<Attribute>>,
    max_bytes: u64,
    see: &mut dyn FnMut(&SpanRecord),
) -> Result<AssembledTrace, storage::Error> {
    let (mut whole, mut bytes, mut large) = (Vec::new(), 0, None::<ProjectedTrace>);
    source.trace_parts(id, range, &mut |mut spans| {
        bytes += spans.iter().map(|span| span.span.len()).sum::<usize>();
        if asked.is_none() && bytes as u64 > max_bytes {
            return Err(storage::Error::Limit { what: "partial_bytes", limit: max_bytes });
        }
        match asked.filter(|_| bytes > LARGE_BYTES) {
            Some(asked) => {
                let large = large.get_or_insert_with(|| ProjectedTrace::new(*id, asked));
                for span in whole.drain(..).chain(spans) {
                    if large.add(&span) {
                        see(&span);
                    }
                }
                whole.shrink_to_fit();
            }
            None => whole.append(&mut spans),
        }
        Ok(())
    })?;
    if let Some(large) = large {
        return Ok(AssembledTrace::Large(large.sorted()));
    }
    sort_spans(&mut whole);
    whole.iter().for_each(see);
    Ok(AssembledTrace::Whole(whole))
}

/// The dictionary-encoded values of one attribute.
#[derive(Default)]
struct Column {
    /// An index into `values` for each span, or for each event or link.
    codes: Vec<u32>,
    values: Vec<Values<'static>>,
    /// Maps the hash of a value to its index in `values`.
    places: HashMap<u64, u32, RandomState>,
}

impl Column {
    fn push(&mut self, found: Values<'_>) {
        let hash = self.places.hasher().hash_one(found.items.as_slice());
        let known = self.places.get(&hash).copied();
        let known =
            known.filter(|code| self.values[*code as usize].items.as_slice() == found.items.as_slice());
        self.codes.push(known.unwrap_or_else(|| {
            self.values.push(found.into_owned());
            let code = self.values.len() as u32 - 1;
            self.places.insert(hash, code);
            code
        }));
    }

    fn value(&self, at: usize) -> Values<'_> {
        let value = self.codes.get(at).and_then(|code| self.values.get(*code as usize));
        value.map_or_else(Values::default, Values::borrowed)
    }
}

/// The columns of a large trace that a query needs.
pub(super) struct ProjectedTrace {
    id: TraceId,
    heads: Vec<Head>,
    /// The sampling weight of each span: the number of spans that it represents.
    weights: Vec<u64>,
    /// Span indexes sorted by start time. All other vectors are in insertion order.
    order: Vec<u32>,
    columns: Vec<(Attribute, Column)>,
    /// For events and for links, the end offset of each span's entries in the columns.
    members: Vec<(Scope, Vec<u32>)>,
    seen: HashSet<u64, RandomState>,
}

impl ProjectedTrace {
    /// Creates an empty trace with columns for `attributes` and for the fields that every result includes.
    pub(super) fn new(id: TraceId, asked: &BTreeSet<Attribute>) -> Self {
        let all = beside_heads(asked);
        let scopes: BTreeSet<Scope> = all.iter().filter_map(|attribute| attribute.of_many()).collect();
        Self {
            id,
            heads: Vec::new(),
            weights: Vec::new(),
            order: Vec::new(),
            columns: all.into_iter().map(|attribute| (attribute, Column::default())).collect(),
            members: scopes.into_iter().map(|scope| (scope, Vec::new())).collect(),
            seen: HashSet::default(),
        }
    }

    /// Adds a span. Returns `false` if it is a duplicate.
    pub(super) fn add(&mut self, record: &SpanRecord) -> bool {
        let key = (record.span_id, record.start_ns, &record.span, &record.resource, &record.scope);
        let hash = self.seen.hasher().hash_one(key);
        if !self.seen.insert(hash) {
            return false;
        }
        let span = Records(from_ref(record));
        self.heads.push(span.head(0));
        self.weights.push(span.weight(0));
        for (attribute, column) in &mut self.columns {
            let members = attribute.of_many().map_or(1, |scope| span.members(0, scope));
            (0..members).for_each(|member| column.push(span.values(0, attribute, member)));
        }
        for (scope, ends) in &mut self.members {
            let begin = ends.last().copied().unwrap_or(0);
            ends.push(begin + span.members(0, *scope) as u32);
        }
        true
    }

    /// Sorts the spans by start time and frees the deduplication state. Call this after the last span was
    /// added.
    pub(super) fn sorted(mut self) -> Self {
        self.order = (0..self.heads.len() as u32).collect();
        self.order.sort_by_key(|at| {
            let head = &self.heads[*at as usize];
            (head.start_ns, head.id, head.is_server, head.end_ns)
        });
        self.seen = HashSet::default();
        self.columns.iter_mut().for_each(|(_, column)| column.places = HashMap::default());
        self
    }

    /// Returns the column range that holds a span's events or links.
    fn range(&self, at: usize, of: Scope) -> std::ops::Range<usize> {
        let ends = self.members.iter().find(|(scope, _)| *scope == of).map(|(_, ends)| ends);
        let end = |at: Option<usize>| at.and_then(|at| ends?.get(at)).map_or(0, |end| *end as usize);
        end(at.checked_sub(1))..end(Some(at))
    }
}

impl Known for ProjectedTrace {
    fn count(&self) -> usize {
        self.order.len()
    }

    fn head(&self, span: usize) -> Head {
        self.heads[self.order[span] as usize]
    }

    fn members(&self, span: usize, scope: Scope) -> usize {
        self.range(self.order[span] as usize, scope).len()
    }

    fn values(&self, span: usize, attribute: &Attribute, member: usize) -> Values<'_> {
        let at = self.order[span] as usize;
        if let Attribute::Intrinsic(field) = attribute
            && let Some(value) = told_by_head(&self.id, &self.heads[at], *field)
        {
            return value.into();
        }
        let column = self.columns.iter().find(|(of, _)| of == attribute).map(|(_, column)| column);
        let place = attribute.of_many().map_or(at, |scope| self.range(at, scope).start + member);
        column.map_or_else(Values::default, |column| column.value(place))
    }

    fn weight(&self, span: usize) -> u64 {
        self.weights[self.order[span] as usize]
    }

    /// Only `compare()` queries list attribute names, and they run on complete spans.
    fn names(&self, _: usize, _: Scope) -> Vec<&str> {
        Vec::new()
    }
}
