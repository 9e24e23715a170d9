//! An aggregation without its operand, as data nodes and the proxy need it to fold and finish groups.

use crate::ast::{Aggregate, AggregateOp, ExprKind, Grouping, Pos};

/// The parameter of an aggregation.
#[derive(Clone, Debug, PartialEq)]
pub enum AggregateParam {
    /// It takes none.
    None,
    /// One number for all steps.
    Constant(f64),
    /// A number per step.
    Steps(Vec<f64>),
    /// The label of `count_values`.
    Label(String),
}

impl AggregateParam {
    /// The number at each step; NaN where there is none.
    pub(crate) fn values(&self, steps: usize) -> Vec<f64> {
        match self {
            Self::Constant(value) => vec![*value; steps],
            Self::Steps(values) if values.len() == steps => values.clone(),
            _ => vec![f64::NAN; steps],
        }
    }
}

/// An aggregation without what it is over: enough to fold a part of the series.
#[derive(Clone, Debug, PartialEq)]
pub struct PartialSpec {
    /// The operator.
    pub op: AggregateOp,
    /// Which labels make a group.
    pub grouping: Grouping,
    /// The parameter.
    pub param: AggregateParam,
    /// Where the aggregation stands in the query, for notes.
    pub pos: Pos,
    /// Where that stands which it is over.
    pub expr_pos: Pos,
    /// Where the parameter stands.
    pub param_pos: Pos,
}

impl PartialSpec {
    /// The spec of an aggregation whose parameter, if any, is a literal; `None` for others.
    #[must_use]
    pub fn of(aggregate: &Aggregate) -> Option<Self> {
        let param = match aggregate.param.as_ref().map(|param| &param.without_parens().kind) {
            None => AggregateParam::None,
            Some(ExprKind::Number(number)) => AggregateParam::Constant(number.value),
            Some(ExprKind::String(label)) => AggregateParam::Label(label.clone()),
            Some(_) => return None,
        };
        Some(Self::with_param(aggregate, Pos::default(), param))
    }

    /// The spec of the first phase of an aggregation over an expression whose nodes have numbers
    /// ([`Expr::number_nodes`](crate::ast::Expr::number_nodes)) and which no parentheses enclose: the aggregation has the number after them, and its
    /// parameter the one after that.
    #[must_use]
    pub fn numbered(op: AggregateOp, grouping: Grouping, param: AggregateParam, nodes: u32) -> Self {
        let at = |number: u32| Pos { start: number, end: number };
        let (pos, param_pos) = (at(nodes), at(nodes + 1));
        Self { op, grouping, param, pos, expr_pos: at(nodes.saturating_sub(1)), param_pos }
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
