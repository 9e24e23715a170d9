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

/// Maximum number of evaluations per range query, which is the API's limit on points per series.
const MAX_ROUNDS: usize = 11_000;
/// Evaluations in the first batch, when the number of series is still unknown.
const FIRST_ROUNDS: usize = 10;
/// Maximum number of evaluations per batch if each needs its own instant query.
const MAX_SINGLE_ROUNDS: usize = 100;
/// The batch size adapts so that a response has about this many samples.
const SAMPLES: usize = 200_000;
/// Buffered samples are written when they reach this count.
const MAX_SAMPLES: usize = 20_000;
/// Maximum number of concurrent instant queries.
const AT_ONCE: usize = 4;
/// The cost of an evaluation by instant query, relative to one step of a range query.
const SINGLE_COST: u64 = 50;

/// The rules of a group to backfill, and their evaluation times.
#[derive(Clone, Debug)]
pub(super) struct GroupPlan {
    pub(super) path: String,
    /// The group without alerting rules.
    pub(super) group: Arc<RuleGroup>,
    /// The indexes of the rules to evaluate.
    pub(super) rules: Vec<usize>,
    pub(super) settings: Arc<Settings>,
    pub(super) schedule: Schedule,
    pub(super) first_ms: i64,
    pub(super) last_ms: i64,
}

impl GroupPlan {
    /// Returns the number of evaluations.
    pub(super) fn rounds(&self) -> u64 {
        if self.last_ms < self.first_ms { 0 } else { self.schedule.count(self.first_ms, self.last_ms) + 1 }
    }

    /// Returns the relative cost of the entire plan, for estimating the remaining time.
    pub(super) fn work(&self) -> u64 {
        let (order, by_range) = self.plan();
        self.rounds().saturating_mul(order.iter().map(|at| self.cost(*at, by_range)).sum())
    }

    /// Returns the relative cost of one evaluation of a rule.
    fn cost(&self, rule: usize, by_range: bool) -> u64 {
        let is_metric = |rule: &tricord_rules::Rule| rule.expression.language() == Language::PromQl;
        if by_range && self.group.rules.get(rule).is_some_and(is_metric) { 1 } else { SINGLE_COST }
    }

    /// Returns the first evaluation time whose samples are not older than `time_ms`.
    fn first_since(&self, time_ms: i64) -> i64 {
        let offset_ms = self.group.query_offset_ms.unwrap_or(self.settings.query_offset_ms);
        self.schedule.at_or_after(time_ms.saturating_add(offset_ms))
    }

    /// Returns the rule indexes in evaluation order, and whether range queries can compute many evaluations
    /// at a time.
    fn plan(&self) -> (Vec<usize>, bool) {
        let mut evaluated = (*self.group).clone();
        evaluated.rules = self.rules.iter().filter_map(|at| self.group.rules.get(*at).cloned()).collect();
        let order = Dependencies::of(&evaluated);
        let order = order.batches().iter().flatten().filter_map(|at| self.rules.get(*at).copied());
        (order.collect(), may_go_by_range(&evaluated))
    }
}

/// A rule that failed in one or more evaluations, with the time and reason of the first failure.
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
    /// The number of evaluations in the next batch. The rule with the largest responses determines it.
    at_once: usize,
}

/// Backfills a group and returns one message per rule that failed. Skips samples older than `retention_ms`.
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
        // Skip evaluations that have fallen out of the retention period since the backfill started.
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

/// Rebuilds the group's state from the series that the preceding evaluation wrote, so that series which
/// disappear in the first evaluation get a staleness marker.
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
    /// Evaluates a rule at consecutive evaluation times and writes the results.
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

    /// Evaluates all timestamps with one range query. One failing step fails the entire query, so a failed
    /// range is bisected and retried.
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

    /// Runs one instant query per timestamp, because LogQL and TraceQL range queries align their steps
    /// differently.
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
