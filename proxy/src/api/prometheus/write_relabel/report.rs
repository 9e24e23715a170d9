//! The result of a dry run of write relabeling rules.

use std::collections::HashSet;

use serde::Serialize;
use tricord_model::Labels;
use tricord_relabel::{RelabeledSeries, WriteRules};

/// Maximum number of examples for each result.
const MAX_EXAMPLES: u64 = 5;

/// The effect of rules on a list of series.
#[derive(Debug, Default, Serialize)]
pub(super) struct DryRunReport {
    series_before: u64,
    series_after: u64,
    dropped: u64,
    /// Series with new labels, including those that collide.
    changed: u64,
    /// Series that merge into another series. A group of `n` merged series counts as `n - 1`.
    colliding: u64,
    /// Series whose samples would be rejected.
    invalid: u64,
    /// Whether only some of the matching series were examined.
    pub(super) truncated: bool,
    examples: Vec<SeriesExample>,
}

#[derive(Debug, Serialize)]
struct SeriesExample {
    /// The name of the count that includes the series.
    result: &'static str,
    before: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    after: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
}

impl DryRunReport {
    /// Applies `rules` to `series`, until `should_stop` returns true.
    pub(super) fn build(
        rules: &WriteRules,
        series: &[Labels],
        is_truncated: bool,
        should_stop: impl Fn() -> bool,
    ) -> Self {
        let mut report = Self { truncated: is_truncated, ..Self::default() };
        let mut fingerprints = HashSet::new();
        for before in series {
            if should_stop() {
                report.truncated = true;
                break;
            }
            report.series_before += 1;
            let pairs: Vec<(&str, &str)> = before.iter().collect();
            let (after, is_changed) = match rules.apply(&pairs) {
                RelabeledSeries::Unchanged => (before.clone(), false),
                RelabeledSeries::Changed(labels) => (
                    Labels::from_pairs(labels.iter().map(|(name, value)| (name.as_str(), value.as_str()))),
                    true,
                ),
                RelabeledSeries::Dropped => {
                    report.dropped += 1;
                    report.add_example(("dropped", report.dropped), before, None, None);
                    continue;
                }
                RelabeledSeries::Invalid(reason) => {
                    report.invalid += 1;
                    report.add_example(("invalid", report.invalid), before, None, Some(reason));
                    continue;
                }
            };
            report.changed += u64::from(is_changed);
            if !fingerprints.insert(after.fingerprint()) {
                report.colliding += 1;
                report.add_example(("colliding", report.colliding), before, Some(&after), None);
            } else if is_changed {
                report.add_example(("changed", report.changed), before, Some(&after), None);
            }
        }
        report.series_after = fingerprints.len() as u64;
        report
    }

    /// Adds the `count`th series with a result as an example, if it is one of the first.
    fn add_example(
        &mut self,
        (result, count): (&'static str, u64),
        before: &Labels,
        after: Option<&Labels>,
        reason: Option<&'static str>,
    ) {
        if count <= MAX_EXAMPLES {
            let (before, after) = (before.to_string(), after.map(Labels::to_string));
            self.examples.push(SeriesExample { result, before, after, reason });
        }
    }
}
