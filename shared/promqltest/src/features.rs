//! Classifies test cases by the PromQL features they use, so that results can be counted per feature.

use crate::TestTarget;
use crate::memory::parser_options;
use crate::script::EvalCommand;
use crate::series::SequenceValue;
use tricord_promql::ast::{AggregateOp, BinaryOp, Duration, Expr, ExprKind, RangeMode};
use tricord_promql::functions::Function;
use tricord_promql::parser::parse;

/// The optional features that a test case uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueryFeatures {
    /// The query reads or returns native histograms.
    pub native_histograms: bool,
    /// The query uses experimental functions, aggregations or modifiers.
    pub experimental: bool,
}

impl QueryFeatures {
    /// Classifies `eval`, given the data that is currently loaded into `target`.
    pub fn from_eval(eval: &EvalCommand, target: &dyn TestTarget) -> Self {
        let mut features = Self::default();
        let has_histogram = |values: &[SequenceValue]| {
            values.iter().any(|value| matches!(value.value, Some(tricord_model::SampleValue::Histogram(_))))
        };
        features.native_histograms =
            eval.series.iter().any(|(_, values)| has_histogram(values)) || target.has_histograms(&eval.query);
        if let Ok(expr) = parse(&eval.query, &parser_options()) {
            expr.walk(&mut |node| features.visit(node));
        }
        features
    }

    /// Returns whether the query uses neither native histograms nor experimental features.
    #[must_use]
    pub fn is_plain(self) -> bool {
        self == Self::default()
    }

    fn visit(&mut self, node: &Expr) {
        let is_expression = |duration: &Duration| matches!(duration, Duration::Expr(_));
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
                let has_fill =
                    |m: &tricord_promql::ast::VectorMatching| m.fill_left.is_some() || m.fill_right.is_some();
                self.experimental |= binary.matching.as_ref().is_some_and(has_fill);
            }
            ExprKind::VectorSelector(s) => {
                self.experimental |= s.mode != RangeMode::Default || is_expression(&s.offset)
            }
            ExprKind::MatrixSelector(m) => {
                let selector = &m.selector;
                let has_experimental_modifier =
                    selector.mode != RangeMode::Default || is_expression(&selector.offset);
                self.experimental |= has_experimental_modifier || is_expression(&m.range);
            }
            ExprKind::Subquery(s) => {
                let has_step_expression = s.step.as_ref().is_some_and(is_expression);
                self.experimental |=
                    is_expression(&s.range) || is_expression(&s.offset) || has_step_expression;
            }
            _ => {}
        }
    }
}
