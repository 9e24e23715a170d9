//! Describes an aggregation without its operand. Data nodes use this to fold series, and the proxy to compute
//! the final result.

use crate::ast::{Aggregate, AggregateOp, ExprKind, Grouping, Pos};

/// The parameter of an aggregation.
#[derive(Clone, Debug, PartialEq)]
pub enum AggregateParam {
    /// The aggregation has no parameter.
    None,
    /// One number for all steps.
    Constant(f64),
    /// A number per step.
    Steps(Vec<f64>),
    /// The label of `count_values`.
    Label(String),
}

impl AggregateParam {
    /// Creates a parameter from no values, one constant value, or one value per step.
    #[must_use]
    pub fn from_values(values: &[f64]) -> Self {
        match values {
            [] => Self::None,
            [value] => Self::Constant(*value),
            values => Self::Steps(values.to_vec()),
        }
    }

    /// Returns the parameter's value at each step. All values are NaN if the parameter is not numeric or has
    /// a different number of steps.
    pub(crate) fn values(&self, steps: usize) -> Vec<f64> {
        match self {
            Self::Constant(value) => vec![*value; steps],
            Self::Steps(values) if values.len() == steps => values.clone(),
            _ => vec![f64::NAN; steps],
        }
    }
}

/// An aggregation without its operand, which is enough to aggregate a subset of the series.
#[derive(Clone, Debug, PartialEq)]
pub struct PartialSpec {
    /// The operator.
    pub op: AggregateOp,
    /// The `by` or `without` clause.
    pub grouping: Grouping,
    /// The parameter.
    pub param: AggregateParam,
    /// The position of the aggregation in the query, for annotations.
    pub pos: Pos,
    /// The position of the operand.
    pub expr_pos: Pos,
    /// The position of the parameter.
    pub param_pos: Pos,
}

impl PartialSpec {
    /// Returns the spec of an aggregation, or `None` if it has a parameter that is not a literal.
    #[must_use]
    pub fn from_aggregate(aggregate: &Aggregate) -> Option<Self> {
        let param = match aggregate.param.as_ref().map(|param| &param.without_parens().kind) {
            None => AggregateParam::None,
            Some(ExprKind::Number(number)) => AggregateParam::Constant(number.value),
            Some(ExprKind::String(label)) => AggregateParam::Label(label.clone()),
            Some(_) => return None,
        };
        Some(Self::with_param(aggregate, Pos::default(), param))
    }

    /// Returns the spec for a partial aggregation on a data node, where positions are node numbers instead of
    /// byte ranges. The operand has no enclosing parentheses, and its `operand_node_count` nodes are numbered
    /// by [`Expr::number_nodes`](crate::ast::Expr::number_nodes). The aggregation gets the next number, and
    /// its parameter the number after that.
    #[must_use]
    pub fn with_node_numbers(
        op: AggregateOp,
        grouping: Grouping,
        param: AggregateParam,
        operand_node_count: u32,
    ) -> Self {
        let node_pos = |number: u32| Pos { start: number, end: number };
        let (pos, param_pos) = (node_pos(operand_node_count), node_pos(operand_node_count + 1));
        Self { op, grouping, param, pos, expr_pos: node_pos(operand_node_count.saturating_sub(1)), param_pos }
    }

    pub(crate) fn with_param(aggregate: &Aggregate, pos: Pos, param: AggregateParam) -> Self {
        Self {
            op: aggregate.op,
            grouping: aggregate.grouping.clone(),
            param,
            pos,
            expr_pos: aggregate.expr.without_parens().pos,
            param_pos: aggregate.param.as_ref().map(|param| param.without_parens().pos).unwrap_or_default(),
        }
    }
}
