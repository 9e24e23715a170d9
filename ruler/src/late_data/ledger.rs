//! The stored record of the data that a rule has acted on.
//!
//! A ledger consists of series of [`LEDGER_METRIC`]: one for each series of the rule, and one with a *checkpoint* at the
//! time of each completed recheck. Their labels are hashes, so that they look like no service's data.

use std::collections::BTreeMap;
use std::ops::Range;

use tricord_model::{Labels, METRIC_NAME, Matcher, Sample, SeriesPoints};

use crate::evaluation::GroupEvaluator;
use crate::groups::GroupKey;

const LEDGER_METRIC: &str = "tricord_rule_group_ledger";
const RULE_LABEL: &str = "rule";
const SERIES_LABEL: &str = "series";
const CHECKPOINT: &str = "checkpoint";
/// If the last checkpoint is older than this plus a margin, the rule starts like a new one.
const MAX_CHECKPOINT_AGE_MS: i64 = 3_600_000;

/// The ledger of one rule.
pub(crate) struct Ledger {
    id: String,
}

impl Ledger {
    /// Returns the ledger of a rule. It is empty after any of the arguments has changed.
    pub(crate) fn new(key: &GroupKey, name: &str, labels: &BTreeMap<String, String>, query: &str) -> Self {
        let identity = serde_json::json!([key.namespace, key.name, name, labels, query]).to_string();
        Self { id: hash_label(&identity) }
    }

    pub(super) fn entry(&self, fingerprint: u128, time_ms: i64, value: f64) -> (Labels, Sample) {
        (self.labels(&format!("{fingerprint:032x}")), Sample::float(time_ms, value))
    }

    pub(super) fn checkpoint(&self, time_ms: i64) -> (Labels, Sample) {
        (self.labels(CHECKPOINT), Sample::float(time_ms, 1.0))
    }

    fn labels(&self, series: &str) -> Labels {
        Labels::from_pairs([
            (METRIC_NAME, LEDGER_METRIC),
            (RULE_LABEL, self.id.as_str()),
            (SERIES_LABEL, series),
        ])
    }

    /// Returns the times of the recent checkpoints before `time_ms`, oldest first. `margin_ms` extends their maximum age.
    pub(super) async fn read_checkpoints(
        &self,
        evaluator: &GroupEvaluator,
        time_ms: i64,
        margin_ms: i64,
    ) -> Result<Vec<i64>, String> {
        let matchers =
            vec![Matcher::equal(RULE_LABEL, self.id.as_str()), Matcher::equal(SERIES_LABEL, CHECKPOINT)];
        let range_ms = time_ms - MAX_CHECKPOINT_AGE_MS - margin_ms..time_ms;
        let series = evaluator.read_samples(LEDGER_METRIC, matchers, range_ms).await?;
        Ok(series.first().map(|(_, points)| points.t_ms.to_vec()).unwrap_or_default())
    }

    /// Returns the entries in a range, by the fingerprint of their series.
    pub(super) async fn read(
        &self,
        evaluator: &GroupEvaluator,
        range_ms: Range<i64>,
    ) -> Result<BTreeMap<u128, SeriesPoints>, String> {
        let matchers = vec![Matcher::equal(RULE_LABEL, self.id.as_str())];
        let series = evaluator.read_samples(LEDGER_METRIC, matchers, range_ms).await?;

        let with_fingerprint = |(labels, points): (Labels, SeriesPoints)| {
            Some((u128::from_str_radix(labels.get(SERIES_LABEL)?, 16).ok()?, points))
        };
        Ok(series.into_iter().filter_map(with_fingerprint).collect())
    }
}

/// Returns the hash of `text` as a label value.
pub(super) fn hash_label(text: &str) -> String {
    format!("{:032x}", Labels::fingerprint_encoded(text.as_bytes()))
}

/// Writes entries or checkpoints, and fails if any is rejected.
pub(super) async fn write(
    evaluator: &GroupEvaluator,
    mut samples: Vec<(Labels, Sample)>,
) -> Result<(), String> {
    samples.sort_by_key(|(_, sample)| sample.t_ms);
    samples.dedup();
    evaluator.write(samples).await?.map_or(Ok(()), Err)
}
