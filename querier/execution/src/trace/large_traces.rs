//! Assembles traces whose spans are spread over several blocks or memtables. A trace that is too large to
//! hold in memory is projected to the columns that the query needs, which takes a tenth of the memory or
//! less.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::BuildHasher;
use std::slice::from_ref;

use foldhash::fast::RandomState;
use tricord_model::{SpanRecord, TraceId};
use tricord_storage::{self as storage, traces::sort_spans};
use tricord_traceql::ast::{Attribute, Scope};
use tricord_traceql::spans::{AttributeValues, SpanHeader, SpanSource};

use super::records::{RecordSpans, intrinsic_from_header, required_columns};
use super::span_reader::SpanReader;

/// A trace whose encoded spans exceed this size is projected to the columns that the query needs.
const LARGE_TRACE_BYTES: usize = 16 << 20;

/// A trace assembled from several blocks or memtables.
pub(super) enum AssembledTrace {
    /// The complete spans, as they were received.
    Full(Vec<SpanRecord>),
    Projected(ProjectedTrace),
}

impl AssembledTrace {
    /// Returns whether any span has no parent.
    pub(super) fn has_root(&self) -> bool {
        self.with_spans(|spans| (0..spans.span_count()).any(|index| spans.header(index).parent_id == [0; 8]))
    }

    /// Calls `visit` with the spans of the trace.
    pub(super) fn with_spans<T>(&self, visit: impl FnOnce(&dyn SpanSource) -> T) -> T {
        match self {
            Self::Full(spans) => visit(&RecordSpans(spans)),
            Self::Projected(projected) => visit(projected),
        }
    }
}

/// Assembles a trace from all its spans that start in `range`, and drops exact duplicates.
///
/// A large trace is projected to `attributes`. If `attributes` is `None`, the complete spans are always kept.
/// `on_span` is called once for each span, before it is projected.
///
/// # Errors
/// Returns [`storage::Error::QueryLimit`] if `attributes` is `None` and the spans exceed `max_bytes`.
pub(super) fn assemble_trace(
    source: &dyn SpanReader,
    id: &TraceId,
    range: (u64, u64),
    attributes: Option<&BTreeSet<Attribute>>,
    max_bytes: u64,
    on_span: &mut dyn FnMut(&SpanRecord),
) -> Result<AssembledTrace, storage::Error> {
    let mut full_spans = Vec::new();
    let mut bytes = 0;
    let mut projected = None::<ProjectedTrace>;
    source.visit_trace(id, range, &mut |mut spans| {
        bytes += spans.iter().map(|span| span.span.len()).sum::<usize>();
        if attributes.is_none() && bytes as u64 > max_bytes {
            return Err(storage::Error::QueryLimit { resource: "partial_bytes", limit: max_bytes });
        }

        match attributes.filter(|_| bytes > LARGE_TRACE_BYTES) {
            Some(attributes) => {
                let projected = projected.get_or_insert_with(|| ProjectedTrace::new(*id, attributes));
                for span in full_spans.drain(..).chain(spans) {
                    if projected.add(&span) {
                        on_span(&span);
                    }
                }
                full_spans.shrink_to_fit();
            }
            None => full_spans.append(&mut spans),
        }
        Ok(())
    })?;

    if let Some(projected) = projected {
        return Ok(AssembledTrace::Projected(projected.into_sorted()));
    }

    sort_spans(&mut full_spans);
    full_spans.iter().for_each(on_span);
    Ok(AssembledTrace::Full(full_spans))
}

/// The dictionary-encoded values of one attribute.
#[derive(Default)]
struct DictionaryColumn {
    /// An index into `values` for each span, or for each event or link.
    codes: Vec<u32>,
    values: Vec<AttributeValues<'static>>,
    /// Maps the hash of a value to its index in `values`.
    code_by_hash: HashMap<u64, u32, RandomState>,
}

impl DictionaryColumn {
    fn push(&mut self, values: AttributeValues<'_>) {
        let hash = self.code_by_hash.hasher().hash_one(values.items.as_slice());
        let existing = self.code_by_hash.get(&hash).copied();
        let existing =
            existing.filter(|code| self.values[*code as usize].items.as_slice() == values.items.as_slice());
        self.codes.push(existing.unwrap_or_else(|| {
            self.values.push(values.into_owned());
            let code = self.values.len() as u32 - 1;
            self.code_by_hash.insert(hash, code);
            code
        }));
    }

    fn value(&self, index: usize) -> AttributeValues<'_> {
        let value = self.codes.get(index).and_then(|code| self.values.get(*code as usize));
        value.map_or_else(AttributeValues::default, AttributeValues::borrowed)
    }
}

/// The columns of a large trace that a query needs.
pub(super) struct ProjectedTrace {
    id: TraceId,
    headers: Vec<SpanHeader>,
    /// The sampling weight of each span: the number of spans that it represents.
    weights: Vec<u64>,
    /// Span indexes sorted by start time. All other vectors are in insertion order.
    order: Vec<u32>,
    columns: Vec<(Attribute, DictionaryColumn)>,
    /// For events and for links, the end offset of each span's entries in the columns.
    member_ends: Vec<(Scope, Vec<u32>)>,
    span_hashes: HashSet<u64, RandomState>,
}

impl ProjectedTrace {
    /// Creates an empty trace with columns for `attributes` and for the fields that every result includes.
    pub(super) fn new(id: TraceId, attributes: &BTreeSet<Attribute>) -> Self {
        let needed = required_columns(attributes);
        let scopes: BTreeSet<Scope> = needed.iter().filter_map(|attribute| attribute.of_many()).collect();
        Self {
            id,
            headers: Vec::new(),
            weights: Vec::new(),
            order: Vec::new(),
            columns: needed.into_iter().map(|attribute| (attribute, DictionaryColumn::default())).collect(),
            member_ends: scopes.into_iter().map(|scope| (scope, Vec::new())).collect(),
            span_hashes: HashSet::default(),
        }
    }

    /// Adds a span. Returns `false` if it is a duplicate.
    pub(super) fn add(&mut self, record: &SpanRecord) -> bool {
        let key = (record.span_id, record.start_ns, &record.span, &record.resource, &record.scope);
        let hash = self.span_hashes.hasher().hash_one(key);
        if !self.span_hashes.insert(hash) {
            return false;
        }
        let span = RecordSpans(from_ref(record));
        self.headers.push(span.header(0));
        self.weights.push(span.weight(0));
        for (attribute, column) in &mut self.columns {
            let members = attribute.of_many().map_or(1, |scope| span.member_count(0, scope));
            (0..members).for_each(|member| column.push(span.values(0, attribute, member)));
        }
        for (scope, ends) in &mut self.member_ends {
            let start = ends.last().copied().unwrap_or(0);
            ends.push(start + span.member_count(0, *scope) as u32);
        }
        true
    }

    /// Sorts the spans by start time and frees the deduplication state. Call this after the last span was
    /// added.
    pub(super) fn into_sorted(mut self) -> Self {
        self.order = (0..self.headers.len() as u32).collect();
        self.order.sort_by_key(|index| {
            let header = &self.headers[*index as usize];
            (header.start_ns, header.id, header.is_server, header.end_ns)
        });
        self.span_hashes = HashSet::default();
        self.columns.iter_mut().for_each(|(_, column)| column.code_by_hash = HashMap::default());
        self
    }

    /// Returns the column range that holds a span's events or links.
    fn member_range(&self, index: usize, member_scope: Scope) -> std::ops::Range<usize> {
        let ends = self.member_ends.iter().find(|(scope, _)| *scope == member_scope).map(|(_, ends)| ends);
        let end =
            |index: Option<usize>| index.and_then(|index| ends?.get(index)).map_or(0, |end| *end as usize);
        end(index.checked_sub(1))..end(Some(index))
    }
}

impl SpanSource for ProjectedTrace {
    fn span_count(&self) -> usize {
        self.order.len()
    }

    fn header(&self, span: usize) -> SpanHeader {
        self.headers[self.order[span] as usize]
    }

    fn member_count(&self, span: usize, scope: Scope) -> usize {
        self.member_range(self.order[span] as usize, scope).len()
    }

    fn values(&self, span: usize, attribute: &Attribute, member: usize) -> AttributeValues<'_> {
        let index = self.order[span] as usize;
        if let Attribute::Intrinsic(field) = attribute
            && let Some(value) = intrinsic_from_header(&self.id, &self.headers[index], *field)
        {
            return value.into();
        }
        let column = self.columns.iter().find(|(key, _)| key == attribute).map(|(_, column)| column);
        let offset =
            attribute.of_many().map_or(index, |scope| self.member_range(index, scope).start + member);
        column.map_or_else(AttributeValues::default, |column| column.value(offset))
    }

    fn weight(&self, span: usize) -> u64 {
        self.weights[self.order[span] as usize]
    }

    /// Only `compare()` queries list attribute names, and they run on complete spans.
    fn attribute_names(&self, _: usize, _: Scope) -> Vec<&str> {
        Vec::new()
    }
}
