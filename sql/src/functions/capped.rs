//! A wrapper that checks the [`Cost`] of a scalar function before calling it.

use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;

use datafusion::arrow::array::Array;
use datafusion::arrow::compute::concat;
use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, Documentation, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature,
};

use super::cost::{Argument, ArgumentRow, Cost, SIZE_CHECK, function_cost, logical_size};
use crate::memory::{charge, check_abandoned};
use crate::result_size::{
    MAX_BATCH_BYTES, MAX_CONSTANT_BYTES, MAX_VALUE_BYTES, check_batch_size, check_value_size, limit_error,
};

const MAX_BATCH_COMPARISONS: f64 = 1e9;
/// A call with a larger result is not folded into a literal, because a literal is copied to every row without a
/// check. DataFusion still folds a constant expression that contains the call.
const MAX_FOLDED_BYTES: f64 = MAX_BATCH_BYTES / 8192.0;

/// Adds the caps to a function that needs them. Returns other functions unchanged.
pub(super) fn with_cap(function: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    let Some(cost) = function_cost(function.name()) else { return function };
    let subject = match function.name() {
        SIZE_CHECK => "the || operator".to_owned(),
        name => format!("{name}()"),
    };
    Arc::new(ScalarUDF::new_from_impl(CappedFunction { inner: function, cost, subject }))
}

/// A function with caps. It does not forward `simplify`, which would replace it with the uncapped function.
#[derive(Debug)]
struct CappedFunction {
    inner: Arc<ScalarUDF>,
    cost: Cost,
    /// The name of the function in error messages.
    subject: String,
}

impl PartialEq for CappedFunction {
    fn eq(&self, other: &Self) -> bool {
        self.inner == other.inner
    }
}

impl Eq for CappedFunction {}

impl Hash for CappedFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.inner.hash(state);
    }
}

impl CappedFunction {
    /// Calls the function on one slice of the batch at a time and checks the actual size of the results. This
    /// keeps a pessimistic bound from failing a batch that fits.
    fn invoke_in_slices(&self, args: &ScalarFunctionArgs, slices: &[Range<usize>]) -> Result<ColumnarValue> {
        let mut results = Vec::with_capacity(slices.len());
        let mut bytes = 0.0;
        for rows in slices {
            let mut slice_args = args.clone();
            slice_args.number_rows = rows.len();
            for arg in &mut slice_args.args {
                if let ColumnarValue::Array(array) = arg {
                    *array = array.slice(rows.start, rows.len());
                }
            }
            charge(MAX_VALUE_BYTES)?;
            let result = self.inner.invoke_with_args(slice_args)?.into_array(rows.len())?;
            bytes += logical_size(result.as_ref(), 0..result.len());
            check_batch_size(&self.subject, bytes)?;
            results.push(result);
        }

        charge(bytes)?;
        let results: Vec<&dyn Array> = results.iter().map(|result| result.as_ref()).collect();
        Ok(ColumnarValue::Array(concat(&results)?))
    }
}

impl ScalarUDFImpl for CappedFunction {
    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        check_abandoned()?;

        let arguments = args.args.iter().map(Argument::new).collect::<Result<Vec<_>>>()?;
        let is_constant = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let row_count = if is_constant { 1 } else { args.number_rows };
        let rows = (0..row_count).map(|row| ArgumentRow { arguments: &arguments, row });
        let max_bytes = match self.cost {
            Cost::Bytes(max_bytes) => max_bytes,
            Cost::Copy => {
                if let Some(ColumnarValue::Array(array)) = args.args.first() {
                    charge(logical_size(array.as_ref(), 0..array.len()))?;
                }
                return self.inner.invoke_with_args(args);
            }
            Cost::Comparisons(comparisons) => {
                if rows.map(|row| comparisons(&row)).sum::<f64>() > MAX_BATCH_COMPARISONS {
                    return Err(limit_error(
                        &self.subject,
                        MAX_BATCH_COMPARISONS,
                        "comparisons per batch of rows",
                    ));
                }
                return self.inner.invoke_with_args(args);
            }
        };
        let mut slices = Vec::new();
        let (mut slice_start, mut slice_bytes, mut batch_bytes) = (0, 0.0, 0.0);
        for row in rows {
            let bytes = max_bytes(&row);
            check_value_size(&self.subject, bytes, is_constant)?;
            if slice_bytes + bytes > MAX_VALUE_BYTES {
                slices.push(slice_start..row.row);
                (slice_start, slice_bytes) = (row.row, 0.0);
            }
            slice_bytes += bytes;
            batch_bytes += bytes;
        }
        if is_constant {
            // The caller may copy the result to every row.
            batch_bytes *= args.number_rows as f64;
            check_batch_size(&self.subject, batch_bytes)?;
        } else if !slices.is_empty() {
            slices.push(slice_start..row_count);
            return self.invoke_in_slices(&args, &slices);
        }

        charge(batch_bytes)?;
        self.inner.invoke_with_args(args)
    }

    fn should_evaluate_const(&self, args: &[&ScalarValue]) -> bool {
        let Cost::Bytes(max_bytes) = self.cost else { return self.inner.should_evaluate_const(args) };
        let limit = match self.inner.name() {
            // `x = ANY (…)` with a long list is fast only if the list is a literal.
            "make_array" | "string_to_array" => MAX_CONSTANT_BYTES,
            _ => MAX_FOLDED_BYTES,
        };
        let arguments: Result<Vec<_>> = args.iter().map(|arg| Argument::from_constant(arg)).collect();
        arguments.is_ok_and(|arguments| max_bytes(&ArgumentRow { arguments: &arguments, row: 0 }) <= limit)
            && self.inner.should_evaluate_const(args)
    }

    fn name(&self) -> &str {
        self.inner.name()
    }

    fn aliases(&self) -> &[String] {
        self.inner.aliases()
    }

    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        self.inner.schema_name(args)
    }

    fn signature(&self) -> &Signature {
        self.inner.signature()
    }

    fn coerce_types(&self, arg_types: &[DataType]) -> Result<Vec<DataType>> {
        self.inner.coerce_types(arg_types)
    }

    fn return_type(&self, arg_types: &[DataType]) -> Result<DataType> {
        self.inner.return_type(arg_types)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        self.inner.return_field_from_args(args)
    }

    fn is_strict(&self) -> bool {
        self.inner.is_strict()
    }

    fn documentation(&self) -> Option<&Documentation> {
        self.inner.documentation()
    }
}
