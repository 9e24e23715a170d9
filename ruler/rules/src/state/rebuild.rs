//! Rebuilds the state of a group from the series that it wrote, after a restart or a takeover by another
//! process.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_model::{Labels, METRIC_NAME, Matcher, SampleValue, SeriesPoints};
use tricord_promql::ast::{Duration, MatrixSelector, VectorSelector};
use tricord_promql::value::QueryValue;

use super::alerts::{
    ALERT_NAME_LABEL, ALERT_STATE_LABEL, ALERTS, ALERTS_FOR_STATE, Alert, AlertState, LATE_ALERTS,
    RESOLVED_RETENTION_MS,
};
use super::{GroupState, RuleHealth, RuleState};
use crate::file::RuleGroup;
use crate::schedule::GroupSchedule;
use crate::settings::EvaluationSettings;

impl RuleGroup {
    /// Returns range selectors for all series that the group writes. Run them as instant queries at an
    /// evaluation's [`GroupState::query_time_ms`] to get the samples of that evaluation. Each selector has a
    /// range of one millisecond, so it excludes the samples of other groups unless those groups are evaluated
    /// at the same timestamps, as with `align_to_interval`.
    #[must_use]
    pub fn output_queries(&self) -> BTreeSet<String> {
        let selector = |name: &str, alert: Option<&str>| {
            let name = Matcher::equal(METRIC_NAME, name);
            let alert = alert.map(|alert| Matcher::equal(ALERT_NAME_LABEL, alert));
            let matchers = std::iter::once(name).chain(alert).collect();
            let selector = VectorSelector { matchers, ..VectorSelector::default() };
            MatrixSelector { selector, range: Duration::Constant(1) }.to_string()
        };
        let rule_selectors = |rule: &crate::file::Rule| match rule.alerting() {
            None => vec![selector(&rule.name, None)],
            Some(_) => vec![
                selector(ALERTS, Some(&rule.name)),
                selector(ALERTS_FOR_STATE, Some(&rule.name)),
                selector(LATE_ALERTS, None),
            ],
        };
        self.rules.iter().flat_map(rule_selectors).collect()
    }

    /// Returns the time span of the evaluations to replay after a recovery, in milliseconds, or 0 for a group
    /// without alerting rules.
    ///
    /// The caller goes back by this duration from the last completed evaluation, rebuilds the state at that
    /// time, and repeats the evaluations since then. They produce the same samples at the same timestamps.
    /// The replay restores the state that is not stored: annotations, `keep_firing_for` periods, and recently
    /// resolved alerts whose notifications may have been lost.
    #[must_use]
    pub fn replay_duration_ms(&self) -> i64 {
        let alerting = self.rules.iter().filter_map(|rule| rule.alerting());
        alerting.map(|alerting| alerting.keep_firing_for_ms.max(RESOLVED_RETENTION_MS)).max().unwrap_or(0)
    }
}

impl GroupState {
    /// Rebuilds the state after the evaluation at `eval_ms`. `output` contains the results of
    /// [`RuleGroup::output_queries`] at that evaluation's query time.
    #[must_use]
    pub fn rebuild(
        group: Arc<RuleGroup>,
        settings: Arc<EvaluationSettings>,
        schedule: &GroupSchedule,
        eval_ms: i64,
        output: &[QueryValue],
    ) -> Self {
        let mut state = Self::new(group, settings);
        let matrices = output.iter().filter_map(|value| match value {
            QueryValue::Matrix(series) => Some(series),
            _ => None,
        });
        let series: Vec<&(Labels, SeriesPoints)> = matrices.flatten().collect();
        let active_times: BTreeMap<Labels, i64> =
            series.iter().filter_map(|series| active_since(series, schedule)).collect();
        for (labels, _) in series {
            let writers = || state.group.rules.iter().enumerate().filter(|(_, rule)| rule.may_write(labels));
            let has_ambiguous_owner = writers().count() > 1;
            let writers: Vec<usize> = writers().map(|(index, _)| index).collect();
            for index in writers {
                let (Some(rule), Some(rule_state)) =
                    (state.group.rules.get(index), state.rules.get_mut(index))
                else {
                    continue;
                };
                rule_state.series.insert(labels.clone());
                let Some(alerting) = rule.alerting().filter(|_| labels.name() == ALERTS) else { continue };
                let alert_state = match labels.get(ALERT_STATE_LABEL) {
                    Some("firing") => AlertState::Firing,
                    _ => AlertState::Pending,
                };
                let labels = labels.filtered(|name| !matches!(name, METRIC_NAME | ALERT_STATE_LABEL));
                let active_ms = active_times.get(&labels).copied().unwrap_or(eval_ms);
                let fired_ms = schedule.at_or_after(active_ms.saturating_add(alerting.for_ms)).min(eval_ms);
                rule_state
                    .alerts
                    .insert(labels, Alert::restored(alert_state, active_ms, fired_ms, has_ambiguous_owner));
            }
        }
        for RuleState { health, last_eval_ms, last_success_ms, .. } in &mut state.rules {
            (*health, *last_eval_ms, *last_success_ms) = (RuleHealth::Good, Some(eval_ms), Some(eval_ms));
        }
        state
    }
}

/// Returns an alert's labels and activation time from its `ALERTS_FOR_STATE` series. The stored value is
/// truncated to seconds, so the schedule is used to recover the milliseconds.
fn active_since(
    (labels, points): &(Labels, SeriesPoints),
    schedule: &GroupSchedule,
) -> Option<(Labels, i64)> {
    let SampleValue::Float(seconds) = points.iter().last()?.value else { return None };
    if labels.name() != ALERTS_FOR_STATE {
        return None;
    }
    let written_ms = (seconds as i64).saturating_mul(1000);
    let eval_ms = schedule.at_or_after(written_ms);
    let active_ms = if eval_ms - written_ms < 1000 { eval_ms } else { written_ms };
    Some((labels.without_name(), active_ms))
}
