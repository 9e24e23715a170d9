//! Decides which series get a stale marker after an evaluation.
//!
//! The first value written for a timestamp wins, so a rule must not mark a series stale if another rule of
//! the group writes that series in the same evaluation. If a later rule may write the series, the decision is
//! left to the later rule.

use std::collections::BTreeSet;

use tricord_model::{Labels, METRIC_NAME, STALE_NAN};

use super::GroupState;
use super::alerts::{ALERT_NAME_LABEL, ALERT_STATE_LABEL, ALERTS, ALERTS_FOR_STATE, LATE_ALERTS};
use crate::file::Rule;
use crate::vector_element::VectorElement;

/// The staleness decisions of one rule evaluation.
#[derive(Clone, Debug, Default)]
pub(super) struct StaleSeries {
    /// Series that get a stale marker now.
    ended: Vec<Labels>,
    /// Series whose decision is deferred to a later rule.
    deferred: Vec<Labels>,
    /// The group's stale candidates that this rule processed.
    processed: Vec<Labels>,
}

impl StaleSeries {
    /// Returns a stale marker for each ended series.
    pub(super) fn markers(&self) -> impl Iterator<Item = VectorElement> {
        self.ended.iter().map(|labels| VectorElement::float(labels.clone(), STALE_NAN))
    }

    /// Removes the processed series from the group's stale candidates and adds the deferred series.
    pub(super) fn update_candidates(self, candidates: &mut BTreeSet<Labels>) {
        for labels in &self.processed {
            candidates.remove(labels);
        }
        candidates.extend(self.deferred);
    }
}

impl GroupState {
    /// Decides which series are stale now that a rule has produced `written`. Checks the series of the rule's
    /// last successful evaluation, the stale candidates that this rule may write, and the stale candidates
    /// that no rule may write.
    pub(super) fn find_stale_series(&self, rule_index: usize, written: &BTreeSet<Labels>) -> StaleSeries {
        let rules = &self.group.rules;
        let should_process = |labels: &&Labels| {
            let mut writers = rules.iter().enumerate().filter(|(_, rule)| rule.may_write(labels)).peekable();
            writers.peek().is_none() || writers.any(|(index, _)| index == rule_index)
        };
        let processed: Vec<Labels> = self.stale_candidates.iter().filter(should_process).cloned().collect();
        let previous = self.rules.get(rule_index).into_iter().flat_map(|state| &state.series);
        let mut stale = StaleSeries::default();
        for labels in previous.chain(&processed).collect::<BTreeSet<_>>() {
            let mut others = self.rules.iter().enumerate().filter(|(index, _)| *index != rule_index);
            if written.contains(labels) || others.any(|(_, state)| state.series.contains(labels)) {
                continue;
            }
            let later_rule_may_write = rules.iter().skip(rule_index + 1).any(|rule| rule.may_write(labels));
            let list = if later_rule_may_write { &mut stale.deferred } else { &mut stale.ended };
            list.push(labels.clone());
        }
        stale.processed = processed;
        stale
    }
}

impl Rule {
    /// Returns whether the rule could write a series, based on its name and static labels.
    pub(super) fn may_write(&self, labels: &Labels) -> bool {
        let has = |name: &str, value: &str| labels.get(name).unwrap_or_default() == value;
        if self.alerting().is_none() {
            return labels.name() == self.name && self.labels.iter().all(|(name, value)| has(name, value));
        }
        let is_static = |name: &str, value: &str| {
            !value.contains("{{") && !matches!(name, METRIC_NAME | ALERT_NAME_LABEL | ALERT_STATE_LABEL)
        };
        matches!(labels.name(), ALERTS | ALERTS_FOR_STATE | LATE_ALERTS)
            && has(ALERT_NAME_LABEL, &self.name)
            && self
                .labels
                .iter()
                .filter(|(name, value)| is_static(name, value))
                .all(|(name, value)| has(name, value))
    }
}
