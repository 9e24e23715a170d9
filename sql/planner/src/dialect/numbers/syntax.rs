//! Rewrites the syntax of numbers that DataFusion rejects, or from which it drops digits.

use datafusion::sql::sqlparser::ast::{
    Array, ArrayElemTypeDef, BinaryOperator, DataType, ExactNumberInfo, Expr, FunctionArg, FunctionArgExpr,
    FunctionArguments, Ident, TypedString, UnaryOperator, Value, ValueWithSpan,
};

use super::decimals::literal_digits;
use crate::dialect::call_syntax;
use crate::dialect::calls::{binary, case_when, cast_syntax, take, text_syntax};
use crate::error::SqlError;

/// The maximum length of the calls that replace one call of a percentile function with an array of fractions.
const MAX_EXPANDED_BYTES: usize = 16 << 10;

/// Changes an expression of the syntax tree, after its parts have been changed.
pub(in crate::dialect) fn rewrite_syntax(expr: &mut Expr) -> Result<(), SqlError> {
    match expr {
        Expr::Value(ValueWithSpan { value: Value::Number(text, _), .. }) if !fits_float(text) => {
            match exact_literal(text) {
                Some(exact) => *expr = exact,
                None if text.parse().is_ok_and(f64::is_normal) => {}
                None => return Err(SqlError::Invalid(format!("the number {text} is out of range"))),
            }
        }
        Expr::TypedString(TypedString { data_type, .. }) => rewrite_type(data_type),
        Expr::Cast { expr: value, data_type, .. } => {
            rewrite_type(data_type);
            rewrite_cast_operand(value, data_type);
        }
        Expr::BinaryOp { left, op: BinaryOperator::StringConcat, right } => {
            keep_trailing_zeros(left);
            keep_trailing_zeros(right);
        }
        Expr::BinaryOp { left, op: BinaryOperator::PGExp, right } => {
            // The parser reads `2 ^ -1 ^ 3` as `2 ^ -(1 ^ 3)`, whose sign has already moved to the 1.
            if let Expr::BinaryOp { left: middle, op: BinaryOperator::PGExp, right: last } =
                right.as_ref().clone()
            {
                **left = binary(left.as_ref().clone(), BinaryOperator::PGExp, *middle);
                *right = last;
            }
        }
        Expr::UnaryOp { op, expr: value } => {
            if let Some(replacement) = unary_operator(*op, value) {
                *expr = replacement;
            }
        }
        Expr::Function(_) => rewrite_function(expr),
        _ => {}
    }
    Ok(())
}

/// Moves a sum into the operand of a prefix operator: `@ a - b` is `@ (a - b)` in PostgreSQL. It must run on the
/// whole tree before [`rewrite_syntax`] replaces these operators.
pub(in crate::dialect) fn extend_prefix_operand(expr: &mut Expr) {
    use UnaryOperator::{BitwiseNot, PGAbs, PGCubeRoot, PGSquareRoot};
    let Expr::BinaryOp { left, op: op @ (BinaryOperator::Plus | BinaryOperator::Minus), right } = expr else {
        return;
    };

    let mut last: &mut Expr = left;
    while let Expr::BinaryOp { right: next, .. } = last {
        last = next;
    }
    if let Expr::UnaryOp { op: BitwiseNot | PGAbs | PGCubeRoot | PGSquareRoot, expr: operand } = last {
        **operand = binary(take(operand), op.clone(), take(right));
        *expr = take(left);
    }
}

/// Returns whether DataFusion's integer or float for a literal has all its digits.
fn fits_float(text: &str) -> bool {
    let digits = |number: &str| {
        let mantissa = number.split(['e', 'E']).next().unwrap_or(number);
        mantissa.replace('.', "").trim_matches('0').to_owned()
    };
    let is_short = text.len() <= 15 && !text.contains(['e', 'E']);
    is_short
        || text.parse::<u64>().is_ok()
        || text.parse::<f64>().ok().is_none_or(|value| digits(text) == digits(&format!("{value:e}")))
}

fn exact_literal(text: &str) -> Option<Expr> {
    let (precision, scale) = literal_digits(text)?;
    let digits = ExactNumberInfo::PrecisionAndScale(precision.into(), scale.into());
    Some(cast_syntax(text_syntax(text), DataType::Numeric(digits)))
}

/// Turns the literals of a calculation into decimals if they have trailing zeros, which its text shows.
fn keep_trailing_zeros(expr: &mut Expr) {
    match expr {
        Expr::Value(ValueWithSpan { value: Value::Number(text, _), .. }) => {
            if let Some(exact) = exact_literal(text).filter(|_| text.contains('.') && text.ends_with('0')) {
                *expr = exact;
            }
        }
        Expr::Nested(value) | Expr::UnaryOp { expr: value, .. } => keep_trailing_zeros(value),
        Expr::BinaryOp {
            left,
            op: BinaryOperator::Plus | BinaryOperator::Minus | BinaryOperator::Multiply,
            right,
        } => {
            keep_trailing_zeros(left);
            keep_trailing_zeros(right);
        }
        _ => {}
    }
}

fn rewrite_type(data_type: &mut DataType) {
    match data_type {
        DataType::Float(ExactNumberInfo::None | ExactNumberInfo::Precision(25..)) => {
            *data_type = DataType::DoublePrecision;
        }
        // DataFusion plans `numeric` without a precision as this type.
        DataType::Numeric(digits) | DataType::Decimal(digits)
            if *digits == ExactNumberInfo::PrecisionAndScale(38, 10) =>
        {
            *digits = ExactNumberInfo::PrecisionAndScale(37, 10);
        }
        DataType::Array(ArrayElemTypeDef::SquareBracket(element, _)) => rewrite_type(element),
        _ => {}
    }
}

/// Lets a cast to a float or a decimal parse a literal's text, so that the literal is rounded only once.
fn rewrite_cast_operand(value: &mut Expr, target: &DataType) {
    use DataType::{Decimal, Double, DoublePrecision, Float, Float4, Float8, Numeric, Real, Text, Varchar};
    match target {
        Numeric(_) | Decimal(_) | Float(_) | Float4 | Float8 | Real | Double(_) | DoublePrecision => {
            if let Some(text) = literal_text(value) {
                *value = text_syntax(&text);
            }
        }
        Text | Varchar(_) => keep_trailing_zeros(value),
        _ => {}
    }
}

fn literal_text(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Value(ValueWithSpan { value: Value::Number(text, _), .. }) => Some(text.replace('_', "")),
        Expr::Nested(value) => literal_text(value),
        Expr::UnaryOp { op: UnaryOperator::Minus, expr: value } => {
            let text = literal_text(value).filter(|text| text.parse().is_ok_and(|value: f64| value > 0.0))?;
            Some(format!("-{text}"))
        }
        _ => None,
    }
}

fn unary_operator(op: UnaryOperator, value: &Expr) -> Option<Expr> {
    Some(match (op, value) {
        (UnaryOperator::PGAbs, _) => call_syntax("abs", vec![value.clone()]),
        (UnaryOperator::PGSquareRoot, _) => call_syntax("sqrt", vec![value.clone()]),
        (UnaryOperator::PGCubeRoot, _) => call_syntax("cbrt", vec![value.clone()]),
        (UnaryOperator::BitwiseNot, _) => binary(
            value.clone(),
            BinaryOperator::PGBitwiseXor,
            Expr::value(Value::Number("-1".to_owned(), false)),
        ),
        // In PostgreSQL, a sign binds more tightly than `^`.
        (UnaryOperator::Minus, Expr::BinaryOp { left, op: BinaryOperator::PGExp, right }) => {
            let base = unary_operator(op, left).unwrap_or_else(|| Expr::UnaryOp { op, expr: left.clone() });
            binary(base, BinaryOperator::PGExp, right.as_ref().clone())
        }
        _ => return None,
    })
}

fn rewrite_function(expr: &mut Expr) {
    let Expr::Function(function) = expr else { return };
    let FunctionArguments::List(list) = &function.args else { return };
    let args: Vec<&Expr> = list
        .args
        .iter()
        .filter_map(|argument| match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value),
            _ => None,
        })
        .collect();

    let name = function.name.to_string().to_lowercase();
    match (name.as_str(), args.as_slice()) {
        ("ceiling", _) => function.name = Ident::new("ceil").into(),
        ("every", _) => function.name = Ident::new("bool_and").into(),
        ("mod", &[left, right]) => *expr = binary(left.clone(), BinaryOperator::Modulo, right.clone()),
        ("percentile_cont" | "percentile_disc", [Expr::Array(fractions)])
            if fractions.elem.len() * function.to_string().len() <= MAX_EXPANDED_BYTES =>
        {
            let percentile = |fraction: &Expr| {
                let mut call = function.clone();
                if let FunctionArguments::List(list) = &mut call.args {
                    list.args = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(fraction.clone()))];
                }
                Expr::Function(call)
            };
            let elem: Vec<Expr> = fractions.elem.iter().map(percentile).collect();
            let Some(first) = elem.first().cloned() else { return };

            // The result for no rows is NULL instead of an array of NULLs.
            let condition = Expr::IsNotNull(Box::new(first));
            *expr = case_when(condition, Expr::Array(Array { elem, named: true }));
        }
        _ => {}
    }
}
