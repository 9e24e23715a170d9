//! Converts the result of a period to samples: numeric columns are values, and text columns are labels.

use std::collections::BTreeMap;

use bytes::Bytes;
use datafusion::arrow::array::{Array, AsArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, Float64Type};
use tricord_engine::Error;
use tricord_model::{Labels, LabelsBuilder, METRIC_NAME};

use crate::scheduled::result::{decode_error, read_batches, read_schema};

const MAX_SAMPLES: usize = 50_000;
/// Maximum total size of the labels of all samples.
const MAX_LABEL_BYTES: usize = 32 << 20;
/// The column whose metric has no suffix.
const VALUE_COLUMN: &str = "value";

/// Returns the value of each series. The column `COLUMN` becomes the metric `METRIC_COLUMN`. `rule_labels`
/// take precedence over columns. `is_wanted` selects numeric columns by their index.
pub(super) fn to_samples(
    parquet: Bytes,
    metric: &str,
    rule_labels: &BTreeMap<String, String>,
    is_wanted: impl Fn(usize) -> bool,
) -> Result<BTreeMap<Labels, f64>, Error> {
    let schema = read_schema(parquet.clone())?;
    let (mut label_columns, mut value_columns) = (Vec::new(), Vec::new());
    for (index, field) in schema.fields().iter().enumerate() {
        match (is_label(field)?, field.name().as_str()) {
            (true, name) => label_columns.push((index, name)),
            (false, VALUE_COLUMN) => value_columns.push((index, metric.to_owned())),
            (false, name) => value_columns.push((index, format!("{metric}_{name}"))),
        }
    }
    if value_columns.is_empty() {
        return Err(Error::BadData("a query that writes metrics must return a numeric column".to_owned()));
    }
    value_columns.retain(|(index, _)| is_wanted(*index));

    let (mut samples, mut label_bytes) = (BTreeMap::new(), 0);
    for batch in read_batches(parquet)? {
        let batch = batch.map_err(decode_error)?;
        let mut texts = Vec::new();
        for (index, name) in &label_columns {
            texts.push((*name, cast(batch.column(*index), &DataType::Utf8View).map_err(decode_error)?));
        }
        for (index, metric_name) in &value_columns {
            let values = cast(batch.column(*index), &DataType::Float64).map_err(decode_error)?;
            for (row, value) in values.as_primitive::<Float64Type>().iter().enumerate() {
                let Some(value) = value else { continue };
                let mut builder = LabelsBuilder::new();
                for (name, column) in texts.iter().filter(|(_, column)| column.is_valid(row)) {
                    builder.set(name, column.as_string_view().value(row));
                }
                for (name, text) in rule_labels {
                    builder.set(name, text);
                }
                let labels = builder.set(METRIC_NAME, metric_name).finish();
                label_bytes += labels.iter().map(|(name, text)| name.len() + text.len()).sum::<usize>();
                if samples.len() == MAX_SAMPLES || label_bytes > MAX_LABEL_BYTES {
                    return Err(Error::Execution(format!(
                        "the result of one period exceeds the limit of {MAX_SAMPLES} samples or \
                         {MAX_LABEL_BYTES} bytes of labels; return fewer rows"
                    )));
                }
                if samples.insert(labels.clone(), value).is_some() {
                    let message = format!("duplicate series {labels}; group by all text columns");
                    return Err(Error::BadData(message));
                }
            }
        }
    }
    Ok(samples)
}

/// Validates a column, and returns whether it is a label instead of a value.
fn is_label(field: &Field) -> Result<bool, Error> {
    let name = field.name();
    let is_valid_name = name.starts_with(|first: char| !first.is_ascii_digit())
        && !name.starts_with("__")
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if !is_valid_name {
        return Err(Error::BadData(format!(
            "column {name:?} is not a valid metric or label name; rename it with AS to letters, digits and _, \
             starting with neither a digit nor __"
        )));
    }
    let data_type = match field.data_type() {
        DataType::Dictionary(_, values) => values.as_ref(),
        other => other,
    };
    if data_type.is_string() || data_type.is_numeric() {
        Ok(data_type.is_string())
    } else {
        Err(Error::BadData(format!(
            "column {name:?} has type {data_type}, but a query that writes metrics must return only \
             text and numbers"
        )))
    }
}
