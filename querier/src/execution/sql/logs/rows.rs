//! Buffers log records as a block of rows.

use std::borrow::Cow;
use std::sync::Arc;

use tricord_fragment::sql::{ScanColumn, TableColumn};
use tricord_model::{Labels, LogRow};
use tricord_sql::datafusion::arrow::array::{ArrayRef, StringViewBuilder};
use tricord_sql::json;
use tricord_sql::rows::RowBlock;
use tricord_wire::Error;

use super::super::columns::{
    dictionary_array, gather, gather_array, integer_array, row_indexes, time_array, unknown_column,
};
use super::LogField;

/// A string column whose value can differ between the records of a stream.
struct RecordColumn<'a> {
    field: LogField<'a>,
    builder: StringViewBuilder,
    /// The finished content of `builder`. Set when the column is first requested.
    array: Option<ArrayRef>,
}

/// A block of log records. Columns that depend only on the stream are built on demand.
#[derive(Default)]
pub(super) struct LogRows<'a> {
    streams: Vec<Labels>,
    /// For each row, an index into `streams`.
    stream_indexes: Vec<u32>,
    times_ns: Vec<i64>,
    /// The number of records that each row represents.
    counts: Vec<i64>,
    columns: Vec<RecordColumn<'a>>,
    /// The size of the strings in `columns`.
    text_bytes: usize,
}

impl<'a> LogRows<'a> {
    /// Creates an empty block that can build the columns of `fields`.
    pub(super) fn new(fields: &[LogField<'a>]) -> Self {
        let per_record =
            fields.iter().filter(|field| !matches!(field, LogField::Label(_) | LogField::AllLabels));
        let columns = per_record.map(|field| RecordColumn {
            field: *field,
            builder: StringViewBuilder::new(),
            array: None,
        });
        Self { columns: columns.collect(), ..Self::default() }
    }

    /// Returns whether the records of a stream can differ in a string column.
    pub(super) fn has_record_columns(&self) -> bool {
        !self.columns.is_empty()
    }

    pub(super) fn text_bytes(&self) -> usize {
        self.text_bytes
    }

    /// Appends a record. `is_same_stream` indicates that the previous record has the same labels.
    pub(super) fn push(&mut self, labels: &Labels, is_same_stream: bool, record: &LogRow<'_>) {
        if !is_same_stream || self.streams.is_empty() {
            self.streams.push(labels.clone());
        }
        self.stream_indexes.push(self.streams.len() as u32 - 1);
        self.times_ns.push(record.time_ns);
        self.counts.push(1);
        for column in &mut self.columns {
            let value: Option<Cow<'_, str>> = match column.field {
                LogField::Line => Some(Cow::Borrowed(record.line)),
                LogField::AllMetadata => Some(Cow::Owned(json::pairs_json(record.metadata.iter().copied()))),
                field => field.value(labels, record.metadata).map(Cow::Borrowed),
            };
            self.text_bytes += value.as_deref().map_or(0, str::len);
            column.builder.append_option(value);
        }
    }

    /// Adds to the number of records that a row represents.
    pub(super) fn add_records(&mut self, row: usize, records: u64) {
        self.counts[row] += records as i64;
    }
}

impl RowBlock for LogRows<'_> {
    fn row_count(&self) -> usize {
        self.times_ns.len()
    }

    fn column(&mut self, column: &ScanColumn, rows: Option<&[u32]>) -> Result<ArrayRef, Error> {
        let field = LogField::from_column(column);
        if let Some(index) = self.columns.iter().position(|candidate| Some(candidate.field) == field) {
            let RecordColumn { builder, array, .. } = &mut self.columns[index];
            let array: &ArrayRef = array.get_or_insert_with(|| Arc::new(builder.finish()) as ArrayRef);
            return rows
                .map_or_else(|| Ok(Arc::clone(array)), |rows| gather_array(array.as_ref(), rows.to_vec()));
        }

        let rows = row_indexes(rows, self.row_count());
        let streams = self.streams.as_slice();
        let stream_indexes = || gather(&self.stream_indexes, &rows);
        match (field, column) {
            (Some(LogField::Label(name)), _) => {
                dictionary_array(stream_indexes(), streams.len(), |index| streams[index].get(name))
            }
            (Some(LogField::AllLabels), _) => dictionary_array(stream_indexes(), streams.len(), |index| {
                Some(json::pairs_json(streams[index].iter()))
            }),
            (_, ScanColumn::Table(time @ (TableColumn::Time | TableColumn::TimeNs))) => {
                Ok(time_array(*time, gather(&self.times_ns, &rows)))
            }
            (_, ScanColumn::RowCount) => Ok(integer_array(gather(&self.counts, &rows))),
            _ => Err(unknown_column(column)),
        }
    }
}
