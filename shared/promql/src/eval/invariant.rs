//! Step-invariant expressions. An expression whose time is fixed by `@` has the same value at every step, so
//! it is evaluated only once.

use tricord_model::allocation;

use crate::ast::{Expr, ExprKind};
use crate::functions::Function;
use crate::value::{QueryValue, SeriesColumn, is_absent};

/// Returns whether evaluating `expr` once and repeating the result is both correct and cheaper than
/// evaluating every step.
pub(super) fn should_evaluate_once(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Number(_)
        | ExprKind::String(_)
        | ExprKind::VectorSelector(_)
        | ExprKind::MatrixSelector(_)
        | ExprKind::Remote(_) => false,
        _ => is_invariant(expr) && reads_samples(expr),
    }
}

/// Returns whether `expr` has the same value at every step. The planner uses this to set
/// [`Remote::fixed`](crate::ast::Remote::fixed).
#[must_use]
pub fn is_step_invariant(expr: &Expr) -> bool {
    is_invariant(expr)
}

/// Returns whether the function's result depends on the evaluation time even if its arguments do not.
#[must_use]
pub fn depends_on_time(function: Function) -> bool {
    matches!(
        function,
        Function::DaysInMonth
            | Function::DayOfMonth
            | Function::DayOfWeek
            | Function::DayOfYear
            | Function::End
            | Function::Hour
            | Function::Minute
            | Function::Month
            | Function::Year
            | Function::PredictLinear
            | Function::Range
            | Function::Start
            | Function::Step
            | Function::Time
            | Function::Timestamp
    )
}

fn is_invariant(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Number(_) | ExprKind::String(_) => true,
        ExprKind::Remote(remote) => remote.fixed,
        ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => is_invariant(inner),
        ExprKind::Binary(binary) => is_invariant(&binary.lhs) && is_invariant(&binary.rhs),
        ExprKind::Aggregate(aggregate) => {
            is_invariant(&aggregate.expr) && aggregate.param.as_ref().is_none_or(is_invariant)
        }
        ExprKind::Call(call) => {
            // `timestamp` of a selector returns sample timestamps, which `@` fixes. For any other argument,
            // it returns the step time.
            let is_sample_timestamp = call.func == Function::Timestamp
                && call.args.first().is_some_and(|arg| matches!(arg.kind, ExprKind::VectorSelector(_)));
            (is_sample_timestamp || !depends_on_time(call.func)) && call.args.iter().all(is_invariant)
        }
        ExprKind::VectorSelector(selector) => selector.at.is_some(),
        ExprKind::MatrixSelector(matrix) => matrix.selector.at.is_some(),
        ExprKind::Subquery(subquery) => subquery.at.is_some() && !has_remote(&subquery.expr),
    }
}

fn has_remote(expr: &Expr) -> bool {
    any_node(expr, &mut |expr| matches!(expr.kind, ExprKind::Remote(_)))
}

fn reads_samples(expr: &Expr) -> bool {
    let is_read = |kind: &ExprKind| {
        matches!(kind, ExprKind::VectorSelector(_) | ExprKind::MatrixSelector(_) | ExprKind::Remote(_))
    };
    any_node(expr, &mut |expr| is_read(&expr.kind))
}

fn any_node(expr: &Expr, predicate: &mut impl FnMut(&Expr) -> bool) -> bool {
    if predicate(expr) {
        return true;
    }
    match &expr.kind {
        ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => any_node(inner, predicate),
        ExprKind::Binary(binary) => any_node(&binary.lhs, predicate) || any_node(&binary.rhs, predicate),
        ExprKind::Aggregate(a) => {
            any_node(&a.expr, predicate) || a.param.as_ref().is_some_and(|param| any_node(param, predicate))
        }
        ExprKind::Call(call) => call.args.iter().any(|arg| any_node(arg, predicate)),
        ExprKind::Subquery(subquery) => any_node(&subquery.expr, predicate),
        _ => false,
    }
}

/// Repeats a single-step value for `steps` steps.
pub(super) fn repeat_for_steps(value: QueryValue, steps: usize) -> QueryValue {
    match value {
        QueryValue::Scalar(values) => {
            QueryValue::Scalar(vec![values.first().copied().unwrap_or(f64::NAN); steps])
        }
        QueryValue::Vector(columns) => {
            QueryValue::Vector(columns.into_iter().map(|column| repeat_column(column, steps)).collect())
        }
        other => other,
    }
}

fn repeat_column(mut column: SeriesColumn, steps: usize) -> SeriesColumn {
    let first = column.floats.first().copied().unwrap_or(crate::value::ABSENT);
    allocation::charge(steps * size_of::<f64>());
    column.floats.clear();
    column.floats.resize(steps, first);
    if let Some((_, histogram)) = column.histograms.first().cloned().filter(|_| is_absent(first)) {
        column.histograms = (0..steps).map(|step| (step as u32, histogram.clone())).collect();
    }
    column
}

/// Returns a copy of `column` that has only its first step.
pub(super) fn first_step(column: &SeriesColumn) -> SeriesColumn {
    SeriesColumn {
        labels: column.labels.clone(),
        drop_name: column.drop_name,
        floats: column.floats.iter().take(1).copied().collect(),
        histograms: column.histograms.iter().take_while(|(step, _)| *step == 0).cloned().collect(),
    }
}
