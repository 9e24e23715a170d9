//! The column names and types of each output format.

use std::collections::HashSet;
use std::sync::Arc;

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::compute::{CastOptions, cast_with_options};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, IntervalUnit, Schema, SchemaRef, TimeUnit};
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::record_batch::{RecordBatch, RecordBatchOptions};
use tricord_sql::schema::TIME_ZONE;

use super::OutputFormat;

/// Returns the schema to which batches are cast before they are encoded. In formats whose readers find columns
/// by name, a repeated name gets a suffix such as `_2`.
pub(super) fn output_schema(schema: &Schema, format: OutputFormat) -> Result<SchemaRef, ArrowError> {
    let original_names: HashSet<&str> = schema.fields().iter().map(|field| field.name().as_str()).collect();
    let (mut used_names, mut fields) = (HashSet::new(), Vec::new());
    for field in schema.fields().iter() {
        let (mut name, mut number) = (field.name().clone(), 1);
        while format != OutputFormat::Json
            && (used_names.contains(&name) || (number > 1 && original_names.contains(name.as_str())))
        {
            number += 1;
            name = format!("{}_{number}", field.name());
        }
        used_names.insert(name.clone());
        fields.push(Field::new(name, output_type(field.data_type(), format)?, true));
    }
    Ok(Arc::new(Schema::new(fields)))
}

/// Returns a type that all readers of a binary format support, or one that the text formats can write.
fn output_type(data_type: &DataType, format: OutputFormat) -> Result<DataType, ArrowError> {
    let is_parquet = format == OutputFormat::Parquet;
    let is_text = !is_parquet && format != OutputFormat::Arrow;
    let output_field = |field: &FieldRef| -> Result<FieldRef, ArrowError> {
        Ok(Arc::new(Field::new(field.name(), output_type(field.data_type(), format)?, field.is_nullable())))
    };
    Ok(match data_type {
        DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View if is_text => DataType::Utf8View,
        DataType::LargeUtf8 | DataType::Utf8View => DataType::Utf8,
        DataType::LargeBinary | DataType::BinaryView => DataType::Binary,
        DataType::Float16 => DataType::Float32,
        DataType::Date64 => DataType::Date32,
        DataType::Timestamp(unit, _) if is_text => DataType::Timestamp(*unit, Some(TIME_ZONE.into())),
        // Parquet has no unit of seconds, and its intervals have no nanoseconds.
        DataType::Timestamp(TimeUnit::Second, _) if is_parquet => {
            DataType::Timestamp(TimeUnit::Millisecond, Some("UTC".into()))
        }
        DataType::Time32(TimeUnit::Second) if is_parquet => DataType::Time32(TimeUnit::Millisecond),
        DataType::Interval(_) if is_parquet => DataType::Utf8,
        DataType::Timestamp(unit, _) => DataType::Timestamp(*unit, Some("UTC".into())),
        DataType::Duration(_) if is_text => DataType::Interval(IntervalUnit::MonthDayNano),
        DataType::Interval(_) => DataType::Interval(IntervalUnit::MonthDayNano),
        DataType::List(item)
        | DataType::LargeList(item)
        | DataType::ListView(item)
        | DataType::LargeListView(item)
        | DataType::FixedSizeList(item, _) => DataType::List(output_field(item)?),
        DataType::Struct(fields) => {
            let fields = fields.iter().map(output_field).collect::<Result<Vec<FieldRef>, _>>()?;
            DataType::Struct(fields.into())
        }
        DataType::Map(entries, is_sorted) => DataType::Map(output_field(entries)?, *is_sorted),
        DataType::Dictionary(_, values) => output_type(values, format)?,
        DataType::RunEndEncoded(_, values) => output_type(values.data_type(), format)?,
        DataType::Union(..) => return Err(ArrowError::CastError("unions are not supported".to_owned())),
        other => other.clone(),
    })
}

/// Casts a batch to an output schema. A value that does not fit is an error instead of NULL.
pub(super) fn cast_batch(batch: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch, ArrowError> {
    let options = CastOptions { safe: false, ..CastOptions::default() };
    let columns = (batch.columns().iter().zip(schema.fields().iter()))
        .map(|(column, field)| cast_with_options(column.as_ref(), field.data_type(), &options))
        .collect::<Result<Vec<ArrayRef>, _>>()?;
    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options)
}

/// Returns the name of an output type in a JSON response.
pub(super) fn type_name(data_type: &DataType) -> &'static str {
    match data_type {
        DataType::Null => "null",
        DataType::Boolean => "boolean",
        DataType::Timestamp(..) => "timestamp",
        DataType::Date32 => "date",
        DataType::Time32(_) | DataType::Time64(_) => "time",
        DataType::Interval(_) => "interval",
        DataType::Binary | DataType::FixedSizeBinary(_) => "binary",
        DataType::List(_) | DataType::Map(..) => "list",
        DataType::Struct(_) => "struct",
        _ if data_type.is_integer() => "integer",
        _ if data_type.is_floating() => "float",
        _ if data_type.is_decimal() => "decimal",
        _ => "text",
    }
}
