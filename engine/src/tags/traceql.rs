//! Rewrites the tags of a TraceQL query to resource attributes.
//!
//! A comparison with a tag becomes a condition on the mapping's key attributes and, if the tag changes, on
//! the span's start time. `by(resource.tag_x)` becomes a grouping by the key attributes, whose states the
//! engine merges before it computes averages and quantiles.

mod condition;

use std::ops::Range;
use std::sync::Arc;

use tricord_model::{Labels, MatchOp, Matcher, TagInterval, TagMapping};
use tricord_traceql::ast::{Attribute, Body, Expr, Metric, MetricFunction, Op, Scope, Spans, Stage};
use tricord_traceql::metric::PartialSeries;
use tricord_traceql::value::Value;

use crate::error::Error;
use condition::{and, build_condition, negate, resource_attribute};

/// Maximum number of `by` attributes that a data node accepts.
const MAX_GROUP_ATTRIBUTES: usize = 5;
/// Maximum number of intervals of one resource when grouping by a tag. Each needs a separate scan.
const MAX_GROUPED_INTERVALS: usize = 32;
/// The group value of a span that lacks an attribute.
const MISSING_GROUP_VALUE: &str = "nil";

/// One of the queries whose states together make up the result of a metrics function.
pub(crate) struct MetricScan {
    /// The query for the data nodes, without tags.
    pub(crate) metric: Metric,
    /// The mapping and the index of the interval of each resource that this scan covers. `None` if the query
    /// does not group by a tag.
    interval: Option<(Arc<TagMapping>, usize)>,
}

impl MetricScan {
    /// Converts the states of this scan to the groups of `original`.
    pub(crate) fn regroup(&self, original: &Metric, states: PartialSeries) -> PartialSeries {
        let Some((tags, interval)) = &self.interval else { return states };
        let value_of = |key: &[Value<'static>], attribute: &Attribute| {
            let position = self.metric.by.iter().position(|scanned| scanned == attribute);
            position.and_then(|position| key.get(position)).cloned().unwrap_or(Value::Nil)
        };

        states.regroup(self.metric.by.len(), |key| {
            let mut resource = Labels::empty().to_builder();
            for name in &tags.key_labels {
                if let Value::Text(text) = value_of(key, &resource_attribute(name))
                    && text != MISSING_GROUP_VALUE
                {
                    resource.set(name, &text);
                }
            }

            let values = tags.timeline(&resource.finish()).get(*interval).map(|interval| &interval.values);
            let group_value = |attribute: &Attribute| match tag_index(tags, attribute) {
                Some(index) => Value::Text(
                    values.and_then(|values| values.get(index)).cloned().unwrap_or_default().into(),
                ),
                None => value_of(key, attribute),
            };
            original.by.iter().map(group_value).collect()
        })
    }
}

/// Returns the scans for a metrics function. If it groups by a tag, scan number `n` covers the `n`th interval
/// of every resource, so the number of scans does not grow with the number of resources that change.
///
/// # Errors
/// [`Error::BadData`] if the query uses a tag in an unsupported way.
pub(crate) fn plan_scans(metric: &Metric, tags: Option<&Arc<TagMapping>>) -> Result<Vec<MetricScan>, Error> {
    let mut metric = metric.clone();
    let Some(tags) = tags else { return Ok(vec![MetricScan { metric, interval: None }]) };

    let group_count = metric.by.len();
    metric.by.retain(|attribute| tag_index(tags, attribute).is_none());
    let is_grouped_by_tag = metric.by.len() < group_count;
    rewrite_metric(&mut metric, tags)?;
    if !is_grouped_by_tag {
        check_size(&metric.to_string())?;
        return Ok(vec![MetricScan { metric, interval: None }]);
    }

    for attribute in tags.key_labels.iter().map(|name| resource_attribute(name)) {
        if !metric.by.contains(&attribute) {
            metric.by.push(attribute);
        }
    }
    if metric.by.len() > MAX_GROUP_ATTRIBUTES {
        return Err(Error::BadData(format!(
            "by() accepts at most {MAX_GROUP_ATTRIBUTES} attributes, and grouping by these tags needs {}; \
             group by fewer attributes",
            tags.key_labels.join(", ")
        )));
    }

    let scan_count = tags.timelines.values().map(Vec::len).max().unwrap_or(1);
    if scan_count > MAX_GROUPED_INTERVALS {
        return Err(Error::BadData(format!(
            "the tags of a resource have {scan_count} validity intervals in the time range, but by() supports \
             at most {MAX_GROUPED_INTERVALS}; query a shorter range"
        )));
    }

    let build_scan = |interval: usize| -> Result<MetricScan, Error> {
        let mut metric = metric.clone();
        if scan_count > 1 {
            add_filter(&mut metric.spans, interval_condition(tags, interval));
        }
        check_size(&metric.to_string())?;
        Ok(MetricScan { metric, interval: Some((tags.clone(), interval)) })
    };
    (0..scan_count).map(build_scan).collect()
}

/// Rewrites the tag comparisons of a search, or of a query with one metrics function that does not group by
/// tags.
///
/// # Errors
/// Same as [`plan_scans`].
pub(crate) fn rewrite_query(text: &str, tags: &TagMapping) -> Result<String, Error> {
    let mut query = tricord_traceql::parse(text).map_err(|error| Error::BadData(error.to_string()))?;
    match &mut query.body {
        Body::Spans(stages) => rewrite_stages(stages, tags)?,
        Body::Series(tricord_traceql::ast::Series::Of(metric)) => rewrite_metric(metric, tags)?,
        Body::Series(_) => return Err(Error::BadData("expected a single metrics function".to_owned())),
    }
    let rewritten = query.to_string();
    check_size(&rewritten)?;
    Ok(rewritten)
}

/// Fails if the data nodes would reject a rewritten query.
fn check_size(rewritten: &str) -> Result<(), Error> {
    tricord_traceql::parse(rewritten).map(drop).map_err(|error| {
        Error::BadData(format!(
            "the tags expand to too many conditions on resource attributes ({error}); query a shorter range, \
             or use a table with fewer key columns"
        ))
    })
}

/// Returns the index of the tag that `attribute` refers to as `resource.tag_x`.
fn tag_index(tags: &TagMapping, attribute: &Attribute) -> Option<usize> {
    let Attribute::Named(Scope::Resource, name) = attribute else { return None };
    tags.names.iter().position(|tag| tag == name)
}

fn time_range(interval: &TagInterval) -> Range<i64> {
    interval.from_ms..interval.to_ms
}

/// Returns the condition for the spans in the interval `index` of their resource. Spans of resources without
/// tags belong to the first interval.
fn interval_condition(tags: &TagMapping, index: usize) -> Expr {
    if index > 0 {
        return build_condition(tags, |timeline| timeline.get(index).map(time_range).into_iter().collect());
    }
    let after_first = |second: &TagInterval| second.from_ms..i64::MAX;
    negate(build_condition(tags, |timeline| timeline.get(1).map(after_first).into_iter().collect()))
}

fn add_filter(stages: &mut Vec<Stage>, condition: Expr) {
    match stages.as_mut_slice() {
        // A single filter can be evaluated without reading complete traces.
        [Stage::Spans(Spans::Filter(filter))] => *filter = and(filter.clone(), condition),
        _ => stages.push(Stage::Spans(Spans::Filter(condition))),
    }
}

fn rewrite_metric(metric: &mut Metric, tags: &TagMapping) -> Result<(), Error> {
    rewrite_stages(&mut metric.spans, tags)?;
    metric.by.iter().try_for_each(|attribute| reject_tag(attribute, tags))?;
    match &mut metric.function {
        MetricFunction::Rate | MetricFunction::CountOverTime => Ok(()),
        MetricFunction::SumOverTime(measured)
        | MetricFunction::AvgOverTime(measured)
        | MetricFunction::MinOverTime(measured)
        | MetricFunction::MaxOverTime(measured)
        | MetricFunction::QuantileOverTime(measured, _)
        | MetricFunction::HistogramOverTime(measured) => reject_tag(measured, tags),
        MetricFunction::Compare(compare) => rewrite_expr(&mut compare.selection, tags),
    }
}

fn rewrite_stages(stages: &mut [Stage], tags: &TagMapping) -> Result<(), Error> {
    stages.iter_mut().try_for_each(|stage| match stage {
        Stage::Spans(spans) => rewrite_spans(spans, tags),
        Stage::Aggregate(aggregate) => aggregate.of.iter_mut().try_for_each(|expr| rewrite_expr(expr, tags)),
        Stage::Group(expr) => rewrite_expr(expr, tags),
        Stage::Select(attributes) => attributes.iter().try_for_each(|attribute| reject_tag(attribute, tags)),
        Stage::Coalesce => Ok(()),
    })
}

fn rewrite_spans(spans: &mut Spans, tags: &TagMapping) -> Result<(), Error> {
    match spans {
        Spans::Filter(expr) => rewrite_expr(expr, tags),
        Spans::Pipeline(stages) => rewrite_stages(stages, tags),
        Spans::Binary(_, left, right) => rewrite_spans(left, tags).and_then(|()| rewrite_spans(right, tags)),
    }
}

fn rewrite_expr(expr: &mut Expr, tags: &TagMapping) -> Result<(), Error> {
    if let Some((index, matcher)) = parse_comparison(expr, tags) {
        // The catalog may not know every resource without tags, so those are selected by exclusion.
        let is_negated = matcher.matches_empty();
        let is_listed = |interval: &&TagInterval| {
            interval.values.get(index).is_some_and(|value| matcher.matches(value) != is_negated)
        };
        let listed =
            build_condition(tags, |timeline| timeline.iter().filter(is_listed).map(time_range).collect());
        *expr = if is_negated { negate(listed) } else { listed };
        return Ok(());
    }

    match expr {
        Expr::Value(_) => Ok(()),
        Expr::Attribute(attribute) => reject_tag(attribute, tags),
        Expr::Not(operand) | Expr::Minus(operand) | Expr::Exists(operand, _) | Expr::OfOne(_, operand) => {
            rewrite_expr(operand, tags)
        }
        Expr::Binary(_, left, right) => rewrite_expr(left, tags).and_then(|()| rewrite_expr(right, tags)),
    }
}

/// If `expr` compares a tag with a string or `nil`, returns the tag's index and the equivalent matcher.
fn parse_comparison(expr: &Expr, tags: &TagMapping) -> Option<(usize, Matcher)> {
    let (operand, op, text) = match expr {
        Expr::Exists(operand, exists) => (&**operand, if *exists { Op::NotEqual } else { Op::Equal }, ""),
        Expr::Binary(op, left, right) => match (&**left, &**right) {
            (operand, Expr::Value(Value::Text(text))) => (operand, *op, &**text),
            (Expr::Value(Value::Text(text)), operand) if matches!(op, Op::Equal | Op::NotEqual) => {
                (operand, *op, &**text)
            }
            _ => return None,
        },
        _ => return None,
    };
    let Expr::Attribute(attribute) = operand else { return None };

    let op = match op {
        Op::Equal => MatchOp::Equal,
        Op::NotEqual => MatchOp::NotEqual,
        Op::Regex => MatchOp::Regex,
        Op::NotRegex => MatchOp::NotRegex,
        _ => return None,
    };

    let index = tag_index(tags, attribute)?;
    Some((index, Matcher::new(&tags.names[index], op, text).ok()?))
}

/// Fails if `attribute` can refer to a tag.
fn reject_tag(attribute: &Attribute, tags: &TagMapping) -> Result<(), Error> {
    match attribute {
        Attribute::OfParent(inner) => reject_tag(inner, tags),
        Attribute::Named(Scope::Resource | Scope::Any, name) if tags.is_tag(name) => {
            Err(Error::BadData(format!(
                "unsupported use of the tag {name}; compare resource.{name} with a string using =, !=, =~ or !~, \
             or use it in the by() of a metrics function"
            )))
        }
        _ => Ok(()),
    }
}
