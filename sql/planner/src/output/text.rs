//! Writes the header and the rows of JSON, JSON lines and CSV.

use datafusion::arrow::datatypes::Schema;
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::record_batch::RecordBatch;
use serde_json::{Value, json};

use super::OutputFormat;
use super::types::type_name;
use super::values::{ColumnWriter, write_csv_text, write_json_object, write_separator};

pub(super) struct TextWriter {
    format: OutputFormat,
    /// The text before the first row, until it has been returned.
    header: Vec<u8>,
    written_rows: usize,
}

impl TextWriter {
    pub(super) fn new(format: OutputFormat, schema: &Schema) -> Self {
        let (mut header, fields) = (Vec::new(), schema.fields().iter());
        match format {
            OutputFormat::Json => {
                let columns: Value = fields
                    .map(|field| json!({"name": field.name(), "type": type_name(field.data_type())}))
                    .collect();
                header = format!("{{\"columns\":{columns},\"rows\":[").into_bytes();
            }
            OutputFormat::Csv { escape_formulas } => {
                for (index, field) in fields.enumerate() {
                    write_separator(&mut header, index);
                    write_csv_text(&mut header, field.name(), escape_formulas);
                }
                header.push(b'\n');
            }
            _ => {}
        }
        Self { format, header, written_rows: 0 }
    }

    /// Returns the text of a batch that has the output schema.
    pub(super) fn write(&mut self, batch: &RecordBatch) -> Result<Vec<u8>, ArrowError> {
        let columns = batch.columns().iter().map(|column| ColumnWriter::new(column.as_ref()));
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        let mut out = std::mem::take(&mut self.header);
        for row in 0..batch.num_rows() {
            match self.format {
                OutputFormat::Json => {
                    write_separator(&mut out, self.written_rows + row);
                    out.push(b'[');
                    for (index, column) in columns.iter().enumerate() {
                        write_separator(&mut out, index);
                        column.write_json(&mut out, row)?;
                    }
                    out.push(b']');
                }
                OutputFormat::Csv { escape_formulas } => {
                    for (index, column) in columns.iter().enumerate() {
                        write_separator(&mut out, index);
                        column.write_csv(&mut out, row, escape_formulas)?;
                    }
                    out.push(b'\n');
                }
                _ => {
                    write_json_object(&mut out, batch.schema_ref().fields(), &columns, row)?;
                    out.push(b'\n');
                }
            }
        }
        self.written_rows += batch.num_rows();
        Ok(out)
    }

    pub(super) fn finish(mut self) -> Vec<u8> {
        if self.format == OutputFormat::Json {
            self.header.push(b']');
        }
        self.header
    }
}
