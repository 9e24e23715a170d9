//! Evaluates a rule group: runs each rule's query, passes the result to `tricord_rules` and writes the
//! samples. It handles either a single evaluation or, with range queries, many consecutive evaluations.

mod queries;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use tokio::runtime::Handle;
use tricord_model::{Labels, METRIC_NAME, Sample, Tenant};
use tricord_promql::value::{EvalGrid, QueryValue};
use tricord_rules::{GroupState, RuleDependencies, RuleOutcome, VectorElement, samples_at_step};
use tricord_runtime::now_ms;

use crate::backend::{BackendError, QueryScope, Temporality};
use crate::context::RulerContext;
use crate::group_status::EvaluationStats;
use crate::groups::GroupKey;
use crate::metrics::GroupMetrics;

/// The metric that records each group's progress. Its value is the time of the last completed evaluation, in
/// seconds.
pub(crate) const COMPLETED_METRIC: &str = "tricord_rule_group_completed";
/// The metric with a sample at the end of each outage of a group. Its value is the start, in seconds.
pub(crate) const OUTAGE_METRIC: &str = "tricord_rule_group_outage";
/// The metric with a sample at each evaluation after which ended alerts were still to be sent as firing. Its value is their
/// earliest end, in seconds.
pub(crate) const UNSENT_METRIC: &str = "tricord_rule_group_unsent";
/// Batch size for writing rule results.
const MAX_SAMPLES_PER_WRITE: usize = 50_000;
/// Maximum number of attempts for an evaluation whose query times out. In the last attempt, the timeout
/// becomes the rule's error and causes no retry.
const MAX_TIMEOUT_ATTEMPTS: u32 = 3;

/// Runs the queries and writes of one rule group.
#[derive(Clone)]
pub(crate) struct GroupEvaluator {
    pub(crate) context: Arc<RulerContext>,
    pub(crate) key: GroupKey,
    pub(crate) metrics: GroupMetrics,
}

/// The progress of the current evaluation, so that a retry skips the rules that have already completed.
#[derive(Debug, Default)]
pub(crate) struct EvaluationProgress {
    completed_rules: BTreeSet<usize>,
    attempts: u32,
    started: Option<Instant>,
    /// Whether the evaluation had to wait for unavailable data.
    has_waited: bool,
    samples: usize,
    /// The statistics of each rule's most recent evaluation.
    pub(crate) rule_stats: Vec<EvaluationStats>,
}

/// The outcome and statistics of one rule evaluation.
struct RuleResult {
    outcome: RuleOutcome,
    stats: EvaluationStats,
}

impl EvaluationProgress {
    /// Resets the progress for the next evaluation. The rule statistics are kept.
    pub(crate) fn clear(&mut self) {
        self.attempts = 0;
        self.samples = 0;
        self.started = None;
        self.has_waited = false;
        self.completed_rules.clear();
    }

    /// Returns the time since the evaluation started, or `None` if it had to wait for unavailable data.
    pub(crate) fn duration(&self) -> Option<Duration> {
        self.started.filter(|_| !self.has_waited).map(|started| started.elapsed())
    }

    pub(crate) fn has_no_completed_rules(&self) -> bool {
        self.completed_rules.is_empty()
    }
}

impl GroupEvaluator {
    /// Returns whether this process holds an unexpired lease on the group.
    pub(crate) fn has_lease(&self) -> bool {
        self.context.groups.lease(&self.key).is_some_and(|until| until > Instant::now())
    }

    /// Returns whether this process may run the group's rules and write their results.
    pub(crate) fn may_evaluate(&self) -> bool {
        self.has_lease() || self.context.groups.is_detached(&self.key)
    }

    /// Runs the evaluation at `eval_ms`, skipping the rules that `progress` lists as completed. If
    /// `is_stored` is set, the results are already stored and are not written again.
    ///
    /// # Errors
    /// If the evaluation must be retried. The rules that could not be evaluated are marked as failing, and
    /// their alerts are unchanged.
    pub(crate) async fn evaluate_once(
        &self,
        state: &mut Arc<GroupState>,
        dependencies: &RuleDependencies,
        eval_ms: i64,
        is_stored: bool,
        progress: &mut EvaluationProgress,
    ) -> Result<(), String> {
        progress.attempts += 1;
        progress.started.get_or_insert_with(Instant::now);
        progress.rule_stats.resize(state.group().rules.len(), EvaluationStats::default());
        let retry_on_timeout = progress.attempts < MAX_TIMEOUT_ATTEMPTS;

        let mut first_error: Option<String> = None;
        for batch in dependencies.batches() {
            let remaining: Vec<usize> =
                batch.iter().copied().filter(|index| !progress.completed_rules.contains(index)).collect();
            if let Some(reason) = &first_error {
                let reason = format!("waiting for an earlier rule in the group: {reason}");
                remaining.into_iter().for_each(|index| record_rule_failure(state, index, eval_ms, &reason));
                continue;
            }

            let rules = remaining
                .iter()
                .map(|index| self.query_and_evaluate_rule(state.clone(), *index, eval_ms, retry_on_timeout));
            let mut results = join_all(rules).await;
            if !is_stored {
                self.write_results(&mut results).await;
            }

            for (index, evaluated) in remaining.iter().zip(results) {
                self.metrics.evaluations.inc();
                match evaluated {
                    Ok(RuleResult { outcome, stats }) => {
                        if outcome.error().is_some() || stats.write_rejection.is_some() {
                            self.metrics.failures.inc();
                        }
                        progress.samples += outcome.samples().len();
                        Arc::make_mut(state).commit(outcome, Ok(()));
                        progress.completed_rules.insert(*index);
                        if let Some(slot) = progress.rule_stats.get_mut(*index) {
                            *slot = stats;
                        }
                    }
                    Err(failure) => {
                        progress.has_waited |= matches!(failure, BackendError::Transient(_));
                        let reason = failure.to_string();
                        self.metrics.failures.inc();
                        record_rule_failure(state, *index, eval_ms, &reason);
                        first_error.get_or_insert(reason);
                    }
                }
            }
        }

        if let Some(reason) = first_error {
            return Err(reason);
        }

        if !is_stored {
            self.record_completed(state, &[eval_ms]).await.inspect_err(|_| progress.has_waited = true)?;
        }
        self.metrics.samples.set(progress.samples as f64);
        Ok(())
    }

    /// Runs consecutive evaluations with one range query per rule. `state` changes only if all of them
    /// complete.
    ///
    /// # Errors
    /// [`BackendError::Transient`] if the same range can be retried. After any other error, a shorter range
    /// may succeed.
    pub(crate) async fn evaluate_range(
        &self,
        state: &mut Arc<GroupState>,
        dependencies: &RuleDependencies,
        eval_times_ms: &[i64],
        is_stored: bool,
    ) -> Result<(), BackendError> {
        let (Some(first), Some(last)) = (eval_times_ms.first(), eval_times_ms.last()) else { return Ok(()) };
        let step_ms = eval_times_ms.get(1).map_or(1, |second| second - first);
        let grid =
            EvalGrid { start_ms: state.query_time_ms(*first), end_ms: state.query_time_ms(*last), step_ms };

        let mut next = Arc::clone(state);
        for index in dependencies.batches().iter().flatten().copied() {
            let Some(rule) = state.group().rules.get(index) else { continue };
            let result = {
                let _permit = self.context.evaluation_permits.acquire(&self.key.tenant).await;
                self.run_query(state.group(), &rule.expression, grid, QueryScope::for_rule(rule)).await
            };
            // The same range is retried until the data is available, so the rule must not look healthy.
            if let Err(BackendError::Transient(reason)) = &result {
                self.metrics.failures.inc();
                record_rule_failure(state, index, *first, reason);
            }
            let value = result?.value;

            let mut samples = Vec::new();
            for (step, eval_ms) in eval_times_ms.iter().enumerate() {
                let result = result_at_step(&value, grid, step);
                let outcome = self.evaluate_rule(next.clone(), index, *eval_ms, result).await;
                if !is_stored {
                    samples.extend(outcome.timestamped_samples());
                }
                self.metrics.evaluations.inc();
                Arc::make_mut(&mut next).commit(outcome, Ok(()));
            }

            self.write_in_batches(samples).await.map_err(BackendError::Transient)?;
        }

        if !is_stored {
            self.record_completed(&next, eval_times_ms).await.map_err(BackendError::Transient)?;
        }

        *state = next;
        Ok(())
    }

    /// Writes the results of a batch of independent rules. Combines them into one write if possible, which is
    /// cheaper than one write per rule.
    async fn write_results(&self, evaluated: &mut [Result<RuleResult, BackendError>]) {
        let samples =
            |rule_result: &RuleResult| rule_result.outcome.timestamped_samples().collect::<Vec<_>>();
        let all_samples: Vec<_> = evaluated.iter().flatten().flat_map(samples).collect();
        if all_samples.len() <= MAX_SAMPLES_PER_WRITE {
            match self.write(all_samples).await {
                Ok(None) => return,
                // Write each rule separately below, to find out whose samples were rejected. Writes are
                // idempotent.
                Ok(Some(_)) => {}
                Err(reason) => {
                    let succeeded = evaluated.iter_mut().filter(|result| result.is_ok());
                    succeeded.for_each(|result| *result = Err(BackendError::Transient(reason.clone())));
                    return;
                }
            }
        }

        for result in evaluated {
            let Ok(rule_result) = result else { continue };
            match self.write(samples(rule_result)).await {
                Ok(rejection) => rule_result.stats.write_rejection = rejection,
                Err(reason) => *result = Err(BackendError::Transient(reason)),
            }
        }
    }

    /// Runs a rule's query and evaluates the rule. Returns an error only if the evaluation should be retried;
    /// other query errors become part of the outcome.
    async fn query_and_evaluate_rule(
        &self,
        state: Arc<GroupState>,
        index: usize,
        eval_ms: i64,
        retry_on_timeout: bool,
    ) -> Result<RuleResult, BackendError> {
        let _permit = self.context.evaluation_permits.acquire(&self.key.tenant).await;
        let started_ms = now_ms();
        let started = Instant::now();

        let group = Arc::clone(state.group());
        let rule = group
            .rules
            .get(index)
            .ok_or_else(|| BackendError::Permanent("the group has no such rule".to_owned()))?;

        let time_ms = state.query_time_ms(eval_ms);
        let step_ms = group.interval_ms.unwrap_or(self.context.settings().interval_ms);
        let grid = EvalGrid { start_ms: time_ms, end_ms: time_ms, step_ms };
        let mut warnings = Vec::new();
        let result = match self.run_query(&group, &rule.expression, grid, QueryScope::for_rule(rule)).await {
            Ok(output) => {
                warnings = output.warnings;
                samples_at_step(&output.value, 0).map_err(|error| error.0)
            }
            Err(failure @ BackendError::Transient(_)) => return Err(failure),
            Err(failure @ BackendError::Timeout(_)) if retry_on_timeout => return Err(failure),
            Err(BackendError::Timeout(reason) | BackendError::Permanent(reason)) => Err(reason),
        };

        let outcome = self.evaluate_rule(state, index, eval_ms, result).await;
        Ok(RuleResult {
            outcome,
            stats: EvaluationStats {
                started_ms,
                duration: started.elapsed(),
                write_rejection: None,
                warnings,
            },
        })
    }

    /// Evaluates a rule on its query result. Alerts and large results run on a blocking thread, because
    /// templates can block on further queries and large results are CPU-intensive.
    async fn evaluate_rule(
        &self,
        state: Arc<GroupState>,
        index: usize,
        eval_ms: i64,
        result: Result<Vec<VectorElement>, String>,
    ) -> RuleOutcome {
        let is_alerting = state.group().rules.get(index).is_some_and(|rule| rule.alerting().is_some());
        let series_count = result.as_ref().map_or(0, |series| series.len() + state.late_alert_count(index));
        if series_count == 0 || !is_alerting && series_count < 1000 {
            return state.evaluate(index, eval_ms, result, &|_| Err("only alerts have templates".to_owned()));
        }

        let evaluator = self.clone();
        let fallback_state = Arc::clone(&state);
        let runtime = Handle::current();
        // Avoid the shared blocking pool: this thread waits for template queries, which themselves need that
        // pool.
        let task = tokio::task::spawn_blocking(move || {
            let template_query =
                |text: &str| runtime.block_on(evaluator.run_template_query(state.group(), text, eval_ms));
            state.evaluate(index, eval_ms, result, &template_query)
        });

        task.await.unwrap_or_else(|error| {
            tracing::error!(%error, group = %self.key, "rule evaluation panicked; this is a bug");
            fallback_state.evaluate(
                index,
                eval_ms,
                Err(format!("rule evaluation panicked: {error}")),
                &|_| Ok(vec![]),
            )
        })
    }

    /// Writes samples. Returns the reason if some were permanently rejected, and an error if the write should
    /// be retried.
    pub(crate) async fn write(&self, samples: Vec<(Labels, Sample)>) -> Result<Option<String>, String> {
        self.write_to(&self.key.tenant, samples, Temporality::Absolute).await
    }

    /// Like [`Self::write`], but for any number of samples. Rejections are ignored.
    pub(crate) async fn write_in_batches(&self, mut samples: Vec<(Labels, Sample)>) -> Result<(), String> {
        while !samples.is_empty() {
            let rest = samples.split_off(samples.len().min(MAX_SAMPLES_PER_WRITE));
            self.write(std::mem::replace(&mut samples, rest)).await?;
        }
        Ok(())
    }

    /// Like [`Self::write`], but for any tenant and temporality.
    pub(crate) async fn write_to(
        &self,
        tenant: &Tenant,
        samples: Vec<(Labels, Sample)>,
        temporality: Temporality,
    ) -> Result<Option<String>, String> {
        if samples.is_empty() {
            return Ok(None);
        }
        if !self.may_evaluate() {
            return Err("this process no longer holds the lease on the rule group".to_owned());
        }

        match self.context.writer.write(tenant, samples, temporality).await {
            Ok(rejection) => Ok(rejection),
            Err(BackendError::Permanent(reason)) => Ok(Some(reason)),
            Err(BackendError::Transient(reason) | BackendError::Timeout(reason)) => {
                Err(format!("failed to write the rule results: {reason}"))
            }
        }
    }

    /// Records evaluations as completed, with the outages and unsent alerts that a replay must take into account.
    async fn record_completed(&self, state: &GroupState, eval_times_ms: &[i64]) -> Result<(), String> {
        let sample = |metric: &str, time_ms: i64, value_ms: i64| {
            (group_series(metric, &self.key), Sample::float(time_ms, value_ms as f64 / 1000.0))
        };

        let mut samples = Vec::new();
        for outage in state.outages() {
            if eval_times_ms.iter().any(|eval_ms| outage.contains(state.query_time_ms(*eval_ms))) {
                samples.push(sample(OUTAGE_METRIC, outage.end_ms, outage.start_ms));
            }
        }
        if let Some((eval_ms, end_ms)) = eval_times_ms.last().zip(state.oldest_unsent_ms()) {
            samples.push(sample(UNSENT_METRIC, state.query_time_ms(*eval_ms), end_ms));
        }
        for eval_ms in eval_times_ms {
            samples.push(sample(COMPLETED_METRIC, state.query_time_ms(*eval_ms), *eval_ms));
        }

        let rejection = self.write(samples).await?;
        if let Some(reason) = rejection {
            tracing::warn!(group = %self.key, reason, "failed to record the completed rule group evaluation");
        }
        Ok(())
    }
}

/// Returns the labels of a group's series of `metric`.
pub(crate) fn group_series(metric: &str, key: &GroupKey) -> Labels {
    Labels::from_pairs([
        (METRIC_NAME, metric),
        ("namespace", key.namespace.as_str()),
        ("rule_group", key.name.as_str()),
    ])
}

/// Marks a rule as failing, without changing its alerts.
fn record_rule_failure(state: &mut Arc<GroupState>, index: usize, eval_ms: i64, reason: &str) {
    let outcome = state.evaluate(index, eval_ms, Err(reason.to_owned()), &|_| Ok(vec![]));
    Arc::make_mut(state).commit(outcome, Ok(()));
}

/// Extracts the result of one evaluation from the result of a range query.
pub(crate) fn result_at_step(
    value: &QueryValue,
    grid: EvalGrid,
    step: usize,
) -> Result<Vec<VectorElement>, String> {
    let QueryValue::Matrix(series) = value else {
        return samples_at_step(value, step).map_err(|error| error.0);
    };
    let t_ms = grid.time(step);
    let sample_at_time = |(labels, points): &(Labels, tricord_model::SeriesPoints)| {
        let sample = points.get(points.t_ms.binary_search(&t_ms).ok()?)?;
        Some(VectorElement { labels: labels.clone(), value: sample.value })
    };
    Ok(series.iter().filter_map(sample_at_time).collect())
}
