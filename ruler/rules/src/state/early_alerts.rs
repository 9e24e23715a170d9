//! Fires and resolves alerts on the data of the available members, while a group waits for a member of its federation.
//!
//! These *early* evaluations run ahead of the regular ones, and store nothing. An alert that has fired in them replaces
//! the regular alert with the same labels in notifications. When the regular evaluations reach the time of its last
//! change, they continue with its state, so the catch-up does not send it again. The alerts of a missing member are never
//! replaced, and thus stay as they are.

use std::collections::{BTreeMap, BTreeSet};

use tricord_model::Labels;

use super::alerts::{self, Alert, AlertMap, AlertState, RESOLVED_RETENTION_MS};
use super::{GroupState, RuleState};
use crate::alert_template::{ByteBudget, TemplateContext};
use crate::partial_data::CLUSTER_LABEL;
use crate::vector_element::{TemplateQueryFn, VectorElement};

/// A rule with more early alerts drops those that are neither active nor retained.
const MAX_EARLY_ALERTS: usize = 20_000;

/// The result of a rule's expression in an early evaluation.
#[derive(Debug)]
pub struct PartialResult<'a> {
    /// The series in the result.
    pub series: Vec<VectorElement>,
    /// The members whose data is missing entirely or in part.
    pub missing_members: &'a BTreeSet<String>,
    /// Whether the other data can have a gap, because no evaluation was possible shortly before.
    pub may_have_gaps: bool,
}

/// The early alerts of one rule, by their labels.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct EarlyAlerts(BTreeMap<Labels, EarlyAlert>);

#[derive(Clone, Debug, PartialEq)]
struct EarlyAlert {
    /// A pending alert that ends stays as an inactive one, so that its regular state is not copied again.
    alert: Alert,
    /// The last evaluation that has continued or changed the alert.
    changed_ms: i64,
    has_fired: bool,
}

impl EarlyAlerts {
    /// Returns whether an early alert replaces the regular one.
    pub(super) fn has_fired(&self, labels: &Labels) -> bool {
        self.0.get(labels).is_some_and(|early| early.has_fired)
    }

    /// Returns the alerts that replace or add to the `regular` ones.
    pub(super) fn visible<'a>(
        &'a self,
        regular: &'a AlertMap,
    ) -> impl Iterator<Item = (&'a Labels, &'a Alert)> {
        let visible =
            self.0.iter().filter(move |(labels, early)| early.has_fired || !is_active(regular, labels));
        visible.map(|(labels, early)| (labels, &early.alert))
    }

    /// Returns the alerts that are due at `now_ms`, and then marks them as sent.
    pub(super) fn take_due(&mut self, now_ms: i64, delay_ms: i64) -> AlertMap {
        let mut due = AlertMap::new();
        for (labels, EarlyAlert { alert, .. }) in &mut self.0 {
            let is_current = alert.state == AlertState::Firing || is_retained(alert, now_ms);
            if is_current && alert.should_send(now_ms, delay_ms) {
                due.insert(labels.clone(), alert.clone());
                alert.last_sent_ms = Some(now_ms);
                if alert.state == AlertState::Firing && alert.source.is_some() {
                    alert.sent_on_time_ms = Some(now_ms);
                }
            }
        }
        due
    }

    fn set(&mut self, labels: Labels, alert: Alert, eval_ms: i64) {
        let has_fired = alert.state == AlertState::Firing || self.has_fired(&labels);
        self.0.insert(labels, EarlyAlert { alert, changed_ms: eval_ms, has_fired });
    }
}

impl GroupState {
    /// Sets whether the regular alerts are outdated, because the replay of stored evaluations is incomplete. They are
    /// then neither continued by early evaluations nor sent.
    pub fn set_replaying(&mut self, is_replaying: bool) {
        self.is_replaying = is_replaying;
    }

    /// Runs an early evaluation of an alerting rule. Returns the fingerprints of the series whose alerts fire in it.
    pub fn evaluate_early(
        &mut self,
        rule_index: usize,
        eval_ms: i64,
        result: PartialResult<'_>,
        query: TemplateQueryFn<'_>,
    ) -> Vec<u128> {
        let PartialResult { mut series, missing_members, may_have_gaps } = result;
        let is_sensitive = may_have_gaps && self.is_sensitive_to_gaps(rule_index);
        let (Some(rule), Some(state)) = (self.group.rules.get(rule_index), self.rules.get_mut(rule_index))
        else {
            return Vec::new();
        };
        let Some(alerting) = rule.alerting() else { return Vec::new() };

        // Local series may have no cluster label. A log pipeline can also drop that of a member.
        let is_promql = rule.expression.promql().is_some();
        let is_per_cluster = rule.is_per_cluster();
        let is_complete = |labels: &Labels| {
            let is_available =
                labels.get(CLUSTER_LABEL).map_or(is_promql, |name| !missing_members.contains(name));
            missing_members.is_empty() || (is_per_cluster && is_available)
        };

        let is_monotonic = rule.is_monotonic();
        series.retain(|element| is_monotonic || is_complete(&element.labels));
        let exceeds_limit = self.group.limit > 0 && series.len() as u64 > self.group.limit;
        if exceeds_limit || (is_sensitive && (is_promql || !is_monotonic)) {
            return Vec::new();
        }

        let context = TemplateContext {
            settings: &self.settings,
            now_ms: eval_ms,
            query,
            budget: ByteBudget::default(),
        };
        let Ok(present) = alerts::alerts_in_result(rule, alerting, series, &[], &context) else {
            return Vec::new();
        };

        // A pending alert needs proof in every evaluation. A firing alert ends only on proof, and after it was sent.
        let should_advance = |labels: &Labels, alert: &Alert| match alert.state {
            AlertState::Inactive => false,
            AlertState::Pending => true,
            AlertState::Firing => {
                let can_end = !may_have_gaps && alert.last_sent_ms.is_some() && is_complete(labels);
                can_end || present.contains_key(labels)
            }
        };

        let mut advanced = AlertMap::new();
        let regular = state
            .alerts
            .iter()
            .filter(|(labels, _)| !self.is_replaying && !state.early.0.contains_key(*labels));
        for (labels, alert) in
            regular.chain(state.early.0.iter().map(|(labels, early)| (labels, &early.alert)))
        {
            if should_advance(labels, alert) {
                advanced.insert(labels.clone(), alert.clone());
            }
        }

        let previous = advanced.clone();
        alerts::advance(&mut advanced, present, alerting, eval_ms, None, false);
        for (labels, mut alert) in previous {
            if !advanced.contains_key(&labels) {
                alert.state = AlertState::Inactive;
            }
            state.early.set(labels, alert, eval_ms);
        }

        let mut firing = Vec::new();
        for (labels, alert) in advanced {
            let source = alert.source.filter(|_| alert.state == AlertState::Firing);
            firing.extend(source.map(|source| source.fingerprint));
            state.early.set(labels, alert, eval_ms);
        }

        if state.early.0.len() > MAX_EARLY_ALERTS {
            state.early.0.retain(|_, early| {
                early.alert.state != AlertState::Inactive || is_retained(&early.alert, eval_ms)
            });
        }
        state.missed.retain(|labels, _| !state.early.has_fired(labels));
        firing
    }
}

impl RuleState {
    /// Makes the regular evaluations continue the early alerts that last changed at or before `eval_ms`.
    pub(super) fn merge_early_alerts(&mut self, eval_ms: i64) {
        self.missed.retain(|labels, _| !self.early.has_fired(labels));
        self.early.0.retain(|labels, early| {
            if early.changed_ms > eval_ms {
                return true;
            }

            let mut alert = early.alert.clone();
            if alert.state == AlertState::Firing {
                // A later send time would delay the notification about an end in the catch-up.
                alert.last_sent_ms = alert.last_sent_ms.min(Some(eval_ms));
            }

            let is_forgotten = alert.state == AlertState::Inactive && alert.resolved_ms.is_none();
            match (early.has_fired, is_forgotten) {
                (true, true) => drop(self.alerts.remove(labels)),
                (false, true) => {}
                (false, false) if is_active(&self.alerts, labels) => {}
                (_, false) => drop(self.alerts.insert(labels.clone(), alert)),
            }
            false
        });
    }
}

fn is_active(alerts: &AlertMap, labels: &Labels) -> bool {
    alerts.get(labels).is_some_and(|alert| alert.state != AlertState::Inactive)
}

fn is_retained(alert: &Alert, now_ms: i64) -> bool {
    alert.resolved_ms.is_some_and(|resolved_ms| now_ms.saturating_sub(resolved_ms) <= RESOLVED_RETENTION_MS)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::file::RuleGroup;

    fn no_query(_: &str) -> Result<Vec<VectorElement>, String> {
        Ok(Vec::new())
    }

    fn series(clusters: &[&str]) -> Vec<VectorElement> {
        clusters
            .iter()
            .map(|name| VectorElement::float(Labels::from_pairs([(CLUSTER_LABEL, *name)]), 1.0))
            .collect()
    }

    fn group_state(expr: &str) -> GroupState {
        let group = format!("{{name: g, interval: 1s, rules: [{{alert: A, expr: '{expr}'}}]}}");
        GroupState::new(Arc::new(RuleGroup::parse(&group).unwrap()), Arc::default())
    }

    fn run_regular(state: &mut GroupState, eval_ms: i64, clusters: &[&str]) {
        let outcome = state.evaluate(0, eval_ms, Ok(series(clusters)), &no_query);
        state.commit(outcome, Ok(()));
    }

    /// Evaluates without the member `eu`.
    fn run_early(state: &mut GroupState, eval_ms: i64, clusters: &[&str]) {
        let missing_members = &BTreeSet::from(["eu".to_owned()]);
        let result = PartialResult { series: series(clusters), missing_members, may_have_gaps: false };
        state.evaluate_early(0, eval_ms, result, &no_query);
    }

    /// Returns the cluster of each notification, and whether its alert fires.
    fn send(state: &mut GroupState, now_ms: i64) -> Vec<String> {
        let due = state.take_due_notifications(now_ms);
        let cluster = |labels: &Labels| labels.get(CLUSTER_LABEL).unwrap().to_owned();
        due.iter().map(|alert| format!("{} {}", cluster(&alert.labels), alert.ends_at_ms > now_ms)).collect()
    }

    #[test]
    fn alerts_of_available_members_fire_and_resolve_once() {
        let mut state = group_state("unhealthy > 0");
        run_regular(&mut state, 1000, &["eu", "us"]);
        assert_eq!(send(&mut state, 1000), ["eu true", "us true"]);

        run_early(&mut state, 2000, &["hq"]);
        assert_eq!(send(&mut state, 2000), ["hq true", "us false"]);
        run_early(&mut state, 3000, &[]);
        assert_eq!(send(&mut state, 3000), ["hq false"]);
        assert_eq!(state.rules[0].active_alerts().count(), 1);

        run_regular(&mut state, 2000, &["eu", "hq"]);
        run_regular(&mut state, 3000, &["eu"]);
        assert_eq!(send(&mut state, 4000), Vec::<String>::new());
        assert!(state.rules[0].early.0.is_empty());
    }

    #[test]
    fn partial_aggregate_never_resolves_and_fires_only_on_proof() {
        let mut state = group_state("max(load) > 0");
        run_early(&mut state, 1000, &["hq"]);
        assert_eq!(send(&mut state, 1000), ["hq true"]);
        run_early(&mut state, 2000, &[]);
        assert_eq!(send(&mut state, 2000), Vec::<String>::new());
        run_regular(&mut state, 1000, &["hq"]);
        run_regular(&mut state, 2000, &[]);
        assert_eq!(send(&mut state, 3000), ["hq false"]);

        let mut state = group_state("avg(load) > 0");
        run_early(&mut state, 1000, &["hq"]);
        assert_eq!(send(&mut state, 1000), Vec::<String>::new());
    }
}
