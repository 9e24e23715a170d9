//! Converts query results to and from Parquet, the form in which all sinks store them.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use datafusion::arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::arrow::record_batch::RecordBatch;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::{ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder};
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::properties::WriterProperties;
use tricord_engine::resources::QueryResources;
use tricord_engine::{Engine, Error};

use crate::SqlResult;

/// Reads a result into a Parquet file of at most `max_bytes`.
pub(crate) async fn encode_result(
    engine: &Engine,
    mut result: SqlResult,
    max_bytes: usize,
) -> Result<Bytes, Error> {
    let schema = storable_schema(result.schema())?;
    let check_size = |bytes: usize| {
        if bytes <= max_bytes {
            Ok(())
        } else {
            Err(Error::Execution(format!(
                "the result of one period exceeds the limit of {max_bytes} bytes as Parquet; return fewer rows or \
             shorten the interval"
            )))
        }
    };
    let mut writer = new_writer(Arc::clone(&schema))?;
    let mut memory = QueryResources::default();
    while let Some(batch) = result.next_batch().await? {
        let batch =
            RecordBatch::try_new(Arc::clone(&schema), batch.columns().to_vec()).map_err(encode_error)?;
        let write = move || writer.write(&batch).map(|()| writer);
        writer = tricord_runtime::blocking(write).await.map_err(encode_error)?;
        check_size(writer.bytes_written())?;
        memory.resize((writer.bytes_written() + writer.memory_size()) as u64, engine.memory())?;
    }
    let file = tricord_runtime::blocking(move || writer.into_inner()).await.map_err(encode_error)?;
    check_size(file.len())?;
    Ok(file.into())
}

/// Returns a Parquet file that has the columns of `parquet` and no rows.
pub(crate) fn encode_columns(parquet: Bytes) -> Result<Bytes, Error> {
    Ok(new_writer(read_schema(parquet)?)?.into_inner().map_err(encode_error)?.into())
}

pub(crate) fn read_schema(parquet: Bytes) -> Result<SchemaRef, Error> {
    Ok(Arc::clone(ParquetRecordBatchReaderBuilder::try_new(parquet).map_err(decode_error)?.schema()))
}

pub(crate) fn read_batches(parquet: Bytes) -> Result<ParquetRecordBatchReader, Error> {
    ParquetRecordBatchReaderBuilder::try_new(parquet).map_err(decode_error)?.build().map_err(decode_error)
}

pub(crate) fn decode_error(error: impl Display) -> Error {
    Error::Internal(format!("cannot read a stored result of scheduled SQL: {error}"))
}

fn encode_error(error: impl Display) -> Error {
    Error::Execution(format!("cannot store the result as Parquet; cast the column to another type: {error}"))
}

fn new_writer(schema: SchemaRef) -> Result<ArrowWriter<Vec<u8>>, Error> {
    // Small row groups keep the writer's memory low and reveal an oversized result early.
    let properties = WriterProperties::builder()
        .set_compression(Compression::ZSTD(ZstdLevel::default()))
        .set_max_row_group_bytes(Some(16 << 20))
        .build();
    ArrowWriter::try_new(Vec::new(), schema, Some(properties)).map_err(encode_error)
}

/// Returns `schema` with nullable columns and without metadata.
fn storable_schema(schema: &Schema) -> Result<SchemaRef, Error> {
    let (mut names, mut fields) = (BTreeSet::new(), Vec::new());
    for field in schema.fields().iter() {
        if !names.insert(field.name()) {
            return Err(Error::BadData(format!("duplicate column {:?}; rename one with AS", field.name())));
        }
        fields.push(Field::new(field.name(), field.data_type().clone(), true));
    }
    Ok(Arc::new(Schema::new(fields)))
}
