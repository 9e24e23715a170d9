//! Determines whether a query reads histogram buckets, or only counts and sums.

use crate::ast::{Expr, ExprKind};

/// Which facts of histograms the nodes from the root of a query down to some node read.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct HistogramUsage {
    /// Some read counts and sums.
    pub(super) stats: bool,
    /// Some read buckets.
    pub(super) buckets: bool,
}

impl HistogramUsage {
    pub(super) fn within(mut self, expr: &Expr) -> Self {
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

    pub(super) fn stats_only(self) -> bool {
        self.stats && !self.buckets
    }
}

/// Whether what stands below a path of nodes, the root first, reads no buckets of histograms: for
/// [`super::EvalOptions::histogram_stats`] of a part that is evaluated elsewhere.
#[must_use]
pub fn reads_stats_only<'e>(path: impl IntoIterator<Item = &'e Expr>) -> bool {
    path.into_iter().fold(HistogramUsage::default(), HistogramUsage::within).stats_only()
}
