//! Finds the subexpressions that time slices of a query's own steps would not make smaller.
//!
//! A long subquery has its own steps, which need their own slices. An expression whose time is fixed by `@` needs only one step, and
//! every slice would repeat it. If a query is too large, these subexpressions are evaluated first, and leaves take their place.

use tricord_promql::ast::{AggregateOp, Expr, ExprKind, ValueType};
use tricord_promql::eval::{EvalOptions, is_step_invariant, resolve_duration_ms, subquery_grid};
use tricord_promql::functions::Function;
use tricord_promql::seasonal::is_seasonal;
use tricord_promql::value::EvalGrid;

use crate::plan::join::NodePath;
use crate::plan::pushdown::{Locality, can_push_down_aggregate, locality};

/// A subexpression that can be evaluated before the rest of its query.
pub(super) struct Precomputation<'a> {
    pub(super) path: NodePath,
    pub(super) expr: &'a Expr,
    pub(super) grid: EvalGrid,
    /// Whether `expr` is the inner expression of a subquery. Otherwise it is step invariant.
    pub(super) is_subquery: bool,
}

/// Returns the outermost step-invariant subexpressions, and subqueries with a range of at least `min_range_ms` that run in the proxy.
pub(super) fn find_precomputations<'a>(
    expr: &'a Expr,
    grid: EvalGrid,
    min_range_ms: i64,
    options: &EvalOptions,
) -> Vec<Precomputation<'a>> {
    let mut child_grid = grid;
    match &expr.kind {
        // A selector is cheap to repeat, and `timestamp` needs its samples.
        _ if matches!(expr.without_parens().kind, ExprKind::VectorSelector(_)) => return Vec::new(),
        _ if grid.steps() > 1
            && has_columns(expr)
            && is_step_invariant(expr)
            && !expr.selectors().is_empty() =>
        {
            let grid = EvalGrid { end_ms: grid.start_ms, ..grid };
            return vec![Precomputation { path: Vec::new(), expr, grid, is_subquery: false }];
        }
        // These functions read other times or series than their arguments select.
        ExprKind::Call(call) if call.func == Function::Info || is_seasonal(call.func) => return Vec::new(),
        // A leaf would keep the data nodes from evaluating these expressions, which they do in partitions.
        ExprKind::Aggregate(aggregate) if can_push_down_aggregate(aggregate) => return Vec::new(),
        ExprKind::Subquery(_) if locality(expr) == Locality::Shard => return Vec::new(),
        ExprKind::Subquery(subquery) => {
            let Ok(inner) = subquery_grid(subquery, grid, options) else { return Vec::new() };
            let is_long =
                resolve_duration_ms(&subquery.range, false, options).is_ok_and(|ms| ms >= min_range_ms);
            let has_valid_steps =
                (1..=options.max_samples.min(u32::MAX.into())).contains(&(inner.steps() as u64));
            if is_long && has_valid_steps && has_columns(&subquery.expr) {
                return vec![Precomputation {
                    path: vec![0],
                    expr: &subquery.expr,
                    grid: inner,
                    is_subquery: true,
                }];
            }
            child_grid = inner;
        }
        _ => {}
    }

    let mut found = Vec::new();
    for (index, child) in expr.children().into_iter().enumerate() {
        for mut precomputation in find_precomputations(child, child_grid, min_range_ms, options) {
            precomputation.path.insert(0, index);
            found.push(precomputation);
        }
    }
    found
}

/// Returns whether the value of `expr` consists of columns if it is the root of a query.
fn has_columns(expr: &Expr) -> bool {
    let is_count_values = matches!(&expr.without_parens().kind,
        ExprKind::Aggregate(aggregate) if aggregate.op == AggregateOp::CountValues);
    !is_count_values && expr.value_type() == ValueType::Vector
}

#[cfg(test)]
mod tests {
    use tricord_promql::parser::{ParserOptions, parse};

    use super::*;

    const MINUTE_MS: i64 = 60_000;

    /// Checks the text and the number of steps of each precomputation of a query with `steps` steps of one minute.
    #[track_caller]
    fn check(query: &str, steps: i64, expected: &[(&str, usize)]) {
        let start_ms = 1_000 * MINUTE_MS;
        let grid = EvalGrid { start_ms, end_ms: start_ms + (steps - 1) * MINUTE_MS, step_ms: MINUTE_MS };
        let expr = parse(query, &ParserOptions::default()).unwrap();

        let found = find_precomputations(&expr, grid, 60 * MINUTE_MS, &EvalOptions::new(grid));
        let found: Vec<_> = found.iter().map(|found| (found.expr.to_string(), found.grid.steps())).collect();
        let expected: Vec<_> = expected.iter().map(|(text, steps)| ((*text).to_owned(), *steps)).collect();
        assert_eq!(found, expected, "{query}");
    }

    #[test]
    fn finds_fixed_times_and_long_subqueries_that_run_in_the_proxy() {
        check("a and topk(2, sum(b @ end()))", 10, &[("topk(2, sum(b @ end()))", 1)]);
        check("a and topk(2, sum(b @ end()))", 1, &[]);
        check("a and b @ end()", 10, &[]);
        check("avg_over_time(sum(a)[2h:1m])", 1, &[("sum(a)", 120)]);
        check("avg_over_time(sum(a)[2h:1m])", 10, &[("sum(a)", 129)]);
        check("avg_over_time(sum(a)[5m:1m])", 10, &[]);
        check("avg_over_time(a[2h:1m])", 1, &[]);
    }
}
