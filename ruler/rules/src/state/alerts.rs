//! The alert state machine: pending, firing (including `keep_firing_for`) and resolved.

use std::collections::{BTreeMap, BTreeSet};

use tricord_model::{Labels, METRIC_NAME, SampleValue, named_enum};

use super::RuleFailure;
use super::outage::OutageEffect;
use crate::alert_template::{TemplateContext, TemplateExpander};
use crate::file::{AlertingRule, Rule};
use crate::vector_element::VectorElement;

/// The metric with one series per pending or firing alert.
pub const ALERTS: &str = "ALERTS";
/// The metric whose value is the time at which an alert became active, in seconds.
pub(crate) const ALERTS_FOR_STATE: &str = "ALERTS_FOR_STATE";
/// The metric with one series per alert that fires only because of late data, or because a previous process left it.
pub const LATE_ALERTS: &str = "tricord_alert_late";
/// The label with the name of an alerting rule.
pub const ALERT_NAME_LABEL: &str = "alertname";
/// The label of [`ALERTS`] that contains the alert state.
pub(crate) const ALERT_STATE_LABEL: &str = "alertstate";

/// How long a resolved alert is retained and resent, in case a notification was lost.
pub(super) const RESOLVED_RETENTION_MS: i64 = 15 * 60_000;

named_enum! {
    /// The lifecycle state of an alert.
    ///
    /// The names are the values of the `alertstate` label.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum AlertState {
        /// The alert fired and has been resolved.
        Inactive = "inactive",
        /// The series is present, but for less than the rule's `for` duration.
        Pending = "pending",
        /// The alert is firing.
        Firing = "firing",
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
    /// Like `last_sent_ms`, but only for a firing alert whose series was in the result.
    pub(super) sent_on_time_ms: Option<i64>,
    /// Whether the alert was restored from stored series that another rule with the same name could also have
    /// written.
    pub(super) has_ambiguous_owner: bool,
    /// Whether the alert is known only from the stored output of a previous process.
    pub(super) is_adopted: bool,
    /// Set if the alert was present in the last evaluation.
    pub(super) source: Option<AlertSource>,
}

/// The series that an alert comes from.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct AlertSource {
    pub(super) fingerprint: u128,
    /// Whether the series was in the result, instead of only in that of a recheck.
    pub(super) is_prompt: bool,
}

/// The alerts of one rule, keyed by their labels.
pub(super) type AlertMap = BTreeMap<Labels, Alert>;

/// The value and annotations of an alert in the current evaluation.
pub(super) struct AlertSample {
    value: f64,
    annotations: BTreeMap<String, String>,
    source: Option<AlertSource>,
    /// The alert has been active at least since this time.
    active_since_ms: i64,
}

/// Expands the rule's label and annotation templates for each series in `result` or `late`, and returns the alerts
/// keyed by their labels. The series in `late` have already lasted for the rule's `for` duration.
pub(super) fn alerts_in_result(
    rule: &Rule,
    alerting: &AlertingRule,
    mut result: Vec<VectorElement>,
    late: &[VectorElement],
    template_context: &TemplateContext<'_>,
) -> Result<BTreeMap<Labels, AlertSample>, RuleFailure> {
    let prompt_count = result.len();

    // The recheck of a LogQL or TraceQL rule includes recent evaluations, so the current value replaces a late one. That of a
    // PromQL rule is older, and must not end the `for` duration of an alert with other labels.
    let mut replaced: BTreeSet<Labels> = BTreeSet::new();
    if rule.expression.promql().is_none() {
        let late_labels: BTreeSet<&Labels> = late.iter().map(|series| &series.labels).collect();
        let also_late = result.iter().filter(|series| late_labels.contains(&series.labels));
        replaced.extend(also_late.map(|series| series.labels.clone()));
    }
    result.extend(late.iter().filter(|series| !replaced.contains(&series.labels)).cloned());

    let mut present: BTreeMap<Labels, AlertSample> = BTreeMap::new();
    for (index, sample) in result.into_iter().enumerate() {
        let expander = TemplateExpander::new(&sample, template_context);
        let labels = alert_labels(rule, alerting, &sample, &expander)?;
        let annotations = expander.expand_annotations(&alerting.annotation_templates);
        let value = if let SampleValue::Float(value) = sample.value { value } else { 0.0 };

        let is_prompt = index < prompt_count;
        let elapsed_ms = if is_prompt && !replaced.contains(&sample.labels) { 0 } else { alerting.for_ms };
        let active_since_ms = template_context.now_ms.saturating_sub(elapsed_ms);
        if !is_prompt && let Some(current) = present.get_mut(&labels) {
            current.active_since_ms = active_since_ms;
            continue;
        }

        let source = Some(AlertSource { fingerprint: sample.labels.fingerprint(), is_prompt });
        if present
            .insert(labels.clone(), AlertSample { value, annotations, source, active_since_ms })
            .is_some()
        {
            let message = format!(
                "two series in the result produce the same alert after applying the rule's labels: {labels}"
            );
            return Err(message.into());
        }
    }
    Ok(present)
}

/// Returns the labels of the alert that a series of a rule's result produces.
pub(super) fn alert_labels(
    rule: &Rule,
    alerting: &AlertingRule,
    sample: &VectorElement,
    expander: &TemplateExpander<'_>,
) -> Result<Labels, String> {
    let mut labels = sample.labels.to_builder();
    labels.remove(METRIC_NAME);
    for (name, value) in expander.expand_labels(&alerting.label_templates)? {
        labels.set(&name, &value);
    }
    Ok(labels.set(ALERT_NAME_LABEL, &rule.name).finish())
}

/// Advances the alerts of a rule by one evaluation. `present` contains the alerts in the query result, and
/// `outage` is set if that result may be based on incomplete data. If `keeps_adopted` is set, adopted alerts keep firing.
pub(super) fn advance(
    alerts: &mut AlertMap,
    mut present: BTreeMap<Labels, AlertSample>,
    rule: &AlertingRule,
    now_ms: i64,
    outage: Option<OutageEffect>,
    keeps_adopted: bool,
) {
    if outage.is_some_and(|outage| outage.blocks_new_alerts) {
        present
            .retain(|labels, _| alerts.get(labels).is_some_and(|alert| alert.state != AlertState::Inactive));
    }
    let is_held =
        |alert: &Alert| !alert.has_ambiguous_owner && outage.is_some_and(|outage| outage.should_keep(alert));

    alerts.values_mut().for_each(|alert| alert.source = None);
    alerts.retain(|labels, alert| match present.remove(labels) {
        Some(sample) if alert.state == AlertState::Inactive => {
            *alert = Alert::new(sample);
            alert.apply_for_duration(rule, now_ms);
            true
        }
        Some(AlertSample { value, annotations, source, active_since_ms }) => {
            (alert.value, alert.annotations, alert.source) = (value, annotations, source);
            alert.active_since_ms = alert.active_since_ms.min(active_since_ms);
            (alert.keep_firing_since_ms, alert.has_ambiguous_owner) = (None, false);
            if std::mem::take(&mut alert.is_adopted) {
                alert.last_sent_ms = None;
            }
            alert.apply_for_duration(rule, now_ms);
            true
        }
        None if is_held(alert) || (keeps_adopted && alert.is_adopted) => true,
        None => alert.handle_absence(rule, now_ms),
    });
    for (labels, sample) in present {
        let mut alert = Alert::new(sample);
        alert.apply_for_duration(rule, now_ms);
        alerts.insert(labels, alert);
    }
}

impl Alert {
    fn new(sample: AlertSample) -> Self {
        Self {
            state: AlertState::Pending,
            annotations: sample.annotations,
            value: sample.value,
            active_since_ms: sample.active_since_ms,
            fired_ms: None,
            keep_firing_since_ms: None,
            resolved_ms: None,
            last_sent_ms: None,
            sent_on_time_ms: None,
            has_ambiguous_owner: false,
            is_adopted: false,
            source: sample.source,
        }
    }

    /// Creates an active alert from the state stored in `ALERTS` and `ALERTS_FOR_STATE`.
    pub(super) fn restored(
        state: AlertState,
        active_since_ms: i64,
        fired_ms: i64,
        has_ambiguous_owner: bool,
    ) -> Self {
        let sample = AlertSample { value: 0.0, annotations: BTreeMap::new(), source: None, active_since_ms };
        let fired_ms = (state == AlertState::Firing).then_some(fired_ms);
        Self { state, fired_ms, has_ambiguous_owner, ..Self::new(sample) }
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
/// alerts. The `late_count` alerts about earlier times do not count.
pub(super) fn check_limit(alerts: &AlertMap, limit: u64, late_count: usize) -> Result<(), RuleFailure> {
    let active = alerts.values().filter(|alert| alert.state != AlertState::Inactive).count();
    if limit == 0 || active.saturating_sub(late_count) as u64 <= limit {
        return Ok(());
    }
    let message = format!(
        "the rule has {active} active alerts, but the group's limit is {limit}; discarding all of them"
    );
    Err(RuleFailure { message, clears_alerts: true })
}

/// Returns the `ALERTS` and `ALERTS_FOR_STATE` samples of every active alert, and those of [`LATE_ALERTS`].
pub(super) fn samples(alerts: &AlertMap) -> Vec<VectorElement> {
    let mut samples = Vec::with_capacity(2 * alerts.len());
    for (labels, alert) in alerts.iter().filter(|(_, alert)| alert.state != AlertState::Inactive) {
        let mut builder = labels.to_builder();
        if alert.is_adopted || alert.source.is_some_and(|source| !source.is_prompt) {
            samples.push(VectorElement::float(builder.set(METRIC_NAME, LATE_ALERTS).finish(), 1.0));
        }

        let for_state = builder.set(METRIC_NAME, ALERTS_FOR_STATE).finish();
        let state = builder.set(METRIC_NAME, ALERTS).set(ALERT_STATE_LABEL, alert.state.as_str()).finish();
        samples.push(VectorElement::float(state, 1.0));
        samples.push(VectorElement::float(for_state, alert.active_since_ms.div_euclid(1000) as f64));
    }
    samples
}
