//! Runs one rule test. At each evaluation time, it appends the input samples that are due, evaluates all
//! groups and compares the results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_model::text::format_duration;
use tricord_model::{Labels, MatchOp, Sample, SampleValue};
use tricord_promql::parser::parse_selector;
use tricord_promqltest::{ScriptCommand, parse_script};
use tricord_rules::{AlertState, EvaluationSettings, GroupState, RuleGroup, RuleHealth};

use super::compare::{AlertList, ComparableValue, ResultComparator};
use super::engine::TestEngine;
use super::file::{AlertTest, ExpectedSample, QueryTest, TestFile, TestGroup};

/// Runs a test and returns its errors and the engine with all series.
pub(super) fn run(
    test: &TestGroup,
    file: &TestFile,
    groups: &[Arc<RuleGroup>],
    show_diff: bool,
) -> (Vec<String>, TestEngine) {
    let settings = Arc::new(EvaluationSettings {
        interval_ms: test.interval_ms,
        external_labels: test.external_labels.clone(),
        external_url: test.external_url.clone(),
        ..EvaluationSettings::default()
    });
    let states = groups.iter().map(|group| GroupState::new(group.clone(), settings.clone())).collect();
    let comparator = ResultComparator { test_name: &test.name, is_fuzzy: file.is_fuzzy, show_diff };
    let mut run =
        TestRun { test, engine: TestEngine::new(file.interval_ms), states, comparator, errors: Vec::new() };
    match parse_input(test) {
        Err(error) => run.errors.push(error),
        Ok(input) => run.execute(input, file.interval_ms),
    }
    (run.errors, run.engine)
}

/// Parses the input series and returns their samples in timestamp order.
fn parse_input(test: &TestGroup) -> Result<Vec<(Labels, Sample)>, String> {
    let mut points_by_series = BTreeMap::new();
    for (series, values) in &test.input {
        // Values may span several lines.
        let line = format!("{series} {values}").replace('\n', " ");
        let script = format!("load {}ms\n  {line}", test.interval_ms);
        let commands =
            parse_script(&script).map_err(|error| format!("input series {series}: {}", error.message))?;
        for command in commands {
            let ScriptCommand::Load(load) = command else { continue };
            // If a series is listed twice, the later entry wins.
            points_by_series.extend(load.series.into_iter().map(|series| (series.labels, series.points)));
        }
    }
    let shift_to_start =
        |sample: Sample| Sample { t_ms: sample.t_ms.saturating_add(test.start_ms), ..sample };
    let mut samples: Vec<(Labels, Sample)> = points_by_series
        .iter()
        .flat_map(|(labels, points)| {
            points.iter().map(move |sample| (labels.clone(), shift_to_start(sample)))
        })
        .collect();
    samples.sort_by_key(|(_, sample)| sample.t_ms);
    Ok(samples)
}

struct TestRun<'a> {
    test: &'a TestGroup,
    engine: TestEngine,
    states: Vec<GroupState>,
    comparator: ResultComparator<'a>,
    errors: Vec<String>,
}

impl TestRun<'_> {
    fn execute(&mut self, input: Vec<(Labels, Sample)>, interval_ms: i64) {
        let (alerts, queries) = (&self.test.alerts, &self.test.queries);
        let start_ms = self.test.start_ms;
        let times =
            alerts.iter().map(|test| test.eval_time_ms).chain(queries.iter().map(|test| test.eval_time_ms));
        let end_ms = start_ms.saturating_add(times.max().unwrap_or(0));
        let mut input = input.into_iter().peekable();
        let mut eval_time_ms = start_ms;
        while eval_time_ms <= end_ms {
            // As in promtool, queries see only the input up to the last evaluation.
            while let Some((labels, sample)) = input.next_if(|(_, sample)| sample.t_ms <= eval_time_ms) {
                self.errors.extend(self.engine.append(&labels, sample).err());
            }
            let failures = self.evaluate_groups(eval_time_ms);
            if !failures.is_empty() {
                self.errors.extend(failures);
                return;
            }
            let next_ms = eval_time_ms.saturating_add(interval_ms);
            let is_due = |test: &&AlertTest| {
                (eval_time_ms..next_ms).contains(&start_ms.saturating_add(test.eval_time_ms))
            };
            let mut due: Vec<&AlertTest> = alerts.iter().filter(is_due).collect();
            due.sort_by_key(|test| test.eval_time_ms);
            for test in due {
                let actual = self.firing_alerts(&test.name);
                let context = format!("alert {} at {}", test.name, format_duration(test.eval_time_ms));
                self.errors.extend(self.comparator.compare_alerts(&context, &test.expected, actual));
            }
            eval_time_ms = next_ms;
        }
        for test in queries {
            self.errors.extend(self.check_query(test));
        }
    }

    /// Evaluates all rules once and returns the errors.
    fn evaluate_groups(&mut self, eval_time_ms: i64) -> Vec<String> {
        let mut failures = Vec::new();
        for state in &mut self.states {
            let group = state.group().clone();
            for (index, rule) in group.rules.iter().enumerate() {
                let Some(expr) = rule.expression.promql() else { continue };
                let engine = &mut self.engine;
                let result = engine.evaluate(expr, state.query_time_ms(eval_time_ms));
                let outcome =
                    state.evaluate(index, eval_time_ms, result, &|query| engine.query(query, eval_time_ms));
                let append_result = outcome
                    .timestamped_samples()
                    .try_for_each(|(labels, sample)| engine.append(&labels, sample));
                state.commit(outcome, append_result);
                if let Some((_, rule_state)) = state.rules().nth(index)
                    && let RuleHealth::Failing(reason) = rule_state.health()
                {
                    let time = format_duration(eval_time_ms.saturating_sub(self.test.start_ms));
                    failures.push(format!("    rule {} at {time}: {reason}", rule.name));
                }
            }
        }
        failures
    }

    /// Returns the firing alerts of all rules named `name`.
    fn firing_alerts(&self, name: &str) -> AlertList {
        let rules = self.states.iter().flat_map(GroupState::rules).filter(|(rule, _)| rule.name == name);
        let alerts = rules.flat_map(|(_, state)| state.active_alerts());
        alerts
            .filter(|(_, alert)| alert.state == AlertState::Firing)
            .map(|(labels, alert)| {
                let labels = labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
                (labels.collect(), alert.annotations.clone())
            })
            .collect()
    }

    /// Runs a query test. Returns a failure message if the result differs from the expected samples.
    fn check_query(&self, test: &QueryTest) -> Option<String> {
        let context = format!("query {} at {}", test.query, format_duration(test.eval_time_ms));
        let actual = self.engine.query(&test.query, self.test.start_ms.saturating_add(test.eval_time_ms));
        let actual = match actual {
            Ok(actual) => actual,
            Err(error) => return Some(format!("    {context}: {error}")),
        };
        let actual = actual
            .into_iter()
            .map(|element| (element.labels, ComparableValue::from_value(&element.value)))
            .collect();
        match test.expected.iter().map(parse_expected_sample).collect() {
            Ok(expected) => self.comparator.compare_samples(&context, expected, actual),
            Err(error) => Some(format!("    {context}: {error}")),
        }
    }
}

fn parse_expected_sample(sample: &ExpectedSample) -> Result<(Labels, ComparableValue), String> {
    let labels =
        parse_labels(&sample.labels).map_err(|error| format!("labels {}: {error}", sample.labels))?;
    if sample.histogram.is_empty() {
        return Ok((labels, ComparableValue::Float(sample.value)));
    }
    let invalid = |error: &str| format!("histogram {}: {error}", sample.histogram);
    let script = format!("load 1s\n  {{}} {}", sample.histogram.replace('\n', " "));
    let commands = parse_script(&script).map_err(|error| invalid(&error.message))?;
    let points = commands.into_iter().find_map(|command| match command {
        ScriptCommand::Load(load) => load.series.into_iter().next().map(|series| series.points),
        _ => None,
    });
    match points
        .filter(|points| points.len() == 1)
        .and_then(|points| points.get(0))
        .map(|sample| sample.value)
    {
        Some(value @ SampleValue::Histogram(_)) => Ok((labels, ComparableValue::from_value(&value))),
        _ => Err(invalid("expected exactly one histogram, such as {{count:1 sum:2 buckets:[1]}}")),
    }
}

/// Parses a series in the form `name{label="value"}`.
fn parse_labels(text: &str) -> Result<Labels, String> {
    if text.trim().is_empty() {
        return Ok(Labels::empty());
    }
    let matchers = parse_selector(text).map_err(|error| error.to_string())?;
    let mut names = BTreeSet::new();
    for matcher in &matchers {
        if matcher.op != MatchOp::Equal {
            return Err(format!("label {} must use =, not {}", matcher.name, matcher.op.as_str()));
        }
        if !names.insert(&matcher.name) {
            return Err(format!("duplicate label {}", matcher.name));
        }
    }
    Ok(Labels::from_pairs(matchers.iter().map(|matcher| (matcher.name.as_str(), matcher.value.as_str()))))
}
