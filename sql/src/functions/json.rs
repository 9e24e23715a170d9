//! The functions behind `->` and `->>`, which the optimizer moves toward the scan. Invalid JSON gives NULL.

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, StringViewArray, StringViewBuilder};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::common::{Result, ScalarValue, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExpressionPlacement, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};

use super::cost::SIZE_CHECK;
use super::{JSON_AS_TEXT, JSON_GET};
use crate::postgres::json::scan;
use crate::schema::TEXT;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum JsonOperation {
    AsText,
    Get,
}

impl JsonOperation {
    pub(super) const ALL: [Self; 2] = [Self::AsText, Self::Get];

    pub(super) fn function(self) -> Arc<ScalarUDF> {
        let signature = Signature::user_defined(Volatility::Immutable);
        Arc::new(ScalarUDF::new_from_impl(JsonFunction { operation: self, signature }))
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct JsonFunction {
    operation: JsonOperation,
    signature: Signature,
}

impl ScalarUDFImpl for JsonFunction {
    fn name(&self) -> &str {
        match self.operation {
            JsonOperation::AsText => JSON_AS_TEXT,
            JsonOperation::Get => JSON_GET,
        }
    }

    /// DataFusion identifies expressions by this name, so different calls must get different names.
    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        let [json, key] = args else {
            let names: Vec<_> = args.iter().map(|arg| arg.schema_name().to_string()).collect();
            return Ok(format!("{}({})", self.name(), names.join(",")));
        };
        let json = match json {
            Expr::ScalarFunction(call) if call.name() == SIZE_CHECK => format!("({})", json.schema_name()),
            _ => json.schema_name().to_string(),
        };
        let key = match key {
            Expr::Literal(ScalarValue::Int64(Some(index)), _) => index.to_string(),
            _ => match key.as_literal().and_then(|key| key.try_as_str().flatten()) {
                Some(text) => format!("'{}'", text.replace('\'', "''")),
                None => format!("({})", key.schema_name()),
            },
        };
        let operator = if self.operation == JsonOperation::AsText { "->>" } else { "->" };
        Ok(format!("{json} {operator} {key}"))
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, arg_types: &[DataType]) -> Result<Vec<DataType>> {
        let text = |data_type: &DataType| match data_type {
            DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => Ok(data_type.clone()),
            DataType::Null => Ok(TEXT),
            other => plan_err!("{}() expects text, got {other}", self.name()),
        };
        match arg_types {
            [json, index] if index.is_integer() => Ok(vec![text(json)?, DataType::Int64]),
            [json, key] => Ok(vec![text(json)?, text(key)?]),
            _ => plan_err!("{}() expects JSON text and a key or array index", self.name()),
        }
    }

    fn return_type(&self, _arg_types: &[DataType]) -> Result<DataType> {
        Ok(TEXT)
    }

    fn placement(&self, args: &[ExpressionPlacement]) -> ExpressionPlacement {
        use ExpressionPlacement::{Column, KeepInPlace, Literal, MoveTowardsLeafNodes};
        match args {
            [Column | MoveTowardsLeafNodes, Literal] => MoveTowardsLeafNodes,
            _ => KeepInPlace,
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_constant = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let row_count = if is_constant { 1 } else { args.number_rows };
        // Views of a constant share one buffer, so cast before expanding.
        let json = args.args[0].cast_to(&TEXT, None)?.into_array(row_count)?;
        let json = json.as_string_view();
        let result: ArrayRef = match self.operation {
            JsonOperation::AsText => lookup(json, &args.args[1], scan::value_text)?,
            JsonOperation::Get => lookup(json, &args.args[1], |value| Some(Cow::Borrowed(value)))?,
        };
        if is_constant {
            return ScalarValue::try_from_array(result.as_ref(), 0).map(ColumnarValue::Scalar);
        }
        Ok(ColumnarValue::Array(result))
    }
}

/// Looks up a key or an array index in each row, and converts the JSON text that it finds.
fn lookup(
    json: &StringViewArray,
    key: &ColumnarValue,
    convert: fn(&str) -> Option<Cow<'_, str>>,
) -> Result<ArrayRef> {
    let (keys, stride) = match key {
        ColumnarValue::Array(keys) => (Arc::clone(keys), 1),
        ColumnarValue::Scalar(key) => (key.to_array()?, 0),
    };
    let keys = if keys.data_type() == &DataType::Int64 { keys } else { cast(keys.as_ref(), &TEXT)? };
    let indexes = keys.as_primitive_opt::<Int64Type>();
    let mut result = StringViewBuilder::with_capacity(json.len());
    for (row, json) in json.iter().enumerate() {
        let row = row * stride;
        let value = json.filter(|_| keys.is_valid(row)).and_then(|json| match indexes {
            Some(indexes) => scan::element(json, indexes.value(row)),
            None => scan::member(json, keys.as_string_view().value(row)),
        });
        result.append_option(value.and_then(convert));
    }
    Ok(Arc::new(result.finish()))
}
