//! Keeps a group's alerts current while its evaluations wait for a member of the federation.
//!
//! After each failed attempt, the alerting rules are evaluated on the members that respond. `tricord_rules` decides what
//! such a result proves. The regular evaluations catch up later, and only they store results.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use tokio::runtime::Handle;
use tricord_promql::value::EvalGrid;
use tricord_rules::{GroupState, Outage, PartialResult, Rule, RuleGroup};
use tricord_runtime::now_ms;

use super::{ActiveGroup, GroupRunner, MAX_CATCH_UP_BATCH};
use crate::backend::{BackendError, QueryOutput, QueryScope};
use crate::evaluation::{GroupEvaluator, result_at_step};
use crate::late_data::NotifiedSeries;

/// The longest delay between two early evaluations that a slow member explains: twice its default timeout.
const MAX_MEMBER_WAIT: Duration = Duration::from_secs(60);

/// The progress of a group's early evaluations.
#[derive(Default)]
pub(super) struct EarlyProgress {
    last_eval_ms: i64,
    /// How long the queries of the last early evaluation took.
    query_duration: Duration,
    /// The last period in which neither regular nor early evaluations were possible.
    outage: Option<Outage>,
}

/// The result of one rule's query for consecutive early evaluations.
struct EarlyResult {
    rule_index: usize,
    grid: EvalGrid,
    output: QueryOutput,
}

impl GroupRunner {
    /// Runs the due early evaluations, and sends the group's alerts. `attempt` is the duration of the failed attempt.
    pub(super) async fn alert_while_waiting(&self, group: &mut ActiveGroup, attempt: Duration) {
        let is_replaying = !group.is_replay_complete();
        Arc::make_mut(&mut group.state).set_replaying(is_replaying);
        let firing = group.evaluate_early(&self.evaluator, attempt).await;

        if firing.is_some() || !is_replaying {
            // Read the clock again, because the attempt may have been slow.
            self.send_alerts(group, now_ms()).await;
        }
        Arc::make_mut(&mut group.state).set_replaying(false);

        if let Some(firing) = firing {
            let eval_ms = group.early.last_eval_ms;
            group.late_data.record_early_alerts(&self.evaluator, &group.state, eval_ms, &firing).await;
        }
    }
}

impl ActiveGroup {
    /// Returns the series whose alerts fire, or `None` if no evaluation was due or possible.
    async fn evaluate_early(
        &mut self,
        evaluator: &GroupEvaluator,
        attempt: Duration,
    ) -> Option<Vec<NotifiedSeries>> {
        let now_ms = now_ms();
        let evaluated_ms = self.last_eval_ms.max(self.stored_until_ms).max(self.early.last_eval_ms);
        let count = self.schedule.count_between(evaluated_ms, now_ms).min(MAX_CATCH_UP_BATCH as u64);
        if count == 0 {
            return None;
        }

        let eval_ms = self.schedule.at_or_before(now_ms);
        let step_ms = self.schedule.interval_ms();
        let end_ms = self.state.query_time_ms(eval_ms);
        let grid = EvalGrid { start_ms: end_ms - (count as i64 - 1) * step_ms, end_ms, step_ms };

        let group = Arc::clone(self.state.group());
        let mut queries = Vec::new();
        for rule_index in select_rules(evaluator, &group) {
            queries.push(query_rule(evaluator, &group, rule_index, grid));
        }
        let started = Instant::now();
        let results = join_all(queries).await;

        // After any other error, a shorter range may succeed.
        if results.iter().all(|result| matches!(result, Err(BackendError::Transient(_)))) {
            return None;
        }
        let results: Vec<EarlyResult> = results.into_iter().flatten().collect();

        // The time spent waiting for a member leaves no gap in the data of the others.
        let lacks_member = results.iter().any(|result| !result.output.missing_members.is_empty());
        let max_wait = if lacks_member { MAX_MEMBER_WAIT } else { Duration::ZERO };
        let waited_ms = (attempt + self.early.query_duration).min(max_wait).as_millis() as i64;
        let outage = self.find_outage(evaluator, evaluated_ms, now_ms - waited_ms);
        let outage = outage.map(|outage| Outage { end_ms: now_ms, ..outage }).or(self.early.outage);
        self.early = EarlyProgress { last_eval_ms: eval_ms, query_duration: started.elapsed(), outage };

        // Templates can block on queries that need the shared blocking pool.
        let evaluator = evaluator.clone();
        let mut state = GroupState::clone(&self.state);
        let runtime = Handle::current();
        let task = tokio::task::spawn_blocking(move || {
            let mut firing = Vec::new();
            for EarlyResult { rule_index, grid, output } in results {
                for step in 0..grid.steps() {
                    let Ok(series) = result_at_step(&output.value, grid, step) else { continue };
                    let time_ms = grid.time(step);
                    let step_eval_ms = time_ms + eval_ms - end_ms;

                    let may_have_gaps = outage.is_some_and(|outage| outage.affects(time_ms));
                    let result =
                        PartialResult { series, missing_members: &output.missing_members, may_have_gaps };
                    let query = |text: &str| {
                        runtime.block_on(evaluator.run_template_query(&group, text, step_eval_ms))
                    };
                    for fingerprint in state.evaluate_early(rule_index, step_eval_ms, result, &query) {
                        firing.push(NotifiedSeries { rule_index, fingerprint, time_ms });
                    }
                }
            }
            (state, firing)
        });

        let (state, firing) = task.await.ok()?;
        self.state = Arc::new(state);
        Some(firing)
    }
}

/// Returns the indexes of the rules that can be evaluated early. The results of other rules wait for the member too, so
/// a rule that reads them would see outdated samples.
fn select_rules(evaluator: &GroupEvaluator, group: &RuleGroup) -> Vec<usize> {
    let tenants = evaluator.tenants(group).unwrap_or_default();
    if evaluator.key.is_provided() || !evaluator.context.queries.is_federated(&tenants) {
        return Vec::new();
    }
    let set = evaluator.context.groups.all();

    let mut recorded: Vec<&str> = Vec::new();
    for (_, other) in set.groups.iter().filter(|(key, _)| tenants.contains(&key.tenant)) {
        let recording = other.rules.iter().filter(|rule| rule.alerting().is_none());
        recorded.extend(recording.map(|rule| rule.name.as_str()));
        recorded.extend(other.scheduled_rules.iter().map(|rule| rule.name.as_str()));
    }

    let is_selected = |rule: &Rule| {
        let reads_results = rule.reads_alerts() || recorded.iter().any(|name| rule.may_read(name));
        rule.alerting().is_some() && !rule.is_watchdog() && !reads_results
    };
    (0..group.rules.len()).filter(|index| is_selected(&group.rules[*index])).collect()
}

async fn query_rule(
    evaluator: &GroupEvaluator,
    group: &RuleGroup,
    rule_index: usize,
    mut grid: EvalGrid,
) -> Result<EarlyResult, BackendError> {
    let rule = &group.rules[rule_index];
    if rule.uses_query_range() {
        grid.start_ms = grid.end_ms;
    }

    let _permit = evaluator.context.evaluation_permits.acquire(&evaluator.key.tenant).await;
    let output =
        evaluator.query_without_backoff(group, &rule.expression, grid, QueryScope::AvailableMembers).await?;
    Ok(EarlyResult { rule_index, grid, output })
}
