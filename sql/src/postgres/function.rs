//! A SQL function that chooses between overloads by the types of its arguments.

use std::cell::RefCell;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, FieldRef, TimeUnit};
use datafusion::common::{DataFusionError, Result, ScalarValue, internal_err, plan_datafusion_err};
use datafusion::logical_expr::preimage::PreimageResult;
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::type_coercion::functions::fields_with_udf;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};

use super::overload::{CallContext, Overload};
use super::types::SqlType;
use super::value::{Input, InputColumn, Output, output_array};
use super::zone::{fixed_zone, own_zone, parse_offset, parse_zone, session_zone};
use crate::memory::{charge, check_abandoned};
use crate::result_size::ResultSize;

/// The memory that a JSON function needs for each element of an argument. It is charged only for long arguments.
const JSON_ELEMENT_BYTES: usize = 128;
const MIN_CHARGED_JSON_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct OverloadedFunction {
    name: String,
    overloads: Vec<&'static Overload>,
    /// DataFusion's function, for the arguments that no overload accepts.
    fallback: Option<Arc<ScalarUDF>>,
    /// Whether a row that fails gives NULL.
    ignores_errors: bool,
    signature: Signature,
}

impl OverloadedFunction {
    pub(super) fn new(name: &str, overloads: &[&'static Overload], fallback: Option<Arc<ScalarUDF>>) -> Self {
        let signature = Signature::user_defined(Volatility::Immutable);
        Self {
            name: name.to_owned(),
            overloads: overloads.to_vec(),
            fallback,
            ignores_errors: false,
            signature,
        }
    }

    pub(super) fn ignoring_errors(self) -> Self {
        Self { ignores_errors: true, ..self }
    }

    pub(super) fn into_udf(self) -> Arc<ScalarUDF> {
        Arc::new(ScalarUDF::new_from_impl(self))
    }

    /// Returns the overload whose arguments need the cheapest conversions.
    fn resolve(&self, types: &[DataType]) -> Option<&'static Overload> {
        let candidates =
            self.overloads.iter().filter_map(|overload| Some((overload.conversion_cost(types)?, *overload)));
        candidates.min_by_key(|(cost, _)| *cost).map(|(_, overload)| overload)
    }

    fn resolve_fields(&self, fields: &[FieldRef]) -> Option<&'static Overload> {
        self.resolve(&field_types(fields))
    }

    fn fallback(&self, types: &[DataType]) -> Result<&ScalarUDF> {
        self.fallback.as_deref().ok_or_else(|| self.unknown_signature(types))
    }

    fn unknown_signature(&self, types: &[DataType]) -> DataFusionError {
        let type_name = |data_type: &DataType| match SqlType::from_arrow(data_type) {
            Some(sql_type) => sql_type.name().to_owned(),
            None => data_type.to_string(),
        };
        let names: Vec<String> = types.iter().map(type_name).collect();
        plan_datafusion_err!("function {}({}) does not exist; add a cast", self.name, names.join(", "))
    }

    fn evaluate_rows(
        &self,
        overload: &Overload,
        args: &ScalarFunctionArgs,
        context: &CallContext<'_>,
    ) -> Result<ColumnarValue> {
        let is_constant = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let row_count = if is_constant { 1 } else { args.number_rows };

        // A constant has one row and a stride of 0.
        let read_argument = |argument: &ColumnarValue| match argument {
            ColumnarValue::Array(array) => Ok((InputColumn::new(array)?, 1)),
            ColumnarValue::Scalar(value) => Ok((InputColumn::new(&value.to_array()?)?, 0)),
        };
        let columns = args.args.iter().map(read_argument).collect::<Result<Vec<(InputColumn, usize)>>>()?;

        let mut inputs = vec![Input::Null; columns.len()];
        let mut outputs = Vec::with_capacity(row_count);
        let mut size = ResultSize::new(&self.name, is_constant);
        for row in 0..row_count {
            for (input, (column, stride)) in inputs.iter_mut().zip(&columns) {
                *input = column.get(row * stride);
                if let Input::Text(text) = *input
                    && text.len() >= MIN_CHARGED_JSON_BYTES
                    && self.name.starts_with("json")
                {
                    charge((text.matches([',', '[', '{']).count() * JSON_ELEMENT_BYTES) as f64)?;
                }
            }
            let output = match (overload.row_kernel)(&inputs, context) {
                Err(_) if self.ignores_errors => Output::Null,
                output => output?,
            };
            // A kernel may return an incomplete result if the query has ended.
            check_abandoned()?;
            size.add_value(output.variable_size())?;
            outputs.push(output);
        }
        size.finish(args.number_rows)?;

        let array = output_array(outputs, overload.result)?;
        if is_constant {
            ScalarValue::try_from_array(&array, 0).map(ColumnarValue::Scalar)
        } else {
            Ok(ColumnarValue::Array(array))
        }
    }
}

fn field_types(fields: &[FieldRef]) -> Vec<DataType> {
    fields.iter().map(|field| field.data_type().clone()).collect()
}

/// Returns the Arrow type of `declared`. A `timestamptz` keeps the [`own_zone`] of the arguments.
fn with_own_zone(declared: SqlType, arguments: &[DataType]) -> DataType {
    match (declared, arguments.iter().find_map(own_zone)) {
        (SqlType::TimestampTz, Some(zone)) => DataType::Timestamp(TimeUnit::Nanosecond, Some(zone.into())),
        _ => declared.arrow_type(),
    }
}

impl PartialEq for OverloadedFunction {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for OverloadedFunction {}

impl Hash for OverloadedFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl ScalarUDFImpl for OverloadedFunction {
    fn name(&self) -> &str {
        &self.name
    }

    fn aliases(&self) -> &[String] {
        self.fallback.as_deref().map_or(&[], ScalarUDF::aliases)
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        if let Some(declared) = self.resolve(types).and_then(|overload| overload.argument_types(types.len()))
        {
            let target = |(declared, actual): (SqlType, &DataType)| match declared {
                SqlType::Any => actual.clone(),
                SqlType::Interval if matches!(actual, DataType::Duration(_)) => actual.clone(),
                _ => with_own_zone(declared, std::slice::from_ref(actual)),
            };
            return Ok(declared.zip(types).map(target).collect());
        }

        let fields: Vec<FieldRef> =
            types.iter().map(|actual| Arc::new(Field::new("", actual.clone(), true))).collect();
        let coerced = fields_with_udf(&fields, self.fallback(types)?);
        Ok(field_types(&coerced.map_err(|_| self.unknown_signature(types))?))
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        internal_err!("DataFusion calls return_field_from_args instead")
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        match self.resolve_fields(args.arg_fields) {
            Some(overload) => {
                let data_type = with_own_zone(overload.result, &field_types(args.arg_fields));
                Ok(Arc::new(Field::new(&self.name, data_type, true)))
            }
            None => self.fallback(&field_types(args.arg_fields))?.return_field_from_args(args),
        }
    }

    fn preimage(&self, args: &[Expr], result: &Expr, context: &SimplifyContext) -> Result<PreimageResult> {
        Ok(super::time::preimage(&self.name, args, result, context).unwrap_or(PreimageResult::None))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let Some(overload) = self.resolve_fields(&args.arg_fields) else {
            return self.fallback(&field_types(&args.arg_fields))?.invoke_with_args(args);
        };

        let zone = match args.arg_fields.iter().find_map(|field| own_zone(field.data_type())) {
            Some(name) => parse_offset(name).map_or_else(|| parse_zone(name), fixed_zone)?,
            None => session_zone(&args.config_options)?,
        };
        let context =
            CallContext { zone, argument_fields: &args.arg_fields, last_parsed: RefCell::default() };
        if let Some(kernel) = overload.batch_kernel.filter(|_| !self.ignores_errors)
            && let Some(result) = kernel(&args.args, &context)?
        {
            return Ok(result);
        }
        let result = self.evaluate_rows(overload, &args, &context)?;
        if own_zone(args.return_type()).is_some() {
            result.cast_to(args.return_type(), None)
        } else {
            Ok(result)
        }
    }
}
