//! Plans the operators and casts of dates, times and intervals.

mod bounds;
mod interval_order;
mod operands;
mod syntax;

use datafusion::arrow::datatypes::{DataType, Field, TimeUnit};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::{Cast, Placeholder};
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr, RawScalarExpr};
use datafusion::logical_expr::{Expr, ExprSchemable, cast, lit};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use tricord_sql::postgres::SqlType::{
    self, Date, Int2, Int4, Int8, Interval, Text, Time, Timestamp, TimestampTz,
};
use tricord_sql::postgres::time::parse_interval;

use super::{RewriteContext, call, text_literal};
pub(super) use bounds::clamp_bounds;
pub(super) use interval_order::{IntervalOrderRule, compare_by_length};
pub(super) use operands::cast_operands;
pub(super) use syntax::rewrite_syntax;

const DURATION: DataType = DataType::Duration(TimeUnit::Nanosecond);
/// Wraps the operand of a minus sign. DataFusion cannot negate a duration, so this function converts it to an
/// interval. The planner removes the call for other types.
const NEGATED_OPERAND: &str = "negated_operand";

/// Plans arithmetic on times, and `extract`.
#[derive(Debug)]
pub(super) struct TimePlanner;

impl ExprPlanner for TimePlanner {
    fn plan_binary_op(&self, raw: RawBinaryExpr, schema: &DFSchema) -> Result<PlannerResult<RawBinaryExpr>> {
        use BinaryOperator::{Divide, Eq, Gt, GtEq, Lt, LtEq, Minus, Multiply, NotEq, Plus};
        if !matches!(raw.op, Plus | Minus | Multiply | Divide | Eq | NotEq | Lt | LtEq | Gt | GtEq) {
            return Ok(PlannerResult::Original(raw));
        }
        let types = [&raw.left, &raw.right].map(|operand| sql_type(operand, schema));
        if !types
            .iter()
            .flatten()
            .any(|found| matches!(found, Date | Time | Timestamp | TimestampTz | Interval))
        {
            return Ok(PlannerResult::Original(raw));
        }

        // DataFusion's sum and difference of durations is a duration again.
        if is_duration(&raw.left, schema) && is_duration(&raw.right, schema) {
            return Ok(PlannerResult::Original(raw));
        }

        let RawBinaryExpr { op, left, right } = raw;
        let planned = match (&op, types) {
            (Multiply, [Some(Interval), _]) => {
                call("multiply_interval", vec![left, or_type(right, SqlType::Float8)])
            }
            (Multiply, [_, Some(Interval)]) => {
                call("multiply_interval", vec![right, or_type(left, SqlType::Float8)])
            }
            (Divide, [Some(Interval), _]) => {
                call("divide_interval", vec![left, or_type(right, SqlType::Float8)])
            }
            (
                Plus,
                [_, Some(Timestamp | TimestampTz | Date)] | [Some(Interval | Text) | None, Some(Time)],
            ) => add(right, left, types[1]),
            (Plus, [Some(Text) | None, _]) => call("add_time", vec![or_type(left, Interval), right]),
            (Plus, _) => add(left, right, types[0]),
            (Minus, [Some(Timestamp | TimestampTz), Some(Text)]) if is_interval_text(&right) => {
                call("subtract_time", vec![left, right])
            }
            (Minus, [Some(Time), Some(Text) | None]) => {
                call("subtract_time", vec![left, or_type(right, Time)])
            }
            (Minus, [Some(Interval), _] | [_, Some(Interval | Time | Int2 | Int4 | Int8)]) => {
                call("subtract_time", vec![or_type(left, Interval), or_type(right, Interval)])
            }
            // The difference of two dates or timestamps, and comparisons, only need operands of the same type.
            _ => {
                let [left, right] =
                    match common_type(types).filter(|common| op == Minus || *common == Interval) {
                        Some(common) => {
                            [(left, types[0]), (right, types[1])].map(|(operand, found)| match found {
                                Some(found) if found != common => cast(operand, common.arrow_type()),
                                _ => operand,
                            })
                        }
                        None => [left, right],
                    };
                return Ok(PlannerResult::Original(RawBinaryExpr { op, left, right }));
            }
        };
        planned.map(PlannerResult::Planned)
    }

    fn plan_extract(&self, arguments: Vec<Expr>) -> Result<PlannerResult<Vec<Expr>>> {
        plan_field("extract", arguments).map(PlannerResult::Planned)
    }

    fn plan_scalar(&self, mut raw: RawScalarExpr, schema: &DFSchema) -> Result<PlannerResult<RawScalarExpr>> {
        match raw.func.name() {
            NEGATED_OPERAND if raw.args.len() == 1 && !is_duration(&raw.args[0], schema) => {
                return Ok(PlannerResult::Planned(raw.args.swap_remove(0)));
            }
            "date_part" => return plan_field("date_part", raw.args).map(PlannerResult::Planned),
            // DataFusion's series adds days in UTC, and ignores the hours of its step for dates.
            "generate_series" if raw.args.len() == 3 => {
                let bounds = [&raw.args[0], &raw.args[1]].map(|bound| sql_type(bound, schema));
                if bounds.contains(&Some(TimestampTz)) || bounds == [Some(Date); 2] {
                    let typed = raw.args.into_iter().zip([TimestampTz, TimestampTz, Interval]);
                    let arguments =
                        typed.map(|(value, target)| cast(or_type(value, target), target.arrow_type()));
                    let list = DataType::new_list(TimestampTz.arrow_type(), true);
                    return Ok(PlannerResult::Planned(cast(
                        call("instant_series", arguments.collect())?,
                        list,
                    )));
                }
            }
            "coalesce" | "greatest" | "least" => {
                operands::unify_types(raw.args.iter_mut().collect(), schema);
            }
            _ => {}
        }
        Ok(PlannerResult::Original(raw))
    }
}

/// Plans `extract` or `date_part`. A field without a fraction is an integer, although dividing it keeps the fraction.
fn plan_field(function: &str, arguments: Vec<Expr>) -> Result<Expr> {
    let name = arguments.first().and_then(text_literal).map(str::to_lowercase);
    let value = call(function, arguments)?;
    let Some(name) = name else { return Ok(value) };

    let has_prefix = |prefix: &str| name.trim_matches(['\'', '"']).starts_with(prefix);
    if ["epoch", "j", "s", "ms", "millis"].into_iter().any(has_prefix) {
        Ok(value)
    } else if ["ns", "nano"].into_iter().any(has_prefix) {
        Ok(cast(value, DataType::Int64))
    } else {
        call("whole_field", vec![value])
    }
}

fn sql_type(expr: &Expr, schema: &DFSchema) -> Option<SqlType> {
    SqlType::from_arrow(&expr.get_type(schema).ok()?)
}

fn is_duration(expr: &Expr, schema: &DFSchema) -> bool {
    matches!(expr.get_type(schema), Ok(DataType::Duration(_)))
}

fn add(time: Expr, addend: Expr, time_type: Option<SqlType>) -> Result<Expr> {
    call("add_time", vec![time, or_type(addend, if time_type == Some(Date) { Int4 } else { Interval })])
}

/// Gives a type to a parameter, a text literal or NULL. Other expressions keep theirs.
fn or_type(expr: Expr, sql_type: SqlType) -> Expr {
    match expr {
        Expr::Placeholder(Placeholder { id, field: None }) => {
            let field = Field::new("", sql_type.arrow_type(), true);
            Expr::Placeholder(Placeholder { id, field: Some(field.into()) })
        }
        Expr::Literal(ScalarValue::Utf8(_) | ScalarValue::Null, _) => cast(expr, sql_type.arrow_type()),
        _ => expr,
    }
}

/// Returns whether a literal is an interval. Digits alone could also be a date such as `20250304`.
fn is_interval_text(expr: &Expr) -> bool {
    text_literal(expr)
        .is_some_and(|text| parse_interval(text).is_ok() && !(text.len() == 8 && text.parse::<u32>().is_ok()))
}

fn common_type(types: [Option<SqlType>; 2]) -> Option<SqlType> {
    match types {
        [Some(Text), other] | [other, Some(Text)] => other,
        [Some(Date | Timestamp), Some(TimestampTz)] | [Some(TimestampTz), Some(Date | Timestamp)] => {
            Some(TimestampTz)
        }
        [Some(Date), Some(Timestamp)] | [Some(Timestamp), Some(Date)] => Some(Timestamp),
        _ => None,
    }
}

/// Replaces the casts that `cast_to_TYPE` does not cover: to a duration, to a lower precision, and of the words
/// that depend on the current time.
pub(super) fn replace_cast(expr: &Expr, context: &RewriteContext<'_>) -> Result<Option<Expr>> {
    let Expr::Cast(Cast { expr: value, field }) = expr else { return Ok(None) };
    let target = field.data_type();
    let Some(target_type) = SqlType::from_arrow(target).filter(|_| target.is_temporal()) else {
        return Ok(None);
    };

    // Casts that this function creates need the same replacements as those in the query.
    let convert = |value: Expr, to: SqlType| -> Result<Expr> {
        let converted = cast(value, to.arrow_type());
        Ok(super::casts::replace_cast(&converted, context)?.unwrap_or(converted))
    };
    let word = text_literal(value).filter(|_| target_type != Interval).map(|text| text.trim().to_lowercase());
    let day = ["yesterday", "today", "tomorrow"].iter().position(|day| word.as_deref() == Some(*day));

    let replacement = match (target, sql_type(value, context.schema), day) {
        (_, _, Some(day)) => {
            let today = convert(call("now", Vec::new())?, Date)?;
            convert(call("add_time", vec![today, lit(day as i64 - 1)])?, target_type)?
        }
        _ if word.as_deref() == Some("now") => convert(call("now", Vec::new())?, target_type)?,
        (DataType::Duration(_), Some(Interval), _) => to_duration((**value).clone())?,
        (DataType::Timestamp(unit, _), Some(Text | Timestamp | TimestampTz), _) => {
            let digits: i64 = match unit {
                TimeUnit::Second => 0,
                TimeUnit::Millisecond => 3,
                TimeUnit::Microsecond => 6,
                TimeUnit::Nanosecond => return Ok(None),
            };
            call("round_time", vec![convert((**value).clone(), target_type)?, lit(digits)])?
        }
        _ => return Ok(None),
    };
    Ok(Some(cast(replacement, target.clone())))
}

fn to_duration(interval: Expr) -> Result<Expr> {
    Ok(cast(call("interval_length", vec![interval])?, DURATION))
}
