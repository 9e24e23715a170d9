//! Classifies test cases by the PromQL features they use, so that results can be counted per feature.

use crate::Target;
use crate::memory::parser_options;
use crate::script::Eval;
use crate::series::SequenceValue;
use tricord_promql::ast::{AggregateOp, BinaryOp, Duration, Expr, ExprKind, RangeMode};
use tricord_promql::functions::Function;
use tricord_promql::parser::parse;

/// The optional features that a test case uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Classes {
    /// The query reads or returns native histograms.
    pub native_histograms: bool,
    /// The query uses experimental functions, aggregations or modifiers.
    pub experimental: bool,
}

impl Classes {
    /// Classifies `eval`, given the data that is currently loaded into `target`.
    pub fn of(eval: &Eval, target: &dyn Target) -> Self {
        let mut classes = Self::default();
        let of_values = |values: &[SequenceValue]| {
            values.iter().any(|value| matches!(value.value, Some(tricord_model::Value::Histogram(_))))
        };
        classes.native_histograms =
            eval.series.iter().any(|(_, values)| of_values(values)) || target.has_histograms(&eval.query);
        if let Ok(expr) = parse(&eval.query, &parser_options()) {
            expr.walk(&mut |node| classes.see(node));
        }
        classes
    }

    /// Returns whether the query uses neither native histograms nor experimental features.
    #[must_use]
    pub fn is_plain(self) -> bool {
        self == Self::default()
    }

    fn see(&mut self, node: &Expr) {
        let computed = |duration: &Duration| matches!(duration, Duration::Expr(_));
        match &node.kind {
            ExprKind::Call(call) => {
                self.experimental |= call.func.signature().experimental;
                self.native_histograms |= matches!(
                    call.func,
                    Function::HistogramCount
                        | Function::HistogramSum
                        | Function::HistogramAvg
                        | Function::HistogramStddev
                        | Function::HistogramStdvar
                );
            }
            ExprKind::Aggregate(aggregate) => {
                self.experimental |= matches!(aggregate.op, AggregateOp::Limitk | AggregateOp::LimitRatio);
            }
            ExprKind::Binary(binary) => {
                self.native_histograms |= matches!(binary.op, BinaryOp::TrimUpper | BinaryOp::TrimLower);
                let fills =
                    |m: &tricord_promql::ast::Matching| m.fill_left.is_some() || m.fill_right.is_some();
                self.experimental |= binary.matching.as_ref().is_some_and(fills);
            }
            ExprKind::VectorSelector(s) => {
                self.experimental |= s.mode != RangeMode::Default || computed(&s.offset)
            }
            ExprKind::MatrixSelector(m) => {
                let selector = &m.selector;
                let moved = selector.mode != RangeMode::Default || computed(&selector.offset);
                self.experimental |= moved || computed(&m.range);
            }
            ExprKind::Subquery(s) => {
                let stepped = s.step.as_ref().is_some_and(computed);
                self.experimental |= computed(&s.range) || computed(&s.offset) || stepped;
            }
            _ => {}
        }
    }
}
