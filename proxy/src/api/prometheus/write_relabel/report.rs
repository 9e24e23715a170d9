//! The result of a dry run of write relabeling rules.

use std::collections::HashSet;

use tricord_api::types::relabeling::{RelabelExample, RelabelOutcome, RelabelReport};
use tricord_model::Labels;
use tricord_relabel::{RelabeledSeries, WriteRules};

/// Maximum number of examples for each result.
const MAX_EXAMPLES: u64 = 5;

/// Applies `rules` to `series`, until `should_stop` returns true.
pub(super) fn build_report(
    rules: &WriteRules,
    series: &[Labels],
    is_truncated: bool,
    should_stop: impl Fn() -> bool,
) -> RelabelReport {
    let mut report = RelabelReport { truncated: is_truncated, ..RelabelReport::default() };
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
            RelabeledSeries::Changed(labels) => {
                (Labels::from_pairs(labels.iter().map(|(name, value)| (name.as_str(), value.as_str()))), true)
            }
            RelabeledSeries::Dropped => {
                report.dropped += 1;
                add_example(&mut report, RelabelOutcome::Dropped, before, None, None);
                continue;
            }
            RelabeledSeries::Invalid(reason) => {
                report.invalid += 1;
                add_example(&mut report, RelabelOutcome::Invalid, before, None, Some(reason));
                continue;
            }
        };
        report.changed += u64::from(is_changed);
        if !fingerprints.insert(after.fingerprint()) {
            report.colliding += 1;
            add_example(&mut report, RelabelOutcome::Colliding, before, Some(&after), None);
        } else if is_changed {
            add_example(&mut report, RelabelOutcome::Changed, before, Some(&after), None);
        }
    }
    report.series_after = fingerprints.len() as u64;
    report
}

/// Adds a counted series as an example, if it is one of the first with its result.
fn add_example(
    report: &mut RelabelReport,
    result: RelabelOutcome,
    before: &Labels,
    after: Option<&Labels>,
    reason: Option<&'static str>,
) {
    let count = match result {
        RelabelOutcome::Dropped => report.dropped,
        RelabelOutcome::Changed => report.changed,
        RelabelOutcome::Colliding => report.colliding,
        RelabelOutcome::Invalid => report.invalid,
    };
    if count <= MAX_EXAMPLES {
        let (before, after) = (before.to_string(), after.map(Labels::to_string));
        report.examples.push(RelabelExample { result, before, after, reason: reason.map(str::to_owned) });
    }
}
