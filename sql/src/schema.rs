//! The columns and types of the stored tables.

use std::sync::Arc;

use datafusion::arrow::array::TimestampNanosecondArray;
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};
use tricord_fragment::sql::{ScanColumn, StoredTable, TableColumn};
pub use tricord_model::time_units::NANOS_PER_MS;

/// The time zone of all timestamps. An offset needs no lookups in the time zone database, unlike `UTC`.
pub const TIME_ZONE: &str = "+00:00";
/// The type of all text columns, including those that hold JSON.
pub const TEXT: DataType = DataType::Utf8View;

/// Returns the type of all timestamp columns.
#[must_use]
pub fn timestamp_type() -> DataType {
    DataType::Timestamp(TimeUnit::Nanosecond, Some(TIME_ZONE.into()))
}

/// Builds a timestamp column from Unix nanoseconds.
#[must_use]
pub fn timestamp_array(times_ns: impl Into<TimestampNanosecondArray>) -> TimestampNanosecondArray {
    times_ns.into().with_timezone(TIME_ZONE)
}

/// Returns the columns of a table in the order of `SELECT *`.
#[must_use]
pub fn table_columns(table: StoredTable) -> &'static [TableColumn] {
    use TableColumn as C;
    match table {
        StoredTable::Spans => &[
            C::Time,
            C::TraceId,
            C::SpanId,
            C::ParentSpanId,
            C::ServiceName,
            C::Name,
            C::Kind,
            C::Status,
            C::StatusMessage,
            C::DurationNs,
            C::Weight,
            C::Attributes,
            C::Resource,
            C::Scope,
            C::Events,
            C::Links,
            C::TimeNs,
        ],
        StoredTable::Logs => &[
            C::Time,
            C::ServiceName,
            C::Level,
            C::Line,
            C::TraceId,
            C::SpanId,
            C::Labels,
            C::Metadata,
            C::TimeNs,
        ],
        StoredTable::Samples => {
            &[C::Time, C::Name, C::Job, C::Instance, C::Labels, C::Value, C::Histogram, C::TimeNs]
        }
    }
}

/// Returns whether a scan can read single members of a JSON column.
#[must_use]
pub fn has_members(column: TableColumn) -> bool {
    matches!(
        column,
        TableColumn::Attributes | TableColumn::Resource | TableColumn::Labels | TableColumn::Metadata
    )
}

/// Returns the type of a column.
#[must_use]
pub fn column_type(column: &ScanColumn) -> DataType {
    match column {
        ScanColumn::Table(TableColumn::Time) => timestamp_type(),
        ScanColumn::Table(TableColumn::TimeNs | TableColumn::DurationNs | TableColumn::Weight)
        | ScanColumn::RowCount => DataType::Int64,
        ScanColumn::Table(TableColumn::Value) => DataType::Float64,
        ScanColumn::Table(_) | ScanColumn::Member(..) => TEXT,
    }
}

/// Returns the schema of a scan's rows.
#[must_use]
pub fn scan_schema(columns: &[ScanColumn]) -> SchemaRef {
    let field = |column: &ScanColumn| Field::new(column.to_string(), column_type(column), true);
    Arc::new(Schema::new(columns.iter().map(field).collect::<Vec<_>>()))
}
