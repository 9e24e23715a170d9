//! Runs a spanset pipeline on one trace and returns the matching spansets.

use std::collections::BTreeMap;

use crate::ast::{Aggregate, Expr, Form, Function, Op, Relation, Spans as SpansExpr, SpansOp, Stage};
use crate::filter::{Filter, own_part, part_of_one};
use crate::spans::{Spans, Tree, Values};
use crate::value::Value;
use tricord_promql::aggregate::ExactSum;

/// A compiled spanset pipeline.
#[derive(Clone, Debug)]
pub struct Pipeline {
    steps: Vec<Step>,
    /// A span-local condition that at least one span of every matching trace satisfies.
    required: Option<Filter>,
}

#[derive(Clone, Debug)]
enum Step {
    Spans(Node),
    Aggregate(Aggregate, Option<Filter>),
    /// The `by()` expression, its attribute name in responses, and the group value for spans for which it has
    /// no value.
    Group(Filter, String, Value<'static>),
    Coalesce,
}

#[derive(Clone, Debug)]
enum Node {
    Filter(Filter),
    Pipeline(Vec<Step>),
    Binary(SpansOp, Box<Self>, Box<Self>),
}

/// A set of spans from one trace, with the attributes that the pipeline computed for it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Set {
    /// The indexes of the spans in the trace, in ascending order.
    pub spans: Vec<u32>,
    /// The results of stages such as `count()` and `by(…)`.
    pub attributes: Vec<(String, Values<'static>)>,
}

impl Pipeline {
    /// Compiles the stages of a query.
    #[must_use]
    pub fn new(stages: &[Stage]) -> Self {
        Self { steps: steps(stages), required: required(stages).as_ref().map(Filter::new) }
    }

    /// Returns whether the span satisfies the required filter, which makes its trace a candidate.
    #[must_use]
    pub fn may_match(&self, spans: &dyn Spans, span: usize) -> bool {
        self.required.as_ref().is_none_or(|required| required.holds_alone(spans, span))
    }

    /// Returns a span-local condition that at least one span of every matching trace satisfies, if there is
    /// one.
    #[must_use]
    pub fn required(&self) -> Option<&Filter> {
        self.required.as_ref()
    }

    /// Runs the pipeline on a trace. The returned spansets are never empty.
    #[must_use]
    pub fn run(&self, spans: &dyn Spans, tree: &Tree) -> Vec<Set> {
        let all = Set { spans: (0..spans.count() as u32).collect(), attributes: Vec::new() };
        run(&self.steps, vec![all], spans, tree)
    }
}

/// Returns the filter expression if the pipeline, apart from `select()`, is a single span-local filter.
#[must_use]
pub fn local_filter(stages: &[Stage]) -> Option<&Expr> {
    let mut stages = stages.iter().filter(|stage| !matches!(stage, Stage::Select(_)));
    match (stages.next(), stages.next()) {
        (Some(Stage::Spans(SpansExpr::Filter(expr))), None) if crate::filter::is_local(expr) => Some(expr),
        _ => None,
    }
}

/// Returns a span-local condition that at least one span of every matching trace satisfies, if there is one.
#[must_use]
pub fn required(stages: &[Stage]) -> Option<Expr> {
    of_stages(stages, part_of_one)
}

/// Like [`trace_condition`], but does not derive conditions from `parent.` attributes.
#[must_use]
pub fn required_of_each(stages: &[Stage]) -> Option<Expr> {
    of_stages(stages, own_part)
}

/// Extracts a span-local condition from a filter expression.
type PartOf = fn(&Expr) -> Option<Expr>;

fn of_stages(stages: &[Stage], part: PartOf) -> Option<Expr> {
    stages.iter().find_map(|stage| match stage {
        Stage::Spans(spans) => of_spans(spans, part),
        _ => None,
    })
}

fn of_spans(spans: &SpansExpr, part: PartOf) -> Option<Expr> {
    match spans {
        SpansExpr::Filter(expr) => part(expr),
        SpansExpr::Pipeline(stages) => of_stages(stages, part),
        SpansExpr::Binary(SpansOp::Or, left, right) => {
            Some(Expr::Binary(Op::Or, Box::new(of_spans(left, part)?), Box::new(of_spans(right, part)?)))
        }
        SpansExpr::Binary(SpansOp::Structure(_, Form::Not), _, right) => of_spans(right, part),
        SpansExpr::Binary(_, left, right) => of_spans(right, part).or_else(|| of_spans(left, part)),
    }
}

fn steps(stages: &[Stage]) -> Vec<Step> {
    let step = |stage: &Stage| match stage {
        Stage::Spans(spans) => Some(Step::Spans(node(spans))),
        Stage::Aggregate(aggregate) => {
            Some(Step::Aggregate(aggregate.clone(), aggregate.of.as_ref().map(Filter::new)))
        }
        Stage::Group(of) => {
            let none = match of {
                Expr::Attribute(attribute) => attribute.of_none_as_text(),
                _ => Value::text("nil"),
            };
            Some(Step::Group(Filter::new(of), format!("by({of})"), none))
        }
        Stage::Coalesce => Some(Step::Coalesce),
        Stage::Select(_) => None,
    };
    stages.iter().filter_map(step).collect()
}

fn node(spans: &SpansExpr) -> Node {
    match spans {
        SpansExpr::Filter(expr) => Node::Filter(Filter::new(expr)),
        SpansExpr::Pipeline(stages) => Node::Pipeline(steps(stages)),
        SpansExpr::Binary(op, left, right) => Node::Binary(*op, Box::new(node(left)), Box::new(node(right))),
    }
}

fn run(steps: &[Step], mut sets: Vec<Set>, spans: &dyn Spans, tree: &Tree) -> Vec<Set> {
    for step in steps {
        match step {
            Step::Spans(node) => {
                sets.iter_mut().for_each(|set| set.spans = chosen(node, &set.spans, spans, tree));
                sets.retain(|set| !set.spans.is_empty());
            }
            Step::Aggregate(aggregate, of) => sets.retain_mut(|set| {
                let Some(value) = computed(aggregate, of.as_ref(), &set.spans, spans, tree) else {
                    return false;
                };
                let holds = value.holds(aggregate.op, &aggregate.with);
                set.attributes.push((aggregate.name(), value.into()));
                holds
            }),
            Step::Group(of, name, none) => {
                sets = sets.into_iter().flat_map(|set| groups(set, (of, name, none), spans, tree)).collect()
            }
            Step::Coalesce => sets = vec![Set { spans: united(sets), attributes: Vec::new() }],
        }
        if sets.iter().all(|set| set.spans.is_empty()) {
            return Vec::new();
        }
    }
    sets
}

/// Returns the sorted, distinct spans of several spansets.
fn united(sets: Vec<Set>) -> Vec<u32> {
    let mut all: Vec<u32> = sets.into_iter().flat_map(|set| set.spans).collect();
    all.sort_unstable();
    all.dedup();
    all
}

/// Returns the candidates that a spanset expression selects.
fn chosen(node: &Node, among: &[u32], spans: &dyn Spans, tree: &Tree) -> Vec<u32> {
    let either = |left: Vec<u32>, right: Vec<u32>| {
        united([left, right].map(|spans| Set { spans, attributes: Vec::new() }).into())
    };
    let (op, left, right) = match node {
        Node::Filter(filter) => {
            return among.iter().copied().filter(|span| filter.holds(spans, tree, *span as usize)).collect();
        }
        Node::Pipeline(steps) => {
            let set = Set { spans: among.to_vec(), attributes: Vec::new() };
            return united(run(steps, vec![set], spans, tree));
        }
        Node::Binary(op, left, right) => {
            (*op, chosen(left, among, spans, tree), chosen(right, among, spans, tree))
        }
    };
    match op {
        SpansOp::And if left.is_empty() || right.is_empty() => Vec::new(),
        SpansOp::And | SpansOp::Or => either(left, right),
        SpansOp::Structure(relation, Form::Right) => tree.related(&right, relation, &left),
        SpansOp::Structure(relation, Form::Both) => {
            let back = match relation {
                Relation::Child => Relation::Parent,
                Relation::Parent => Relation::Child,
                Relation::Descendant => Relation::Ancestor,
                Relation::Ancestor => Relation::Descendant,
                Relation::Sibling => Relation::Sibling,
            };
            either(tree.related(&right, relation, &left), tree.related(&left, back, &right))
        }
        SpansOp::Structure(relation, Form::Not) => {
            let related = tree.related(&right, relation, &left);
            right.into_iter().filter(|span| related.binary_search(span).is_err()).collect()
        }
    }
}

/// Computes an aggregate over a spanset. Returns `None` if no span has a numeric value.
fn computed(
    aggregate: &Aggregate,
    of: Option<&Filter>,
    set: &[u32],
    spans: &dyn Spans,
    tree: &Tree,
) -> Option<Value<'static>> {
    let Some(of) = of else { return Some(Value::Int(set.len() as i64)) };
    let (mut count, mut is_time, mut is_whole) = (0, false, true);
    let (mut sum, mut least, mut greatest) = (ExactSum::default(), f64::INFINITY, f64::NEG_INFINITY);
    for span in set {
        let values = of.value(spans, Some(tree), *span as usize);
        let [value] = values.items.as_slice() else { continue };
        let Some(number) = value.number() else { continue };
        count += 1;
        is_time |= matches!(value, Value::Duration(_));
        is_whole &= !matches!(value, Value::Float(_));
        sum.add(number);
        (least, greatest) = (least.min(number), greatest.max(number));
    }
    if count == 0 {
        return None;
    }
    let number = match aggregate.function {
        Function::Count => count as f64,
        Function::Sum => sum.value(),
        Function::Avg => sum.value() / count as f64,
        Function::Min => least,
        Function::Max => greatest,
    };
    Some(match () {
        () if is_time => Value::Duration(number as i64),
        () if is_whole && aggregate.function != Function::Avg => Value::Int(number as i64),
        () => Value::Float(number),
    })
}

/// Splits a spanset by the value of an expression.
fn groups(
    set: Set,
    (of, name, none): (&Filter, &str, &Value<'static>),
    spans: &dyn Spans,
    tree: &Tree,
) -> Vec<Set> {
    let mut groups: BTreeMap<Vec<Value<'static>>, (Values<'static>, Vec<u32>)> = BTreeMap::new();
    for span in set.spans {
        let mut values = of.value(spans, Some(tree), span as usize).into_owned();
        if values.items.is_empty() {
            values = none.clone().into();
        } else if !values.is_list {
            // If the span has several events or links, group by the first value.
            values.items.truncate(1);
        }
        groups.entry(values.items.to_vec()).or_insert_with(|| (values, Vec::new())).1.push(span);
    }
    let group = |(values, spans)| {
        let mut attributes = set.attributes.clone();
        attributes.push((name.to_owned(), values));
        Set { spans, attributes }
    };
    groups.into_values().map(group).collect()
}
