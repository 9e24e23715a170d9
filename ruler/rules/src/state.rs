//! The state of a rule group between evaluations, and the evaluation of a single rule.
//!
//! [`GroupState::evaluate`] does not modify the state. It returns a [`RuleOutcome`] with the samples to
//! write. [`GroupState::commit`] applies the outcome only after they are written, so an evaluation can be
//! retried after any failure.

mod adoption;
mod alerts;
mod early_alerts;
mod late_results;
mod missed;
mod notifications;
mod outage;
mod rebuild;
mod settled;
mod staleness;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use tricord_model::{Labels, Sample};

pub(crate) use alerts::ALERTS_FOR_STATE;
pub use alerts::{ALERT_NAME_LABEL, ALERTS, Alert, AlertState, LATE_ALERTS};
pub use early_alerts::PartialResult;
pub use notifications::AlertNotification;
pub use outage::Outage;
pub use settled::{FiringHistory, SettledResults};

use crate::alert_template::{ByteBudget, TemplateContext};
use crate::file::{Rule, RuleGroup};
use crate::settings::EvaluationSettings;
use crate::vector_element::{TemplateQueryFn, VectorElement};
use adoption::StoredOutput;
use alerts::AlertMap;
use early_alerts::EarlyAlerts;
use late_results::LateResults;
use staleness::StaleSeries;

/// The result of a rule's last evaluation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RuleHealth {
    /// The rule has not been evaluated yet.
    #[default]
    Unknown,
    /// The evaluation succeeded.
    Good,
    /// The evaluation failed with this error.
    Failing(String),
}

/// The state of one rule between evaluations.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RuleState {
    /// The series written by the last successful evaluation.
    series: BTreeSet<Labels>,
    alerts: AlertMap,
    /// The alerts that ended before they were sent as firing.
    missed: AlertMap,
    early: EarlyAlerts,
    health: RuleHealth,
    last_eval_ms: Option<i64>,
    last_success_ms: Option<i64>,
    late: LateResults,
    /// The output of a previous process that is still to be adopted, oldest first.
    stored: Vec<StoredOutput>,
}

impl RuleState {
    /// Returns the result of the last evaluation.
    #[must_use]
    pub fn health(&self) -> &RuleHealth {
        &self.health
    }

    /// Returns the timestamp of the last evaluation, whether or not it succeeded.
    #[must_use]
    pub fn last_eval_ms(&self) -> Option<i64> {
        self.last_eval_ms
    }

    /// Returns the pending and firing alerts with their labels.
    pub fn active_alerts(&self) -> impl Iterator<Item = (&Labels, &Alert)> {
        let regular = self.alerts.iter().filter(|(labels, _)| !self.early.has_fired(labels));
        regular
            .chain(self.early.visible(&self.alerts))
            .filter(|(_, alert)| alert.state != AlertState::Inactive)
    }
}

/// A rule group and the state of its rules.
#[derive(Clone, Debug)]
pub struct GroupState {
    group: Arc<RuleGroup>,
    settings: Arc<EvaluationSettings>,
    /// One state per rule of `group`, in the same order.
    rules: Vec<RuleState>,
    /// Series that their rule no longer writes. They have no stale marker yet, because a rule that is
    /// evaluated later may continue them.
    stale_candidates: BTreeSet<Labels>,
    outages: Vec<Outage>,
    /// The time to which the clock was last set back.
    rewound_to_ms: i64,
    are_heartbeats_withheld: bool,
    is_replaying: bool,
    /// A previous process has sent the alerts that ended before this time.
    unsent_since_ms: i64,
}

/// The result of evaluating one rule. Write its samples before passing it to [`GroupState::commit`].
#[derive(Clone, Debug)]
#[must_use = "the state does not change until the outcome is passed to `GroupState::commit`"]
pub struct RuleOutcome {
    rule_index: usize,
    eval_ms: i64,
    time_ms: i64,
    samples: Vec<VectorElement>,
    next: Result<NextRuleState, RuleFailure>,
}

/// The state of a rule after a successful evaluation.
#[derive(Clone, Debug)]
struct NextRuleState {
    series: BTreeSet<Labels>,
    alerts: AlertMap,
    stale: StaleSeries,
}

/// A failed rule evaluation, which writes no samples.
#[derive(Clone, Debug)]
struct RuleFailure {
    message: String,
    /// Whether the rule's alerts are discarded, which happens when they exceed the group's limit.
    clears_alerts: bool,
}

impl From<String> for RuleFailure {
    fn from(message: String) -> Self {
        Self { message, clears_alerts: false }
    }
}

impl RuleOutcome {
    /// Returns the samples to write at [`RuleOutcome::time_ms`]: the rule's results, and a
    /// [`STALE_NAN`](tricord_model::STALE_NAN) for each series that disappeared. Empty if the rule failed.
    #[must_use]
    pub fn samples(&self) -> &[VectorElement] {
        &self.samples
    }

    /// Returns [`RuleOutcome::samples`] with their timestamp, ready to be written.
    pub fn timestamped_samples(&self) -> impl Iterator<Item = (Labels, Sample)> {
        self.samples.iter().map(|element| {
            (element.labels.clone(), Sample { t_ms: self.time_ms, start_ms: 0, value: element.value.clone() })
        })
    }

    /// Returns the timestamp of the samples in milliseconds: the evaluation time minus the query offset.
    #[must_use]
    pub fn time_ms(&self) -> i64 {
        self.time_ms
    }

    /// Returns the error if the rule failed.
    #[must_use]
    pub fn error(&self) -> Option<&str> {
        self.next.as_ref().err().map(|failure| failure.message.as_str())
    }
}

impl GroupState {
    /// Creates the state of a group that has never been evaluated. To resume a group, use
    /// [`GroupState::rebuild`].
    #[must_use]
    pub fn new(group: Arc<RuleGroup>, settings: Arc<EvaluationSettings>) -> Self {
        let rules = vec![RuleState::default(); group.rules.len()];
        Self {
            group,
            settings,
            rules,
            stale_candidates: BTreeSet::new(),
            outages: Vec::new(),
            rewound_to_ms: i64::MIN,
            are_heartbeats_withheld: false,
            is_replaying: false,
            unsent_since_ms: i64::MIN,
        }
    }

    /// Returns the group definition.
    #[must_use]
    pub fn group(&self) -> &Arc<RuleGroup> {
        &self.group
    }

    /// Returns each rule with its state, in evaluation order.
    pub fn rules(&self) -> impl ExactSizeIterator<Item = (&Rule, &RuleState)> {
        self.group.rules.iter().zip(&self.rules)
    }

    /// Returns the query time of the evaluation at `eval_ms`, which is also the timestamp of its samples.
    #[must_use]
    pub fn query_time_ms(&self, eval_ms: i64) -> i64 {
        eval_ms.saturating_sub(self.group.query_offset_ms.unwrap_or(self.settings.query_offset_ms))
    }

    /// Evaluates the rule at `rule_index`, given the `result` of its expression at
    /// [`GroupState::query_time_ms`]. `query` runs the queries of alert templates at `eval_ms`.
    ///
    /// Evaluations must run in time order. Within one evaluation, each rule must run after the samples of the
    /// preceding rules are readable, unless `RuleDependencies` shows that it is independent of them.
    pub fn evaluate(
        &self,
        rule_index: usize,
        eval_ms: i64,
        result: Result<Vec<VectorElement>, String>,
        query: TemplateQueryFn<'_>,
    ) -> RuleOutcome {
        let time_ms = self.query_time_ms(eval_ms);
        let mut outcome = RuleOutcome {
            rule_index,
            eval_ms,
            time_ms,
            samples: Vec::new(),
            next: Err(missing_rule_failure()),
        };
        let (Some(definition), Some(state)) = (self.group.rules.get(rule_index), self.rules.get(rule_index))
        else {
            return outcome;
        };
        let template_context = TemplateContext {
            settings: &self.settings,
            now_ms: eval_ms,
            query,
            budget: ByteBudget::default(),
        };
        let evaluated = result.map_err(RuleFailure::from).and_then(|result| match definition.alerting() {
            None => recording_rule_samples(definition, result, self.group.limit)
                .map(|samples| (state.late.correct(samples, eval_ms), AlertMap::new())),
            Some(alerting) => {
                let present = alerts::alerts_in_result(
                    definition,
                    alerting,
                    result,
                    &state.late.alerts,
                    &template_context,
                )?;
                let mut alerts = state.alerts.clone();
                let outage = self.outage_for_rule(rule_index, eval_ms);
                alerts::advance(&mut alerts, present, alerting, eval_ms, outage, state.late.awaits_recheck);
                alerts::check_limit(&alerts, self.group.limit, state.late.alerts.len())?;
                Ok((alerts::samples(&alerts), alerts))
            }
        });
        outcome.next = evaluated.map(|(samples, alerts)| {
            let series = samples.iter().map(|sample| sample.labels.clone()).collect();
            let stale = self.find_stale_series(rule_index, &series);
            outcome.samples = samples;
            outcome.samples.extend(stale.markers());
            NextRuleState { series, alerts, stale }
        });
        outcome
    }

    /// Applies an outcome after its samples are written. If `write_result` is an error, only the rule's
    /// health and last evaluation time change, so the evaluation can be retried.
    pub fn commit(&mut self, outcome: RuleOutcome, write_result: Result<(), String>) {
        let Some(state) = self.rules.get_mut(outcome.rule_index) else { return };
        state.last_eval_ms = Some(outcome.eval_ms);
        let next = match (outcome.next, write_result) {
            (Ok(next), Ok(())) => next,
            (Ok(_), Err(reason)) => {
                state.health = RuleHealth::Failing(format!("failed to write the rule results: {reason}"));
                return;
            }
            (Err(failure), _) => {
                state.health = RuleHealth::Failing(failure.message);
                if failure.clears_alerts {
                    state.alerts.clear();
                }
                return;
            }
        };
        state.health = RuleHealth::Good;
        state.last_success_ms = Some(outcome.eval_ms);
        (state.series, state.alerts) = (next.series, next.alerts);
        state.adopt_stored_output(outcome.eval_ms);
        next.stale.update_candidates(&mut self.stale_candidates);
        self.collect_missed_alerts(outcome.rule_index, outcome.eval_ms);
        if let Some(state) = self.rules.get_mut(outcome.rule_index) {
            state.merge_early_alerts(outcome.eval_ms);
        }
    }

    /// Replaces the group definition and settings. A rule with the same kind, name and labels keeps its
    /// state, and duplicates are matched in order. The series of removed rules become stale in the next
    /// evaluation.
    pub fn replace_group(&mut self, group: Arc<RuleGroup>, settings: Arc<EvaluationSettings>) {
        let states = std::mem::take(&mut self.rules);
        let mut old: Vec<_> = self.group.rules.iter().zip(states).map(Some).collect();
        for rule in &group.rules {
            let matching =
                old.iter_mut().find(|old| old.as_ref().is_some_and(|(old, _)| old.has_same_identity(rule)));
            let (old_rule, mut state) =
                matching.and_then(Option::take).unwrap_or((rule, RuleState::default()));

            // The next recheck of a PromQL rule ends only after the next evaluation.
            if old_rule.expression != rule.expression || rule.expression.promql().is_none() {
                state.late = LateResults::default();
            }
            self.rules.push(state);
        }
        self.stale_candidates.extend(old.into_iter().flatten().flat_map(|(_, state)| state.series));
        (self.group, self.settings) = (group, settings);
    }

    /// Moves the last evaluation from `from_ms` back to `to_ms`, after the wall clock was set back. Alerts keep
    /// their state and are sent again.
    pub fn rewind(&mut self, from_ms: i64, to_ms: i64) {
        let shift = |time_ms: i64| if time_ms > to_ms { time_ms - (from_ms - to_ms) } else { time_ms };

        for (rule, state) in self.group.rules.iter().zip(&mut self.rules) {
            state.merge_early_alerts(i64::MAX);
            state.last_eval_ms = state.last_eval_ms.map(shift);
            state.last_success_ms = state.last_success_ms.map(shift);

            let for_ms = rule.alerting().map_or(0, |alerting| alerting.for_ms);
            for alert in state.alerts.values_mut() {
                alert.active_since_ms = shift(alert.active_since_ms);
                alert.fired_ms = alert.fired_ms.map(shift);
                alert.keep_firing_since_ms = alert.keep_firing_since_ms.map(shift);
                alert.resolved_ms = alert.resolved_ms.map(shift);
                alert.sent_on_time_ms = alert.sent_on_time_ms.map(shift);
                alert.last_sent_ms = alert.last_sent_ms.and(Some(i64::MIN));
                if alert.state == AlertState::Firing {
                    alert.active_since_ms = alert.active_since_ms.min(to_ms.saturating_sub(for_ms));
                }
            }
        }

        self.unsent_since_ms = self.unsent_since_ms.min(to_ms);
        self.rewound_to_ms = to_ms;

        // The recently scraped samples are now in the future, which leaves a gap before `to_ms`.
        self.outages = vec![Outage { start_ms: to_ms - (from_ms - to_ms), end_ms: to_ms }];
    }

    /// Returns all series that the group has written and not yet marked stale. If the group is removed, the
    /// caller marks them stale two intervals later, which gives a renamed group time to continue them.
    pub fn series(&self) -> impl Iterator<Item = &Labels> {
        self.rules.iter().flat_map(|state| &state.series).chain(&self.stale_candidates)
    }

    fn interval_ms(&self) -> i64 {
        self.group.interval_ms.unwrap_or(self.settings.interval_ms)
    }
}

fn missing_rule_failure() -> RuleFailure {
    RuleFailure::from("the group has no such rule".to_owned())
}

/// Applies a recording rule's name and labels to its query result. Fails on duplicate series, or if the
/// result exceeds `limit`.
fn recording_rule_samples(
    rule: &Rule,
    result: Vec<VectorElement>,
    limit: u64,
) -> Result<Vec<VectorElement>, RuleFailure> {
    let mut seen = BTreeSet::new();
    let mut samples = Vec::with_capacity(result.len());
    for VectorElement { labels, value } in result {
        let labels = rule.output_labels(&labels);
        if !seen.insert(labels.clone()) {
            let message = format!(
                "two series in the result have the same labels after applying the rule's labels: {labels}"
            );
            return Err(message.into());
        }
        samples.push(VectorElement { labels, value });
    }
    if limit > 0 && samples.len() as u64 > limit {
        let message = format!("the result has {} series, but the group's limit is {limit}", samples.len());
        return Err(message.into());
    }
    Ok(samples)
}
