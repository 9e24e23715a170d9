//! Buffers log records as a block of rows.

use std::borrow::Cow;
use std::sync::Arc;

use tricord_fragment::sql::{ScanColumn, TableColumn};
use tricord_model::row_list::gather;
use tricord_model::{Labels, LogRow};
use tricord_sql::datafusion::arrow::array::{Array, ArrayRef, StringViewBuilder};
use tricord_sql::rows::RowBlock;
use tricord_sql::{dictionary, json};
use tricord_wire::Error;

use super::super::columns::{dictionary_array, integer_array, row_indexes, time_array, unknown_column};
use super::LogField;

/// A string column whose value can differ between the records of a stream.
struct RecordColumn<'a> {
    field: LogField<'a>,
    builder: StringViewBuilder,
    /// The finished content of `builder`. Set when the column is first requested.
    array: Option<ArrayRef>,
}

/// A block of log records. Rows that differ only in their time can share an entry, which holds their text. Columns
/// that depend only on the stream are built on demand.
#[derive(Default)]
pub(super) struct LogRows<'a> {
    streams: Vec<Labels>,
    /// For each entry, an index into `streams`.
    stream_indexes: Vec<u32>,
    /// For each row, its entry.
    entries: Vec<u32>,
    times_ns: Vec<i64>,
    /// The number of records that each row represents.
    counts: Vec<i64>,
    /// The text of the entries.
    columns: Vec<RecordColumn<'a>>,
    /// The size of each entry's text.
    entry_bytes: Vec<usize>,
    /// The size of the text of all rows.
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

    /// Appends a row with a new entry. `is_same_stream` indicates that the previous entry has the same labels.
    pub(super) fn push(&mut self, labels: &Labels, is_same_stream: bool, record: &LogRow<'_>) {
        if !is_same_stream || self.streams.is_empty() {
            self.streams.push(labels.clone());
        }
        self.stream_indexes.push(self.streams.len() as u32 - 1);

        let mut bytes = 0;
        for column in &mut self.columns {
            let value: Option<Cow<'_, str>> = match column.field {
                LogField::Line => Some(Cow::Borrowed(record.line)),
                LogField::AllMetadata => Some(Cow::Owned(json::pairs_json(record.metadata.iter().copied()))),
                field => field.value(labels, record.metadata).map(Cow::Borrowed),
            };
            bytes += value.as_deref().map_or(0, str::len);
            column.builder.append_option(value);
        }
        self.entry_bytes.push(bytes);
        self.push_row(self.entry_bytes.len() as u32 - 1, record.time_ns);
    }

    /// Appends a row that has the text of an earlier row.
    pub(super) fn repeat(&mut self, row: usize, time_ns: i64) {
        self.push_row(self.entries[row], time_ns);
    }

    fn push_row(&mut self, entry: u32, time_ns: i64) {
        self.text_bytes += self.entry_bytes[entry as usize];
        self.entries.push(entry);
        self.times_ns.push(time_ns);
        self.counts.push(1);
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
        let rows = row_indexes(rows, self.row_count());
        let field = LogField::from_column(column);
        if let Some(index) = self.columns.iter().position(|candidate| Some(candidate.field) == field) {
            let RecordColumn { builder, array, .. } = &mut self.columns[index];
            let array = Arc::clone(array.get_or_insert_with(|| Arc::new(builder.finish()) as ArrayRef));
            return if array.len() == self.entries.len() && rows.len() == array.len() {
                Ok(array)
            } else {
                dictionary::encode(gather(&self.entries, &rows), array).map_err(Error::internal)
            };
        }

        let streams = self.streams.as_slice();
        let stream_indexes = || gather(&self.stream_indexes, &gather(&self.entries, &rows));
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
