//! Runs one rule test. At each evaluation time, it appends the input samples that are due, evaluates all
//! groups and compares the results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_model::{Labels, MatchOp, Sample, Value};
use tricord_promql::format::duration;
use tricord_promql::parser::parse_selector;
use tricord_promqltest::{Command, parse_script};
use tricord_rules::{AlertState, GroupState, Health, RuleGroup, Settings};

use super::compare::{Alerts, ComparableValue, Comparison};
use super::engine::Engine;
use super::file::{AlertTest, ExpectedSample, QueryTest, TestFile, TestGroup};

/// Runs a test and returns its errors and the engine with all series.
pub(super) fn run(
    test: &TestGroup,
    file: &TestFile,
    groups: &[Arc<RuleGroup>],
    shows_diff: bool,
) -> (Vec<String>, Engine) {
    let settings = Arc::new(Settings {
        interval_ms: test.interval_ms,
        external_labels: test.external_labels.clone(),
        external_url: test.external_url.clone(),
        ..Settings::default()
    });
    let states = groups.iter().map(|group| GroupState::new(group.clone(), settings.clone())).collect();
    let comparison = Comparison { test: &test.name, is_fuzzy: file.is_fuzzy, shows_diff };
    let mut run = Run { test, engine: Engine::new(file.interval_ms), states, comparison, errors: Vec::new() };
    match input(test) {
        Err(error) => run.errors.push(error),
        Ok(input) => run.all(input, file.interval_ms),
    }
    (run.errors, run.engine)
}

/// Parses the input series and returns their samples in timestamp order.
fn input(test: &TestGroup) -> Result<Vec<(Labels, Sample)>, String> {
    let mut all = BTreeMap::new();
    for (series, values) in &test.input {
        // Values may span several lines.
        let line = format!("{series} {values}").replace('\n', " ");
        let script = format!("load {}ms\n  {line}", test.interval_ms);
        let commands =
            parse_script(&script).map_err(|error| format!("input series {series}: {}", error.message))?;
        for command in commands {
            let Command::Load(load) = command else { continue };
            // If a series is listed twice, the later entry wins.
            all.extend(load.series.into_iter().map(|series| (series.labels, series.points)));
        }
    }
    let at_start = |sample: Sample| Sample { t_ms: sample.t_ms.saturating_add(test.start_ms), ..sample };
    let mut samples: Vec<(Labels, Sample)> = all
        .iter()
        .flat_map(|(labels, points)| points.iter().map(move |sample| (labels.clone(), at_start(sample))))
        .collect();
    samples.sort_by_key(|(_, sample)| sample.t_ms);
    Ok(samples)
}

struct Run<'a> {
    test: &'a TestGroup,
    engine: Engine,
    states: Vec<GroupState>,
    comparison: Comparison<'a>,
    errors: Vec<String>,
}

impl Run<'_> {
    fn all(&mut self, input: Vec<(Labels, Sample)>, interval_ms: i64) {
        let (alerts, queries) = (&self.test.alerts, &self.test.queries);
        let start_ms = self.test.start_ms;
        let times = alerts.iter().map(|test| test.at_ms).chain(queries.iter().map(|test| test.at_ms));
        let end_ms = start_ms.saturating_add(times.max().unwrap_or(0));
        let mut input = input.into_iter().peekable();
        let mut round_ms = start_ms;
        while round_ms <= end_ms {
            // As in promtool, queries see only the input up to the last evaluation.
            while let Some((labels, sample)) = input.next_if(|(_, sample)| sample.t_ms <= round_ms) {
                self.errors.extend(self.engine.append(&labels, sample).err());
            }
            let failures = self.round(round_ms);
            if !failures.is_empty() {
                self.errors.extend(failures);
                return;
            }
            let next_ms = round_ms.saturating_add(interval_ms);
            let is_now =
                |test: &&AlertTest| (round_ms..next_ms).contains(&start_ms.saturating_add(test.at_ms));
            let mut due: Vec<&AlertTest> = alerts.iter().filter(is_now).collect();
            due.sort_by_key(|test| test.at_ms);
            for test in due {
                let found = self.firing(&test.name);
                let when = format!("alert {} at {}", test.name, duration(test.at_ms));
                self.errors.extend(self.comparison.alerts(&when, &test.expected, found));
            }
            round_ms = next_ms;
        }
        for test in queries {
            self.errors.extend(self.query(test));
        }
    }

    /// Evaluates all rules once and returns the errors.
    fn round(&mut self, round_ms: i64) -> Vec<String> {
        let mut failures = Vec::new();
        for state in &mut self.states {
            let group = state.group().clone();
            for (at, rule) in group.rules.iter().enumerate() {
                let Some(expr) = rule.expression.promql() else { continue };
                let engine = &mut self.engine;
                let result = engine.evaluate(expr, state.query_time_ms(round_ms));
                let outcome = state.evaluate(at, round_ms, result, &|query| engine.query(query, round_ms));
                let stored = outcome
                    .timestamped_samples()
                    .try_for_each(|(labels, sample)| engine.append(&labels, sample));
                state.finish(outcome, stored);
                if let Some((_, known)) = state.rules().nth(at)
                    && let Health::Failing(why) = known.health()
                {
                    let when = duration(round_ms.saturating_sub(self.test.start_ms));
                    failures.push(format!("    rule {} at {when}: {why}", rule.name));
                }
            }
        }
        failures
    }

    /// Returns the firing alerts of all rules named `name`.
    fn firing(&self, name: &str) -> Alerts {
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
    fn query(&self, test: &QueryTest) -> Option<String> {
        let when = format!("query {} at {}", test.query, duration(test.at_ms));
        let found = self.engine.query(&test.query, self.test.start_ms.saturating_add(test.at_ms));
        let found = match found {
            Ok(found) => found,
            Err(error) => return Some(format!("    {when}: {error}")),
        };
        let found =
            found.into_iter().map(|element| (element.labels, ComparableValue::of(&element.value))).collect();
        match test.expected.iter().map(expected).collect() {
            Ok(expected) => self.comparison.samples(&when, expected, found),
            Err(error) => Some(format!("    {when}: {error}")),
        }
    }
}

fn expected(sample: &ExpectedSample) -> Result<(Labels, ComparableValue), String> {
    let labels = labels(&sample.labels).map_err(|error| format!("labels {}: {error}", sample.labels))?;
    if sample.histogram.is_empty() {
        return Ok((labels, ComparableValue::Float(sample.value)));
    }
    let wrong = |error: &str| format!("histogram {}: {error}", sample.histogram);
    let script = format!("load 1s\n  {{}} {}", sample.histogram.replace('\n', " "));
    let commands = parse_script(&script).map_err(|error| wrong(&error.message))?;
    let points = commands.into_iter().find_map(|command| match command {
        Command::Load(load) => load.series.into_iter().next().map(|series| series.points),
        _ => None,
    });
    match points
        .filter(|points| points.len() == 1)
        .and_then(|points| points.get(0))
        .map(|sample| sample.value)
    {
        Some(value @ Value::Histogram(_)) => Ok((labels, ComparableValue::of(&value))),
        _ => Err(wrong("write one histogram, as {{count:1 sum:2 buckets:[1]}}")),
    }
}

/// Parses a series in the form `name{label="value"}`.
fn labels(text: &str) -> Result<Labels, String> {
    if text.trim().is_empty() {
        return Ok(Labels::empty());
    }
    let matchers = parse_selector(text).map_err(|error| error.to_string())?;
    let mut names = BTreeSet::new();
    for matcher in &matchers {
        if matcher.op != MatchOp::Equal {
            return Err(format!("{} needs =, not {}", matcher.name, matcher.op.as_str()));
        }
        if !names.insert(&matcher.name) {
            return Err(format!("{} stands there twice", matcher.name));
        }
    }
    Ok(Labels::from_pairs(matchers.iter().map(|matcher| (matcher.name.as_str(), matcher.value.as_str()))))
}
