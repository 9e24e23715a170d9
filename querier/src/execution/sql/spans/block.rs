//! Builds the columns of a span block from its stored columns. Complete spans are decoded only for the column
//! `attributes` and for rows that the stored columns do not describe.

use std::borrow::Cow;
use std::rc::Rc;

use tricord_fragment::sql::{ScanColumn, TableColumn};
use tricord_model::HeadSampling;
use tricord_sql::datafusion::arrow::array::ArrayRef;
use tricord_sql::json;
use tricord_sql::rows::RowBlock;
use tricord_storage as storage;
use tricord_storage::traces::{LazySpanBlock, column as stored};
use tricord_traceql::value::{Kind, Status};
use tricord_wire::Error;

use super::super::columns::{
    dictionary_array, gather, gather_array, integer_array, row_indexes, text_array, time_array,
    unknown_column,
};
use super::records::{
    ColumnSource, context_text, head_weight, id_array, span_text, to_integer, valid_parent,
};

/// Rows are not combined if that needs a table with more combinations of dictionary codes than this.
const MAX_CODE_COMBINATIONS: usize = 1 << 16;

/// A string column of a whole block.
struct TextDictionary {
    /// For each row, an index into `values`.
    codes: Vec<u32>,
    /// The values, which may contain duplicates.
    values: Vec<Option<String>>,
}

/// The selected rows of a span block.
pub(super) struct BlockRows<'a> {
    block: Box<LazySpanBlock<'a>>,
    /// The row of the block for each row of the table, in ascending order.
    rows: Vec<u32>,
    /// The number of spans that each row represents, or `None` if no rows were combined.
    counts: Option<Vec<i64>>,
    dictionaries: Vec<(ScanColumn, Rc<TextDictionary>)>,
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

impl RowBlock for BlockRows<'_> {
    fn row_count(&self) -> usize {
        self.rows.len()
    }

    fn column(&mut self, column: &ScanColumn, rows: Option<&[u32]>) -> Result<ArrayRef, Error> {
        if *column == ScanColumn::RowCount {
            let rows = row_indexes(rows, self.rows.len());
            let counts = self.counts.as_deref();
            return Ok(integer_array(
                counts.map_or_else(|| vec![1; rows.len()], |counts| gather(counts, &rows)),
            ));
        }
        let rows = rows.map_or_else(|| self.rows.clone(), |rows| gather(&self.rows, rows));
        match self.build_column(column, &rows) {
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

impl<'a> BlockRows<'a> {
    pub(super) fn new(block: Box<LazySpanBlock<'a>>, rows: Vec<u32>) -> Self {
        Self { block, rows, counts: None, dictionaries: Vec::new(), storage_error: None }
    }

    /// Returns the error that storage reported while a column was built.
    pub(super) fn into_storage_error(self) -> Option<storage::Error> {
        self.storage_error
    }

    /// Replaces the rows that have equal dictionary codes in all `columns` with one row and a count. Does
    /// nothing if a column has no dictionary or there are too many combinations.
    pub(super) fn combine_equal_rows(&mut self, columns: &[ScanColumn]) -> Result<(), storage::Error> {
        const UNUSED: u32 = u32::MAX;

        // Groups are numbered in the order of their first rows.
        let mut groups = vec![0u32; self.rows.len()];
        let mut group_count = 1usize;
        for column in columns.iter().filter(|column| **column != ScanColumn::RowCount) {
            let Some(dictionary) = self.dictionary(column)? else { return Ok(()) };
            let code_count = dictionary.values.len();
            if group_count.saturating_mul(code_count) > MAX_CODE_COMBINATIONS {
                return Ok(());
            }

            let mut subgroups = vec![UNUSED; group_count * code_count];
            group_count = 0;
            for (group, row) in groups.iter_mut().zip(&self.rows) {
                let subgroup =
                    &mut subgroups[*group as usize * code_count + dictionary.codes[*row as usize] as usize];
                if *subgroup == UNUSED {
                    *subgroup = group_count as u32;
                    group_count += 1;
                }
                *group = *subgroup;
            }
        }

        let mut first_rows = Vec::with_capacity(group_count);
        let mut counts = vec![0i64; group_count];
        for (group, row) in groups.iter().zip(&self.rows) {
            if *group as usize == first_rows.len() {
                first_rows.push(*row);
            }
            counts[*group as usize] += 1;
        }

        (self.rows, self.counts) = (first_rows, Some(counts));
        Ok(())
    }

    /// Builds a column for the given rows of the block.
    fn build_column(&mut self, column: &ScanColumn, rows: &[u32]) -> Result<ArrayRef, ColumnError> {
        if let Some(dictionary) = self.dictionary(column)? {
            let TextDictionary { codes, values } = &*dictionary;
            return Ok(dictionary_array(gather(codes, rows), values.len(), |code| values[code].as_deref())?);
        }

        let ScanColumn::Table(table_column) = column else { return Err(unknown_column(column).into()) };
        let integers = |values: Vec<u64>| -> Vec<i64> {
            rows.iter().map(|row| to_integer(values[*row as usize])).collect()
        };
        Ok(match table_column {
            TableColumn::Time | TableColumn::TimeNs => {
                time_array(*table_column, integers(self.block.start_times()?))
            }
            TableColumn::DurationNs => integer_array(integers(self.block.durations()?)),
            TableColumn::Weight => integer_array(integers(self.weights()?)),
            TableColumn::TraceId => self.trace_ids(rows)?,
            TableColumn::SpanId => {
                let headers = self.block.decoded()?.headers();
                id_array(rows.iter().map(|row| Some(headers[*row as usize].id)))
            }
            TableColumn::ParentSpanId => {
                let headers = self.block.decoded()?.headers();
                id_array(rows.iter().map(|row| valid_parent(headers[*row as usize].parent)))
            }
            TableColumn::Resource | TableColumn::Scope => {
                let (contexts, codes) = self.block.contexts()?;
                let contexts = contexts.as_slice();
                dictionary_array(gather(&codes, rows), contexts.len(), |code| {
                    context_text(column, &contexts[code].resource, &contexts[code].scope)
                })?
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
        for (id, trace_rows) in self.block.traces()? {
            let count =
                rows[codes.len()..].iter().take_while(|row| (**row as usize) < trace_rows.end).count();
            if count > 0 {
                codes.resize(codes.len() + count, ids.len() as u32);
                ids.push(Some(id.0));
            }
        }
        Ok(gather_array(id_array(ids.into_iter()).as_ref(), codes)?)
    }

    /// Returns the product of the head and tail sampling weights of each row of the block.
    fn weights(&mut self) -> Result<Vec<u64>, storage::Error> {
        let mut weights = vec![1u64; self.block.rows()];
        let states = self.block.column(stored::STATE)?.unwrap_or_default();
        let sampling: Vec<HeadSampling> =
            states.values.iter().map(|state| HeadSampling::from_trace_state(state)).collect();
        if !sampling.iter().all(|sampling| sampling.keeps_all()) {
            for (id, rows) in self.block.traces()? {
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

    /// Returns a column in dictionary form, or `None` if it is not stored that way or its values are large.
    fn dictionary(&mut self, column: &ScanColumn) -> Result<Option<Rc<TextDictionary>>, storage::Error> {
        if let Some((_, dictionary)) = self.dictionaries.iter().find(|(cached, _)| cached == column) {
            return Ok(Some(Rc::clone(dictionary)));
        }

        let number = |text: String| text.parse::<u64>().unwrap_or(0);
        let mut undecided_rows = Vec::new();
        let mut dictionary = match column {
            ScanColumn::Table(TableColumn::ServiceName) | ScanColumn::Member(TableColumn::Resource, _) => {
                let (contexts, codes) = self.block.contexts()?;
                let values =
                    contexts.iter().map(|context| context_text(column, &context.resource, &context.scope));
                TextDictionary { codes, values: values.map(|value| value.map(Cow::into_owned)).collect() }
            }
            ScanColumn::Table(TableColumn::Name) => self.field(stored::NAME, Some)?,
            ScanColumn::Table(TableColumn::Kind) => {
                self.field(stored::KIND, |text| Some(Kind::of_number(number(text)).name().to_owned()))?
            }
            ScanColumn::Table(TableColumn::Status) => {
                self.field(stored::CODE, |text| Some(Status::of_number(number(text)).name().to_owned()))?
            }
            ScanColumn::Table(TableColumn::StatusMessage) => {
                self.field(stored::MESSAGE, |text| (!text.is_empty()).then_some(text))?
            }
            ScanColumn::Member(TableColumn::Attributes, key) => self.attribute(key, &mut undecided_rows)?,
            _ => return Ok(None),
        };

        if ColumnSource::from_column(column) == ColumnSource::Message {
            undecided_rows.extend(self.block.verbatim_rows()?);
            undecided_rows.sort_unstable();
            for (row, span) in undecided_rows.iter().zip(self.block.spans(&undecided_rows)?) {
                dictionary.codes[*row as usize] = dictionary.values.len() as u32;
                dictionary.values.push(span_text(column, &span.span).map(Cow::into_owned));
            }
        }

        let dictionary = Rc::new(dictionary);
        self.dictionaries.push((column.clone(), Rc::clone(&dictionary)));
        Ok(Some(dictionary))
    }

    /// Reads a span field and converts each distinct string with `value`. Rows without the field
    /// use the empty string.
    fn field(
        &mut self,
        name: &str,
        value: impl Fn(String) -> Option<String>,
    ) -> Result<TextDictionary, storage::Error> {
        let (codes, strings) = match self.block.column(name)? {
            Some(strings) => (strings.codes, strings.values),
            None => (vec![0; self.block.rows()], Vec::new()),
        };
        Ok(TextDictionary { codes, values: [String::new()].into_iter().chain(strings).map(value).collect() })
    }

    /// Merges the per-type columns of a span attribute. Adds the rows that have the key with several types to
    /// `undecided_rows`, because the columns do not show which is first.
    fn attribute(
        &mut self,
        key: &str,
        undecided_rows: &mut Vec<u32>,
    ) -> Result<TextDictionary, storage::Error> {
        let mut merged = TextDictionary { codes: Vec::new(), values: vec![None] };
        for kind in [stored::TEXT, stored::INT, stored::FLOAT, stored::BOOL, stored::OTHER] {
            let Some(typed) = self.block.column(&format!("{}{key}", char::from(kind)))? else { continue };
            let offset = merged.values.len() as u32 - 1;
            merged.values.extend(typed.values.into_iter().map(|text| attribute_text(kind, text)));
            if merged.codes.is_empty() {
                merged.codes = typed.codes;
                continue;
            }

            for (row, typed_code) in typed.codes.into_iter().enumerate().filter(|(_, code)| *code > 0) {
                if std::mem::replace(&mut merged.codes[row], offset + typed_code) > 0 {
                    undecided_rows.push(row as u32);
                }
            }
        }

        merged.codes.resize(self.block.rows(), 0);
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
