//! The stored progress of the rechecks of PromQL rules.
//!
//! Each recheck writes a sample of [`RECHECKED_METRIC`] for each rule, whose value is the rule's progress in seconds, and
//! then one for the group. A rule without a sample at one of the group's times did not exist then, or was different.
//! Editing a rule therefore does not affect the rechecks of the others.
//!
//! A recheck cannot replace a recorded value. Another series marks the evaluations whose stored values are *inexact*.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tricord_model::{Labels, METRIC_NAME, MatchOp, Matcher, Sample};
use tricord_promql::ast::Expr;
use tricord_rules::{GroupState, Rule};

use crate::evaluation::{GroupEvaluator, group_series};
use crate::late_data::ledger::{self, hash_label};
use crate::recover::decode_times;

const RECHECKED_METRIC: &str = "tricord_rule_group_rechecked";
/// The hash of everything that decides a rule's results.
const RULE_LABEL: &str = "rule";
/// The hash of the metric that a rule records.
const RECORD_LABEL: &str = "record";
/// Set on the series that has a sample at the query time of each inexact evaluation of a recorded metric.
const INEXACT_LABEL: &str = "inexact";

/// The evaluations of a rule that have been rechecked, by their query time.
#[derive(Clone, Copy)]
pub(super) struct RuleProgress {
    /// The rule has been unchanged in the evaluations after this time.
    pub(super) since_ms: i64,
    pub(super) until_ms: i64,
}

/// The findings of the rechecks of recording rules, by their metric.
#[derive(Default)]
pub(super) struct RecordedInputs {
    /// The progress of the other groups.
    pub(super) progress_ms: BTreeMap<String, i64>,
    pub(super) inexact_ms: BTreeMap<String, BTreeSet<i64>>,
}

impl RecordedInputs {
    /// Returns the inexact evaluations of the metrics that `rule` reads.
    pub(super) fn inexact_times_ms(&self, rule: &Rule) -> BTreeSet<i64> {
        // Under its own name, a rule reads the series of another rule, and must not inherit its own marks.
        let metrics = input_metrics(rule).into_iter().filter(|metric| *metric != rule.name.as_str());
        metrics.filter_map(|metric| self.inexact_ms.get(metric)).flatten().copied().collect()
    }
}

/// The checkpoints of one group.
pub(super) struct Checkpoints<'a> {
    pub(super) evaluator: &'a GroupEvaluator,
    pub(super) state: &'a GroupState,
    pub(super) interval_ms: i64,
}

impl Checkpoints<'_> {
    /// Returns the progress of the rules that the last checkpoint within `range_ms` includes, by their index.
    pub(super) async fn read(&self, range_ms: Range<i64>) -> Result<BTreeMap<usize, RuleProgress>, String> {
        let stored =
            self.evaluator.read_samples(RECHECKED_METRIC, self.evaluator.group_matchers(), range_ms).await?;
        let stored: BTreeMap<Labels, Vec<(i64, i64)>> =
            stored.into_iter().map(|(labels, points)| (labels, decode_times(&points))).collect();
        let group_samples = stored.get(&self.group_labels()).map_or(&[][..], Vec::as_slice);

        let find_progress = |(index, rule): (usize, &Rule)| {
            let mut samples: BTreeMap<i64, i64> =
                stored.get(&self.rule_labels(rule))?.iter().copied().collect();
            if let Some((absent_ms, _)) = group_samples.iter().rfind(|(ms, _)| !samples.contains_key(ms)) {
                samples.retain(|time_ms, _| time_ms > absent_ms);
            }
            let since_ms = *samples.values().min()?;
            Some((index, RuleProgress { since_ms, until_ms: *samples.values().next_back()? }))
        };
        Ok(self.state.group().rules.iter().enumerate().filter_map(find_progress).collect())
    }

    /// Reads the findings for the metrics that this group reads. Rules without a checkpoint since `active_ms` no longer exist.
    pub(super) async fn read_inputs(
        &self,
        range_ms: Range<i64>,
        active_ms: i64,
    ) -> Result<RecordedInputs, String> {
        let metrics = self.state.group().rules.iter().flat_map(input_metrics);
        let by_hash: BTreeMap<String, &str> = metrics.map(|metric| (hash_label(metric), metric)).collect();
        let mut inputs = RecordedInputs::default();
        if by_hash.is_empty() {
            return Ok(inputs);
        }

        let tenants = self.evaluator.tenants(self.state.group())?;
        let pattern = by_hash.keys().cloned().collect::<Vec<_>>().join("|");
        let matcher =
            Matcher::new(RECORD_LABEL, MatchOp::Regex, &pattern).map_err(|error| error.to_string())?;
        let stored =
            self.evaluator.read_samples_of(&tenants, RECHECKED_METRIC, vec![matcher], range_ms).await?;

        let own_labels = self.group_labels();
        for (labels, points) in stored {
            let Some(metric) = labels.get(RECORD_LABEL).and_then(|hash| by_hash.get(hash)) else { continue };
            let metric = (*metric).to_owned();
            if labels.get(INEXACT_LABEL).is_some() {
                inputs.inexact_ms.entry(metric).or_default().extend(points.t_ms.iter().copied());
                continue;
            }

            let is_own = own_labels.iter().all(|(name, value)| labels.get(name) == Some(value));
            let last = decode_times(&points).pop().filter(|(time_ms, _)| !is_own && *time_ms >= active_ms);
            if let Some((_, until_ms)) = last {
                let oldest_ms = inputs.progress_ms.entry(metric).or_insert(until_ms);
                *oldest_ms = until_ms.min(*oldest_ms);
            }
        }
        Ok(inputs)
    }

    /// Marks evaluations of a recording rule as inexact. This must precede the checkpoint that passes them.
    pub(super) async fn write_inexact(&self, rule: &Rule, times_ms: &BTreeSet<i64>) -> Result<(), String> {
        let mut labels = self.group_labels().to_builder();
        let labels = labels.set(RECORD_LABEL, &hash_label(&rule.name)).set(INEXACT_LABEL, "true").finish();
        let samples = times_ms.iter().map(|time_ms| (labels.clone(), Sample::float(*time_ms, 1.0))).collect();
        ledger::write(self.evaluator, samples).await
    }

    /// Writes a checkpoint with the progress of the rules, by their index.
    pub(super) async fn write(
        &self,
        eval_ms: i64,
        progress: &BTreeMap<usize, RuleProgress>,
    ) -> Result<(), String> {
        let mut samples = Vec::new();
        for (index, rule) in self.state.group().rules.iter().enumerate() {
            if let Some(progress) = progress.get(&index) {
                samples.push((
                    self.rule_labels(rule),
                    Sample::float(eval_ms, progress.until_ms as f64 / 1000.0),
                ));
            }
        }

        // The samples of the rules may be on other shards than that of the group, which must not exist without them.
        ledger::write(self.evaluator, samples).await?;
        let group_sample = Sample::float(eval_ms, eval_ms as f64 / 1000.0);
        ledger::write(self.evaluator, vec![(self.group_labels(), group_sample)]).await
    }

    fn group_labels(&self) -> Labels {
        group_series(RECHECKED_METRIC, &self.evaluator.key)
    }

    fn rule_labels(&self, rule: &Rule) -> Labels {
        let for_ms = rule.alerting().map(|alerting| alerting.for_ms);
        let schedule = [self.interval_ms, self.state.query_time_ms(0)];
        let tenants = &self.state.group().source_tenants;
        let identity =
            serde_json::json!([rule.name, rule.labels, rule.expression.text(), for_ms, schedule, tenants]);

        let mut labels = self.group_labels().to_builder();
        labels.set(RULE_LABEL, &hash_label(&identity.to_string()));
        if for_ms.is_none() {
            labels.set(RECORD_LABEL, &hash_label(&rule.name));
        }
        labels.finish()
    }
}

/// Returns the metrics that a rule selects by name.
pub(super) fn input_metrics(rule: &Rule) -> BTreeSet<&str> {
    let selectors = rule.expression.promql().map(Expr::selectors).unwrap_or_default();
    let matchers = selectors.into_iter().flat_map(|selector| &selector.matchers);
    matchers.filter(|matcher| matcher.name == METRIC_NAME).map(|matcher| matcher.value.as_str()).collect()
}
