//! The alert state machine: pending, firing (including `keep_firing_for`) and resolved.

use std::collections::BTreeMap;

use tricord_model::{Labels, METRIC_NAME, Value};

use super::Failure;
use crate::file::{Alerting, Rule};
use crate::text::{Surroundings, Writer};
use crate::vector_sample::Element;

/// The metric with one series per pending or firing alert.
pub(crate) const ALERTS: &str = "ALERTS";
/// The metric whose value is the time at which an alert became active, in seconds.
pub(crate) const ALERTS_FOR_STATE: &str = "ALERTS_FOR_STATE";
pub(crate) const ALERT_NAME: &str = "alertname";
/// The label of [`ALERTS`] that contains the alert state.
pub(crate) const ALERT_STATE: &str = "alertstate";

/// How long a resolved alert is retained and resent, in case a notification was lost.
pub(super) const RESOLVED_KEPT_MS: i64 = 15 * 60_000;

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
    pub(super) is_doubtful: bool,
}

/// The alerts of one rule, keyed by their labels.
pub(super) type Alerts = BTreeMap<Labels, Alert>;

/// The value and annotations of an alert in the current evaluation.
pub(super) struct Found {
    value: f64,
    annotations: BTreeMap<String, String>,
}

/// The creation, state change or removal of an alert.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The labels of the alert.
    pub labels: Labels,
    /// The previous state, or `None` if the alert is new.
    pub from: Option<AlertState>,
    /// The new state, or `None` if the alert was removed.
    pub to: Option<AlertState>,
}

/// Expands the rule's label and annotation templates for each series in `result`, and returns the alerts
/// keyed by their labels.
pub(super) fn found(
    rule: &Rule,
    alerting: &Alerting,
    result: Vec<Element>,
    surroundings: &Surroundings<'_>,
) -> Result<BTreeMap<Labels, Found>, Failure> {
    let mut found = BTreeMap::new();
    for element in result {
        let writer = Writer::new(&element, surroundings);
        let mut labels = element.labels.to_builder();
        labels.remove(METRIC_NAME);
        for (name, value) in writer.labels(&alerting.label_texts)? {
            labels.set(&name, &value);
        }
        let labels = labels.set(ALERT_NAME, &rule.name).finish();
        let annotations = writer.annotations(&alerting.annotation_texts);
        let value = if let Value::Float(value) = element.value { value } else { 0.0 };
        if found.insert(labels.clone(), Found { value, annotations }).is_some() {
            let message = format!("two series of the result make one alert, {labels}");
            return Err(message.into());
        }
    }
    Ok(found)
}

/// Advances the alerts of a rule by one evaluation. `present` contains the alerts in the query result.
pub(super) fn advance(alerts: &mut Alerts, mut found: BTreeMap<Labels, Found>, rule: &Alerting, now_ms: i64) {
    alerts.retain(|labels, alert| match found.remove(labels) {
        Some(found) if alert.state == AlertState::Inactive => {
            *alert = Alert::new(found, now_ms);
            alert.judge(rule, now_ms);
            true
        }
        Some(Found { value, annotations }) => {
            (alert.value, alert.annotations) = (value, annotations);
            (alert.keep_firing_since_ms, alert.is_doubtful) = (None, false);
            alert.judge(rule, now_ms);
            true
        }
        None => alert.miss(rule, now_ms),
    });
    for (labels, found) in found {
        let mut alert = Alert::new(found, now_ms);
        alert.judge(rule, now_ms);
        alerts.insert(labels, alert);
    }
}

impl Alert {
    fn new(found: Found, now_ms: i64) -> Self {
        Self {
            state: AlertState::Pending,
            annotations: found.annotations,
            value: found.value,
            active_since_ms: now_ms,
            fired_ms: None,
            keep_firing_since_ms: None,
            resolved_ms: None,
            last_sent_ms: None,
            is_doubtful: false,
        }
    }

    /// Creates an active alert from the state stored in `ALERTS` and `ALERTS_FOR_STATE`.
    pub(super) fn read_back(
        state: AlertState,
        active_since_ms: i64,
        fired_ms: i64,
        is_doubtful: bool,
    ) -> Self {
        let found = Found { value: 0.0, annotations: BTreeMap::new() };
        let fired_ms = (state == AlertState::Firing).then_some(fired_ms);
        Self { state, fired_ms, is_doubtful, ..Self::new(found, active_since_ms) }
    }

    /// Switches between pending and firing according to the rule's `for` duration. A firing alert returns to
    /// pending if `for` was increased.
    fn judge(&mut self, rule: &Alerting, now_ms: i64) {
        let is_due = now_ms.saturating_sub(self.active_since_ms) >= rule.for_ms;
        match self.state {
            AlertState::Pending if is_due => {
                (self.state, self.fired_ms) = (AlertState::Firing, Some(now_ms));
            }
            AlertState::Firing if !is_due => {
                self.state = AlertState::Pending;
                (self.fired_ms, self.last_sent_ms, self.keep_firing_since_ms) = (None, None, None);
            }
            _ => {}
        }
    }

    /// Handles an evaluation in which the alert's series is absent. Returns whether to retain the alert.
    fn miss(&mut self, rule: &Alerting, now_ms: i64) -> bool {
        match self.state {
            AlertState::Pending => false,
            // The alert may belong to another rule and still be firing there, so drop it without resolving
            // it.
            AlertState::Firing if self.is_doubtful => false,
            AlertState::Firing => {
                let since = *self.keep_firing_since_ms.get_or_insert(now_ms);
                if now_ms.saturating_sub(since) < rule.keep_firing_for_ms {
                    self.judge(rule, now_ms);
                } else {
                    (self.state, self.resolved_ms) = (AlertState::Inactive, Some(now_ms));
                }
                true
            }
            AlertState::Inactive => {
                self.resolved_ms.is_some_and(|at| now_ms.saturating_sub(at) <= RESOLVED_KEPT_MS)
            }
        }
    }
}

/// Fails if a rule has more active alerts than the group's `limit`. The failure discards all of the rule's
/// alerts.
pub(super) fn within_limit(alerts: &Alerts, limit: u64) -> Result<(), Failure> {
    let active = alerts.values().filter(|alert| alert.state != AlertState::Inactive).count();
    if limit == 0 || active as u64 <= limit {
        return Ok(());
    }
    let message = format!("there are {active} alerts, and the group's limit is {limit}: all are forgotten");
    Err(Failure { message, forgets_alerts: true })
}

/// Returns the `ALERTS` and `ALERTS_FOR_STATE` samples of every active alert.
pub(super) fn samples(alerts: &Alerts) -> Vec<Element> {
    let mut samples = Vec::with_capacity(2 * alerts.len());
    for (labels, alert) in alerts.iter().filter(|(_, alert)| alert.state != AlertState::Inactive) {
        let mut builder = labels.to_builder();
        let since = builder.set(METRIC_NAME, ALERTS_FOR_STATE).finish();
        let state = builder.set(METRIC_NAME, ALERTS).set(ALERT_STATE, alert.state.as_str()).finish();
        samples.push(Element::float(state, 1.0));
        samples.push(Element::float(since, alert.active_since_ms.div_euclid(1000) as f64));
    }
    samples
}

/// Returns the alerts whose state differs between `before` and `after`.
pub(super) fn changes(before: &Alerts, after: &Alerts) -> Vec<Change> {
    let state = |alerts: &Alerts, labels: &Labels| alerts.get(labels).map(|alert| alert.state);
    let gone = before.keys().filter(|labels| !after.contains_key(*labels));
    let change = |labels: &Labels| Change {
        labels: labels.clone(),
        from: state(before, labels),
        to: state(after, labels),
    };
    after.keys().chain(gone).map(change).filter(|change| change.from != change.to).collect()
}
