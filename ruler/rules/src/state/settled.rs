//! Compares the settled results of a PromQL rule with the series that the rule wrote on time.
//!
//! An evaluation has *settled* when all samples that are at most [`MAX_LATENESS_MS`] late have arrived. An *episode* is a
//! run of consecutive evaluations that produce the same alert. It needs no late alert if that alert fired on time during
//! the episode or within the maximum lateness after it, as it does when the lookback finds the late samples.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use tricord_model::{Labels, METRIC_NAME, STALE_NAN, Sample, SampleValue, SeriesPoints};
use tricord_promql::value::almost_equal;

use super::alerts::{ALERT_STATE_LABEL, AlertState, alert_labels};
use super::{GroupState, recording_rule_samples};
use crate::alert_template::{ByteBudget, TemplateContext, TemplateExpander};
use crate::file::{MAX_LATENESS_MS, Rule};
use crate::vector_element::VectorElement;

/// Runs a PromQL query for an alert template at an evaluation time.
type TimedQueryFn<'a> = &'a dyn Fn(&str, i64) -> Result<Vec<VectorElement>, String>;

/// The results of one rule in settled evaluations.
#[derive(Debug)]
pub struct SettledResults {
    /// The results by their query time. An omitted evaluation ends all episodes.
    pub steps: BTreeMap<i64, Vec<VectorElement>>,
    /// The evaluations up to this time have been rechecked before, and only show how the later ones began.
    pub rechecked_until_ms: i64,
}

/// The query times at which the alerts of a rule fired on time.
#[derive(Debug)]
pub struct FiringHistory {
    periods_ms: BTreeMap<Labels, Vec<RangeInclusive<i64>>>,
    /// The labels that do not identify an alert here, because a settled value rarely equals the one that fired.
    varying_labels: Vec<String>,
}

struct Episode<'a> {
    start_ms: i64,
    end_ms: i64,
    last_sample: &'a VectorElement,
}

impl FiringHistory {
    fn add(&mut self, labels: &Labels, periods_ms: impl IntoIterator<Item = RangeInclusive<i64>>) {
        let key = self.key(labels);
        self.periods_ms.entry(key).or_default().extend(periods_ms);
    }

    fn has_fired(&self, labels: &Labels, from_ms: i64, before_ms: i64) -> bool {
        let mut periods = self.periods_ms.get(&self.key(labels)).into_iter().flatten();
        periods.any(|period| *period.start() < before_ms && *period.end() >= from_ms)
    }

    fn key(&self, labels: &Labels) -> Labels {
        alert_key(labels).filtered(|name| self.varying_labels.iter().all(|varying| varying != name))
    }
}

fn alert_key(labels: &Labels) -> Labels {
    labels.filtered(|name| !matches!(name, METRIC_NAME | ALERT_STATE_LABEL))
}

impl GroupState {
    /// Returns the history of a rule, given its series of [`ALERTS`](crate::ALERTS) and [`LATE_ALERTS`](crate::LATE_ALERTS).
    #[must_use]
    pub fn firing_history(
        &self,
        rule_index: usize,
        alerts: &[(Labels, SeriesPoints)],
        late_alerts: &[(Labels, SeriesPoints)],
    ) -> FiringHistory {
        let mut history = FiringHistory { periods_ms: BTreeMap::new(), varying_labels: Vec::new() };
        let Some((rule, state)) = self.rules().nth(rule_index) else { return history };
        history.varying_labels.extend(rule.varying_labels().into_iter().map(str::to_owned));

        let late: BTreeMap<Labels, &SeriesPoints> =
            late_alerts.iter().map(|(labels, points)| (alert_key(labels), points)).collect();
        for (labels, points) in alerts {
            if labels.get(ALERT_STATE_LABEL) == Some(AlertState::Firing.as_str()) {
                let late = late.get(&alert_key(labels));
                let is_on_time = |ms: &i64| late.is_none_or(|late| late.t_ms.binary_search(ms).is_err());
                history.add(labels, points.t_ms.iter().copied().filter(is_on_time).map(|ms| ms..=ms));
            }
        }

        // An alert is sent even if its samples are rejected or dropped, and while its rule fails.
        for (labels, alert) in &state.alerts {
            if let Some((fired_ms, sent_ms)) = alert.fired_ms.zip(alert.sent_on_time_ms) {
                history
                    .add(labels, std::iter::once(self.query_time_ms(fired_ms)..=self.query_time_ms(sent_ms)));
            }
        }
        history
    }

    /// Returns a series for each alert that has a new episode of at least `for_ms` in which it did not fire.
    ///
    /// # Errors
    /// If the labels of an alert are too large.
    pub fn find_unfired_alerts(
        &self,
        rule: &Rule,
        results: &SettledResults,
        for_ms: i64,
        history: &FiringHistory,
        query: TimedQueryFn<'_>,
    ) -> Result<Vec<VectorElement>, String> {
        let mut unfired = Vec::new();
        for (labels, episodes) in self.find_episodes(rule, results, query)? {
            let is_unfired = |episode: &&Episode<'_>| {
                let echo_end_ms = episode.end_ms + MAX_LATENESS_MS + self.interval_ms();
                episode.end_ms > results.rechecked_until_ms
                    && episode.end_ms - episode.start_ms >= for_ms
                    && !history.has_fired(&labels, episode.start_ms, echo_end_ms)
            };
            unfired.extend(episodes.iter().rfind(is_unfired).map(|episode| episode.last_sample.clone()));
        }
        Ok(unfired)
    }

    /// Returns the episodes by the labels of their alert, oldest first.
    fn find_episodes<'a>(
        &self,
        rule: &Rule,
        results: &'a SettledResults,
        query: TimedQueryFn<'_>,
    ) -> Result<BTreeMap<Labels, Vec<Episode<'a>>>, String> {
        let mut by_alert: BTreeMap<Labels, Vec<Episode<'a>>> = BTreeMap::new();
        let Some(alerting) = rule.alerting() else { return Ok(by_alert) };

        let has_varying_labels = !rule.varying_labels().is_empty();
        let mut labels_by_series: BTreeMap<&Labels, Labels> = BTreeMap::new();

        for (&time_ms, series) in &results.steps {
            let now_ms = time_ms - self.query_time_ms(0);
            let query = |text: &str| query(text, now_ms);
            let context = TemplateContext {
                settings: &self.settings,
                now_ms,
                query: &query,
                budget: ByteBudget::default(),
            };

            let mut alerts: BTreeMap<Labels, &'a VectorElement> = BTreeMap::new();
            for sample in series {
                let labels = match labels_by_series.get(&sample.labels) {
                    Some(labels) if !has_varying_labels => labels.clone(),
                    _ => alert_labels(rule, alerting, sample, &TemplateExpander::new(sample, &context))?,
                };
                labels_by_series.insert(&sample.labels, labels.clone());
                alerts.insert(labels, sample);
            }

            // An evaluation that fails with complete data fires nothing.
            let exceeds_limit = self.group.limit > 0 && series.len() as u64 > self.group.limit;
            if exceeds_limit || alerts.len() < series.len() {
                continue;
            }

            for (labels, sample) in alerts {
                let episodes = by_alert.entry(labels).or_default();
                let continued = episodes.pop_if(|last| time_ms - last.end_ms <= self.interval_ms());
                let start_ms = continued.map_or(time_ms, |episode| episode.start_ms);
                episodes.push(Episode { start_ms, end_ms: time_ms, last_sample: sample });
            }
        }
        Ok(by_alert)
    }
}

impl SettledResults {
    /// Applies the name and labels of a recording rule. Omits the evaluations that fail, as by the group's `limit`.
    #[must_use]
    pub fn into_recorded(self, rule: &Rule, limit: u64) -> Self {
        let record = |(time_ms, series): (i64, Vec<VectorElement>)| {
            Some((time_ms, recording_rule_samples(rule, series, limit).ok()?))
        };
        let steps = self.steps.into_iter().filter_map(record).collect();
        Self { steps, rechecked_until_ms: self.rechecked_until_ms }
    }

    /// Returns the recorded samples that are missing from `stored`, and the stale markers that end them, oldest first.
    #[must_use]
    pub fn find_missing_samples(&self, stored: &BTreeMap<Labels, SeriesPoints>) -> Vec<(Labels, Sample)> {
        let mut missing = Vec::new();
        let mut unterminated: BTreeSet<&Labels> = BTreeSet::new();
        for (&t_ms, series) in &self.steps {
            let mut ended = std::mem::take(&mut unterminated);
            for VectorElement { labels, value } in series {
                ended.remove(labels);
                let is_stored = find_sample(stored, labels, t_ms).is_some();
                if t_ms <= self.rechecked_until_ms {
                    // The previous recheck may have written this sample.
                    unterminated.extend(is_stored.then_some(labels));
                } else if !is_stored {
                    missing.push((labels.clone(), Sample { t_ms, start_ms: 0, value: value.clone() }));
                    unterminated.insert(labels);
                }
            }

            ended.retain(|labels| find_sample(stored, labels, t_ms).is_none());
            missing.extend(ended.into_iter().map(|labels| (labels.clone(), Sample::float(t_ms, STALE_NAN))));
        }
        missing
    }

    /// Returns the new evaluations with a recorded sample that `stored` lacks, or has with a difference above `tolerance`.
    #[must_use]
    pub fn find_changes(&self, stored: &BTreeMap<Labels, SeriesPoints>, tolerance: f64) -> BTreeSet<i64> {
        let is_stored = |element: &VectorElement, time_ms: i64| {
            find_sample(stored, &element.labels, time_ms).is_some_and(|sample| {
                match (&sample.value, &element.value) {
                    (SampleValue::Float(old), SampleValue::Float(new)) => almost_equal(*old, *new, tolerance),
                    _ => true,
                }
            })
        };

        let new_steps = self.steps.range(self.rechecked_until_ms + 1..);
        new_steps
            .filter(|(time_ms, series)| series.iter().any(|element| !is_stored(element, **time_ms)))
            .map(|(time_ms, _)| *time_ms)
            .collect()
    }
}

fn find_sample(stored: &BTreeMap<Labels, SeriesPoints>, labels: &Labels, time_ms: i64) -> Option<Sample> {
    let points = stored.get(labels)?;
    points.get(points.t_ms.binary_search(&time_ms).ok()?)
}
