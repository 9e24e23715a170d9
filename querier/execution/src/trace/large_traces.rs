//! Assembles traces whose spans are spread over several blocks or memtables. A trace that is too large to
//! hold in memory is projected to the columns that the query needs, which takes a tenth of the memory or
//! less.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::BuildHasher;
use std::slice::from_ref;

use foldhash::fast::RandomState;
use tricord_model::{SpanRecord, TraceId};
use tricord_storage::{self as storage, traces::sort_spans};
use tricord_traceql::ast::Attribute;
use tricord_traceql::columns::DictionaryColumn;
use tricord_traceql::spans::{AttributeValues, SpanSource};

use super::projection::{ProjectedSpans, Projection};
use super::records::RecordSpans;
use super::span_reader::SpanReader;

/// A trace whose encoded spans exceed this size is projected to the columns that the query needs.
const LARGE_TRACE_BYTES: usize = 16 << 20;

/// A trace assembled from several blocks or memtables.
pub(super) enum AssembledTrace<'q> {
    Full(Vec<SpanRecord>),
    Projected(ProjectedSpans<'q>),
}

impl AssembledTrace<'_> {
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
/// A large trace is reduced to `projection`. If that is `None`, the complete spans are always kept.
/// `on_span` is called once for each span, before it is projected.
///
/// # Errors
/// Returns [`storage::Error::QueryLimit`] if `projection` is `None` and the spans exceed `max_bytes`.
pub(super) fn assemble_trace<'q>(
    source: &dyn SpanReader,
    id: &TraceId,
    range: (u64, u64),
    projection: Option<&'q Projection>,
    max_bytes: u64,
    on_span: &mut dyn FnMut(&SpanRecord),
) -> Result<AssembledTrace<'q>, storage::Error> {
    let mut full_spans = Vec::new();
    let mut bytes = 0;
    let mut projected = None::<TraceProjector<'q>>;
    source.visit_trace(id, range, &mut |mut spans| {
        bytes += spans.iter().map(|span| span.span.len()).sum::<usize>();
        if projection.is_none() && bytes as u64 > max_bytes {
            return Err(storage::Error::QueryLimit { resource: "partial_bytes", limit: max_bytes });
        }

        match projection.filter(|_| bytes > LARGE_TRACE_BYTES) {
            Some(projection) => {
                let projected = projected.get_or_insert_with(|| TraceProjector::new(projection));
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
        return Ok(AssembledTrace::Projected(projected.finish()));
    }

    sort_spans(&mut full_spans);
    full_spans.iter().for_each(on_span);
    Ok(AssembledTrace::Full(full_spans))
}

/// The dictionary-encoded values of one attribute.
#[derive(Default)]
struct ColumnBuilder {
    /// An index into `values` for each span, or for each event or link.
    codes: Vec<u32>,
    values: Vec<AttributeValues<'static>>,
    /// Maps the hash of a value to its index in `values`.
    code_by_hash: HashMap<u64, u32, RandomState>,
}

impl ColumnBuilder {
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
}

/// Projects the spans of a large trace one at a time.
pub(super) struct TraceProjector<'q> {
    spans: ProjectedSpans<'q>,
    columns: Vec<(&'q Attribute, ColumnBuilder)>,
    span_hashes: HashSet<u64, RandomState>,
}

impl<'q> TraceProjector<'q> {
    pub(super) fn new(projection: &'q Projection) -> Self {
        let scopes = BTreeSet::from_iter(projection.attributes().filter_map(Attribute::of_many));
        let owners = scopes.into_iter().map(|scope| (scope, Vec::new())).collect();
        Self {
            spans: ProjectedSpans { owners, ..ProjectedSpans::default() },
            columns: projection.attributes().map(|attribute| (attribute, ColumnBuilder::default())).collect(),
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
        let index = self.spans.order.len() as u32;
        self.spans.order.push(index);
        self.spans.trace_ids.push(record.trace_id);
        self.spans.headers.push(span.header(0));

        for (attribute, column) in &mut self.columns {
            let members = attribute.of_many().map_or(1, |scope| span.member_count(0, scope));
            (0..members).for_each(|member| column.push(span.values(0, attribute, member)));
        }
        for (scope, owners) in &mut self.spans.owners {
            owners.resize(owners.len() + span.member_count(0, *scope), index);
        }
        true
    }

    /// Returns the spans, sorted by start time.
    pub(super) fn finish(self) -> ProjectedSpans<'q> {
        let columns = self.columns.into_iter().map(|(attribute, ColumnBuilder { codes, values, .. })| {
            (attribute, DictionaryColumn { codes, dictionary: Box::new(values) })
        });

        let mut spans = ProjectedSpans { columns: columns.collect(), ..self.spans };
        spans.sort();
        spans
    }
}
