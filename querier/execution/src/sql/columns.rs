//! Builds Arrow columns and evaluates scan conditions, for the scans of all tables.

use std::borrow::Cow;
use std::sync::Arc;

use tricord_fragment::sql::{ScanColumn, TableColumn, TableScan};
use tricord_sql::datafusion::arrow::array::{ArrayRef, Int64Array, StringViewBuilder};
use tricord_sql::dictionary;
use tricord_sql::rows::RowSink;
use tricord_sql::schema::timestamp_array;
use tricord_wire::{Error, ErrorKind};

/// Returns the inclusive range of times that a scan still has to read, in nanoseconds.
pub(super) fn wanted_range(scan: &TableScan, sink: &dyn RowSink) -> (i64, i64) {
    let (start_ns, end_ns) = sink.wanted_times();
    (start_ns.max(scan.start_ns), end_ns.min(scan.end_ns))
}

/// Returns the requested rows of a block with `row_count` rows.
pub(super) fn row_indexes(rows: Option<&[u32]>, row_count: usize) -> Cow<'_, [u32]> {
    rows.map_or_else(|| Cow::Owned((0..row_count as u32).collect()), Cow::Borrowed)
}

pub(super) fn integer_array(values: Vec<i64>) -> ArrayRef {
    Arc::new(Int64Array::from(values))
}

/// Builds the column `time` or `time_ns`.
pub(super) fn time_array(column: TableColumn, times_ns: Vec<i64>) -> ArrayRef {
    match column {
        TableColumn::Time => Arc::new(timestamp_array(times_ns)),
        _ => integer_array(times_ns),
    }
}

pub(super) fn text_array<T: AsRef<str>>(values: impl Iterator<Item = Option<T>>) -> ArrayRef {
    let mut builder = StringViewBuilder::with_capacity(values.size_hint().0);
    values.for_each(|value| builder.append_option(value));
    Arc::new(builder.finish())
}

/// Builds a string column from dictionary codes, which must be below `code_count`. Calls `value` once for each
/// code that occurs.
pub(super) fn dictionary_array<T: AsRef<str>>(
    mut codes: Vec<u32>,
    code_count: usize,
    mut value: impl FnMut(usize) -> Option<T>,
) -> Result<ArrayRef, Error> {
    const UNUSED: u32 = u32::MAX;

    let mut indexes = vec![UNUSED; code_count];
    let mut next_index = 0;
    let mut values = StringViewBuilder::with_capacity(code_count.min(codes.len()));
    for code in &mut codes {
        let index = &mut indexes[*code as usize];
        if *index == UNUSED {
            values.append_option(value(*code as usize));
            *index = next_index;
            next_index += 1;
        }
        *code = *index;
    }

    dictionary::encode(codes, Arc::new(values.finish())).map_err(Error::internal)
}

/// Returns the error for a column that the scanned table does not have.
pub(super) fn unknown_column(column: &ScanColumn) -> Error {
    Error::new(ErrorKind::Invalid, format!("the scanned table has no column {column}"))
}
