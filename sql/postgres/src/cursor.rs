//! Sends the rows of a result, in one piece or in several fetches.

use std::ops::Range;

use bytes::BytesMut;
use jiff::tz::TimeZone;
use pgwire::messages::data::{DataRow, FieldDescription, RowDescription};
use tricord_engine::scatter::describe_missing;
use tricord_sql_planner::SqlResult;
use tricord_sql_planner::datafusion::arrow::datatypes::Schema;
use tricord_sql_planner::datafusion::arrow::record_batch::RecordBatch;

use crate::cancel::CancelReceiver;
use crate::error::{Error, Result, sqlstate};
use crate::transport::Transport;
use crate::types::PgType;
use crate::types::encode::ColumnEncoder;

/// PostgreSQL's limit on the columns of a result.
const MAX_COLUMNS: usize = 1_664;

/// A result column as it is described to the client.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct ResultColumn {
    pub(crate) name: String,
    pub(crate) pg_type: PgType,
    pub(crate) is_binary: bool,
}

/// Returns the columns of a result.
pub(crate) fn result_columns(schema: &Schema, is_binary: bool) -> Result<Vec<ResultColumn>> {
    if schema.fields().len() > MAX_COLUMNS {
        let message = format!("a result can have at most {MAX_COLUMNS} columns");
        return Err(Error::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let columns = schema.fields().iter().map(|field| ResultColumn {
        name: field.name().replace('\0', "\u{fffd}"),
        pg_type: PgType::from_arrow(field.data_type()),
        is_binary,
    });
    Ok(columns.collect())
}

pub(crate) fn row_description(columns: &[ResultColumn]) -> RowDescription {
    let fields = columns.iter().map(|column| {
        let (oid, size, format) = (column.pg_type.oid(), column.pg_type.size(), i16::from(column.is_binary));
        FieldDescription::new(column.name.clone(), 0, 0, oid, size, -1, format)
    });
    RowDescription::new(fields.collect())
}

/// A running query and the rows of its current batch that have not been sent.
pub(crate) struct Cursor {
    result: SqlResult,
    columns: Vec<ResultColumn>,
    zone: TimeZone,
    batch: Option<RecordBatch>,
    encoders: Vec<ColumnEncoder>,
    unsent_rows: Range<usize>,
    sent_warnings: Vec<String>,
}

impl Cursor {
    /// Creates a cursor that converts the result to `columns`, which the client may have received earlier.
    pub(crate) fn new(result: SqlResult, columns: Vec<ResultColumn>, zone: TimeZone) -> Result<Self> {
        let mut cursor = Self {
            result,
            columns: Vec::new(),
            zone,
            batch: None,
            encoders: Vec::new(),
            unsent_rows: 0..0,
            sent_warnings: Vec::new(),
        };
        cursor.set_columns(columns)?;
        Ok(cursor)
    }

    pub(crate) fn columns(&self) -> &[ResultColumn] {
        &self.columns
    }

    /// Sets the types and formats of the following rows.
    pub(crate) fn set_columns(&mut self, columns: Vec<ResultColumn>) -> Result<()> {
        if self.result.schema().fields().len() != columns.len() {
            // Drivers match this text and prepare the statement again.
            return Err(Error::new(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "cached plan must not change result type",
            ));
        }
        if self.columns == columns {
            return Ok(());
        }
        self.columns = columns;
        self.create_encoders()
    }

    /// Passes up to `max_rows` rows to `send`, and returns their number. Fewer rows mean that the result has ended.
    pub(crate) async fn fetch(
        &mut self,
        max_rows: usize,
        transport: &mut Transport,
        cancel: &mut CancelReceiver,
        mut send: impl FnMut(DataRow, &mut Transport) -> Result<()>,
    ) -> Result<usize> {
        let mut sent = 0;
        while sent < max_rows {
            if let Some(row) = self.unsent_rows.next() {
                send(data_row(&self.encoders, row)?, transport)?;
                transport.flush_if_full().await?;
                sent += 1;
                continue;
            }

            // The result must hold the last reference to the previous batch.
            self.encoders.clear();
            self.batch = None;
            let result = &mut self.result;
            let next_batch = async move { result.next_batch().await.map_err(Error::from) };
            let Some(batch) = transport.run_interruptibly(cancel, next_batch).await? else { break };
            self.unsent_rows = 0..batch.num_rows();
            self.batch = Some(batch);
            self.create_encoders()?;
        }
        self.send_warnings(transport)?;
        Ok(sent)
    }

    fn create_encoders(&mut self) -> Result<()> {
        let columns = self.batch.iter().flat_map(RecordBatch::columns).zip(&self.columns);
        self.encoders = columns
            .map(|(array, column)| {
                ColumnEncoder::new(array, column.pg_type, column.is_binary, self.zone.clone())
            })
            .collect::<Result<Vec<_>>>()?;
        Ok(())
    }

    /// Sends the warnings that are new. A client may never fetch the end, so every fetch sends them.
    fn send_warnings(&mut self, transport: &mut Transport) -> Result<()> {
        let report = self.result.report();
        let missing = (!report.missing.is_empty()).then(|| describe_missing(&report.missing));
        for warning in report.warnings.into_iter().chain(missing) {
            if !self.sent_warnings.contains(&warning) {
                transport.send_warning(&warning)?;
                self.sent_warnings.push(warning);
            }
        }
        Ok(())
    }
}

/// Returns the encoded values of a row, with `None` for NULL.
pub(crate) fn row_fields(row: &DataRow) -> impl Iterator<Item = Option<&[u8]>> {
    let mut rest: &[u8] = &row.data;
    std::iter::from_fn(move || {
        let (length, after) = rest.split_first_chunk::<4>()?;
        let length = usize::try_from(i32::from_be_bytes(*length)).ok();
        let (value, after) = after.split_at_checked(length.unwrap_or(0))?;
        rest = after;
        Some(length.map(|_| value))
    })
}

pub(crate) fn data_row(encoders: &[ColumnEncoder], row: usize) -> Result<DataRow> {
    const TYPICAL_FIELD_BYTES: usize = 48;

    let mut data = BytesMut::with_capacity(encoders.len() * TYPICAL_FIELD_BYTES);
    for encoder in encoders {
        encoder.write_field(row, &mut data)?;
    }
    Ok(DataRow::new(data, encoders.len() as i16))
}
