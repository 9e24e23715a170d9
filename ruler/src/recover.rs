//! Recovers a rule group's progress and state from the series that it wrote.

use std::ops::Range;
use std::sync::Arc;

use tricord_model::{Labels, METRIC_NAME, Matcher, SeriesPoints, Tenant};
use tricord_promql::ast::{Duration, MatrixSelector, VectorSelector};
use tricord_promql::value::{EvalGrid, QueryValue};
use tricord_rules::{
    EvaluationSettings, GroupSchedule, GroupState, Outage, QueryLanguage, Rule, RuleExpression, RuleGroup,
};

use crate::backend::{BackendError, QueryScope};
use crate::evaluation::{COMPLETED_METRIC, GroupEvaluator, OUTAGE_METRIC, UNSENT_METRIC, group_series};
use crate::groups::GroupKey;

/// Minimum lookback for completed evaluations, so that alert state is recovered even if `rules.catch_up` is
/// short.
const MIN_LOOKBACK_MS: i64 = 15 * 60_000;
/// How far the previous ruler's clock may be ahead of this process's clock.
const CLOCK_SKEW_MS: i64 = 1000;

/// The recovered state and progress of a group.
pub(crate) struct RecoveredGroup {
    pub(crate) state: GroupState,
    /// The time of the last evaluation that `state` reflects.
    pub(crate) last_eval_ms: i64,
    /// The time of the last evaluation whose results are stored. The evaluations after `last_eval_ms` up to
    /// this time are replayed, to restore the alert state that is not stored.
    pub(crate) stored_until_ms: i64,
    /// The last time at which the group is known to have had no outage.
    pub(crate) available_ms: i64,
}

/// The evaluation time and sample timestamp of a completed evaluation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CompletedEvaluation {
    eval_ms: i64,
    time_ms: i64,
}

impl GroupEvaluator {
    /// Recovers the group's state. A group without a recently completed evaluation starts at its next
    /// scheduled time.
    pub(crate) async fn recover(
        &self,
        group: &Arc<RuleGroup>,
        settings: &Arc<EvaluationSettings>,
        schedule: &GroupSchedule,
        now_ms: i64,
    ) -> Result<RecoveredGroup, BackendError> {
        let mut stored = self.read_times(COMPLETED_METRIC, schedule, now_ms).await?;
        if stored.is_empty() && group.rules.iter().any(|rule| rule.alerting().is_some()) {
            stored = self.read_times_before_move(schedule, now_ms).await?;
        }
        let completed: Vec<CompletedEvaluation> =
            stored.into_iter().map(|(time_ms, eval_ms)| CompletedEvaluation { eval_ms, time_ms }).collect();
        let Some(last) = completed.last().copied() else {
            let last_eval_ms = schedule.at_or_before(now_ms);
            let state = GroupState::new(Arc::clone(group), Arc::clone(settings));
            return Ok(RecoveredGroup {
                state,
                last_eval_ms,
                stored_until_ms: last_eval_ms,
                available_ms: now_ms,
            });
        };

        let replay_start = choose_replay_start(&completed, last, group, settings, schedule);
        let output = self.read_output(group, replay_start.time_ms).await?;

        let mut state = GroupState::rebuild(
            Arc::clone(group),
            Arc::clone(settings),
            schedule,
            replay_start.eval_ms,
            &output,
        );

        // The previous ruler may not have sent the alerts that its last evaluation resolved, and may have stopped
        // within the next evaluation.
        let adopts_output = state.adopts_stored_output(schedule);
        for eval_ms in [schedule.at_or_before(last.eval_ms - 1), last.eval_ms, schedule.after(last.eval_ms)] {
            if adopts_output
                && replay_start.eval_ms < eval_ms
                && eval_ms <= now_ms.saturating_add(CLOCK_SKEW_MS)
            {
                let output = self.read_output(group, state.query_time_ms(eval_ms)).await?;
                state.add_stored_output(schedule, eval_ms, &output);
            }
        }

        for (end_ms, start_ms) in self.read_times(OUTAGE_METRIC, schedule, now_ms).await? {
            state.add_outage(Outage { start_ms, end_ms });
        }

        // `tricord demo` writes one sample to have its new, aligned group evaluate imported history.
        let is_backfill = completed.len() == 1 && group.align_to_interval;
        let available_ms = if is_backfill { now_ms } else { last.eval_ms };

        let unsent = self.read_times(UNSENT_METRIC, schedule, now_ms).await?;
        let last_unsent = unsent.into_iter().find(|(time_ms, _)| *time_ms >= last.time_ms);
        state.set_unsent_since_ms(last_unsent.map_or(available_ms + 1, |(_, end_ms)| end_ms));
        Ok(RecoveredGroup {
            state,
            last_eval_ms: replay_start.eval_ms,
            stored_until_ms: last.eval_ms,
            available_ms,
        })
    }

    /// Returns the completed evaluations of a group with the same name that has just disappeared from another namespace,
    /// as when its file is moved.
    async fn read_times_before_move(
        &self,
        schedule: &GroupSchedule,
        now_ms: i64,
    ) -> Result<Vec<(i64, i64)>, BackendError> {
        let matchers = vec![Matcher::equal("rule_group", &self.key.name)];
        let end_ms = now_ms.saturating_add(CLOCK_SKEW_MS) + 1;
        let range_ms = end_ms - MIN_LOOKBACK_MS.saturating_add(schedule.interval_ms())..end_ms;
        let series = self.read_samples(COMPLETED_METRIC, matchers, range_ms).await?;

        let set = self.context.groups.all();
        let removed = series.iter().filter(|(labels, _)| {
            let namespace = labels.get("namespace").unwrap_or_default().to_owned();
            !set.groups.contains_key(&GroupKey { namespace, ..self.key.clone() })
        });
        let latest = removed.map(|(_, points)| points).max_by_key(|points| points.t_ms.last().copied());
        Ok(latest.map(decode_times).unwrap_or_default())
    }

    /// Returns the samples that the group's rules have stored at `time_ms`.
    async fn read_output(&self, group: &RuleGroup, time_ms: i64) -> Result<Vec<QueryValue>, BackendError> {
        let mut output = Vec::new();
        for query in group.output_queries() {
            output.push(self.query_own_tenant(&query, time_ms).await?);
        }
        Ok(output)
    }

    /// Returns the timestamps and values of the group's series of `metric` within the lookback period, in
    /// milliseconds and oldest first.
    async fn read_times(
        &self,
        metric: &str,
        schedule: &GroupSchedule,
        now_ms: i64,
    ) -> Result<Vec<(i64, i64)>, BackendError> {
        // The last completed evaluation is one interval before the first missed one.
        let range_ms = self.context.catch_up_ms.max(MIN_LOOKBACK_MS).saturating_add(schedule.interval_ms());
        self.read_times_in_range(metric, range_ms, now_ms.saturating_add(CLOCK_SKEW_MS)).await
    }

    /// Like [`Self::read_times`], for the `range_ms` that end at `end_ms`.
    pub(crate) async fn read_times_in_range(
        &self,
        metric: &str,
        range_ms: i64,
        end_ms: i64,
    ) -> Result<Vec<(i64, i64)>, BackendError> {
        let labels = group_series(metric, &self.key);
        let series =
            self.read_samples(metric, self.group_matchers(), end_ms - range_ms + 1..end_ms + 1).await?;
        let points =
            series.iter().filter(|(series_labels, _)| *series_labels == labels).map(|(_, points)| points);
        Ok(points.flat_map(decode_times).collect())
    }

    /// Returns the matchers for the series in which the group records its progress.
    pub(crate) fn group_matchers(&self) -> Vec<Matcher> {
        let labels = group_series(COMPLETED_METRIC, &self.key).without_name();
        labels.iter().map(|(name, value)| Matcher::equal(name, value)).collect()
    }

    /// Returns the samples of a metric that rules have written, without stale markers.
    pub(crate) async fn read_samples(
        &self,
        metric: &str,
        matchers: Vec<Matcher>,
        range_ms: Range<i64>,
    ) -> Result<Vec<(Labels, SeriesPoints)>, BackendError> {
        self.read_samples_of(std::slice::from_ref(&self.key.tenant), metric, matchers, range_ms).await
    }

    /// Returns the samples of the series that have the name and labels of a recording rule.
    pub(crate) async fn read_recorded(
        &self,
        rule: &Rule,
        range_ms: Range<i64>,
    ) -> Result<Vec<(Labels, SeriesPoints)>, BackendError> {
        let matchers = rule.labels.iter().map(|(name, value)| Matcher::equal(name, value)).collect();
        self.read_samples(&rule.name, matchers, range_ms).await
    }

    /// Like [`Self::read_samples`], but for any tenants.
    pub(crate) async fn read_samples_of(
        &self,
        tenants: &[Tenant],
        metric: &str,
        mut matchers: Vec<Matcher>,
        range_ms: Range<i64>,
    ) -> Result<Vec<(Labels, SeriesPoints)>, BackendError> {
        matchers.push(Matcher::equal(METRIC_NAME, metric));
        let selector = VectorSelector { matchers, ..VectorSelector::default() };
        let range = Duration::Constant(range_ms.end - range_ms.start);
        let query = MatrixSelector { selector, range }.to_string();

        match self.query_local(tenants, &query, range_ms.end - 1).await? {
            QueryValue::Matrix(series) => Ok(series),
            _ => Ok(Vec::new()),
        }
    }

    /// Runs an instant PromQL query on the tenant that owns the group, ignoring `source_tenants`.
    pub(crate) async fn query_own_tenant(
        &self,
        query: &str,
        time_ms: i64,
    ) -> Result<QueryValue, BackendError> {
        self.query_local(std::slice::from_ref(&self.key.tenant), query, time_ms).await
    }

    async fn query_local(
        &self,
        tenants: &[Tenant],
        query: &str,
        time_ms: i64,
    ) -> Result<QueryValue, BackendError> {
        let expression = RuleExpression::parse(query, Some(QueryLanguage::PromQl))
            .map_err(|error| BackendError::Permanent(error.0))?;
        let grid = EvalGrid::instant(time_ms);
        Ok(self.context.queries.evaluate_query(tenants, &expression, grid, QueryScope::Local).await?.value)
    }
}

/// Returns the timestamps of a series with its values, which are times in seconds, both in milliseconds.
pub(crate) fn decode_times(points: &SeriesPoints) -> Vec<(i64, i64)> {
    let decode = |(time_ms, seconds): (&i64, &f64)| (*time_ms, (seconds * 1000.0).round() as i64);
    points.t_ms.iter().zip(&points.floats).map(decode).collect()
}

/// Chooses the evaluation to rebuild the state from. For a group with alerting rules it is earlier than the
/// last one, so that the replay restores the alert state that is not stored.
fn choose_replay_start(
    completed: &[CompletedEvaluation],
    last: CompletedEvaluation,
    group: &Arc<RuleGroup>,
    settings: &Arc<EvaluationSettings>,
    schedule: &GroupSchedule,
) -> CompletedEvaluation {
    let empty_state = GroupState::new(Arc::clone(group), Arc::clone(settings));
    let is_on_schedule = |evaluation: &CompletedEvaluation| {
        schedule.at_or_before(evaluation.eval_ms) == evaluation.eval_ms
            && empty_state.query_time_ms(evaluation.eval_ms) == evaluation.time_ms
    };

    let replay_ms = group.replay_duration_ms();
    // Evaluations from a different schedule or query offset cannot be replayed.
    if replay_ms == 0 || !is_on_schedule(&last) {
        return last;
    }

    let on_schedule: Vec<CompletedEvaluation> =
        completed.iter().rev().copied().take_while(is_on_schedule).collect();
    let is_early_enough =
        |evaluation: &&CompletedEvaluation| evaluation.eval_ms <= last.eval_ms.saturating_sub(replay_ms);
    on_schedule.iter().find(is_early_enough).or(on_schedule.last()).copied().unwrap_or(last)
}
