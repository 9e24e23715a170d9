//! Adds the findings of a recheck for late data to the following evaluations.

use std::collections::BTreeMap;

use tricord_model::{Labels, SampleValue};

use super::{AlertState, GroupState};
use crate::vector_element::VectorElement;

/// The additions to the results of one rule.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct LateResults {
    /// The series whose alerts fire, whether or not they are in the result.
    pub(super) alerts: Vec<VectorElement>,
    /// Whether no recheck has yet decided which late alerts of a previous process keep firing.
    pub(super) awaits_recheck: bool,
    /// The amounts to add to the recorded series, by their labels.
    corrections: BTreeMap<Labels, f64>,
    /// The only evaluation to which `corrections` apply.
    corrected_eval_ms: i64,
    /// Whether `corrections` also apply to the samples that are not zero.
    is_additive: bool,
}

impl LateResults {
    /// Adds the corrections of the evaluation at `eval_ms` to its samples.
    pub(super) fn correct(&self, mut samples: Vec<VectorElement>, eval_ms: i64) -> Vec<VectorElement> {
        if eval_ms != self.corrected_eval_ms || self.corrections.is_empty() {
            return samples;
        }

        let mut corrections = self.corrections.clone();
        for sample in &mut samples {
            if let (SampleValue::Float(value), Some(amount)) =
                (&mut sample.value, corrections.remove(&sample.labels))
                && (self.is_additive || *value == 0.0)
            {
                *value += amount;
            }
        }
        samples.extend(corrections.into_iter().map(|(labels, amount)| VectorElement::float(labels, amount)));
        samples
    }
}

impl GroupState {
    /// Makes the alerts of `series` fire without waiting for the rule's `for` duration, until the next call.
    pub fn set_late_alerts(&mut self, rule_index: usize, series: Vec<VectorElement>) {
        if let Some(state) = self.rules.get_mut(rule_index) {
            state.late.alerts = series;
            state.late.awaits_recheck = false;
        }
    }

    /// Returns the number of series from [`GroupState::set_late_alerts`].
    #[must_use]
    pub fn late_alert_count(&self, rule_index: usize) -> usize {
        self.rules.get(rule_index).map_or(0, |state| state.late.alerts.len())
    }

    /// Adds amounts to the series that a recording rule writes in the evaluation at `eval_ms`. Unless `is_additive` is
    /// set, a series with a value other than zero keeps it.
    pub fn set_corrections(
        &mut self,
        rule_index: usize,
        eval_ms: i64,
        corrections: BTreeMap<Labels, f64>,
        is_additive: bool,
    ) {
        if let Some(state) = self.rules.get_mut(rule_index) {
            state.late = LateResults {
                corrections,
                corrected_eval_ms: eval_ms,
                is_additive,
                ..LateResults::default()
            };
        }
    }

    /// Returns whether the evaluation at `eval_ms` has succeeded, and no outage has held back its alerts.
    #[must_use]
    pub fn has_raised_alerts(&self, rule_index: usize, eval_ms: i64) -> bool {
        let has_succeeded =
            self.rules.get(rule_index).is_some_and(|state| state.last_success_ms == Some(eval_ms));
        has_succeeded && !self.is_affected_by_outage(eval_ms)
    }

    /// Returns the fingerprints of the series in a LogQL or TraceQL rule's result at `eval_ms` whose alerts are
    /// firing and have been sent.
    #[must_use]
    pub fn notified_series(&self, rule_index: usize, eval_ms: i64) -> Vec<u128> {
        let state = self.rules.get(rule_index).filter(|state| state.last_success_ms == Some(eval_ms));
        let alerts = state.into_iter().flat_map(|state| state.alerts.values());
        let notified =
            alerts.filter(|alert| alert.state == AlertState::Firing && alert.last_sent_ms.is_some());
        notified
            .filter_map(|alert| alert.source)
            .filter(|source| source.is_prompt)
            .map(|source| source.fingerprint)
            .collect()
    }

    /// Returns when the alerts of a LogQL or TraceQL rule started firing, by the fingerprint of their series.
    #[must_use]
    pub fn fired_times_ms(&self, rule_index: usize) -> BTreeMap<u128, i64> {
        let alerts = self.rules.get(rule_index).into_iter().flat_map(|state| state.alerts.values());
        alerts.filter_map(|alert| Some((alert.source?.fingerprint, alert.fired_ms?))).collect()
    }

    /// Returns whether the evaluation at `eval_ms` is in an outage or its grace period.
    #[must_use]
    pub fn is_affected_by_outage(&self, eval_ms: i64) -> bool {
        self.outage_at(eval_ms).is_some()
    }
}
