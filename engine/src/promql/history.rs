//! Computes how much history one step of a query reads, which the result cache and time slices both need.

use tricord_promql::ast::{Expr, ExprKind, RangeMode};
use tricord_promql::functions::Function;
use tricord_promql::seasonal::is_seasonal;

/// Returns the largest sum of `own_ms` over the nodes from `expr` to a leaf. Returns `None` if `own_ms` does for any
/// node, or if a node reads other samples than its selectors and ranges specify.
pub(super) fn sum_history_ms(expr: &Expr, own_ms: &dyn Fn(&ExprKind) -> Option<i64>) -> Option<i64> {
    let reads_other_samples = match &expr.kind {
        ExprKind::VectorSelector(selector) => selector.mode != RangeMode::Default,
        ExprKind::MatrixSelector(matrix) => matrix.selector.mode != RangeMode::Default,
        ExprKind::Call(call) => call.func == Function::Info || is_seasonal(call.func),
        _ => false,
    };
    if reads_other_samples {
        return None;
    }

    let mut children_ms: i64 = 0;
    for child in expr.children() {
        children_ms = children_ms.max(sum_history_ms(child, own_ms)?);
    }
    own_ms(&expr.kind)?.checked_add(children_ms)
}
