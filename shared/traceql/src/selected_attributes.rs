//! Determines which span attributes a search response includes: those that the query references.

use tricord_model::AnchoredPattern;

use crate::ast::{Attribute, Expr, Intrinsic, Op, Scope, Spans as SpansExpr, SpansOp, Stage};
use crate::spans::{AttributeValues, SpanSource, TraceTree};
use crate::value::Value;

/// The attributes that a search response includes for each span.
#[derive(Clone, Debug, Default)]
pub struct SelectedAttributes {
    attributes: Vec<(Attribute, ValueSelection)>,
}

/// Selects the values of an attribute to include.
#[derive(Clone, Debug)]
enum ValueSelection {
    All,
    /// Only the values that satisfy at least one predicate.
    Any(Vec<ValuePredicate>),
}

#[derive(Clone, Debug)]
enum ValuePredicate {
    Compare(Op, Value<'static>),
    /// A regex match. The flag is true for a negated match.
    Regex(AnchoredPattern, bool),
}

impl ValuePredicate {
    fn new(op: Op, literal: &Value<'static>) -> Option<Self> {
        Some(match (op, literal) {
            (Op::Regex | Op::NotRegex, Value::Text(pattern)) => {
                Self::Regex(AnchoredPattern::new(pattern).ok()?, op == Op::NotRegex)
            }
            _ => Self::Compare(op, literal.clone()),
        })
    }

    fn matches(&self, value: &Value<'_>) -> bool {
        match (self, value) {
            (Self::Compare(op, literal), _) => value.holds(*op, literal),
            (Self::Regex(regex, negated), Value::Text(text)) => regex.is_match(text) != *negated,
            (Self::Regex(..), _) => false,
        }
    }
}

impl SelectedAttributes {
    /// Collects the attributes that the stages reference.
    #[must_use]
    pub fn new(stages: &[Stage]) -> Self {
        let mut selected = Self::default();
        selected.add_stages(stages);
        selected
    }

    fn add_stages(&mut self, stages: &[Stage]) {
        for stage in stages {
            match stage {
                Stage::Spans(spans) => self.add_spans(spans),
                Stage::Aggregate(aggregate) => aggregate.of.iter().for_each(|operand| self.add_expr(operand)),
                Stage::Group(operand) => self.add_expr(operand),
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
                // Clients rebuild the tree from `nestedSetParent`. If the query references it, return it for
                // every span, not only for the spans that satisfy a condition on it.
                let parent = Attribute::Intrinsic(Intrinsic::NestedSetParent);
                if matches!(op, SpansOp::Structure(..))
                    && self.attributes.iter().any(|(existing, _)| *existing == parent)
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
            Expr::Not(operand)
            | Expr::Minus(operand)
            | Expr::Exists(operand, true)
            | Expr::OfOne(_, operand) => self.add_expr(operand),
            Expr::Binary(op, left, right) => match (&**left, &**right) {
                (Expr::Attribute(attribute), Expr::Value(value)) if op.is_comparison() => {
                    self.add(attribute, ValuePredicate::new(*op, value));
                }
                (Expr::Value(value), Expr::Attribute(attribute)) if op.is_comparison() => {
                    self.add(attribute, ValuePredicate::new(op.mirrored(), value));
                }
                (left, right) if matches!(op, Op::And | Op::Or) => {
                    self.add_expr(left);
                    self.add_expr(right);
                }
                (left, right) => {
                    self.add_operands(left);
                    self.add_operands(right);
                }
            },
        }
    }

    /// Adds every attribute in a computed expression, without restricting its values.
    fn add_operands(&mut self, expr: &Expr) {
        match expr {
            Expr::Value(_) => {}
            Expr::Attribute(attribute) => self.add(attribute, None),
            Expr::Not(operand)
            | Expr::Minus(operand)
            | Expr::Exists(operand, _)
            | Expr::OfOne(_, operand) => self.add_operands(operand),
            Expr::Binary(_, left, right) => {
                self.add_operands(left);
                self.add_operands(right);
            }
        }
    }

    fn add(&mut self, attribute: &Attribute, predicate: Option<ValuePredicate>) {
        let has_dedicated_field = matches!(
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
        if has_dedicated_field {
            return;
        }
        if let (Attribute::Named(Scope::Any, name), None) = (attribute, &predicate) {
            self.add(&Attribute::Named(Scope::Span, name.clone()), None);
            return self.add(&Attribute::Named(Scope::Resource, name.clone()), None);
        }
        let existing = self.attributes.iter_mut().find(|(existing, _)| existing == attribute);
        match (existing.map(|(_, selection)| selection), predicate) {
            (Some(selection), None) => *selection = ValueSelection::All,
            (Some(ValueSelection::Any(predicates)), Some(predicate)) => predicates.push(predicate),
            (Some(ValueSelection::All), Some(_)) => {}
            (None, predicate) => {
                let selection =
                    predicate.map_or(ValueSelection::All, |predicate| ValueSelection::Any(vec![predicate]));
                self.attributes.push((attribute.clone(), selection));
            }
        }
    }

    /// Iterates over the attributes to return for a span, with their selected values.
    pub fn values_for_span<'a>(
        &'a self,
        spans: &'a dyn SpanSource,
        tree: &'a TraceTree<'a>,
        span: usize,
    ) -> impl Iterator<Item = (&'a Attribute, AttributeValues<'a>)> {
        self.attributes.iter().filter_map(move |(attribute, selection)| {
            let select_values = |mut values: AttributeValues<'a>| {
                if let ValueSelection::Any(predicates) = selection {
                    values.items.retain(|value| predicates.iter().any(|predicate| predicate.matches(value)));
                }
                (!values.items.is_empty()).then_some((attribute, values))
            };
            match (attribute, attribute.of_many()) {
                _ if attribute.is_of_trace() => select_values(tree.attribute_values(span, attribute)),
                (_, None) => select_values(spans.values(span, attribute, 0)),
                (_, Some(scope)) if spans.member_count(span, scope) == 0 => match selection {
                    ValueSelection::All => select_values(attribute.missing_value().into()),
                    ValueSelection::Any(_) => None,
                },
                // If several events or links have a selected value, use the last one.
                (_, Some(scope)) => (0..spans.member_count(span, scope))
                    .rev()
                    .find_map(|member| select_values(spans.values(span, attribute, member))),
            }
        })
    }
}
