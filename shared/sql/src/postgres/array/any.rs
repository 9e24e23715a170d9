//! `value operator ANY (array)`, as one function for each operator.

use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray, UInt32Array};
use datafusion::arrow::compute::{or_kleene, take};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::{Result, ScalarValue, internal_err, plan_err};
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::type_coercion::binary::comparison_coercion;
use datafusion::logical_expr::{
    ColumnarValue, Expr, Operator, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, lit,
};
use datafusion::physical_expr_common::datum::apply_cmp;

use super::element_type;
use crate::postgres::OVERLOADS;
use crate::postgres::function::OverloadedFunction;
use crate::schema::TEXT;

static REGEXP_LIKE: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    let name = "regexp_like";
    let overloads = OVERLOADS.get(name).cloned().unwrap_or_default();
    OverloadedFunction::new(name, &overloads, None).into_udf()
});

/// Returns the name of the function for an operator.
#[must_use]
pub fn any_function_name(operator: Operator) -> String {
    format!("{operator} any")
}

pub(in crate::postgres) fn any_functions() -> impl Iterator<Item = Arc<ScalarUDF>> {
    use Operator as O;
    let operators = [O::Eq, O::Lt, O::Gt, O::LikeMatch, O::ILikeMatch, O::RegexMatch, O::RegexIMatch];
    operators.into_iter().flat_map(|operator| operator.negate().into_iter().chain([operator])).map(
        |operator| {
            let signature = Signature::user_defined(Volatility::Immutable);
            Arc::new(ScalarUDF::new_from_impl(AnyFunction {
                name: any_function_name(operator),
                operator,
                signature,
            }))
        },
    )
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct AnyFunction {
    name: String,
    operator: Operator,
    signature: Signature,
}

impl AnyFunction {
    /// Applies the operator to each of `values`.
    fn compare(
        &self,
        values: ArrayRef,
        others: ColumnarValue,
        call: &ScalarFunctionArgs,
    ) -> Result<BooleanArray> {
        let row_count = values.len();
        let values = ColumnarValue::Array(values);
        let flags = match self.operator {
            Operator::RegexMatch | Operator::RegexNotMatch => "",
            Operator::RegexIMatch | Operator::RegexNotIMatch => "i",
            operator => {
                return Ok(apply_cmp(operator, &values, &others)?
                    .into_array(row_count)?
                    .as_boolean()
                    .clone());
            }
        };

        let matches = REGEXP_LIKE.invoke_with_args(ScalarFunctionArgs {
            args: vec![values, others, ColumnarValue::Scalar(flags.into())],
            arg_fields: std::iter::repeat_n(Arc::new(Field::new("", TEXT, true)), 3).collect(),
            number_rows: row_count,
            return_field: Arc::clone(&call.return_field),
            config_options: Arc::clone(&call.config_options),
        })?;

        let is_negated = matches!(self.operator, Operator::RegexNotMatch | Operator::RegexNotIMatch);
        let matches = matches.into_array(row_count)?;
        Ok(BooleanArray::from_unary(matches.as_boolean(), |is_match| is_match != is_negated))
    }
}

impl ScalarUDFImpl for AnyFunction {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    /// An array in text form gets the type of the value.
    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let common = match types {
            [value, array] if array.is_list() || array.is_string() || array.is_null() => {
                comparison_coercion(value, element_type(array))
            }
            _ => None,
        };
        let common = match common {
            Some(common) if common.is_string() || common.is_null() => TEXT,
            Some(common) => common,
            None => {
                return plan_err!("ANY and ALL require an array whose elements have the type of the value");
            }
        };
        Ok(vec![common.clone(), DataType::new_list(common, true)])
    }

    /// Turns `=` with a constant array into `IN`, which is faster and can narrow a scan.
    fn simplify(&self, args: Vec<Expr>, _: &SimplifyContext) -> Result<ExprSimplifyResult> {
        if let (Operator::Eq, [value, Expr::Literal(ScalarValue::List(list), _)]) = (self.operator, &args[..])
            && let Some(elements) = list.iter().flatten().find(|elements| !elements.is_empty())
        {
            let element = |index| ScalarValue::try_from_array(&elements, index).map(lit);
            let list = (0..elements.len()).map(element).collect::<Result<_>>()?;
            return Ok(ExprSimplifyResult::Simplified(value.clone().in_list(list, false)));
        }
        Ok(ExprSimplifyResult::Original(args))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [values, lists] = call.args.as_slice() else { return internal_err!("ANY has two arguments") };
        let values = values.to_array(call.number_rows)?;

        if let ColumnarValue::Scalar(ScalarValue::List(list)) = lists {
            let Some(elements) = list.iter().flatten().next() else {
                return Ok(ColumnarValue::Scalar(ScalarValue::Boolean(None)));
            };
            let mut result = BooleanArray::from(vec![false; values.len()]);
            for index in 0..elements.len() {
                let element = ColumnarValue::Scalar(ScalarValue::try_from_array(&elements, index)?);
                result = or_kleene(&result, &self.compare(Arc::clone(&values), element, &call)?)?;
            }
            return Ok(ColumnarValue::Array(Arc::new(result)));
        }

        // Repeat each value for the elements of its array.
        let lists = lists.to_array(call.number_rows)?;
        let Some(lists) = lists.as_list_opt::<i32>() else { return internal_err!("ANY requires an array") };
        let rows =
            lists.offsets().lengths().zip(0..).flat_map(|(length, row)| std::iter::repeat_n(row, length));
        let repeated = take(&values, &UInt32Array::from_iter_values(rows), None)?;
        let elements = lists.values().slice(lists.value_offsets()[0] as usize, repeated.len());
        let results = self.compare(repeated, ColumnarValue::Array(elements), &call)?;

        let mut results = results.iter();
        let combine = |(row, length): (usize, usize)| {
            let any = results.by_ref().take(length).fold(Some(false), or_nullable);
            any.filter(|_| lists.is_valid(row))
        };
        let result: BooleanArray = lists.offsets().lengths().enumerate().map(combine).collect();
        Ok(ColumnarValue::Array(Arc::new(result)))
    }
}

fn or_nullable(left: Option<bool>, right: Option<bool>) -> Option<bool> {
    if left == Some(true) || right == Some(true) { Some(true) } else { left.and(right) }
}
