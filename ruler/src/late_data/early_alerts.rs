//! Adds the alerts that were sent while a federation member was missing to the ledger, so that no recheck repeats them.

use tricord_rules::GroupState;

use super::{Evaluation, LateDataTracker};
use crate::evaluation::GroupEvaluator;

/// A series whose alert was firing in one early evaluation.
pub(crate) struct NotifiedSeries {
    pub(crate) rule_index: usize,
    pub(crate) fingerprint: u128,
    /// The query time of the evaluation.
    pub(crate) time_ms: i64,
}

impl LateDataTracker {
    /// Records the alerts that were sent after the early evaluations up to `eval_ms`.
    pub(crate) async fn record_early_alerts(
        &mut self,
        evaluator: &GroupEvaluator,
        state: &GroupState,
        eval_ms: i64,
        notified: &[NotifiedSeries],
    ) {
        let evaluation = Evaluation::new(evaluator, state, eval_ms, self.interval_ms);
        for rule in &mut self.rules {
            for series in notified.iter().filter(|series| series.rule_index == rule.index) {
                let entry = rule.ledger.entry(series.fingerprint, series.time_ms, 1.0);
                rule.deferred.push((evaluation.time_ms + 1, entry));
            }
            if let Err(reason) = rule.write_due_entries(evaluation).await {
                rule.status.error = Some(reason);
            }
        }
    }
}
