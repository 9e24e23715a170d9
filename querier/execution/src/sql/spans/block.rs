//! Builds the columns of a span block from its stored columns. Complete spans are decoded only for the column
//! `attributes`.

use std::borrow::Cow;

use tricord_fragment::sql::{ScanColumn, TableColumn};
use tricord_model::row_list::gather;
use tricord_sql::datafusion::arrow::array::ArrayRef;
use tricord_sql::rows::RowBlock;
use tricord_sql::{dictionary, json};
use tricord_storage as storage;
use tricord_storage::traces::{AttributeScope, CellValue, ColumnId, SpanBlock};
use tricord_traceql::spans::SERVICE_NAME;
use tricord_traceql::value::{Kind, Status};
use tricord_wire::Error;

use super::super::columns::{dictionary_array, integer_array, text_array, time_array, unknown_column};
use super::contexts::ContextTexts;
use super::records::{id_array, span_text, valid_parent};
use crate::to_int;

/// If a dictionary has this many times more values than the wanted rows, only their values are converted to text.
const FEW_ROWS_DIVISOR: usize = 4;

/// The selected rows of a span block.
pub(super) struct BlockRows<'b, 'a> {
    block: Box<SpanBlock<'a>>,
    context_texts: &'b mut ContextTexts,
    storage_error: Option<storage::Error>,
}

/// The reason why a column could not be built.
enum ColumnError {
    Storage(storage::Error),
    Other(Error),
}

impl From<storage::Error> for ColumnError {
    fn from(error: storage::Error) -> Self {
        Self::Storage(error)
    }
}

impl From<Error> for ColumnError {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

impl RowBlock for BlockRows<'_, '_> {
    fn row_count(&self) -> usize {
        self.block.rows().len()
    }

    fn column(&mut self, column: &ScanColumn, rows: Option<&[u32]>) -> Result<ArrayRef, Error> {
        let selected = self.block.rows();
        let rows = rows.map_or_else(|| selected.to_vec(), |rows| gather(selected, rows));
        match self.build(column, &rows) {
            Ok(array) => Ok(array),
            Err(ColumnError::Other(error)) => Err(error),
            Err(ColumnError::Storage(error)) => {
                let reported = Error::new(error.kind(), error.to_string());
                self.storage_error = Some(error);
                Err(reported)
            }
        }
    }
}

impl<'b, 'a> BlockRows<'b, 'a> {
    pub(super) fn new(block: Box<SpanBlock<'a>>, context_texts: &'b mut ContextTexts) -> Self {
        Self { block, context_texts, storage_error: None }
    }

    /// Returns the error that storage reported while a column was built.
    pub(super) fn into_storage_error(self) -> Option<storage::Error> {
        self.storage_error
    }

    /// Builds a column from ascending rows of the block.
    fn build(&mut self, column: &ScanColumn, rows: &[u32]) -> Result<ArrayRef, ColumnError> {
        let block = &mut self.block;
        if let Some((id, convert)) = stored_column(column) {
            let stored = block.column(id)?;
            let codes = stored.codes(rows);
            if rows.len() * FEW_ROWS_DIVISOR < stored.value_count() {
                return Ok(dictionary_array(codes, stored.value_count(), |code| {
                    convert(stored.value(code as u32))
                })?);
            }

            let values = block.converted_column(id, |stored| {
                let values = text_array(stored.values().map(convert));
                let bytes = values.get_array_memory_size();
                (values, bytes)
            })?;
            return Ok(dictionary::encode(codes, values).map_err(Error::internal)?);
        }

        let table_column = match column {
            ScanColumn::RowCount => return Ok(integer_array(vec![1; rows.len()])),
            ScanColumn::Member(..) => return Err(unknown_column(column).into()),
            ScanColumn::Table(table_column) => table_column,
        };
        let integers = |values: Vec<u64>| -> Vec<i64> { values.into_iter().map(to_int).collect() };

        Ok(match table_column {
            TableColumn::Time | TableColumn::TimeNs => {
                time_array(*table_column, integers(block.start_times(rows)?))
            }
            TableColumn::DurationNs => integer_array(integers(block.durations(rows)?)),
            TableColumn::Weight => integer_array(integers(block.weights(rows)?)),
            TableColumn::TraceId => {
                let traces = block.traces(rows);
                let mut codes = Vec::with_capacity(rows.len());
                (0..).zip(&traces).for_each(|(code, trace)| codes.resize(trace.indexes.end, code));

                let ids = id_array(traces.iter().map(|trace| Some(trace.id.0)));
                dictionary::encode(codes, ids).map_err(Error::internal)?
            }
            TableColumn::SpanId => id_array(block.span_ids(rows).into_iter().map(Some)),
            TableColumn::ParentSpanId => {
                id_array(block.parent_ids(rows).into_iter().map(|id| valid_parent(Some(id))))
            }
            TableColumn::Resource | TableColumn::Scope => {
                self.context_texts.array(column, block.contexts(), block.context_indexes(rows))?
            }
            TableColumn::Attributes => {
                text_array(block.spans(rows)?.iter().map(|span| span_text(column, &span.span)))
            }
            TableColumn::Events | TableColumn::Links => {
                let remainders = rows.iter().map(|row| block.remainder(*row));
                let remainders = remainders.collect::<Result<Vec<&[u8]>, storage::Error>>()?;
                text_array(remainders.into_iter().map(|remainder| span_text(column, remainder)))
            }
            _ => return Err(unknown_column(column).into()),
        })
    }
}

type CellConverter = fn(CellValue<'_>) -> Option<Cow<'_, str>>;

/// Returns the stored column that has the values of a string column.
fn stored_column(column: &ScanColumn) -> Option<(ColumnId<'_>, CellConverter)> {
    use {ScanColumn::Member, ScanColumn::Table, TableColumn as C};

    let attribute = |scope, key| (ColumnId::Attribute(scope, key), attribute_text as CellConverter);
    Some(match column {
        Member(C::Attributes, key) => attribute(AttributeScope::Span, key.as_str()),
        Member(C::Resource, key) => attribute(AttributeScope::Resource, key),
        Table(C::ServiceName) => attribute(AttributeScope::Resource, SERVICE_NAME),
        Table(C::Name) => (ColumnId::Name, |name| Some(name.text().into())),
        Table(C::Kind) => (ColumnId::Kind, |kind| Some(Kind::of_number(kind.number()).as_str().into())),
        Table(C::Status) => {
            (ColumnId::StatusCode, |code| Some(Status::of_number(code.number()).as_str().into()))
        }
        Table(C::StatusMessage) => (ColumnId::StatusMessage, |message| {
            Some(message.text()).filter(|text| !text.is_empty()).map(Cow::from)
        }),
        _ => return None,
    })
}

/// Converts the value of an attribute to the result of `->>`.
fn attribute_text(cell: CellValue<'_>) -> Option<Cow<'_, str>> {
    Some(match cell {
        CellValue::Absent => return None,
        CellValue::Text(text) => text.into(),
        CellValue::Int(number) => number.to_string().into(),
        CellValue::Float(number) => json::double_text(number).into(),
        CellValue::Bool(flag) => flag.to_string().into(),
        CellValue::Bytes(any_value) => return json::any_value_text(any_value),
    })
}
