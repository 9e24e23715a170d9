//! Determines whether a query reads histogram buckets, or only counts and sums.

use crate::ast::{Expr, ExprKind};

/// The histogram fields that are read by the nodes on a path from the root of a query.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HistogramUsage {
    /// Whether any node reads counts and sums.
    pub(super) stats: bool,
    /// Whether any node reads buckets.
    pub(super) buckets: bool,
}

impl HistogramUsage {
    pub(super) fn with_node(mut self, expr: &Expr) -> Self {
        use crate::ast::BinaryOp as B;
        use crate::functions::Function as F;
        match &expr.kind {
            ExprKind::Call(call) => match call.func {
                F::HistogramCount | F::HistogramSum | F::HistogramAvg => self.stats = true,
                F::HistogramQuantile | F::HistogramQuantiles | F::HistogramFraction => self.buckets = true,
                _ => {}
            },
            // Resets between the steps of a subquery are found by comparing buckets.
            ExprKind::Subquery(_) => self.buckets = true,
            ExprKind::Binary(binary) => self.buckets |= matches!(binary.op, B::TrimUpper | B::TrimLower),
            _ => {}
        }
        self
    }

    pub(super) fn is_stats_only(self) -> bool {
        self.stats && !self.buckets
    }
}

/// Returns whether the subexpression at the end of `path` needs only histogram counts and sums. `path` is a
/// chain of nodes that starts at the root of the query. Use the result to set
/// [`super::EvalOptions::histogram_stats`] for a part that is evaluated remotely.
#[must_use]
pub fn reads_stats_only<'e>(path: impl IntoIterator<Item = &'e Expr>) -> bool {
    path.into_iter().fold(HistogramUsage::default(), HistogramUsage::with_node).is_stats_only()
}
