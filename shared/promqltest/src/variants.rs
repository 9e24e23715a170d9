//! Generates variants of an instant query that pin its selectors with `@` and run at other evaluation times.

use crate::memory::parser_options;
use crate::script::EvalCommand;
use tricord_promql::ast::{AtModifier, Expr, ExprKind};
use tricord_promql::eval::depends_on_time;
use tricord_promql::parser::parse;

/// Returns the original query and its pinned variants, each with an evaluation time. All must produce the
/// same result.
pub(super) fn query_variants(eval: &EvalCommand) -> Vec<(String, i64)> {
    let t_ms = eval.at_ms;
    let mut out = vec![(eval.query.clone(), t_ms)];
    let Ok(mut expr) = parse(&eval.query, &parser_options()) else { return out };
    if !pin_time(&mut expr, t_ms) {
        return out;
    }
    let pinned = expr.to_string();
    let times = if t_ms == 0 { vec![-1000, 0, 1000] } else { vec![-10 * t_ms, 0, t_ms / 5, t_ms, 10 * t_ms] };
    out.extend(times.into_iter().map(|t_ms| (pinned.clone(), t_ms)));
    out
}

/// Sets `@ t_ms` on every selector and subquery without an explicit `@` timestamp. Returns `false` if the
/// result would still depend on the evaluation time.
fn pin_time(expr: &mut Expr, t_ms: i64) -> bool {
    let pin = |modifier: &mut Option<AtModifier>| {
        if !matches!(modifier, Some(AtModifier::Time(_))) {
            *modifier = Some(AtModifier::Time(t_ms));
        }
    };
    match &mut expr.kind {
        ExprKind::VectorSelector(selector) => pin(&mut selector.at),
        ExprKind::MatrixSelector(matrix) => pin(&mut matrix.selector.at),
        // The inner expression runs at the subquery's steps, so it must not be pinned.
        ExprKind::Subquery(subquery) => {
            pin(&mut subquery.at);
            return true;
        }
        ExprKind::Call(call) if depends_on_time(call.func) => return false,
        _ => {}
    }
    expr.children_mut().into_iter().all(|child| pin_time(child, t_ms))
}
