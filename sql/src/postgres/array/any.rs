//! `value operator ANY (array)`, as one function for each operator.
//!
//! A `LIKE` that [may be slow](is_slow_like) also runs here, because a timeout cannot stop DataFusion's operator.

use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray, StringViewArray, UInt32Array};
use datafusion::arrow::compute::{or_kleene, take};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::{Result, ScalarValue, internal_err, plan_err};
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::type_coercion::binary::comparison_coercion;
use datafusion::logical_expr::{
    ColumnarValue, Expr, Like, Operator, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
    lit,
};
use datafusion::physical_expr_common::datum::apply_cmp;

use super::element_type;
use crate::memory::check_abandoned;
use crate::postgres::OVERLOADS;
use crate::postgres::function::OverloadedFunction;
use crate::schema::TEXT;

/// The longest pattern that is left to DataFusion's regular expressions, whose searches cannot be stopped.
pub const MAX_UNCHECKED_PATTERN_BYTES: usize = 256;
/// Each `_` can double the number of states that a search needs.
const MAX_UNCHECKED_UNDERSCORES: usize = 16;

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

/// Returns whether matching a `LIKE` pattern can take much longer than reading the text.
#[must_use]
pub fn is_slow_like(pattern: &str, ignores_case: bool) -> bool {
    let is_substring = !ignores_case && !pattern.trim_matches('%').contains(['%', '_', '\\']);
    let is_large = pattern.len() > MAX_UNCHECKED_PATTERN_BYTES
        || pattern.matches('_').count() > MAX_UNCHECKED_UNDERSCORES;
    is_large && !is_substring
}

/// Converts `LIKE` patterns to regular expressions, or returns `None` if none of them [is slow](is_slow_like).
fn convert_slow_likes(patterns: &ColumnarValue, ignores_case: bool) -> Result<Option<ColumnarValue>> {
    let array = patterns.to_array(1)?;
    let Some(texts) = array.as_string_view_opt() else { return Ok(None) };
    if !texts.iter().flatten().any(|pattern| is_slow_like(pattern, ignores_case)) {
        return Ok(None);
    }

    let regexes: StringViewArray = texts.iter().map(|pattern| pattern.map(like_regex)).collect();
    Ok(Some(match patterns {
        ColumnarValue::Scalar(_) => ColumnarValue::Scalar(ScalarValue::try_from_array(&regexes, 0)?),
        ColumnarValue::Array(_) => ColumnarValue::Array(Arc::new(regexes)),
    }))
}

fn like_regex(pattern: &str) -> String {
    let mut regex = String::from("^");
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            '%' => regex.push_str(".*"),
            '_' => regex.push('.'),
            _ => {
                let literal = if character == '\\' { characters.next().unwrap_or('\\') } else { character };
                if r".^$*+?()[]{}|\".contains(literal) {
                    regex.push('\\');
                }
                regex.push(literal);
            }
        }
    }
    regex + "$"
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
    fn is_like(&self) -> bool {
        use Operator as O;
        matches!(self.operator, O::LikeMatch | O::NotLikeMatch | O::ILikeMatch | O::NotILikeMatch)
    }

    fn ignores_case(&self) -> bool {
        use Operator as O;
        matches!(self.operator, O::ILikeMatch | O::NotILikeMatch | O::RegexIMatch | O::RegexNotIMatch)
    }

    fn is_negated_match(&self) -> bool {
        use Operator as O;
        matches!(self.operator, O::NotLikeMatch | O::NotILikeMatch | O::RegexNotMatch | O::RegexNotIMatch)
    }

    /// Applies the operator to each of `values`.
    fn compare(
        &self,
        values: ArrayRef,
        others: &ColumnarValue,
        call: &ScalarFunctionArgs,
    ) -> Result<BooleanArray> {
        check_abandoned()?;

        let row_count = values.len();
        let values = ColumnarValue::Array(values);
        let regexes = match self.operator {
            Operator::Eq
            | Operator::NotEq
            | Operator::Lt
            | Operator::LtEq
            | Operator::Gt
            | Operator::GtEq => None,
            _ if self.is_like() => convert_slow_likes(others, self.ignores_case())?,
            _ => Some(others.clone()),
        };
        let Some(regexes) = regexes else {
            return Ok(apply_cmp(self.operator, &values, others)?
                .into_array(row_count)?
                .as_boolean()
                .clone());
        };

        let flags = if self.ignores_case() { "i" } else { "" };
        let matches = REGEXP_LIKE.invoke_with_args(ScalarFunctionArgs {
            args: vec![values, regexes, ColumnarValue::Scalar(flags.into())],
            arg_fields: std::iter::repeat_n(Arc::new(Field::new("", TEXT, true)), 3).collect(),
            number_rows: row_count,
            return_field: Arc::clone(&call.return_field),
            config_options: Arc::clone(&call.config_options),
        })?;

        let is_negated = self.is_negated_match();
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

    /// Turns `=` with a constant array into `IN`, and a single fast pattern into `LIKE`. These can narrow a scan.
    fn simplify(&self, args: Vec<Expr>, _: &SimplifyContext) -> Result<ExprSimplifyResult> {
        if let (Operator::Eq, [value, Expr::Literal(ScalarValue::List(list), _)]) = (self.operator, &args[..])
            && let Some(elements) = list.iter().flatten().find(|elements| !elements.is_empty())
        {
            let element = |index| ScalarValue::try_from_array(&elements, index).map(lit);
            let list = (0..elements.len()).map(element).collect::<Result<_>>()?;
            return Ok(ExprSimplifyResult::Simplified(value.clone().in_list(list, false)));
        }

        if let [value, Expr::Literal(ScalarValue::List(list), _)] = &args[..]
            && self.is_like()
            && let Some(patterns) = list.iter().flatten().find(|patterns| patterns.len() == 1)
            && let Some(pattern) =
                patterns.as_string_view_opt().and_then(|texts| texts.iter().flatten().next())
            && !is_slow_like(pattern, self.ignores_case())
        {
            let pattern = Box::new(lit(ScalarValue::Utf8View(Some(pattern.to_owned()))));
            let like = Like::new(
                self.is_negated_match(),
                Box::new(value.clone()),
                pattern,
                None,
                self.ignores_case(),
            );
            return Ok(ExprSimplifyResult::Simplified(Expr::Like(like)));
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
                result = or_kleene(&result, &self.compare(Arc::clone(&values), &element, &call)?)?;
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
        let results = self.compare(repeated, &ColumnarValue::Array(elements), &call)?;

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
