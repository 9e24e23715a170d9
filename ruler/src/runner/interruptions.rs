//! Detects the interruptions of a group's schedule.

use std::sync::Arc;

use tricord_rules::Outage;

use super::ActiveGroup;
use crate::evaluation::GroupEvaluator;

/// A shorter interruption, such as a failover, leaves no gap in the data that alerts would notice.
const MIN_OUTAGE_MS: i64 = 30_000;

impl ActiveGroup {
    /// Records an outage if the next evaluation is overdue because no ruler ran or data was unavailable.
    pub(super) fn detect_outage(&mut self, evaluator: &GroupEvaluator, now_ms: i64) {
        let evaluated_ms = self.last_eval_ms.max(self.stored_until_ms);
        let expected_ms = self.schedule.after(evaluated_ms).max(self.available_ms);
        let min_outage_ms = MIN_OUTAGE_MS.min(evaluator.context.queries.lookback_ms());

        if now_ms.saturating_sub(expected_ms) > min_outage_ms {
            Arc::make_mut(&mut self.state).add_outage(Outage { start_ms: evaluated_ms, end_ms: now_ms });
        }
    }
}
