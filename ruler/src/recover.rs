//! Recovers a rule group's progress and state from the series that it wrote.

use std::sync::Arc;

use tricord_model::{Matcher, Points};
use tricord_promql::ast::{Duration, MatrixSelector, VectorSelector};
use tricord_promql::value::{Grid, QueryValue};
use tricord_rules::{Expression, GroupState, Language, RuleGroup, Schedule, Settings};

use crate::outside::Failure;
use crate::round::{Evaluation, completed};

/// Minimum lookback for completed evaluations, so that alert state is recovered even if `rules.catch_up` is
/// short.
const MIN_LOOK_MS: i64 = 15 * 60_000;

/// The recovered state and progress of a group.
pub(crate) struct Recovered {
    pub(crate) state: GroupState,
    /// The time of the last evaluation that `state` reflects.
    pub(crate) done_ms: i64,
    /// The time of the last evaluation whose results are stored. The evaluations after `last_eval_ms` up to
    /// this time are replayed, to restore the alert state that is not stored.
    pub(crate) stored_until_ms: i64,
}

/// The evaluation time and sample timestamp of a completed evaluation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Complete {
    round_ms: i64,
    time_ms: i64,
}

impl Evaluation {
    /// Recovers the group's state. A group without a recently completed evaluation starts at its next
    /// scheduled time.
    pub(crate) async fn recover(
        &self,
        group: &Arc<RuleGroup>,
        settings: &Arc<Settings>,
        schedule: &Schedule,
        now_ms: i64,
    ) -> Result<Recovered, Failure> {
        let complete = self.complete_rounds(now_ms).await?;
        let Some(last) = complete.last().copied() else {
            let done_ms = schedule.at_or_before(now_ms);
            let state = GroupState::new(Arc::clone(group), Arc::clone(settings));
            return Ok(Recovered { state, done_ms, stored_until_ms: done_ms });
        };
        let from = begin(&complete, last, group, settings, schedule);
        let mut output = Vec::new();
        for text in group.output_queries() {
            output.push(self.read_back(&text, from.time_ms).await?);
        }
        let state =
            GroupState::rebuild(Arc::clone(group), Arc::clone(settings), schedule, from.round_ms, &output);
        Ok(Recovered { state, done_ms: from.round_ms, stored_until_ms: last.round_ms })
    }

    /// Returns the completed evaluations within the lookback period, oldest first.
    async fn complete_rounds(&self, now_ms: i64) -> Result<Vec<Complete>, Failure> {
        let range_ms = self.context.catch_up_ms.max(MIN_LOOK_MS);
        let labels = completed(&self.key);
        let matchers = labels.iter().map(|(name, value)| Matcher::equal(name, value)).collect();
        let selector = VectorSelector { matchers, ..VectorSelector::default() };
        let selector = MatrixSelector { selector, range: Duration::Constant(range_ms) };
        // The previous ruler's clock may be slightly ahead of this process's clock.
        let value = self.read_back(&selector.to_string(), now_ms.saturating_add(1000)).await?;
        let QueryValue::Matrix(series) = value else { return Ok(Vec::new()) };
        let points = series.iter().filter(|(found, _)| *found == labels).map(|(_, points)| points);
        Ok(points.flat_map(read).collect())
    }

    /// Runs an instant PromQL query on the tenant that owns the group, ignoring `source_tenants`.
    pub(crate) async fn read_back(&self, text: &str, time_ms: i64) -> Result<QueryValue, Failure> {
        let expression = Expression::read(text, Some(Language::PromQl)).map_err(Failure::Lasting)?;
        let tenants = std::slice::from_ref(&self.key.tenant);
        self.context.queries.ask(tenants, &expression, Grid::instant(time_ms)).await
    }
}

fn read(points: &Points) -> Vec<Complete> {
    let round = |(time_ms, seconds): (&i64, &f64)| Complete {
        round_ms: (seconds * 1000.0).round() as i64,
        time_ms: *time_ms,
    };
    points.t_ms.iter().zip(&points.floats).map(round).collect()
}

/// Chooses the evaluation to rebuild the state from. For a group with alerting rules it is earlier than the
/// last one, so that the replay restores the alert state that is not stored.
fn begin(
    complete: &[Complete],
    last: Complete,
    group: &Arc<RuleGroup>,
    settings: &Arc<Settings>,
    schedule: &Schedule,
) -> Complete {
    let now = GroupState::new(Arc::clone(group), Arc::clone(settings));
    let is_on_grid = |of: &Complete| {
        schedule.at_or_before(of.round_ms) == of.round_ms && now.query_time_ms(of.round_ms) == of.time_ms
    };
    let overlap_ms = group.overlap_ms();
    // Evaluations from a different schedule or query offset cannot be replayed.
    if overlap_ms == 0 || !is_on_grid(&last) {
        return last;
    }
    let on_grid: Vec<Complete> = complete.iter().rev().copied().take_while(is_on_grid).collect();
    let is_early = |of: &&Complete| of.round_ms <= last.round_ms.saturating_sub(overlap_ms);
    on_grid.iter().find(is_early).or(on_grid.last()).copied().unwrap_or(last)
}
