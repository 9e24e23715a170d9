//! Reads the traces of one block from only the columns that a query needs. Decompressing all columns would
//! dominate a search.

use std::collections::BTreeSet;
use std::ops::Range;

use tricord_model::{TraceId, span_weight};
use tricord_storage as storage;
use tricord_storage::traces::{SpanBlock, sort_spans};
use tricord_traceql::ast::{Attribute, Intrinsic, Scope};
use tricord_traceql::columns::{DictionaryColumn, SpanColumns};
use tricord_traceql::spans::{AttributeValues, SpanHeader, SpanSource};
use tricord_traceql::value::{Kind, Value};

use super::records::{RecordSpans, intrinsic_from_header, required_columns};
use super::span_reader::{BlockColumns, ScanBatch, row_header};

/// The columns of one block that a query needs. They are read when the first trace is evaluated.
pub(super) struct ProjectedColumns<'q> {
    /// The attributes whose columns have not been read yet.
    unread: Option<&'q BTreeSet<Attribute>>,
    /// Empty if columns cannot supply all attributes.
    columns: Vec<(Attribute, DictionaryColumn)>,
    verbatim_rows: Vec<usize>,
}

impl<'q> ProjectedColumns<'q> {
    /// Creates a projection to `attributes` and the fields that every result includes. `None` selects complete
    /// spans.
    pub(super) fn new(attributes: Option<&'q BTreeSet<Attribute>>) -> Self {
        Self { unread: attributes, columns: Vec::new(), verbatim_rows: Vec::new() }
    }

    /// Calls `visit` with the trace that occupies `rows`. Its spans are in the order of an assembled trace, so
    /// that results do not depend on how the trace is divided into blocks.
    pub(super) fn with_trace<T>(
        &mut self,
        batch: &mut ScanBatch<'_>,
        id: TraceId,
        rows: Range<usize>,
        visit: impl FnOnce(&dyn SpanSource) -> T,
    ) -> Result<T, storage::Error> {
        if let ScanBatch::Block(block) = batch {
            self.read_columns(block)?;
            if let Some(trace) = self.project(block, id, rows.clone()) {
                return Ok(visit(&trace));
            }
        }

        let mut spans = batch.spans(rows)?.into_owned();
        sort_spans(&mut spans);
        Ok(visit(&RecordSpans(&spans)))
    }

    fn read_columns(&mut self, block: &mut SpanBlock<'_>) -> Result<(), storage::Error> {
        let Some(attributes) = self.unread.take() else { return Ok(()) };

        let mut needed = required_columns(attributes);
        needed.insert(Attribute::Intrinsic(Intrinsic::Kind));
        let mut columns = Vec::with_capacity(needed.len());
        for attribute in needed {
            let Some(column) = BlockColumns(block).column(&attribute)? else { return Ok(()) };
            columns.push((attribute, column));
        }

        self.columns = columns;
        self.verbatim_rows = block.verbatim_rows()?;
        Ok(())
    }

    /// Returns a view of a trace, or `None` if its spans must be decoded.
    fn project(
        &self,
        block: &SpanBlock<'_>,
        id: TraceId,
        rows: Range<usize>,
    ) -> Option<ProjectedBlockTrace<'_>> {
        let kind = Attribute::Intrinsic(Intrinsic::Kind);
        let (_, kinds) = self.columns.iter().find(|(attribute, _)| *attribute == kind)?;
        // Spans that are stored verbatim have no values in the columns.
        if rows.clone().any(|row| self.verbatim_rows.binary_search(&row).is_ok()) {
            return None;
        }

        let span = |row: usize| {
            let is_server =
                kinds.values[kinds.codes[row] as usize].items.first() == Some(&Value::Kind(Kind::Server));
            (row, SpanHeader { is_server, ..row_header(block, row) })
        };
        let sort_key = |(_, header): &(usize, SpanHeader)| (header.start_ns, header.id);
        let mut spans: Vec<(usize, SpanHeader)> = rows.map(span).collect();
        spans.sort_unstable_by_key(sort_key);

        // Spans with equal keys are ordered by their encoded bytes.
        let has_ties = spans.windows(2).any(|pair| sort_key(&pair[0]) == sort_key(&pair[1]));
        (!has_ties).then_some(ProjectedBlockTrace { columns: &self.columns, id, spans })
    }
}

/// One trace within [`ProjectedColumns`].
struct ProjectedBlockTrace<'a> {
    columns: &'a [(Attribute, DictionaryColumn)],
    id: TraceId,
    /// The row and header of each span.
    spans: Vec<(usize, SpanHeader)>,
}

impl SpanSource for ProjectedBlockTrace<'_> {
    fn span_count(&self) -> usize {
        self.spans.len()
    }

    fn header(&self, span: usize) -> SpanHeader {
        self.spans[span].1
    }

    fn weight(&self, span: usize) -> u64 {
        match self.values(span, &Attribute::Intrinsic(Intrinsic::TraceState), 0).items.first() {
            Some(Value::Text(state)) => span_weight(&self.id, state),
            _ => 1,
        }
    }

    /// Queries on events and links never use projected columns.
    fn member_count(&self, _: usize, _: Scope) -> usize {
        0
    }

    fn values(&self, span: usize, attribute: &Attribute, _: usize) -> AttributeValues<'_> {
        if let Attribute::Intrinsic(field) = attribute
            && let Some(value) = intrinsic_from_header(&self.id, &self.header(span), *field)
        {
            return value.into();
        }
        let column = self.columns.iter().find(|(key, _)| key == attribute);
        column.map_or_else(AttributeValues::default, |(_, column)| {
            column.values[column.codes[self.spans[span].0] as usize].borrowed()
        })
    }

    /// Only `compare()` queries list attribute names, and they select complete spans.
    fn attribute_names(&self, _: usize, _: Scope) -> Vec<&str> {
        Vec::new()
    }
}
