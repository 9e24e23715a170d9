//! The Arrow IPC encoding of the rows that data nodes return.

use std::io::Cursor;
use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::ipc::reader::StreamReader;
use datafusion::error::Result;

/// Returns a batch with `columns`, which may be empty.
///
/// # Errors
/// Fails if the columns do not match the schema or the row count.
pub fn record_batch(schema: &SchemaRef, columns: Vec<ArrayRef>, rows: usize) -> Result<RecordBatch> {
    let options = RecordBatchOptions::new().with_row_count(Some(rows)).with_match_field_names(false);
    Ok(RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)?)
}

/// Drops the text that the rows of a batch no longer refer to. IPC would send all buffers of a string view.
pub(crate) fn compact(batch: &RecordBatch) -> Result<RecordBatch> {
    let compact_column = |column: &ArrayRef| match column.as_string_view_opt() {
        // If the rows refer to more text than the buffers hold, they share it, and a copy would be larger.
        Some(text)
            if text.total_buffer_bytes_used()
                < text.data_buffers().iter().map(|buffer| buffer.len()).sum() =>
        {
            Arc::new(text.gc()) as ArrayRef
        }
        _ => Arc::clone(column),
    };
    record_batch(batch.schema_ref(), batch.columns().iter().map(compact_column).collect(), batch.num_rows())
}

/// Decodes the batches of IPC streams one at a time, and gives them the field names of `schema`.
pub fn read_streams(
    streams: Vec<Bytes>,
    schema: SchemaRef,
) -> impl Iterator<Item = Result<RecordBatch>> + Send {
    let read_stream = |stream| {
        let (reader, error) = match StreamReader::try_new(Cursor::new(stream), None) {
            Ok(reader) => (Some(reader), None),
            Err(error) => (None, Some(Err(error))),
        };
        reader.into_iter().flatten().chain(error)
    };
    streams.into_iter().flat_map(read_stream).map(move |batch| {
        let (_, columns, rows) = batch?.into_parts();
        record_batch(&schema, columns, rows)
    })
}
