//! Reads the traces of one block from only the columns that a query needs. Decompressing all columns would
//! dominate a search.

use std::collections::BTreeSet;
use std::ops::Range;

use tricord_model::TraceId;
use tricord_storage as storage;
use tricord_traceql::ast::{Attribute, Intrinsic, Scope};
use tricord_traceql::columns::{Column, Columns};
use tricord_traceql::spans::{Head, Spans as Known, Values};
use tricord_traceql::value::{Kind, Value};

use super::records::{beside_heads, told_by_head};
use super::span_source::{Columnar, SpanSource};

/// The columns of a block that a query needs.
pub(super) struct ProjectedColumns {
    heads: Vec<Head>,
    columns: Vec<(Attribute, Column)>,
}

impl ProjectedColumns {
    /// Reads the columns for `attributes` and for the fields that every result includes. Returns `None` if
    /// the columns cannot supply all of them.
    pub(super) fn read(
        part: &mut SpanSource<'_>,
        asked: &BTreeSet<Attribute>,
    ) -> Result<Option<Self>, storage::Error> {
        let SpanSource::Block(block) = part else { return Ok(None) };
        // Spans that are stored verbatim have no values in the columns.
        if !block.whole()?.is_empty() {
            return Ok(None);
        }
        let kind = Attribute::Intrinsic(Intrinsic::Kind);
        let mut all = beside_heads(asked);
        all.insert(kind.clone());
        let mut columns = Vec::with_capacity(all.len());
        for attribute in all {
            let Some(column) = Columnar(block).column(&attribute)? else { return Ok(None) };
            columns.push((attribute, column));
        }
        let is_server = |values: &Values<'_>| values.items.first() == Some(&Value::Kind(Kind::Server));
        let kinds = columns.iter().find(|(attribute, _)| *attribute == kind);
        let servers = |row: usize| kinds.is_some_and(|(_, of)| is_server(&of.values[of.codes[row] as usize]));
        let head = |(row, head): (usize, &storage::traces::SpanHead)| Head {
            id: head.id,
            parent: head.parent.unwrap_or_default(),
            is_server: servers(row),
            start_ns: head.start_ns,
            end_ns: head.end_ns,
        };
        let heads = block.heads().iter().enumerate().map(head).collect();
        Ok(Some(Self { heads, columns }))
    }

    /// Returns a view of the trace that occupies `rows`.
    pub(super) fn trace(&self, id: TraceId, rows: Range<usize>) -> ProjectedBlockTrace<'_> {
        ProjectedBlockTrace { all: self, id, rows }
    }
}

/// One trace within [`ProjectedColumns`].
pub(super) struct ProjectedBlockTrace<'a> {
    all: &'a ProjectedColumns,
    id: TraceId,
    rows: Range<usize>,
}

impl Known for ProjectedBlockTrace<'_> {
    fn count(&self) -> usize {
        self.rows.len()
    }

    fn head(&self, span: usize) -> Head {
        self.all.heads[self.rows.start + span]
    }

    /// Queries on events and links never use projected columns.
    fn members(&self, _: usize, _: Scope) -> usize {
        0
    }

    fn values(&self, span: usize, attribute: &Attribute, _: usize) -> Values<'_> {
        if let Attribute::Intrinsic(field) = attribute
            && let Some(value) = told_by_head(&self.id, &self.head(span), *field)
        {
            return value.into();
        }
        let column = self.all.columns.iter().find(|(of, _)| of == attribute);
        column.map_or_else(Values::default, |(_, column)| {
            column.values[column.codes[self.rows.start + span] as usize].borrowed()
        })
    }

    /// Only `compare()` queries list attribute names, and they are not searches.
    fn names(&self, _: usize, _: Scope) -> Vec<&str> {
        Vec::new()
    }
}
