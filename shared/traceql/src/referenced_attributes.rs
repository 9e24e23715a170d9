//! Collects the span attributes that a query references. If the complete spans do not fit in memory, a data
//! node keeps only these attributes.

use std::collections::BTreeSet;

use crate::ast::{Attribute, Expr, Metric, MetricFunction, Scope, Spans, Stage};

/// Returns the attributes that the stages reference, excluding those computed from the entire trace.
#[must_use]
pub fn stage_attributes(stages: &[Stage]) -> BTreeSet<Attribute> {
    let mut referenced = BTreeSet::new();
    add_stages(stages, &mut referenced);
    referenced
}

/// Returns the attributes that a metrics query references, or `None` if it needs all attributes, as
/// `compare()` does.
#[must_use]
pub fn metric_attributes(metric: &Metric) -> Option<BTreeSet<Attribute>> {
    let mut referenced = stage_attributes(&metric.spans);
    metric.by.iter().for_each(|attribute| add_attribute(attribute, &mut referenced));
    match &metric.function {
        MetricFunction::Rate | MetricFunction::CountOverTime => {}
        MetricFunction::SumOverTime(operand)
        | MetricFunction::AvgOverTime(operand)
        | MetricFunction::MinOverTime(operand)
        | MetricFunction::MaxOverTime(operand)
        | MetricFunction::QuantileOverTime(operand, _)
        | MetricFunction::HistogramOverTime(operand) => add_attribute(operand, &mut referenced),
        MetricFunction::Compare(_) => return None,
    }
    Some(referenced)
}

fn add_attribute(attribute: &Attribute, referenced: &mut BTreeSet<Attribute>) {
    match attribute {
        Attribute::OfParent(operand) => add_attribute(operand, referenced),
        Attribute::Named(Scope::Any, name) => {
            // Responses include the scope in which an unscoped attribute was found.
            referenced
                .extend([Scope::Span, Scope::Resource].map(|scope| Attribute::Named(scope, name.clone())));
        }
        _ => {}
    }
    if !attribute.is_of_trace() {
        referenced.insert(attribute.clone());
    }
}

fn add_stages(stages: &[Stage], referenced: &mut BTreeSet<Attribute>) {
    for stage in stages {
        match stage {
            Stage::Spans(spans) => add_spans(spans, referenced),
            Stage::Aggregate(aggregate) => {
                aggregate.of.iter().for_each(|operand| add_expr(operand, referenced))
            }
            Stage::Group(operand) => add_expr(operand, referenced),
            Stage::Coalesce => {}
            Stage::Select(attributes) => {
                attributes.iter().for_each(|attribute| add_attribute(attribute, referenced))
            }
        }
    }
}

fn add_spans(spans: &Spans, referenced: &mut BTreeSet<Attribute>) {
    match spans {
        Spans::Filter(expr) => add_expr(expr, referenced),
        Spans::Pipeline(stages) => add_stages(stages, referenced),
        Spans::Binary(_, left, right) => {
            add_spans(left, referenced);
            add_spans(right, referenced);
        }
    }
}

fn add_expr(expr: &Expr, referenced: &mut BTreeSet<Attribute>) {
    match expr {
        Expr::Value(_) => {}
        Expr::Attribute(attribute) => add_attribute(attribute, referenced),
        Expr::Not(operand) | Expr::Minus(operand) | Expr::Exists(operand, _) | Expr::OfOne(_, operand) => {
            add_expr(operand, referenced)
        }
        Expr::Binary(_, left, right) => {
            add_expr(left, referenced);
            add_expr(right, referenced);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ast::{Body, Series};

    fn attributes_of(text: &str) -> Option<Vec<String>> {
        let referenced = match crate::parse(text).unwrap().body {
            Body::Spans(stages) => Some(stage_attributes(&stages)),
            Body::Series(Series::Of(metric)) => metric_attributes(&metric),
            Body::Series(_) => None,
        };
        referenced.map(|referenced| referenced.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn collects_all_referenced_attributes() {
        let check = |text: &str, expected: &[&str]| {
            assert_eq!(attributes_of(text).unwrap(), expected, "{text}");
        };
        check("{ name = \"a\" && traceDuration > 1s } >> { !(event.b = 1) }", &["name", "event.b"]);
        check("{ .a = nil }", &[".a", "span.a", "resource.a"]);
        check("({} | avg(span.a + 1) > 2) || {} | by(kind) | select(status)", &["status", "kind", "span.a"]);
        check("{ parent.span.a = 1 }", &["span.a"]);
        check("{} | sum_over_time(span.b) by(resource.a)", &["span.b", "resource.a"]);
        assert_eq!(attributes_of("{} | compare({ .a = 1 })"), None);
    }
}
