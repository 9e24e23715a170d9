//! The state of a group between its rounds, and what one evaluation of a rule makes of it.
//!
//! [`GroupState::evaluate`] changes nothing: it answers an [`Outcome`] with what is to be written. Only when that is
//! stored does [`GroupState::finish`] put the outcome's state in the place of the former one, so that a round can be
//! tried again after any failure. Nothing here reads a clock, asks for data or sends anything.

mod alerts;
mod notifications;
mod rebuild;
mod staleness;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use tricord_model::{Labels, Sample};

pub(crate) use alerts::{ALERT_NAME, ALERTS, ALERTS_FOR_STATE};
pub use alerts::{Alert, AlertState, Change};
pub use notifications::Notification;

use crate::file::{Rule, RuleGroup};
use crate::settings::Settings;
use crate::text::{Room, Surroundings};
use crate::vector_sample::{Element, Query};
use alerts::Alerts;
use staleness::StaleSeries;

/// How the last evaluation of a rule went.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Health {
    /// There was none yet.
    #[default]
    Unknown,
    /// Well.
    Good,
    /// It failed, for this reason.
    Failing(String),
}

/// What is known of a rule.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RuleState {
    /// The series of the last good round.
    series: BTreeSet<Labels>,
    alerts: Alerts,
    health: Health,
    last_round_ms: Option<i64>,
    last_good_round_ms: Option<i64>,
}

impl RuleState {
    /// How the last round went.
    #[must_use]
    pub fn health(&self) -> &Health {
        &self.health
    }

    /// The time of the last round, good or not.
    #[must_use]
    pub fn last_round_ms(&self) -> Option<i64> {
        self.last_round_ms
    }

    /// The pending and firing alerts by their labels.
    pub fn active_alerts(&self) -> impl Iterator<Item = (&Labels, &Alert)> {
        self.alerts.iter().filter(|(_, alert)| alert.state != AlertState::Inactive)
    }
}

/// A group with all that is known of its rules.
#[derive(Clone, Debug)]
pub struct GroupState {
    group: Arc<RuleGroup>,
    settings: Arc<Settings>,
    /// One for each rule.
    rules: Vec<RuleState>,
    /// Series that ended, while a rule that is still to be evaluated may go on with them.
    ending: BTreeSet<Labels>,
}

/// What a rule made of a result. Its samples must be stored before [`GroupState::finish`] takes it over.
#[derive(Clone, Debug)]
#[must_use = "the state does not change until it is given to `GroupState::finish`"]
pub struct Outcome {
    rule: usize,
    round_ms: i64,
    time_ms: i64,
    samples: Vec<Element>,
    changes: Vec<Change>,
    next: Result<Next, Failure>,
}

/// The state after a good round.
#[derive(Clone, Debug)]
struct Next {
    series: BTreeSet<Labels>,
    alerts: Alerts,
    endings: StaleSeries,
}

/// Why there is no result to write.
#[derive(Clone, Debug)]
struct Failure {
    message: String,
    /// Whether the rule's alerts are forgotten, as they are above the limit.
    forgets_alerts: bool,
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self { message, forgets_alerts: false }
    }
}

impl Outcome {
    /// What is to be written, all of it at [`Outcome::time_ms`]: the results, and
    /// [`STALE_NAN`](tricord_model::STALE_NAN) for each series that ended. Nothing after a failure.
    #[must_use]
    pub fn samples(&self) -> &[Element] {
        &self.samples
    }

    /// Returns [`Outcome::samples`] with their timestamp, ready to be written.
    pub fn timestamped_samples(&self) -> impl Iterator<Item = (Labels, Sample)> {
        self.samples.iter().map(|element| {
            (element.labels.clone(), Sample { t_ms: self.time_ms, start_ms: 0, value: element.value.clone() })
        })
    }

    /// The time of the samples, in milliseconds: that of the round less the offset.
    #[must_use]
    pub fn time_ms(&self) -> i64 {
        self.time_ms
    }

    /// The alerts that came, changed their state or went.
    #[must_use]
    pub fn changes(&self) -> &[Change] {
        &self.changes
    }

    /// Why the rule failed, if it did.
    #[must_use]
    pub fn error(&self) -> Option<&str> {
        self.next.as_ref().err().map(|failure| failure.message.as_str())
    }
}

impl GroupState {
    /// A group that was never evaluated. One that was continues with [`GroupState::rebuild`].
    #[must_use]
    pub fn new(group: Arc<RuleGroup>, settings: Arc<Settings>) -> Self {
        let rules = vec![RuleState::default(); group.rules.len()];
        Self { group, settings, rules, ending: BTreeSet::new() }
    }

    /// The group.
    #[must_use]
    pub fn group(&self) -> &Arc<RuleGroup> {
        &self.group
    }

    /// The rules with what is known of them, in the order of their evaluation.
    pub fn rules(&self) -> impl ExactSizeIterator<Item = (&Rule, &RuleState)> {
        self.group.rules.iter().zip(&self.rules)
    }

    /// The time at which the rules of a round are asked, which their samples have too, in milliseconds.
    #[must_use]
    pub fn query_time_ms(&self, round_ms: i64) -> i64 {
        round_ms.saturating_sub(self.group.query_offset_ms.unwrap_or(self.settings.query_offset_ms))
    }

    /// Evaluates a rule, given by its place in the group, with what its expression answered at
    /// [`GroupState::query_time_ms`]. Rounds come in the order of their times; within one, rules come in their order, each
    /// after the samples of those before it can be read (or as `Dependencies` allows). `query` asks
    /// for templates, at `round_ms`.
    pub fn evaluate(
        &self,
        rule: usize,
        round_ms: i64,
        result: Result<Vec<Element>, String>,
        query: Query<'_>,
    ) -> Outcome {
        let time_ms = self.query_time_ms(round_ms);
        let mut outcome = Outcome {
            rule,
            round_ms,
            time_ms,
            samples: Vec::new(),
            changes: Vec::new(),
            next: Err(no_rule()),
        };
        let (Some(definition), Some(state)) = (self.group.rules.get(rule), self.rules.get(rule)) else {
            return outcome;
        };
        let surroundings =
            Surroundings { settings: &self.settings, now_ms: round_ms, query, room: Room::default() };
        let evaluated = result.map_err(Failure::from).and_then(|result| match definition.alerting() {
            None => recorded(definition, result, self.group.limit).map(|samples| (samples, Alerts::new())),
            Some(alerting) => {
                let found = alerts::found(definition, alerting, result, &surroundings)?;
                let mut alerts = state.alerts.clone();
                alerts::advance(&mut alerts, found, alerting, round_ms);
                alerts::within_limit(&alerts, self.group.limit)?;
                Ok((alerts::samples(&alerts), alerts))
            }
        });
        outcome.next = evaluated.map(|(samples, alerts)| {
            let series = samples.iter().map(|sample| sample.labels.clone()).collect();
            let endings = self.endings(rule, &series);
            outcome.samples = samples;
            outcome.samples.extend(endings.markers());
            outcome.changes = alerts::changes(&state.alerts, &alerts);
            Next { series, alerts, endings }
        });
        outcome
    }

    /// Takes over an outcome whose samples are stored, or notes why they are not; then all but the rule's health stays as
    /// it was, and the round may be evaluated again.
    pub fn finish(&mut self, outcome: Outcome, stored: Result<(), String>) {
        let Some(state) = self.rules.get_mut(outcome.rule) else { return };
        state.last_round_ms = Some(outcome.round_ms);
        let next = match (outcome.next, stored) {
            (Ok(next), Ok(())) => next,
            (Ok(_), Err(why)) => {
                state.health = Health::Failing(format!("the results cannot be written: {why}"));
                return;
            }
            (Err(failure), _) => {
                state.health = Health::Failing(failure.message);
                if failure.forgets_alerts {
                    state.alerts.clear();
                }
                return;
            }
        };
        state.health = Health::Good;
        state.last_good_round_ms = Some(outcome.round_ms);
        (state.series, state.alerts) = (next.series, next.alerts);
        next.endings.take_over(&mut self.ending);
    }

    /// Puts a changed group in the place of this one. Rules of equal name and labels keep what is known of them, equal ones
    /// in their order. The series of rules that are gone end with the next round.
    pub fn replace(&mut self, group: Arc<RuleGroup>, settings: Arc<Settings>) {
        let states = std::mem::take(&mut self.rules);
        let mut old: Vec<_> = self.group.rules.iter().zip(states).map(Some).collect();
        for rule in &group.rules {
            let same = old.iter_mut().find(|old| old.as_ref().is_some_and(|(old, _)| old.is_same(rule)));
            let kept = same.and_then(Option::take).map(|(_, state)| state);
            self.rules.push(kept.unwrap_or_default());
        }
        self.ending.extend(old.into_iter().flatten().flat_map(|(_, state)| state.series));
        (self.group, self.settings) = (group, settings);
    }

    /// All series that the group wrote last. When the group is removed, they end with a marker two intervals later, so that
    /// a group of another name can take them over before.
    pub fn series(&self) -> impl Iterator<Item = &Labels> {
        self.rules.iter().flat_map(|state| &state.series).chain(&self.ending)
    }

    fn interval_ms(&self) -> i64 {
        self.group.interval_ms.unwrap_or(self.settings.interval_ms)
    }
}

fn no_rule() -> Failure {
    Failure::from("the group has no such rule".to_owned())
}

/// The series of a recording rule.
fn recorded(rule: &Rule, result: Vec<Element>, limit: u64) -> Result<Vec<Element>, Failure> {
    let mut seen = BTreeSet::new();
    let mut samples = Vec::with_capacity(result.len());
    for Element { labels, value } in result {
        let labels = rule.recorded(&labels);
        if !seen.insert(labels.clone()) {
            let message = format!("two series of the result are both {labels} with the labels of the rule");
            return Err(message.into());
        }
        samples.push(Element { labels, value });
    }
    if limit > 0 && samples.len() as u64 > limit {
        let message = format!("the result has {} series, and the group's limit is {limit}", samples.len());
        return Err(message.into());
    }
    Ok(samples)
}
