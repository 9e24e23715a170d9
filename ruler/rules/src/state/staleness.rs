//! Decides which series get a stale marker after an evaluation.
//!
//! The first value written for a timestamp wins, so a rule must not mark a series stale that another rule of
//! the group writes in the same evaluation. If a later rule may write the series, that rule makes the
//! decision.

use std::collections::BTreeSet;

use tricord_model::{Labels, METRIC_NAME, STALE_NAN};

use super::GroupState;
use super::alerts::{ALERT_NAME, ALERT_STATE, ALERTS, ALERTS_FOR_STATE};
use crate::file::Rule;
use crate::vector_sample::Element;

/// The staleness decisions of one rule evaluation.
#[derive(Clone, Debug, Default)]
pub(super) struct StaleSeries {
    /// Series that get a stale marker now.
    ended: Vec<Labels>,
    /// Series whose decision is deferred to a later rule.
    left: Vec<Labels>,
    /// The group's stale candidates that this rule processed.
    decided: Vec<Labels>,
}

impl StaleSeries {
    /// Returns a stale marker for each ended series.
    pub(super) fn markers(&self) -> impl Iterator<Item = Element> {
        self.ended.iter().map(|labels| Element::float(labels.clone(), STALE_NAN))
    }

    /// Removes the processed series from the group's stale candidates and adds the deferred series.
    pub(super) fn take_over(self, ending: &mut BTreeSet<Labels>) {
        for labels in &self.decided {
            ending.remove(labels);
        }
        ending.extend(self.left);
    }
}

impl GroupState {
    /// Decides which series are stale now that a rule has produced `written`. Considers the series of its
    /// last successful evaluation, and the stale candidates that this rule or no rule may write.
    pub(super) fn endings(&self, rule: usize, written: &BTreeSet<Labels>) -> StaleSeries {
        let rules = &self.group.rules;
        let is_ours = |labels: &&Labels| {
            let mut writers = rules.iter().enumerate().filter(|(_, rule)| rule.may_write(labels)).peekable();
            writers.peek().is_none() || writers.any(|(at, _)| at == rule)
        };
        let decided: Vec<Labels> = self.ending.iter().filter(is_ours).cloned().collect();
        let own = self.rules.get(rule).into_iter().flat_map(|state| &state.series);
        let mut endings = StaleSeries::default();
        for labels in own.chain(&decided).collect::<BTreeSet<_>>() {
            let mut others = self.rules.iter().enumerate().filter(|(at, _)| *at != rule);
            if written.contains(labels) || others.any(|(_, state)| state.series.contains(labels)) {
                continue;
            }
            let goes_on = rules.iter().skip(rule + 1).any(|rule| rule.may_write(labels));
            let list = if goes_on { &mut endings.left } else { &mut endings.ended };
            list.push(labels.clone());
        }
        endings.decided = decided;
        endings
    }
}

impl Rule {
    /// Returns whether the rule could write a series, based on its name and static labels.
    pub(super) fn may_write(&self, labels: &Labels) -> bool {
        let has = |name: &str, value: &str| labels.get(name).unwrap_or_default() == value;
        if self.alerting().is_none() {
            return labels.name() == self.name && self.labels.iter().all(|(name, value)| has(name, value));
        }
        let is_fixed = |name: &str, value: &str| {
            !value.contains("{{") && !matches!(name, METRIC_NAME | ALERT_NAME | ALERT_STATE)
        };
        matches!(labels.name(), ALERTS | ALERTS_FOR_STATE)
            && has(ALERT_NAME, &self.name)
            && self
                .labels
                .iter()
                .filter(|(name, value)| is_fixed(name, value))
                .all(|(name, value)| has(name, value))
    }
}
