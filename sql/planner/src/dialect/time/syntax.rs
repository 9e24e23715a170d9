//! Rewrites interval literals, precisions and the functions that are shorthand for other expressions.

use datafusion::arrow::datatypes::IntervalMonthDayNano;
use datafusion::sql::sqlparser::ast::{
    self, BinaryOperator, CastKind, DataType, DateTimeField, Expr, FunctionArg, FunctionArgExpr,
    FunctionArguments, TimezoneInfo, UnaryOperator, Value,
};
use tricord_sql::postgres::time::{negate, parse_interval, truncate_interval};

use crate::dialect::call_syntax;
use crate::dialect::calls::{binary, cast_syntax, number_syntax};
use crate::error::SqlError;

const TIMESTAMP: DataType = DataType::Timestamp(None, TimezoneInfo::None);
const TIMESTAMPTZ: DataType = DataType::Timestamp(None, TimezoneInfo::Tz);
const TIME: DataType = DataType::Time(None, TimezoneInfo::None);
const MAKE_INTERVAL_PARAMETERS: [&str; 7] = ["years", "months", "weeks", "days", "hours", "mins", "secs"];

pub(in crate::dialect) fn rewrite_syntax(expr: &mut Expr) -> Result<(), SqlError> {
    let replacement = match &*expr {
        Expr::Interval(literal) => interval_value(literal)?.map(interval_literal),
        // DataFusion would negate only the first field.
        Expr::UnaryOp { op: UnaryOperator::Minus, expr: operand } => match &**operand {
            Expr::Interval(literal) => {
                interval_value(literal)?.map(negate).transpose()?.map(interval_literal)
            }
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) | Expr::Function(_) => {
                Some(negate_any_type(operand))
            }
            Expr::Nested(inner) if !matches!(**inner, Expr::Value(_) | Expr::UnaryOp { .. }) => {
                Some(negate_any_type(operand))
            }
            _ => None,
        },
        Expr::AtTimeZone { timestamp, time_zone } => {
            Some(call_syntax("timezone", vec![(**time_zone).clone(), (**timestamp).clone()]))
        }
        Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr: value, data_type, .. } => {
            split_precision(data_type)
                .map(|(to, digits)| round(cast_syntax((**value).clone(), to), number_syntax(digits)))
        }
        Expr::TypedString(literal) => split_precision(&literal.data_type).map(|(to, digits)| {
            round(cast_syntax(Expr::Value(literal.value.clone()), to), number_syntax(digits))
        }),
        Expr::Function(function) => expand_function(function),
        _ => None,
    };
    if let Some(replacement) = replacement {
        *expr = replacement;
    }
    Ok(())
}

fn negate_any_type(operand: &Expr) -> Expr {
    let expr = Box::new(call_syntax(super::NEGATED_OPERAND, vec![operand.clone()]));
    Expr::UnaryOp { op: UnaryOperator::Minus, expr }
}

/// Returns the value of an interval literal, or `None` to leave the literal to DataFusion.
fn interval_value(literal: &ast::Interval) -> Result<Option<IntervalMonthDayNano>, SqlError> {
    use DateTimeField::{Day, Hour, Minute, Month, Year};
    let Expr::Value(value) = &*literal.value else { return Ok(None) };
    let has_options = literal.leading_precision.is_some() || literal.last_field.is_some();
    let Some(text) = value.value.clone().into_string().filter(|_| !has_options) else { return Ok(None) };

    let span = match &literal.leading_field {
        Some(unit) if text.trim().parse::<f64>().is_ok() => parse_interval(&format!("{text} {unit}"))?,
        _ => parse_interval(&text)?,
    };
    Ok(Some(match &literal.leading_field {
        Some(unit @ (Year | Month | Day | Hour | Minute)) => truncate_interval(&unit.to_string(), span)?,
        _ => span,
    }))
}

/// Returns a literal that DataFusion parses exactly.
fn interval_literal(span: IntervalMonthDayNano) -> Expr {
    interval_syntax(format!("{} months {} days {} nanoseconds", span.months, span.days, span.nanoseconds))
}

fn interval_syntax(text: String) -> Expr {
    Expr::Interval(ast::Interval {
        value: Box::new(Expr::value(Value::SingleQuotedString(text))),
        leading_field: None,
        leading_precision: None,
        last_field: None,
        fractional_seconds_precision: None,
    })
}

/// Splits a type whose precision Arrow lacks into the type without it and the number of digits.
fn split_precision(data_type: &DataType) -> Option<(DataType, u64)> {
    match *data_type {
        DataType::Timestamp(Some(digits @ (1 | 2 | 4 | 5)), zone) => {
            Some((DataType::Timestamp(None, zone), digits))
        }
        DataType::Time(Some(digits), zone) => Some((DataType::Time(None, zone), digits)),
        _ => None,
    }
}

fn expand_function(function: &ast::Function) -> Option<Expr> {
    let name = function.name.0.last()?.as_ident()?.value.to_ascii_lowercase();
    let arguments: &[FunctionArg] = match &function.args {
        FunctionArguments::List(list) => &list.args,
        FunctionArguments::None => &[],
        FunctionArguments::Subquery(_) => return None,
    };
    let argument = |index: usize| match arguments.get(index)? {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr.clone()),
        _ => None,
    };
    let now = || call_syntax("now", Vec::new());
    let make_timestamp = || Some(call_syntax("make_timestamp", (0..6).map(argument).collect::<Option<_>>()?));

    Some(match (name.as_str(), arguments.len()) {
        ("clock_timestamp" | "statement_timestamp" | "transaction_timestamp", 0) => now(),
        ("current_date" | "today", 0) => cast_syntax(now(), DataType::Date),
        ("current_time" | "localtime", 0) => cast_syntax(now(), TIME),
        ("localtimestamp", 0) => cast_syntax(now(), TIMESTAMP),
        ("current_timestamp", 1) => round(now(), argument(0)?),
        ("current_time" | "localtime", 1) => round(cast_syntax(now(), TIME), argument(0)?),
        ("localtimestamp", 1) => round(cast_syntax(now(), TIMESTAMP), argument(0)?),
        ("date", 1) => cast_syntax(argument(0)?, DataType::Date),
        ("age", 1) => call_syntax("age", vec![cast_syntax(now(), DataType::Date), argument(0)?]),
        ("make_timestamptz", 6) => cast_syntax(make_timestamp()?, TIMESTAMPTZ),
        ("make_timestamptz", 7) => call_syntax("make_timestamptz", vec![make_timestamp()?, argument(6)?]),
        ("make_interval", _) => make_interval(arguments)?,
        _ => return None,
    })
}

/// Returns the sum of the arguments of `make_interval`, each multiplied by its unit.
fn make_interval(arguments: &[FunctionArg]) -> Option<Expr> {
    let mut unused = MAKE_INTERVAL_PARAMETERS.to_vec();
    let mut sum = interval_literal(IntervalMonthDayNano::ZERO);
    for argument in arguments {
        let (name, value) = match argument {
            FunctionArg::Unnamed(value) => ((*unused.first()?).to_owned(), value),
            FunctionArg::Named { name, arg, .. } => (name.value.to_lowercase(), arg),
            FunctionArg::ExprNamed { name, arg, .. } => (name.to_string().to_lowercase(), arg),
        };
        let FunctionArgExpr::Expr(value) = value else { return None };
        let unit = unused.remove(unused.iter().position(|unit| *unit == name)?);
        let term = binary(value.clone(), BinaryOperator::Multiply, interval_syntax(format!("1 {unit}")));
        sum = binary(sum, BinaryOperator::Plus, term);
    }
    Some(sum)
}

fn round(time: Expr, digits: Expr) -> Expr {
    call_syntax("round_time", vec![time, digits])
}
