//! Reduces spans to the attributes that a query names. Decoding or holding complete spans would dominate its cost.

use std::collections::BTreeSet;
use std::ops::Range;

use tricord_model::{TraceId, span_weight};
use tricord_storage as storage;
use tricord_storage::traces::ColumnId;
use tricord_traceql::ast::{Attribute, Intrinsic, Scope};
use tricord_traceql::columns::{DictionaryColumn, SpanColumns};
use tricord_traceql::spans::{AttributeValues, SpanHeader, SpanSource, service_name};
use tricord_traceql::value::{Kind, Value};

use super::batch::ScanBatch;
use super::records::intrinsic_from_header;

/// The attributes that a query reads from the spans of whole traces.
pub(super) struct Projection(BTreeSet<Attribute>);

impl Projection {
    /// Selects `attributes`, and the name, status and service, which every result includes.
    pub(super) fn new(mut attributes: BTreeSet<Attribute>) -> Self {
        attributes.extend([Intrinsic::Name, Intrinsic::Status].map(Attribute::Intrinsic));
        attributes.insert(service_name());
        attributes.retain(needs_column);
        Self(attributes)
    }

    pub(super) fn attributes(&self) -> impl Iterator<Item = &Attribute> {
        self.0.iter()
    }
}

/// Returns whether neither the header of a span nor the tree of its trace has an attribute.
fn needs_column(attribute: &Attribute) -> bool {
    use Intrinsic::{Duration, EndTime, ParentId, SpanId, StartTime, TraceId};
    let is_in_header = matches!(
        attribute,
        Attribute::Intrinsic(Duration | SpanId | ParentId | TraceId | StartTime | EndTime)
    );
    !is_in_header && !attribute.is_of_trace()
}

/// Converts headers without `is_server` and `is_client`, which require the kind column.
pub(super) fn span_headers(headers: &[storage::traces::SpanHeader]) -> Vec<SpanHeader> {
    let convert = |&storage::traces::SpanHeader { id, parent, start_ns, end_ns, .. }| SpanHeader {
        id,
        parent_id: parent.unwrap_or_default(),
        is_server: false,
        is_client: false,
        start_ns,
        end_ns,
    };
    headers.iter().map(convert).collect()
}

/// Spans that have only some of their attributes. Their weights require the trace state.
#[derive(Default)]
pub(super) struct ProjectedSpans<'q> {
    /// For each span, its index into the other lists.
    pub(super) order: Vec<u32>,
    pub(super) trace_ids: Vec<TraceId>,
    pub(super) headers: Vec<SpanHeader>,
    pub(super) columns: Vec<(&'q Attribute, DictionaryColumn)>,
    /// For events and for links, the index of the span that each row of their columns belongs to.
    pub(super) owners: Vec<(Scope, Vec<u32>)>,
}

impl<'q> ProjectedSpans<'q> {
    /// Reads the spans in `rows`. Returns `None` if the batch has no columns.
    pub(super) fn read(
        batch: &ScanBatch<'_>,
        attributes: impl Iterator<Item = &'q Attribute>,
        rows: &[u32],
    ) -> Result<Option<Self>, storage::Error> {
        let Some(block) = batch.block() else { return Ok(None) };
        let mut spans = Self {
            order: (0..rows.len() as u32).collect(),
            headers: span_headers(&block.headers(rows)),
            ..Self::default()
        };
        block.traces(rows).into_iter().for_each(|trace| spans.trace_ids.resize(trace.indexes.end, trace.id));

        let kinds = block.column(ColumnId::Kind)?;
        for (header, code) in spans.headers.iter_mut().zip(kinds.codes(rows)) {
            let kind = Kind::of_number(kinds.value(code).number());
            header.is_server = kind == Kind::Server;
            header.is_client = kind == Kind::Client;
        }

        for attribute in attributes.filter(|attribute| needs_column(attribute)) {
            let column = match attribute.of_many() {
                Some(scope) => {
                    let members = batch.members(scope, rows)?;
                    spans.owners.push((scope, members.owners));
                    batch.column(attribute, &members.rows)?
                }
                None => batch.column(attribute, rows)?,
            };
            spans.columns.extend(column.map(|column| (attribute, column)));
        }
        Ok(Some(spans))
    }

    /// Sorts the spans by start time and ID. Returns `false` if two have the same, because the order of an assembled
    /// trace then depends on their encoded bytes.
    pub(super) fn sort(&mut self) -> bool {
        let header = |index: &u32| self.headers[*index as usize];
        self.order.sort_by_key(|index| {
            let SpanHeader { start_ns, id, is_server, end_ns, .. } = header(index);
            (start_ns, id, is_server, end_ns)
        });
        self.order
            .is_sorted_by(|a, b| (header(a).start_ns, header(a).id) < (header(b).start_ns, header(b).id))
    }

    /// Returns the rows that a span has in the columns of events or links.
    fn member_rows(&self, index: u32, scope: Scope) -> Range<usize> {
        let owners =
            self.owners.iter().find(|(other, _)| *other == scope).map_or(&[][..], |(_, owners)| owners);
        owners.partition_point(|owner| *owner < index)..owners.partition_point(|owner| *owner <= index)
    }
}

impl SpanSource for ProjectedSpans<'_> {
    fn span_count(&self) -> usize {
        self.order.len()
    }

    fn header(&self, span: usize) -> SpanHeader {
        self.headers[self.order[span] as usize]
    }

    fn member_count(&self, span: usize, scope: Scope) -> usize {
        self.member_rows(self.order[span], scope).len()
    }

    fn values(&self, span: usize, attribute: &Attribute, member: usize) -> AttributeValues<'_> {
        let index = self.order[span] as usize;
        if let Attribute::Intrinsic(field) = attribute
            && let Some(value) = intrinsic_from_header(&self.trace_ids[index], &self.headers[index], *field)
        {
            return value.into();
        }

        let row = attribute
            .of_many()
            .map_or(Some(index), |scope| self.member_rows(index as u32, scope).nth(member));
        match self.columns.iter().find(|(other, _)| *other == attribute).zip(row) {
            Some(((_, column), row)) => column.value_at(row),
            None => AttributeValues::default(),
        }
    }

    fn weight(&self, span: usize) -> u64 {
        match self.values(span, &Attribute::Intrinsic(Intrinsic::TraceState), 0).items.first() {
            Some(Value::Text(state)) => span_weight(&self.trace_ids[self.order[span] as usize], state),
            _ => 1,
        }
    }

    /// Only `compare()` queries list attribute names, and they run on complete spans.
    fn attribute_names(&self, _: usize, _: Scope) -> Vec<&str> {
        Vec::new()
    }
}
