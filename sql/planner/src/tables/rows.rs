//! Converts rows from the engine's results to record batches.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, Float64Array, Int64Array, StringViewBuilder};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::arrow::record_batch::{RecordBatch, RecordBatchOptions};
use datafusion::error::Result;
use futures::stream::{self, StreamExt};
use tricord_engine::resources::QueryResources;
use tricord_sql::schema::NANOS_PER_MS;
use tricord_sql::schema::timestamp_array;

use super::lazy_table::{BatchStream, ScanRequest};

pub(super) const MAX_BATCH_ROWS: usize = 8192;
/// A batch ends once it has this much text. A stack can be far larger than the call tree node that it comes from.
const MAX_BATCH_TEXT_BYTES: usize = 8 << 20;

/// One cell per column of the table, before the projection.
pub(super) type Row = Vec<Cell>;

/// A value in a row.
#[derive(Clone)]
pub(super) enum Cell {
    Null,
    /// Shared, because all rows of a series have the same labels.
    Text(Arc<str>),
    /// An integer, or a timestamp in nanoseconds.
    Integer(i64),
    Float(f64),
}

impl Cell {
    pub(super) fn text(text: impl Into<Arc<str>>) -> Self {
        Self::Text(text.into())
    }

    /// Returns NULL if `text` is empty.
    pub(super) fn nonempty(text: &str) -> Self {
        if text.is_empty() { Self::Null } else { Self::text(text) }
    }

    pub(super) fn from_time_ms(time_ms: i64) -> Self {
        Self::Integer(time_ms.saturating_mul(NANOS_PER_MS))
    }

    fn as_text(&self) -> Option<&str> {
        if let Self::Text(text) = self { Some(&**text) } else { None }
    }

    fn as_integer(&self) -> Option<i64> {
        if let Self::Integer(value) = self { Some(*value) } else { None }
    }

    fn as_float(&self) -> Option<f64> {
        if let Self::Float(value) = self { Some(*value) } else { None }
    }
}

/// Returns a schema whose columns are all nullable.
pub(super) fn build_schema<'a>(columns: impl IntoIterator<Item = (&'a str, DataType)>) -> SchemaRef {
    let fields = columns.into_iter().map(|(name, data_type)| Field::new(name, data_type, true));
    Arc::new(Schema::new(fields.collect::<Vec<_>>()))
}

/// Converts one batch of `rows` at a time. Holds `resources` until the stream is dropped.
pub(super) fn stream_rows(
    request: &ScanRequest,
    mut rows: impl Iterator<Item = Row> + Send + 'static,
    resources: QueryResources,
) -> BatchStream {
    let (schema, projection) = (Arc::clone(&request.schema), Arc::clone(&request.projection));
    let batches = std::iter::from_fn(move || {
        let _resources = &resources;
        let chunk = take_batch(&mut rows, &projection);
        (!chunk.is_empty()).then(|| build_batch(&schema, &projection, &chunk))
    });
    stream::iter(batches).boxed()
}

/// Takes the rows of the next batch. Only the columns in `projection` count toward its size.
fn take_batch(rows: &mut impl Iterator<Item = Row>, projection: &[usize]) -> Vec<Row> {
    let (mut batch, mut text_bytes) = (Vec::new(), 0);
    for row in rows.take(MAX_BATCH_ROWS) {
        text_bytes +=
            projection.iter().filter_map(|index| row[*index].as_text()).map(str::len).sum::<usize>();
        batch.push(row);
        if text_bytes >= MAX_BATCH_TEXT_BYTES {
            break;
        }
    }
    batch
}

/// Builds a batch from the cells at the indexes in `projection`. `schema` has one field per index.
pub(super) fn build_batch(schema: &SchemaRef, projection: &[usize], rows: &[Row]) -> Result<RecordBatch> {
    let fields = schema.fields().iter().zip(projection);
    let columns = fields.map(|(field, index)| build_column(field.data_type(), *index, rows)).collect();
    let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
    Ok(RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)?)
}

fn build_column(data_type: &DataType, index: usize, rows: &[Row]) -> ArrayRef {
    let cells = rows.iter().map(|row| &row[index]);
    match data_type {
        DataType::Timestamp(..) => Arc::new(timestamp_array(cells.map(Cell::as_integer).collect::<Vec<_>>())),
        DataType::Int64 => Arc::new(cells.map(Cell::as_integer).collect::<Int64Array>()),
        DataType::Float64 => Arc::new(cells.map(Cell::as_float).collect::<Float64Array>()),
        _ => {
            let mut builder = StringViewBuilder::with_capacity(rows.len());
            builder.extend(cells.map(Cell::as_text));
            Arc::new(builder.finish())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_end_at_the_text_limit_of_their_columns() {
        let row = vec![Cell::Integer(1), Cell::text("x".repeat(MAX_BATCH_TEXT_BYTES / 2))];
        let mut rows = std::iter::repeat_n(row, MAX_BATCH_ROWS + 3);
        assert_eq!(take_batch(&mut rows, &[0, 1]).len(), 2);
        assert_eq!(take_batch(&mut rows, &[0]).len(), MAX_BATCH_ROWS);
        assert_eq!(take_batch(&mut rows, &[0]).len(), 1);
    }
}
