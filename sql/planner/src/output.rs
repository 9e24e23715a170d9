//! Streaming encoders for query results.
//!
//! [`ResultEncoder`] casts each batch to the few types that its format needs (`types`), and passes it to a
//! writer for text (`text`, with single values in `values`), Arrow IPC or Parquet. The caller takes the encoded
//! bytes after each batch, so only a Parquet row group is ever buffered.

#[cfg(test)]
mod tests;
mod text;
mod types;
mod values;

use std::fmt::Display;
use std::mem::take;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::ipc::writer::StreamWriter;
use datafusion::arrow::record_batch::RecordBatch;
use parquet::arrow::ArrowWriter;
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::properties::WriterProperties;

use self::text::TextWriter;
use crate::SqlError;

/// Approximate size of the values in a batch that [`split_batch`] returns.
const TARGET_BATCH_BYTES: usize = 1 << 20;
/// Maximum encoded size of a Parquet row group, which stays in memory until it is complete.
const MAX_ROW_GROUP_BYTES: usize = 8 << 20;
const MAX_ROW_GROUP_ROWS: usize = 1 << 17;

/// The encoding of a query result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OutputFormat {
    /// An object with `columns` and `rows`. It has no closing brace, so that the caller can append fields.
    Json,
    /// One JSON object per row.
    JsonLines,
    /// Comma-separated values with a header.
    Csv {
        /// Whether text that a spreadsheet would evaluate gets a leading apostrophe.
        escape_formulas: bool,
    },
    /// The Arrow IPC streaming format.
    Arrow,
    /// Parquet, compressed with zstd.
    Parquet,
}

impl OutputFormat {
    /// Returns the value of the `Content-Type` header.
    #[must_use]
    pub fn content_type(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::JsonLines => "application/x-ndjson",
            Self::Csv { .. } => "text/csv; charset=utf-8",
            Self::Arrow => "application/vnd.apache.arrow.stream",
            Self::Parquet => "application/vnd.apache.parquet",
        }
    }
}

/// Encodes the batches of one result. The output is the concatenation of all returned bytes.
pub struct ResultEncoder {
    /// The names and types in the output.
    schema: SchemaRef,
    writer: FormatWriter,
}

enum FormatWriter {
    Text(TextWriter),
    Arrow(Box<StreamWriter<Vec<u8>>>),
    Parquet(Box<ArrowWriter<Vec<u8>>>),
}

impl ResultEncoder {
    /// Creates an encoder for batches with `schema`.
    ///
    /// # Errors
    /// Fails if the format cannot represent the type of a column.
    pub fn new(format: OutputFormat, schema: &SchemaRef) -> Result<Self, SqlError> {
        let schema = types::output_schema(schema, format).map_err(encoding_error)?;
        let writer = match format {
            OutputFormat::Arrow => {
                let writer = StreamWriter::try_new(Vec::new(), &schema).map_err(encoding_error)?;
                FormatWriter::Arrow(Box::new(writer))
            }
            OutputFormat::Parquet => {
                let properties = WriterProperties::builder()
                    .set_compression(Compression::ZSTD(ZstdLevel::default()))
                    .set_max_row_group_bytes(Some(MAX_ROW_GROUP_BYTES))
                    .set_max_row_group_row_count(Some(MAX_ROW_GROUP_ROWS))
                    .build();
                let writer = ArrowWriter::try_new(Vec::new(), Arc::clone(&schema), Some(properties));
                FormatWriter::Parquet(Box::new(writer.map_err(encoding_error)?))
            }
            _ => FormatWriter::Text(TextWriter::new(format, &schema)),
        };
        Ok(Self { schema, writer })
    }

    /// Encodes a batch and returns the bytes that are ready, which may be none.
    ///
    /// # Errors
    /// Fails if the format cannot represent a value, such as a timestamp that is out of range.
    pub fn encode(&mut self, batch: &RecordBatch) -> Result<Vec<u8>, SqlError> {
        let batch = types::cast_batch(batch, &self.schema).map_err(encoding_error)?;
        match &mut self.writer {
            FormatWriter::Text(writer) => writer.write(&batch).map_err(encoding_error),
            FormatWriter::Arrow(writer) => {
                writer.write(&batch).map_err(encoding_error)?;
                Ok(take(writer.get_mut()))
            }
            FormatWriter::Parquet(writer) => {
                writer.write(&batch).map_err(encoding_error)?;
                // The writer counts file offsets itself, so its buffer can be emptied.
                Ok(take(writer.inner_mut()))
            }
        }
    }

    /// Returns the memory size of the rows that are not yet part of the output.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        match &self.writer {
            FormatWriter::Parquet(writer) => writer.memory_size(),
            FormatWriter::Text(_) | FormatWriter::Arrow(_) => 0,
        }
    }

    /// Returns the rest of the output.
    ///
    /// # Errors
    /// Fails if the buffered rows cannot be encoded.
    pub fn finish(self) -> Result<Vec<u8>, SqlError> {
        match self.writer {
            FormatWriter::Text(writer) => Ok(writer.finish()),
            FormatWriter::Arrow(writer) => writer.into_inner().map_err(encoding_error),
            FormatWriter::Parquet(writer) => writer.into_inner().map_err(encoding_error),
        }
    }
}

/// Splits a batch into slices of about 1 MiB, so that long values do not lead to large output buffers.
#[must_use]
pub fn split_batch(batch: &RecordBatch) -> Vec<RecordBatch> {
    let value_bytes = |column: &ArrayRef| match column.as_string_view_opt() {
        // Views can share their text, which the output repeats.
        Some(text) => text.total_bytes_len(),
        None => column.to_data().get_slice_memory_size().unwrap_or(0),
    };
    let (rows, bytes) = (batch.num_rows(), batch.columns().iter().map(value_bytes).sum::<usize>());
    let slice_rows = rows.div_ceil(bytes / TARGET_BATCH_BYTES + 1).max(1);
    (0..rows).step_by(slice_rows).map(|start| batch.slice(start, slice_rows.min(rows - start))).collect()
}
fn encoding_error(error: impl Display) -> SqlError {
    SqlError::Execution(format!("cannot encode the result: {error}"))
}
