//! Collects the span attributes that a query references. If the complete spans do not fit in memory, a data
//! node keeps only these attributes.

use std::collections::BTreeSet;

use crate::ast::{Attribute, Expr, Metric, MetricFunction, Scope, Spans, Stage};

/// Returns the attributes that the stages reference, excluding those computed from the entire trace.
#[must_use]
pub fn of_stages(stages: &[Stage]) -> BTreeSet<Attribute> {
    let mut asked = BTreeSet::new();
    add_stages(stages, &mut asked);
    asked
}

/// Returns the attributes that a metrics query references, or `None` if it needs all attributes, as
/// `compare()` does.
#[must_use]
pub fn of_metric(metric: &Metric) -> Option<BTreeSet<Attribute>> {
    let mut asked = of_stages(&metric.spans);
    metric.by.iter().for_each(|attribute| add(attribute, &mut asked));
    match &metric.function {
        MetricFunction::Rate | MetricFunction::CountOverTime => {}
        MetricFunction::SumOverTime(of)
        | MetricFunction::AvgOverTime(of)
        | MetricFunction::MinOverTime(of)
        | MetricFunction::MaxOverTime(of)
        | MetricFunction::QuantileOverTime(of, _)
        | MetricFunction::HistogramOverTime(of) => add(of, &mut asked),
        MetricFunction::Compare(_) => return None,
    }
    Some(asked)
}

fn add(attribute: &Attribute, asked: &mut BTreeSet<Attribute>) {
    match attribute {
        Attribute::OfParent(of) => add(of, asked),
        Attribute::Named(Scope::Any, name) => {
            // Responses include the scope in which an unscoped attribute was found.
            asked.extend([Scope::Span, Scope::Resource].map(|scope| Attribute::Named(scope, name.clone())));
        }
        _ => {}
    }
    if !attribute.is_of_trace() {
        asked.insert(attribute.clone());
    }
}

fn add_stages(stages: &[Stage], asked: &mut BTreeSet<Attribute>) {
    for stage in stages {
        match stage {
            Stage::Spans(spans) => add_spans(spans, asked),
            Stage::Aggregate(aggregate) => aggregate.of.iter().for_each(|of| add_expr(of, asked)),
            Stage::Group(of) => add_expr(of, asked),
            Stage::Coalesce => {}
            Stage::Select(attributes) => attributes.iter().for_each(|attribute| add(attribute, asked)),
        }
    }
}

fn add_spans(spans: &Spans, asked: &mut BTreeSet<Attribute>) {
    match spans {
        Spans::Filter(expr) => add_expr(expr, asked),
        Spans::Pipeline(stages) => add_stages(stages, asked),
        Spans::Binary(_, left, right) => {
            add_spans(left, asked);
            add_spans(right, asked);
        }
    }
}

fn add_expr(expr: &Expr, asked: &mut BTreeSet<Attribute>) {
    match expr {
        Expr::Value(_) => {}
        Expr::Attribute(attribute) => add(attribute, asked),
        Expr::Not(of) | Expr::Minus(of) | Expr::Exists(of, _) | Expr::OfOne(_, of) => add_expr(of, asked),
        Expr::Binary(_, left, right) => {
            add_expr(left, asked);
            add_expr(right, asked);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ast::{Body, Series};

    fn asked(text: &str) -> Option<Vec<String>> {
        let asked = match crate::parse(text).unwrap().body {
            Body::Spans(stages) => Some(of_stages(&stages)),
            Body::Series(Series::Of(metric)) => of_metric(&metric),
            Body::Series(_) => None,
        };
        asked.map(|asked| asked.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn whatever_a_query_names_is_asked() {
        let check = |text: &str, expected: &[&str]| {
            assert_eq!(asked(text).unwrap(), expected, "{text}");
        };
        check("{ name = \"a\" && traceDuration > 1s } >> { !(event.b = 1) }", &["name", "event.b"]);
        check("{ .a = nil }", &[".a", "span.a", "resource.a"]);
        check("({} | avg(span.a + 1) > 2) || {} | by(kind) | select(status)", &["status", "kind", "span.a"]);
        check("{ parent.span.a = 1 }", &["span.a"]);
        check("{} | sum_over_time(span.b) by(resource.a)", &["span.b", "resource.a"]);
        assert_eq!(asked("{} | compare({ .a = 1 })"), None);
    }
}
