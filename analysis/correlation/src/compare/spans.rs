//! The TraceQL queries of a comparison.

use std::collections::BTreeSet;

use tricord_engine::Error;
use tricord_model::text::quote;
use tricord_traceql::ast::{Attribute, Body, Expr, Intrinsic, Op, Scope, Spans, Stage};
use tricord_traceql::metric::PartialSeries;
use tricord_traceql::referenced_attributes::stage_attributes;
use tricord_traceql::value::Value;

use super::counts::AttributeCounts;
use super::scoring::{Candidate, ValueSet, bucket_bounds};
use super::source::Population;
use crate::period::Period;
use crate::session::CorrelationSession;

/// Like the status message, these conventional attributes only restate that a span failed.
const STATUS_ATTRIBUTES: [&str; 5] = [
    "span.error.type",
    "span.http.response.status_code",
    "span.http.status_code",
    "span.rpc.grpc.status_code",
    "span.rpc.response.status_code",
];

/// Query hint that disables sampling weights, which would count one stored span many times and overstate the
/// significance.
const UNWEIGHTED: &str = "with(extrapolate=false)";

/// The parsed selection and scope of a span comparison.
pub(super) struct SpanSource {
    /// The stages of the selection before its final filter, each followed by a pipe.
    pipeline: String,
    /// The final filter of the selection.
    selection: Option<Expr>,
    scope: Option<Expr>,
    /// The attributes that the selection filters on.
    filtered: BTreeSet<String>,
}

impl SpanSource {
    pub(super) fn parse(selection: &str, scope: Option<&str>) -> Result<Self, Error> {
        let mut stages = parse_stages("selection", selection)?;
        let mut filtered: BTreeSet<String> = stage_attributes(&stages).iter().map(Attribute::label).collect();
        if filtered.contains(Intrinsic::Status.name()) {
            filtered.insert(Intrinsic::StatusMessage.name().to_owned());
            filtered.extend(STATUS_ATTRIBUTES.map(str::to_owned));
        }
        let filter = pop_filter(&mut stages);
        let pipeline: String = stages.iter().map(|stage| stage.to_string() + " | ").collect();
        // `stage_attributes` omits trace-level attributes, so search the query text for them.
        let printed = format!("{pipeline}{}", filter.as_ref().map(Expr::to_string).unwrap_or_default());
        let root_attributes = [Intrinsic::RootName, Intrinsic::RootService].map(Intrinsic::name);
        filtered
            .extend(root_attributes.into_iter().filter(|name| printed.contains(*name)).map(str::to_owned));

        let mut scope_stages = parse_stages("baseline", scope.unwrap_or("{}"))?;
        let scope = pop_filter(&mut scope_stages);
        if !scope_stages.is_empty() {
            return Err(Error::invalid_parameter(
                "baseline",
                "expected one span filter, such as { kind = server }",
            ));
        }
        Ok(Self { pipeline, selection: filter, scope, filtered })
    }

    pub(super) fn query(&self, population: Population, values: &[&Candidate]) -> String {
        let (pipeline, selection) = match population {
            Population::Selection => (self.pipeline.as_str(), self.selection.as_ref()),
            Population::Scope => ("", None),
        };
        let filters = self.scope.iter().chain(selection).map(|filter| format_operand(filter, Op::And));
        let conditions: Vec<String> = filters.chain(values.iter().copied().map(format_condition)).collect();
        if conditions.is_empty() {
            format!("{pipeline}{{}}")
        } else {
            format!("{pipeline}{{ {} }}", conditions.join(" && "))
        }
    }

    /// Returns a query that counts the values of both the selection and the baseline, or `None` if the selection
    /// is not a single filter, which `compare()` requires.
    pub(super) fn both_sides_query(&self) -> Option<String> {
        let scope = self.query(Population::Scope, &[]);
        let selection = self.query(Population::Selection, &[]);
        let query = format!("{scope} | compare({selection}) {UNWEIGHTED}");

        // The query repeats the scope, so it can exceed the parser's limits.
        (self.pipeline.is_empty() && tricord_traceql::parse(&query).is_ok()).then_some(query)
    }

    pub(super) fn is_filtered_on(&self, attribute: &str) -> bool {
        self.filtered.contains(attribute)
    }
}

fn parse_stages(parameter: &str, query: &str) -> Result<Vec<Stage>, Error> {
    match tricord_traceql::parse(query).map_err(|error| Error::invalid_parameter(parameter, error))?.body {
        Body::Spans(stages) => Ok(stages),
        Body::Series(_) => {
            Err(Error::invalid_parameter(parameter, "expected a span query, not a metrics query"))
        }
    }
}

/// Removes the last stage if it is a span filter. Returns its condition, unless it matches every span.
fn pop_filter(stages: &mut Vec<Stage>) -> Option<Expr> {
    match stages.pop()? {
        Stage::Spans(Spans::Filter(Expr::Value(Value::Bool(true)))) => None,
        Stage::Spans(Spans::Filter(filter)) => Some(filter),
        other => {
            stages.push(other);
            None
        }
    }
}

/// Converts the result of [`Attribute::label`] to TraceQL, which needs quotes in more cases.
fn format_attribute(label: &str) -> String {
    if tricord_traceql::parse_attribute(label).is_ok_and(|attribute| attribute.label() == label) {
        return label.to_owned();
    }
    let quoted = Scope::PREFIXES
        .into_iter()
        .find_map(|(_, prefix)| Some(format!("{prefix}{}", quote(label.strip_prefix(prefix)?))));
    quoted.unwrap_or_else(|| label.to_owned())
}

/// Formats an operand of `parent`, which is `&&` or `||`. Unlike `Display`, it adds no parentheses to comparisons.
fn format_operand(operand: &Expr, parent: Op) -> String {
    match operand {
        Expr::Binary(op @ (Op::And | Op::Or), left, right) => {
            let chain = format!("{} {op} {}", format_operand(left, *op), format_operand(right, *op));
            // Both operators have the same precedence.
            if *op == parent { chain } else { format!("({chain})") }
        }
        _ => operand.to_string(),
    }
}

/// Returns the condition that selects a value.
pub(super) fn format_condition(candidate: &Candidate) -> String {
    let attribute = format_attribute(&candidate.attribute);
    match &candidate.value {
        ValueSet::Exact(Value::Text(text)) => format!("{attribute} = {}", quote(text)),
        ValueSet::Exact(value) => format!("{attribute} = {value}"),
        ValueSet::Bucket(exponent) => {
            let (lower, upper) = bucket_bounds(*exponent);
            format!("{attribute} >= {lower} && {attribute} < {upper}")
        }
    }
}

pub(super) async fn count(
    session: &CorrelationSession<'_>,
    query: &str,
    period: Period,
) -> Result<u64, Error> {
    let query = format!("{query} | count_over_time() {UNWEIGHTED}");
    Ok(session.gather_span_states(query, period).await?.span_count())
}

pub(super) async fn count_values(
    session: &CorrelationSession<'_>,
    query: &str,
    period: Period,
) -> Result<AttributeCounts, Error> {
    let states = session.gather_span_states(format!("{query} | compare({{}}) {UNWEIGHTED}"), period).await?;
    Ok(to_attribute_counts(states))
}

/// Runs a [`SpanSource::both_sides_query`], and returns the counts of the selection and of the baseline.
pub(super) async fn count_both_sides(
    session: &CorrelationSession<'_>,
    query: String,
    period: Period,
) -> Result<(AttributeCounts, AttributeCounts), Error> {
    let (selection, baseline) = session.gather_span_states(query, period).await?.split_comparison();
    let selection = to_attribute_counts(selection);
    let baseline = to_attribute_counts(baseline);

    session.reserve(selection.memory_bytes() + baseline.memory_bytes())?;
    Ok((selection, baseline))
}

fn to_attribute_counts(states: PartialSeries) -> AttributeCounts {
    let mut counts = AttributeCounts::default();
    for (attribute, value, spans) in states.into_value_counts() {
        // Every span has a status.
        if attribute == Intrinsic::Status.name() {
            counts.total += spans;
        }
        match value {
            // TraceQL has no literal for these values.
            Value::Float(number) if !number.is_finite() => {}
            // A filter for 2 also matches 2.0.
            Value::Float(number) if number == number as i64 as f64 && number < i64::MAX as f64 => {
                counts.add(attribute, Value::Int(number as i64), spans);
            }
            value => counts.add(attribute, value, spans),
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(selection: &str, scope: Option<&str>, attribute: &str, value: ValueSet, expected: &str) {
        let candidate = Candidate {
            attribute: attribute.to_owned(),
            value,
            selection_count: 5,
            baseline_count: 0,
            score: 1.0,
        };
        let query = SpanSource::parse(selection, scope).unwrap().query(Population::Selection, &[&candidate]);
        assert_eq!(query, expected);
        tricord_traceql::parse(&query).unwrap();
    }

    #[test]
    fn queries_combine_scope_selection_and_value() {
        let text = || ValueSet::Exact(Value::text("x\"y"));
        let expected = r#"{ kind = server && status = error && span.a = "x\"y" }"#;
        check("{status=error}", Some("{kind=server}"), "span.a", text(), expected);
        check("{}", None, "span.a\"b", text(), r#"{ span."a\"b" = "x\"y" }"#);
        let expected = "{ kind = client } > { status = error } | { span.a >= 0.5 && span.a < 1 }";
        check("{kind=client} > {status=error}", None, "span.a", ValueSet::Bucket(-1), expected);
    }

    #[test]
    fn parentheses_remain_only_between_different_operators() {
        let (selection, scope) = ("{ .a = 1 || (.b = 2 && .c != nil) }", "{ (.d > 1) && (.e < 2) }");
        let expected = "{ .d > 1 && .e < 2 && (.a = 1 || (.b = 2 && .c != nil)) && span.f = 3 }";
        check(selection, Some(scope), "span.f", ValueSet::Exact(Value::Int(3)), expected);
    }

    #[test]
    fn one_query_counts_both_sides_of_a_single_filter() {
        let query = |selection: &str| SpanSource::parse(selection, None).unwrap().both_sides_query();

        let expected = "{} | compare({ status = error }) with(extrapolate=false)";
        assert_eq!(query("{status=error}").as_deref(), Some(expected));
        assert_eq!(query("{kind=client} > {status=error}"), None);
    }

    #[test]
    fn only_attributes_of_the_selection_are_filtered() {
        let selection = r#"{ status = error && .a = 1 && trace:rootName = "x" }"#;
        let source = SpanSource::parse(selection, Some("{ kind = server }")).unwrap();
        for attribute in ["status", "statusMessage", "span.a", "resource.a", "rootName"] {
            assert!(source.is_filtered_on(attribute), "{attribute}");
        }
        assert!(!source.is_filtered_on("kind") && !source.is_filtered_on("name"));
    }
}
