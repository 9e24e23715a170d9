//! The alert state machine: pending, firing (including `keep_firing_for`) and resolved.

use std::collections::BTreeMap;

use tricord_model::{Labels, METRIC_NAME, SampleValue};

use super::RuleFailure;
use super::outage::OutageEffect;
use crate::alert_template::{TemplateContext, TemplateExpander};
use crate::file::{AlertingRule, Rule};
use crate::vector_element::VectorElement;

/// The metric with one series per pending or firing alert.
pub(crate) const ALERTS: &str = "ALERTS";
/// The metric whose value is the time at which an alert became active, in seconds.
pub(crate) const ALERTS_FOR_STATE: &str = "ALERTS_FOR_STATE";
pub(crate) const ALERT_NAME_LABEL: &str = "alertname";
/// The label of [`ALERTS`] that contains the alert state.
pub(crate) const ALERT_STATE_LABEL: &str = "alertstate";

/// How long a resolved alert is retained and resent, in case a notification was lost.
pub(super) const RESOLVED_RETENTION_MS: i64 = 15 * 60_000;

/// The lifecycle state of an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlertState {
    /// The alert fired and has been resolved.
    Inactive,
    /// The series is present, but for less than the rule's `for` duration.
    Pending,
    /// The alert is firing.
    Firing,
}

impl AlertState {
    /// Returns the value of the `alertstate` label.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Inactive => "inactive",
            Self::Pending => "pending",
            Self::Firing => "firing",
        }
    }
}

/// The state of one alert. The labels that identify the alert are stored as its key in the rule's alert map.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Alert {
    /// The lifecycle state.
    pub state: AlertState,
    /// The annotations from the last evaluation in which the series was present.
    pub annotations: BTreeMap<String, String>,
    /// The sample value in that evaluation, or 0 for a histogram.
    pub value: f64,
    /// The time of the first evaluation in which the series was present, in milliseconds.
    pub active_since_ms: i64,
    /// The time of the evaluation in which the alert started firing.
    pub fired_ms: Option<i64>,
    /// The time of the first evaluation without the series, which starts the `keep_firing_for` period.
    pub keep_firing_since_ms: Option<i64>,
    /// The time of the evaluation in which the alert was resolved.
    pub resolved_ms: Option<i64>,
    /// When the last notification for the alert was created.
    pub(super) last_sent_ms: Option<i64>,
    /// Whether the alert was restored from stored series that another rule with the same name could also have
    /// written.
    pub(super) has_ambiguous_owner: bool,
}

/// The alerts of one rule, keyed by their labels.
pub(super) type AlertMap = BTreeMap<Labels, Alert>;

/// The value and annotations of an alert in the current evaluation.
pub(super) struct AlertSample {
    value: f64,
    annotations: BTreeMap<String, String>,
}

/// Expands the rule's label and annotation templates for each series in `result`, and returns the alerts
/// keyed by their labels.
pub(super) fn alerts_in_result(
    rule: &Rule,
    alerting: &AlertingRule,
    result: Vec<VectorElement>,
    template_context: &TemplateContext<'_>,
) -> Result<BTreeMap<Labels, AlertSample>, RuleFailure> {
    let mut present = BTreeMap::new();
    for sample in result {
        let expander = TemplateExpander::new(&sample, template_context);
        let mut labels = sample.labels.to_builder();
        labels.remove(METRIC_NAME);
        for (name, value) in expander.expand_labels(&alerting.label_templates)? {
            labels.set(&name, &value);
        }
        let labels = labels.set(ALERT_NAME_LABEL, &rule.name).finish();
        let annotations = expander.expand_annotations(&alerting.annotation_templates);
        let value = if let SampleValue::Float(value) = sample.value { value } else { 0.0 };
        if present.insert(labels.clone(), AlertSample { value, annotations }).is_some() {
            let message = format!(
                "two series in the result produce the same alert after applying the rule's labels: {labels}"
            );
            return Err(message.into());
        }
    }
    Ok(present)
}

/// Advances the alerts of a rule by one evaluation. `present` contains the alerts in the query result, and
/// `outage` is set if that result may be based on incomplete data.
pub(super) fn advance(
    alerts: &mut AlertMap,
    mut present: BTreeMap<Labels, AlertSample>,
    rule: &AlertingRule,
    now_ms: i64,
    outage: Option<OutageEffect>,
) {
    if outage.is_some_and(|outage| outage.blocks_new_alerts) {
        present
            .retain(|labels, _| alerts.get(labels).is_some_and(|alert| alert.state != AlertState::Inactive));
    }
    let is_held =
        |alert: &Alert| !alert.has_ambiguous_owner && outage.is_some_and(|outage| outage.should_keep(alert));

    alerts.retain(|labels, alert| match present.remove(labels) {
        Some(sample) if alert.state == AlertState::Inactive => {
            *alert = Alert::new(sample, now_ms);
            alert.apply_for_duration(rule, now_ms);
            true
        }
        Some(AlertSample { value, annotations }) => {
            (alert.value, alert.annotations) = (value, annotations);
            (alert.keep_firing_since_ms, alert.has_ambiguous_owner) = (None, false);
            alert.apply_for_duration(rule, now_ms);
            true
        }
        None if is_held(alert) => true,
        None => alert.handle_absence(rule, now_ms),
    });
    for (labels, sample) in present {
        let mut alert = Alert::new(sample, now_ms);
        alert.apply_for_duration(rule, now_ms);
        alerts.insert(labels, alert);
    }
}

impl Alert {
    fn new(sample: AlertSample, now_ms: i64) -> Self {
        Self {
            state: AlertState::Pending,
            annotations: sample.annotations,
            value: sample.value,
            active_since_ms: now_ms,
            fired_ms: None,
            keep_firing_since_ms: None,
            resolved_ms: None,
            last_sent_ms: None,
            has_ambiguous_owner: false,
        }
    }

    /// Creates an active alert from the state stored in `ALERTS` and `ALERTS_FOR_STATE`.
    pub(super) fn restored(
        state: AlertState,
        active_since_ms: i64,
        fired_ms: i64,
        has_ambiguous_owner: bool,
    ) -> Self {
        let sample = AlertSample { value: 0.0, annotations: BTreeMap::new() };
        let fired_ms = (state == AlertState::Firing).then_some(fired_ms);
        Self { state, fired_ms, has_ambiguous_owner, ..Self::new(sample, active_since_ms) }
    }

    /// Switches between pending and firing according to the rule's `for` duration. A firing alert returns to
    /// pending if `for` was increased.
    fn apply_for_duration(&mut self, rule: &AlertingRule, now_ms: i64) {
        let has_for_elapsed = now_ms.saturating_sub(self.active_since_ms) >= rule.for_ms;
        match self.state {
            AlertState::Pending if has_for_elapsed => {
                (self.state, self.fired_ms) = (AlertState::Firing, Some(now_ms));
            }
            AlertState::Firing if !has_for_elapsed => {
                self.state = AlertState::Pending;
                (self.fired_ms, self.last_sent_ms, self.keep_firing_since_ms) = (None, None, None);
            }
            _ => {}
        }
    }

    /// Handles an evaluation in which the alert's series is absent. Returns whether to retain the alert.
    fn handle_absence(&mut self, rule: &AlertingRule, now_ms: i64) -> bool {
        match self.state {
            AlertState::Pending => false,
            // The alert may belong to another rule and still be firing there, so drop it without resolving
            // it.
            AlertState::Firing if self.has_ambiguous_owner => false,
            AlertState::Firing => {
                let since = *self.keep_firing_since_ms.get_or_insert(now_ms);
                if now_ms.saturating_sub(since) < rule.keep_firing_for_ms {
                    self.apply_for_duration(rule, now_ms);
                } else {
                    (self.state, self.resolved_ms) = (AlertState::Inactive, Some(now_ms));
                }
                true
            }
            AlertState::Inactive => self
                .resolved_ms
                .is_some_and(|resolved_ms| now_ms.saturating_sub(resolved_ms) <= RESOLVED_RETENTION_MS),
        }
    }
}

/// Fails if a rule has more active alerts than the group's `limit`. The failure discards all of the rule's
/// alerts.
pub(super) fn check_limit(alerts: &AlertMap, limit: u64) -> Result<(), RuleFailure> {
    let active = alerts.values().filter(|alert| alert.state != AlertState::Inactive).count();
    if limit == 0 || active as u64 <= limit {
        return Ok(());
    }
    let message = format!(
        "the rule has {active} active alerts, but the group's limit is {limit}; discarding all of them"
    );
    Err(RuleFailure { message, clears_alerts: true })
}

/// Returns the `ALERTS` and `ALERTS_FOR_STATE` samples of every active alert.
pub(super) fn samples(alerts: &AlertMap) -> Vec<VectorElement> {
    let mut samples = Vec::with_capacity(2 * alerts.len());
    for (labels, alert) in alerts.iter().filter(|(_, alert)| alert.state != AlertState::Inactive) {
        let mut builder = labels.to_builder();
        let for_state = builder.set(METRIC_NAME, ALERTS_FOR_STATE).finish();
        let state = builder.set(METRIC_NAME, ALERTS).set(ALERT_STATE_LABEL, alert.state.as_str()).finish();
        samples.push(VectorElement::float(state, 1.0));
        samples.push(VectorElement::float(for_state, alert.active_since_ms.div_euclid(1000) as f64));
    }
    samples
}
