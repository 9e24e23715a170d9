//! Evaluates a rule group over a past time range, as the ruler does for missed evaluations.

use std::sync::Arc;

use anyhow::{Error, Result};
use futures::future::join_all;
use tricord_model::{Labels, Sample, moment};
use tricord_promql::value::Grid;
use tricord_rules::{Dependencies, GroupState, Language, RuleGroup, Schedule, Settings, may_go_by_range};
use tricord_runtime::now_ms;

use super::remote::{Remote, RequestError};
use super::response::EvaluationResult;
use crate::cli::table;

/// The most rounds that one query answers: so many points a series may have.
const MAX_ROUNDS: usize = 11_000;
/// How many the first query answers, before it is known how many series there are.
const FIRST_ROUNDS: usize = 10;
/// The most rounds between two looks at what is left, where each round has a query.
const MAX_SINGLE_ROUNDS: usize = 100;
/// So many samples an answer should have.
const SAMPLES: usize = 200_000;
/// How many samples are written at once.
const MAX_SAMPLES: usize = 20_000;
/// Queries that are asked at once where each answers one round.
const AT_ONCE: usize = 4;
/// How much longer a round takes that has a query of its own.
const SINGLE_COST: u64 = 50;

/// Rules of a group with the rounds that are to be written.
#[derive(Clone, Debug)]
pub(super) struct GroupPlan {
    pub(super) path: String,
    /// The group without alerting rules.
    pub(super) group: Arc<RuleGroup>,
    /// The places of the rules that are evaluated.
    pub(super) rules: Vec<usize>,
    pub(super) settings: Arc<Settings>,
    pub(super) schedule: Schedule,
    pub(super) first_ms: i64,
    pub(super) last_ms: i64,
}

impl GroupPlan {
    /// How many rounds there are.
    pub(super) fn rounds(&self) -> u64 {
        if self.last_ms < self.first_ms { 0 } else { self.schedule.count(self.first_ms, self.last_ms) + 1 }
    }

    /// How long all of it takes, beside other groups.
    pub(super) fn work(&self) -> u64 {
        let (order, by_range) = self.plan();
        self.rounds().saturating_mul(order.iter().map(|at| self.cost(*at, by_range)).sum())
    }

    /// How long a round of a rule takes, beside other rules.
    fn cost(&self, rule: usize, by_range: bool) -> u64 {
        let is_metric = |rule: &tricord_rules::Rule| rule.expression.language() == Language::PromQl;
        if by_range && self.group.rules.get(rule).is_some_and(is_metric) { 1 } else { SINGLE_COST }
    }

    /// The first round whose samples are not older than a time.
    fn first_since(&self, time_ms: i64) -> i64 {
        let offset_ms = self.group.query_offset_ms.unwrap_or(self.settings.query_offset_ms);
        self.schedule.at_or_after(time_ms.saturating_add(offset_ms))
    }

    /// The rules in the order of their evaluation, and whether a range query may answer many rounds of one.
    fn plan(&self) -> (Vec<usize>, bool) {
        let mut evaluated = (*self.group).clone();
        evaluated.rules = self.rules.iter().filter_map(|at| self.group.rules.get(*at).cloned()).collect();
        let order = Dependencies::of(&evaluated);
        let order = order.batches().iter().flatten().filter_map(|at| self.rules.get(*at).copied());
        (order.collect(), may_go_by_range(&evaluated))
    }
}

/// A rule that had no result in some rounds.
#[derive(Debug)]
struct Failure {
    rule: usize,
    rounds: u64,
    first_ms: i64,
    why: String,
}

struct Backfiller<'a> {
    remote: &'a Remote<'a>,
    state: GroupState,
    step_ms: i64,
    failures: Vec<Failure>,
    /// How many rounds the next queries may ask for: the rule with the largest answers decides.
    at_once: usize,
}

/// Writes the past of a group; answers which rules failed there, a line each. What is older than `keep_ms` is left out.
pub(super) async fn write(
    planned: &GroupPlan,
    remote: &Remote<'_>,
    keep_ms: Option<i64>,
) -> Result<Vec<String>> {
    let (order, by_range) = planned.plan();
    let schedule = planned.schedule;
    let mut past = Backfiller {
        remote,
        state: begin(planned, remote).await?,
        step_ms: schedule.interval_ms(),
        failures: Vec::new(),
        at_once: FIRST_ROUNDS,
    };
    let mut next_ms = planned.first_ms;
    while next_ms <= planned.last_ms {
        // What has become too old in the meantime is not taken any more.
        let oldest_ms =
            keep_ms.map_or(next_ms, |keep_ms| planned.first_since(now_ms().saturating_sub(keep_ms)));
        next_ms = next_ms.max(oldest_ms);
        if next_ms > planned.last_ms {
            break;
        }
        let left = schedule.count(next_ms, planned.last_ms).saturating_add(1);
        let most = if by_range { past.at_once } else { 1 };
        let count = usize::try_from(left).unwrap_or(usize::MAX).min(most).max(1);
        let rounds: Vec<i64> =
            (0..count as i64).map(|round| next_ms + round * schedule.interval_ms()).collect();
        past.at_once = rounds.len().saturating_mul(4).min(MAX_ROUNDS);
        for at in &order {
            past.rule(*at, &rounds).await?;
            remote.progress.add_work(rounds.len() as u64 * planned.cost(*at, by_range));
        }
        remote.progress.add_rounds(rounds.len());
        next_ms = schedule.after(rounds.last().copied().unwrap_or(next_ms));
    }
    Ok(past.failures.iter().map(|failure| failure.line(&planned.group)).collect())
}

/// The state before the first round: which series were written in the round before that, so that they end where they do.
async fn begin(planned: &GroupPlan, remote: &Remote<'_>) -> Result<GroupState> {
    let (group, settings) = (Arc::clone(&planned.group), Arc::clone(&planned.settings));
    let before_ms = planned.first_ms.saturating_sub(planned.schedule.interval_ms());
    let time_ms = GroupState::new(Arc::clone(&group), Arc::clone(&settings)).query_time_ms(before_ms);
    let mut output = Vec::new();
    for selector in group.output_queries() {
        let samples = remote.samples(&selector, time_ms).await;
        output.push(samples.map_err(Error::from)?);
    }
    Ok(GroupState::rebuild(group, settings, &planned.schedule, before_ms, &output))
}

impl Backfiller<'_> {
    /// Evaluates a rule in rounds that follow each other, and writes what comes of it.
    async fn rule(&mut self, at: usize, rounds_ms: &[i64]) -> Result<()> {
        let results = self.ask(at, rounds_ms).await?;
        let mut samples: Vec<(Labels, Sample)> = Vec::new();
        for (round_ms, result) in rounds_ms.iter().zip(results) {
            let no_templates = |_: &str| Err("only alerts have templates".to_owned());
            let outcome = self.state.evaluate(at, *round_ms, result, &no_templates);
            if let Some(why) = outcome.error() {
                self.failed(at, *round_ms, why);
            }
            samples.extend(outcome.timestamped_samples());
            self.state.finish(outcome, Ok(()));
            if samples.len() >= MAX_SAMPLES {
                self.remote.write(&std::mem::take(&mut samples)).await?;
            }
        }
        self.remote.write(&samples).await
    }

    async fn ask(&mut self, at: usize, rounds_ms: &[i64]) -> Result<Vec<EvaluationResult>> {
        let group = Arc::clone(self.state.group());
        let Some(rule) = group.rules.get(at) else { return Ok(Vec::new()) };
        let (text, times_ms): (&str, Vec<i64>) =
            (rule.expression.text(), rounds_ms.iter().map(|at| self.state.query_time_ms(*at)).collect());
        match rule.expression.language() {
            Language::PromQl => self.over_ranges(text, &times_ms).await,
            language => self.one_by_one(language, text, &times_ms).await,
        }
    }

    /// Asks for all times at once, and for fewer where that fails: one that fails takes all others with it.
    async fn over_ranges(&mut self, text: &str, times_ms: &[i64]) -> Result<Vec<EvaluationResult>> {
        let (mut left, mut results) = (vec![times_ms], Vec::with_capacity(times_ms.len()));
        while let Some(part) = left.pop() {
            let (Some(start_ms), Some(end_ms)) = (part.first().copied(), part.last().copied()) else {
                continue;
            };
            match self.remote.metrics(text, Grid { start_ms, end_ms, step_ms: self.step_ms }).await {
                Ok(found) => results.extend(found),
                Err(RequestError::Query(_)) if part.len() > 1 => {
                    let (first, second) = part.split_at(part.len() / 2);
                    left.extend([second, first]);
                    self.at_once = self.at_once.min(first.len());
                }
                Err(RequestError::Query(why)) => results.push(Err(why)),
                Err(RequestError::Permanent(error)) => return Err(error),
            }
        }
        let samples: usize = results.iter().flatten().map(Vec::len).sum();
        let fitting = SAMPLES.saturating_mul(times_ms.len()) / samples.max(1);
        self.at_once = self.at_once.min(fitting).max(1);
        Ok(results)
    }

    /// Asks for each time by itself, as ranges over logs and spans lie at other times.
    async fn one_by_one(
        &mut self,
        language: Language,
        text: &str,
        times_ms: &[i64],
    ) -> Result<Vec<EvaluationResult>> {
        self.at_once = self.at_once.min(MAX_SINGLE_ROUNDS);
        let (remote, step_ms) = (self.remote, self.step_ms);
        let ask = async |time_ms: i64| match language {
            Language::TraceQl => remote.spans(text, time_ms, step_ms).await,
            Language::LogQl | Language::PromQl => remote.logs(text, time_ms).await,
        };
        let mut results = Vec::with_capacity(times_ms.len());
        for part in times_ms.chunks(AT_ONCE) {
            for answer in join_all(part.iter().map(|time_ms| ask(*time_ms))).await {
                results.push(match answer {
                    Ok(found) => found,
                    Err(RequestError::Query(why)) => Err(why),
                    Err(RequestError::Permanent(error)) => return Err(error),
                });
            }
        }
        Ok(results)
    }

    fn failed(&mut self, rule: usize, round_ms: i64, why: &str) {
        match self.failures.iter_mut().find(|failure| failure.rule == rule) {
            Some(failure) => failure.rounds += 1,
            None => {
                self.failures.push(Failure { rule, rounds: 1, first_ms: round_ms, why: why.to_owned() });
            }
        }
    }
}

impl Failure {
    fn line(&self, group: &RuleGroup) -> String {
        let name = group.rules.get(self.rule).map_or("", |rule| rule.name.as_str());
        let (rounds, first) = (table::many(self.rounds, "round"), moment(self.first_ms));
        format!("{name} of {} failed in {rounds}, first at {first}: {}", group.name, self.why)
    }
}
