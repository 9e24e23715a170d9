//! Adds the casts of times and intervals that DataFusion's type coercion would omit or get wrong.

use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr};
use datafusion::logical_expr::type_coercion::functions::fields_with_udf;
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Operator, binary_expr, cast};
use datafusion::sql::sqlparser::ast::BinaryOperator;
use tricord_sql::postgres::SqlType::{Date, Interval, Time, Timestamp, TimestampTz};

use super::{TimePlanner, sql_type, text_literal};

/// Casts the operands of an expression. It must run before type coercion.
pub(in crate::dialect) fn cast_operands(mut expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    if let Some(planned) = plan_bound_parameters(&expr, schema)? {
        return Ok(Transformed::yes(planned));
    }

    let mut is_changed = unify_types(alternatives(&mut expr), schema);
    if let Expr::ScalarFunction(call) = &mut expr {
        is_changed |= cast_literals(call, schema).unwrap_or(false);
    }
    Ok(Transformed::new_transformed(expr, is_changed))
}

/// Plans a sum or difference again, because the types of its parameters were unknown the first time.
fn plan_bound_parameters(expr: &Expr, schema: &DFSchema) -> Result<Option<Expr>> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = expr else { return Ok(None) };
    let is_time_value =
        |operand: &Expr| operand.as_literal().is_some_and(|value| value.data_type().is_temporal());
    let syntax = match op {
        _ if !is_time_value(left) && !is_time_value(right) => return Ok(None),
        Operator::Plus => BinaryOperator::Plus,
        Operator::Minus => BinaryOperator::Minus,
        _ => return Ok(None),
    };

    let raw = RawBinaryExpr { op: syntax, left: (**left).clone(), right: (**right).clone() };
    Ok(Some(match TimePlanner.plan_binary_op(raw, schema)? {
        PlannerResult::Planned(planned) => planned,
        PlannerResult::Original(raw) => binary_expr(raw.left, *op, raw.right),
    }))
}

/// Returns the operands that must have a common type.
fn alternatives(expr: &mut Expr) -> Vec<&mut Expr> {
    match expr {
        Expr::Between(range) => vec![&mut *range.expr, &mut *range.low, &mut *range.high],
        Expr::InList(test) => test.list.iter_mut().chain([&mut *test.expr]).collect(),
        Expr::Case(case) => {
            let results = case.when_then_expr.iter_mut().map(|(_, result)| &mut **result);
            results.chain(case.else_expr.as_deref_mut()).collect()
        }
        Expr::ScalarFunction(call) => {
            let has_common_type = matches!(call.name(), "coalesce" | "greatest" | "least");
            call.args.iter_mut().filter(|_| has_common_type).collect()
        }
        Expr::WindowFunction(call) => {
            // The third argument of `lag` and `lead` is the default value.
            let has_default = matches!(call.fun.name(), "lag" | "lead");
            call.params.args.iter_mut().step_by(2).filter(|_| has_default).collect()
        }
        _ => Vec::new(),
    }
}

/// DataFusion would convert a `timestamptz` and a date to `timestamp`, and reject some text literals.
pub(super) fn unify_types(operands: Vec<&mut Expr>, schema: &DFSchema) -> bool {
    let types: Vec<_> = operands.iter().map(|operand| sql_type(operand, schema)).collect();
    let Some(common) = [TimestampTz, Timestamp, Date, Time, Interval]
        .into_iter()
        .find(|common| types.contains(&Some(*common)))
    else {
        return false;
    };

    let mut is_changed = false;
    for (operand, found) in operands.into_iter().zip(types) {
        if (found == Some(Date) && common == TimestampTz) || text_literal(operand).is_some() {
            *operand = cast(std::mem::take(operand), common.arrow_type());
            is_changed = true;
        }
    }
    is_changed
}

/// DataFusion would convert a literal argument with Arrow's cast, which knows neither PostgreSQL's formats nor
/// the session's time zone. Returns `None` if the call has no literals or is invalid.
fn cast_literals(call: &mut ScalarFunction, schema: &DFSchema) -> Option<bool> {
    call.args.iter().find_map(Expr::as_literal)?;
    let fields = call.args.iter().map(|argument| Some(argument.to_field(schema).ok()?.1));
    let fields = fields.collect::<Option<Vec<_>>>()?;
    let targets = fields_with_udf(&fields, call.func.as_ref()).ok()?;

    let mut is_changed = false;
    for (argument, (source, target)) in call.args.iter_mut().zip(fields.iter().zip(&targets)) {
        let [source, target] = [source.data_type(), target.data_type()];
        let is_parsed = source.is_string() && (target.is_list() || target.is_binary() || target.is_numeric());
        let is_printed = source.is_floating() && target.is_string();
        let needs_cast = is_parsed || is_printed || source.is_temporal() || target.is_temporal();
        if argument.as_literal().is_some() && source != target && needs_cast {
            *argument = cast(std::mem::take(argument), target.clone());
            is_changed = true;
        }
    }
    Some(is_changed)
}
