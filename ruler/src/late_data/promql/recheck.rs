//! One recheck of a group's PromQL rules, in their order.
//!
//! A recording rule writes the samples that are missing, at their own timestamps. Each rule waits for the rechecks of the
//! recording rules that it reads, also in other groups. Only the evaluations that the group has completed count.
//!
//! An evaluation proves nothing if samples were deleted after it, or if it would compare an inexact recorded value with
//! complete data.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use tokio::runtime::Handle;
use tricord_model::{Labels, Matcher, Sample, SampleValue, SeriesPoints, is_stale};
use tricord_promql::value::EvalGrid;
use tricord_rules::{
    ALERT_NAME_LABEL, ALERTS, GroupSchedule, GroupState, LATE_ALERTS, MAX_LATENESS_MS, Outage, Rule,
    RuleDependencies, SettledResults, VectorElement,
};

use super::checkpoints::{Checkpoints, RecordedInputs, RuleProgress, input_metrics};
use crate::backend::{BackendError, QueryScope};
use crate::evaluation::{COMPLETED_METRIC, GroupEvaluator, OUTAGE_METRIC, result_at_step};
use crate::late_data::MAX_RECHECK_STEPS;

/// The longest time that one recheck covers of a backlog, unless that is less than [`MIN_BATCH_STEPS`] evaluations.
const MAX_BATCH_MS: i64 = 10 * 60_000;
const MIN_BATCH_STEPS: i64 = 4;
/// The recheck of a rule ends early when its results have this many samples.
const MAX_SAMPLES: usize = 2_000_000;
/// It also ends early after this many queries for single evaluations.
const MAX_INSTANT_QUERIES: usize = 500;
/// Permits a difference of about 10% without a warning. Even prompt samples are in flight for a moment.
const WARNING_TOLERANCE: f64 = 0.05;
/// A larger relative difference makes a recorded value inexact.
const ROUNDING_TOLERANCE: f64 = 1e-9;
/// The longest time that a rule waits for the recheck of its inputs.
const MAX_INPUT_WAIT_MS: i64 = 10 * 60_000;

/// A recheck that starts after the evaluation at `eval_ms`.
pub(super) struct Recheck {
    pub(super) evaluator: GroupEvaluator,
    pub(super) state: Arc<GroupState>,
    pub(super) eval_ms: i64,
    pub(super) interval_ms: i64,
    /// The query time at which the rules without a checkpoint start.
    pub(super) first_ms: i64,
}

/// The outcome for one rule.
pub(super) struct RuleReport {
    /// The progress without the evaluations whose alerts are still to be sent.
    pub(super) progress: Option<RuleProgress>,
    /// `None` if no evaluation was rechecked.
    pub(super) finding: Option<Finding>,
    pub(super) error: Option<String>,
}

/// The differences between a rule's settled results and those that it acted on.
pub(super) struct Finding {
    pub(super) progress: RuleProgress,
    pub(super) alerts: Vec<VectorElement>,
    /// The number of results that could not be corrected.
    pub(super) changes: u64,
    /// Whether further evaluations are ready for a recheck.
    pub(super) has_backlog: bool,
}

/// The past of a group.
#[derive(Default)]
struct GroupHistory {
    /// The query times of the completed evaluations.
    completed_ms: BTreeSet<i64>,
    outages: Vec<Outage>,
    inputs: RecordedInputs,
}

/// The part of a recheck for one rule.
struct RuleRecheck<'a> {
    recheck: &'a Recheck,
    history: &'a GroupHistory,
    index: usize,
    rule: &'a Rule,
    progress: RuleProgress,
    /// The last evaluation whose recorded inputs have been rechecked.
    inputs_until_ms: i64,
    /// The inexact evaluations of those inputs.
    inexact_inputs_ms: BTreeSet<i64>,
    /// The last evaluation to recheck. It moves back if the results are too large.
    end_ms: i64,
}

impl Recheck {
    /// Completes the reports, which are keyed by the index of their rule and have its progress if that is known.
    pub(super) async fn run(self, mut reports: BTreeMap<usize, RuleReport>) -> BTreeMap<usize, RuleReport> {
        if let Err(reason) = self.check_rules(&mut reports).await {
            for report in reports.values_mut() {
                report.error.get_or_insert_with(|| reason.clone());
            }
        }
        reports
    }

    async fn check_rules(&self, reports: &mut BTreeMap<usize, RuleReport>) -> Result<(), String> {
        let checkpoints =
            Checkpoints { evaluator: &self.evaluator, state: &self.state, interval_ms: self.interval_ms };
        let mut progress = self.load_progress(&checkpoints, reports).await?;
        let mut history = self.read_history(&checkpoints, &progress).await?;
        let dependencies = RuleDependencies::from_group(self.state.group());

        for (index, rule) in self.state.group().rules.iter().enumerate() {
            let Some(report) = reports.get_mut(&index) else { continue };
            let Some(previous) = progress.get(&index).copied() else { continue };
            report.progress = Some(previous);

            let inputs_until_ms = self.find_input_progress(index, rule, &dependencies, &progress, &history);
            let ready_ms = self.limit_input_wait(inputs_until_ms, &history);
            let end_ms = self.at_or_before(ready_ms.min(previous.until_ms + self.batch_ms()));
            if end_ms <= previous.until_ms {
                continue;
            }

            let part = RuleRecheck {
                recheck: self,
                history: &history,
                index,
                rule,
                progress: previous,
                inputs_until_ms,
                inexact_inputs_ms: history.inputs.inexact_times_ms(rule),
                end_ms,
            };

            // Such a recording rule would now read samples that were written after it ran.
            let reads_later_output = dependencies.inputs_of(index).any(|input| input >= index);
            let result = part.run(ready_ms, reads_later_output).await;
            match result {
                Ok((finding, inexact_ms)) => {
                    checkpoints.write_inexact(rule, &inexact_ms).await?;
                    history.inputs.inexact_ms.entry(rule.name.clone()).or_default().extend(inexact_ms);

                    if finding.alerts.is_empty() {
                        progress.insert(index, finding.progress);
                        report.progress = Some(finding.progress);
                    }
                    report.finding = Some(finding);
                }
                Err(reason) => report.error = Some(reason),
            }
        }

        checkpoints.write(self.eval_ms, &progress).await
    }

    /// Returns the progress of each rule: from its report, from its checkpoint, or that of a new rule.
    async fn load_progress(
        &self,
        checkpoints: &Checkpoints<'_>,
        reports: &BTreeMap<usize, RuleReport>,
    ) -> Result<BTreeMap<usize, RuleProgress>, String> {
        let max_age_ms = self.evaluator.context.catch_up_ms.max(self.batch_ms() + 2 * MAX_INPUT_WAIT_MS);
        let mut stored = BTreeMap::new();
        if reports.values().any(|report| report.progress.is_none()) {
            stored =
                checkpoints.read(self.eval_ms - max_age_ms - self.max_for_ms()..self.eval_ms + 1).await?;
        }

        let time_ms = self.time_ms();
        let created_ms = self.first_ms - self.interval_ms;
        let mut progress = BTreeMap::new();
        for (index, report) in reports {
            let known = report.progress.or_else(|| stored.get(index).copied());
            let known = known.unwrap_or(RuleProgress { since_ms: created_ms, until_ms: created_ms });

            // The progress is in the future after the clock was set back.
            let until_ms = known.until_ms.clamp(time_ms - max_age_ms, time_ms);
            progress.insert(*index, RuleProgress { since_ms: known.since_ms.min(until_ms), until_ms });
        }
        Ok(progress)
    }

    async fn read_history(
        &self,
        checkpoints: &Checkpoints<'_>,
        progress: &BTreeMap<usize, RuleProgress>,
    ) -> Result<GroupHistory, String> {
        let oldest_ms = progress.values().map(|progress| progress.until_ms).min();
        let Some(oldest_ms) = oldest_ms.filter(|ms| *ms < self.settled_ms()) else {
            return Ok(GroupHistory::default());
        };

        // An outage can affect the evaluations after its end.
        let range_ms = self.eval_ms - oldest_ms + self.max_for_ms() + 2 * MAX_LATENESS_MS + self.interval_ms;
        let completed = self.evaluator.read_times_in_range(COMPLETED_METRIC, range_ms, self.eval_ms).await?;
        let stored_outages =
            self.evaluator.read_times_in_range(OUTAGE_METRIC, range_ms, self.eval_ms).await?;
        let inputs = checkpoints.read_inputs(self.eval_ms - range_ms..self.eval_ms + 1, oldest_ms).await?;

        let mut outages = self.state.outages().to_vec();
        outages.extend(stored_outages.into_iter().map(|(end_ms, start_ms)| Outage { start_ms, end_ms }));
        let completed_ms = completed.into_iter().map(|(time_ms, _)| time_ms).collect();
        Ok(GroupHistory { completed_ms, outages, inputs })
    }

    /// Returns the last evaluation that has settled and whose recorded inputs have been rechecked.
    fn find_input_progress(
        &self,
        index: usize,
        rule: &Rule,
        dependencies: &RuleDependencies,
        progress: &BTreeMap<usize, RuleProgress>,
        history: &GroupHistory,
    ) -> i64 {
        let rules = &self.state.group().rules;
        // A recording rule that waited for later rules could wait for itself.
        let must_wait = |input: &usize| {
            let is_recording = rules.get(*input).is_some_and(|other| other.alerting().is_none());
            is_recording && (*input < index || rule.alerting().is_some())
        };
        let own_inputs = dependencies.inputs_of(index).filter(must_wait);
        let own_ms = own_inputs.filter_map(|input| progress.get(&input)).map(|progress| progress.until_ms);
        let other_ms = input_metrics(rule)
            .into_iter()
            .filter_map(|metric| history.inputs.progress_ms.get(metric).copied());

        own_ms.chain(other_ms).fold(self.settled_ms(), i64::min)
    }

    /// Returns the last evaluation that no longer waits for inputs whose progress is `inputs_ms`.
    fn limit_input_wait(&self, inputs_ms: i64, history: &GroupHistory) -> i64 {
        // An input may be failing, or no longer exist. After an interruption, it gets time for its backlog.
        let resumed_ms = history.outages.iter().map(|outage| outage.end_ms).fold(self.first_ms, i64::max);
        if self.time_ms() - resumed_ms < MAX_INPUT_WAIT_MS {
            self.at_or_before(inputs_ms)
        } else {
            self.at_or_before(inputs_ms.max(self.settled_ms() - MAX_INPUT_WAIT_MS))
        }
    }

    fn time_ms(&self) -> i64 {
        self.state.query_time_ms(self.eval_ms)
    }

    fn settled_ms(&self) -> i64 {
        self.at_or_before(self.time_ms() - MAX_LATENESS_MS)
    }

    /// Rounds a time down to the query time of an evaluation.
    fn at_or_before(&self, time_ms: i64) -> i64 {
        GroupSchedule::with_phase(self.interval_ms, self.time_ms()).at_or_before(time_ms)
    }

    fn batch_ms(&self) -> i64 {
        (MAX_BATCH_MS / self.interval_ms).clamp(MIN_BATCH_STEPS, MAX_RECHECK_STEPS / 2) * self.interval_ms
    }

    fn max_for_ms(&self) -> i64 {
        let alerting = self.state.group().rules.iter().filter_map(Rule::alerting);
        alerting.map(|alerting| alerting.for_ms).max().unwrap_or(0).min(MAX_RECHECK_STEPS * self.interval_ms)
    }
}

impl RuleRecheck<'_> {
    /// Returns the finding, and the inexact evaluations of a recording rule.
    async fn run(
        mut self,
        ready_ms: i64,
        reads_later_output: bool,
    ) -> Result<(Finding, BTreeSet<i64>), String> {
        let (evaluator, rule) = (&self.recheck.evaluator, self.rule);
        let _permit = evaluator.context.recheck_permits.acquire(&evaluator.key.tenant).await;

        let mut alerts = Vec::new();
        let mut changes = 0;
        let mut inexact_ms = BTreeSet::new();
        match rule.alerting() {
            Some(_) if rule.is_watchdog() || rule.reads_alerts() || rule.detects_only_absence() => {}
            Some(alerting) => alerts = self.find_late_alerts(alerting.for_ms).await?,
            None if reads_later_output || rule.reads_alerts() => inexact_ms.extend(self.new_evaluations()),
            None => {
                (changes, inexact_ms) = self.restore_samples().await?;
                inexact_ms.extend(self.new_evaluations().filter(|ms| self.has_inexact_input(*ms)));
            }
        }

        let limit = self.recheck.state.group().limit as usize;
        if limit > 0 && alerts.len() > limit {
            changes += (alerts.len() - limit) as u64;
            alerts.truncate(limit);
        }

        let progress = RuleProgress { until_ms: self.end_ms, ..self.progress };
        Ok((Finding { progress, alerts, changes, has_backlog: self.end_ms < ready_ms }, inexact_ms))
    }

    fn new_evaluations(&self) -> impl Iterator<Item = i64> {
        self.history.completed_ms.range(self.progress.until_ms + 1..=self.end_ms).copied()
    }

    /// Older samples do not matter, because the original evaluation saw all inputs of their time as they are now.
    fn has_inexact_input(&self, time_ms: i64) -> bool {
        time_ms > self.inputs_until_ms
            || self.inexact_inputs_ms.range(time_ms - MAX_LATENESS_MS + 1..=time_ms).next().is_some()
    }

    /// Returns `after_ms`, or the query time of a later delete of samples that the rule may have read or written.
    async fn skip_deletes(&self, after_ms: i64) -> Result<i64, String> {
        let Recheck { evaluator, state, .. } = self.recheck;
        let mut tenants = evaluator.tenants(state.group())?;
        tenants.push(evaluator.key.tenant.clone());

        let delete_ms = evaluator.context.queries.last_delete_ms(&tenants, after_ms).await?;
        Ok(delete_ms.map_or(after_ms, |delete_ms| state.query_time_ms(delete_ms).max(after_ms)))
    }

    async fn find_late_alerts(&mut self, for_ms: i64) -> Result<Vec<VectorElement>, String> {
        // With prompt data, the new evaluations usually show that nothing is missing.
        let until_ms = self.progress.until_ms;
        let candidates = self.find_unfired_alerts(until_ms, 0).await?;
        if candidates.is_empty() {
            return Ok(candidates);
        }

        // An episode may have begun, and fired, before them.
        let after_ms = self.skip_deletes((until_ms - MAX_LATENESS_MS).saturating_sub(for_ms)).await?;
        if after_ms >= self.end_ms {
            return Ok(Vec::new());
        }
        self.find_unfired_alerts(after_ms, for_ms).await
    }

    async fn find_unfired_alerts(
        &mut self,
        after_ms: i64,
        for_ms: i64,
    ) -> Result<Vec<VectorElement>, String> {
        let recheck = self.recheck;
        let mut results = self.query_results(after_ms).await?;
        if recheck.state.is_sensitive_to_gaps(self.index) {
            let outages = &self.history.outages;
            results.steps.retain(|time_ms, _| !outages.iter().any(|outage| outage.affects(*time_ms)));
        }
        let Some(start_ms) = first_result_ms(&results) else { return Ok(Vec::new()) };

        let range_ms =
            start_ms..recheck.time_ms().min(self.end_ms + MAX_LATENESS_MS + recheck.interval_ms) + 1;
        let matchers = vec![Matcher::equal(ALERT_NAME_LABEL, &self.rule.name)];
        let alerts = recheck.evaluator.read_samples(ALERTS, matchers.clone(), range_ms.clone()).await?;
        let late_alerts = recheck.evaluator.read_samples(LATE_ALERTS, matchers, range_ms).await?;

        let (evaluator, state, rule) =
            (recheck.evaluator.clone(), Arc::clone(&recheck.state), self.rule.clone());
        let (runtime, index) = (Handle::current(), self.index);
        let find = move || {
            let history = state.firing_history(index, &alerts, &late_alerts);
            let query = |text: &str, eval_ms: i64| {
                runtime.block_on(evaluator.run_template_query(state.group(), text, eval_ms))
            };
            state.find_unfired_alerts(&rule, &results, for_ms, &history, &query)
        };
        run_blocking(find).await?
    }

    /// Writes the missing samples of a recording rule. Returns the number of evaluations that still differ considerably, and
    /// the times of all that differ.
    async fn restore_samples(&mut self) -> Result<(u64, BTreeSet<i64>), String> {
        let results = self.query_results(self.progress.until_ms - 1).await?;
        let Some(start_ms) = first_result_ms(&results) else { return Ok((0, BTreeSet::new())) };
        let (rule, limit) = (self.rule.clone(), self.recheck.state.group().limit);

        let stored = self.read_recorded(start_ms..self.end_ms + 1).await?;
        let compare = move || {
            let results = results.into_recorded(&rule, limit);
            (results.find_missing_samples(&stored), results, stored)
        };
        let (mut missing, results, mut stored) = run_blocking(compare).await?;
        if !missing.is_empty() {
            self.remove_misleading_samples(&mut missing).await?;
        }

        // A sample cannot replace a stale marker, and only another read shows which ones were stored.
        if !missing.is_empty() {
            self.recheck.evaluator.write_in_batches(missing).await?;
            stored = self.read_recorded(start_ms..self.end_ms + 1).await?;
        }

        let find_changes = move || {
            let large = results.find_changes(&stored, WARNING_TOLERANCE).len() as u64;
            (large, results.find_changes(&stored, ROUNDING_TOLERANCE))
        };
        run_blocking(find_changes).await
    }

    /// Removes the samples that a client may have deleted, and those whose values later evaluations have already recorded.
    /// The latter would count twice in a sum, and make a counter appear to reset.
    async fn remove_misleading_samples(&self, missing: &mut Vec<(Labels, Sample)>) -> Result<(), String> {
        let after_ms = self.skip_deletes(self.progress.until_ms).await?;
        missing.retain(|(_, sample)| sample.t_ms > after_ms);
        if missing.is_empty() || !self.rule.lags_behind_late_samples() {
            return Ok(());
        }

        let stored = self.read_recorded(after_ms..self.end_ms + MAX_LATENESS_MS + 1).await?;
        missing.retain(|(labels, sample)| {
            let echo_ms = sample.t_ms..=sample.t_ms + MAX_LATENESS_MS;
            let has_echo =
                stored.get(labels).is_some_and(|points| points.t_ms.iter().any(|ms| echo_ms.contains(ms)));
            !has_echo || matches!(sample.value, SampleValue::Float(value) if is_stale(value))
        });
        Ok(())
    }

    async fn read_recorded(&self, range_ms: Range<i64>) -> Result<BTreeMap<Labels, SeriesPoints>, String> {
        Ok(self.recheck.evaluator.read_recorded(self.rule, range_ms).await?.into_iter().collect())
    }

    /// Repeats the completed evaluations after `after_ms`, with one range query if possible.
    async fn query_results(&mut self, after_ms: i64) -> Result<SettledResults, String> {
        let Self { recheck, history, rule, .. } = *self;
        let (evaluator, step_ms) = (&recheck.evaluator, recheck.interval_ms);
        let group = recheck.state.group();

        let after_ms = after_ms.max(self.progress.since_ms).max(self.end_ms - MAX_RECHECK_STEPS * step_ms);
        let grid =
            EvalGrid { start_ms: recheck.at_or_before(after_ms) + step_ms, end_ms: self.end_ms, step_ms };
        let scope = QueryScope::for_rule(rule);
        let mut range_value = None;
        if !rule.uses_query_range() {
            match evaluator.query_without_backoff(group, &rule.expression, grid, scope).await {
                Ok(output) => range_value = Some(output.value),
                Err(BackendError::Transient(reason)) => return Err(reason),
                // The range may exceed a limit that single evaluations do not.
                Err(_) => {}
            }
        }

        let mut results =
            SettledResults { steps: BTreeMap::new(), rechecked_until_ms: self.progress.until_ms };
        let mut sample_count = 0;
        for step in 0..grid.steps() {
            let time_ms = grid.time(step);
            if sample_count > MAX_SAMPLES || (range_value.is_none() && step >= MAX_INSTANT_QUERIES) {
                self.end_ms = time_ms - step_ms;
                if self.end_ms <= self.progress.until_ms {
                    return Err(format!(
                        "the rule needs more than {MAX_SAMPLES} samples or {MAX_INSTANT_QUERIES} queries"
                    ));
                }
                break;
            }
            if !history.completed_ms.contains(&time_ms) {
                continue;
            }
            if self.has_inexact_input(time_ms) && rule.combines_selectors() {
                results.steps.insert(time_ms, Vec::new());
                continue;
            }

            let instant = EvalGrid { start_ms: time_ms, end_ms: time_ms, step_ms };
            let result = match &range_value {
                Some(value) => result_at_step(value, grid, step),
                None => {
                    match evaluator.query_without_backoff(group, &rule.expression, instant, scope).await {
                        Ok(output) => result_at_step(&output.value, instant, 0),
                        Err(BackendError::Permanent(reason)) => Err(reason),
                        Err(error) => return Err(error.to_string()),
                    }
                }
            };

            // An evaluation that can never succeed must not hold up the later ones.
            if let Ok(series) = result {
                sample_count += series.len();
                results.steps.insert(time_ms, series);
            }
        }
        Ok(results)
    }
}

/// Returns the time of the first result that has a series.
fn first_result_ms(results: &SettledResults) -> Option<i64> {
    results.steps.iter().find(|(_, series)| !series.is_empty()).map(|(time_ms, _)| *time_ms)
}

/// Avoids the shared blocking pool, because `work` may wait for template queries that need it.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())
}
