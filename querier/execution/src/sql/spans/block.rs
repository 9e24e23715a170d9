//! Builds the columns of a span block from its stored columns. Complete spans are decoded only for the column
//! `attributes` and for rows that the stored columns do not describe.

use std::borrow::Cow;

use tricord_fragment::sql::{ScanColumn, TableColumn};
use tricord_model::HeadSampling;
use tricord_sql::datafusion::arrow::array::ArrayRef;
use tricord_sql::rows::RowBlock;
use tricord_sql::{dictionary, json};
use tricord_storage as storage;
use tricord_storage::traces::{LazySpanBlock, column as stored};
use tricord_traceql::value::{Kind, Status};
use tricord_wire::Error;

use super::super::columns::{gather, integer_array, text_array, time_array, unknown_column};
use super::contexts::ContextTexts;
use super::records::{head_weight, id_array, span_text, to_integer, valid_parent};

/// A string column of the selected rows.
struct TextDictionary {
    /// For each row, an index into `values`.
    codes: Vec<u32>,
    /// The values, which may contain duplicates.
    values: Vec<Option<String>>,
}

/// The selected rows of a span block.
pub(super) struct BlockRows<'b, 'a> {
    builder: ColumnBuilder<'b, 'a>,
    /// The row of the block for each row of the table, in ascending order.
    rows: Vec<u32>,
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
        self.rows.len()
    }

    fn column(&mut self, column: &ScanColumn, rows: Option<&[u32]>) -> Result<ArrayRef, Error> {
        let rows =
            rows.map_or(Cow::Borrowed(self.rows.as_slice()), |rows| Cow::Owned(gather(&self.rows, rows)));
        match self.builder.build(column, &rows) {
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
    pub(super) fn new(
        block: Box<LazySpanBlock<'a>>,
        rows: Vec<u32>,
        context_texts: &'b mut ContextTexts,
    ) -> Self {
        Self { builder: ColumnBuilder { block, context_texts }, rows, storage_error: None }
    }

    /// Returns the error that storage reported while a column was built.
    pub(super) fn into_storage_error(self) -> Option<storage::Error> {
        self.storage_error
    }
}

/// Builds the columns of a block. Each method takes the wanted rows of the block, in ascending order.
struct ColumnBuilder<'b, 'a> {
    block: Box<LazySpanBlock<'a>>,
    context_texts: &'b mut ContextTexts,
}

impl ColumnBuilder<'_, '_> {
    fn build(&mut self, column: &ScanColumn, rows: &[u32]) -> Result<ArrayRef, ColumnError> {
        if let Some(TextDictionary { codes, values }) = self.dictionary(column, rows)? {
            return Ok(dictionary::encode(codes, text_array(values.into_iter())).map_err(Error::internal)?);
        }

        let table_column = match column {
            ScanColumn::RowCount => return Ok(integer_array(vec![1; rows.len()])),
            ScanColumn::Member(resource @ TableColumn::Resource, _) => resource,
            ScanColumn::Member(..) => return Err(unknown_column(column).into()),
            ScanColumn::Table(table_column) => table_column,
        };
        let integers = |values: Vec<u64>| -> Vec<i64> {
            rows.iter().map(|row| to_integer(values[*row as usize])).collect()
        };
        Ok(match table_column {
            TableColumn::Time | TableColumn::TimeNs => {
                time_array(*table_column, integers(self.block.start_times()?))
            }
            TableColumn::DurationNs => {
                integer_array(self.block.durations(rows)?.into_iter().map(to_integer).collect())
            }
            TableColumn::Weight => integer_array(integers(self.weights()?)),
            TableColumn::TraceId => self.trace_ids(rows)?,
            TableColumn::SpanId => {
                let ids = self.block.span_ids();
                id_array(rows.iter().map(|row| Some(ids[*row as usize])))
            }
            TableColumn::ParentSpanId => {
                let ids = self.block.parent_ids();
                id_array(rows.iter().map(|row| valid_parent(ids[*row as usize])))
            }
            TableColumn::ServiceName | TableColumn::Resource | TableColumn::Scope => {
                self.context_texts.array(column, self.block.contexts(), self.block.context_indexes(rows))?
            }
            TableColumn::Attributes => {
                let spans = self.block.spans(rows)?;
                text_array(spans.iter().map(|span| span_text(column, &span.span)))
            }
            TableColumn::Events | TableColumn::Links => {
                let block = &*self.block.decoded()?;
                let remainders = rows.iter().map(|row| block.remainder(*row as usize));
                let remainders = remainders.collect::<Result<Vec<&[u8]>, storage::Error>>()?;
                text_array(remainders.into_iter().map(|remainder| span_text(column, remainder)))
            }
            _ => return Err(unknown_column(column).into()),
        })
    }

    fn trace_ids(&self, rows: &[u32]) -> Result<ArrayRef, ColumnError> {
        let mut ids = Vec::new();
        let mut codes = Vec::with_capacity(rows.len());
        for (id, trace_rows) in self.block.traces() {
            let count =
                rows[codes.len()..].iter().take_while(|row| (**row as usize) < trace_rows.end).count();
            if count > 0 {
                codes.resize(codes.len() + count, ids.len() as u32);
                ids.push(Some(id.0));
            }
        }
        Ok(dictionary::encode(codes, id_array(ids.into_iter())).map_err(Error::internal)?)
    }

    /// Returns the product of the head and tail sampling weights of each row of the block.
    fn weights(&mut self) -> Result<Vec<u64>, storage::Error> {
        let mut weights = vec![1u64; self.block.rows()];
        let all_rows: Vec<u32> = (0..self.block.rows() as u32).collect();
        let states = self.block.column(stored::STATE, &all_rows)?.unwrap_or_default();
        let sampling: Vec<HeadSampling> =
            states.values.iter().map(|state| HeadSampling::from_trace_state(state)).collect();
        if !sampling.iter().all(|sampling| sampling.keeps_all()) {
            for (id, rows) in self.block.traces() {
                // Code 0 means that the span has no trace state.
                for row in rows.filter(|row| states.codes[*row] > 0) {
                    weights[row] = sampling[states.codes[row] as usize - 1].weight(&id);
                }
            }
        }

        let verbatim_rows = self.block.verbatim_rows()?;
        for (row, span) in verbatim_rows.iter().zip(self.block.spans(&verbatim_rows)?) {
            weights[*row as usize] = head_weight(&span);
        }

        if self.block.has_weights() {
            let block = &*self.block.decoded()?;
            for ((_, rows), tail_weight) in block.traces().iter().zip(block.weights().unwrap_or_default()) {
                for weight in &mut weights[rows.clone()] {
                    *weight = weight.saturating_mul(u64::from(*tail_weight));
                }
            }
        }

        Ok(weights)
    }

    /// Returns a field or attribute of the span messages, or `None` if the column is not stored as strings.
    fn dictionary(
        &mut self,
        column: &ScanColumn,
        rows: &[u32],
    ) -> Result<Option<TextDictionary>, storage::Error> {
        let number = |text: String| text.parse::<u64>().unwrap_or(0);
        let mut undecided_rows = Vec::new();
        let mut dictionary = match column {
            ScanColumn::Table(TableColumn::Name) => self.field(stored::NAME, rows, Some)?,
            ScanColumn::Table(TableColumn::Kind) => {
                self.field(stored::KIND, rows, |text| Some(Kind::of_number(number(text)).name().to_owned()))?
            }
            ScanColumn::Table(TableColumn::Status) => self
                .field(stored::CODE, rows, |text| Some(Status::of_number(number(text)).name().to_owned()))?,
            ScanColumn::Table(TableColumn::StatusMessage) => {
                self.field(stored::MESSAGE, rows, |text| (!text.is_empty()).then_some(text))?
            }
            ScanColumn::Member(TableColumn::Attributes, key) => {
                self.attribute(key, rows, &mut undecided_rows)?
            }
            _ => return Ok(None),
        };

        undecided_rows
            .extend(self.block.verbatim_rows()?.into_iter().filter(|row| rows.binary_search(row).is_ok()));
        undecided_rows.sort_unstable();
        undecided_rows.dedup();
        for (row, span) in undecided_rows.iter().zip(self.block.spans(&undecided_rows)?) {
            dictionary.codes[rows.partition_point(|earlier| earlier < row)] = dictionary.values.len() as u32;
            dictionary.values.push(span_text(column, &span.span).map(Cow::into_owned));
        }
        Ok(Some(dictionary))
    }

    /// Reads a span field and converts each distinct string with `value`. Rows without the field
    /// use the empty string.
    fn field(
        &mut self,
        name: &str,
        rows: &[u32],
        value: impl Fn(String) -> Option<String>,
    ) -> Result<TextDictionary, storage::Error> {
        let (codes, strings) = match self.block.column(name, rows)? {
            Some(strings) => (strings.codes, strings.values),
            None => (vec![0; rows.len()], Vec::new()),
        };
        Ok(TextDictionary { codes, values: [String::new()].into_iter().chain(strings).map(value).collect() })
    }

    /// Merges the per-type columns of a span attribute. Adds the rows that have the key with several types to
    /// `undecided_rows`, because the columns do not show which is first.
    fn attribute(
        &mut self,
        key: &str,
        rows: &[u32],
        undecided_rows: &mut Vec<u32>,
    ) -> Result<TextDictionary, storage::Error> {
        let mut merged = TextDictionary { codes: Vec::new(), values: vec![None] };
        for kind in [stored::TEXT, stored::INT, stored::FLOAT, stored::BOOL, stored::OTHER] {
            let name = format!("{}{key}", char::from(kind));
            let Some(typed) = self.block.column(&name, rows)? else { continue };
            let offset = merged.values.len() as u32 - 1;
            merged.values.extend(typed.values.into_iter().map(|text| attribute_text(kind, text)));
            if merged.codes.is_empty() {
                merged.codes = typed.codes;
                continue;
            }

            for (index, typed_code) in typed.codes.into_iter().enumerate().filter(|(_, code)| *code > 0) {
                if std::mem::replace(&mut merged.codes[index], offset + typed_code) > 0 {
                    undecided_rows.push(rows[index]);
                }
            }
        }

        merged.codes.resize(rows.len(), 0);
        Ok(merged)
    }
}

/// Converts a value of a stored attribute column to the result of `->>`.
fn attribute_text(kind: u8, text: String) -> Option<String> {
    match kind {
        stored::TEXT | stored::INT => Some(text),
        stored::FLOAT => text.parse().ok().map(json::double_text),
        stored::BOOL => Some((text != "0").to_string()),
        _ => {
            let key_value = hex::decode(text).ok()?;
            json::key_value_text(&key_value).map(Cow::into_owned)
        }
    }
}
