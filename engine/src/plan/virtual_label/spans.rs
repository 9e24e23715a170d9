//! Removes a virtual resource attribute from trace fragments.
//!
//! The attribute is a constant within one source, so its value replaces it. Conditions that become constant
//! are evaluated here, which excludes the sources that cannot match and keeps roll-ups usable.

use tricord_fragment::FragmentBody;
use tricord_fragment::trace::{
    ComparisonOp, ConditionValue, SearchQuery, SpanCondition, SpanField, TraceqlSearch, TraceqlSeries,
    TraceqlValues,
};
use tricord_model::{MatchOp, Matcher};
use tricord_traceql::ast::{
    Attribute, Body, Expr, MetricFunction, Op, Scope, Series, Spans, SpansOp, Stage, StructuralResult,
};
use tricord_traceql::value::Value;
use tricord_traceql::{is_span_local, parse, parse_attribute};

use super::{LabeledSource, Labeling, SourceFragment, invalid_fragment, labeled};
use crate::error::Error;

/// Returns whether the result of a fragment depends on spans other than the matching ones, so that it differs
/// if a trace is split over several sources.
#[must_use]
pub fn needs_whole_traces(body: &FragmentBody) -> bool {
    let text = match body {
        FragmentBody::TraceSearch(query) => return query.min_trace_ns > 0 || query.max_trace_ns > 0,
        FragmentBody::Traceql(query) => &query.query,
        FragmentBody::TraceqlSeries(query) => &query.query,
        _ => return false,
    };
    match parse(text).map(|query| query.body) {
        Ok(Body::Spans(stages)) => !are_span_local(&stages),
        Ok(Body::Series(series)) => series.metrics().iter().any(|metric| {
            let is_local = |attribute: &Attribute| is_span_local(&Expr::Attribute(attribute.clone()));
            // A comparison counts the root's name and service.
            let is_comparison = matches!(metric.function, MetricFunction::Compare(_));
            is_comparison || !are_span_local(&metric.spans) || !metric.by.iter().all(is_local)
        }),
        Err(_) => false,
    }
}

fn are_span_local(stages: &[Stage]) -> bool {
    stages.iter().all(|stage| match stage {
        Stage::Spans(spans) => is_union_of_filters(spans),
        Stage::Aggregate(_) => false,
        Stage::Group(expr) => is_span_local(expr),
        Stage::Coalesce | Stage::Select(_) => true,
    })
}

fn is_union_of_filters(spans: &Spans) -> bool {
    match spans {
        Spans::Filter(expr) => is_span_local(expr),
        Spans::Pipeline(stages) => are_span_local(stages),
        Spans::Binary(op, left, right) => {
            *op == SpansOp::Or && is_union_of_filters(left) && is_union_of_filters(right)
        }
    }
}

pub(super) fn rewrite_condition_search(
    source: &LabeledSource,
    mut query: SearchQuery,
) -> Option<SourceFragment> {
    let is_on_label = |condition: &SpanCondition| {
        matches!(&condition.field, SpanField::Resource(name) | SpanField::Anywhere(name)
            if name == source.label.name)
    };
    let is_match = |condition: &SpanCondition| match (condition.op, &condition.value) {
        (ComparisonOp::Equal, ConditionValue::Text(text)) => *text == source.value,
        (ComparisonOp::Regex, ConditionValue::Text(text)) => matches_regex(&source.value, text) == Some(true),
        _ => false,
    };

    if query.conditions.iter().any(|condition| is_on_label(condition) && !is_match(condition)) {
        return None;
    }
    query.conditions.retain(|condition| !is_on_label(condition));
    labeled(FragmentBody::TraceSearch(query), Labeling::Unchanged)
}

pub(super) fn rewrite_search(
    source: &LabeledSource,
    mut query: TraceqlSearch,
) -> Result<Option<SourceFragment>, Error> {
    // Matching spans are returned with the attributes that the query refers to.
    let is_mentioned = query.query.contains(source.label.name);
    let labeling = match rewrite_text(source, &mut query.query)? {
        None => return Ok(None),
        Some(Labeling::Unchanged) if is_mentioned => Labeling::LabelSets,
        Some(labeling) => labeling,
    };
    Ok(labeled(FragmentBody::Traceql(query), labeling))
}

pub(super) fn rewrite_series(
    source: &LabeledSource,
    mut query: TraceqlSeries,
) -> Result<Option<SourceFragment>, Error> {
    let labeling = rewrite_text(source, &mut query.query)?;
    Ok(labeling.and_then(|labeling| labeled(FragmentBody::TraceqlSeries(query), labeling)))
}

pub(super) fn rewrite_values(
    source: &LabeledSource,
    mut query: TraceqlValues,
) -> Result<Option<SourceFragment>, Error> {
    if rewrite_text(source, &mut query.query)?.is_none() {
        return Ok(None);
    }
    let labeling = if query.attribute.is_empty() {
        Labeling::AttributeNames
    } else if parse_attribute(&query.attribute).is_ok_and(|attribute| is_label(source, &attribute)) {
        // Every span has a name, so one name is enough to show that the source has a matching span.
        (query.attribute, query.limit) = ("name".to_owned(), 1);
        Labeling::AttributeValue
    } else {
        Labeling::Unchanged
    };
    Ok(labeled(FragmentBody::TraceqlValues(query), labeling))
}

/// Rewrites a search or a query with one metrics function. Returns how its groups are labeled, or `None` if
/// no span of the source can match.
fn rewrite_text(source: &LabeledSource, text: &mut String) -> Result<Option<Labeling>, Error> {
    let mut labeling = Labeling::Unchanged;
    if !text.contains(source.label.name) && !is_comparison(text) {
        return Ok(Some(labeling));
    }

    let mut query = parse(text).map_err(invalid_fragment)?;
    let stages = match &mut query.body {
        Body::Spans(stages) => {
            let groups = find_label_groups(source, stages);
            if !groups.is_empty() {
                labeling = Labeling::SpansetGroups(groups);
            }
            stages
        }
        Body::Series(Series::Of(metric)) => {
            let positions: Vec<bool> =
                metric.by.iter().map(|attribute| is_label(source, attribute)).collect();
            if positions.contains(&true) {
                metric.by.retain(|attribute| !is_label(source, attribute));
                labeling = Labeling::SpanGroups(positions);
            }
            if let MetricFunction::Compare(compare) = &mut metric.function {
                substitute(source, &mut compare.selection);
                labeling = Labeling::Comparison;
            }
            &mut metric.spans
        }
        Body::Series(_) => return Err(invalid_fragment("expected a single metrics function")),
    };

    let may_match = rewrite_stages(source, stages);
    *text = query.to_string();
    Ok(may_match.then_some(labeling))
}

fn is_comparison(text: &str) -> bool {
    let Ok(Body::Series(Series::Of(metric))) = parse(text).map(|query| query.body) else { return false };
    matches!(metric.function, MetricFunction::Compare(_))
}

/// Returns the position and name of each spanset attribute that results from grouping by the label.
fn find_label_groups(source: &LabeledSource, stages: &[Stage]) -> Vec<(usize, String)> {
    // `coalesce()` removes the attributes of the stages before it.
    let first = stages.iter().rposition(|stage| matches!(stage, Stage::Coalesce)).unwrap_or(0);
    let with_attribute =
        stages[first..].iter().filter(|stage| matches!(stage, Stage::Aggregate(_) | Stage::Group(_)));

    let groups = with_attribute.enumerate().filter_map(|(position, stage)| match stage {
        Stage::Group(expr @ Expr::Attribute(attribute)) if is_label(source, attribute) => {
            Some((position, format!("by({expr})")))
        }
        _ => None,
    });
    groups.collect()
}

/// Returns whether the rewritten stages can match any span.
fn rewrite_stages(source: &LabeledSource, stages: &mut Vec<Stage>) -> bool {
    let mut may_match = true;
    stages.retain_mut(|stage| {
        match stage {
            Stage::Spans(spans) => may_match &= rewrite_spans(source, spans),
            Stage::Aggregate(aggregate) => aggregate.of.iter_mut().for_each(|expr| substitute(source, expr)),
            // The spans of one source form one group.
            Stage::Group(Expr::Attribute(attribute)) if is_label(source, attribute) => return false,
            Stage::Group(expr) => substitute(source, expr),
            Stage::Select(attributes) => {
                attributes.retain(|attribute| !is_label(source, attribute));
                return !attributes.is_empty();
            }
            Stage::Coalesce => {}
        }
        true
    });

    if stages.is_empty() {
        stages.push(Stage::Spans(Spans::Filter(Expr::Value(Value::Bool(true)))));
    }
    may_match
}

fn rewrite_spans(source: &LabeledSource, spans: &mut Spans) -> bool {
    match spans {
        Spans::Filter(expr) => {
            substitute(source, expr);
            as_bool(expr) != Some(false)
        }
        Spans::Pipeline(stages) => rewrite_stages(source, stages),
        Spans::Binary(op, left, right) => {
            let left = rewrite_spans(source, left);
            let right = rewrite_spans(source, right);
            match op {
                SpansOp::Or => left || right,
                SpansOp::Structure(_, StructuralResult::Not) => right,
                SpansOp::And | SpansOp::Structure(..) => left && right,
            }
        }
    }
}

/// Replaces the attribute with its value, and evaluates the conditions that become constant.
fn substitute(source: &LabeledSource, expr: &mut Expr) {
    let constant = |value: bool| Expr::Value(Value::Bool(value));
    let replacement = match expr {
        Expr::Value(_) => None,
        Expr::Attribute(attribute) => {
            is_label(source, attribute).then(|| Expr::Value(Value::Text(source.value.clone().into())))
        }
        Expr::Not(operand) => {
            substitute(source, operand);
            as_bool(operand).map(|value| constant(!value))
        }
        Expr::Exists(operand, exists) => {
            substitute(source, operand);
            matches!(**operand, Expr::Value(Value::Text(_))).then(|| constant(*exists))
        }
        Expr::Minus(operand) | Expr::OfOne(_, operand) => {
            substitute(source, operand);
            None
        }
        Expr::Binary(op, left, right) => {
            substitute(source, left);
            substitute(source, right);
            match (*op, as_bool(left), as_bool(right)) {
                (Op::And, Some(false), _) | (Op::And, _, Some(false)) => Some(constant(false)),
                (Op::Or, Some(true), _) | (Op::Or, _, Some(true)) => Some(constant(true)),
                (Op::And | Op::Or, Some(_), _) => Some((**right).clone()),
                (Op::And | Op::Or, _, Some(_)) => Some((**left).clone()),
                (op, ..) => compare_constants(op, left, right).map(constant),
            }
        }
    };

    if let Some(replacement) = replacement {
        *expr = replacement;
    }
}

fn compare_constants(op: Op, left: &Expr, right: &Expr) -> Option<bool> {
    let (Expr::Value(left), Expr::Value(right)) = (left, right) else { return None };
    match (op, left, right) {
        (Op::Regex | Op::NotRegex, Value::Text(text), Value::Text(pattern)) => {
            matches_regex(text, pattern).map(|is_match| is_match == (op == Op::Regex))
        }
        _ => op.is_comparison().then(|| left.holds(op, right)),
    }
}

/// Returns `None` if `pattern` is invalid.
fn matches_regex(text: &str, pattern: &str) -> Option<bool> {
    Some(Matcher::new("", MatchOp::Regex, pattern).ok()?.matches(text))
}

fn as_bool(expr: &Expr) -> Option<bool> {
    match expr {
        Expr::Value(Value::Bool(value)) => Some(*value),
        _ => None,
    }
}

fn is_label(source: &LabeledSource, attribute: &Attribute) -> bool {
    matches!(attribute, Attribute::Named(Scope::Resource | Scope::Any, name) if name == source.label.name)
}
