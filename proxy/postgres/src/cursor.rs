//! Sends the rows of a result, in one piece or in several fetches.

use std::ops::Range;

use bytes::BytesMut;
use pgwire::messages::data::{DataRow, FieldDescription, RowDescription};
use pgwire::messages::extendedquery::PortalSuspended;
use pgwire::messages::response::CommandComplete;
use tricord_proxy_engine::scatter::describe_missing;
use tricord_proxy_sql::SqlResult;
use tricord_proxy_sql::datafusion::arrow::datatypes::Schema;
use tricord_proxy_sql::datafusion::arrow::record_batch::RecordBatch;

use crate::cancel::CancelReceiver;
use crate::error::{Error, Result, sqlstate};
use crate::transport::Transport;
use crate::types::PgType;
use crate::types::encode::ColumnEncoder;

/// PostgreSQL's limit on the columns of a result.
const MAX_COLUMNS: usize = 1_664;

/// A result column as it is described to the client.
#[derive(Clone)]
pub(crate) struct ResultColumn {
    pub(crate) name: String,
    pub(crate) pg_type: PgType,
    pub(crate) is_binary: bool,
}

/// Returns the columns of a result in text format.
pub(crate) fn result_columns(schema: &Schema) -> Result<Vec<ResultColumn>> {
    if schema.fields().len() > MAX_COLUMNS {
        let message = format!("a result can have at most {MAX_COLUMNS} columns");
        return Err(Error::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let columns = schema.fields().iter().map(|field| ResultColumn {
        name: field.name().replace('\0', "\u{fffd}"),
        pg_type: PgType::from_arrow(field.data_type()),
        is_binary: false,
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
    encoders: Vec<ColumnEncoder>,
    unsent_rows: Range<usize>,
    sent_warnings: Vec<String>,
}

impl Cursor {
    /// Creates a cursor that converts the result to `columns`, which the client may have received earlier.
    pub(crate) fn new(result: SqlResult, columns: Vec<ResultColumn>) -> Result<Self> {
        if result.schema().fields().len() != columns.len() {
            // Drivers match this text and prepare the statement again.
            return Err(Error::new(
                sqlstate::FEATURE_NOT_SUPPORTED,
                "cached plan must not change result type",
            ));
        }
        Ok(Self { result, columns, encoders: Vec::new(), unsent_rows: 0..0, sent_warnings: Vec::new() })
    }

    /// Sends up to `max_rows` rows and the message that ends them. Returns the cursor if it is suspended.
    pub(crate) async fn fetch(
        mut self,
        max_rows: usize,
        transport: &mut Transport,
        cancel: &mut CancelReceiver,
    ) -> Result<Option<Self>> {
        let mut sent = 0;
        while sent < max_rows {
            if let Some(row) = self.unsent_rows.next() {
                transport.send(data_row(&self.encoders, row)?)?;
                transport.flush_if_full().await?;
                sent += 1;
                continue;
            }

            // The encoders refer to the previous batch.
            self.encoders.clear();
            let result = &mut self.result;
            let next_batch = async move { result.next_batch().await.map_err(Error::from) };
            let Some(batch) = transport.run_interruptibly(cancel, next_batch).await? else {
                self.send_warnings(transport)?;
                transport.send(CommandComplete::new(format!("SELECT {sent}")))?;
                return Ok(None);
            };
            self.load(&batch)?;
        }
        self.send_warnings(transport)?;
        transport.send(PortalSuspended::new())?;
        Ok(Some(self))
    }

    fn load(&mut self, batch: &RecordBatch) -> Result<()> {
        let columns = batch.columns().iter().zip(&self.columns);
        self.encoders = columns
            .map(|(array, column)| ColumnEncoder::new(array, column.pg_type, column.is_binary))
            .collect::<Result<Vec<_>>>()?;
        self.unsent_rows = 0..batch.num_rows();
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

pub(crate) fn data_row(encoders: &[ColumnEncoder], row: usize) -> Result<DataRow> {
    let mut data = BytesMut::new();
    for encoder in encoders {
        encoder.write_field(row, &mut data)?;
    }
    Ok(DataRow::new(data, encoders.len() as i16))
}
