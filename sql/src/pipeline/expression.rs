//! Evaluates expressions on columns that may be dictionary-encoded.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray, new_null_array};
use datafusion::arrow::compute::prep_null_mask_filter;
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::error::Result;
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_expr_common::physical_expr::is_volatile;

use crate::dictionary::{as_dictionary, decode};
use crate::functions::logical_size;
use crate::ipc::record_batch;
use crate::operators::column_index;

/// Larger results of the distinct values are computed for each row instead.
const MAX_REPEATED_BYTES: f64 = 16_384.0;

/// An expression that is evaluated once per distinct value if it reads only one dictionary-encoded column.
pub(super) struct BlockExpression {
    expr: Arc<dyn PhysicalExpr>,
    /// The ascending indexes of the columns that the expression reads.
    columns: Vec<usize>,
    /// The schema of the input, with the type `Null` for the other columns.
    schema: SchemaRef,
    is_volatile: bool,
}

impl BlockExpression {
    pub(super) fn new(expr: &Arc<dyn PhysicalExpr>, input: &Schema) -> Self {
        let mut columns: Vec<usize> = collect_columns(expr).iter().map(|column| column.index()).collect();
        columns.sort_unstable();
        columns.dedup();

        let field = |(index, field): (usize, &Arc<Field>)| {
            if columns.contains(&index) {
                Field::new(field.name(), field.data_type().clone(), true)
            } else {
                Field::new("", DataType::Null, true)
            }
        };
        let schema = Schema::new(input.fields().iter().enumerate().map(field).collect::<Vec<_>>());
        Self { expr: Arc::clone(expr), columns, schema: Arc::new(schema), is_volatile: is_volatile(expr) }
    }

    /// Returns the indexes of the input columns that the expression reads.
    pub(super) fn columns(&self) -> &[usize] {
        &self.columns
    }

    /// Returns the value of each row, possibly dictionary-encoded. `input` needs only the columns that the
    /// expression reads. Rows outside `selection` have any value and cause no error.
    pub(super) fn evaluate(
        &self,
        input: &[Option<ArrayRef>],
        row_count: usize,
        selection: Option<&BooleanArray>,
    ) -> Result<ArrayRef> {
        let arguments: Vec<&ArrayRef> =
            self.columns.iter().filter_map(|index| input.get(*index)?.as_ref()).collect();
        if let [column] = arguments.as_slice() {
            if column_index(&self.expr).is_some() {
                return Ok(Arc::clone(column));
            }

            // An error may come from a value that no remaining row has, so the rows decide in that case.
            if let Some(dictionary) = as_dictionary(column)
                && dictionary.values().len() < row_count
                && !self.is_volatile
                && let values = Arc::clone(dictionary.values())
                && let Ok(results) = self.evaluate_decoded(&[values], dictionary.values().len(), None)
                && is_cheap_to_repeat(&results)
            {
                return Ok(Arc::new(dictionary.with_values(results)));
            }
        }

        let arguments = arguments.into_iter().map(decode).collect::<Result<Vec<_>, _>>()?;
        self.evaluate_decoded(&arguments, row_count, selection)
    }

    /// Returns the rows for which a condition is true, without NULLs.
    pub(super) fn evaluate_mask(&self, input: &[Option<ArrayRef>], row_count: usize) -> Result<BooleanArray> {
        let result = self.evaluate(input, row_count, None)?;
        let dictionary = as_dictionary(&result);

        let mask = match dictionary.map_or(&result, |dictionary| dictionary.values()).as_boolean_opt() {
            Some(mask) if mask.null_count() > 0 => prep_null_mask_filter(mask),
            Some(mask) => mask.clone(),
            // The condition is an untyped NULL.
            None => return Ok(BooleanArray::from(vec![false; row_count])),
        };
        let Some(dictionary) = dictionary else { return Ok(mask) };

        let passes: Vec<bool> = mask.values().iter().collect();
        Ok(BooleanArray::from_unary(dictionary.keys(), |code| passes[code as usize]))
    }

    fn evaluate_decoded(
        &self,
        arguments: &[ArrayRef],
        row_count: usize,
        selection: Option<&BooleanArray>,
    ) -> Result<ArrayRef> {
        let mut columns = vec![new_null_array(&DataType::Null, row_count); self.schema.fields().len()];
        for (index, argument) in self.columns.iter().zip(arguments) {
            columns[*index] = Arc::clone(argument);
        }

        let batch = record_batch(&self.schema, columns, row_count)?;
        match selection.filter(|_| !self.columns.is_empty()) {
            Some(selection) => self.expr.evaluate_selection(&batch, selection)?.into_array(row_count),
            None => self.expr.evaluate(&batch)?.into_array(row_count),
        }
    }
}

/// Returns whether copying any of the values to every row of a block takes little memory. The limits of functions
/// see only the distinct values.
fn is_cheap_to_repeat(values: &ArrayRef) -> bool {
    values.data_type().is_primitive()
        || matches!(values.data_type(), DataType::Boolean)
        || logical_size(values.as_ref(), 0..values.len()) <= MAX_REPEATED_BYTES
}
