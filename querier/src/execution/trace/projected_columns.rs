//! Reads the traces of one block from only the columns that a query needs. Decompressing all columns would
//! dominate a search.

use std::collections::BTreeSet;
use std::ops::Range;

use tricord_model::TraceId;
use tricord_storage as storage;
use tricord_traceql::ast::{Attribute, Intrinsic, Scope};
use tricord_traceql::columns::{DictionaryColumn, SpanColumns};
use tricord_traceql::spans::{AttributeValues, SpanHeader, SpanSource};
use tricord_traceql::value::{Kind, Value};

use super::records::{intrinsic_from_header, required_columns};
use super::span_reader::{BlockColumns, ScanBatch};

/// The columns of a block that a query needs.
pub(super) struct ProjectedColumns {
    headers: Vec<SpanHeader>,
    columns: Vec<(Attribute, DictionaryColumn)>,
}

impl ProjectedColumns {
    /// Reads the columns for `attributes` and for the fields that every result includes. Returns `None` if
    /// the columns cannot supply all of them.
    pub(super) fn read(
        batch: &mut ScanBatch<'_>,
        attributes: &BTreeSet<Attribute>,
    ) -> Result<Option<Self>, storage::Error> {
        let ScanBatch::Block(block) = batch else { return Ok(None) };
        // Spans that are stored verbatim have no values in the columns.
        if !block.verbatim_rows()?.is_empty() {
            return Ok(None);
        }

        let kind = Attribute::Intrinsic(Intrinsic::Kind);
        let mut needed = required_columns(attributes);
        needed.insert(kind.clone());
        let mut columns = Vec::with_capacity(needed.len());
        for attribute in needed {
            let Some(column) = BlockColumns(block).column(&attribute)? else { return Ok(None) };
            columns.push((attribute, column));
        }

        let is_server =
            |values: &AttributeValues<'_>| values.items.first() == Some(&Value::Kind(Kind::Server));
        let kinds = columns.iter().find(|(attribute, _)| *attribute == kind);
        let is_server_row =
            |row: usize| kinds.is_some_and(|(_, kinds)| is_server(&kinds.values[kinds.codes[row] as usize]));

        let header = |(row, header): (usize, &storage::traces::SpanHeader)| SpanHeader {
            id: header.id,
            parent_id: header.parent.unwrap_or_default(),
            is_server: is_server_row(row),
            start_ns: header.start_ns,
            end_ns: header.end_ns,
        };
        let headers = block.headers().iter().enumerate().map(header).collect();
        Ok(Some(Self { headers, columns }))
    }

    /// Returns a view of the trace that occupies `rows`.
    pub(super) fn trace(&self, id: TraceId, rows: Range<usize>) -> ProjectedBlockTrace<'_> {
        ProjectedBlockTrace { block: self, id, rows }
    }
}

/// One trace within [`ProjectedColumns`].
pub(super) struct ProjectedBlockTrace<'a> {
    block: &'a ProjectedColumns,
    id: TraceId,
    rows: Range<usize>,
}

impl SpanSource for ProjectedBlockTrace<'_> {
    fn span_count(&self) -> usize {
        self.rows.len()
    }

    fn header(&self, span: usize) -> SpanHeader {
        self.block.headers[self.rows.start + span]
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
        let column = self.block.columns.iter().find(|(key, _)| key == attribute);
        column.map_or_else(AttributeValues::default, |(_, column)| {
            column.values[column.codes[self.rows.start + span] as usize].borrowed()
        })
    }

    /// Only `compare()` queries list attribute names, and they are not searches.
    fn attribute_names(&self, _: usize, _: Scope) -> Vec<&str> {
        Vec::new()
    }
}
