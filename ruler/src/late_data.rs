//! Makes rules see the lines and spans that arrive after their evaluation, up to [`MAX_LATENESS_MS`] late.
//!
//! Evaluations run on time. Before some of them, a *recheck* repeats the recent evaluations with one range query,
//! and compares the result with the rule's `ledger`, which records what the rule has already acted on. `alerts` then
//! finds the alerts that are still owed, and `recount` the amounts that recorded series lack. The ledger is stored,
//! so another process continues where this one stopped. For results that cannot be added up, `restore` finds the
//! series that were never written. `audit` reports the data that is too late for any of them.
//!
//! Rechecks are spaced so that they read each record about [`MAX_READS`] times, whatever the interval. The result
//! cache reduces that to the steps whose data has changed.
//!
//! Samples have no such cache, so `promql` rechecks each evaluation only once.

mod alerts;
mod audit;
mod early_alerts;
pub(crate) mod ledger;
pub(crate) mod promql;
pub(crate) mod recount;
mod restore;
mod sql;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use tricord_model::{Labels, Sample};
use tricord_promql::value::{ABSENT, EvalGrid, QueryValue, SeriesColumn, is_absent};
use tricord_rules::{
    GroupState, LATE_FIRING_MS, LateDataPolicy, MAX_LATENESS_MS, QueryLanguage, ResultTrend, Rule,
    VectorElement,
};

use crate::backend::QueryScope;
use crate::evaluation::GroupEvaluator;
use crate::group_status::LateDataStatus;
use audit::ResultAudit;
pub(crate) use early_alerts::NotifiedSeries;
use ledger::Ledger;
use promql::PromqlLateData;
use recount::{Recount, Totals};
pub(crate) use sql::SqlLateData;

/// The length of a recheck's range, divided by the time between rechecks.
const MAX_READS: i64 = 10;
const MAX_RECHECK_INTERVAL_MS: i64 = 10 * 60_000;
const MAX_RECHECK_STEPS: i64 = 10_000;
/// The longest time for the recheck and the audit of one evaluation together. Both delay alerts.
const RECHECK_TIMEOUT: Duration = Duration::from_secs(25);
/// How many consecutive failures of a recheck are retried at the next evaluation.
const MAX_RETRIES: u32 = 3;

/// Rechecks the rules of a group.
pub(crate) struct LateDataTracker {
    /// The LogQL and TraceQL rules.
    rules: Vec<RuleTracker>,
    pub(crate) promql: PromqlLateData,
    interval_ms: i64,
    /// The last evaluation after which alerts were sent.
    last_live_ms: i64,
    /// The times around the last catch-up, whose evaluations sent no alerts.
    catch_up_ms: Range<i64>,
    /// The duration of the last evaluation's rechecks.
    recheck_duration: Duration,
}

struct RuleTracker {
    index: usize,
    policy: LateDataPolicy,
    ledger: Ledger,
    /// The query time of the first evaluation with this tracker.
    first_ms: i64,
    rechecks: Periodic,
    audit: ResultAudit,
    /// The ledger entries of late alerts that have not been sent yet, each with the fingerprint of its series. A
    /// checkpoint has none.
    unsent: Vec<(Option<u128>, (Labels, Sample))>,
    /// Ledger entries, each with the time from which it may be written.
    deferred: Vec<(i64, (Labels, Sample))>,
    status: LateDataStatus,
}

/// One evaluation of a group.
#[derive(Clone, Copy)]
struct Evaluation<'a> {
    evaluator: &'a GroupEvaluator,
    state: &'a GroupState,
    eval_ms: i64,
    /// The query time, which is also the time of ledger entries.
    time_ms: i64,
    interval_ms: i64,
}

/// The outcome of a recheck.
enum Finding {
    Alerts(Vec<VectorElement>),
    Corrections(BTreeMap<Labels, f64>),
}

impl LateDataTracker {
    /// Creates the tracker of a group whose last evaluation was at `last_eval_ms`.
    pub(crate) fn new(
        evaluator: &GroupEvaluator,
        state: &GroupState,
        interval_ms: i64,
        last_eval_ms: i64,
    ) -> Self {
        let track = |(index, rule): (usize, &Rule)| {
            let policy = rule.late_data_policy(interval_ms)?;
            let for_ms = rule.alerting().map_or(0, |alerting| alerting.for_ms);

            // An edited alert must not fire again, but the counts of another query cannot be compared.
            let query = match policy {
                LateDataPolicy::Alert(_) => String::new(),
                _ => format!("{interval_ms} {}", rule.expression.text()),
            };
            Some(RuleTracker {
                index,
                policy,
                ledger: Ledger::new(&evaluator.key, &rule.name, &rule.labels, &query),
                first_ms: state.query_time_ms(last_eval_ms + interval_ms),
                rechecks: Periodic::for_rechecks(for_ms),
                audit: ResultAudit::new(interval_ms),
                unsent: Vec::new(),
                deferred: Vec::new(),
                status: LateDataStatus::default(),
            })
        };

        let rules = state.group().rules.iter().enumerate().filter_map(track).collect();
        Self {
            rules,
            promql: PromqlLateData::new(state, interval_ms),
            interval_ms,
            last_live_ms: last_eval_ms,
            catch_up_ms: 0..0,
            recheck_duration: Duration::ZERO,
        }
    }

    /// Runs the due rechecks before the group's latest evaluation, and adds their findings to `state`.
    pub(crate) async fn recheck(
        &mut self,
        evaluator: &GroupEvaluator,
        state: &mut Arc<GroupState>,
        eval_ms: i64,
    ) {
        self.promql.apply_findings(state);

        let evaluation = Evaluation::new(evaluator, state, eval_ms, self.interval_ms);
        if eval_ms - self.last_live_ms > self.interval_ms {
            // The previous process may have stopped before it recorded its last alerts.
            self.catch_up_ms = state.query_time_ms(self.last_live_ms - self.interval_ms)..evaluation.time_ms;
        }
        self.last_live_ms = eval_ms;

        let mut rechecks = Vec::new();
        for rule in &mut self.rules {
            rechecks.push(rule.recheck(evaluation, self.catch_up_ms.clone()));
        }
        let started = Instant::now();
        let findings = join_all(rechecks).await;
        self.recheck_duration = started.elapsed();

        for (rule, finding) in self.rules.iter().zip(findings) {
            match finding {
                Some(Finding::Alerts(series)) => Arc::make_mut(state).set_late_alerts(rule.index, series),
                Some(Finding::Corrections(amounts)) => {
                    let is_additive = rule.policy == LateDataPolicy::CarryForward;
                    Arc::make_mut(state).set_corrections(rule.index, eval_ms, amounts, is_additive);
                }
                None => {}
            }
        }
    }

    /// Records the alerts that were sent after the evaluation at `eval_ms`, and runs the due audits.
    pub(crate) async fn finish(&mut self, evaluator: &GroupEvaluator, state: &Arc<GroupState>, eval_ms: i64) {
        self.promql.start_if_due(evaluator, state, eval_ms);

        let evaluation = Evaluation::new(evaluator, state, eval_ms, self.interval_ms);
        let audit_timeout = RECHECK_TIMEOUT.saturating_sub(self.recheck_duration);
        let mut finishing = Vec::new();
        for rule in &mut self.rules {
            finishing.push(rule.finish(evaluation, audit_timeout));
        }
        join_all(finishing).await;
    }

    /// Returns the status of each tracked rule, by its index.
    pub(crate) fn statuses(&self) -> BTreeMap<usize, LateDataStatus> {
        self.rules
            .iter()
            .map(|rule| (rule.index, rule.status.clone()))
            .chain(self.promql.statuses())
            .collect()
    }
}

impl RuleTracker {
    async fn recheck(&mut self, evaluation: Evaluation<'_>, catch_up_ms: Range<i64>) -> Option<Finding> {
        let is_alerting = matches!(self.policy, LateDataPolicy::Alert(_));
        let must_wait = is_alerting && evaluation.state.is_affected_by_outage(evaluation.eval_ms);
        if must_wait || !self.rechecks.take_due(evaluation.time_ms) {
            return None;
        }

        let find = async {
            match self.policy {
                LateDataPolicy::Alert(trend) => self.find_alerts(evaluation, trend, catch_up_ms).await,
                LateDataPolicy::CarryForward => self.find_corrections(evaluation).await,
                LateDataPolicy::Restore(trend) => self.find_missed_series(evaluation, trend).await,
            }
        };
        let finding = with_timeout(RECHECK_TIMEOUT, find).await;
        self.status.error = finding.as_ref().err().cloned();
        if self.rechecks.retry_if_failed(finding.is_err()) {
            return None;
        }

        // The next recheck covers the range of a failed one. Late alerts keep firing until the ledger has them.
        let has_finished_alerts = is_alerting && self.unsent.is_empty() && self.deferred.is_empty();
        finding.ok().or_else(|| has_finished_alerts.then(|| Finding::Alerts(Vec::new())))
    }

    async fn find_alerts(
        &mut self,
        evaluation: Evaluation<'_>,
        trend: ResultTrend,
        catch_up_ms: Range<i64>,
    ) -> Result<Finding, String> {
        let Evaluation { evaluator, state, eval_ms, time_ms, interval_ms } = evaluation;
        let rule = evaluation.rule(self.index)?;
        let for_ms = rule.alerting().map_or(0, |alerting| alerting.for_ms);
        self.write_due_entries(evaluation).await?;

        let checkpoints_ms =
            self.ledger.read_checkpoints(evaluator, time_ms, interval_ms.saturating_add(for_ms)).await?;
        let checkpoint_ms = checkpoints_ms.last().copied().unwrap_or(time_ms - self.rechecks.interval_ms);
        let settled_ms = checkpoint_ms - MAX_LATENESS_MS;
        let grid = evaluation.grid_after(settled_ms.saturating_sub(for_ms));
        let series = evaluation.query(self.index, grid).await?;
        self.audit.remember(&series, grid);

        let entries = if series.is_empty() {
            BTreeMap::new()
        } else {
            self.ledger.read(evaluator, grid.start_ms - interval_ms..time_ms).await?
        };
        let trusted_until_ms = time_ms - trend.min_age_ms();
        let search = alerts::EpisodeSearch { grid, for_ms, settled_ms, trusted_until_ms, catch_up_ms };

        // A lack of data means nothing before the rule existed, or while Tricord was unavailable. TraceQL fills the
        // steps without spans with zeros.
        let created_ms = checkpoints_ms.first().copied().unwrap_or(time_ms);
        let is_gap =
            |step_ms: i64| step_ms < created_ms || state.is_affected_by_outage(step_ms + eval_ms - time_ms);
        let fills_zeros = rule.expression.language() == QueryLanguage::TraceQl;

        // A late alert enters the ledger only when it stops firing. Until then, every recheck finds it again, also
        // in another process.
        let mut late = Vec::new();
        self.unsent.clear();
        for mut column in series {
            for (step, value) in column.floats.iter_mut().enumerate() {
                if (fills_zeros && *value == 0.0)
                    || (trend == ResultTrend::Shortfall && is_gap(grid.time(step)))
                {
                    *value = ABSENT;
                }
            }

            let fingerprint = column.labels.fingerprint();
            let notified_ms = entries.get(&fingerprint).map_or(&[][..], |points| points.t_ms.as_slice());
            let mut late_value = None;
            for episode in search.find_unrecorded(&column, notified_ms) {
                // A growing result keeps its last evaluation.
                let first_ms = if trend == ResultTrend::Growing { episode.end_ms } else { episode.start_ms };
                let steps = 0..=(episode.end_ms - first_ms) / interval_ms;
                let new_entries =
                    steps.map(|step| self.ledger.entry(fingerprint, first_ms + step * interval_ms, 1.0));
                if episode.is_notified {
                    self.deferred.extend(new_entries.map(|entry| (time_ms, entry)));
                } else {
                    self.unsent.extend(new_entries.map(|entry| (Some(fingerprint), entry)));
                    late_value = Some(episode.value);
                }
            }
            late.extend(late_value.map(|value| VectorElement::float(column.labels, value)));
        }

        let limit = state.group().limit as usize;
        if limit > 0 && late.len() > limit {
            self.status.add_changes((late.len() - limit) as u64);
            late.truncate(limit);
        }

        let checkpoint = self.ledger.checkpoint(time_ms);
        if late.is_empty() {
            self.deferred.push((time_ms, checkpoint))
        } else {
            self.unsent.push((None, checkpoint))
        }
        Ok(Finding::Alerts(late))
    }

    async fn find_missed_series(
        &mut self,
        evaluation: Evaluation<'_>,
        trend: ResultTrend,
    ) -> Result<Finding, String> {
        let Evaluation { evaluator, time_ms, interval_ms, .. } = evaluation;
        let rule = evaluation.rule(self.index)?;
        let grid = evaluation.grid_after(time_ms - MAX_LATENESS_MS - self.rechecks.interval_ms - interval_ms);
        let series = evaluation.query(self.index, grid).await?;
        let changes = self.audit.count_changes(&series, grid);
        self.status.add_changes(changes);
        if series.is_empty() || trend == ResultTrend::Shortfall {
            return Ok(Finding::Corrections(BTreeMap::new()));
        }

        let written = evaluator.read_recorded(rule, grid.start_ms..time_ms).await?;
        let trusted_until_ms = time_ms - trend.min_age_ms();
        Ok(Finding::Corrections(restore::find_missed_values(rule, &series, grid, trusted_until_ms, &written)))
    }

    async fn find_corrections(&mut self, evaluation: Evaluation<'_>) -> Result<Finding, String> {
        let Evaluation { evaluator, time_ms, interval_ms, .. } = evaluation;
        let rule = evaluation.rule(self.index)?;
        let recounts =
            Recount::plan(evaluator, &self.ledger, self.first_ms, time_ms, interval_ms, MAX_LATENESS_MS)
                .await?;

        let grid =
            evaluation.grid_after(recounts.first().map_or(time_ms, |recount| recount.settling_ms.start));
        let series = evaluation.query(self.index, grid).await?;
        self.audit.remember(&series, grid);

        let totals = |recount: Recount| std::future::ready(Ok(sum_results(rule, &series, grid, &recount)));
        Recount::find_corrections(recounts, evaluator, &self.ledger, totals).await.map(Finding::Corrections)
    }

    async fn finish(&mut self, evaluation: Evaluation<'_>, audit_timeout: Duration) {
        let Evaluation { state, eval_ms, time_ms, .. } = evaluation;
        // Each entry waits at least one evaluation, because a crash can lose an alert that is still queued.
        for fingerprint in state.notified_series(self.index, eval_ms) {
            self.deferred.push((time_ms + 1, self.ledger.entry(fingerprint, time_ms, 1.0)));
        }
        if !self.unsent.is_empty() && state.has_raised_alerts(self.index, eval_ms) {
            // The time in a previous process counts.
            let fired_times_ms = state.fired_times_ms(self.index);
            for (fingerprint, entry) in self.unsent.drain(..) {
                let fired_ms = fingerprint.and_then(|fingerprint| fired_times_ms.get(&fingerprint));
                let elapsed_ms = fired_ms.map_or(0, |fired_ms| eval_ms - fired_ms);
                self.deferred.push((time_ms + (LATE_FIRING_MS - elapsed_ms).clamp(1, LATE_FIRING_MS), entry));
            }
        }

        let mut result = self.write_due_entries(evaluation).await;
        if let Some(grid) = self.audit.take_due_grid(time_ms) {
            let series = with_timeout(audit_timeout, evaluation.query(self.index, grid)).await;
            let changes = series.map(|series| self.audit.count_changes(&series, grid));
            result = result.and(changes.map(|count| self.status.add_changes(count)));
        }

        if let Err(reason) = result {
            self.status.error = Some(reason);
        }
    }

    /// Writes the deferred entries that are due. If that fails, a later recheck finds their alerts again.
    async fn write_due_entries(&mut self, evaluation: Evaluation<'_>) -> Result<(), String> {
        // After the clock was set back, the entries of the future are due as well.
        let waiting_ms = evaluation.time_ms + 1..=evaluation.time_ms + LATE_FIRING_MS;
        let due = self.deferred.extract_if(.., |(due_ms, _)| !waiting_ms.contains(&*due_ms));
        let entries: Vec<(Labels, Sample)> = due.map(|(_, entry)| entry).collect();
        ledger::write(evaluation.evaluator, entries).await
    }
}

impl<'a> Evaluation<'a> {
    fn new(evaluator: &'a GroupEvaluator, state: &'a GroupState, eval_ms: i64, interval_ms: i64) -> Self {
        Self { evaluator, state, eval_ms, time_ms: state.query_time_ms(eval_ms), interval_ms }
    }

    fn rule(self, index: usize) -> Result<&'a Rule, String> {
        self.state.group().rules.get(index).ok_or_else(|| "the group has no such rule".to_owned())
    }

    /// Returns the earlier evaluations whose query time is after `after_ms`. It ends before it starts if there are none.
    fn grid_after(self, after_ms: i64) -> EvalGrid {
        let steps = ((self.time_ms.saturating_sub(after_ms) - 1) / self.interval_ms).min(MAX_RECHECK_STEPS);
        let start_ms = self.time_ms - steps * self.interval_ms;
        EvalGrid { start_ms, end_ms: self.time_ms - self.interval_ms, step_ms: self.interval_ms }
    }

    async fn query(self, index: usize, grid: EvalGrid) -> Result<Vec<SeriesColumn>, String> {
        if grid.end_ms < grid.start_ms {
            return Ok(Vec::new());
        }

        let rule = self.rule(index)?;
        let scope = QueryScope::for_rule(rule);
        let _permit = self.evaluator.context.evaluation_permits.acquire(&self.evaluator.key.tenant).await;
        match self.evaluator.run_query(self.state.group(), &rule.expression, grid, scope).await?.value {
            QueryValue::Vector(series) => Ok(series),
            _ => Ok(Vec::new()),
        }
    }
}

/// Returns the sums of a recording rule's results for `recount`, by their output labels.
fn sum_results(
    rule: &Rule,
    series: &[SeriesColumn],
    grid: EvalGrid,
    recount: &Recount,
) -> BTreeMap<Labels, Totals> {
    let mut totals: BTreeMap<Labels, Totals> = BTreeMap::new();
    for column in series {
        let total = totals.entry(rule.output_labels(&column.labels)).or_default();
        for (step, value) in column.floats.iter().enumerate().filter(|(_, value)| is_event(**value)) {
            if grid.time(step) <= recount.settling_ms.end {
                total.settling += value;
            } else if grid.time(step) <= recount.open_ms.end {
                total.open += value;
            }
        }
    }
    totals
}

async fn with_timeout<T>(
    timeout: Duration,
    work: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let result = tokio::time::timeout(timeout, work).await;
    result.map_err(|_| format!("timeout after {timeout:.0?}"))?
}

/// Returns whether a value is evidence of data. A zero can also fill a step without any.
fn is_event(value: f64) -> bool {
    !is_absent(value) && value != 0.0
}

/// Rounds a duration up to a positive number of intervals.
fn round_up_ms(duration_ms: i64, interval_ms: i64) -> i64 {
    ((duration_ms.max(1) - 1) / interval_ms + 1) * interval_ms
}

/// Work that runs at most once per interval.
struct Periodic {
    interval_ms: i64,
    last_ms: Option<i64>,
    /// The number of consecutive failures.
    failures: u32,
}

impl Periodic {
    fn new(interval_ms: i64) -> Self {
        Self { interval_ms, last_ms: None, failures: 0 }
    }

    /// Returns the schedule of rechecks whose range is `extra_range_ms` longer than the maximum lateness.
    fn for_rechecks(extra_range_ms: i64) -> Self {
        let interval_ms =
            (MAX_LATENESS_MS.saturating_add(extra_range_ms) / MAX_READS).min(MAX_RECHECK_INTERVAL_MS);
        Self::new(interval_ms)
    }

    /// Makes failed work due again, up to [`MAX_RETRIES`] times in a row. Returns whether it did.
    fn retry_if_failed(&mut self, has_failed: bool) -> bool {
        self.failures = if has_failed { self.failures.saturating_add(1) } else { 0 };
        let should_retry = (1..=MAX_RETRIES).contains(&self.failures);
        if should_retry {
            self.make_due();
        }
        should_retry
    }

    fn make_due(&mut self) {
        self.last_ms = None;
    }

    /// Returns whether the work is due, and if so, counts it as done.
    fn take_due(&mut self, time_ms: i64) -> bool {
        let is_due =
            self.last_ms.is_none_or(|last_ms| !(last_ms..last_ms + self.interval_ms).contains(&time_ms));
        if is_due {
            self.last_ms = Some(time_ms);
        }
        is_due
    }
}
