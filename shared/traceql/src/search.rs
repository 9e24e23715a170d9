//! Runs a spanset pipeline on one trace and returns the matching spansets.

mod narrow;

use std::collections::BTreeMap;

use crate::ast::{
    Aggregate, Expr, Function, Op, Relation, Spans as SpansExpr, SpansOp, Stage, StructuralResult,
};
use crate::columns::SpanColumns;
use crate::filter::{SpanFilter, nontrivial_local_condition, span_or_parent_condition};
use crate::spans::{AttributeValues, SpanSource, TraceTree};
use crate::value::Value;
use narrow::narrow_by_steps;
use tricord_series::ExactSum;

/// A compiled spanset pipeline.
#[derive(Clone, Debug)]
pub struct SpansetPipeline {
    steps: Vec<PipelineStep>,
    /// A span-local condition that at least one span of every matching trace satisfies.
    required_filter: Option<SpanFilter>,
    is_span_local: bool,
}

#[derive(Clone, Debug)]
enum PipelineStep {
    Spans(SpansetNode),
    Aggregate(Aggregate, Option<SpanFilter>),
    /// The `by()` expression, its attribute name in responses, and the group value for spans for which it has
    /// no value.
    Group(SpanFilter, String, Value<'static>),
    Coalesce,
}

#[derive(Clone, Debug)]
enum SpansetNode {
    Filter(SpanFilter),
    Pipeline(Vec<PipelineStep>),
    Binary(SpansOp, Box<Self>, Box<Self>),
}

/// A set of spans from one trace, with the attributes that the pipeline computed for it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Spanset {
    /// The indexes of the spans in the trace, in ascending order.
    pub spans: Vec<u32>,
    /// The results of stages such as `count()` and `by(…)`.
    pub attributes: Vec<(String, AttributeValues<'static>)>,
}

impl SpansetPipeline {
    /// Compiles the stages of a query.
    #[must_use]
    pub fn new(stages: &[Stage]) -> Self {
        Self {
            steps: compile_steps(stages),
            required_filter: trace_condition(stages).as_ref().map(SpanFilter::new),
            is_span_local: local_filter(stages).is_some(),
        }
    }

    /// Returns a span-local condition that at least one span of every matching trace satisfies, if there is
    /// one.
    #[must_use]
    pub fn required_filter(&self) -> Option<&SpanFilter> {
        self.required_filter.as_ref()
    }

    /// Returns whether the pipeline selects exactly the spans that pass [`SpansetPipeline::required_filter`].
    #[must_use]
    pub fn is_span_local(&self) -> bool {
        self.is_span_local
    }

    /// Returns a superset of the rows that the pipeline selects, so that it need not run on the traces without any.
    /// `rows` has all rows of some traces. The result is valid for those that are complete.
    ///
    /// # Errors
    /// Fails if a column cannot be read.
    pub fn narrow_rows<C: SpanColumns>(&self, columns: &C, rows: Vec<u32>) -> Result<Vec<u32>, C::Error> {
        narrow_by_steps(&self.steps, columns, rows)
    }

    /// Runs the pipeline on a trace. The returned spansets are never empty.
    #[must_use]
    pub fn run(&self, spans: &dyn SpanSource, tree: &TraceTree<'_>) -> Vec<Spanset> {
        let all = Spanset { spans: (0..spans.span_count() as u32).collect(), attributes: Vec::new() };
        run_steps(&self.steps, vec![all], spans, tree)
    }
}

/// Returns the filter expression if the pipeline, apart from `select()`, is a single span-local filter.
#[must_use]
pub fn local_filter(stages: &[Stage]) -> Option<&Expr> {
    let mut stages = stages.iter().filter(|stage| !matches!(stage, Stage::Select(_)));
    match (stages.next(), stages.next()) {
        (Some(Stage::Spans(SpansExpr::Filter(expr))), None) if crate::filter::is_span_local(expr) => {
            Some(expr)
        }
        _ => None,
    }
}

/// Returns a span-local condition that at least one span of every matching trace satisfies, if there is one.
#[must_use]
pub fn trace_condition(stages: &[Stage]) -> Option<Expr> {
    condition_from_stages(stages, span_or_parent_condition)
}

/// Like [`trace_condition`], but does not derive conditions from `parent.` attributes.
#[must_use]
pub fn span_condition(stages: &[Stage]) -> Option<Expr> {
    condition_from_stages(stages, nontrivial_local_condition)
}

/// Extracts a span-local condition from a filter expression.
type ConditionExtractor = fn(&Expr) -> Option<Expr>;

fn condition_from_stages(stages: &[Stage], extract: ConditionExtractor) -> Option<Expr> {
    stages.iter().find_map(|stage| match stage {
        Stage::Spans(spans) => condition_from_spans(spans, extract),
        _ => None,
    })
}

fn condition_from_spans(spans: &SpansExpr, extract: ConditionExtractor) -> Option<Expr> {
    match spans {
        SpansExpr::Filter(expr) => extract(expr),
        SpansExpr::Pipeline(stages) => condition_from_stages(stages, extract),
        SpansExpr::Binary(SpansOp::Or, left, right) => Some(Expr::Binary(
            Op::Or,
            Box::new(condition_from_spans(left, extract)?),
            Box::new(condition_from_spans(right, extract)?),
        )),
        SpansExpr::Binary(SpansOp::Structure(_, StructuralResult::Not), _, right) => {
            condition_from_spans(right, extract)
        }
        SpansExpr::Binary(_, left, right) => {
            condition_from_spans(right, extract).or_else(|| condition_from_spans(left, extract))
        }
    }
}

fn compile_steps(stages: &[Stage]) -> Vec<PipelineStep> {
    let step = |stage: &Stage| match stage {
        Stage::Spans(spans) => Some(PipelineStep::Spans(compile_spans(spans))),
        Stage::Aggregate(aggregate) => {
            Some(PipelineStep::Aggregate(aggregate.clone(), aggregate.of.as_ref().map(SpanFilter::new)))
        }
        Stage::Group(expr) => {
            let missing_value = match expr {
                Expr::Attribute(attribute) => attribute.missing_group_value(),
                _ => Value::text("nil"),
            };
            Some(PipelineStep::Group(SpanFilter::new(expr), format!("by({expr})"), missing_value))
        }
        Stage::Coalesce => Some(PipelineStep::Coalesce),
        Stage::Select(_) => None,
    };
    stages.iter().filter_map(step).collect()
}

fn compile_spans(spans: &SpansExpr) -> SpansetNode {
    match spans {
        SpansExpr::Filter(expr) => SpansetNode::Filter(SpanFilter::new(expr)),
        SpansExpr::Pipeline(stages) => SpansetNode::Pipeline(compile_steps(stages)),
        SpansExpr::Binary(op, left, right) => {
            SpansetNode::Binary(*op, Box::new(compile_spans(left)), Box::new(compile_spans(right)))
        }
    }
}

fn run_steps(
    steps: &[PipelineStep],
    mut sets: Vec<Spanset>,
    spans: &dyn SpanSource,
    tree: &TraceTree<'_>,
) -> Vec<Spanset> {
    for step in steps {
        match step {
            PipelineStep::Spans(node) => {
                sets.iter_mut().for_each(|set| set.spans = select_spans(node, &set.spans, spans, tree));
                sets.retain(|set| !set.spans.is_empty());
            }
            PipelineStep::Aggregate(aggregate, expr) => sets.retain_mut(|set| {
                let Some(value) = compute_aggregate(aggregate, expr.as_ref(), &set.spans, spans, tree) else {
                    return false;
                };
                let is_match = value.holds(aggregate.op, &aggregate.with);
                set.attributes.push((aggregate.name(), value.into()));
                is_match
            }),
            PipelineStep::Group(expr, name, missing_value) => {
                sets = sets
                    .into_iter()
                    .flat_map(|set| split_by_value(set, (expr, name, missing_value), spans, tree))
                    .collect()
            }
            PipelineStep::Coalesce => sets = vec![Spanset { spans: union(sets), attributes: Vec::new() }],
        }
        if sets.iter().all(|set| set.spans.is_empty()) {
            return Vec::new();
        }
    }
    sets
}

/// Returns the sorted, distinct spans of several spansets.
fn union(sets: Vec<Spanset>) -> Vec<u32> {
    let mut all: Vec<u32> = sets.into_iter().flat_map(|set| set.spans).collect();
    all.sort_unstable();
    all.dedup();
    all
}

/// Returns the candidates that a spanset expression selects.
fn select_spans(
    node: &SpansetNode,
    candidates: &[u32],
    spans: &dyn SpanSource,
    tree: &TraceTree<'_>,
) -> Vec<u32> {
    let union_of = |left: Vec<u32>, right: Vec<u32>| {
        union([left, right].map(|spans| Spanset { spans, attributes: Vec::new() }).into())
    };
    let (op, left, right) = match node {
        SpansetNode::Filter(filter) => {
            return candidates
                .iter()
                .copied()
                .filter(|span| filter.matches(spans, tree, *span as usize))
                .collect();
        }
        SpansetNode::Pipeline(steps) => {
            let set = Spanset { spans: candidates.to_vec(), attributes: Vec::new() };
            return union(run_steps(steps, vec![set], spans, tree));
        }
        SpansetNode::Binary(op, left, right) => {
            (*op, select_spans(left, candidates, spans, tree), select_spans(right, candidates, spans, tree))
        }
    };
    match op {
        SpansOp::And if left.is_empty() || right.is_empty() => Vec::new(),
        SpansOp::And | SpansOp::Or => union_of(left, right),
        SpansOp::Structure(_, StructuralResult::Not) if left.is_empty() || right.is_empty() => right,
        SpansOp::Structure(..) if left.is_empty() || right.is_empty() => Vec::new(),
        SpansOp::Structure(relation, StructuralResult::Right) => {
            tree.structure().filter_related(&right, relation, &left)
        }
        SpansOp::Structure(relation, StructuralResult::Both) => {
            let inverse = match relation {
                Relation::Child => Relation::Parent,
                Relation::Parent => Relation::Child,
                Relation::Descendant => Relation::Ancestor,
                Relation::Ancestor => Relation::Descendant,
                Relation::Sibling => Relation::Sibling,
            };
            union_of(
                tree.structure().filter_related(&right, relation, &left),
                tree.structure().filter_related(&left, inverse, &right),
            )
        }
        SpansOp::Structure(relation, StructuralResult::Not) => {
            let related = tree.structure().filter_related(&right, relation, &left);
            right.into_iter().filter(|span| related.binary_search(span).is_err()).collect()
        }
    }
}

/// Computes an aggregate over a spanset. Returns `None` if no span has a numeric value.
fn compute_aggregate(
    aggregate: &Aggregate,
    expr: Option<&SpanFilter>,
    set: &[u32],
    spans: &dyn SpanSource,
    tree: &TraceTree<'_>,
) -> Option<Value<'static>> {
    let Some(expr) = expr else { return Some(Value::Int(set.len() as i64)) };
    let (mut count, mut is_duration, mut is_integer) = (0, false, true);
    let (mut sum, mut min, mut max) = (ExactSum::default(), f64::INFINITY, f64::NEG_INFINITY);
    for span in set {
        let values = expr.evaluate(spans, Some(tree), *span as usize);
        let [value] = values.items.as_slice() else { continue };
        let Some(number) = value.number() else { continue };
        count += 1;
        is_duration |= matches!(value, Value::Duration(_));
        is_integer &= !matches!(value, Value::Float(_));
        sum.add(number);
        (min, max) = (min.min(number), max.max(number));
    }
    if count == 0 {
        return None;
    }
    let number = match aggregate.function {
        Function::Count => count as f64,
        Function::Sum => sum.value(),
        Function::Avg => sum.value() / count as f64,
        Function::Min => min,
        Function::Max => max,
    };
    Some(match () {
        () if is_duration => Value::Duration(number as i64),
        () if is_integer && aggregate.function != Function::Avg => Value::Int(number as i64),
        () => Value::Float(number),
    })
}

/// Splits a spanset by the value of an expression.
fn split_by_value(
    set: Spanset,
    (expr, name, missing_value): (&SpanFilter, &str, &Value<'static>),
    spans: &dyn SpanSource,
    tree: &TraceTree<'_>,
) -> Vec<Spanset> {
    let mut groups: BTreeMap<Vec<Value<'static>>, (AttributeValues<'static>, Vec<u32>)> = BTreeMap::new();
    for span in set.spans {
        let mut values = expr.evaluate(spans, Some(tree), span as usize).into_owned();
        if values.items.is_empty() {
            values = missing_value.clone().into();
        } else if !values.is_list {
            // If the span has several events or links, group by the first value.
            values.items.truncate(1);
        }
        groups.entry(values.items.to_vec()).or_insert_with(|| (values, Vec::new())).1.push(span);
    }
    let group = |(values, spans)| {
        let mut attributes = set.attributes.clone();
        attributes.push((name.to_owned(), values));
        Spanset { spans, attributes }
    };
    groups.into_values().map(group).collect()
}
