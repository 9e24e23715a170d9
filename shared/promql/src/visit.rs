//! Traversal and static analysis of syntax trees.

use crate::ast::{Call, Expr, ExprKind, Pos, ValueType, VectorSelector};
use crate::functions::Function;

impl Expr {
    /// Returns the type of the expression's value.
    #[must_use]
    pub fn value_type(&self) -> ValueType {
        match &self.kind {
            ExprKind::Number(_) => ValueType::Scalar,
            ExprKind::String(_) => ValueType::String,
            ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => inner.value_type(),
            ExprKind::Binary(binary) => {
                let is_scalar = |side: &Expr| side.value_type() == ValueType::Scalar;
                if is_scalar(&binary.lhs) && is_scalar(&binary.rhs) {
                    ValueType::Scalar
                } else {
                    ValueType::Vector
                }
            }
            ExprKind::Aggregate(_) | ExprKind::VectorSelector(_) => ValueType::Vector,
            ExprKind::Call(call) => call.func.signature().returns,
            ExprKind::MatrixSelector(_) | ExprKind::Subquery(_) => ValueType::Matrix,
            ExprKind::Remote(remote) => remote.value_type,
        }
    }

    /// Returns the direct subexpressions in query order. The selector inside a range selector is not a
    /// subexpression.
    #[must_use]
    pub fn children(&self) -> Vec<&Self> {
        match &self.kind {
            ExprKind::Number(_)
            | ExprKind::String(_)
            | ExprKind::Remote(_)
            | ExprKind::VectorSelector(_)
            | ExprKind::MatrixSelector(_) => Vec::new(),
            ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => vec![inner],
            ExprKind::Binary(binary) => vec![&binary.lhs, &binary.rhs],
            ExprKind::Aggregate(aggregate) => aggregate.param.iter().chain([&aggregate.expr]).collect(),
            ExprKind::Call(call) => call.args.iter().collect(),
            ExprKind::Subquery(subquery) => vec![&subquery.expr],
        }
    }

    /// Returns mutable references to the direct subexpressions.
    #[must_use]
    pub fn children_mut(&mut self) -> Vec<&mut Self> {
        match &mut self.kind {
            ExprKind::Number(_)
            | ExprKind::String(_)
            | ExprKind::Remote(_)
            | ExprKind::VectorSelector(_)
            | ExprKind::MatrixSelector(_) => Vec::new(),
            ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => vec![inner],
            ExprKind::Binary(binary) => vec![&mut binary.lhs, &mut binary.rhs],
            ExprKind::Aggregate(aggregate) => {
                aggregate.param.iter_mut().chain([&mut aggregate.expr]).collect()
            }
            ExprKind::Call(call) => call.args.iter_mut().collect(),
            ExprKind::Subquery(subquery) => vec![&mut subquery.expr],
        }
    }

    /// Calls `visit` on the expression and all its descendants, in pre-order.
    pub fn walk<'a>(&'a self, visit: &mut dyn FnMut(&'a Self)) {
        visit(self);
        for child in self.children() {
            child.walk(visit);
        }
    }

    /// Replaces each node's position with its post-order index, starting at 0, and returns the number of
    /// nodes. Unlike positions, these numbers are the same after printing and reparsing the expression.
    pub fn number_nodes(&mut self) -> u32 {
        fn assign_numbers(expr: &mut Expr, next: u32) -> u32 {
            let node_number =
                expr.children_mut().into_iter().fold(next, |next, child| assign_numbers(child, next));
            expr.pos = Pos { start: node_number, end: node_number };
            node_number + 1
        }
        assign_numbers(self, 0)
    }

    /// Returns the positions of all nodes, indexed by the numbers that [`Self::number_nodes`] assigns.
    #[must_use]
    pub fn places(&self) -> Vec<Pos> {
        fn collect(expr: &Expr, positions: &mut Vec<Pos>) {
            expr.children().into_iter().for_each(|child| collect(child, positions));
            positions.push(expr.pos);
        }
        let mut positions = Vec::new();
        collect(self, &mut positions);
        positions
    }

    /// Returns all selectors in query order, including those inside range selectors.
    #[must_use]
    pub fn selectors(&self) -> Vec<&VectorSelector> {
        let mut selectors = Vec::new();
        self.walk(&mut |expr| match &expr.kind {
            ExprKind::VectorSelector(selector) => selectors.push(selector),
            ExprKind::MatrixSelector(matrix) => selectors.push(&matrix.selector),
            _ => {}
        });
        selectors
    }

    /// Returns the expression without its enclosing parentheses.
    #[must_use]
    pub fn without_parens(&self) -> &Self {
        let mut expr = self;
        while let ExprKind::Paren(inner) = &expr.kind {
            expr = inner;
        }
        expr
    }

    /// Returns whether the value is the same at every step. That is the case if every selector is pinned with
    /// `@` and no function depends on the evaluation time.
    #[must_use]
    pub fn is_step_invariant(&self) -> bool {
        match &self.kind {
            ExprKind::Number(_) | ExprKind::String(_) => true,
            ExprKind::VectorSelector(selector) => selector.at.is_some(),
            ExprKind::MatrixSelector(matrix) => matrix.selector.at.is_some(),
            ExprKind::Subquery(subquery) => subquery.at.is_some(),
            ExprKind::Remote(remote) => remote.fixed,
            ExprKind::Call(call) if uses_step_time(call) => false,
            _ => self.children().iter().all(|child| child.is_step_invariant()),
        }
    }
}

fn uses_step_time(call: &Call) -> bool {
    use Function as F;
    matches!(
        call.func,
        F::DaysInMonth
            | F::DayOfMonth
            | F::DayOfWeek
            | F::DayOfYear
            | F::Hour
            | F::Minute
            | F::Month
            | F::Year
            | F::PredictLinear
            | F::Time
            | F::Timestamp
            | F::StartTimestamp
            | F::Info
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parser::{ParserOptions, parse};

    #[track_caller]
    fn check_invariant(query: &str, expected: bool) {
        assert_eq!(parse(query, &ParserOptions::default()).unwrap().is_step_invariant(), expected, "{query}");
    }

    #[test]
    fn detects_step_invariant_expressions() {
        check_invariant("sum(rate(m[5m] @ 10)) + 2", true);
        check_invariant("m @ start() + m", false);
        check_invariant("sum_over_time(m[1h:1m] @ end())", true);
        check_invariant("timestamp(m @ 10)", false);
        check_invariant("time()", false);
        check_invariant("pi()", true);
    }

    #[test]
    fn node_numbers_map_to_positions() {
        let query = "sum by (a) ( rate(m [5m]) ) / -topk(3,n)";
        let expr = parse(query, &Default::default()).unwrap();
        let mut printed = parse(&expr.to_string(), &Default::default()).unwrap();
        let positions = expr.places();
        assert_eq!(printed.number_nodes() as usize, positions.len());
        let mut actual = Vec::new();
        printed.walk(&mut |node| actual.push(positions[node.pos.start as usize]));
        let mut expected = Vec::new();
        expr.walk(&mut |node| expected.push(node.pos));
        assert_eq!(actual, expected);
    }

    #[test]
    fn lists_selectors_in_query_order() {
        let expr =
            parse("topk(scalar(a), b) / rate(c[5m]) > max_over_time(d[1h:1m])", &Default::default()).unwrap();
        let names: Vec<_> = expr.selectors().iter().map(|selector| selector.name.clone()).collect();
        assert_eq!(names, ["a", "b", "c", "d"]);
        assert_eq!(expr.value_type(), ValueType::Vector);
    }
}
