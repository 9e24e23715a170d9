//! Evaluates a rule group over a past time range, as the ruler does for missed evaluations.

use std::sync::Arc;

use anyhow::{Error, Result};
use futures::future::join_all;
use tricord_model::{Labels, Sample, format_timestamp};
use tricord_promql::value::EvalGrid;
use tricord_rules::{
    EvaluationSettings, GroupSchedule, GroupState, QueryLanguage, RuleDependencies, RuleGroup,
    supports_range_evaluation,
};
use tricord_runtime::now_ms;

use super::remote::{BackfillClient, RequestError};
use super::response::EvaluationResult;
use crate::table;

/// Maximum number of evaluations per range query, which is the API's limit on points per series.
const MAX_BATCH_SIZE: usize = 11_000;
/// Evaluations in the first batch, when the number of series is still unknown.
const INITIAL_BATCH_SIZE: usize = 10;
/// Maximum number of evaluations per batch if each needs its own instant query.
const MAX_INSTANT_BATCH_SIZE: usize = 100;
/// The batch size adapts so that a response has about this many samples.
const TARGET_SAMPLES_PER_QUERY: usize = 200_000;
/// Buffered samples are written when they reach this count.
const WRITE_BATCH_SAMPLES: usize = 20_000;
/// Maximum number of concurrent instant queries.
const MAX_CONCURRENT_QUERIES: usize = 4;
/// The cost of an evaluation by instant query, relative to one step of a range query.
const INSTANT_QUERY_COST: u64 = 50;

/// The rules of a group to backfill, and their evaluation times.
#[derive(Clone, Debug)]
pub(super) struct GroupPlan {
    pub(super) path: String,
    /// The group without alerting rules.
    pub(super) group: Arc<RuleGroup>,
    /// The indexes of the rules to evaluate.
    pub(super) rules: Vec<usize>,
    pub(super) settings: Arc<EvaluationSettings>,
    pub(super) schedule: GroupSchedule,
    pub(super) first_ms: i64,
    pub(super) last_ms: i64,
}

impl GroupPlan {
    /// Returns the number of evaluations.
    pub(super) fn evaluation_count(&self) -> u64 {
        if self.last_ms < self.first_ms {
            0
        } else {
            self.schedule.count_between(self.first_ms, self.last_ms) + 1
        }
    }

    /// Returns the relative cost of the entire plan, for estimating the remaining time.
    pub(super) fn total_cost(&self) -> u64 {
        let (order, use_range_queries) = self.evaluation_order();
        self.evaluation_count()
            .saturating_mul(order.iter().map(|index| self.evaluation_cost(*index, use_range_queries)).sum())
    }

    /// Returns the relative cost of one evaluation of a rule.
    fn evaluation_cost(&self, rule: usize, use_range_queries: bool) -> u64 {
        let is_promql = |rule: &tricord_rules::Rule| rule.expression.language() == QueryLanguage::PromQl;
        if use_range_queries && self.group.rules.get(rule).is_some_and(is_promql) {
            1
        } else {
            INSTANT_QUERY_COST
        }
    }

    /// Returns the first evaluation time whose samples are not older than `time_ms`.
    fn first_evaluation_since(&self, time_ms: i64) -> i64 {
        let offset_ms = self.group.query_offset_ms.unwrap_or(self.settings.query_offset_ms);
        self.schedule.at_or_after(time_ms.saturating_add(offset_ms))
    }

    /// Returns the rule indexes in evaluation order, and whether range queries can compute many evaluations
    /// at a time.
    fn evaluation_order(&self) -> (Vec<usize>, bool) {
        let mut selected_group = (*self.group).clone();
        selected_group.rules =
            self.rules.iter().filter_map(|index| self.group.rules.get(*index).cloned()).collect();
        let dependencies = RuleDependencies::from_group(&selected_group);
        let order =
            dependencies.batches().iter().flatten().filter_map(|index| self.rules.get(*index).copied());
        (order.collect(), supports_range_evaluation(&selected_group))
    }
}

/// A rule that failed in one or more evaluations, with the time and reason of the first failure.
#[derive(Debug)]
struct RuleFailure {
    rule: usize,
    evaluations: u64,
    first_ms: i64,
    reason: String,
}

struct GroupBackfiller<'a> {
    client: &'a BackfillClient<'a>,
    state: GroupState,
    step_ms: i64,
    failures: Vec<RuleFailure>,
    /// The number of evaluations in the next batch. The rule with the largest responses determines it.
    batch_size: usize,
}

/// Backfills a group and returns one message per rule that failed. Skips samples older than `retention_ms`.
pub(super) async fn backfill_group(
    plan: &GroupPlan,
    client: &BackfillClient<'_>,
    retention_ms: Option<i64>,
) -> Result<Vec<String>> {
    let (order, use_range_queries) = plan.evaluation_order();
    let schedule = plan.schedule;
    let mut backfiller = GroupBackfiller {
        client,
        state: initial_state(plan, client).await?,
        step_ms: schedule.interval_ms(),
        failures: Vec::new(),
        batch_size: INITIAL_BATCH_SIZE,
    };
    let mut next_ms = plan.first_ms;
    while next_ms <= plan.last_ms {
        // Skip evaluations that have fallen out of the retention period since the backfill started.
        let oldest_ms = retention_ms.map_or(next_ms, |retention_ms| {
            plan.first_evaluation_since(now_ms().saturating_sub(retention_ms))
        });
        next_ms = next_ms.max(oldest_ms);
        if next_ms > plan.last_ms {
            break;
        }
        let remaining = schedule.count_between(next_ms, plan.last_ms).saturating_add(1);
        let max_count = if use_range_queries { backfiller.batch_size } else { 1 };
        let count = usize::try_from(remaining).unwrap_or(usize::MAX).min(max_count).max(1);
        let times_ms: Vec<i64> =
            (0..count as i64).map(|step| next_ms + step * schedule.interval_ms()).collect();
        backfiller.batch_size = times_ms.len().saturating_mul(4).min(MAX_BATCH_SIZE);
        for index in &order {
            backfiller.backfill_rule(*index, &times_ms).await?;
            client.progress.add_work(times_ms.len() as u64 * plan.evaluation_cost(*index, use_range_queries));
        }
        client.progress.add_evaluations(times_ms.len());
        next_ms = schedule.after(times_ms.last().copied().unwrap_or(next_ms));
    }
    Ok(backfiller.failures.iter().map(|failure| failure.describe(&plan.group)).collect())
}

/// Rebuilds the group's state from the series that the preceding evaluation wrote, so that series which
/// disappear in the first evaluation get a staleness marker.
async fn initial_state(plan: &GroupPlan, client: &BackfillClient<'_>) -> Result<GroupState> {
    let (group, settings) = (Arc::clone(&plan.group), Arc::clone(&plan.settings));
    let previous_eval_ms = plan.first_ms.saturating_sub(plan.schedule.interval_ms());
    let time_ms = GroupState::new(Arc::clone(&group), Arc::clone(&settings)).query_time_ms(previous_eval_ms);
    let mut output = Vec::new();
    for selector in group.output_queries() {
        let samples = client.query_samples(&selector, time_ms).await;
        output.push(samples.map_err(Error::from)?);
    }
    Ok(GroupState::rebuild(group, settings, &plan.schedule, previous_eval_ms, &output))
}

impl GroupBackfiller<'_> {
    /// Evaluates a rule at consecutive evaluation times and writes the results.
    async fn backfill_rule(&mut self, index: usize, eval_times_ms: &[i64]) -> Result<()> {
        let results = self.query_rule(index, eval_times_ms).await?;
        let mut samples: Vec<(Labels, Sample)> = Vec::new();
        for (eval_time_ms, result) in eval_times_ms.iter().zip(results) {
            let no_templates = |_: &str| Err("only alerts have templates".to_owned());
            let outcome = self.state.evaluate(index, *eval_time_ms, result, &no_templates);
            if let Some(reason) = outcome.error() {
                self.record_failure(index, *eval_time_ms, reason);
            }
            samples.extend(outcome.timestamped_samples());
            self.state.commit(outcome, Ok(()));
            if samples.len() >= WRITE_BATCH_SAMPLES {
                self.client.write(&std::mem::take(&mut samples)).await?;
            }
        }
        self.client.write(&samples).await
    }

    async fn query_rule(&mut self, index: usize, eval_times_ms: &[i64]) -> Result<Vec<EvaluationResult>> {
        let group = Arc::clone(self.state.group());
        let Some(rule) = group.rules.get(index) else { return Ok(Vec::new()) };
        let text = rule.expression.query_text();
        let times_ms: Vec<i64> =
            eval_times_ms.iter().map(|eval_time_ms| self.state.query_time_ms(*eval_time_ms)).collect();
        match rule.expression.language() {
            QueryLanguage::PromQl => self.run_range_queries(&text, &times_ms).await,
            language => self.run_instant_queries(language, &text, &times_ms).await,
        }
    }

    /// Evaluates all timestamps with one range query. One failing step fails the entire query, so a failed
    /// range is bisected and retried.
    async fn run_range_queries(&mut self, text: &str, times_ms: &[i64]) -> Result<Vec<EvaluationResult>> {
        let (mut pending, mut results) = (vec![times_ms], Vec::with_capacity(times_ms.len()));
        while let Some(batch) = pending.pop() {
            let (Some(start_ms), Some(end_ms)) = (batch.first().copied(), batch.last().copied()) else {
                continue;
            };
            match self
                .client
                .query_promql_range(text, EvalGrid { start_ms, end_ms, step_ms: self.step_ms })
                .await
            {
                Ok(result) => results.extend(result),
                Err(RequestError::Query(_)) if batch.len() > 1 => {
                    let (first, second) = batch.split_at(batch.len() / 2);
                    pending.extend([second, first]);
                    self.batch_size = self.batch_size.min(first.len());
                }
                Err(RequestError::Query(reason)) => results.push(Err(reason)),
                Err(RequestError::Permanent(error)) => return Err(error),
            }
        }
        let samples: usize = results.iter().flatten().map(Vec::len).sum();
        let batch_limit = TARGET_SAMPLES_PER_QUERY.saturating_mul(times_ms.len()) / samples.max(1);
        self.batch_size = self.batch_size.min(batch_limit).max(1);
        Ok(results)
    }

    /// Runs one instant query per timestamp, because LogQL and TraceQL range queries align their steps
    /// differently.
    async fn run_instant_queries(
        &mut self,
        language: QueryLanguage,
        text: &str,
        times_ms: &[i64],
    ) -> Result<Vec<EvaluationResult>> {
        self.batch_size = self.batch_size.min(MAX_INSTANT_BATCH_SIZE);
        let (client, step_ms) = (self.client, self.step_ms);
        let query = async |time_ms: i64| match language {
            QueryLanguage::TraceQl => client.query_traceql(text, time_ms, step_ms).await,
            QueryLanguage::LogQl | QueryLanguage::PromQl => client.query_logql(text, time_ms).await,
        };
        let mut results = Vec::with_capacity(times_ms.len());
        for batch in times_ms.chunks(MAX_CONCURRENT_QUERIES) {
            for response in join_all(batch.iter().map(|time_ms| query(*time_ms))).await {
                results.push(match response {
                    Ok(result) => result,
                    Err(RequestError::Query(reason)) => Err(reason),
                    Err(RequestError::Permanent(error)) => return Err(error),
                });
            }
        }
        Ok(results)
    }

    fn record_failure(&mut self, rule: usize, eval_time_ms: i64, reason: &str) {
        match self.failures.iter_mut().find(|failure| failure.rule == rule) {
            Some(failure) => failure.evaluations += 1,
            None => {
                self.failures.push(RuleFailure {
                    rule,
                    evaluations: 1,
                    first_ms: eval_time_ms,
                    reason: reason.to_owned(),
                });
            }
        }
    }
}

impl RuleFailure {
    fn describe(&self, group: &RuleGroup) -> String {
        let name = group.rules.get(self.rule).map_or("", |rule| rule.name.as_str());
        let (evaluations, first) =
            (table::format_count(self.evaluations, "evaluation"), format_timestamp(self.first_ms));
        format!(
            "rule {name} in group {} failed in {evaluations}, first at {first}: {}",
            group.name, self.reason
        )
    }
}
