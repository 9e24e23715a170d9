//! Determines which span attributes a search response includes: those that the query references.

use regex_automata::meta::Regex;
use tricord_model::compile_anchored;

use crate::ast::{Attribute, Expr, Intrinsic, Op, Scope, Spans as SpansExpr, SpansOp, Stage};
use crate::spans::{Spans, Tree, Values};
use crate::value::Value;

/// The attributes that a search response includes for each span.
#[derive(Clone, Debug, Default)]
pub struct Shown {
    attributes: Vec<(Attribute, Condition)>,
}

/// Selects the values of an attribute to include.
#[derive(Clone, Debug)]
enum Condition {
    All,
    /// Only the values that satisfy at least one predicate.
    Any(Vec<Test>),
}

#[derive(Clone, Debug)]
enum Test {
    Compare(Op, Value<'static>),
    /// A regex match. The flag is true for a negated match.
    Regex(Regex, bool),
}

impl Test {
    fn new(op: Op, with: &Value<'static>) -> Option<Self> {
        Some(match (op, with) {
            (Op::Regex | Op::NotRegex, Value::Text(pattern)) => {
                Self::Regex(compile_anchored(pattern).ok()?, op == Op::NotRegex)
            }
            _ => Self::Compare(op, with.clone()),
        })
    }

    fn holds(&self, value: &Value<'_>) -> bool {
        match (self, value) {
            (Self::Compare(op, with), _) => value.holds(*op, with),
            (Self::Regex(regex, negated), Value::Text(text)) => regex.is_match(text.as_bytes()) != *negated,
            (Self::Regex(..), _) => false,
        }
    }
}

impl Shown {
    /// Collects the attributes that the stages reference.
    #[must_use]
    pub fn new(stages: &[Stage]) -> Self {
        let mut shown = Self::default();
        shown.add_stages(stages);
        shown
    }

    fn add_stages(&mut self, stages: &[Stage]) {
        for stage in stages {
            match stage {
                Stage::Spans(spans) => self.add_spans(spans),
                Stage::Aggregate(aggregate) => aggregate.of.iter().for_each(|of| self.add_expr(of)),
                Stage::Group(of) => self.add_expr(of),
                Stage::Coalesce => {}
                Stage::Select(attributes) => {
                    attributes.iter().for_each(|attribute| self.add(attribute, None))
                }
            }
        }
    }

    fn add_spans(&mut self, spans: &SpansExpr) {
        match spans {
            SpansExpr::Filter(expr) => self.add_expr(expr),
            SpansExpr::Pipeline(stages) => self.add_stages(stages),
            SpansExpr::Binary(op, left, right) => {
                self.add_spans(left);
                self.add_spans(right);
                // Clients rebuild the tree from `nestedSetParent`, so spans on both sides of the operator
                // return it.
                let parent = Attribute::Intrinsic(Intrinsic::NestedSetParent);
                if matches!(op, SpansOp::Structure(..))
                    && self.attributes.iter().any(|(known, _)| *known == parent)
                {
                    self.add(&parent, None);
                }
            }
        }
    }

    fn add_expr(&mut self, expr: &Expr) {
        match expr {
            Expr::Value(_) => {}
            Expr::Attribute(attribute) => self.add(attribute, None),
            // An attribute that must be absent has no value to return.
            Expr::Exists(_, false) => {}
            Expr::Not(of) | Expr::Minus(of) | Expr::Exists(of, true) | Expr::OfOne(_, of) => {
                self.add_expr(of)
            }
            Expr::Binary(op, left, right) => match (&**left, &**right) {
                (Expr::Attribute(attribute), Expr::Value(value)) if op.is_comparison() => {
                    self.add(attribute, Test::new(*op, value));
                }
                (Expr::Value(value), Expr::Attribute(attribute)) if op.is_comparison() => {
                    self.add(attribute, Test::new(op.mirrored(), value));
                }
                (left, right) if matches!(op, Op::And | Op::Or) => {
                    self.add_expr(left);
                    self.add_expr(right);
                }
                (left, right) => {
                    self.add_all(left);
                    self.add_all(right);
                }
            },
        }
    }

    /// Adds every attribute in a computed expression, without restricting its values.
    fn add_all(&mut self, expr: &Expr) {
        match expr {
            Expr::Value(_) => {}
            Expr::Attribute(attribute) => self.add(attribute, None),
            Expr::Not(of) | Expr::Minus(of) | Expr::Exists(of, _) | Expr::OfOne(_, of) => self.add_all(of),
            Expr::Binary(_, left, right) => {
                self.add_all(left);
                self.add_all(right);
            }
        }
    }

    fn add(&mut self, attribute: &Attribute, test: Option<Test>) {
        let is_told_elsewhere = matches!(
            attribute,
            Attribute::Intrinsic(
                Intrinsic::Duration
                    | Intrinsic::TraceDuration
                    | Intrinsic::RootName
                    | Intrinsic::RootService
                    | Intrinsic::TraceId
                    | Intrinsic::SpanId
            )
        );
        if is_told_elsewhere {
            return;
        }
        if let (Attribute::Named(Scope::Any, name), None) = (attribute, &test) {
            self.add(&Attribute::Named(Scope::Span, name.clone()), None);
            return self.add(&Attribute::Named(Scope::Resource, name.clone()), None);
        }
        let known = self.attributes.iter_mut().find(|(known, _)| known == attribute);
        match (known.map(|(_, condition)| condition), test) {
            (Some(condition), None) => *condition = Condition::All,
            (Some(Condition::Any(tests)), Some(test)) => tests.push(test),
            (Some(Condition::All), Some(_)) => {}
            (None, test) => {
                let condition = test.map_or(Condition::All, |test| Condition::Any(vec![test]));
                self.attributes.push((attribute.clone(), condition));
            }
        }
    }

    /// Iterates over the attributes to return for a span, with their selected values.
    pub fn of<'a>(
        &'a self,
        spans: &'a dyn Spans,
        tree: &'a Tree,
        span: usize,
    ) -> impl Iterator<Item = (&'a Attribute, Values<'a>)> {
        self.attributes.iter().filter_map(move |(attribute, condition)| {
            let kept = |mut values: Values<'a>| {
                if let Condition::Any(tests) = condition {
                    values.items.retain(|value| tests.iter().any(|test| test.holds(value)));
                }
                (!values.items.is_empty()).then_some((attribute, values))
            };
            match (attribute, attribute.of_many()) {
                _ if attribute.is_of_trace() => kept(tree.value(spans, span, attribute)),
                (_, None) => kept(spans.values(span, attribute, 0)),
                (_, Some(scope)) if spans.members(span, scope) == 0 => match condition {
                    Condition::All => kept(attribute.of_none().into()),
                    Condition::Any(_) => None,
                },
                // If several events or links have a selected value, use the last one.
                (_, Some(scope)) => (0..spans.members(span, scope))
                    .rev()
                    .find_map(|member| kept(spans.values(span, attribute, member))),
            }
        })
    }
}
