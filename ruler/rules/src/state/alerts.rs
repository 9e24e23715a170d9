//! The life of alerts: pending, firing, gone and still firing, resolved.

use std::collections::BTreeMap;

use tricord_model::{Labels, METRIC_NAME, Value};

use super::Failure;
use crate::file::{Alerting, Rule};
use crate::text::{Surroundings, Writer};
use crate::vector_sample::Element;

/// The metric that has a series for each alert.
pub(crate) const ALERTS: &str = "ALERTS";
/// The metric that tells since when alerts are active.
pub(crate) const ALERTS_FOR_STATE: &str = "ALERTS_FOR_STATE";
/// The label with the name of an alert.
pub(crate) const ALERT_NAME: &str = "alertname";
/// The label of [`ALERTS`] with the state.
pub(crate) const ALERT_STATE: &str = "alertstate";

/// How long a resolved alert is known and sent again, in case a notice was lost.
pub(super) const RESOLVED_KEPT_MS: i64 = 15 * 60_000;

/// Where an alert is in its life.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlertState {
    /// It fired, and its series is gone.
    Inactive,
    /// Its series is there, for less than the rule asks for.
    Pending,
    /// It fires.
    Firing,
}

impl AlertState {
    /// The word for it, as in the label `alertstate`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Inactive => "inactive",
            Self::Pending => "pending",
            Self::Firing => "firing",
        }
    }
}

/// An alert. Its labels are its identity and stand beside it.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Alert {
    /// Where it is in its life.
    pub state: AlertState,
    /// The annotations of the last round that had its series.
    pub annotations: BTreeMap<String, String>,
    /// The value in that round; 0 for a histogram.
    pub value: f64,
    /// The first round that had its series, in milliseconds.
    pub active_since_ms: i64,
    /// The round in which it began to fire.
    pub fired_ms: Option<i64>,
    /// The first round without its series, while it still fires.
    pub keep_firing_since_ms: Option<i64>,
    /// The round in which it ended.
    pub resolved_ms: Option<i64>,
    /// When a notice was made of it last.
    pub(super) last_sent_ms: Option<i64>,
    /// It was read back, and may belong to another rule of the same name and labels.
    pub(super) is_doubtful: bool,
}

/// Alerts by their labels.
pub(super) type Alerts = BTreeMap<Labels, Alert>;

/// What a round found of an alert.
pub(super) struct Found {
    value: f64,
    annotations: BTreeMap<String, String>,
}

/// An alert that came, went, or is in another state than before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The labels of the alert.
    pub labels: Labels,
    /// The state before; `None` where there was no such alert.
    pub from: Option<AlertState>,
    /// The state now; `None` where the alert is forgotten.
    pub to: Option<AlertState>,
}

/// The alerts in a result, by their labels.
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

/// Moves all alerts of a rule on by one round.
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

    /// An active alert that was read back from what was written.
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

    /// Whether it fires by now. One that fired may be pending again, when the rule asks for more time than before.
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

    /// A round without its series; answers whether it stays known.
    fn miss(&mut self, rule: &Alerting, now_ms: i64) -> bool {
        match self.state {
            AlertState::Pending => false,
            // Its own rule goes on with it, and must not be contradicted.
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

/// Refuses more active alerts than the group allows for each rule; then all are forgotten.
pub(super) fn within_limit(alerts: &Alerts, limit: u64) -> Result<(), Failure> {
    let active = alerts.values().filter(|alert| alert.state != AlertState::Inactive).count();
    if limit == 0 || active as u64 <= limit {
        return Ok(());
    }
    let message = format!("there are {active} alerts, and the group's limit is {limit}: all are forgotten");
    Err(Failure { message, forgets_alerts: true })
}

/// The two series of each active alert.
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

/// What differs between the alerts before and after a round.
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
