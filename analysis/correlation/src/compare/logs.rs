//! The LogQL queries of a comparison.
//!
//! The main query counts the lines by their whole label set. A label with many values would make it return
//! one series per line. Such labels are therefore identified first, from a sample of lines, and are counted
//! separately or not at all.

mod filters;

use std::collections::BTreeSet;

use tricord_engine::Error;
use tricord_logql::ast::{Expr, LogExpr, Stage};
use tricord_logql::metric::MetricSeries;
use tricord_model::text::quote;
use tricord_model::{MatchOp, Matcher};
use tricord_traceql::value::Value;

use super::counts::{AttributeCounts, ValueCounts, is_nearly_unique};
use super::scoring::{Candidate, ValueSet, bucket_bounds};
use super::source::Population;
use crate::period::Period;
use crate::session::CorrelationSession;
use filters::SelectionFilters;

const SAMPLE_SLICES: i64 = 4;
const SAMPLE_LINES_PER_SLICE: u32 = 250;
/// A label with more than this many values in the sampled lines is dropped from the main query. It may be
/// counted separately.
const MAX_SAMPLE_VALUES: usize = 100;
const MAX_SEPARATE_LABELS: usize = 10;
/// Labels that are dropped before counting. A metric query fails on a line that has them, while a log query
/// returns the line.
const ERROR_LABELS: &str = "__error__, __error_details__";
/// ID labels that the main query always drops. Several lines share each ID, so the values would not look
/// unique in a sample.
const ID_LABELS: [&str; 2] = ["span_id", "trace_id"];

/// The parsed selection and scope of a log comparison.
pub(super) struct LogSource {
    selection: LogExpr,
    scope: LogExpr,
    filters: SelectionFilters,
    /// The labels that the main query drops.
    dropped: BTreeSet<String>,
    /// The dropped labels that have their own query.
    separate: Vec<String>,
}

impl LogSource {
    pub(super) fn parse(
        selection: &str,
        scope: Option<&str>,
        has_baseline_period: bool,
    ) -> Result<Self, Error> {
        let LogExpr { mut matchers, mut stages } = parse_log_query("selection", selection)?;
        let mut scope = match scope {
            Some(scope) => parse_log_query("baseline", scope)?,
            None if has_baseline_period || stages.iter().any(is_filter) => {
                LogExpr { matchers: matchers.clone(), stages: Vec::new() }
            }
            // The selection includes every line of its streams, so the baseline must come from other streams.
            None => LogExpr { matchers: widen_selector(&matchers)?, stages: Vec::new() },
        };
        matchers.retain(|matcher| !scope.matchers.contains(matcher));
        let shared_stages = stages.iter().zip(&scope.stages).take_while(|(a, b)| a == b).count();
        let stages = stages.split_off(shared_stages);
        let filters = SelectionFilters::new(&matchers, &stages);
        let selection = LogExpr {
            matchers: [scope.matchers.clone(), matchers].concat(),
            stages: [scope.stages.clone(), stages.clone()].concat(),
        };
        // The baseline needs the labels that the selection parses.
        scope.stages.extend(stages.into_iter().filter(|stage| !is_filter(stage)));
        Ok(Self {
            selection,
            scope,
            filters,
            dropped: ID_LABELS.map(str::to_owned).into(),
            separate: Vec::new(),
        })
    }

    /// Finds the labels with too many values for the main query.
    pub(super) async fn sample_labels(
        &mut self,
        session: &CorrelationSession<'_>,
        period: Period,
        baseline_period: Period,
    ) -> Result<(), Error> {
        let selection = sample(session, &self.selection.to_string(), period).await?;
        let scope = sample(session, &self.scope.to_string(), baseline_period).await?;
        for (name, values) in selection.attributes.iter().chain(&scope.attributes) {
            if values.len() <= MAX_SAMPLE_VALUES || !is_queryable(name) || !self.dropped.insert(name.clone())
            {
                continue;
            }
            let selected = selection.attributes.get(name);
            if selected.is_none_or(|values| is_nearly_unique(values.len(), values.values().sum())) {
                continue;
            }
            if self.separate.len() < MAX_SEPARATE_LABELS {
                self.separate.push(name.clone());
            } else {
                session.warn(format!(
                    "skipped label {name:?}: more than {MAX_SEPARATE_LABELS} labels have many values"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn query(&self, population: Population, values: &[&Candidate]) -> String {
        let mut query = match population {
            Population::Selection => self.selection.to_string(),
            Population::Scope => self.scope.to_string(),
        };
        for candidate in values.iter().copied() {
            query.push_str(" | ");
            query.push_str(&format_condition(candidate));
        }
        query
    }

    pub(super) fn is_filtered_on(&self, label: &str, selected_values: &ValueCounts) -> bool {
        self.filters.contains(label, selected_values)
    }

    pub(super) async fn count_values(
        &self,
        session: &CorrelationSession<'_>,
        query: &str,
        period: Period,
    ) -> Result<AttributeCounts, Error> {
        let query = format!("{query} | drop {ERROR_LABELS}");
        let dropped = self.dropped.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        let main_query = format!("count_over_time({query}, {dropped} [{}ms])", period.duration_ms());
        let mut series = session.evaluate_logql(&main_query, period).await?;
        let mut counts = AttributeCounts { total: series.iter().map(line_count).sum(), ..Default::default() };
        for label in &self.separate {
            let result = session.count_lines(&query, label, period).await;
            match session.skip_over_limit(&format!("label {label:?}"), result)? {
                Some(by_label) => series.extend(by_label),
                None => counts.uncounted.extend([label.clone()]),
            }
        }
        for series in series {
            let lines = line_count(&series);
            for (name, value) in series.labels {
                counts.add(name, Value::Text(value.into()), lines);
            }
        }
        counts.attributes.retain(|name, _| is_queryable(name));
        Ok(counts)
    }
}

pub(super) async fn count(
    session: &CorrelationSession<'_>,
    query: &str,
    period: Period,
) -> Result<u64, Error> {
    let query = format!("sum(count_over_time({query} | drop {ERROR_LABELS} [{}ms]))", period.duration_ms());
    Ok(session.evaluate_logql(&query, period).await?.iter().map(line_count).sum())
}

/// Returns the label filter that selects a value, without the leading pipe.
pub(super) fn format_condition(candidate: &Candidate) -> String {
    let Candidate { attribute, value, .. } = candidate;
    match value {
        ValueSet::Exact(_) => format!("{attribute}={}", quote(&value.to_string())),
        ValueSet::Bucket(exponent) => {
            let (lower, upper) = bucket_bounds(*exponent);
            format!("{attribute}>={lower} and {attribute}<{upper}")
        }
    }
}

fn line_count(series: &MetricSeries) -> u64 {
    series.points.iter().map(|(_, lines)| *lines as u64).sum()
}

fn parse_log_query(parameter: &str, query: &str) -> Result<LogExpr, Error> {
    match tricord_logql::parse(query).map_err(|error| Error::invalid_parameter(parameter, error))? {
        Expr::Log(log) => Ok(log),
        Expr::Metric(_) => {
            Err(Error::invalid_parameter(parameter, "expected a log query, not a metric query"))
        }
    }
}

fn is_filter(stage: &Stage) -> bool {
    matches!(stage, Stage::Line(_) | Stage::Label(_))
}

/// Returns whether a query can refer to a label. It cannot if the name is a LogQL keyword.
fn is_queryable(label: &str) -> bool {
    label.chars().all(|c| c.is_alphanumeric() || c == '_')
        && tricord_logql::parse(&format!("{{a=\"b\"}} | {label}=\"c\" | drop {label}")).is_ok()
}

/// Returns a selector for all streams that have a certain label, with any value. That label is the first one
/// that `matchers` require to be non-empty.
fn widen_selector(matchers: &[Matcher]) -> Result<Vec<Matcher>, Error> {
    let required = matchers.iter().filter(|matcher| !matcher.matches_empty()).take(1);
    let widened = required.map(|matcher| Matcher::new(&matcher.name, MatchOp::Regex, ".+"));
    widened.collect::<Result<_, _>>().map_err(|error| Error::Internal(error.to_string()))
}

/// Counts the labels of a few lines from each part of `period`.
async fn sample(
    session: &CorrelationSession<'_>,
    query: &str,
    period: Period,
) -> Result<AttributeCounts, Error> {
    let mut counts = AttributeCounts::default();
    let slices: Vec<Period> = period.slices(SAMPLE_SLICES).collect();
    for slice in slices {
        let (result, _memory) = session.query_lines(query, slice, SAMPLE_LINES_PER_SLICE).await?;
        for labels in result.lines.iter().filter_map(|line| result.labels.get(line.labels_index as usize)) {
            for (name, value) in labels.stream.iter().chain(&labels.metadata).chain(&labels.parsed) {
                counts.add(name.clone(), Value::Text(value.clone().into()), 1);
            }
        }
    }
    Ok(counts)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(selection: &str, scope: Option<&str>, expected: [&str; 2]) {
        let source = LogSource::parse(selection, scope, false).unwrap();
        assert_eq!([Population::Selection, Population::Scope].map(|side| source.query(side, &[])), expected);
    }

    #[test]
    fn scope_has_the_parsers_of_the_selection_without_its_filters() {
        let selection = r#"{a="1"} |= "x" | json | b="2""#;
        check(selection, None, [selection, r#"{a="1"} | json"#]);
        check(selection, Some(r#"{a="1"} |= "x""#), [selection, r#"{a="1"} |= "x" | json"#]);
        check(r#"{a="1"} | json"#, Some(r#"{c="3"}"#), [r#"{c="3", a="1"} | json"#, r#"{c="3"} | json"#]);
    }

    #[test]
    fn range_is_one_label_filter() {
        let candidate = Candidate {
            attribute: "size".to_owned(),
            value: ValueSet::Bucket(10),
            selection_count: 5,
            baseline_count: 0,
            score: 1.0,
        };
        let condition = format_condition(&candidate);
        assert_eq!(condition, "size>=1024 and size<2048");
        tricord_logql::parse(&format!(r#"{{a="1"}} | {condition}"#)).unwrap();
    }

    #[test]
    fn selection_without_filters_is_compared_with_other_streams() {
        check(r#"{a="1"}"#, None, [r#"{a=~".+", a="1"}"#, r#"{a=~".+"}"#]);
    }
}
