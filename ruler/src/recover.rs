//! Recovers a rule group's progress and state from the series that it wrote.

use std::sync::Arc;

use tricord_model::{Matcher, SeriesPoints};
use tricord_promql::ast::{Duration, MatrixSelector, VectorSelector};
use tricord_promql::value::{EvalGrid, QueryValue};
use tricord_rules::{
    EvaluationSettings, GroupSchedule, GroupState, Outage, QueryLanguage, RuleExpression, RuleGroup,
};

use crate::backend::BackendError;
use crate::evaluation::{COMPLETED_METRIC, GroupEvaluator, OUTAGE_METRIC, group_series};

/// Minimum lookback for completed evaluations, so that alert state is recovered even if `rules.catch_up` is
/// short.
const MIN_LOOKBACK_MS: i64 = 15 * 60_000;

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
        let stored = self.read_times(COMPLETED_METRIC, schedule, now_ms).await?;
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
        let mut output = Vec::new();
        for query in group.output_queries() {
            output.push(self.query_own_tenant(&query, replay_start.time_ms).await?);
        }

        let mut state = GroupState::rebuild(
            Arc::clone(group),
            Arc::clone(settings),
            schedule,
            replay_start.eval_ms,
            &output,
        );
        for (end_ms, start_ms) in self.read_times(OUTAGE_METRIC, schedule, now_ms).await? {
            state.add_outage(Outage { start_ms, end_ms });
        }

        // `tricord demo` writes one sample to have its new, aligned group evaluate imported history.
        let is_backfill = completed.len() == 1 && group.align_to_interval;
        let available_ms = if is_backfill { now_ms } else { last.eval_ms };
        Ok(RecoveredGroup {
            state,
            last_eval_ms: replay_start.eval_ms,
            stored_until_ms: last.eval_ms,
            available_ms,
        })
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
        let labels = group_series(metric, &self.key);
        let matchers = labels.iter().map(|(name, value)| Matcher::equal(name, value)).collect();
        let selector = VectorSelector { matchers, ..VectorSelector::default() };
        let selector = MatrixSelector { selector, range: Duration::Constant(range_ms) };
        // The previous ruler's clock may be slightly ahead of this process's clock.
        let value = self.query_own_tenant(&selector.to_string(), now_ms.saturating_add(1000)).await?;
        let QueryValue::Matrix(series) = value else { return Ok(Vec::new()) };
        let points =
            series.iter().filter(|(series_labels, _)| *series_labels == labels).map(|(_, points)| points);
        Ok(points.flat_map(decode_times).collect())
    }

    /// Runs an instant PromQL query on the tenant that owns the group, ignoring `source_tenants`.
    pub(crate) async fn query_own_tenant(
        &self,
        query: &str,
        time_ms: i64,
    ) -> Result<QueryValue, BackendError> {
        let expression = RuleExpression::parse(query, Some(QueryLanguage::PromQl))
            .map_err(|error| BackendError::Permanent(error.0))?;
        let tenants = std::slice::from_ref(&self.key.tenant);
        self.context.queries.evaluate_local_query(tenants, &expression, EvalGrid::instant(time_ms)).await
    }
}

fn decode_times(points: &SeriesPoints) -> Vec<(i64, i64)> {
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
